//! The trash, as one list.

use super::*;
use crate::limit::{DELETE_GRACE_MIN_MS, DISPLACED_KEPT_MS, PURGE_DELAY_MS};

/// A removed name, an old version, or a file that never had a name.
#[derive(Clone, Debug)]
pub struct Item {
    pub inode: InodeId,
    /// The whole name, if users can restore the item.
    pub origin: Option<(String, RemovalReason)>,
    pub version: Option<Version>,
    /// True if the inode is removed with this item.
    is_last: bool,
    is_purged: bool,
    at: u64,
}

impl Item {
    pub fn left_ms(&self, now: u64) -> u64 {
        let kept = match self.origin {
            _ if self.is_purged => PURGE_DELAY_MS,
            Some(_) => delete_grace_ms(),
            None => DISPLACED_KEPT_MS,
        };
        kept.saturating_sub(now - self.at)
    }
}

impl Model {
    /// Adds an item. A name must have been removed before.
    pub fn discard(&mut self, inode: InodeId, origin: Option<(String, RemovalReason)>, version: Option<Version>) {
        let is_last = version.is_none() && self.links(inode) == 0;
        self.trash.push(Item { inode, origin, version, is_last, is_purged: false, at: self.now });
    }

    /// Returns the item with which an inode is removed, unless it has a name or is gone.
    pub fn last_item(&self, inode: InodeId) -> Option<&Item> {
        self.trash.iter().find(|item| item.inode == inode && item.is_last)
    }

    /// Returns true if an inode has a name, or is a file in the trash that has not expired.
    pub fn is_usable(&self, inode: InodeId) -> bool {
        let is_left = |item: &Item| self.files.contains_key(&inode) && item.left_ms(self.now) > 0;
        self.links(inode) > 0 || self.last_item(inode).is_some_and(is_left)
    }

    pub fn can_link(&self, inode: InodeId) -> bool {
        self.links(inode) > 0 || self.last_item(inode).is_some_and(|item| !item.is_purged && item.left_ms(self.now) > 0)
    }

    /// Removes the item that a new name of an inode restores, if there is one.
    pub fn restore(&mut self, inode: InodeId, text: &str) {
        let is_own = |item: &Item| item.inode == inode && item.version.is_none() && !item.is_purged;
        let named = self
            .trash
            .iter()
            .rposition(|item| is_own(item) && item.origin.as_ref().is_some_and(|(own, _)| own == text));
        if let Some(position) = named.or(self.trash.iter().position(|item| is_own(item) && item.is_last)) {
            self.trash.remove(position);
        }
        self.trash.iter_mut().filter(|item| item.inode == inode).for_each(|item| item.is_last = false);
    }

    /// Returns the name of an item in listings.
    fn listed_name(&self, item: &Item) -> Option<String> {
        let slash = if self.directories.contains_key(&item.inode) { "/" } else { "" };
        item.origin.as_ref().filter(|_| !item.is_purged).map(|(text, _)| format!("{text}{slash}"))
    }

    /// Returns the name, the inode, the reason and the time left of each item that can be restored.
    pub fn restorable(&self) -> Vec<(String, InodeId, RemovalReason, u64)> {
        let items = self.trash.iter().rev();
        let items =
            items.filter(|item| item.left_ms(self.now) > 0 && (item.version.is_some() || self.can_link(item.inode)));
        let describe =
            |item: &Item| Some((self.listed_name(item)?, item.inode, item.origin.as_ref()?.1, item.left_ms(self.now)));
        let mut listed: Vec<_> = items.filter_map(describe).collect();
        listed.sort_by(|a, b| a.0.cmp(&b.0));
        listed
    }

    pub fn purge(&mut self, Purge { prefix, whole_name }: &Purge) -> Purged {
        let fits =
            |text: String| if *whole_name { *prefix == text.as_str() } else { text.as_bytes().starts_with(prefix) };
        let (mut purged, mut inodes) = (Purged::default(), Vec::new());
        for mut item in std::mem::take(&mut self.trash) {
            if self.listed_name(&item).is_some_and(fits) {
                if item.version.is_none() && !item.is_last {
                    continue;
                }
                item.is_purged = true;
                inodes.extend(item.is_last.then_some(item.inode));
                if let Some(version) = item.version.as_ref().or(self.files.get(&item.inode)) {
                    let blobs = BTreeSet::from_iter(version.content.blobs());
                    purged.files += 1;
                    purged.bytes += blobs.iter().map(|blob| self.uploads[blob].size()).sum::<u64>();
                }
            }
            self.trash.push(item);
        }
        self.trash.iter_mut().for_each(|item| item.is_purged |= item.origin.is_none() && inodes.contains(&item.inode));
        purged
    }

    /// Removes what has expired. Returns false if there is nothing to do.
    pub fn reclaim(&mut self, command: &ReclaimSpace) -> bool {
        let is_forgotten = command.deleted_before > 0 && !std::mem::take(&mut self.freed).is_empty();
        let is_over = |item: &mut Item| {
            item.left_ms(self.now) == 0 || command.is_short && self.now - item.at >= DELETE_GRACE_MIN_MS
        };
        let expired: Vec<Item> = self.trash.extract_if(.., is_over).collect();
        for item in expired.iter().filter(|item| item.is_last) {
            self.files.remove(&item.inode);
            self.directories.remove(&item.inode);
        }
        let is_changed = self.changes.extract_if(.., |change| change.is_over(self.now)).count() > 0;
        let versions = self.files.values().chain(self.trash.iter().filter_map(|item| item.version.as_ref()));
        let used: BTreeSet<BlobNumber> = versions.flat_map(|version| self.blobs(version)).collect();
        self.freed.extend(
            self.uploads.iter().filter(|(blob, upload)| !upload.is_open && !used.contains(blob)).map(|(blob, _)| blob),
        );
        self.uploads.retain(|blob, _| !self.freed.contains(blob));
        is_forgotten || is_changed || !expired.is_empty()
    }
}
