//! The cached state of one file or directory, and the rules for applying the cluster's replies to
//! it.
//!
//! [`InodeState`] consists of parts with one job each. A part's fields are private to its file.
//! Other modules can read some parts, but change them only through the types below. One mutex
//! guards all parts, so each event is atomic. The rules are grouped by their cause:
//!
//! | type | has the rules for |
//! |---|---|
//! | [`InodeState`] | replies to lookups, changes of names and handles, and what the kernel has cached |
//! | [`Shown`](view::Shown) | what programs and the kernel see: the stored state with the pending changes |
//! | [`Editor`](view::Editor) | the calls that add to the pending changes |
//! | [`CommitPlanner`](view::CommitPlanner) | whether and how the pending changes can be stored |
//! | [`CommitTracker`](view::CommitTracker) | when a commit is due, and what its outcome means |
//! | [`Journalling`](view::Journalling) | which syncs go to a journal, and what its replay means |
//!
//! Deliberately absent: requests, waits and clocks. The time is always an argument.

mod access;
mod allocation;
mod attributes;
mod completion;
mod copy;
mod deferral;
pub mod dirty;
mod draft;
mod freshness;
mod handles;
mod journal;
mod kept_pages;
mod kernel_view;
mod lifecycle;
mod links;
mod losses;
pub mod ownership;
mod pending;
pub mod permissions;
mod plan;
mod space;
mod steps;
mod substitution;
mod touch;
mod view;
mod write_back;
mod writers;

pub use access::Access;
pub use allocation::Allocations;
pub use attributes::{AttributeUpdate, ShowMode};
pub use completion::WriterId;
pub use copy::CopiedRange;
pub use deferral::DeferredCommit;
pub use draft::DraftName;
pub use journal::SyncStep;
pub use lifecycle::{Draft, DraftBase, DraftOrigin, Lifecycle, Naming, NewFile};
pub use pending::{AcceptedWrite, Author, Reshaping, WritePosition};
pub use space::{CreationRun, SpaceEstimate, SpaceLedger, SpaceReservation, check_free, is_scarce};
pub use steps::{
    Admission, BufferStatus, Placement, RefreshStep, ReshapeStep, StoreStep, WriteCall, WriteStep,
};
pub use write_back::{OnFailure, WriteBackProgress};

use attributes::CachedAttributes;
use completion::Completion;
use deferral::Deferral;
use dfs_client::{FileInfo, FileRevision, InodeId};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, ListEntry};
use freshness::Freshness;
use handles::HandleCounts;
use journal::JournalState;
use kernel_view::KernelView;
use links::Links;
use losses::LossRecord;
use pending::PendingChanges;
use space::InodeSpace;
use std::sync::Arc;
use substitution::Substitution;
use tokio::time::Instant;
use write_back::WriteBackState;
use writers::Writers;

/// The state of a cached inode after a reply from the cluster was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// The inode is up to date now.
    Current,
    /// The reply's content was not adopted, so the next `open` must ask again.
    Undecided,
    /// The cluster no longer has the inode.
    Gone,
}

/// An inode's cached state and its pending changes.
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
    completion: Completion,
    writers: Writers,
    write_back: WriteBackState,
    /// Absent until the file is synced.
    journal: Option<Box<JournalState>>,
    deferral: Deferral,
    losses: LossRecord,
    space: InodeSpace,
    kernel: KernelView,
    substitution: Substitution,
}

impl InodeState {
    pub fn new(
        id: InodeId,
        lifecycle: Lifecycle,
        attributes: FileAttributes,
        now: Instant,
    ) -> InodeState {
        let link_count = 1;

        InodeState {
            id,
            is_id_reserved: true,
            lifecycle,
            attributes: CachedAttributes::new(attributes),
            links: Links::new(id, link_count),
            access: Access::NONE,
            freshness: Freshness::new(now),
            handles: HandleCounts::default(),
            pending: PendingChanges::default(),
            completion: Completion::default(),
            writers: Writers::default(),
            write_back: WriteBackState::default(),
            journal: None,
            deferral: Deferral::NONE,
            losses: LossRecord::NONE,
            space: InodeSpace::default(),
            kernel: KernelView::default(),
            substitution: Substitution::default(),
        }
    }

