//! The model of the trash, as one list.

use super::*;
use dfs_core::limit::{DISPLACED_KEPT_MS, PURGE_DELAY_MS};

/// A removed name, an old version, or a file that never had a name.
#[derive(Clone, Debug)]
pub struct Item {
    pub inode: InodeId,
    /// The item's full name and the reason for its removal, if users can restore it.
    pub origin: Option<(String, RemovalReason)>,
    /// The directories on the path in `origin`, from the top down.
    parents: Vec<InodeId>,
    /// Set if the item is an old version.
    pub version: Option<Version>,
    /// True if the inode is freed when this item expires.
    is_last: bool,
    is_purged: bool,
    at: u64,
}

impl Item {
    /// Returns the time until the item expires.
    pub fn left_ms(&self, now: u64) -> u64 {
        // Only an item with an `origin` can be restored. Others are kept briefly, for their
        // readers.
        let retention_ms = match self.origin {
            _ if self.is_purged => PURGE_DELAY_MS,
            Some(_) => delete_grace_ms(),
            None => DISPLACED_KEPT_MS,
        };
        retention_ms.saturating_sub(now - self.at)
    }
}

impl Model {
    /// Adds an item to the trash. For a removed name, the caller must remove the name first.
    pub fn discard(
        &mut self,
        inode: InodeId,
        origin: Option<(String, RemovalReason)>,
        version: Option<Version>,
    ) {
        // The item owns the inode if it records the removal of the inode's last name.
        let is_last = version.is_none() && self.links(inode) == 0;
        let parents = origin.as_ref().map_or_default(|(text, _)| self.parents_of(text));
        let at = self.now;
        self.trash.push(Item { inode, origin, parents, version, is_last, is_purged: false, at });
    }

    fn parents_of(&self, text: &str) -> Vec<InodeId> {
        text.match_indices('/').map(|(slash, _)| self.names[&text[..slash]]).collect()
    }

    /// Renames the items that were removed in the directory that was `from`, and is now `to`.
    pub fn move_trash(&mut self, from: &str, to: &str) {
        let directory = self.names[to];
        let new_parents = self.parents_of(to);
        let depth = from.matches('/').count();

        for item in self.trash.iter_mut().filter(|item| !item.is_purged) {
            if let Some((text, _)) = &mut item.origin
                && text.starts_with(&format!("{from}/"))
                && item.parents[depth] == directory
            {
                text.replace_range(..from.len(), to);
                item.parents = [&new_parents, &item.parents[depth..]].concat();
            }
        }
    }

    /// Returns the trash item whose expiry will free a nameless inode.
    pub fn last_item(&self, inode: InodeId) -> Option<&Item> {
        self.trash.iter().find(|item| item.inode == inode && item.is_last)
    }

    /// Returns true if an inode has a name, or is a file in the trash that has not expired.
    pub fn is_usable(&self, inode: InodeId) -> bool {
        let is_unexpired_file =
            |item: &Item| self.files.contains_key(&inode) && item.left_ms(self.now) > 0;
        self.links(inode) > 0 || self.last_item(inode).is_some_and(is_unexpired_file)
    }

    /// Returns true if an inode has a name, or can still be restored from the trash.
    pub fn can_link(&self, inode: InodeId) -> bool {
        self.links(inode) > 0
            || self
                .last_item(inode)
                .is_some_and(|item| !item.is_purged && item.left_ms(self.now) > 0)
    }

    /// Updates the trash after an inode got the name `text`.
    pub fn restore(&mut self, inode: InodeId, text: &str) {
        // Remove the newest item with this name, or else the item that would have freed the inode.
        let is_removed_name =
            |item: &Item| item.inode == inode && item.version.is_none() && !item.is_purged;
        let has_same_name =
            |item: &Item| item.origin.as_ref().is_some_and(|(old_name, _)| old_name == text);
        let same_name =
            self.trash.iter().rposition(|item| is_removed_name(item) && has_same_name(item));
        let last_name = self.trash.iter().position(|item| is_removed_name(item) && item.is_last);
        if let Some(position) = same_name.or(last_name) {
            let item = self.trash.remove(position);
            if let Some((old_name, _)) = item.origin.filter(|(old_name, _)| old_name != text) {
                self.move_trash(&old_name, text);
            }
        }

        // The inode has a name again, so no item may free it.
        for item in self.trash.iter_mut().filter(|item| item.inode == inode) {
            item.is_last = false;
        }
    }

