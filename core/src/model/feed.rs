//! The feed of changes: its events, and the commands that watch directories. See
//! docs/internals/feed.md.

use super::{CredentialId, Decision, Etag, ObjectVersion, Program};
use crate::limit::{WATCHED_PATH_BYTES_MAX, WATCHES_MAX};
use crate::types::id::{CommitNumber, InodeId};
use crate::types::name::NameBytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use strum::{Display, IntoStaticStr, VariantArray};

/// A place between two events. It is valid for the feeds of all directories.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display,
)]
#[display("{cluster:08x}.{position}")]
pub struct FeedCursor {
    /// The low bits of the cluster's id.
    pub cluster: u32,
    /// The lowest position that the reader has not seen.
    pub position: CommitNumber,
}

impl FromStr for FeedCursor {
    type Err = FeedRefusal;

    fn from_str(text: &str) -> Result<FeedCursor, FeedRefusal> {
        let parse = || {
            let (cluster, position) = text.split_once('.').filter(|(id, _)| id.len() == 8)?;
            let cluster = u32::from_str_radix(cluster, 16).ok()?;
            Some(FeedCursor { cluster, position: position.parse().ok()? })
        };
        parse().ok_or(FeedRefusal::ForeignCursor)
    }
}

/// Who has asked for a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initiator {
    /// The user's name, or `the cluster`.
    pub user: String,
    /// The certificate's key or the access key that sent the request.
    pub key: Option<CredentialId>,
    /// The calling program's user id, as a shared mount has reported it.
    pub uid: Option<u32>,
}

impl Initiator {
    /// Returns the id of the key, as `certs` and `s3 key` list it.
    #[must_use]
    pub fn key_text(&self) -> Option<String> {
        match self.key.as_ref()? {
            CredentialId::Key(id) => Some(id.to_string()),
            CredentialId::AccessKey(id) => Some(id.to_string()),
            _ => None,
        }
    }
}

impl fmt::Display for Initiator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.uid, &self.key) {
            (Some(uid), _) => write!(f, "{} (uid {uid})", self.user),
            (None, Some(CredentialId::AccessKey(id))) => write!(f, "{} (key {id})", self.user),
            _ => f.write_str(&self.user),
        }
    }
}

/// What has happened to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ChangeKind {
    /// The path has a new file or directory, which replaces any earlier one.
    Created,
    /// The file's contents have changed, and its writer is done.
    Modified,
    /// A program has changed the file, and still has it open.
    Writing,
    /// The file's writer died or failed before it was done.
    Interrupted,
    /// The mode, the owner, the extended attributes or the object lock have changed.
    AttributesChanged,
    /// The file or directory has moved, and replaces whatever had its new path.
    Renamed,
    /// The path no longer exists.
    Deleted,
    /// An older version or a delete marker is gone.
    VersionDeleted,
}

/// How a change came about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ChangeCause {
    /// A plain request.
    Request,
    /// A copy within the cluster.
    Copy,
    /// A multipart upload.
    Multipart,
    /// A new hard link.
    Link,
    /// A restore from the trash, from an older version or from a snapshot.
    Restore,
    /// A move of which the event shows only one side.
    Move,
    /// A bucket's lifecycle rule.
    Lifecycle,
}

/// A file's state at an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedFile {
    /// The file's id.
    pub inode: InodeId,
    /// The commit that last changed its contents.
    pub commit: CommitNumber,
    /// The size in bytes.
    pub size: u64,
    /// The ETag that S3 shows.
    pub etag: Etag,
    /// The S3 version id.
    pub version: ObjectVersion,
    /// False for symbolic links and special files.
    pub is_regular: bool,
    /// True if the file is [unfinished](super::Commit::is_unfinished).
    pub is_unfinished: bool,
}

/// The file or directory that an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedItem {
    /// A file of any type.
    File(FeedFile),
    /// A directory.
    Directory {
        /// The directory's id.
        inode: InodeId,
        /// False if it exists only because of its entries.
        is_explicit: bool,
        /// The number of file names that have moved with it.
        files: u64,
    },
}

