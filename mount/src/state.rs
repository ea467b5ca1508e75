//! What the mount knows about one file or directory. Decides what a reply of the cluster means for it.
//!
//! [`InodeState`] consists of parts with one job each. A part's fields are private to its file, which also has the
//! events and decisions that mainly concern that part. Other modules can read some parts, but change them only through
//! the methods of [`InodeState`]. One mutex guards all parts, so each event is atomic.
//!
//! Deliberately absent: requests, waits and clocks. The time is always an argument.

mod access;
mod attributes;
mod copy;
mod draft;
mod freshness;
mod handles;
mod kernel_view;
mod lifecycle;
mod links;
mod losses;
mod pending;
mod plan;
mod space;
mod write_back;

pub use access::Access;
pub use attributes::AttributeUpdate;
pub use copy::CopiedRange;
pub use lifecycle::{Draft, DraftBase, DraftOrigin, Lifecycle, Naming, NewFile};
pub use pending::{AcceptedWrite, Author, Reshaping};
pub use space::{CreationRun, SpaceEstimate, SpaceLedger, is_scarce};
pub use write_back::{OnFailure, StoreProgress};

use attributes::CachedAttributes;
use dfs_client::{FileInfo, FileRevision, InodeId};
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, ListEntry};
use freshness::Freshness;
use handles::HandleCounts;
use kernel_view::KernelView;
use links::Links;
use losses::Losses;
use pending::PendingChanges;
use space::InodeSpace;
use std::sync::Arc;
use tokio::time::Instant;
use write_back::WriteBack;

/// What a reply of the cluster means for an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// The inode is up to date now.
    Current,
    /// The inode has not taken over the content of the reply. The next `open` asks again.
    Undecided,
    /// The cluster no longer has the inode.
    Gone,
}

#[derive(Debug)]
pub struct InodeState {
    id: InodeId,
    /// False if the cluster has refused the id of this new file.
    is_id_reserved: bool,
    lifecycle: Lifecycle,
    attributes: CachedAttributes,
    links: Links,
    access: Access,
    freshness: Freshness,
    handles: HandleCounts,
    pending: PendingChanges,
    write_back: WriteBack,
    losses: Losses,
    space: InodeSpace,
    kernel: KernelView,
}

impl InodeState {
    pub fn new(id: InodeId, lifecycle: Lifecycle, attributes: FileAttributes, now: Instant) -> InodeState {
        InodeState {
            id,
            is_id_reserved: true,
            lifecycle,
            attributes: CachedAttributes::new(attributes),
            links: Links::new(id, 1),
            access: Access::NONE,
            freshness: Freshness::new(now),
            handles: HandleCounts::default(),
            pending: PendingChanges::default(),
            write_back: WriteBack::default(),
            losses: Losses::NONE,
            space: InodeSpace::default(),
            kernel: KernelView::default(),
        }
    }

    /// Returns the state of what a request from the time `asked` has found.
    pub fn found(entry: &ListEntry, asked: Instant) -> InodeState {
        let (lifecycle, attributes) = match entry {
            ListEntry::File(info) => (Lifecycle::Stored(FileRevision::new(info.clone())), info.attributes),
            ListEntry::Directory(info) => (Lifecycle::Directory, info.attributes),
        };

        let mut state = InodeState::new(entry.inode(), lifecycle, attributes, asked);
        state.attributes.clear_touch();
        state.kernel.assume_older_pages();
        state.handle_found(Some(entry), asked);
        state
    }

    /// Places a new file in the directory `parent`, from which it inherits its rights and its access control list.
    pub fn handle_created_in(&mut self, parent: InodeId, directory: &InodeState) {
        self.inherit_acl(directory);
        self.inherit_access(directory.access, self.lifecycle.is_versioned());
        self.links = Links::new(parent, if self.lifecycle.is_unreachable() { 0 } else { 1 });
    }

    /// Returns the inode's id in the cluster.
    ///
    /// It changes if a new file does not get its reserved id, and when a [`Draft`] is stored.
    pub fn id(&self) -> InodeId {
        self.id
    }

    pub fn access(&self) -> Access {
        self.access
    }

    pub fn lifecycle(&self) -> &Lifecycle {
        &self.lifecycle
    }

    pub fn attributes(&self) -> &CachedAttributes {
        &self.attributes
    }

    pub fn links(&self) -> &Links {
        &self.links
    }

    pub fn handles(&self) -> &HandleCounts {
        &self.handles
    }

    pub fn pending(&self) -> &PendingChanges {
        &self.pending
    }

