//! An inode's attributes: the stored ones, what stat(2) shows, and which changes may be buffered.

use super::InodeState;
use super::view::{CommitPlanner, CommitTracker, Editor, Shown};
use crate::interface::{Attributes, FileKind, InodeNumber};
use crate::limit::{CACHE_TIME, KERNEL_ATTRIBUTES_TIME};
use crate::state::ownership::Ownership;
use dfs_client::InodeId;
use dfs_core::limit::EXTENDED_ATTRIBUTES_BYTES_MAX;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    ACCESS_ACL, Acl, AttributeChange, CAPABILITY_ATTRIBUTE, DEFAULT_ACL, ExtendedAttributes,
    ExtendedChange, FileAttributes, FileMode, FileOwner, FileType, ListEntry, OwnerChange,
    posix_mode,
};
use rustix::io::Errno;
use std::time::Duration;
use tokio::time::Instant;

/// The estimated memory overhead of one extended attribute.
const EXTENDED_OVERHEAD_BYTES: usize = 256;

/// The set-user-ID, set-group-ID and sticky bits of a mode.
const SPECIAL_MODE_BITS: u32 = 0o7000;

/// What a reply with attributes does to the kernel's cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShowMode {
    /// The kernel gets the current attributes.
    Current,
    /// The same, and a lease lets it use them for direct reads: see `kernel/protected_files.rs`.
    Protected,
    /// It gets its old mtime, if that keeps its pages: see `kept_pages`.
    OldMtime,
    /// Only the program gets the current attributes, because an invalidation has voided the reply.
    Voided,
}

/// The attributes that one call changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttributeUpdate {
    /// The changes to all attributes except the owner.
    pub change: AttributeChange,
    pub user: Option<u32>,
    pub group: Option<u32>,
    /// True if the file must have a stored owner afterwards.
    pub needs_owner: bool,
}

impl AttributeUpdate {
    /// Returns the change of the owner, or `None` if the update needs none.
    ///
    /// `default` applies if the file has no owner yet.
    pub fn owner_change(self, default: FileOwner) -> Option<OwnerChange> {
        let AttributeUpdate { user, group, needs_owner, .. } = self;
        let changes_owner = user.or(group).is_some() || needs_owner;
        changes_owner.then_some(OwnerChange { user, group, default })
    }
}

/// An inode's attributes and times, without the pending changes.
#[derive(Debug)]
pub struct CachedAttributes {
    stored: FileAttributes,
    extended: ExtendedAttributes,
    /// The birth time. A new file proposes its own to the cluster.
    pub(super) created: FileTime,
    /// The stored ctime.
    changed: FileTime,
    /// The time of the last unstored change to the file, or to the directory's entries.
    touched: Option<FileTime>,
}

impl CachedAttributes {
    /// Returns the attributes of an inode that is not stored yet.
    pub(super) fn new(attributes: FileAttributes) -> CachedAttributes {
        CachedAttributes {
            stored: attributes,
            extended: ExtendedAttributes::default(),
            created: attributes.modified,
            // There is no stored ctime yet, so use one that any real time supersedes.
            changed: FileTime(i64::MIN),
            touched: Some(attributes.modified),
        }
    }

    pub(super) fn extended(&self) -> &ExtendedAttributes {
        &self.extended
    }

    /// Returns true if the stored ctime is later than `time`.
    pub(super) fn has_changed_after(&self, time: FileTime) -> bool {
        self.changed > time
    }

    /// Returns true if the stored ctime is earlier than `time`.
    pub(super) fn is_older_than(&self, time: FileTime) -> bool {
        self.changed < time
    }

    /// Adopts the attributes and the ctime in a reply.
    pub(super) fn adopt(
        &mut self,
        stored: FileAttributes,
        extended: &ExtendedAttributes,
        changed: FileTime,
    ) {
        self.stored = stored;
        self.extended = extended.clone();
        self.changed = changed;
    }

    pub(super) fn times(&self) -> StoredTimes {
        StoredTimes { modified: self.stored.modified, changed: self.changed }
    }

    /// Adopts `times` if their ctime is later than the cached one.
    pub(super) fn advance_times(&mut self, times: StoredTimes) {
        if times.changed > self.changed {
            self.stored.modified = times.modified;
            self.changed = times.changed;
        }
    }

    /// Records an unstored change. The visible ctime advances even if the local clock lags.
    pub(super) fn touch(&mut self, now: FileTime) {
        let time = now.max(FileTime(self.changed.0.saturating_add(1)));
        self.touched = self.touched.max(Some(time));
    }

