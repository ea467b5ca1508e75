//! A plain tree of names, which answers queries like a leader and derives invalidations by a diff.

use super::*;

#[derive(Clone, Debug, PartialEq)]
pub struct Place {
    pub directory: InodeId,
    pub name: &'static str,
}

#[derive(Clone, Debug)]
pub enum Operation {
    Create { place: Place, inode: InodeId, is_directory: bool },
    Touch(InodeId),
    Link(InodeId, Place),
    Remove(Place),
    Rename { from: Place, to: Place },
}

impl Operation {
    pub fn targets(&self) -> Vec<FileTarget> {
        let target = |place: &Place| path_target(place.directory, place.name);
        match self {
            Operation::Create { place, .. } | Operation::Remove(place) => vec![target(place)],
            Operation::Touch(inode) => vec![FileTarget::Inode(*inode)],
            Operation::Link(inode, place) => vec![FileTarget::Inode(*inode), target(place)],
            Operation::Rename { from, to } => vec![target(from), target(to)],
        }
    }
}

#[derive(Clone, Default)]
struct Inode {
    version: u64,
    places: Vec<Place>,
    /// Absent for a file.
    children: Option<BTreeMap<&'static str, InodeId>>,
}

#[derive(Clone)]
pub struct ReferenceTree(BTreeMap<InodeId, Inode>);

impl ReferenceTree {
    pub fn new() -> ReferenceTree {
        let root = Inode { children: Some(BTreeMap::new()), ..Inode::default() };
        ReferenceTree(BTreeMap::from([(InodeId::ROOT, root)]))
    }

    pub fn inodes(&self) -> Vec<InodeId> {
        self.0.keys().copied().collect()
    }

    pub fn directories(&self) -> Vec<InodeId> {
        self.0.keys().copied().filter(|id| self.children(*id).is_some()).collect()
    }

    pub fn path(&self, inode: InodeId) -> LeasePath {
        let ancestors = std::iter::successors(self.parent(inode), |id| self.parent(*id));
        LeasePath::new(inode, ancestors.collect())
    }

    /// Returns the tree after an operation, or `None` if it is refused.
    pub fn after(&self, operation: &Operation) -> Option<ReferenceTree> {
        let mut tree = self.clone();
        match operation {
            Operation::Create { place, inode, is_directory } => {
                let children = is_directory.then(BTreeMap::new);
                tree.0.insert(*inode, Inode { children, ..Inode::default() });
                tree.link(*inode, place)?;
            }
            Operation::Touch(inode) => _ = tree.touch(*inode)?,
            Operation::Link(inode, _) if self.children(*inode).is_some() => return None,
            Operation::Link(inode, place) => tree.link(*inode, place)?,
            Operation::Remove(place) => _ = tree.unlink(place)?,
            Operation::Rename { from, to } => {
                let inode = tree.unlink(from)?;
                if inode == to.directory || self.path(to.directory).ancestors.contains(&inode) {
                    return None;
                }
                tree.unlink(to);
                tree.link(inode, to)?;
            }
        }

        tree.0.retain(|id, inode| *id == InodeId::ROOT || !inode.places.is_empty());
        let mut places = tree.0.values().flat_map(|inode| &inode.places);
        let has_orphans = places.any(|place| !tree.0.contains_key(&place.directory));
        (!has_orphans).then_some(tree)
    }

    /// Returns what a cache of this tree must drop to agree with `next`.
    pub fn invalidations(&self, next: &ReferenceTree) -> BTreeSet<Invalidation> {
        let mut invalidations = BTreeSet::new();
        for (&id, inode) in &self.0 {
            let lease = self.lease_of(id);
            if next.0.get(&id).is_none_or(|new| new.version != inode.version) {
                invalidations.insert(Invalidation::Item { lease, item: CachedItem::Inode(id) });
            }
            if lease == id && (self.parent(id) != next.parent(id) || next.lease_of(id) != id) {
                invalidations.insert(Invalidation::Tree(id));
            }
            for text in
                NAMES.into_iter().filter(|text| self.child(id, text) != next.child(id, text))
            {
                invalidations
                    .insert(Invalidation::Item { lease, item: CachedItem::Name(id, text.into()) });
            }
        }
        invalidations
    }

    /// Describes an inode under a name.
    pub fn describe(&self, id: InodeId, text: &str) -> Option<FoundEntry> {
        let inode = self.0.get(&id)?;
        let entry = match inode.children {
            // The number of entries stands in for all attributes.
            Some(_) => directory_entry(id, text, self.parent(id).unwrap_or(id), inode.version),
            None => ListEntry::File(file_info(id, text, inode.version)),
        };

        // Like rights, this flag changes when an ancestor moves.
        let is_sealed = self.path(self.lease_of(id)).ancestors.len().is_multiple_of(2);
        Some(FoundEntry { is_sealed, ..found(Some(entry)) })
    }