/// One change of a file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEvent {
    /// What has happened.
    pub kind: ChangeKind,
    /// How it came about.
    pub cause: ChangeCause,
    /// The whole path. A directory's ends with a slash.
    pub path: NameBytes,
    /// The path before a rename.
    pub from: Option<NameBytes>,
    /// Absent if only a delete marker was added or removed.
    pub item: Option<FeedItem>,
    /// The delete marker that was added or removed.
    pub marker: Option<ObjectVersion>,
    /// Who has asked for the change.
    pub by: Initiator,
}

impl FileEvent {
    /// Returns true for a directory's move, which also changes all paths below it.
    #[must_use]
    pub fn moves_tree(&self) -> bool {
        let is_move = self.kind == ChangeKind::Renamed || self.cause == ChangeCause::Move;
        is_move && matches!(self.item, Some(FeedItem::Directory { .. }))
    }
}

/// Why a reader misses events.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display, IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum GapReason {
    /// The directory was not watched, or the events were dropped by age or size.
    #[display("earlier changes were not recorded, or are no longer kept")]
    Unrecorded,
    /// The metadata was recovered.
    #[display("the metadata was recovered, which may have undone earlier changes")]
    Recovery,
    /// The reader may list the directory now, but its rights do not cover these events.
    #[display("some changes are hidden, because your rights do not reach back to them")]
    Hidden,
}

/// An event in a feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedEvent {
    /// A change of a file or directory.
    File(Box<FileEvent>),
    /// An administrative event. Only the audit log reads these.
    Decision(Box<Decision>, Initiator),
    /// Events are missing here. A reader that keeps a copy of the tree must list it again.
    Gap(GapReason),
    /// An administrative command that has no event. Only the audit log reads these.
    Command(Box<AuditedCommand>),
}

/// A command in the audit log's feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedCommand {
    /// The name of its type.
    pub name: String,
    /// The command as it is in the log, unless it is too large.
    pub encoded: Option<Vec<u8>>,
    /// The path that it is about, if any.
    pub path: Option<NameBytes>,
    /// Who has sent it.
    pub by: Initiator,
}

/// What a directory is watched for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, VariantArray)]
pub enum WatchKind {
    /// A user follows the directory. The watch ends soon after its last request.
    Temporary,
    /// A user keeps the directory's events until it removes the watch.
    Lasting,
    /// A bucket has notifications.
    Notification,
    /// The audit log is on.
    Audit,
}

/// How far the files of a moved directory have been listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// The last name that was read, relative to the directory.
    pub after: Option<NameBytes>,
    /// The number of files so far.
    pub found: u64,
}

/// One page of the files that a directory had when it was moved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedFiles {
    /// The files, with their names relative to the directory.
    pub files: Vec<(NameBytes, FeedFile)>,
    /// Where the next page begins; absent after the last one.
    pub next: Option<MoveProgress>,
    /// True on the last page if files are missing, because they have changed since.
    pub has_gap: bool,
}

/// Gives the caller a lasting watch. Returns the cursor before the next event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddWatch {
    /// The directory's path with a trailing slash, or empty for the root. It need not exist.
    pub directory: NameBytes,
}

/// Removes a lasting watch. Returns false if there was none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveWatch {
    /// As in [`AddWatch`].
    pub directory: NameBytes,
    /// The watch's user, by default the caller. Only administrators can name another one.
    pub user: Option<String>,
}

/// Says whether a mount's programs still write files whose last commit left them open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportOpenFiles {
    /// At most [`REPORTED_FILES_MAX`](crate::limit::REPORTED_FILES_MAX) files.
    pub files: Vec<(InodeId, Program)>,
}

/// Why a request about the feed is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum FeedRefusal {
    /// No watch is on the directory or above it.
    #[error("the changes in this directory are not recorded, because nothing watches it")]
    NotWatched,
    /// The cursor is malformed, is from another cluster, or lies in the future.
    #[error("this is not a cursor that the cluster has issued")]
    ForeignCursor,
    /// The user has [`WATCHES_MAX`] watches of this kind.
    #[error("a user cannot watch more than {WATCHES_MAX} directories")]
    TooManyWatches,
    /// The path is no valid name of a directory, or is too long.
    #[error("a watch needs the path of a directory, of at most {WATCHED_PATH_BYTES_MAX} bytes")]
    InvalidPath,
}
