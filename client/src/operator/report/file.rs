//! Reports about files, directories, open uploads and the trash.

use super::change::InitiatorReport;
use super::timestamp::rfc3339;
use dfs_core::types::id::{BlobNumber, InodeId};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::metadata::{
    DeletedFile, FileInfo, FileType, ListEntry, OpenUpload, Purged, posix_mode,
};
use schemars::JsonSchema;
use serde::Serialize;

/// A file of any type except a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct FileReport {
    /// `file`, `link` (a symbolic link), `fifo`, `socket`, `character_device` or `block_device`.
    #[serde(rename = "type")]
    pub file_type: &'static str,
    /// The inode number, which all hard links of the file share.
    ///
    /// It stays the same when the file is moved, edited or appended to, and is never reused.
    #[schemars(with = "u64")]
    pub id: InodeId,
    /// Identifies the file's current contents, such as `7@230`. It changes whenever they do.
    pub revision: String,
    /// Number of hard links to the file.
    pub links: u32,
    /// The name under which the file was found.
    #[schemars(with = "String")]
    pub name: FileName,
    /// The size of the file.
    pub size_bytes: u64,
    /// The size of a full chunk.
    pub chunk_size_bytes: u32,
    /// Number of chunks; null if the file has extents.
    pub chunks: Option<u64>,
    /// Number of replicas of each chunk that the cluster maintains.
    pub replication: u8,
    /// When the file was created (birth time), in RFC 3339 format.
    pub created: String,
    /// The modification time (mtime), in RFC 3339 format.
    pub modified: String,
    /// When the file's contents, attributes or names last changed (ctime), in RFC 3339 format. It
    /// cannot be set.
    pub changed: String,
    /// The permissions in octal, such as `0644`, if they are stored.
    pub mode: Option<String>,
    /// Number of extents of a file that was appended to or edited; 0 for other files.
    pub extents: u32,
}

impl From<&FileInfo> for FileReport {
    fn from(file: &FileInfo) -> FileReport {
        FileReport {
            file_type: type_word(file.attributes.file_type),
            id: file.inode,
            revision: file.revision().to_string(),
            links: file.links,
            name: file.name.clone(),
            size_bytes: file.size,
            chunk_size_bytes: file.chunk_size.bytes(),
            chunks: chunk_count(file),
            replication: file.replication,
            created: rfc3339(file.created),
            modified: rfc3339(file.attributes.modified),
            changed: rfc3339(file.changed),
            mode: posix_mode(&file.attributes, &file.extended).map(|mode| mode.to_string()),
            extents: file.extents,
        }
    }
}

fn type_word(file_type: FileType) -> &'static str {
    match file_type {
        FileType::Regular => "file",
        FileType::Symlink => "link",
        FileType::Fifo => "fifo",
        FileType::Socket => "socket",
        FileType::CharacterDevice(_) => "character_device",
        FileType::BlockDevice(_) => "block_device",
    }
}

/// Returns the number of chunks in a file.
///
/// Returns `None` for an appended or edited file, because its extents can cover parts of chunks.
#[must_use]
pub fn chunk_count(file: &FileInfo) -> Option<u64> {
    match file.blob {
        // The file was uploaded in one piece, as a single blob.
        Some(_) => Some(file.chunk_size.chunk_count(file.size)),
        // A file with neither a blob nor extents is empty.
        None if file.extents == 0 => Some(0),
        None => None,
    }
}

/// A directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DirectoryReport {
    /// Always `directory`.
    #[serde(rename = "type")]
    pub file_type: &'static str,
    /// The name, with a trailing `/`.
    #[schemars(with = "String")]
    pub name: NameBytes,
    /// Number of files and directories directly in the directory.
    pub entries: u64,
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum EntryReport {
    /// A file of any type except a directory.
    File(FileReport),
    /// A directory.
    Directory(DirectoryReport),
}

impl From<&ListEntry> for EntryReport {
    fn from(entry: &ListEntry) -> EntryReport {
        match entry {
            ListEntry::File(file) => EntryReport::File(file.into()),
            ListEntry::Directory(directory) => EntryReport::Directory(DirectoryReport {
                file_type: "directory",
                name: entry.text(),
                entries: directory.entries,
            }),
        }
    }
}

