//! The form of a commit in the log.

use super::small_file::SmallBlob;
use dfs_core::model::{Commit, FinishedUpload};
use serde::{Deserialize, Serialize};

/// A commit as it is in the log.
pub type CheckedCommit = Commit<CheckedUpload>;

/// A commit's upload, after the leader has checked and removed the proofs of its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckedUpload {
    /// An open upload.
    Open(FinishedUpload),
    /// A blob that the commit creates.
    Small(Box<SmallBlob>),
}
