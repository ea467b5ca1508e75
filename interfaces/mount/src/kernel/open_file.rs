//! The state of one file handle.

use super::Kernel;
use crate::inode::Inode;
use crate::interface::WriteOrigin;
use crate::limit::{CACHE_TIME, REQUEST_BYTES_MAX};
use crate::state::{InodeState, WriterId};
use dfs_client::{FileReader, SubqueueId, TransferMemory};
use dfs_core::types::id::History;
use libc::{O_ACCMODE, O_APPEND, O_CREAT, O_DIRECT, O_RDONLY, O_RDWR, O_TRUNC, O_WRONLY};
use rustix::io::Errno;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use tokio::time::Instant;

/// How often the idle time after which a handle's read-ahead stops can double.
const IDLE_DOUBLINGS_MAX: u8 = 4;

/// The state of one file handle.
pub struct OpenFile {
    pub inode: Arc<Inode>,
    /// True if the handle can change the file, or has created or truncated it.
    pub is_writer: bool,
    /// Identifies the handle as one that can finish the file.
    pub writer: WriterId,
    /// True if the handle allows a writable, shared mapping.
    pub can_map: bool,
    /// True if reads and writes bypass the kernel's cache. Mappings and `sendfile` still use it.
    ///
    /// That saves a memory copy, and keeps the kernel from splitting an append at a page boundary.
    pub is_direct: bool,
    /// True if the kernel has written pages of a mapping through this handle.
    pub is_mapped: AtomicBool,
    /// True if its subqueue has dropped changes that were made under a lock. The next unlock fails.
    pub has_loss_under_lock: AtomicBool,
    /// True from the failure of a write with `O_DIRECT` until the next truncation.
    pub has_failed_write: AtomicBool,
    /// True if a fatal signal has interrupted the last `close`. The release then completes it.
    pub is_closer_killed: AtomicBool,
    /// Keeps the parts of a direct append in order.
    pub append_turn: tokio::sync::Mutex<()>,
    /// The number of successful syncs through this handle. Changes only under the write lock.
    pub syncs: AtomicU64,
    pub opened_at: Instant,
    /// The process that opened the file.
    pub opener: u32,
    /// For a writer, the newest process id at its `open`. Only later processes can inherit it.
    pub newest_process: Option<u32>,
    /// The process that has last written through this handle, or zero.
    pub last_writer: AtomicU32,
    /// True if a signal has ended the child that was writing, and nobody has written since.
    pub lacks_end: AtomicBool,
    /// The subqueue of the program that opened the file. It orders the changes through this handle.
    pub subqueue: SubqueueId,
    /// How often the file had lost buffered changes when this handle was opened.
    losses: u32,
    /// The metadata history when this handle was opened. A cluster recovery starts a new one.
    history: Option<History>,
    /// True once a recovery of the cluster has lost the bytes that this handle was reading.
    has_lost_revision: AtomicBool,
    /// Only [`crate::reading`] uses this.
    pub read_ahead: tokio::sync::Mutex<ReadAhead>,
}

impl OpenFile {
    /// Creates a handle with these flags of open(2).
    pub fn new(inode: &Arc<Inode>, flags: i32, subqueue: SubqueueId, kernel: &Kernel) -> OpenFile {
        let history = kernel.context.client.history();
        let mut state = inode.state.lock();
        let is_writer = flags & O_ACCMODE != O_RDONLY || flags & (O_CREAT | O_TRUNC) != 0;

        // Bypass the page cache for appends, unless this kernel would then refuse mappings. Do so
        // for any write-only handle that starts at the end of the file, which saves a copy.
        let is_direct = match flags & O_ACCMODE {
            O_WRONLY => flags & (O_APPEND | O_TRUNC) != 0 || state.size() == 0,
            O_RDWR => flags & O_APPEND != 0 && kernel.can_map_direct_files(),
            _ => false,
        };
        let can_map = flags & O_ACCMODE == O_RDWR;
        state.handle_opened(is_writer);
        if is_direct && can_map {
            state.add_unchecked_reader();
        }

        OpenFile {
            inode: Arc::clone(inode),
            is_writer,
            writer: state.edit().add_writer(),
            can_map,
            is_direct,
            is_mapped: false.into(),
            has_loss_under_lock: false.into(),
            has_failed_write: false.into(),
            is_closer_killed: false.into(),
            append_turn: Default::default(),
            syncs: 0.into(),
            opened_at: Instant::now(),
            opener: 0,
            newest_process: None,
            last_writer: 0.into(),
            lacks_end: false.into(),
            subqueue,
            losses: state.loss_count(),
            history,
            has_lost_revision: false.into(),
            read_ahead: Default::default(),
        }
    }

