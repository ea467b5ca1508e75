//! Finds the files whose data is lost, or on offline nodes.

use crate::types::id::{InodeId, Revision};
use serde::{Deserialize, Serialize};

/// Asks which of some files cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindLostFiles {
    /// At most [`CHECKED_INODES_MAX`](crate::limit::CHECKED_INODES_MAX) files.
    pub revisions: Vec<Revision>,
}

/// The reply to [`FindLostFiles`]. It omits files that are gone, or hidden from the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostFiles {
    /// The number of files, from the first, that the reply covers.
    pub checked: u32,
    /// The files with a chunk that the live nodes cannot supply.
    pub lost: Vec<InodeId>,
    /// The files that only a read can judge. They need a silent node, or are very large.
    pub doubtful: Vec<InodeId>,
    /// A number that changes with the cluster's lost chunks. Absent if the leader knows of none.
    pub losses: Option<u64>,
}