    /// Forgets the time of the last unstored change, so that `stat` shows the stored times.
    pub(super) fn clear_touch(&mut self) {
        self.touched = None;
    }

    /// Returns true if a local, uncommitted change is newer than the stored ctime.
    fn has_newer_local_change(&self) -> bool {
        self.touched > Some(self.changed)
    }
}

/// An inode's mtime and ctime in the cluster.
#[derive(Clone, Copy)]
pub(super) struct StoredTimes {
    pub modified: FileTime,
    pub changed: FileTime,
}

impl InodeState {
    /// Returns the attributes, including pending changes, and records that the kernel has them.
    pub fn show(
        &mut self,
        number: InodeNumber,
        ownership: Ownership,
        mode: ShowMode,
        now: Instant,
    ) -> Attributes {
        let keeps_pages = matches!(mode, ShowMode::OldMtime | ShowMode::Voided);
        let Some(old_mtime) = self.shown().old_mtime().filter(|_| keeps_pages) else {
            let cache_time = self.shown().kernel_cache_time(mode, now);
            self.handle_shown(self.shown().attributes().modified, cache_time, now);
            return self.describe(number, ownership, cache_time);
        };

        self.kernel.kept_pages.handle_old_mtime();
        self.handle_shown(old_mtime, Duration::ZERO, now);
        let attributes = self.describe(number, ownership, Duration::ZERO);
        if mode == ShowMode::Voided {
            attributes
        } else {
            Attributes { modified: old_mtime, ..attributes }
        }
    }

    fn describe(&self, number: InodeNumber, ownership: Ownership, valid: Duration) -> Attributes {
        let attributes = self.shown().attributes();
        let (kind, default_mode, device) = match attributes.file_type {
            _ if self.is_directory() => {
                (FileKind::Directory, u32::from(FileMode::DEFAULT_DIRECTORY), 0)
            }
            FileType::Regular => (FileKind::File, u32::from(FileMode::DEFAULT_FILE), 0),
            FileType::Symlink => (FileKind::Link, 0o777, 0),
            FileType::Fifo => (FileKind::Fifo, 0o644, 0),
            FileType::Socket => (FileKind::Socket, 0o644, 0),
            FileType::CharacterDevice(device) => (FileKind::CharacterDevice, 0o600, device),
            FileType::BlockDevice(device) => (FileKind::BlockDevice, 0o600, device),
        };

        let hides_set_id = !self.is_directory() && !ownership.allows_set_id(attributes.owner);
        let mode =
            self.shown().mode().map(|mode| if hides_set_id { mode.without_set_id() } else { mode });

        let size = self.size().max(self.handles.lost_index_size().unwrap_or(0));
        let data_bytes =
            self.base().map_or(0, |base| base.info.data_bytes) + self.pending.dirty().data_bytes();

        Attributes {
            generation: self.links.removals(),
            number,
            kind,
            size,
            stored_bytes: data_bytes.min(size),
            created: Some(self.attributes.created).filter(|time| *time != FileTime::default()),
            modified: attributes.modified,
            accessed: attributes.accessed.unwrap_or(attributes.modified),
            changed: self.shown().changed(),
            mode: mode.map_or(default_mode, u32::from) as u16,
            // An unpublished version (a draft) has its name in this mount, so it shows at least one
            // link.
            links: self.links.count().max(self.lifecycle.is_draft().into()),
            device,
            valid,
            owner: ownership.shown_owner(attributes.owner),
        }
    }

    /// Gives a new file the access control list that the cluster will give it.
    pub(super) fn inherit_acl(&mut self, directory: &InodeState) {
        let CachedAttributes { stored, extended, .. } = &mut self.attributes;
        if stored.file_type != FileType::Symlink
            && let Some(default) = Acl::stored(&directory.attributes.extended, DEFAULT_ACL)
            && let Some(mode) = stored.mode
        {
            default.inherited(mode).assign(stored, extended);

            // Keep the mode that stat(2) shows. The commit must send that mode, and the cluster
            // derives the stored one from it.
            self.attributes.stored.mode = self.shown().mode();
        }
    }

    pub fn is_regular(&self) -> bool {
        self.attributes.stored.file_type == FileType::Regular
    }