    pub fn look_up(&self, directory: InodeId, text: &str) -> Option<FoundEntry> {
        match self.child(directory, text) {
            Some(inode) if self.children(inode).is_some() => self.describe(inode, text),
            file => {
                let entry = file.and_then(|inode| self.describe(inode, text)?.entry);
                Some(FoundEntry { entry, ..self.describe(directory, text)? })
            }
        }
    }

    pub fn list(&self, directory: InodeId, after: &NameBytes) -> Option<Vec<ListEntry>> {
        let children = self.children(directory)?.iter();
        let entries = children.filter_map(|(text, inode)| self.describe(*inode, text)?.entry);
        let mut entries: Vec<_> = entries.filter(|entry| entry.text() > *after).collect();
        entries.sort_by_key(ListEntry::text);
        Some(entries)
    }

    pub fn facts_for_query(&self, query: &LeaseQuery) -> Vec<LeaseFacts> {
        match query {
            LeaseQuery::Inode(inode) | LeaseQuery::Alone(inode) => {
                self.facts_for_item(&CachedItem::Inode(*inode))
            }
            LeaseQuery::Name { directory, name, listing } => {
                let mut facts = self.facts_for_item(&CachedItem::Name(*directory, name.into()));
                facts.extend(
                    listing
                        .iter()
                        .flat_map(|listing| self.page_facts(*directory, &listing.after, 2)),
                );
                facts
            }
            LeaseQuery::Page { directory, after, limit, .. } => {
                self.page_facts(*directory, after, *limit as usize)
            }
        }
    }

    pub fn facts_for_item(&self, item: &CachedItem) -> Vec<LeaseFacts> {
        match item {
            CachedItem::Name(directory, text) => self.facts(*directory, &[text.to_string()], None),
            CachedItem::Inode(id) | CachedItem::Lease(id) => match self.lease_of(*id) {
                lease if lease == *id => self.facts(lease, &[], None),
                lease => self.facts(lease, &[self.0[id].places[0].name.into()], None),
            },
        }
    }

    fn page_facts(&self, directory: InodeId, after: &NameBytes, limit: usize) -> Vec<LeaseFacts> {
        let entries = self.list(directory, after).unwrap_or_default();
        let through = (entries.len() > limit).then(|| entries[limit - 1].text());
        let texts: Vec<_> = entries.iter().take(limit).map(name_of).collect();
        self.facts(directory, &texts, Some(ListedRange { after: after.clone(), through }))
    }

    /// Returns the facts about some names under a lease, and about their inodes' own leases.
    fn facts(
        &self,
        lease: InodeId,
        texts: &[String],
        listed: Option<ListedRange>,
    ) -> Vec<LeaseFacts> {
        let Some(subject) = self.describe(lease, "subject") else { return Vec::new() };
        let mut facts = vec![LeaseFacts { subject, names: Vec::new(), listed }];

        for text in texts {
            let child = self.child(lease, text);
            facts[0].names.push(match child {
                None => LeasedName::Absent(name(text)),
                Some(id) if self.children(id).is_some() => LeasedName::Directory(name(text), id),
                Some(id) if self.lease_of(id) == id => LeasedName::Link(name(text), id),
                Some(id) => LeasedName::File(Box::new(file_info(id, text, self.0[&id].version))),
            });
            if let Some(id) = child.filter(|id| self.lease_of(*id) == *id) {
                facts.extend(self.facts(id, &[], None));
            }
        }
        facts
    }

    fn lease_of(&self, id: InodeId) -> InodeId {
        match self.0.get(&id) {
            Some(Inode { places, children: None, .. }) if places.len() == 1 => places[0].directory,
            _ => id,
        }
    }

    fn parent(&self, id: InodeId) -> Option<InodeId> {
        Some(self.0.get(&id)?.places.first()?.directory)
    }

    fn children(&self, id: InodeId) -> Option<&BTreeMap<&'static str, InodeId>> {
        self.0.get(&id)?.children.as_ref()
    }

    fn child(&self, directory: InodeId, text: &str) -> Option<InodeId> {
        self.children(directory)?.get(text).copied()
    }

    fn touch(&mut self, id: InodeId) -> Option<&mut Inode> {
        let inode = self.0.get_mut(&id)?;
        inode.version += 1;
        Some(inode)
    }

    fn link(&mut self, id: InodeId, place: &Place) -> Option<()> {
        self.touch(id)?.places.push(place.clone());
        let children = self.touch(place.directory)?.children.as_mut()?;
        children.insert(place.name, id).is_none().then_some(())
    }

    fn unlink(&mut self, place: &Place) -> Option<InodeId> {
        let id = self.touch(place.directory)?.children.as_mut()?.remove(place.name)?;
        self.touch(id)?.places.retain(|other| other != place);
        Some(id)
    }
}
