//! What all modules of a mount use: its settings, and its connections to the cluster.
//!
//! Each field guards its own state. Deliberately absent: inodes and open files.

mod reserved_ids;
mod session;
mod transfer_memory;

pub use transfer_memory::{BufferMemory, DirtyMemory};

use crate::error::errno;
use crate::interface::Caller;
use crate::limit::LOCATION_CACHE_BYTES;
use crate::settings::MountSettings;
use crate::state::InodeState;
use crate::state::ownership::Ownership;
use dfs_client::{
    ChangeQueue, Client, ClientError, FileInfo, InodeId, LeaseHolder, ReadCache, Right, World,
};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{DelegationMode, FileOwner, ListEntry};
use futures_util::FutureExt;
use parking_lot::Mutex;
use reserved_ids::ReservedIds;
use rustix::io::Errno;
use session::MountSession;
use std::sync::Arc;

/// Whether a mount still accepts changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Running,
    /// It stores its pending changes, and refuses new ones.
    Stopping,
    /// It is stopping because a task has failed.
    Failed,
}

/// The settings of a mount, and its connections to the cluster.
pub struct Context {
    pub world: World,
    pub settings: MountSettings,
    pub ownership: Ownership,
    pub client: Client,
    /// Answers reads of the live tree, from its cache or else from the cluster.
    pub leases: LeaseHolder,
    /// The deferred changes. All reads of `leases` include them.
    pub queue: ChangeQueue,
    /// Only [`crate::locks`] opens and renews it. The other modules check whether it has ended.
    pub session: MountSession,
    pub reserved_ids: ReservedIds,
    pub read_cache: Arc<ReadCache>,
    pub memory: Arc<BufferMemory>,
    phase: Mutex<Phase>,
}

impl Context {
    pub fn new(
        world: &World,
        client: Client,
        settings: MountSettings,
        lease_bytes: usize,
    ) -> Context {
        let (client, leases) = client.with_timeout(settings.timeout).with_leases(lease_bytes);
        Context {
            world: world.clone(),
            queue: leases.change_queue(settings.delegations),
            read_cache: ReadCache::new(settings.block_cache_bytes, LOCATION_CACHE_BYTES),
            memory: Arc::new(BufferMemory::new(settings.buffer_bytes)),
            ownership: Ownership::of_process(settings.is_personal, None),
            settings,
            client,
            leases,
            session: MountSession::default(),
            reserved_ids: ReservedIds::default(),
            phase: Mutex::new(Phase::Running),
        }
    }

    /// Returns the user of this process, who owns the inodes that have no owner.
    pub fn owner(&self) -> FileOwner {
        self.ownership.local()
    }

    pub fn now(&self) -> FileTime {
        self.world.wall_clock.now().into()
    }

    /// Moves the mount to a later phase of its life.
    pub fn enter(&self, phase: Phase) {
        let mut current_phase = self.phase.lock();
        *current_phase = phase.max(*current_phase);
    }

    pub fn has_failed(&self) -> bool {
        *self.phase.lock() == Phase::Failed || self.world.scope.failure().is_some()
    }

    /// Returns true if files can no longer be changed.
    pub fn is_stopping(&self) -> bool {
        *self.phase.lock() != Phase::Running
    }

    /// Returns the error for a change that arrives while the mount stops.
    pub fn stopping_error(&self) -> Errno {
        if self.has_failed() { Errno::IO } else { Errno::ROFS }
    }

    /// Returns the user id that the cluster records for a caller's changes, in a shared mount.
    pub fn uid_of(&self, caller: Caller) -> Option<u32> {
        (!self.settings.is_personal).then_some(caller.user)
    }

    pub fn writes_back(&self) -> bool {
        self.settings.delegations == Some(DelegationMode::WriteBack)
    }

    /// Returns the cache of blocks and locations, if the file's last check showed the right to read.
    ///
    /// Without it, each read asks the leader, which checks that right.
    pub fn cache_for(&self, state: &InodeState) -> Option<Arc<ReadCache>> {
        state.check_rights(Right::Read.into()).is_ok().then(|| Arc::clone(&self.read_cache))
    }

    /// Returns a file's current state, if a lease covers it and the user may read it.
    pub fn leased_file(&self, id: InodeId) -> Option<FileInfo> {
        let reply = self.leases.cached(id).filter(|reply| reply.rights.has(Right::Read))?;
        match reply.entry? {
            ListEntry::File(file) => Some(file),
            ListEntry::Directory(_) => None,
        }
    }

    /// Waits until the queued changes of an inode are stored or lost. Fails after a timeout.
    pub async fn wait_for_queued(&self, id: InodeId) -> Result<(), ClientError> {
        while self.queue.is_queued(id) {
            match self.queue.settle(id).await {
                Err(ClientError::NotStored(_)) => {}
                outcome => return outcome,
            }
        }
        Ok(())
    }

    /// Waits until the queued changes of all subqueues are stored or lost. Fails after a timeout.
    pub async fn wait_for_all_queued(&self) -> Result<(), Errno> {
        while !self.queue.is_empty() {
            match self.queue.flush_all().await {
                Err(ClientError::NotStored(_)) => {}
                outcome => return outcome.map_err(errno),
            }
        }
        Ok(())
    }

    /// Runs a change in its own task, which continues if the caller is interrupted.
    ///
    /// The mount therefore always learns the result.
    pub async fn run_to_end<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Errno>> + Send + 'static,
    ) -> Result<T, Errno> {
        // A change that does not wait needs no task, and so no switch to another thread.
        let mut change = Box::pin(change);
        if let Some(outcome) = change.as_mut().now_or_never() {
            return outcome;
        }
        self.world.scope.spawn_request(change).await.map_err(errno)?
    }
}
