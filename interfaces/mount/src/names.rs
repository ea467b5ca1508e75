//! Inodes and their names: lookups, listings and attributes.
//!
//! [`Names`] owns the inodes that are in memory, and [`Listings`] the open directories. Both only
//! read from the cluster. [`crate::writing`] makes all changes, and records their results here.

mod directory_cache;
mod export;
mod inode_cache;
mod listable;
mod listing;
mod lookup;
mod pause;
mod position;
mod query;
mod substitution;
mod thread_table;

pub use listable::ListableTrees;
pub use listing::{Listings, OpenDirectory};

use crate::context::Context;
use crate::entry_name::EntryName;
use crate::inode::{Inode, LiveInodes};
use crate::interface::{Attributes, Entry, FileKind, InodeNumber};
use crate::kernel::Kernel;
use crate::limit::{CACHE_TIME, MetadataMemory};
use crate::state::{Lifecycle, ShowMode};
use dfs_core::lease::read_lease::{KernelLease, KernelLeaseId};
use dfs_core::types::id::CommitNumber;
use dfs_core::wire::metadata::{DirectoryName, FoundEntry, SNAPSHOTS_DIRECTORY};
use directory_cache::ProtectedDirectories;
use inode_cache::InodeCache;
use parking_lot::Mutex;
use pause::ClockReading;
use rustix::io::Errno;
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;
use thread_table::ThreadTable;
use tokio::time::Instant;

/// Finds inodes by name and by number, and keeps those that the kernel uses.
pub struct Names {
    context: Arc<Context>,
    kernel: Arc<Kernel>,
    /// All inodes in memory, and the names under which they were found.
    pub live: Arc<LiveInodes>,
    inodes: Mutex<InodeCache>,
    protected_directories: Mutex<ProtectedDirectories>,
    listable_trees: Mutex<ListableTrees>,
    threads: Mutex<ThreadTable>,
    last_clock_reading: Mutex<Option<ClockReading>>,
    /// Held during a rename between two directories.
    moves: tokio::sync::Mutex<()>,
}

impl Names {
    pub fn new(
        context: &Arc<Context>,
        kernel: &Arc<Kernel>,
        root: &FoundEntry,
        asked_at: Instant,
        listable_trees: ListableTrees,
        memory: &MetadataMemory,
    ) -> Arc<Names> {
        let entry = root.entry.as_ref().expect("the mounted directory exists");
        let width = context.settings.number_width;
        let live =
            LiveInodes::new(entry.inode(), entry.in_snapshot(), width, memory.page_record_bytes);

        // Cache the root inode with one kernel reference.
        let inode = live.get_or_create(entry, asked_at);
        inode.state.lock().adopt_access(root);
        let mut inodes = InodeCache::new(memory.inode_bytes);
        inodes.remember(&inode, 1);

        let names = Arc::new(Names {
            context: Arc::clone(context),
            kernel: Arc::clone(kernel),
            live,
            inodes: Mutex::new(inodes),
            protected_directories: Mutex::default(),
            listable_trees: Mutex::new(listable_trees),
            threads: Mutex::default(),
            last_clock_reading: Mutex::default(),
            moves: ().into(),
        });
        names.subscribe_to_recalls();
        names
    }

    /// Returns the attributes for the kernel, with the changes that are not stored yet.
    ///
    /// The kernel may not cache those of a directory: see `directory_cache`.
    pub fn attributes(&self, inode: &Inode) -> Attributes {
        let mut attributes = self.show(inode, ShowMode::Current);
        if inode.is_live_directory() {
            attributes.valid = Duration::ZERO;
        }
        attributes
    }

    /// Returns an inode's attributes for a reply, and records that the kernel gets them.
    pub fn show(&self, inode: &Inode, mode: ShowMode) -> Attributes {
        let ownership = self.context.ownership;
        let mut attributes =
            inode.state.lock().show(inode.number(), ownership, mode, Instant::now());
        attributes.generation += self.live.first_generation(inode.id);
        attributes
    }

