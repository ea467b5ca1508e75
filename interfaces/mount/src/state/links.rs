//! An inode's place in the directory tree. [`crate::inode::name_table`] has the names themselves.

use super::{Access, InodeState};
use crate::entry_name::EntryName;
use dfs_client::{FileInfo, InodeId, Revision};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{DirectoryInfo, ListEntry};
use tokio::time::Instant;

/// How an inode is linked into the tree, and whether it still exists.
#[derive(Debug)]
pub struct Links {
    count: u32,
    parent: InodeId,
    past_parent: Option<Revision>,
    implied_name: Option<EntryName>,
    removals: u64,
    is_gone: bool,
}

impl Links {
    pub(super) fn new(parent: InodeId, count: u32) -> Links {
        Links { count, parent, past_parent: None, implied_name: None, removals: 0, is_gone: false }
    }

    /// Returns the number of links, as stat(2) counts them.
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    pub fn is_nameless(&self) -> bool {
        self.count == 0
    }

    /// Returns true if a file has several names.
    pub fn has_several(&self) -> bool {
        self.count > 1
    }

    /// Returns true if the cluster did not have the inode at the last request.
    pub fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// Returns the directory that contains this directory, or in which this new file or draft was
    /// created.
    pub fn parent(&self) -> InodeId {
        self.parent
    }

    /// Returns the parent together with its snapshot, if the parent is in a snapshot.
    pub fn past_parent(&self) -> Option<Revision> {
        self.past_parent
    }

    /// Returns the name of this directory if it is *implied*: it exists only while it contains
    /// files.
    pub fn implied_name(&self) -> Option<EntryName> {
        self.implied_name.clone()
    }

    /// Returns how often this mount has removed the directory: its inode generation.
    pub fn removals(&self) -> u64 {
        self.removals
    }

    /// Takes the link count from the cluster's reply, which also shows that the file exists.
    pub(super) fn adopt_file(&mut self, info: &FileInfo) {
        self.count = info.links;
        self.is_gone = false;
    }

    pub(super) fn adopt_directory(&mut self, info: &DirectoryInfo) {
        // A directory is linked by its name, by `.`, and by each subdirectory's `..`.
        self.count = u32::try_from(info.subdirectories + 2).unwrap_or(u32::MAX);
        self.is_gone = false;
        self.parent = info.parent;
        self.past_parent = info.parent_in_snapshot();

        // A directory that is kept even when empty (`is_kept`) cannot vanish with its last file, so
        // its name need not be remembered.
        if info.is_kept {
            self.implied_name = None;
        }
    }

    pub(super) fn move_to(&mut self, parent: InodeId) {
        self.parent = parent;
    }

    /// Returns true if this is an implied directory that vanished when its last file was removed.
    ///
    /// It reappears when a file is created under its path.
    pub fn is_vanished_directory(&self) -> bool {
        self.is_gone && self.implied_name.is_some()
    }
}

impl InodeState {
    pub(super) fn is_removed_directory(&self) -> bool {
        self.is_directory() && self.links.is_nameless()
    }

    /// Returns true if the inode has no name, and the mount learned that after the time `asked_at`.
    pub fn is_unlinked_since(&self, asked_at: Instant) -> bool {
        self.links.is_nameless() && self.freshness.is_newer_than(asked_at)
    }

    /// Returns true if the inode existed at the last check, but that information has expired.
    pub fn may_have_disappeared(&self, now: Instant) -> bool {
        !self.links.is_gone && self.needs_refresh(now)
    }

    /// Handles a lookup or a listing that found this inode under `name`.
    pub fn handle_named(
        &mut self,
        name: &EntryName,
        entry: &ListEntry,
        directory: Access,
        asked_at: Instant,
    ) {
        self.handle_found(Some(entry), asked_at);

        // Remember the name of a directory that exists only while it has files, to find it again if
        // it vanishes and is recreated.
        let is_implied =
            matches!(entry, ListEntry::Directory(info) if !info.is_kept && info.snapshot.is_none());
        self.links.implied_name = is_implied.then(|| name.clone());

        // Use the directory's rights, because a listing does not report rights for each entry.
        self.access.inherit_rights(directory);
    }

    /// Handles a reply that the cluster no longer has the inode.
    pub(super) fn handle_gone(&mut self, asked_at: Instant) {
        if !self.links.is_gone {
            self.kernel.outdate_pages();
        }
        self.links.is_gone = true;
        self.expire(asked_at);
    }

    /// Handles a reply that this directory does not exist.
    ///
    /// Returns true if it is an implied directory, which vanished with its last file and may
    /// reappear.
    pub fn handle_missing(&mut self, asked_at: Instant) -> bool {
        if self.links.implied_name.is_some() {
            self.handle_found(None, asked_at);
        }
        self.links.is_vanished_directory()
    }

    /// Records that this mount removed one of the inode's names, without learning its new state.
    pub fn handle_unlinked(&mut self, now: Instant) {
        self.lifecycle.handle_unlinked();

        self.links.implied_name = None;
        if self.is_directory() {
            // The removal count is the inode generation, so a restored directory looks new to the
            // kernel.
            self.links.removals += 1;
            self.links.count = 0;
        } else {
            self.links.count = self.links.count.saturating_sub(1);
        }

        self.expire(now);
    }

    /// Records that this mount moved the directory into `parent`.
    pub fn handle_moved(&mut self, parent: InodeId, now: Instant) {
        self.links.parent = parent;
        self.expire(now);
    }

    /// Applies the reply to this mount's deletion of a file's name. Returns the new ctime.
    pub fn handle_deleted(&mut self, file: FileInfo, now: Instant) -> FileTime {
        let time = self.handle_changed(&ListEntry::File(file), now);
        self.lifecycle.handle_unlinked();
        time
    }
}