    /// Records that a process writes through this handle.
    pub fn handle_write(&self, process: u32) {
        self.last_writer.store(process, Ordering::Relaxed);
        self.lacks_end.store(false, Ordering::Relaxed);
    }

    /// Returns true if a program can use the kernel's cached pages through this handle.
    pub fn can_use_pages(&self) -> bool {
        !self.is_direct || self.can_map
    }

    /// Returns the flags of a write through this handle if it bypasses the kernel's cache.
    pub fn direct_flags(&self, origin: WriteOrigin) -> Option<i32> {
        let WriteOrigin::Call(flags) = origin else { return None };
        (self.is_direct || flags & O_DIRECT != 0).then_some(flags)
    }

    /// Fails if changes to the file were lost while this handle was open.
    ///
    /// The error is permanent, because a program could miss a single report. The kernel turns an
    /// error in the middle of a large write into a short count, and shells ignore errors from
    /// `close`.
    pub fn check(&self) -> Result<(), Errno> {
        self.check_with(&self.inode.state.lock())
    }

    /// Like [`OpenFile::check`], for a caller that has locked the file's state.
    pub fn check_with(&self, state: &InodeState) -> Result<(), Errno> {
        state.check_losses(self.losses)
    }

    /// Fails with `EIO` if a cluster recovery rolled the file back while this handle was open.
    ///
    /// `history` is the current one.
    pub fn check_revision(&self, history: Option<History>) -> Result<(), Errno> {
        // A recovery starts a new metadata history. Once the rollback is detected, the handle keeps
        // failing.
        let is_lost = self.history != history && self.inode.state.lock().is_rolled_back();
        let was_lost = self.has_lost_revision.fetch_or(is_lost, Ordering::Relaxed);
        if was_lost || is_lost { Err(Errno::IO) } else { Ok(()) }
    }

    /// Fails if the file is gone, or if this handle can write and changes were lost.
    ///
    /// A program must not read old bytes in place of the ones that it wrote.
    pub fn check_readable(&self) -> Result<(), Errno> {
        let state = self.inode.state.lock();
        if state.links().is_gone() || state.has_obsolete_revision() {
            return Err(Errno::STALE);
        }
        drop(state);

        if self.is_writer { self.check() } else { Ok(()) }
    }

    /// Cancels an idle read-ahead to free its memory, and shortens the next one.
    ///
    /// Also cancels one whose program reads too slowly to return memory that other streams need.
    /// `is_link_busy` is true if a read of any handle is waiting for its read-ahead.
    pub fn stop_idle_reader(&self, is_link_busy: bool) {
        let Ok(mut read_ahead) = self.read_ahead.try_lock() else { return };

        // Wait longer on a busy link, and after each stop. A program that reads several files in
        // turn would otherwise lose every read-ahead before it returns to it.
        let doublings = if is_link_busy { IDLE_DOUBLINGS_MAX } else { read_ahead.stops };
        let patience = CACHE_TIME * (2 << doublings.min(IDLE_DOUBLINGS_MAX));
        let stopped = read_ahead.prefetch.take_if(|prefetch| {
            prefetch.used_at.elapsed() > patience || prefetch.memory.exceeds_share()
        });
        read_ahead.stops = read_ahead.stops.saturating_add(stopped.is_some().into());

        if read_ahead.prefetch.is_none() {
            // The read-ahead distance grows with the bytes that were read sequentially, so cap that
            // count.
            read_ahead.sequential_bytes =
                read_ahead.sequential_bytes.min(REQUEST_BYTES_MAX as u64 / 4);
        }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        let mut state = self.inode.state.lock();
        state.edit().remove_writer(self.writer);
        state.handle_released(self.is_writer, Instant::now());
    }
}

/// A handle's read-ahead state.
#[derive(Default)]
pub struct ReadAhead {
    /// The offset after the last read.
    pub position: u64,
    /// The number of bytes before `position` that were read in order.
    pub sequential_bytes: u64,
    /// The running download, which continues at `position`.
    pub prefetch: Option<Prefetch>,
    /// How often a read-ahead was stopped to free its memory.
    stops: u8,
    /// The offsets at which no read-ahead starts, because one has just failed there.
    pub unreadable: std::ops::Range<u64>,
}

/// A download that runs ahead of a program's reads.
pub struct Prefetch {
    pub reader: FileReader,
    pub memory: TransferMemory,
    /// The size of the reader's requests, in bytes.
    pub read_bytes: u32,
    pub used_at: Instant,
}