    /// Returns the estimated memory of the extended attributes.
    pub fn extended_memory_bytes(&self) -> usize {
        2 * self.attributes.extended.bytes()
            + EXTENDED_OVERHEAD_BYTES * self.attributes.extended.0.len()
    }

    pub fn has_extended(&self, name: &str) -> bool {
        self.attributes.extended.0.contains_key(name)
    }

    /// Returns the ctime that `fstat` has shown, which the next commit should store.
    ///
    /// Returns `None` if it is so old that an incremental backup could miss the change.
    pub fn recent_change_time(&self, now: FileTime) -> Option<FileTime> {
        let time = self.attributes.touched?;
        (now.0.saturating_sub(time.0) < CACHE_TIME.as_nanos() as i64).then_some(time)
    }
}

impl Shown<'_> {
    /// Returns the names and values of the extended attributes, as the next commit leaves them.
    ///
    /// The cluster drops a file's capabilities when it stores new bytes.
    pub fn extended(&self) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        let attributes = self.attributes.extended.0.iter();
        attributes.filter(|(name, _)| *name != CAPABILITY_ATTRIBUTE || !self.has_new_bytes())
    }

    /// Returns how long the kernel may cache the attributes.
    fn kernel_cache_time(&self, mode: ShowMode, now: Instant) -> Duration {
        // Do not cache attributes that can change unnoticed by the kernel: a write clears set-ID
        // bits, and a commit changes the times of a directory, or of a file that needs no lookup.
        let may_change = self.has_set_id()
            || self.has_set_group_id()
            || (self.has_changes() && self.kernel.has_cached_name(now))
            || (self.is_directory() && self.attributes.has_newer_local_change());

        // Do not cache the size of an open file that was rolled back. The kernel would report an
        // early end of file.
        let has_older_size = self.handles.is_open() && self.is_rolled_back();

        // Do not cache a file's attributes if another request waits for them, or probably will. Its
        // reply may be newer, but the kernel will ignore it.
        let is_overlapped =
            !self.is_directory() && (self.kernel.awaits_reply() || self.kernel.is_contended(now));

        let needs_each_check = self.handles.has_direct_reader() && mode != ShowMode::Protected;
        let must_ask = self.is_expired() || needs_each_check || self.handles.has_lost_lock();
        if may_change || has_older_size || is_overlapped || must_ask {
            Duration::ZERO
        } else if self.is_directory() {
            CACHE_TIME
        } else {
            KERNEL_ATTRIBUTES_TIME
        }
    }

    /// Returns the attributes with the pending changes.
    pub(super) fn attributes(&self) -> FileAttributes {
        let mut attributes = self.attributes.stored;
        // Creating or removing an uncommitted file advances its directory's mtime along with the
        // ctime.
        if self.is_directory() && self.attributes.has_newer_local_change() {
            attributes.modified = self.changed();
        }

        let change = self.pending.attributes();
        attributes = change.apply(attributes);
        change.clear_masked_set_id(&mut attributes, &self.attributes.extended);
        attributes
    }

    /// Returns the ctime with the pending changes.
    pub(super) fn changed(&self) -> FileTime {
        let CachedAttributes { changed, touched, .. } = self.attributes;
        changed.max(touched.unwrap_or(changed))
    }

    /// Returns the mode that stat(2) shows, with the pending changes.
    pub(super) fn mode(&self) -> Option<FileMode> {
        let attributes = self.attributes();
        // A pending chmod wins. Otherwise the mode also depends on the access control list.
        if self.pending.attributes().mode.is_some() {
            attributes.mode
        } else {
            posix_mode(&attributes, &self.attributes.extended)
        }
    }

    /// Returns true if this is a file with set-ID bits that grant privileges.
    pub fn has_set_id(&self) -> bool {
        !self.is_directory() && self.mode().is_some_and(|mode| mode != mode.unprivileged())
    }

    /// Returns true if this is a file with the set-group-ID bit, even if that grants no privilege.
    pub fn has_set_group_id(&self) -> bool {
        let mode = self.attributes().mode.map_or(0, u32::from);
        !self.is_directory() && mode & libc::S_ISGID != 0
    }

    /// Returns the mode that is equivalent to `acl`, if setting a mode is enough.
    ///
    /// That requires a list without a mask, and an unstored file without extended attributes.
    pub fn mode_for_acl(&self, acl: &Acl) -> Option<FileMode> {
        if acl.mask.is_some()
            || !self.lifecycle.is_local()
            || !self.attributes.extended.0.is_empty()
        {
            return None;
        }

        let special_bits = u32::from(self.mode()?) & SPECIAL_MODE_BITS;
        Some((special_bits | u32::from(acl.permissions())).into())
    }

    /// Converts an update to an attribute change in which any new owner has both user and group.
    ///
    /// A missing user or group comes from the cached owner, or else from `default_owner`.
    pub fn complete_update(
        &self,
        update: AttributeUpdate,
        default_owner: FileOwner,
    ) -> AttributeChange {
        let owner = self.attributes().owner;
        let update =
            AttributeUpdate { needs_owner: update.needs_owner && owner.is_none(), ..update };

        match update.owner_change(default_owner) {
            Some(change) => AttributeChange { owner: Some(change.apply(owner)), ..update.change },
            None => update.change,
        }
    }
}

