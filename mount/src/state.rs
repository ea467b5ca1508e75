//! What the mount knows about one file or directory. Decides what a reply of the cluster means for it.

mod copy;
mod draft;
mod kernel_view;
mod lifecycle;
mod pending;
mod plan;
mod room;
mod write_back;

pub use copy::CopiedRange;
pub use lifecycle::{Draft, DraftBase, DraftOrigin, Lifecycle, Naming, NewFile};
pub use pending::{Author, PendingChanges};
pub use room::{CreationRun, SpaceEstimate, SpaceLedger, is_scarce};
pub use write_back::{OnFailure, StoreProgress};

use crate::job::JobFlag;
use crate::limit::CACHE_TIME;
use crate::names::EntryName;
use dfs_client::{FileInfo, FileRevision, InodeId, Revision, Rights};
use dfs_core::id::CommitNumber;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{Acl, DEFAULT_ACL, FileMode, posix_mode};
use dfs_core::wire::metadata::{ExtendedAttributes, FileAttributes, FileType, FoundEntry, ListEntry};
use kernel_view::KernelView;
use std::sync::Arc;
use tokio::time::Instant;
use write_back::Losses;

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
    /// The inode in the cluster. It changes if a new file does not get its reserved id, and when a [`Draft`] is stored.
    pub id: InodeId,
    /// False if the cluster has refused the id of this new file.
    is_id_reserved: bool,
    pub lifecycle: Lifecycle,
    /// The stored attributes.
    pub attributes: FileAttributes,
    pub extended: ExtendedAttributes,
    pub pending: PendingChanges,
    /// The stored ctime.
    changed: FileTime,
    /// The time of the last change that is not stored: of the file, or of the entries of the directory.
    pub touched: Option<FileTime>,
    /// What stat(2) shows as the number of links.
    pub links: u32,
    /// The directory that contains this directory, or in which this new file or draft was created.
    pub parent: InodeId,
    /// The parent together with its snapshot, if the parent is in a snapshot.
    pub past_parent: Option<Revision>,
    /// The rights of the mount's user, as last reported. Empty if none were reported yet.
    pub rights: Rights,
    /// True if `rights` lacks `write` only because of a mirror.
    pub is_read_only: bool,
    /// True if it is in a bucket with versioning, as last reported.
    pub is_sealed: bool,
    /// True if the cluster did not have the inode at the last request.
    pub is_gone: bool,
    /// The name of a directory that exists only while it has files.
    pub implied_name: Option<EntryName>,
    /// The newest commit of the file that the mount has seen.
    newest: Option<CommitNumber>,
    pub handles: u32,
    /// The number of handles that can write.
    pub writers: u32,
    pub losses: Losses,
    /// Set while a job stores the changes in the background, or waits for its turn.
    pub store_job: JobFlag,
    /// Absent until the first write after each `open`.
    pub room: Option<SpaceEstimate>,
    /// For a directory: tracks files that are created one after the other, so that their lookups can ask for the quota's room.
    pub creation: CreationRun,
    /// The offset after the bytes of the last stream that was stored.
    stream_end: Option<u64>,
    /// Increases when the content changes, and the kernel's cache does not.
    pub generation: u64,
    /// How often this mount has removed the directory. See [`Attributes::generation`](crate::Attributes::generation).
    pub removals: u64,
    pub kernel: KernelView,
    /// Replies to requests from before this time are outdated.
    pub known_since: Instant,
    /// When this mount last changed an entry of this directory.
    pub entry_changed: Option<Instant>,
    /// When the last request was sent that returned the attributes. Absent if they have changed since.
    refreshed: Option<Instant>,
    /// When this mount was last granted a lock while the file was open. Replies to earlier requests do not count as a refresh.
    lock_granted: Option<Instant>,
    /// When the last request was sent that found the content current.
    confirmed: Option<Instant>,
    /// Requests until this time do not save `open` its own.
    doubted_until: Option<Instant>,
}

