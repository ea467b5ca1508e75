//! What the mount knows about one file or directory. Decides what a reply of the cluster means for it, and how its changes
//! are stored.

use crate::dirty::{DirtyBytes, DirtyRanges};
use crate::limit::{CACHE_TIME, PENDING_TIME_MAX, PROGRESS_BYTES};
use dfs_client::{FileInfo, FileName, FileSnapshot, Replace};
use dfs_core::merge::fits_in_place;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{AttributeChange, Edit, EditTarget, ExtendedAttributes, FileAttributes, ListEntry};
use rustix::io::Errno;
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

/// What the cluster has of an inode.
#[derive(Debug)]
pub enum StoredEntry {
    /// Unless it is kept, the directory disappears with its last entry.
    Directory {
        is_kept: bool,
    },
    File(Arc<FileSnapshot>),
    /// A file that was created here and is not stored yet. `O_EXCL` makes it exclusive.
    NewFile {
        is_exclusive: bool,
    },
}

/// Changes that are not stored yet.
#[derive(Debug, Default)]
pub struct PendingChanges {
    pub dirty: DirtyRanges,
    pub attributes: AttributeChange,
    /// Has earlier changes that are uploaded, but that other clients must not see yet.
    pub draft: Option<Arc<FileSnapshot>>,
    /// The temporary file.
    pub spill: Option<Arc<File>>,
    /// The number of bytes that were written to the temporary file.
    pub spilled_bytes: u64,
    /// Since when the changes have been waiting, and how many bytes were written since.
    waiting_since: Option<Instant>,
    written_bytes: u64,
    /// True if the file was truncated to nothing, so that its stored bytes no longer matter.
    pub replaces: bool,
    /// False as long as all changes are writes with `O_APPEND`.
    pub has_offsets: bool,
}

/// What a reply of the cluster means for an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// The inode is up to date now.
    Current,
    /// The inode keeps its name, but has not taken over the reply. The next `open` asks again.
    Undecided,
    /// The name needs another inode, or none. Programs that have this one open keep its content.
    Superseded,
}

/// What to do with changes that have waited for long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overdue {
    Store,
    RenewDraft,
}

#[derive(Debug)]
pub struct InodeState {
    pub stored: StoredEntry,
    /// The stored attributes.
    pub attributes: FileAttributes,
    pub extended: ExtendedAttributes,
    pub pending: PendingChanges,
    /// True if a program has removed the name through this mount.
    pub is_unlinked: bool,
    pub handles: u32,
    /// The number of handles that can write.
    pub writers: u32,
    /// How often changes were lost, and why the last time.
    pub losses: (u32, Errno),
    /// Increases when the content changes, and the kernel's cache does not.
    pub generation: u64,
    /// The kernel has cached nothing from before this generation.
    pub cached_generation: u64,
    /// Replies to requests from before this time are outdated.
    pub known_since: Instant,
    /// When this mount last changed an entry of this directory.
    pub entry_changed: Option<Instant>,
    /// When the last request was sent that found the inode current.
    confirmed: Option<Instant>,
    /// Requests until this time do not save `open` its own.
    doubted_until: Option<Instant>,
}

impl InodeState {
    pub fn new(stored: StoredEntry, attributes: FileAttributes, now: Instant) -> InodeState {
        InodeState {
            stored,
            attributes,
            extended: ExtendedAttributes::default(),
            pending: PendingChanges::default(),
            is_unlinked: false,
            handles: 0,
            writers: 0,
            losses: (0, Errno::IO),
            generation: 0,
            cached_generation: 0,
            known_since: now,
            entry_changed: None,
            confirmed: None,
            doubted_until: None,
        }
    }

    /// Returns the state of what a request from the time `asked` has found. Directories without attributes get `default`.
    pub fn found(entry: &ListEntry, default: FileAttributes, asked: Instant) -> InodeState {
        let stored = match entry {
            ListEntry::File(info) => StoredEntry::File(FileSnapshot::new(info.clone())),
            ListEntry::Directory(_) => StoredEntry::Directory { is_kept: false },
        };
        let mut state = InodeState::new(stored, default, asked);
        state.handle_found(Some(entry), asked, false);
        state
    }

    pub fn is_directory(&self) -> bool {
        matches!(self.stored, StoredEntry::Directory { .. })
    }

    pub fn is_new(&self) -> bool {
        matches!(self.stored, StoredEntry::NewFile { .. })
    }

    pub fn file(&self) -> Option<&Arc<FileSnapshot>> {
        if let StoredEntry::File(file) = &self.stored { Some(file) } else { None }
    }

