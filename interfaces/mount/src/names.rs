//! Inodes and their names: lookups, listings and attributes.
//!
//! [`Names`] owns the inodes that are in memory, and [`Listings`] the open directories. Both only
//! read from the cluster. [`crate::writing`] makes all changes, and records their results here.

mod export;
mod inode_cache;
mod listing;
mod lookup;
mod position;
mod query;
mod substitution;

pub use listing::{Listings, OpenDirectory};

use crate::context::Context;
use crate::inode::walk::WalkTable;
use crate::inode::{Inode, LiveInodes};
use crate::interface::{Attributes, Entry, FileKind, InodeNumber};
use crate::kernel::Kernel;
use crate::limit::{CACHE_TIME, MetadataMemory};
use crate::state::Lifecycle;
use dfs_core::lease::read_lease::KernelLeaseId;
use dfs_core::wire::metadata::{FoundEntry, SNAPSHOTS_DIRECTORY};
use inode_cache::InodeCache;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::convert::Infallible;
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Finds inodes by name and by number, and keeps those that the kernel uses.
pub struct Names {
    context: Arc<Context>,
    kernel: Arc<Kernel>,
    /// All inodes in memory, and the names under which they were found.
    pub live: Arc<LiveInodes>,
    inodes: Mutex<InodeCache>,
    walks: Mutex<WalkTable>,
}

impl Names {
    pub fn new(
        context: &Arc<Context>,
        kernel: &Arc<Kernel>,
        root: &FoundEntry,
        asked_at: Instant,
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

        Arc::new(Names {
            context: Arc::clone(context),
            kernel: Arc::clone(kernel),
            live,
            inodes: Mutex::new(inodes),
            walks: Mutex::default(),
        })
    }

    /// Returns the attributes for the kernel, with the changes that are not stored yet.
    pub fn attributes(&self, inode: &Inode) -> Attributes {
        let mut attributes =
            inode.state.lock().show(inode.number(), self.context.ownership, Instant::now());
        attributes.generation += self.live.first_generation(inode.id);
        attributes
    }

    /// Returns an inode's entry for a reply, and counts the kernel's new reference to it.
    pub fn entry(&self, inode: &Arc<Inode>) -> Entry {
        self.remember(inode);
        let attributes = self.attributes(inode);

        // Let the kernel cache only the names of directories. Each `open` of a file then starts
        // with a lookup, and needs no other request to the cluster.
        let name_valid =
            if attributes.kind == FileKind::Directory { CACHE_TIME } else { Duration::ZERO };
        Entry { attributes, attributes_valid: attributes.valid, name_valid }
    }

    /// Returns the entry for a name in `parent`, which the kernel knows as `directory`.
    ///
    /// If `parent` is the successor of a vanished directory, the kernel must not cache the name.
    /// Other programs could use it without the mount's check.
    pub fn entry_in(&self, directory: InodeNumber, parent: &Inode, inode: &Arc<Inode>) -> Entry {
        let entry = self.entry(inode);
        if parent.number() == directory {
            entry
        } else {
            Entry { name_valid: Duration::ZERO, ..entry }
        }
    }

    /// Records that the kernel was given names that it may cache, in a reply to this thread.
    fn handle_kernel_lease(&self, thread: u32, id: KernelLeaseId, now: Instant) {
        self.walks.lock().handle_kernel_lease(thread, id, now);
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
    /// Returns true only if the file is new and its name is still free. Errors are ignored, because
    /// the commit checks the name again.
    pub async fn check_new_name(&self, inode: &Inode) -> bool {
        let path = match inode.state.lock().lifecycle() {
            Lifecycle::New(new) if !new.is_exclusive => new.path.clone(),
            _ => return false,
        };

        // `is_taken` is `None` if the request failed.
        let asked_at = Instant::now();
        let is_taken = self.context.leases.open(path).await.ok().map(|reply| reply.entry.is_some());
        inode.state.lock().handle_name_checked(is_taken == Some(true), asked_at);
        is_taken == Some(false)
    }

    /// Expires the attributes of directories whose leases are recalled, also in the kernel.
    ///
    /// The kernel keeps a directory's name for a second. Its next permission check now reaches the
    /// mount, and makes it look up the name again if the directory is gone.
    pub async fn expire_recalled_directories(self: Arc<Self>) -> Infallible {
        let mut recalls = self.context.leases.recalls();

        loop {
            let ids = self.context.leases.take_recalled();
            let mut inodes: Vec<_> = ids.into_iter().filter_map(|id| self.live.get(id)).collect();
            inodes.retain(|inode| inode.state.lock().is_directory());
            self.kernel.expire_attributes(&inodes).await;
            drop(inodes);

            recalls.changed().await.expect("the mount owns the sender");
        }
    }
}
