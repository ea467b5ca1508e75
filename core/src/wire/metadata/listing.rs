//! Requests that list files, directories, or open uploads.

use super::{ExtendedAttributes, FileAttributes, FileInfo};
use crate::id::FileId;
use crate::name::FileName;
use crate::unit::ChunkSize;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Lists committed files, and the directories that users have created, in the bytewise order of their names. Other
/// directories are not listed, but the files in them are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListFiles {
    /// Lists only names that start with this text. The text can end in the middle of a directory or file name. If it is
    /// the path of a directory with a slash at the end, that directory is listed too.
    pub prefix: String,
    /// Lists only entries after this one, which is the [`ListEntry::text`] of the last entry on the previous page.
    pub after: Option<String>,
    /// Maximum number of entries on the page, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// Lists the files and directories directly below a prefix. Files in deeper directories are not listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListLevel {
    /// Lists only files and directories whose names start with this text. The text can end in the middle of a name.
    pub prefix: String,
    /// Lists only entries after this one, which is the [`ListEntry::text`] of the last entry on the previous page.
    pub after: Option<String>,
    /// Maximum number of entries on the page, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// Requests the file or directory with a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindEntry {
    /// The name, without a slash at the end.
    pub name: FileName,
}

/// One page of files and directories, in the bytewise order of [`ListEntry::text`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryPage {
    /// The files and directories on this page.
    pub entries: Vec<ListEntry>,
    /// True if there may be more entries after this page.
    pub more: bool,
}

/// A file or directory in a listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListEntry {
    /// A committed file.
    File(FileInfo),
    /// A directory.
    Directory(DirectoryInfo),
}

/// The metadata of a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryInfo {
    /// The name of the directory, without a slash at the end.
    pub name: FileName,
    /// Number of files and directories directly in the directory.
    pub entries: u64,
    /// The attributes of a directory that a user has created. Absent if the directory exists only because of the files
    /// below it.
    pub attributes: Option<FileAttributes>,
    /// The extended attributes.
    pub extended: ExtendedAttributes,
}

impl ListEntry {
    /// Returns the size of the name and the extended attributes, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            ListEntry::File(info) => info.name.as_str().len() + info.extended.bytes(),
            ListEntry::Directory(info) => info.name.as_str().len() + 1 + info.extended.bytes(),
        }
    }

    /// Returns the whole name of the file or directory. The name of a directory ends with a slash.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            ListEntry::File(info) => info.name.to_string(),
            ListEntry::Directory(info) => format!("{}/", info.name),
        }
    }
}

/// Lists deleted and replaced files that can be restored, ordered by name. Those with the same name are listed latest
/// first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListDeleted {
    /// Lists only files whose names start with this text.
    pub prefix: String,
    /// Lists only files whose whole name is `prefix`.
    pub whole_name: bool,
    /// Lists only files after this position, which is [`DeletedPage::next`] of the previous page.
    pub after: Option<Vec<u8>>,
    /// Maximum number of files on the page, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// One page of deleted and replaced files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedPage {
    /// The files on this page. There may be fewer than requested, although more follow.
    pub files: Vec<DeletedFile>,
    /// The position after this page, if there may be more files.
    pub next: Option<Vec<u8>>,
}

/// A deleted or replaced file that can be restored: by a copy of the file with this id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedFile {
    /// The metadata of the file, with its last name.
    pub info: FileInfo,
    /// Whether the file was deleted, replaced or edited.
    pub reason: RemovalReason,
    /// Time since the file was deleted or replaced, in milliseconds of cluster time.
    pub removed_ms: u64,
    /// For how much longer the file can be restored, in milliseconds of cluster time.
    pub left_ms: u64,
}

/// Why a file version has no name any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemovalReason {
    /// The file was deleted.
    Deleted,
    /// The name belongs to another file.
    Replaced,
    /// A range of the file was replaced. The name belongs to the version with the change. Drafts have this reason too.
    Edited,
}

impl fmt::Display for RemovalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RemovalReason::Deleted => "deleted",
            RemovalReason::Replaced => "replaced",
            RemovalReason::Edited => "edited",
        })
    }
}

/// Lists open uploads, ordered by file name. Uploads of the same name are listed newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListUploads {
    /// Lists only uploads whose file names start with this text.
    pub prefix: String,
    /// Lists only uploads after this one, which is the last one of the previous page.
    pub after: Option<(FileName, FileId)>,
    /// Maximum number of uploads on the page, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// One page of the list of open uploads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadList {
    /// The open uploads on this page.
    pub uploads: Vec<OpenUpload>,
    /// True if there may be more uploads after this page.
    pub more: bool,
}

/// An upload that is not committed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenUpload {
    /// The id of the file version that the upload creates.
    pub file: FileId,
    /// The name that the file gets when the upload is committed.
    pub name: FileName,
    /// The size of each chunk except the last one.
    pub chunk_size: ChunkSize,
    /// Number of chunks that were reported as durable.
    pub chunks: u64,
    /// The size of the source file in bytes, if it was known when the upload was opened.
    pub size_hint: Option<u64>,
    /// Time since the upload last made progress, in milliseconds of cluster time.
    pub idle_ms: u64,
}
