//! Serves requests about files, objects and snapshots, and about their locks and leases.

mod batch;
mod commit;
pub(super) mod feed;
pub(super) mod journal;
mod location;
mod object;
mod read_lease;
mod read_permit;
mod reference;
mod session;
mod small_file;
mod snapshot;
mod upload;

use super::survey::StorageSurvey;
use super::{LeaderHandle, MetadataParts};
use crate::metadata::event_log::EventLog;
use crate::metadata::node_watcher::{FreedSpace, WatcherHandle};
use crate::metadata::repair_scheduler::RepairHandle;
use crate::metadata::session_watcher::SessionHandle;
use batch::SpaceMeasurement;
use dfs_engine::raft::RaftHandle;
use dfs_transport::lock::Mutex;
use dfs_transport::world::Entropy;
use small_file::IdPool;

/// What the [`FileServer`] remembers between requests.
#[derive(Default)]
pub(super) struct FileMemory {
    /// Blob numbers for small files.
    ids: IdPool,
    /// The latest measurement of the storage nodes' free space.
    ample_space: Mutex<Option<SpaceMeasurement>>,
}

/// The handlers of requests about files.
pub(super) struct FileServer<'r> {
    leader: &'r LeaderHandle,
    raft: &'r RaftHandle,
    pub survey: StorageSurvey<'r>,
    watcher: &'r WatcherHandle,
    repair: &'r RepairHandle,
    sessions: &'r SessionHandle,
    freed: &'r FreedSpace,
    entropy: &'r Entropy,
    events: &'r EventLog,
    memory: &'r FileMemory,
}

impl<'r> FileServer<'r> {
    pub(super) fn new(node: &'r MetadataParts, leader: &'r LeaderHandle) -> Self {
        let MetadataParts { watcher, repair, sessions, freed, entropy, events, .. } = node;
        let survey = StorageSurvey::new(node, &leader.raft);
        let memory = &node.memory.files;
        FileServer {
            leader,
            raft: &leader.raft,
            survey,
            watcher,
            repair,
            sessions,
            freed,
            entropy,
            events,
            memory,
        }
    }
}
