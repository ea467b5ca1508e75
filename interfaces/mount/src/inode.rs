//! The mount's files and directories. All hard links to a file share one inode.
//!
//! An inode exists while the cache, a handle or a running request refers to it.

mod bloom_filter;
mod cached_names;
mod live;
mod name_table;
mod page_records;
mod past_id;
mod small_numbers;
mod write_lock;

pub use bloom_filter::BloomFilter;
pub use live::LiveInodes;
pub use name_table::KernelEntry;
pub use write_lock::{UploadStream, WriteLock};

use crate::interface::InodeNumber;
use crate::limit::{INODE_OVERHEAD_BYTES, NAME_OVERHEAD_BYTES};
use crate::state::{Access, InodeState, SpaceEstimate};
use dfs_client::{InodeId, SessionId, SubqueueId};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::sync::Arc;
use tokio::sync::Semaphore;
use write_lock::WriteState;

/// A file or directory that the mount has in memory.
pub struct Inode {
    /// The id under which the kernel knows the inode.
    ///
    /// Requests to the cluster use [`InodeState::id`]. The two differ in a snapshot, and if a new
    /// file or a draft was stored under another id.
    pub id: InodeId,
    pub state: Mutex<InodeState>,
    /// The unused part of [`FILE_READS_BYTES_MAX`], one permit per byte.
    pub reading: Semaphore,
    writing: Arc<tokio::sync::Mutex<WriteState>>,
    live: Arc<LiveInodes>,
}

impl Inode {
    /// Takes the write lock without checking for poison. Use `Losses::lock_inode` instead.
    pub async fn lock_unchecked(&self) -> WriteLock {
        WriteLock(Arc::clone(&self.writing).lock_owned().await)
    }

    /// Fails with `EROFS` if the inode is in a snapshot.
    pub fn check_mutable(&self) -> Result<(), Errno> {
        if self.id.is_in_snapshots() { Err(Errno::ROFS) } else { Ok(()) }
    }

    pub fn number(&self) -> InodeNumber {
        self.live.number(self.id)
    }

    /// Returns the inode's estimated memory use, in bytes.
    pub fn bytes(&self) -> usize {
        let name_count = self.live.name_count(self.id);
        let state = self.state.lock();
        let name_bytes = state.file().map_or(0, |file| file.info.name.as_bytes().len());

        // Each name is held in several places, so allow for four copies of it.
        INODE_OVERHEAD_BYTES
            + name_count * (NAME_OVERHEAD_BYTES + 4 * name_bytes)
            + state.extended_memory_bytes()
    }

    /// Records that the mount drops this inode, although the kernel may keep it.
    pub fn handle_evicted(&self) {
        self.live.handle_evicted(self.id);
    }

    /// Returns a path below the mount point, for messages.
    pub fn describe(&self) -> String {
        self.live.describe(self.id)
    }
}

/// Shortcuts for common queries. Each locks the state, so the caller must not hold it.
impl Inode {
    /// Returns the inode's id in the cluster, which can differ from the one that the kernel knows.
    pub fn cluster_id(&self) -> InodeId {
        self.state.lock().id()
    }

    /// Returns the size with the pending changes.
    pub fn size(&self) -> u64 {
        self.state.lock().size()
    }

    /// Returns the user's cached rights.
    pub fn access(&self) -> Access {
        self.state.lock().access()
    }

    /// Returns true if the inode is write-once: it is in a bucket with versioning, where stored
    /// content never changes.
    pub fn is_write_once(&self) -> bool {
        self.state.lock().access().is_write_once()
    }

    /// Returns true if the file has a handle.
    pub fn is_open(&self) -> bool {
        self.state.lock().handles().is_open()
    }

    /// Returns true if the file exists only in this mount so far.
    pub fn is_local(&self) -> bool {
        self.state.lock().lifecycle().is_local()
    }

    /// Returns true if other machines can change the inode concurrently.
    pub fn is_shared(&self) -> bool {
        self.state.lock().lifecycle().is_shared()
    }

    /// Returns true if the file is being written in a versioned bucket, where edits make a new
    /// version.
    pub fn is_versioned(&self) -> bool {
        self.state.lock().lifecycle().is_versioned()
    }

    /// Returns true if the file is a version that is not published yet.
    pub fn is_draft(&self) -> bool {
        self.state.lock().lifecycle().is_draft()
    }

    /// Returns true if the file has no name, and will not get one from a commit.
    pub fn is_unreachable(&self) -> bool {
        self.state.lock().lifecycle().is_unreachable()
    }

    /// Returns true for a directory that is not in a snapshot, and so can change.
    pub fn is_live_directory(&self) -> bool {
        !self.id.is_in_snapshots() && self.state.lock().is_directory()
    }

    /// Returns true if this is an implied directory that vanished when its last file was removed.
    pub fn is_vanished_directory(&self) -> bool {
        self.state.lock().links().is_vanished_directory()
    }

    /// Returns true if the file has changes that are not stored.
    pub fn has_changes(&self) -> bool {
        self.state.lock().has_changes()
    }

    /// Returns true if a failed write-back must be repeated unchanged before any new change.
    pub fn has_unfinished_commit(&self) -> bool {
        self.state.lock().pending().has_unfinished_commit()
    }

    /// Returns the error of the last write-back if its changes wait for a retry.
    pub fn store_error(&self) -> Option<Errno> {
        self.state.lock().pending().store_error()
    }

    /// Returns the session under whose locks the pending changes were made, if any.
    pub fn pending_session(&self) -> Option<SessionId> {
        self.state.lock().pending().session()
    }

    /// Returns how often the file has lost changes.
    pub fn loss_count(&self) -> u32 {
        self.state.lock().loss_count()
    }

    pub fn has_writers(&self) -> bool {
        self.state.lock().handles().has_writers()
    }

    /// Returns the subqueue in which the pending changes are stored.
    pub fn subqueue(&self) -> SubqueueId {
        self.state.lock().subqueue()
    }

    /// Returns the last known free space, even if it has expired.
    pub fn space_estimate(&self) -> Option<SpaceEstimate> {
        self.state.lock().space().estimate()
    }

    /// Lets the next writes rely on `estimate`.
    pub fn adopt_estimate(&self, estimate: SpaceEstimate) {
        self.state.lock().edit().adopt_estimate(estimate);
    }
}

impl Drop for Inode {
    fn drop(&mut self) {
        self.live.remove(self.id, self.state.get_mut().shown().revision_of_pages());
    }
}
