//! Requests that list files, directories, or open uploads.

use super::{FileTarget, ListEntry, RemovalReason, Rights};
use crate::format::Added;
use crate::id::{BlobNumber, InodeId, OperationId};
use crate::name::{FileName, NameBytes};
use crate::unit::ChunkSize;
use serde::{Deserialize, Serialize};

/// Lists files, and the directories that users have created, in the bytewise order of their names. Other
/// directories are not listed, but the files in them are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListFiles {
    /// Lists only names that start with this text. The text can end in the middle of a directory or file name. If it is
    /// the path of a directory with a slash at the end, that directory is listed too.
    pub prefix: NameBytes,
    /// Lists only entries after this one, which is the [`ListEntry::text`] of the last entry on the previous page.
    pub after: Option<NameBytes>,
    /// Maximum number of entries on the page, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// Lists the files and directories directly below a prefix. Files in deeper directories are not listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListLevel {
    /// The directory to which the prefix and all listed names are relative.
    pub start: InodeId,
    /// Lists only files and directories whose names start with this text. The text can end in the middle of a name.
    pub prefix: NameBytes,
    /// Lists only entries after this one, which is the [`ListEntry::text`] of the last entry on the previous page.
    pub after: Option<NameBytes>,
    /// Maximum number of entries on the page, up to [`LIST_PAGE_MAX`](crate::limit::LIST_PAGE_MAX).
    pub limit: u32,
}

/// Requests the file or directory with a name or an id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindEntry {
    /// What to find.
    pub target: FileTarget,
}

/// The reply to [`FindEntry`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundEntry {
    /// The file or directory, if there is one.
    pub entry: Option<ListEntry>,
    /// The rights of the caller on it. For a name that does not exist, those that it would have.
    pub rights: Rights,
    /// True if it is in a bucket with versioning, or would be. Files there are stored once, and never edited, linked or moved.
    pub is_sealed: bool,
    /// True if it is in a read-only root of a mirror, or would be. `rights` then lacks `write`.
    pub is_read_only: crate::format::Added<2, bool>,
}

/// One page of files and directories, in the bytewise order of [`ListEntry::text`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryPage {
    /// The files and directories on this page.
    pub entries: Vec<ListEntry>,
    /// True if there may be more entries after this page.
    pub more: bool,
    /// Only on an empty page from a snapshot: the name after which the listing continues.
    pub passed: Added<2, Option<PassedName>>,
}

/// A name at which a page from a snapshot has ended, and why it is not listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PassedName {
    /// The snapshot lacks the name. It is the last of many such names that the page has skipped.
    Absent(NameBytes),
    /// The snapshot has the name, but its path through the snapshot exceeds a limit. Requests by id can reach the entry.
    TooLong(NameBytes),
}

/// Lists what is in the trash, ordered by [`ListEntry::text`]. Items with the same name are listed latest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListDeleted {
    /// Lists only files whose names start with this text.
    pub prefix: NameBytes,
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

/// An item of the trash. [`MakeLink`](super::MakeLink) restores a removed name, and a copy of its revision an overwritten version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedFile {
    /// The file or directory, with the name that was removed.
    pub entry: ListEntry,
    /// The operation that has removed it.
    pub operation: OperationId,
    /// Counts all removals of the cluster, so that later ones have higher numbers.
    pub number: u64,
    /// Why it is in the trash.
    pub reason: RemovalReason,
    /// Time since the file was deleted or replaced, in milliseconds of cluster time.
    pub removed_ms: u64,
    /// For how much longer the file can be restored, in milliseconds of cluster time.
    pub left_ms: u64,
    /// Time since the last change of its bytes, in milliseconds of cluster time. Absent for a directory.
    pub written_ms: Added<2, Option<u64>>,
}

/// Lists open uploads, ordered by file name. Uploads of the same name are listed newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListUploads {
    /// Lists only uploads whose file names start with this text.
    pub prefix: NameBytes,
    /// Lists only uploads after this one, which is the last one of the previous page.
    pub after: Option<(FileName, BlobNumber)>,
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

impl UploadList {
    /// Returns [`ListUploads::after`] for the next page, or `None` if this page is the last.
    #[must_use]
    pub fn next_after(&self) -> Option<(FileName, BlobNumber)> {
        self.uploads.last().filter(|_| self.more).map(|last| (last.name.clone(), last.blob))
    }
}

/// An upload that is not committed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenUpload {
    /// The blob that the upload creates.
    pub blob: BlobNumber,
    /// The whole name that the target had when the upload was opened.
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
