//! The records of [journals](dfs_core::journal).

use super::Caller;
use dfs_core::model::{JournalId, PublicKey, Replayed};
use dfs_core::types::id::{BootId, DelegationId, InodeId, MountId, NodeId, SessionId, StoreId};
use dfs_core::types::time::ClusterTime;
use serde::{Deserialize, Serialize};

/// A journal, from its grant until its records are released and its mount knows of its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalRecord {
    /// The journal.
    pub id: JournalId,
    /// The file.
    pub file: InodeId,
    /// The mount's user and key. The journal is closed if they may no longer write the file.
    pub caller: Caller,
    /// The mount.
    pub mount: MountId,
    /// The session whose locks protect the records. It cannot end before the journal.
    pub session: Option<SessionId>,
    /// Verifies the mount's signature on each record.
    pub key: PublicKey,
    /// The storage nodes that get the records.
    pub nodes: Vec<JournalNode>,
    /// Until when the mount may open its streams.
    pub opens_until: ClusterTime,
    /// The number of changes in the metadata from which a recovery has restored this record.
    pub seen_max: Option<u64>,
    /// How far the journal is in its life.
    pub phase: JournalPhase,
    /// The replay, until the mount has learned of it.
    pub replayed: Option<Replayed>,
}

/// The phases of a journal, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JournalPhase {
    /// The file may lack records. This delegation keeps other clients from using it.
    Open(DelegationId),
    /// The journal ended at this time. A recovery from an older backup still needs its records.
    Ended(ClusterTime),
    /// The records may be deleted, unless they have become blobs. The time is that of the end.
    Released(ClusterTime),
}

/// A storage node at the time of a journal's grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalNode {
    /// The node.
    pub node: NodeId,
    /// Its data directory.
    pub store: StoreId,
    /// Its process.
    pub boot: BootId,
}
