//! Shows a mount its own deferred changes, on top of the cluster's state.

use super::prediction::{self, KnownTree, PredictedInode, Prediction};
use crate::model::{Change, ChangeResult, EntryKind, FileInfo, ListEntry};
use crate::types::id::{CommitNumber, InodeId, Revision};
use crate::types::name::{FileName, NameBytes};
use crate::types::time::FileTime;
use crate::wire::metadata::{EntryPage, FoundEntry};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a deferred change within its mount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChangeNumber(pub u64);

/// The stored form of a deferred commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Confirmation {
    /// The revision that was predicted.
    pub provisional: Revision,
    /// The file right after the commit. Later deferred changes are not part of it.
    pub file: FileInfo,
}

impl Confirmation {
    /// If `file` has the provisional revision, gives it the stored one and returns true.
    ///
    /// Its name and attributes stay, and it stays finished, because of possible later changes.
    pub fn resolve(&self, file: &mut FileInfo) -> bool {
        if file.revision() != self.provisional {
            return false;
        }

        let FileInfo { name, attributes, changed, links, extended, .. } = file.clone();
        let is_unfinished = (*file.is_unfinished && *self.file.is_unfinished).into();
        let stored = self.file.clone();
        *file = FileInfo { name, attributes, changed, links, is_unfinished, extended, ..stored };
        true
    }
}

/// The predicted effects of the changes that the cluster has not confirmed yet.
///
/// An effect is the whole new state of a name or an inode. So it does not matter whether the state
/// below the overlay includes the change already.
#[derive(Clone, Debug, Default)]
pub struct Overlay {
    names: Layers<(InodeId, NameBytes), Option<InodeId>>,
    inodes: Layers<InodeId, PredictedInode>,
    changes: BTreeMap<ChangeNumber, ChangeKeys>,
    /// The inodes whose creation is not confirmed.
    unstored: BTreeSet<InodeId>,
    /// The number of predictions that were added, from which provisional commits are numbered.
    added_count: u64,
}

/// Where one change has left its effects.
#[derive(Clone, Debug, Default)]
struct ChangeKeys {
    names: BTreeSet<(InodeId, NameBytes)>,
    inodes: BTreeSet<InodeId>,
    created: Option<InodeId>,
    revision: Option<Revision>,
}

impl Overlay {
    /// Predicts the result of a change at `time`, after all changes in the overlay.
    ///
    /// Returns `None` unless the change is sure to succeed, space permitting, and affects only
    /// delegated directories.
    pub fn predict(
        &self,
        tree: &mut dyn KnownTree,
        change: &Change<()>,
        time: FileTime,
    ) -> Option<Prediction> {
        let commit = CommitNumber(CommitNumber::FIRST_PROVISIONAL.0 + self.added_count);
        prediction::predict(self, tree, change, time, commit)
    }

    /// Shows the effects of the latest prediction, until `number` is confirmed or discarded.
    pub fn add(&mut self, number: ChangeNumber, prediction: &Prediction) {
        let keys = self.changes.entry(number).or_default();

        for (name, inode) in &prediction.names {
            keys.names.insert(name.clone());
            self.names.set(name.clone(), number, *inode);
        }
        for (id, inode) in &prediction.inodes {
            keys.inodes.insert(*id);
            self.inodes.set(*id, number, inode.clone());
        }

        keys.created = keys.created.or(prediction.created);
        keys.revision = prediction.revision().or(keys.revision);
        self.unstored.extend(prediction.created);
        self.added_count += 1;
    }

    /// Like [`Overlay::add`], for a change that was [folded](super::fold) into change `number`.
    pub fn fold(&mut self, number: ChangeNumber, prediction: &Prediction) {
        self.add(number, prediction);

        // A creation now takes place at the later time, which its directory will get too.
        for (directory, _) in &self.changes[&number].names {
            let entry = self.inodes.top_mut(directory).and_then(|top| top.found.entry.as_mut());
            if let Some(ListEntry::Directory(directory)) = entry {
                directory.changed = directory.changed.max(prediction.time);
                directory.attributes.modified = directory.changed;
            }
        }
    }

