//! The reasons for which a recovery stops.

use crate::raft::RaftOpenError;
use crate::raft::backup::BackupDefect;
use dfs_core::operator::survey::{Doubt, Survey};
use dfs_core::types::id::{NodeId, NodeName};
use dfs_transport::exchange::CallError;
use std::io;

/// Why the metadata cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The data directory contains no metadata, and no backup was given or found.
    #[error("there is no metadata in the data directory, and no backup was found")]
    Nothing,
    /// The operator must choose among the candidates.
    #[error("{0}")]
    Undecided(Doubt, Box<Survey>),
    /// The newest metadata is a backup, but the data directory contains metadata.
    #[error("the storage nodes have a newer backup than the metadata in the data directory")]
    Outdated,
    /// A backup is needed, but [`may_restore`](super::RecoveryRequest::may_restore) is false.
    #[error("a backup does not contain the cluster's certificate signing key")]
    NeedsKey,
    /// The backup is encrypted, and the request has no wrapping key.
    #[error("the backup is encrypted")]
    Encrypted,
    /// The backup was encrypted with another key than the request's wrapping key.
    #[error("the backup was encrypted for another recovery key")]
    WrongKey,
    /// A storage node did not send its backup.
    #[error("the download failed: {0}")]
    Download(#[from] CallError),
    /// A backup was given, but the data directory contains metadata.
    #[error("the data directory already contains metadata")]
    NotEmpty,
    /// The data directory contains a part of the metadata that cannot be used without the rest.
    #[error("the metadata in the data directory is incomplete")]
    Incomplete,
    /// Another metadata node runs and has its metadata.
    #[error("{} is running and has its metadata", NodeName::metadata(*.0))]
    OtherRuns(NodeId),
    /// These metadata nodes do not respond, and are not known to be lost.
    #[error("{} not respond", names(.0))]
    Silent(Vec<NodeId>),
    /// The backup is incomplete or damaged, or lacks the requested log entry.
    #[error(transparent)]
    Backup(#[from] BackupDefect),
    /// The backup belongs to a different cluster than this machine.
    #[error("this is a backup of another cluster")]
    OtherCluster,
    /// Another build wrote the backup, in a format that this build does not know.
    #[error("cannot restore the backup: {0}")]
    BackupFormat(io::Error),
    /// The data directory belongs to another node, or cannot be used.
    #[error(transparent)]
    Open(#[from] RaftOpenError),
    /// The disk or a key-value store failed.
    #[error("the disk failed: {0}")]
    Storage(#[from] io::Error),
}

/// Formats node names with a matching verb, such as `metadata-2 does`.
fn names(nodes: &[NodeId]) -> String {
    let names: Vec<String> =
        nodes.iter().map(|node| NodeName::metadata(*node).to_string()).collect();
    format!("{} {}", names.join(" and "), if nodes.len() == 1 { "does" } else { "do" })
}
