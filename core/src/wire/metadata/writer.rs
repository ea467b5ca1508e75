//! Requests about the unfinished writes to a mirror's source. See docs/internals/mirrors.md.

use super::FileTarget;
use crate::types::id::InodeId;
use crate::types::name::FileName;
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// Reports where a mount's programs are writing, and replaces its previous report.
///
/// The reply is true if the cluster has mirrors. Otherwise the mount rarely repeats the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportWrites {
    /// The mount's host and mount point.
    pub label: String,
    /// At most [`CHECKED_INODES_MAX`](crate::limit::CHECKED_INODES_MAX) files. A file that is not
    /// stored yet is represented by its directory.
    pub inodes: Vec<InodeId>,
}

/// Asks who is writing to a source, or who was writing when it was demoted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListWriters {
    /// The source.
    pub directory: FileTarget,
}

/// The reply to [`ListWriters`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceWriters {
    /// A limited number of the writers. Only an administrator gets them.
    pub named: Vec<SourceWriter>,
    /// Whether there are writers.
    ///
    /// Absent if none is known, but an earlier leader demoted the source.
    pub has_writers: Option<bool>,
}

/// Somebody with writes that a source has not committed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
pub enum SourceWriter {
    /// A mount has files that are open for writing, or not stored.
    #[display("{user}'s mount {} is writing files", label.escape_debug())]
    Mount {
        /// The mount's user.
        user: String,
        /// The mount's host and mount point. It may contain any characters.
        label: String,
    },
    /// A mount of this user has not returned a delegation, so it may have queued changes.
    #[display("one of {_0}'s mounts may have queued changes")]
    Queue(String),
    /// A command, a mount or an S3 client has an open upload to this name.
    #[display("the upload of {_0} is not finished")]
    Upload(FileName),
}
