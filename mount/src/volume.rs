//! The mounted directory tree: what all operations share.
//!
//! All tasks run on one thread, so what they do between two waits is atomic. They take locks in this order: an inode, then
//! [`Volume::renames`]. A signal can cancel an operation at any wait.

mod attribute;
mod handle;
mod listing;
mod name;
mod read;
mod store;
mod write;

pub use handle::OpenFile;
pub use listing::OpenDirectory;
pub use store::UploadStream;

use crate::error::{MountError, errno};
use crate::inode::{Inode, InodeTable};
use crate::interface::{InodeNumber, KernelCache};
use crate::limit::{
    CACHE_TIME, CACHED_EXTENTS_MAX, DIRTY_BYTES_MAX, READ_AHEAD_BYTES_MAX, REQUESTS_BYTES_MAX, STORING_BYTES_MAX,
    STREAMS_MAX,
};
use crate::state::{InodeState, Overdue, StoredEntry};
use crate::{MountSettings, MountStatus};
use dfs_client::{Client, FileName, World};
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, FileOwner, ListEntry};
use dfs_transport::world::Lane;
use futures_util::future::join_all;
use handle::HandleTable;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{RwLock, Semaphore};
use tokio::time::{Instant, sleep};

pub struct Volume {
    pub world: World,
    pub settings: MountSettings,
    pub client: Client,
    /// Its calls wait for other requests of the kernel, so they never run on the thread of the tasks.
    pub kernel: OnceLock<Arc<dyn KernelCache>>,
    pub inodes: Mutex<InodeTable>,
    pub files: HandleTable<OpenFile>,
    pub directories: HandleTable<tokio::sync::Mutex<OpenDirectory>>,
    /// The user of this process, who owns what has no owner.
    pub owner: FileOwner,
    /// The attributes of directories that have none.
    default_attributes: FileAttributes,
    /// Requests name files by their paths. A rename excludes them, so that these paths stay valid.
    renames: RwLock<()>,
    /// Reads and writes the temporary files, in order.
    spill_lane: Lane,
    memory: MemoryLimits,
    /// If true, files can no longer be changed.
    is_stopping: AtomicBool,
}

/// What is left of each limit in [`crate::limit`].
struct MemoryLimits {
    dirty: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    storing: Semaphore,
    reading: Semaphore,
    read_ahead: Arc<Semaphore>,
    /// The number of dirty ranges of all files, a moment ago.
    dirty_ranges: AtomicUsize,
}

impl Volume {
    pub async fn new(world: &World, client: Client, settings: MountSettings) -> Result<Arc<Volume>, MountError> {
        let (default_attributes, now) = (world.wall_clock.now().into(), Instant::now());
        client.admin().who_leads().await?;
        let root = match &settings.prefix {
            None => InodeState::new(StoredEntry::Directory { is_kept: true }, default_attributes, now),
            Some(prefix) => match client.tree().find(prefix.clone()).await? {
                Some(entry @ ListEntry::Directory(_)) => InodeState::found(&entry, default_attributes, now),
                _ => return Err(MountError::NoPrefix(prefix.clone())),
            },
        };
        let mut inodes = InodeTable::default();
        let root = inodes.create(root);
        inodes.remember(&root);
        Ok(Arc::new(Volume {
            world: world.clone(),
            settings,
            client,
            kernel: OnceLock::new(),
            inodes: Mutex::new(inodes),
            files: HandleTable::new(),
            directories: HandleTable::new(),
            owner: FileOwner { user: rustix::process::geteuid().as_raw(), group: rustix::process::getegid().as_raw() },
            default_attributes,
            is_stopping: false.into(),
            renames: RwLock::new(()),
            spill_lane: world.scope.lane("spill"),
            memory: MemoryLimits {
                dirty: Arc::new(Semaphore::new(DIRTY_BYTES_MAX)),
                streams: Arc::new(Semaphore::new(STREAMS_MAX)),
                storing: Semaphore::new(STORING_BYTES_MAX),
                reading: Semaphore::new(REQUESTS_BYTES_MAX),
                read_ahead: Arc::new(Semaphore::new(READ_AHEAD_BYTES_MAX)),
                dirty_ranges: AtomicUsize::new(0),
            },
        }))
    }