impl CommitPlanner<'_> {
    /// Returns true if the pending changes must be written back before this change of attributes.
    pub fn must_store_before(&self, change: AttributeChange) -> bool {
        // A shared file is one that other machines can change too. If it exists only locally so
        // far, it must be created in the cluster first.
        if self.lifecycle.is_shared() {
            // A later commit of writes would undo the change: it sets the time again, and clears
            // set-ID bits.
            let sets_id = change.mode.is_some_and(|mode| mode != mode.without_set_id());
            self.lifecycle.is_local() || change.modified.is_some() || sets_id
        } else {
            // A new mode also changes the access control list, and only the cluster can apply that.
            let changes_acl = change.mode.is_some() && self.has_extended(ACCESS_ACL);
            self.pending.has_unfinished_commit() || changes_acl
        }
    }
}

impl Editor<'_> {
    /// Validates an update, and returns the inode id to send it to.
    ///
    /// If only this mount can reach the inode, this applies the update and returns `None`.
    pub fn begin_update(
        &mut self,
        update: AttributeUpdate,
        extended_change: Option<&ExtendedChange>,
        default_owner: FileOwner,
    ) -> Result<Option<InodeId>, Errno> {
        let mut attributes =
            self.shown().complete_update(update, default_owner).apply(self.attributes.stored);
        let mut extended = self.attributes.extended.clone();
        if let Some(change) = extended_change {
            change.apply(&mut attributes, &mut extended).map_err(|_| Errno::INVAL)?;
            if extended.bytes() > EXTENDED_ATTRIBUTES_BYTES_MAX {
                return Err(Errno::NOSPC);
            }
        }

        if self.lifecycle.is_unreachable() || self.is_removed_directory() {
            self.attributes.stored = attributes;
            self.attributes.extended = extended;
            return Ok(None);
        }
        Ok(Some(self.id))
    }

    /// Records that an unstored file was created in this directory, or removed from it.
    pub fn handle_local_entry(&mut self, time: FileTime, now: Instant) {
        self.attributes.touch(time);
        self.freshness.handle_entry_change(now);
    }
}

impl CommitTracker<'_> {
    /// Caches the attributes that the cluster returned for an update.
    pub fn handle_updated(&mut self, update: AttributeUpdate, entry: &ListEntry, now: Instant) {
        self.handle_changed(entry, now);
        // Forget the local change time, which would hide a directory's explicitly set mtime.
        if update.change.modified.is_some() {
            self.attributes.clear_touch();
        }
    }

    /// Forgets this directory's predicted times, because a deferred change of an entry was lost.
    pub fn handle_lost_entry(&mut self, now: Instant) {
        self.attributes.clear_touch();
        self.freshness.handle_entry_change(now);
        self.expire(now);
    }

    /// Updates this directory's times after this mount changed an entry in the cluster.
    ///
    /// `time` is the new ctime of the entry's file. The cluster gives the directory the same time,
    /// unless it already has a later one. Adopting it saves a request after each change.
    ///
    /// `is_shown` is true if the directory's visible times already reflect the entry. An earlier
    /// `time` is then ignored, because files that are written concurrently are stored in any order.
    /// The next refresh advances the times by a few nanoseconds.
    pub fn handle_stored_entry(&mut self, time: Option<FileTime>, is_shown: bool, now: Instant) {
        self.freshness.handle_entry_change(now);
        match time {
            Some(time) if time > self.attributes.changed => {
                self.attributes.advance_times(StoredTimes { modified: time, changed: time });
            }
            Some(_) if is_shown => {}
            // The directory's new times are unknown, so they must be fetched again.
            _ => self.expire(now),
        }
    }
}