/// A listing of files and directories.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ListReport {
    /// The files and directories. `ls -R`, and `list` without `--delimiter`, show only the empty
    /// directories.
    pub entries: Vec<EntryReport>,
    /// True if `--limit` left out entries.
    pub more: bool,
}

/// A listing of the uploads that are not finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct UploadListReport {
    /// The uploads that are not finished.
    pub open_uploads: Vec<OpenUploadReport>,
    /// True if `--limit` left out uploads.
    pub more_open_uploads: bool,
}

/// A listing of the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DeletedListReport {
    /// The files and directories that can be restored.
    pub deleted_files: Vec<DeletedFileReport>,
    /// True if there may be more files.
    pub more: bool,
}

/// An upload that is not finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct OpenUploadReport {
    /// The number of the blob that the upload creates.
    #[schemars(with = "u64")]
    pub blob: BlobNumber,
    /// The name that the file will have.
    #[schemars(with = "String")]
    pub name: FileName,
    /// The expected size; null for an upload from a pipe.
    pub size_bytes: Option<u64>,
    /// The size of a full chunk.
    pub chunk_size_bytes: u32,
    /// Number of chunks that are stored.
    pub uploaded_chunks: u64,
    /// Time since the upload last made progress.
    pub idle_ms: u64,
}

impl From<&OpenUpload> for OpenUploadReport {
    fn from(upload: &OpenUpload) -> OpenUploadReport {
        OpenUploadReport {
            blob: upload.blob,
            name: upload.name.clone(),
            size_bytes: upload.size_hint,
            chunk_size_bytes: upload.chunk_size.bytes(),
            uploaded_chunks: upload.chunks,
            idle_ms: upload.idle_ms,
        }
    }
}

/// An item of the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct DeletedFileReport {
    /// The file or directory.
    #[serde(flatten)]
    pub entry: EntryReport,
    /// `deleted`, `replaced` (another file took the name) or `overwritten` (a program replaced the
    /// file's entire contents). `undelete --id` takes the `revision` of an overwritten file, and
    /// the `id` of the others.
    pub reason: String,
    /// The id of the command, or of the process in a mount, that removed the item.
    ///
    /// The id is a string, because many JSON parsers round 64-bit numbers.
    pub operation: String,
    /// Time since the removal.
    pub removed_ms: u64,
    /// The time left to restore the item. If it is `at_risk`, the time that is certain.
    pub restorable_ms: u64,
    /// True if nearly full disks or a quota may free the item early.
    pub at_risk: bool,
    /// Who removed the item; null if that was before the upgrade to 0.5.
    pub by: Option<InitiatorReport>,
}

impl From<&DeletedFile> for DeletedFileReport {
    fn from(deleted: &DeletedFile) -> DeletedFileReport {
        DeletedFileReport {
            entry: EntryReport::from(&deleted.entry),
            reason: deleted.reason.to_string(),
            operation: deleted.operation.to_string(),
            removed_ms: deleted.removed_ms,
            restorable_ms: deleted.certain_ms.unwrap_or(deleted.left_ms),
            at_risk: deleted.certain_ms.is_some(),
            by: deleted.by.as_ref().map(InitiatorReport::from),
        }
    }
}

/// The totals that a purge removed from the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct PurgeReport {
    /// Number of purged files and versions.
    pub files: u64,
    /// The total size of the purged files. Bytes that other files share are not freed.
    pub file_bytes: u64,
}

impl std::fmt::Display for PurgeReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "purged {} ({})",
            count(self.files, "file", "files"),
            ByteCount(self.file_bytes)
        )?;
        f.write_str(if self.file_bytes == 0 {
            ""
        } else {
            "; the space is freed within five minutes, unless snapshots or copies use it"
        })
    }
}

impl From<Purged> for PurgeReport {
    fn from(purged: Purged) -> PurgeReport {
        PurgeReport { files: purged.files, file_bytes: purged.bytes }
    }
}