    /// Returns an inode's entry for a reply, and counts the kernel's new reference to it.
    ///
    /// The kernel does not cache the name. Each `open` of a file then starts with a lookup, and
    /// needs no other request to the cluster.
    pub fn entry(&self, inode: &Arc<Inode>) -> Entry {
        let is_known = self.inodes.lock().get(inode.id).is_some();
        self.remember(inode);
        let attributes = self.attributes(inode);

        // No invalidation reaches a file before the kernel has handled its first entry.
        let is_cacheable = is_known || attributes.kind == FileKind::Directory;
        let attributes_valid = if is_cacheable { attributes.valid } else { Duration::ZERO };
        Entry { attributes, attributes_valid, name_valid: Duration::ZERO }
    }

    /// Like [`Names::entry`], for a file whose pages the kernel keeps across its own writes.
    pub fn entry_with_old_mtime(&self, inode: &Arc<Inode>) -> Entry {
        self.remember(inode);
        let attributes = self.show(inode, ShowMode::OldMtime);
        Entry { attributes, attributes_valid: Duration::ZERO, name_valid: Duration::ZERO }
    }

    /// Like [`Names::entry`], but may let the kernel cache the name of a directory.
    ///
    /// The kernel knows the name's parent as `parent`. The reply must be sent at once.
    pub fn entry_in(
        &self,
        parent: InodeNumber,
        name: &EntryName,
        inode: &Arc<Inode>,
        thread: u32,
    ) -> Entry {
        let mut entry = self.entry(inode);
        let mut kernel_lease = None;

        // Cached names would let other programs enter a successor without the mount's check.
        if entry.attributes.kind == FileKind::Directory
            && self.live.number(name.directory) == parent
        {
            entry.name_valid = self.lease_directory_name(name, inode, &mut kernel_lease);
        }
        if let Some(KernelLease { id, .. }) = kernel_lease {
            self.handle_kernel_lease(thread, id);
        }
        entry
    }

    /// Returns how long the kernel may cache a directory's name, and adds it to `reply`'s lease.
    fn lease_directory_name(
        &self,
        name: &EntryName,
        inode: &Inode,
        reply: &mut Option<KernelLease>,
    ) -> Duration {
        // Nothing in a snapshot is renamed. Only the snapshot itself can lose its name.
        if inode.id.is_in_snapshots() {
            let parent = self.live.in_snapshot(name.directory).ok().flatten();
            let is_snapshot = parent.is_some_and(|parent| parent.commit == CommitNumber::NOW);
            return if is_snapshot { Duration::ZERO } else { CACHE_TIME };
        }

        let text = name.name.as_encoded_bytes().into();
        let directory = DirectoryName { inode: inode.id, parent: name.directory, name: text };
        let Some(kernel_lease) = self.context.leases.lease_name_to_kernel(directory, *reply) else {
            return Duration::ZERO;
        };

        *reply = Some(kernel_lease);
        self.live.cached_names.lock().insert(inode.id, name.clone(), Instant::now());
        kernel_lease.validity
    }

    /// Records that the kernel was given names that it may cache, in a reply to this thread.
    fn handle_kernel_lease(&self, thread: u32, id: KernelLeaseId) {
        // A request of an unknown thread says nothing about an earlier one.
        if thread != 0 {
            self.thread(thread).kernel_lease = Some(id);
        }
    }

    /// Fails with `EROFS` if the mount keeps this name free for the snapshots of its root.
    pub fn check_reserved_name(&self, directory: &Inode, name: &OsStr) -> Result<(), Errno> {
        let is_reserved = self.context.settings.reserves_snapshots_name
            && directory.number() == InodeNumber::ROOT
            && name == SNAPSHOTS_DIRECTORY;
        if is_reserved { Err(Errno::ROFS) } else { Ok(()) }
    }

    /// Checks whether another machine has taken a new file's name.
    ///
    /// Errors are ignored, because the commit checks the name again.
    pub async fn check_new_name(&self, inode: &Inode) {
        let path = match inode.state.lock().lifecycle() {
            Lifecycle::New(new) if !new.is_exclusive => new.path.clone(),
            _ => return,
        };

        let asked_at = Instant::now();
        let is_taken =
            self.context.leases.open(path).await.is_ok_and(|reply| reply.entry.is_some());
        inode.state.lock().handle_name_checked(is_taken, asked_at);
    }
}