    pub fn has_changes(&self) -> bool {
        self.is_new() || self.has_new_bytes()
    }

    fn has_new_bytes(&self) -> bool {
        self.pending.dirty.count() > 0 || self.pending.draft.is_some()
    }

    /// Returns the content that has the bytes outside of the dirty ranges, unless it is empty.
    pub fn base(&self) -> Option<&Arc<FileSnapshot>> {
        self.pending.draft.as_ref().or(self.file().filter(|_| !self.pending.replaces)).filter(|base| base.info.size > 0)
    }

    pub fn base_size(&self) -> u64 {
        self.base().map_or(0, |base| base.info.size)
    }

    pub fn size(&self) -> u64 {
        self.pending.dirty.size(self.base_size())
    }

    /// Returns the attributes with the pending changes.
    pub fn shown_attributes(&self) -> FileAttributes {
        self.pending.attributes.apply(self.attributes)
    }

    /// Returns true if `open` need not ask the cluster, because the lookup of the same system call has done so. The kernel
    /// caches names of files only from listings.
    pub fn is_confirmed(&self, now: Instant) -> bool {
        let is_recent = self.confirmed.is_some_and(|asked| now < asked + CACHE_TIME);
        self.is_new() || self.is_unlinked || is_recent && self.confirmed > self.doubted_until
    }

    /// Makes `open` ask the cluster, until a lookup after this time.
    pub fn doubt_until(&mut self, time: Instant) {
        self.doubted_until = self.doubted_until.max(Some(time));
    }

    /// Handles what a request from the time `asked` has found under the name of this inode.
    pub fn handle_found(&mut self, entry: Option<&ListEntry>, asked: Instant, is_opening: bool) -> Validity {
        let validity = match (&self.stored, entry) {
            _ if asked < self.known_since || self.is_new() => Validity::Undecided,
            (StoredEntry::Directory { .. }, Some(ListEntry::Directory(info))) => {
                self.stored = StoredEntry::Directory { is_kept: info.attributes.is_some() };
                let attributes = info.attributes.unwrap_or(self.attributes);
                if attributes.modified != self.attributes.modified {
                    self.pending.attributes.modified = None;
                }
                (self.attributes, self.extended) = (attributes, info.extended.clone());
                Validity::Current
            }
            (StoredEntry::File(known), Some(ListEntry::File(info))) if known.info.origin() == info.origin() => {
                let validity = self.classify(&known.info, info, is_opening);
                if validity == Validity::Current {
                    self.rebase(info.clone());
                }
                validity
            }
            _ => Validity::Superseded,
        };
        match validity {
            Validity::Current => (self.known_since, self.confirmed) = (asked, Some(asked)),
            Validity::Undecided => self.doubt_until(asked),
            Validity::Superseded => self.known_since = asked,
        }
        validity
    }

    /// Decides whether the inode can take over another revision of its file. The kernel has one cache for all its handles.
    fn classify(&self, known: &FileInfo, found: &FileInfo, is_opening: bool) -> Validity {
        let has_only_grown = known.lineage.last_edit == found.lineage.last_edit && known.size <= found.size;
        if known.revision() == found.revision() {
            Validity::Current
        } else if self.has_changes() {
            Validity::Undecided
        } else if has_only_grown || self.handles == 0 {
            Validity::Current
        } else if self.writers == 0 {
            Validity::Superseded
        } else if is_opening {
            Validity::Current
        } else {
            Validity::Undecided
        }
    }

    /// Takes over what the cluster has now. Pending changes then apply to it.
    pub fn rebase(&mut self, info: FileInfo) {
        (self.attributes, self.extended) = (info.attributes, info.extended.clone());
        if self.file().is_none_or(|known| known.info.revision() != info.revision()) {
            self.stored = StoredEntry::File(FileSnapshot::new(info));
            self.generation += 1;
        }
    }

    /// Returns true if the pending changes must be stored before a change of this kind. Appends go to the end that the file
    /// has at their commit, so they cannot share one with changes at offsets.
    pub fn conflicts_with(&self, is_append: bool) -> bool {
        let is_exclusive = matches!(self.stored, StoredEntry::NewFile { is_exclusive: true });
        let is_shared = !is_exclusive && !self.pending.replaces && !self.is_unlinked;
        is_shared && self.has_new_bytes() && self.pending.has_offsets == is_append
    }