    /// Counts a name that a direct change has added to a directory, ahead of the changes in it.
    pub fn count_name(&mut self, directory: InodeId, kind: EntryKind, time: FileTime) {
        for inode in self.inodes.values_mut(&directory) {
            if let Some(ListEntry::Directory(directory)) = &mut inode.found.entry {
                directory.entries += 1;
                directory.subdirectories += u64::from(kind == EntryKind::Directory);
                directory.changed = directory.changed.next_change(time);
                directory.attributes.modified = directory.changed;
            }
        }
    }

    /// Removes a change that the cluster has applied. Returns the stored form of a commit.
    pub fn confirm(&mut self, number: ChangeNumber, result: &ChangeResult) -> Option<Confirmation> {
        let keys = self.changes.get(&number)?;

        // Changes of one directory may be confirmed out of order. Its state must not go back.
        for id in &keys.inodes {
            self.inodes.copy_down(id, number);
        }
        let revision = keys.revision;
        self.discard(number);

        let ChangeResult::Commit(committed) = result else { return None };
        let confirmation = Confirmation { provisional: revision?, file: committed.file.clone() };
        for inode in self.inodes.values_mut(&committed.file.inode) {
            if let Some(ListEntry::File(file)) = &mut inode.found.entry {
                confirmation.resolve(file);
            }
        }
        Some(confirmation)
    }

    /// Removes a change that will never be applied.
    ///
    /// Later changes of its directory still count its name. So predict nothing until they are gone.
    pub fn discard(&mut self, number: ChangeNumber) {
        let Some(keys) = self.changes.remove(&number) else { return };

        for name in &keys.names {
            self.names.remove(name, number);
        }
        for id in &keys.inodes {
            self.inodes.remove(id, number);
        }
        if let Some(id) = keys.created {
            self.unstored.remove(&id);
        }
    }

    /// Returns true if any change affects the inode, or a name in it.
    #[must_use]
    pub fn contains(&self, id: InodeId) -> bool {
        self.inodes.top(&id).is_some()
    }

    /// Returns true if the cluster may not know the inode yet.
    #[must_use]
    pub fn is_unstored(&self, id: InodeId) -> bool {
        self.unstored.contains(&id)
    }

    /// Returns the inode itself if the cluster knows it, or else its nearest such ancestor.
    #[must_use]
    pub fn stored_ancestor(&self, mut id: InodeId) -> InodeId {
        while let Some(parent) = self.parent_of(id).filter(|_| self.is_unstored(id)) {
            id = parent;
        }
        id
    }

    /// Returns the directory that has, or last had, the name of an inode in the overlay.
    #[must_use]
    pub fn parent_of(&self, id: InodeId) -> Option<InodeId> {
        self.inodes.top(&id).map(|inode| inode.parent)
    }

    /// Describes an inode, if any change affects it.
    #[must_use]
    pub fn find(&self, id: InodeId) -> Option<FoundEntry> {
        self.inodes.top(&id).map(|inode| inode.found.clone())
    }

    /// Looks up a single component, if the answer depends on any change.
    #[must_use]
    pub fn look_up(&self, directory: InodeId, name: &FileName) -> Option<FoundEntry> {
        match self.names.top(&(directory, name.into())) {
            Some(Some(id)) => self.find(*id),
            None if !self.has_all_names(directory) => self.changed_child(directory, name),
            _ => self.find(directory).map(|found| FoundEntry { entry: None, ..found }),
        }
    }

    /// Returns the changes to a directory's listing.
    ///
    /// Call this *before* asking for a page, which may lack a change that is confirmed meanwhile.
    #[must_use]
    pub fn listing(&self, directory: InodeId) -> ListingOverlay {
        let names = self.names.0.range((directory, NameBytes::default())..).map(|(key, _)| key);
        let own_names = names.take_while(|(id, _)| *id == directory);
        let entries = self.children(directory).filter_map(|found| found.entry.clone());

        ListingOverlay {
            changed_names: own_names.map(|(_, name)| name.clone()).collect(),
            entries: entries.map(|entry| (entry.text(), entry)).collect(),
            is_complete: self.has_all_names(directory),
        }
    }

    /// Returns true for a directory that is new or removed.
    fn has_all_names(&self, directory: InodeId) -> bool {
        self.is_unstored(directory)
            || self.inodes.top(&directory).is_some_and(|inode| inode.found.entry.is_none())
    }