    pub fn kernel(&self) -> &KernelView {
        &self.kernel
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.lifecycle, Lifecycle::Directory)
    }

    pub fn file(&self) -> Option<&Arc<FileRevision>> {
        self.lifecycle.content()
    }

    pub fn has_changes(&self) -> bool {
        self.lifecycle.is_local() || self.has_new_bytes()
    }

    /// Returns true if the file has pending changes, and no other machine can change it.
    pub fn has_private_changes(&self) -> bool {
        !self.lifecycle.is_shared() && self.has_changes()
    }

    /// Returns true if the file has pending changes that others will see once they are stored.
    pub fn has_reachable_changes(&self) -> bool {
        self.has_changes() && !self.lifecycle.is_unreachable()
    }

    fn has_new_bytes(&self) -> bool {
        self.pending.dirty().count() > 0
    }

    /// Returns the content that has the bytes outside of the dirty ranges, unless it is empty.
    pub fn base(&self) -> Option<&Arc<FileRevision>> {
        self.file().filter(|base| !self.pending.replaces() && base.info.size > 0)
    }

    fn base_size(&self) -> u64 {
        self.base().map_or(0, |base| base.info.size)
    }

    pub fn size(&self) -> u64 {
        self.pending.dirty().size(self.base_size())
    }

    /// Returns true if a lookup may return this inode from a listing. The kernel opens special files and follows symbolic links
    /// without a request that could check the name, and a request about an open file may not mean any name.
    pub fn can_be_guessed(&self, now: Instant) -> bool {
        let is_plain = self.file().is_some() && self.attributes.is_regular() && self.links.count() == 1;
        is_plain && !self.handles.is_open() && !self.needs_refresh(now)
    }

    /// Handles what a request from the time `asked` has found of this inode. Any other revision replaces the known one, also
    /// an older one after a recovery of the cluster.
    pub fn handle_found(&mut self, entry: Option<&ListEntry>, asked: Instant) -> Validity {
        let is_about_this_file = match self.lifecycle.naming() {
            Naming::Cluster => true,
            Naming::Pending(_) => false,
            // A commit that was reported as failed may have stored it.
            Naming::Absent => entry.is_some(),
        };
        if self.freshness.is_newer_than(asked) || !is_about_this_file {
            self.freshness.doubt_until(asked);
            return Validity::Undecided;
        }
        let Some(entry) = entry else {
            self.handle_gone(asked);
            return Validity::Gone;
        };

        self.freshness.handle_reply(asked);
        let cached_times = self.attributes.times();
        if !self.take_over(entry) {
            self.freshness.doubt_until(asked);
            return Validity::Undecided;
        }

        // Keep the later times: the reply may be older than this mount's change of an entry.
        if self.freshness.has_entry_change_after(asked) {
            self.attributes.advance_times(cached_times);
        }
        self.freshness.confirm(asked);
        Validity::Current
    }

    /// Handles the reply to a change of the attributes or names by this mount. Returns the time of the change.
    pub fn handle_changed(&mut self, entry: &ListEntry, now: Instant) -> FileTime {
        let changed = match entry {
            ListEntry::File(info) => info.changed,
            ListEntry::Directory(info) => info.changed,
        };
        // A lookup may have found a later state during the wait.
        if self.attributes.has_changed_after(changed) {
            self.expire(now);
        } else {
            self.take_over(entry);
            self.freshness.handle_own_change(now);
        }
        changed
    }

    /// Takes over the attributes, and the content unless pending changes depend on another one. Returns false in that case.
    fn take_over(&mut self, entry: &ListEntry) -> bool {
        match entry {
            ListEntry::Directory(info) => {
                self.attributes.adopt(info.attributes, &info.extended, info.changed);
                self.links.adopt_directory(info);
            }
            ListEntry::File(info) if self.has_new_bytes() => {
                self.take_attributes(info);
                if self.file().is_none_or(|known| known.info.revision() != info.revision()) {
                    self.pending.fall_behind();
                    return false;
                }
                self.pending.catch_up();
            }
            ListEntry::File(info) => self.rebase(info.clone()),
        }
        true
    }

    fn take_attributes(&mut self, info: &FileInfo) {
        self.attributes.adopt(info.attributes, &info.extended, info.changed);
        self.links.adopt_file(info);
    }

    /// Takes over the committed state. Pending changes then apply to it.
    fn rebase(&mut self, info: FileInfo) {
        self.id = info.inode;
        self.take_attributes(&info);
        if self.file().is_some_and(|known| known.info.revision() == info.revision()) {
            self.handle_merged(info);
        } else {
            self.set_content(FileRevision::new(info));
        }
    }

    /// Sets the stored content, which the kernel has not cached.
    fn set_content(&mut self, content: Arc<FileRevision>) {
        if let Some(file) = self.lifecycle.content() {
            self.freshness.remember_commit(file.info.commit);
        }
        self.lifecycle.handle_content(content);
        self.outdate_pages();
    }

    /// Takes over other extents of the known revision.
    pub fn handle_merged(&mut self, info: FileInfo) {
        let layout = |info: &FileInfo| (info.blob, info.extents, info.stored_bytes);
        if self
            .file()
            .is_some_and(|known| known.info.revision() == info.revision() && layout(&known.info) != layout(&info))
        {
            self.lifecycle.handle_content(FileRevision::new(info));
        }
    }

    /// Frees the memory of the list of extents. The next read requests it again.
    pub fn forget_extents(&mut self) {
        if let Some(file) = self.file() {
            self.lifecycle.handle_content(FileRevision::new(file.info.clone()));
        }
    }
}

#[cfg(test)]
mod tests;