impl InodeState {
    pub fn new(id: InodeId, lifecycle: Lifecycle, attributes: FileAttributes, now: Instant) -> InodeState {
        InodeState {
            id,
            is_id_reserved: true,
            lifecycle,
            attributes,
            extended: ExtendedAttributes::default(),
            pending: PendingChanges::default(),
            changed: FileTime(i64::MIN),
            touched: Some(attributes.modified),
            links: 1,
            parent: id,
            past_parent: None,
            rights: Rights::NONE,
            is_read_only: false,
            is_sealed: false,
            is_gone: false,
            implied_name: None,
            newest: None,
            handles: 0,
            writers: 0,
            losses: Losses::NONE,
            store_job: JobFlag::default(),
            room: None,
            creation: CreationRun::None,
            stream_end: None,
            generation: 0,
            removals: 0,
            kernel: KernelView::default(),
            known_since: now,
            entry_changed: None,
            refreshed: Some(now),
            lock_granted: None,
            confirmed: None,
            doubted_until: None,
        }
    }

    /// Returns the state of what a request from the time `asked` has found.
    pub fn found(entry: &ListEntry, asked: Instant) -> InodeState {
        let (lifecycle, attributes) = match entry {
            ListEntry::File(info) => (Lifecycle::Stored(FileRevision::new(info.clone())), info.attributes),
            ListEntry::Directory(info) => (Lifecycle::Directory, info.attributes),
        };
        let mut state = InodeState { touched: None, ..InodeState::new(entry.inode(), lifecycle, attributes, asked) };
        state.kernel.may_have_older_pages = true;
        state.handle_found(Some(entry), asked);
        state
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

    fn has_new_bytes(&self) -> bool {
        self.pending.dirty.count() > 0
    }

    /// Returns the content that has the bytes outside of the dirty ranges, unless it is empty.
    pub fn base(&self) -> Option<&Arc<FileRevision>> {
        self.file().filter(|base| !self.pending.replaces && base.info.size > 0)
    }

    pub fn base_size(&self) -> u64 {
        self.base().map_or(0, |base| base.info.size)
    }

    pub fn size(&self) -> u64 {
        self.pending.dirty.size(self.base_size())
    }

    /// Returns the attributes with the pending changes.
    pub fn shown_attributes(&self) -> FileAttributes {
        let touched = self.touched.filter(|_| self.is_directory() && self.is_touched());
        self.pending
            .attributes
            .apply(FileAttributes { modified: touched.unwrap_or(self.attributes.modified), ..self.attributes })
    }

    /// Gives a new file the access control list that the cluster will give it.
    pub fn inherit_acl(&mut self, directory: &InodeState) {
        let default =
            Acl::stored(&directory.extended, DEFAULT_ACL).filter(|_| self.attributes.file_type != FileType::Symlink);
        if let Some((default, mode)) = default.zip(self.attributes.mode) {
            default.inherited(mode).assign(&mut self.attributes, &mut self.extended);
            // The cluster expects this mode, and computes the stored one itself.
            self.attributes.mode = self.shown_mode();
        }
    }

    /// Returns true if the last change is not stored.
    pub fn is_touched(&self) -> bool {
        self.touched > Some(self.changed)
    }

    /// Returns the ctime with the pending changes.
    pub fn shown_changed(&self) -> FileTime {
        self.changed.max(self.touched.unwrap_or(self.changed))
    }

    /// Returns true if this is a file with bits that give privileges.
    pub fn has_set_id(&self) -> bool {
        !self.is_directory() && self.shown_attributes().mode.is_some_and(|mode| mode != mode.unprivileged())
    }

    /// Returns true if `stat` must ask the cluster.
    pub fn needs_refresh(&self, now: Instant) -> bool {
        let is_removed = self.is_directory() && self.links == 0;
        let is_private = !self.lifecycle.is_shared() && self.has_changes();
        self.refreshed.is_none_or(|asked| now >= asked + CACHE_TIME) && !is_private && !is_removed
    }

    /// Returns true if this file is known to be outdated, or may be since a lock was granted.
    pub fn is_expired(&self) -> bool {
        self.refreshed.is_none() && !self.is_directory() && self.lifecycle.is_shared()
    }

    /// Returns true if the cached state may have become outdated after `time`, for example through the grant of a lock.
    pub fn is_doubted_since(&self, time: Instant) -> bool {
        self.doubted_until > Some(time)
    }

    /// Records whether the name of a new file is taken in the cluster, according to a request that was sent at `asked`.
    pub fn handle_name_checked(&mut self, is_taken: bool, asked: Instant) {
        if matches!(self.lifecycle, Lifecycle::New(_)) && asked >= self.known_since {
            self.pending.is_behind |= is_taken;
            self.refreshed = self.unless_before_lock(asked);
        }
    }

    /// Returns true if `open` need not ask the cluster, because the lookup of the same system call has done so.
    pub fn is_confirmed(&self, now: Instant) -> bool {
        let is_recent = self.confirmed.is_some_and(|asked| now < asked + CACHE_TIME);
        self.lifecycle.is_local() || is_recent && self.confirmed > self.doubted_until
    }

    /// Makes `open` ask the cluster, until a lookup after this time.
    pub fn doubt_until(&mut self, time: Instant) {
        self.doubted_until = self.doubted_until.max(Some(time));
    }

    /// Expires the attributes, because a lock on another file was granted. Replies in flight still serve the calls that wait for them.
    pub fn handle_lock_granted(&mut self, now: Instant) {
        (self.lock_granted, self.refreshed) = (Some(now), None);
        self.doubt_until(now);
    }

    fn unless_before_lock(&self, asked: Instant) -> Option<Instant> {
        Some(asked).filter(|asked| Some(*asked) >= self.lock_granted)
    }

    /// Records that the inode has changed in the cluster until this time, in an unknown way.
    pub fn expire(&mut self, time: Instant) {
        (self.known_since, self.refreshed) = (self.known_since.max(time), None);
        self.doubt_until(time);
    }

    /// Returns true if a lookup may return this inode from a listing. The kernel opens special files and follows symbolic links
    /// without a request that could check the name, and a request about an open file may not mean any name.
    pub fn can_be_guessed(&self, now: Instant) -> bool {
        let is_plain = self.file().is_some() && self.attributes.file_type == FileType::Regular && self.links == 1;
        is_plain && self.handles == 0 && !self.needs_refresh(now)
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
        if asked < self.known_since || !is_about_this_file {
            self.doubt_until(asked);
            return Validity::Undecided;
        }
        let Some(entry) = entry else {
            self.generation += u64::from(!self.is_gone);
            self.is_gone = true;
            self.expire(asked);
            return Validity::Gone;
        };
        (self.known_since, self.refreshed) = (asked, self.unless_before_lock(asked));
        let own = (self.entry_changed > Some(asked)).then_some((self.attributes.modified, self.changed));
        if self.take_over(entry) {
            // The reply may be older than a change of an entry by this mount.
            if let Some(times) = own.filter(|(_, changed)| *changed > self.changed) {
                (self.attributes.modified, self.changed) = times;
            }
            self.confirmed = Some(asked);
            Validity::Current
        } else {
            self.doubt_until(asked);
            Validity::Undecided
        }
    }

    /// Takes over what a reply allows. A directory never leaves a bucket with versioning.
    pub fn handle_rules(&mut self, found: &FoundEntry) {
        let stays_sealed = self.is_sealed && (self.is_directory() || self.lifecycle.is_versioned());
        (self.rights, self.is_sealed) = (found.rights, found.is_sealed || stays_sealed);
        self.is_read_only = *found.is_read_only;
    }

    /// Handles the reply to a change of the attributes or names by this mount. Returns the time of the change.
    pub fn handle_changed(&mut self, entry: &ListEntry, now: Instant) -> FileTime {
        let changed = match entry {
            ListEntry::File(info) => info.changed,
            ListEntry::Directory(info) => info.changed,
        };
        // A lookup may have found a later state during the wait.
        if changed < self.changed {
            self.expire(now);
        } else {
            self.take_over(entry);
            (self.known_since, self.refreshed) = (now, Some(now));
        }
        changed
    }

    /// Takes over the attributes, and the content unless pending changes depend on another one. Returns false in that case.
    fn take_over(&mut self, entry: &ListEntry) -> bool {
        match entry {
            ListEntry::Directory(info) => {
                (self.attributes, self.extended, self.changed) = (info.attributes, info.extended.clone(), info.changed);
                (self.links, self.is_gone) = (u32::try_from(info.subdirectories + 2).unwrap_or(u32::MAX), false);
                (self.parent, self.past_parent) = (info.parent, info.parent_in_snapshot());
                self.implied_name.take_if(|_| info.is_kept);
            }
            ListEntry::File(info) if self.has_new_bytes() => {
                self.take_attributes(info);
                self.pending.is_behind = self.file().is_none_or(|known| known.info.revision() != info.revision());
                return !self.pending.is_behind;
            }
            ListEntry::File(info) => self.rebase(info.clone()),
        }
        true
    }

    fn take_attributes(&mut self, info: &FileInfo) {
        (self.attributes, self.extended, self.changed) = (info.attributes, info.extended.clone(), info.changed);
        (self.links, self.is_gone) = (info.links, false);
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
    pub fn set_content(&mut self, content: Arc<FileRevision>) {
        self.newest = self.newest.max(self.file().map(|known| known.info.commit));
        self.lifecycle.handle_content(content);
        self.generation += 1;
    }

    /// Returns true if the file is at an older commit than the mount has seen before. Apart from replies out of order, only a recovery does that.
    pub fn has_gone_back(&self) -> bool {
        self.file().is_some_and(|file| Some(file.info.commit) < self.newest)
    }

    /// Returns true if this implied directory disappeared with its last file. The next file below its name brings it back.
    pub fn awaits_return(&self) -> bool {
        self.is_gone && self.implied_name.is_some()
    }

    /// Handles a reply that this directory does not exist. Returns [`InodeState::awaits_return`].
    pub fn handle_missing(&mut self, asked: Instant) -> bool {
        if self.implied_name.is_some() {
            self.handle_found(None, asked);
        }
        self.awaits_return()
    }

    /// Returns the mode that stat(2) shows, with the pending changes.
    pub fn shown_mode(&self) -> Option<FileMode> {
        let attributes = self.shown_attributes();
        if self.pending.attributes.mode.is_some() { attributes.mode } else { posix_mode(&attributes, &self.extended) }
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

    /// Handles the removal of a name by this mount, whose reply does not describe the inode.
    pub fn handle_unlinked(&mut self, now: Instant) {
        self.lifecycle.handle_unlinked();
        self.removals += u64::from(self.is_directory());
        self.implied_name = None;
        self.links = if self.is_directory() { 0 } else { self.links.saturating_sub(1) };
        self.expire(now);
    }

    /// Handles the move of this directory by this mount.
    pub fn handle_moved(&mut self, parent: InodeId, now: Instant) {
        self.parent = parent;
        self.expire(now);
    }

    /// Handles the creation or removal of a file in this directory that the cluster does not know.
    pub fn handle_local_entry(&mut self, time: FileTime, now: Instant) {
        self.touch(time);
        self.entry_changed = Some(now);
    }

    /// Handles a change of an entry of this directory by this mount. `time` is the new ctime of the entry's file. It is also
    /// that of the directory, unless the directory has a later one. This saves a request after each change.
    ///
    /// `is_shown` is true if the times have already risen for this entry. Files that are written at once are stored in any order,
    /// so their times are often earlier. The next refresh then adds a few nanoseconds.
    pub fn handle_stored_entry(&mut self, time: Option<FileTime>, is_shown: bool, now: Instant) {
        self.entry_changed = Some(now);
        match time {
            Some(time) if time > self.changed => (self.attributes.modified, self.changed) = (time, time),
            Some(_) if is_shown => {}
            _ => self.expire(now),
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