    /// Builds the state for an entry that was requested from the cluster at `asked_at`.
    pub fn found(entry: &ListEntry, asked_at: Instant) -> InodeState {
        let (lifecycle, attributes) = match entry {
            ListEntry::File(info) => {
                (Lifecycle::Stored(FileRevision::new(info.clone())), info.attributes)
            }
            ListEntry::Directory(info) => (Lifecycle::Directory, info.attributes),
        };

        let mut state = InodeState::new(entry.inode(), lifecycle, attributes, asked_at);
        // Unlike a new file, this inode has no local changes, and the kernel may still cache pages
        // from before the mount last evicted it.
        state.attributes.clear_touch();
        state.kernel.assume_earlier_use();
        state.handle_found(Some(entry), asked_at);

        // A file stays in memory while it is queued, so this revision has been replaced since.
        if let ListEntry::File(info) = entry
            && info.commit.is_provisional()
        {
            state.adopt_attributes(info);
            state.expire(asked_at);
        }
        state
    }

    /// Places a new file in `parent`, whose rights and access control list it inherits.
    pub fn handle_created_in(&mut self, parent: InodeId, directory: &InodeState) {
        self.inherit_acl(directory);
        self.inherit_access(directory.access, self.lifecycle.is_versioned());
        let link_count = if self.lifecycle.is_unreachable() { 0 } else { 1 };
        self.links = Links::new(parent, link_count);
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

    pub fn links(&self) -> &Links {
        &self.links
    }

    pub fn handles(&self) -> &HandleCounts {
        &self.handles
    }

    pub fn pending(&self) -> &PendingChanges {
        &self.pending
    }

    pub fn completion(&self) -> &Completion {
        &self.completion
    }

    pub fn space(&self) -> &InodeSpace {
        &self.space
    }

    pub fn kernel(&self) -> &KernelView {
        &self.kernel
    }

    pub fn kernel_mut(&mut self) -> &mut KernelView {
        &mut self.kernel
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.lifecycle, Lifecycle::Directory)
    }

    /// Returns the file's stored content, without the pending changes.
    pub fn file(&self) -> Option<&Arc<FileRevision>> {
        self.lifecycle.content()
    }

    /// Returns true if the file itself, a change to its bytes, or its end is not stored yet.
    pub fn has_changes(&self) -> bool {
        self.lifecycle.is_local() || self.has_new_bytes() || self.awaits_finish()
    }

    /// Returns true if a commit must finish the file, or an attempt to do so is undecided.
    fn awaits_finish(&self) -> bool {
        self.completion.is_due() || self.pending.has_unfinished_commit()
    }

    /// Returns true if the file has pending changes, and no other machine can change it.
    pub fn has_private_changes(&self) -> bool {
        !self.lifecycle.is_shared() && self.has_changes()
    }

    /// Returns true if the file has pending changes, and has or will get a name under which others
    /// can see them.
    pub fn has_reachable_changes(&self) -> bool {
        self.has_changes() && !self.lifecycle.is_unreachable()
    }

    /// Returns true if the file's content has changes that are not stored yet.
    fn has_new_bytes(&self) -> bool {
        self.pending.dirty().count() > 0
    }

    /// Returns the stored content to which the pending changes apply.
    ///
    /// Returns `None` if there is none, or if a pending truncation discards all of it.
    pub fn base(&self) -> Option<&Arc<FileRevision>> {
        self.file().filter(|base| !self.pending.replaces() && base.info.size > 0)
    }

    fn base_size(&self) -> u64 {
        self.base().map_or(0, |base| base.info.size)
    }

    pub fn size(&self) -> u64 {
        self.pending.dirty().size(self.base_size())
    }

