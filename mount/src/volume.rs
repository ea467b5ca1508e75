//! The mounted directory tree: what all operations share.
//!
//! All tasks run on one thread, so what they do between two waits is atomic. A task locks one inode at a time.
//! A signal can cancel an operation at any wait.

mod attribute;
mod commit;
mod copy;
mod draft;
mod export;
mod freshness;
mod handle;
mod hole;
mod listing;
mod lock;
mod lookup;
mod merge;
mod name;
mod query;
mod read;
mod session;
mod space;
mod store;
mod supervision;
mod write;
mod write_back;

pub use attribute::AttributeUpdate;
pub use handle::OpenFile;
pub use listing::OpenDirectory;
pub use store::UploadStream;

use crate::error::MountError;
use crate::inode::{Inode, LiveInodes};
use crate::inode_cache::InodeCache;
use crate::interface::{KernelCache, ProcessTree};
use crate::job::run_jobs_during;
use crate::limit::{
    CACHE_TIME, CACHED_EXTENTS_MAX, DIRTY_BYTES_MAX, READ_AHEAD_BYTES_MAX, REQUESTS_BYTES_MAX, ROUND_PAUSE_PER_FILE,
    STORING_BYTES_MAX, STREAM_CHUNKS_MAX,
};
use crate::locations::RecentLocations;
use crate::operation::OperationTable;
use crate::past_id::PastIds;
use crate::position::RecentPositions;
use crate::state::{Naming, SpaceLedger};
use crate::walk::WalkTable;
use crate::{MountSettings, MountSource, MountStatus, WrittenBytes};
use dfs_client::{Client, ClientError, FileTarget, InodeId, Right, World};
use dfs_core::id::History;
use dfs_core::task::TaskName;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{FileOwner, FoundEntry, ListEntry};
use dfs_transport::world::Worker;
use futures_util::stream::FuturesUnordered;
use handle::HandleTable;
use merge::MergeQueue;
use parking_lot::Mutex;
use session::Claims;
use space::KnownSpace;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use write_back::FailedStores;

pub struct Volume {
    pub world: World,
    pub settings: MountSettings,
    pub client: Client,
    /// Its calls wait for other requests of the kernel, so they never run on the thread of the tasks.
    pub kernel: OnceLock<Arc<dyn KernelCache>>,
    pub processes: OnceLock<Arc<dyn ProcessTree>>,
    pub inodes: Mutex<InodeCache>,
    pub files: HandleTable<OpenFile>,
    pub directories: HandleTable<tokio::sync::Mutex<OpenDirectory>>,
    /// The user of this process, who owns what has no owner.
    pub owner: FileOwner,
    /// The owner that the files of this user have in the cluster. It differs from `owner` only in a personal mount.
    pub stored_owner: FileOwner,
    pub operations: Mutex<OperationTable>,
    claims: Claims,
    pub walks: Mutex<WalkTable>,
    positions: Mutex<RecentPositions>,
    locations: Mutex<RecentLocations>,
    live: Arc<LiveInodes>,
    /// The ids for the next new files, and the history of the metadata in which they were reserved.
    reserved: tokio::sync::Mutex<Option<ReservedInodes>>,
    /// Reads and writes the temporary files, in order.
    spill_worker: Worker,
    memory: MemoryLimits,
    failed: Mutex<FailedStores>,
    known_space: Mutex<KnownSpace>,
    room: Arc<SpaceLedger>,
    merges: Mutex<MergeQueue>,
    /// If true, files can no longer be changed.
    is_stopping: AtomicBool,
}

type ReservedInodes = (Range<InodeId>, Option<History>);

/// What is left of each limit in [`crate::limit`].
struct MemoryLimits {
    dirty: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    storing: Semaphore,
    reading: Semaphore,
    writing: Arc<Semaphore>,
    read_ahead: Arc<Semaphore>,
    /// The number of dirty ranges of all files, a moment ago.
    dirty_ranges: AtomicUsize,
}