    /// Finds an inode that has changed under a name that has not.
    fn changed_child(&self, directory: InodeId, name: &FileName) -> Option<FoundEntry> {
        let has_name = |found: &&FoundEntry| found.entry.as_ref().map(name_of) == Some(name);
        self.children(directory).find(has_name).cloned()
    }

    /// Returns the changed inodes that have a name in a directory.
    fn children(&self, directory: InodeId) -> impl Iterator<Item = &FoundEntry> {
        let inodes = self.inodes.0.iter().filter_map(|(id, layers)| Some((id, &layers.last()?.1)));

        inodes
            .filter(move |(id, inode)| inode.parent == directory && **id != directory)
            .filter(|(_, inode)| inode.is_linked())
            .map(|(_, inode)| &inode.found)
    }
}

/// The deferred changes to one directory's listing, at one moment.
#[derive(Clone, Debug, Default)]
pub struct ListingOverlay {
    /// The names that were added, replaced or removed.
    changed_names: BTreeSet<NameBytes>,
    /// The new and the changed entries, by their [texts](ListEntry::text).
    entries: BTreeMap<NameBytes, ListEntry>,
    is_complete: bool,
}

impl ListingOverlay {
    /// Returns true if the cluster has nothing to add. Merge an empty page then.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Applies the changes to the cluster's page after the text `after`, and cuts it at `limit`.
    ///
    /// The result can be empty although there is more. Continue after the cluster's page then.
    #[must_use]
    pub fn merge(&self, page: EntryPage, after: &NameBytes, limit: u32) -> EntryPage {
        if self.changed_names.is_empty() && self.entries.is_empty() {
            return page;
        }

        let last_text = page.entries.last().map_or_else(|| after.clone(), ListEntry::text);
        let is_on_page = |text: &NameBytes| text > after && (!page.more || *text <= last_text);

        let mut entries = BTreeMap::new();
        for entry in page.entries {
            if !self.changed_names.contains(&NameBytes::from(name_of(&entry))) {
                entries.insert(entry.text(), entry);
            }
        }
        for (text, entry) in self.entries.iter().filter(|(text, _)| is_on_page(text)) {
            entries.insert(text.clone(), entry.clone());
        }

        EntryPage {
            more: page.more || entries.len() > limit as usize,
            entries: entries.into_values().take(limit as usize).collect(),
            passed: page.passed,
        }
    }
}

fn name_of(entry: &ListEntry) -> &FileName {
    match entry {
        ListEntry::File(file) => &file.name,
        ListEntry::Directory(directory) => &directory.name,
    }
}

/// For each key, the values that successive changes have given it, oldest first.
#[derive(Clone, Debug)]
struct Layers<K, V>(BTreeMap<K, Vec<(ChangeNumber, V)>>);

impl<K, V> Default for Layers<K, V> {
    fn default() -> Self {
        Layers(BTreeMap::new())
    }
}

impl<K: Ord, V: Clone> Layers<K, V> {
    fn top(&self, key: &K) -> Option<&V> {
        self.0.get(key)?.last().map(|(_, value)| value)
    }

    fn top_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key)?.last_mut().map(|(_, value)| value)
    }

    fn values_mut(&mut self, key: &K) -> impl Iterator<Item = &mut V> {
        self.0.get_mut(key).into_iter().flatten().map(|(_, value)| value)
    }

    fn set(&mut self, key: K, number: ChangeNumber, value: V) {
        let layers = self.0.entry(key).or_default();
        layers.retain(|(other, _)| *other != number);
        layers.push((number, value));
    }

    /// Gives a change's value to the layer below it, if there is one.
    fn copy_down(&mut self, key: &K, number: ChangeNumber) {
        if let Some(layers) = self.0.get_mut(key)
            && let Some(index @ 1..) = layers.iter().position(|(other, _)| *other == number)
        {
            layers[index - 1].1 = layers[index].1.clone();
        }
    }

    fn remove(&mut self, key: &K, number: ChangeNumber) {
        let Some(layers) = self.0.get_mut(key) else { return };

        layers.retain(|(other, _)| *other != number);
        if layers.is_empty() {
            self.0.remove(key);
        }
    }
}
