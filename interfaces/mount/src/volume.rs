//! The mounted directory tree, and the state that all operations share.
//!
//! [`Volume`] puts the steps of each operation in order: requests, waits and events. The state and
//! its rules belong to the types of its fields, and to each inode's
//! [`InodeState`](crate::state::InodeState).
//!
//! All tasks run on one thread, so what they do between two waits is atomic. A task locks one inode
//! at a time. A signal can cancel an operation at any wait.

mod attribute;
mod cached_lock;
mod commit;
mod copy;
mod deferral;
mod draft;
mod export;
mod freshness;
mod handle;
mod hole;
mod lease;
mod listing;
mod lock;
mod lookup;
mod merge;
mod name;
mod query;
mod queued_change;
mod read;
mod session;
mod sibling;
mod snapshot;
mod space;
mod store;
mod substitution;
mod supervision;
mod write;
mod write_back;
mod write_report;

pub use deferral::{Durability, Requester};
pub use handle::OpenFile;
pub use listing::OpenDirectory;
pub use store::UploadStream;

use crate::claims::Claims;
use crate::directory_reads::DirectoryReads;
use crate::error::MountError;
use crate::failed_stores::FailedStores;
use crate::handle_table::HandleTable;
use crate::inode::{Inode, LiveInodes};
use crate::inode_cache::InodeCache;
use crate::interface::{KernelCache, ProcessTree};
use crate::job::run_jobs_during;
use crate::known_space::KnownSpace;
use crate::limit::{
    CACHE_TIME, CACHED_EXTENTS_MAX, LOCATION_CACHE_BYTES, MetadataMemory, ROUND_PAUSE_PER_FILE,
};
use crate::merge_queue::MergeQueue;
use crate::ownership::Ownership;
use crate::position::RecentPositions;
use crate::queue_losses::QueueLosses;
use crate::reserved_ids::ReservedIds;
use crate::session::MountSession;
use crate::state::SpaceLedger;
use crate::transfer_memory::TransferMemory;
use crate::unverified_files::UnverifiedFiles;
use crate::walk::WalkTable;
use crate::write_buffer::WriteBuffer;
use crate::{MountSettings, WrittenBytes};
use dfs_client::mount_point::{MountSource, MountStatus};
use dfs_client::{
    ChangeQueue, Client, ClientError, FileTarget, InodeId, LeaseHolder, ReadCache, Right, World,
};
use dfs_core::types::task::TaskName;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileOwner, FoundEntry, ListEntry};
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The shared state of a mount.
pub struct Volume {
    world: World,
    settings: MountSettings,
    client: Client,
    /// Answers reads of the live tree, from its cache or else from the cluster.
    leases: LeaseHolder,
    /// The deferred changes. All reads of `leases` include them.
    queue: ChangeQueue,
    queue_losses: Mutex<QueueLosses>,
    /// Notified when a deferred change is lost.
    loss_signal: Notify,
    /// Held while the files of stopped subqueues are saved.
    rescue_turn: tokio::sync::Mutex<()>,
    /// The kernel's cache. Its calls can block on other requests, so run them on a worker.
    kernel: OnceLock<Arc<dyn KernelCache>>,
    processes: OnceLock<Arc<dyn ProcessTree>>,
    inodes: Mutex<InodeCache>,
    files: HandleTable<OpenFile>,
    unverified_files: Mutex<UnverifiedFiles>,
    directories: HandleTable<tokio::sync::Mutex<OpenDirectory>>,
    ownership: Ownership,
    claims: Claims,
    session: MountSession,
    /// True if the leader may list this mount as a writer of a mirror's source.
    is_listed_as_writer: AtomicBool,
    walks: Mutex<WalkTable>,
    positions: Mutex<RecentPositions>,
    read_cache: Arc<ReadCache>,
    directory_reads: Mutex<DirectoryReads>,
    live: Arc<LiveInodes>,
    reserved_ids: ReservedIds,
    buffer: WriteBuffer,
    memory: TransferMemory,
    failed: Mutex<FailedStores>,
    known_space: Mutex<KnownSpace>,
    ledger: Arc<SpaceLedger>,
    merges: Mutex<MergeQueue>,
    /// If true, files can no longer be changed.
    is_stopping: AtomicBool,
}