impl Volume {
    pub async fn new(world: &World, client: Client, settings: MountSettings) -> Result<Arc<Volume>, MountError> {
        client.admin().who_leads().await?;
        let (target, asked) =
            (settings.prefix.clone().map_or(FileTarget::Inode(InodeId::ROOT), Into::into), Instant::now());
        let FoundEntry { entry, rights, is_sealed, is_read_only } =
            client.tree().find_with_rights(target.clone()).await?;
        let can_change = rights.has(Right::Write) && !settings.is_read_only;
        let entry = match (entry, &settings.prefix) {
            // Otherwise the mounted directory would disappear with its last file.
            (Some(ListEntry::Directory(found)), _) if !found.is_kept && can_change => {
                client.tree().set_attributes(FileTarget::Inode(found.inode), Default::default(), None).await?
            }
            (Some(entry @ ListEntry::Directory(_)), _) => entry,
            (_, Some(prefix)) => return Err(MountError::NoPrefix(prefix.clone())),
            (_, None) => return Err(ClientError::NotFound { target }.into()),
        };
        let owner = FileOwner { user: rustix::process::geteuid().as_raw(), group: rustix::process::getegid().as_raw() };
        let stored_owner = match settings.is_personal {
            true => client.users().who_am_i().await?.user.settings.owner,
            false => None,
        };
        let (mut past, mut inodes) = (PastIds::default(), InodeCache::new(settings.inode_cache_bytes));
        let live = LiveInodes::new(entry.in_snapshot().map_or(entry.inode(), |revision| past.id(revision)), past);
        let root = live.get_or_create(&entry, asked);
        root.state.lock().handle_rules(&FoundEntry { entry: None, rights, is_sealed, is_read_only });
        inodes.remember(&root, 1);
        Ok(Arc::new(Volume {
            world: world.clone(),
            settings,
            client,
            kernel: OnceLock::new(),
            processes: OnceLock::new(),
            claims: Claims::new(),
            inodes: Mutex::new(inodes),
            files: HandleTable::new(),
            directories: HandleTable::new(),
            owner,
            stored_owner: stored_owner.unwrap_or(owner),
            operations: Mutex::default(),
            walks: Mutex::default(),
            positions: Mutex::default(),
            locations: Mutex::default(),
            live,
            merges: Mutex::default(),
            reserved: None.into(),
            failed: Mutex::default(),
            known_space: Mutex::default(),
            room: Arc::default(),
            is_stopping: false.into(),
            spill_worker: world.scope.worker(TaskName::Spill),
            memory: MemoryLimits {
                dirty: Arc::new(Semaphore::new(DIRTY_BYTES_MAX)),
                streams: Arc::new(Semaphore::new(STREAM_CHUNKS_MAX)),
                storing: Semaphore::new(STORING_BYTES_MAX),
                reading: Semaphore::new(REQUESTS_BYTES_MAX),
                writing: Arc::new(Semaphore::new(REQUESTS_BYTES_MAX)),
                read_ahead: Arc::new(Semaphore::new(READ_AHEAD_BYTES_MAX)),
                dirty_ranges: AtomicUsize::new(0),
            },
        }))
    }

    pub fn now(&self) -> FileTime {
        self.world.wall_clock.now().into()
    }

    pub fn receive(&self, bytes: &[u8]) -> WrittenBytes {
        WrittenBytes::receive(bytes, &self.memory.writing, &self.settings.temporary_directory)
    }

    pub fn mount_source(&self) -> Option<MountSource> {
        let prefix = self.settings.prefix.as_ref().map(|name| name.prefix()).unwrap_or_default();
        Some(MountSource { cluster: self.client.cluster_id()?, prefix })
    }

    pub fn status(&self) -> MountStatus {
        let changed = self.unstored_files();
        let first = changed.first().map(|inode| inode.describe());
        MountStatus {
            process: std::process::id(),
            unstored_files: changed.len(),
            first_unstored: first.unwrap_or_default(),
        }
    }

    /// Returns the changed files, except those that nobody can open again.
    fn unstored_files(&self) -> Vec<Arc<Inode>> {
        let mut files = self.changed_files();
        files.retain(|inode| inode.state.lock().lifecycle.naming() != Naming::Absent);
        files
    }

    /// Frees memory regularly.
    async fn trim(self: Arc<Self>) -> Infallible {
        loop {
            self.next_round().await;
            self.trim_files();
            self.live.trim();
        }
    }

    /// Waits between two rounds over all open files. With many files it waits longer, so that an idle mount stays idle.
    async fn next_round(&self) {
        let files = u32::try_from(self.files.count()).unwrap_or(u32::MAX);
        sleep((ROUND_PAUSE_PER_FILE * files).clamp(CACHE_TIME / 5, CACHE_TIME)).await;
    }

    /// Drops the outdated pages of open files regularly, because mappings use their pages without any request.
    async fn invalidate_pages(self: Arc<Self>) -> Infallible {
        // Each file has its own job, because the kernel waits for the file's stalled reads and writes.
        let mut jobs = FuturesUnordered::new();
        let volume = &*self;

        loop {
            run_jobs_during(&mut jobs, self.next_round()).await;

            for file in self.files.all().iter().filter(|file| !file.is_direct) {
                let mut state = file.inode.state.lock();
                let is_due = state.has_outdated_pages() && state.kernel.is_idle(Instant::now());
                if is_due && !state.kernel.drop_job.is_set() {
                    let inode = Arc::clone(&file.inode);
                    let job = async move { volume.drop_outdated_cache(&inode).await };
                    jobs.push(state.kernel.drop_job.set_during(job));
                }
            }
        }
    }

    fn trim_files(&self) {
        let mut extents = 0;
        for file in self.files.all() {
            file.stop_idle_reader();
            let mut state = file.inode.state.lock();
            extents += state.file().map_or(0, |file| file.listed_extents());
            if extents > CACHED_EXTENTS_MAX {
                state.forget_extents();
            }
        }
        self.count_dirty_ranges();
    }

    fn count_dirty_ranges(&self) {
        let count = self.changed_files().iter().map(|inode| inode.state.lock().pending.dirty.count()).sum();
        self.memory.dirty_ranges.store(count, Ordering::Relaxed);
    }
}