    /// Returns the name under which the trash lists an item, or `None` if it is not listed.
    fn listed_name(&self, item: &Item) -> Option<String> {
        if item.is_purged {
            return None;
        }

        let (text, _) = item.origin.as_ref()?;
        let slash = if self.directories.contains_key(&item.inode) { "/" } else { "" };
        Some(format!("{text}{slash}"))
    }

    /// Returns the name, the inode, the reason and the time left of each item that can be restored.
    pub fn restorable(&self) -> Vec<(String, InodeId, RemovalReason, u64)> {
        let mut listing = Vec::new();
        for item in self.trash.iter().rev() {
            let left_ms = item.left_ms(self.now);
            let is_restorable =
                left_ms > 0 && (item.version.is_some() || self.can_link(item.inode));
            if is_restorable
                && let Some(text) = self.listed_name(item)
                && let Some((_, reason)) = &item.origin
            {
                listing.push((text, item.inode, *reason, left_ms));
            }
        }

        // The sort is stable, so items with the same name stay newest first.
        listing.sort_by(|a, b| a.0.cmp(&b.0));
        listing
    }

    /// Marks the matching items as purged, and returns their totals.
    pub fn purge(&mut self, Purge { prefix, whole_name, .. }: &Purge) -> Purged {
        let is_selected = |text: String| {
            if *whole_name { *prefix == text.as_str() } else { text.as_bytes().starts_with(prefix) }
        };
        let mut totals = Purged::default();
        let mut purged_inodes = Vec::new();

        for mut item in std::mem::take(&mut self.trash) {
            if self.listed_name(&item).is_some_and(is_selected) {
                // Drop an item at once if it is only a name and keeps no data.
                if item.version.is_none() && !item.is_last {
                    continue;
                }

                item.is_purged = true;
                if item.is_last {
                    purged_inodes.push(item.inode);
                }
                if let Some(version) = item.version.as_ref().or(self.files.get(&item.inode)) {
                    let blobs = BTreeSet::from_iter(version.content.blobs());
                    totals.files += 1;
                    totals.bytes += blobs.iter().map(|blob| self.uploads[blob].size()).sum::<u64>();
                }
            }
            self.trash.push(item);
        }

        // Also purge the unlisted items of the purged inodes.
        for item in &mut self.trash {
            item.is_purged |= item.origin.is_none() && purged_inodes.contains(&item.inode);
        }
        totals
    }

    /// Removes expired items and changes, and frees unused blobs. Returns true if anything changed.
    pub fn reclaim(&mut self, command: &ReclaimSpace) -> bool {
        // Forget the freed blobs once the storage nodes have deleted them.
        let has_forgotten_blobs = command.deleted_before > 0 && !self.freed.is_empty();
        if has_forgotten_blobs {
            self.freed.clear();
        }

        let has_expired = |item: &mut Item| item.left_ms(self.now) == 0;
        let expired_items: Vec<Item> = self.trash.extract_if(.., has_expired).collect();
        for item in expired_items.iter().filter(|item| item.is_last) {
            self.files.remove(&item.inode);
            self.directories.remove(&item.inode);
        }
        let has_removed_changes =
            self.changes.extract_if(.., |change| change.is_over(self.now)).count() > 0;

        // Free the stored blobs that no version references any more.
        let versions =
            self.files.values().chain(self.trash.iter().filter_map(|item| item.version.as_ref()));
        let used_blobs: BTreeSet<BlobNumber> =
            versions.flat_map(|version| self.blobs(version)).collect();
        for (blob, upload) in &self.uploads {
            if !upload.is_open && !used_blobs.contains(blob) {
                self.freed.insert(*blob);
            }
        }
        self.uploads.retain(|blob, _| !self.freed.contains(blob));

        has_forgotten_blobs || has_removed_changes || !expired_items.is_empty()
    }
}