impl Volume {
    /// Looks up the directory to mount, and creates the mount's state.
    pub async fn new(
        world: &World,
        client: Client,
        settings: MountSettings,
    ) -> Result<Arc<Volume>, MountError> {
        let metadata_memory =
            MetadataMemory::divide(settings.inode_cache_bytes, settings.uses_leases);
        let (client, leases) = client.with_leases(metadata_memory.lease_bytes);
        let queue = leases.change_queue(settings.delegations);

        // Fail early if the cluster does not respond.
        client.admin().who_leads().await?;

        let target = settings.prefix.clone().map_or(FileTarget::Inode(InodeId::ROOT), Into::into);
        let asked_at = Instant::now();
        let FoundEntry { entry, rights, is_sealed, is_read_only } =
            client.tree().find_with_rights(target.clone()).await?;

        let can_change = rights.has(Right::Write) && !settings.is_read_only;
        let entry = match (entry, &settings.prefix) {
            // Make an implied directory permanent by setting its attributes. Otherwise it would
            // vanish with its last file.
            (Some(ListEntry::Directory(directory)), _) if !directory.is_kept && can_change => {
                client
                    .tree()
                    .set_attributes(FileTarget::Inode(directory.inode), Default::default(), None)
                    .await?
            }
            (Some(entry @ ListEntry::Directory(_)), _) => entry,
            (_, Some(prefix)) => return Err(MountError::NoPrefix(prefix.clone())),
            (_, None) => return Err(ClientError::NotFound { target }.into()),
        };

        let stored_owner = if settings.is_personal {
            client.users().who_am_i().await?.user.settings.owner
        } else {
            None
        };

        // Cache the root inode with one kernel reference.
        let mut inodes = InodeCache::new(metadata_memory.inode_bytes);
        let live = LiveInodes::new(
            entry.inode(),
            entry.in_snapshot(),
            settings.number_width,
            metadata_memory.page_record_bytes,
        );
        let root = live.get_or_create(&entry, asked_at);
        root.state.lock().adopt_access(&FoundEntry {
            entry: None,
            rights,
            is_sealed,
            is_read_only,
        });
        inodes.remember(&root, 1);

        let ownership = Ownership::of_process(settings.is_personal, stored_owner);
        let buffer = WriteBuffer::new(
            world.scope.worker(TaskName::Spill),
            settings.temporary_directory.clone(),
        );
        let read_cache = ReadCache::new(settings.block_cache_bytes, LOCATION_CACHE_BYTES);
        Ok(Arc::new(Volume {
            world: world.clone(),
            settings,
            client,
            unverified_files: Mutex::new(UnverifiedFiles::new(leases.recalls())),
            leases,
            queue,
            queue_losses: Mutex::default(),
            loss_signal: Notify::new(),
            rescue_turn: ().into(),
            kernel: OnceLock::new(),
            processes: OnceLock::new(),
            claims: Claims::new(),
            session: MountSession::default(),
            is_listed_as_writer: AtomicBool::new(false),
            inodes: Mutex::new(inodes),
            files: HandleTable::new(),
            directories: HandleTable::new(),
            ownership,
            walks: Mutex::default(),
            positions: Mutex::default(),
            read_cache,
            directory_reads: Mutex::default(),
            live,
            merges: Mutex::default(),
            reserved_ids: ReservedIds::default(),
            failed: Mutex::default(),
            known_space: Mutex::default(),
            ledger: Arc::default(),
            is_stopping: false.into(),
            buffer,
            memory: TransferMemory::new(),
        }))
    }

    /// Sets the kernel's caches. Later calls do nothing.
    pub fn connect_kernel(&self, cache: Arc<dyn KernelCache>) {
        self.kernel.get_or_init(|| cache);
    }

    /// Sets the process tree that is used to find inherited locks. Later calls do nothing.
    pub fn connect_processes(&self, processes: Arc<dyn ProcessTree>) {
        self.processes.get_or_init(|| processes);
    }

    pub fn world(&self) -> &World {
        &self.world
    }

    pub fn settings(&self) -> &MountSettings {
        &self.settings
    }

    /// Returns the user of this process, who owns the inodes that have no owner.
    pub fn owner(&self) -> FileOwner {
        self.ownership.local()
    }

    pub fn now(&self) -> FileTime {
        self.world.wall_clock.now().into()
    }

    /// Copies a write request's bytes to memory, or to a temporary file if memory is short.
    pub fn receive(&self, bytes: &[u8]) -> WrittenBytes {
        self.buffer.receive(bytes)
    }

    pub fn mount_source(&self) -> Option<MountSource> {
        let prefix = self.settings.prefix.as_ref().map(|name| name.prefix()).unwrap_or_default();
        Some(MountSource { cluster: self.client.cluster_id()?, prefix })
    }

    pub fn status(&self) -> MountStatus {
        let files = self.unstored_files();
        let first_path = files.first().map(|inode| inode.describe());

        // Count a running rescue, so that `umount` waits for it.
        let queued_changes = self.queue.len() + usize::from(self.is_rescuing());
        let losses = self.queue_losses.lock();

        MountStatus {
            process: std::process::id(),
            unstored_files: files.len(),
            first_unstored: first_path.unwrap_or_default(),
            queued_changes,
            dropped_changes: losses.dropped_count(),
            rescued_to: losses.rescued_to().to_owned(),
        }
    }

    /// Returns the files with pending changes, except those that have no name.
    fn unstored_files(&self) -> Vec<Arc<Inode>> {
        let mut files = self.changed_files();
        files.retain(|inode| !inode.is_unreachable());
        files
    }

    /// Periodically frees idle read-ahead buffers, cached extents and unused snapshot inode ids.
    async fn trim(self: Arc<Self>) -> Infallible {
        loop {
            self.next_round().await;
            self.trim_files();
            self.live.trim();
        }
    }

    /// Sleeps between two rounds of a background loop.
    ///
    /// The pause grows with the number of open files, so that an idle mount uses little CPU.
    async fn next_round(&self) {
        let files = u32::try_from(self.files.count()).unwrap_or(u32::MAX);
        sleep((ROUND_PAUSE_PER_FILE * files).clamp(CACHE_TIME / 5, CACHE_TIME)).await;
    }

    /// Periodically drops the outdated pages of open files.
    ///
    /// Memory-mapped pages are read without any request, so nothing else would refresh them.
    async fn invalidate_pages(self: Arc<Self>) -> Infallible {
        // Use one job per file, because an invalidation blocks while that file has stalled reads or
        // writes.
        let mut jobs = FuturesUnordered::new();
        let volume = &*self;

        loop {
            run_jobs_during(&mut jobs, self.next_round()).await;

            for file in self.files.all().iter().filter(|file| !file.is_direct) {
                // A flag is returned only if the file needs a job. It stays set while the job runs,
                // which prevents a second one.
                if let Some(flag) = file.inode.state.lock().poll_drop_job(Instant::now()) {
                    let inode = Arc::clone(&file.inode);
                    let job = async move { volume.drop_outdated_cache(&inode).await };
                    jobs.push(flag.set_during(job));
                }
            }
        }
    }

    /// Stops idle read-ahead, limits the cached extents, and recounts the dirty ranges.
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
        self.buffer.count_ranges(&self.changed_files());
    }
}