    pub fn inode(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        self.inodes.lock().get(number)
    }

    pub fn now(&self) -> FileTime {
        self.world.wall_clock.now().into()
    }

    /// Returns the path of an inode in the cluster, with a slash after each component.
    fn path(&self, inode: &Inode) -> String {
        self.settings.prefix.as_ref().map_or_else(|| inode.path(), |prefix| format!("{prefix}/{}", inode.path()))
    }

    fn name(&self, inode: &Inode) -> Result<FileName, Errno> {
        FileName::new(self.path(inode).trim_end_matches('/')).map_err(errno)
    }

    fn child_name(&self, parent: &Inode, name: &str) -> Result<FileName, Errno> {
        FileName::new(self.path(parent) + name).map_err(errno)
    }

    /// Returns true if the inode is the root of the cluster, which has no name and no stored attributes.
    fn is_cluster_root(&self, inode: &Inode) -> bool {
        inode.number == InodeNumber::ROOT && self.settings.prefix.is_none()
    }

    /// Returns the open files with changes that are not stored yet.
    fn changed_files(&self) -> Vec<Arc<Inode>> {
        let open: BTreeMap<u64, Arc<Inode>> =
            self.files.all().iter().map(|file| (file.inode.number.0, Arc::clone(&file.inode))).collect();
        open.into_values().filter(|inode| inode.state.lock().has_changes()).collect()
    }

    pub fn status(&self) -> MountStatus {
        let mut changed = self.changed_files();
        changed.retain(|inode| !inode.state.lock().is_unlinked);
        let first = changed.first().map(|inode| inode.path().trim_end_matches('/').to_owned());
        MountStatus {
            process: std::process::id(),
            unstored_files: changed.len(),
            first_unstored: first.unwrap_or_default(),
        }
    }

    /// Stores the changes of all files, and refuses further ones. Returns for how many files that has failed.
    pub async fn store_all(self: &Arc<Self>) -> usize {
        for file in self.files.all().iter().filter(|file| file.is_writer && !file.is_direct) {
            // The kernel writes the changed pages of mappings before it drops them.
            file.inode.state.lock().generation += 1;
            self.drop_outdated_cache(&file.inode).await;
        }
        self.is_stopping.store(true, Ordering::Relaxed);
        let store = async |inode: Arc<Inode>| {
            let losses = inode.state.lock().losses;
            self.store(&inode, inode.lock().await).await.is_ok() && inode.state.lock().losses == losses
        };
        join_all(self.changed_files().into_iter().map(store)).await.into_iter().filter(|is_stored| !is_stored).count()
    }

    /// Frees memory and stores old changes, for as long as the mount exists.
    pub async fn trim(self: Arc<Self>) {
        loop {
            sleep(CACHE_TIME / 5).await;
            self.trim_files();
            let names = self.inodes.lock().surplus();
            if let Some(kernel) = self.kernel.get().filter(|_| !names.is_empty()).cloned() {
                let forget = move |(parent, name): &(InodeNumber, String)| kernel.drop_name(*parent, name);
                let _ = self.world.scope.blocking(move || names.iter().for_each(forget)).await;
            }
        }
    }

    fn trim_files(self: &Arc<Self>) {
        let mut extents = 0;
        for file in self.files.all() {
            file.stop_idle_reader();
            let mut state = file.inode.state.lock();
            extents += state.file().map_or(0, |file| u64::from(file.info.extents));
            if extents > CACHED_EXTENTS_MAX {
                state.forget_extents();
            }
            if state.has_changes()
                && let Some(overdue) = state.poll_overdue(Instant::now())
            {
                let (volume, inode) = (Arc::clone(self), Arc::clone(&file.inode));
                self.world.scope.spawn(async move {
                    match overdue {
                        Overdue::Store => drop(volume.store(&inode, inode.lock().await).await),
                        Overdue::RenewDraft => drop(volume.store_early(&inode, inode.lock().await).await),
                    }
                });
            }
        }
        self.count_dirty_ranges();
    }

    fn count_dirty_ranges(&self) {
        let count = self.changed_files().iter().map(|inode| inode.state.lock().pending.dirty.count()).sum();
        self.memory.dirty_ranges.store(count, Ordering::Relaxed);
    }
}