    /// Applies the reply to a request for this inode that was sent at `asked_at`.
    ///
    /// The reply's revision replaces the cached one even if it is older, which happens after a
    /// cluster recovery.
    pub fn handle_found(&mut self, entry: Option<&ListEntry>, asked_at: Instant) -> Validity {
        // Ignore a reply that is older than the cache, or that concerns an uncommitted new file or
        // version. The next `open` then asks again.
        let is_about_this_file = match self.lifecycle.naming() {
            Naming::Cluster => match entry {
                Some(ListEntry::File(info)) => !self.is_superseded(info),
                _ => self.provisional_bytes().is_none(),
            },
            Naming::Pending(_) => false,
            // The cluster may have the file after all: a commit that reported failure may have
            // succeeded.
            Naming::Absent => entry.is_some(),
        };
        if self.freshness.is_newer_than(asked_at) || !is_about_this_file {
            self.freshness.require_revalidation_after(asked_at);
            return Validity::Undecided;
        }

        let Some(entry) = entry else {
            self.handle_gone(asked_at);
            return Validity::Gone;
        };

        self.freshness.handle_reply(asked_at);
        if matches!(entry, ListEntry::File(info) if self.attributes.is_older_than(info.changed)) {
            self.kernel.handle_remote_change(asked_at);
        }

        let cached_times = self.attributes.times();
        if !self.adopt_entry(entry) {
            self.freshness.require_revalidation_after(asked_at);
            return Validity::Undecided;
        }

        // Keep the later times: the reply may be older than this mount's change of an entry.
        if self.freshness.has_entry_change_after(asked_at) {
            self.attributes.advance_times(cached_times);
        }
        self.freshness.confirm(asked_at);
        Validity::Current
    }

    /// Applies the reply to this mount's change of attributes or names. Returns the new ctime.
    pub fn handle_changed(&mut self, entry: &ListEntry, now: Instant) -> FileTime {
        let change_time = match entry {
            ListEntry::File(info) => info.changed,
            ListEntry::Directory(info) => info.changed,
        };

        // Do not apply the reply if a concurrent lookup has already cached a later state.
        if self.attributes.has_changed_after(change_time) {
            self.expire(now);
        } else {
            let revision = self.file().map(|file| file.info.revision());
            self.adopt_entry(entry);
            if self.file().map(|file| file.info.revision()) != revision {
                self.kernel.handle_remote_change(now);
            }
            self.freshness.handle_own_change(now);
        }
        change_time
    }

    /// Adopts an entry's attributes and content.
    ///
    /// If the pending changes are based on a different revision, keeps the cached content and
    /// returns false.
    fn adopt_entry(&mut self, entry: &ListEntry) -> bool {
        match entry {
            ListEntry::Directory(info) => {
                self.attributes.adopt(info.attributes, &info.extended, info.changed);
                self.attributes.created = info.created;
                self.links.adopt_directory(info);
            }
            ListEntry::File(info) if self.is_superseded(info) => return false,
            ListEntry::File(info) if self.has_new_bytes() => {
                self.adopt_attributes(info);
                if self.file().is_none_or(|file| file.info.revision() != info.revision()) {
                    self.pending.record_remote_change();
                    return false;
                }
                self.pending.catch_up();
            }
            ListEntry::File(info) => self.rebase(info.clone()),
        }
        true
    }

    fn adopt_attributes(&mut self, info: &FileInfo) {
        self.attributes.adopt(info.attributes, &info.extended, info.changed);
        self.attributes.created = info.created;
        self.links.adopt_file(info);
    }

    /// Adopts the file's committed state as the new base for the pending changes.
    fn rebase(&mut self, info: FileInfo) {
        self.id = info.inode;
        self.adopt_attributes(&info);

        // The same revision can have a new layout if its extents were merged.
        if self.file().is_some_and(|file| file.info.revision() == info.revision()) {
            self.handle_merged(info);
        } else {
            self.set_content(FileRevision::new(info));
        }
    }

    /// Replaces the stored content, and marks the kernel's pages as outdated.
    fn set_content(&mut self, content: Arc<FileRevision>) {
        // Remember the old content's commit number, so that a rollback can be detected.
        if let Some(file) = self.lifecycle.content() {
            self.freshness.remember_commit(file.info.commit);
        }

        self.lifecycle.handle_content(content);
        self.kernel.outdate_pages();
    }

    /// Adopts a file's state after its extents were merged or it was finished, which leaves its
    /// revision unchanged.
    pub fn handle_merged(&mut self, info: FileInfo) {
        let Some(file) = self.file() else { return };

        let differs =
            file.info.merges != info.merges || file.info.is_unfinished != info.is_unfinished;
        if file.info.revision() == info.revision() && differs {
            self.lifecycle.handle_content(FileRevision::new(info));
        }
    }
}

#[cfg(test)]
mod tests;