    pub fn handle_write(&mut self, range: Range<u64>, bytes: DirtyBytes, is_append: bool, now: FileTime) {
        self.pending.written_bytes += range.end - range.start;
        self.pending.dirty.write(range, bytes);
        self.pending.has_offsets |= !is_append;
        self.pending.attributes.modified = Some(now);
    }

    pub fn handle_extend(&mut self, size: u64, now: FileTime) {
        self.pending.dirty.extend(size);
        self.pending.has_offsets = true;
        self.pending.attributes.modified = Some(now);
    }

    pub fn handle_truncate(&mut self, size: u64, now: FileTime) {
        if size == 0 {
            self.pending =
                PendingChanges { attributes: self.pending.attributes, replaces: true, ..PendingChanges::default() };
        }
        self.pending.dirty.truncate(size);
        self.pending.has_offsets = true;
        self.pending.attributes.modified = Some(now);
    }

    /// Returns the edit that stores the pending changes of the file `name`. `is_early` is true if no program has asked for
    /// that. Other clients then do not get to see half of a new content.
    pub fn plan_edit(&self, name: FileName, is_early: bool) -> Edit {
        let (size, ranges) = (self.size(), self.pending.dirty.edited(self.base_size()));
        let is_new_content = self.base().is_none() || self.pending.draft.is_some();
        let target = match &self.stored {
            _ if self.is_unlinked || is_early && is_new_content && self.pending.has_offsets => EditTarget::Draft,
            StoredEntry::NewFile { is_exclusive: true } => EditTarget::Name(name, Replace::Never),
            _ if !self.pending.has_offsets => EditTarget::Name(name, Replace::Append),
            StoredEntry::File(file) if !is_new_content && fits_in_place(&file.info, &ranges, size) => {
                EditTarget::InPlace
            }
            StoredEntry::File(file) => EditTarget::Successor(file.info.revision()),
            _ => EditTarget::Name(name, if self.pending.replaces { Replace::Any } else { Replace::Never }),
        };
        let base = self.base().map(|base| base.info.revision());
        Edit { base, ranges, size, attributes: self.pending.attributes, target }
    }

    /// Handles the commit of the pending changes, whose result is `info`.
    pub fn handle_stored(&mut self, target: &EditTarget, info: FileInfo, now: Instant) {
        if *target == EditTarget::Draft {
            let PendingChanges { attributes, replaces, has_offsets, .. } = self.pending;
            let draft = Some(FileSnapshot::new(info));
            self.pending = PendingChanges { attributes, replaces, has_offsets, draft, ..PendingChanges::default() };
            return;
        }
        // An append succeeds whatever others have done to the file.
        let is_edited = |known: &Arc<FileSnapshot>| {
            (known.info.origin(), known.info.lineage.last_edit) != (info.origin(), info.lineage.last_edit)
        };
        let has_changes_of_others =
            !self.pending.has_offsets && (info.size != self.size() || self.file().is_some_and(is_edited));
        let generation = self.generation + u64::from(has_changes_of_others);
        self.rebase(info);
        (self.pending, self.generation, self.known_since) = (PendingChanges::default(), generation, now);
    }

    /// Returns what to do with changes that have waited for long. Drafts expire, and so do uploads without progress. Must be
    /// called regularly.
    pub fn poll_overdue(&mut self, now: Instant) -> Option<Overdue> {
        if now < *self.pending.waiting_since.get_or_insert(now) + PENDING_TIME_MAX {
            return None;
        }
        self.pending.waiting_since = Some(now);
        let is_busy = std::mem::take(&mut self.pending.written_bytes) >= PROGRESS_BYTES;
        if self.is_unlinked || is_busy && (self.base().is_none() || self.pending.draft.is_some()) {
            self.pending.draft.is_some().then_some(Overdue::RenewDraft)
        } else {
            Some(Overdue::Store)
        }
    }

    /// Frees the memory of the list of extents. The next read requests it again.
    pub fn forget_extents(&mut self) {
        if let StoredEntry::File(file) = &mut self.stored {
            *file = FileSnapshot::new(file.info.clone());
        }
    }

    /// Fails if changes were lost more than `known` times.
    pub fn check_losses(&self, known: u32) -> Result<(), Errno> {
        if self.losses.0 == known { Ok(()) } else { Err(self.losses.1) }
    }

    /// Drops changes that could not be stored. They may or may not have taken effect.
    pub fn handle_lost(&mut self, error: Errno) {
        self.pending = PendingChanges::default();
        self.losses = (self.losses.0 + 1, error);
        self.generation += 1;
        self.is_unlinked |= self.is_new();
    }
}

#[cfg(test)]
mod tests;
