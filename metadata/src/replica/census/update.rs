//! Computes how the rows of the census change.

use super::group::{CountedGroup, counted_replication};
use super::{CensusChanges, survey};
use crate::blob::group_index::FIRST;
use crate::cluster::query;
use crate::record::{BlobRecord, CensusRecord, NodeCopies, StoreCensus};
use crate::state::{BLOBS, CENSUS, GROUPS, STORE_CENSUS, WEAK_GROUPS};
use crate::table::{Changes, Key, StateError, StateOverlay, StateReader};
use dfs_core::limit::CENSUS_PAGE_GROUPS;
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::location::Domains;
use dfs_core::placement::survival::{ChunkClass, SpreadGoal, Weakness};
use dfs_core::types::id::{BlobNumber, GroupId, GroupIndex, NodeId};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Whether something enters the sums or leaves them.
#[derive(Clone, Copy)]
pub enum Sign {
    Add,
    Subtract,
}

impl Sign {
    fn apply(self, sum: &mut u64, amount: u64) {
        *sum = match self {
            Sign::Add => sum.wrapping_add(amount),
            Sign::Subtract => sum.wrapping_sub(amount),
        };
    }

    /// Changes one of the sums in a map that contains no zeros.
    pub fn apply_in<K: Ord + Copy>(self, sums: &mut BTreeMap<K, u64>, key: K, amount: u64) {
        let sum = sums.entry(key).or_default();
        self.apply(sum, amount);
        if *sum == 0 {
            sums.remove(&key);
        }
    }
}

/// A store's record before and during an update.
struct CachedStore {
    old: StoreCensus,
    new: StoreCensus,
}

/// The pending changes to a census.
pub struct CensusUpdate<'v> {
    /// The metadata that the census describes after the update.
    state: &'v dyn StateReader,
    /// The rows of the census, without the changes in `record` and `stores`.
    rows: StateOverlay<'v>,
    old_record: Option<CensusRecord>,
    record: CensusRecord,
    /// The stores that were needed so far, by node and generation.
    stores: BTreeMap<(NodeId, u32), CachedStore>,
}

impl<'v> CensusUpdate<'v> {
    /// Starts an update of the census. If there is none, a recount begins.
    pub fn open(state: &'v StateOverlay<'_>) -> Result<CensusUpdate<'v>, StateError> {
        let old_record = CENSUS.get(state, ())?;
        let mut update = CensusUpdate {
            state,
            rows: StateOverlay::new(state),
            record: old_record.clone().unwrap_or_default(),
            old_record,
            stores: BTreeMap::new(),
        };
        update.rows.level = state.level;

        if update.old_record.is_none() {
            update.restart()?;
        }
        Ok(update)
    }

    /// Returns true if a recount has yet to read its first page.
    pub fn has_restarted(&self) -> bool {
        self.record.uncounted == Some(FIRST)
    }

    /// Forgets all counts. The index stays, and the recount corrects it group by group.
    fn restart(&mut self) -> Result<(), StateError> {
        for node in query::all_nodes(self.state)? {
            for generation in 0..=node.generation {
                STORE_CENSUS.delete(&mut self.rows, (node.node, generation));
            }
        }

        let goal = spread_goal(self.state)?;
        let counts_classes = self.record.counts_classes || has_both_classes(self.state)?;
        self.record =
            CensusRecord { uncounted: Some(FIRST), goal, counts_classes, ..Default::default() };
        self.stores.clear();
        Ok(())
    }

    /// Accounts for the changes since the state `before`, which the census has described so far.
    pub(super) fn follow(
        &mut self,
        before: &dyn StateReader,
        changes: CensusChanges,
    ) -> Result<(), StateError> {
        for node in changes.nodes {
            self.follow_node(before, node)?;
        }

        let mut blobs = changes.blobs.clone();
        blobs.extend(changes.groups.iter().map(|(blob, _)| *blob));
        for number in blobs {
            let old_blob = BLOBS.get(before, number)?;
            let new_blob = BLOBS.get(self.state, number)?;

            // A change of the blob can change the counts of groups whose records stay the same.
            let data_groups = (number, GroupIndex(0))..(number, GroupIndex(0).parity());
            let mut ids: BTreeSet<GroupId> =
                changes.groups.range(data_groups.clone()).copied().collect();
            if let Some((old, new)) = old_blob.as_ref().zip(new_blob.as_ref()) {
                let counts_classes = self.record.counts_classes;
                if counted_replication(Some(old)) != counted_replication(Some(new))
                    || (counts_classes && old.class() != new.class())
                {
                    ids.extend(GROUPS.range(data_groups).keys(self.state, usize::MAX)?);
                } else if counts_classes && old.length() != new.length() {
                    let last_group = old.groups().max(new.groups()).saturating_sub(1);
                    ids.insert((number, GroupIndex(last_group)));
                }
            }

            let mut affects_coding = changes.blobs.contains(&number);
            for id in ids {
                let old_group = CountedGroup::read(before, id, old_blob.as_ref())?;
                let new_group = CountedGroup::read(self.state, id, new_blob.as_ref())?;
                affects_coding |= old_group.as_ref().and_then(|group| group.data.coding)
                    != new_group.as_ref().and_then(|group| group.data.coding);
                self.replace_group(id, old_group.as_ref(), new_group.as_ref())?;
            }

            // A blob's share is counted together with its first group.
            if affects_coding && self.record.covers((number, GroupIndex(0))) {
                self.count_blob(Sign::Subtract, before, number, old_blob.as_ref())?;
                self.count_blob(Sign::Add, self.state, number, new_blob.as_ref())?;
            }
        }
        Ok(())
    }

    /// Adapts the goal to a changed node, and starts a recount if its replicas have moved with it.
    ///
    /// The first disk of a second class starts a recount too.
    fn follow_node(&mut self, before: &dyn StateReader, id: NodeId) -> Result<(), StateError> {
        let Some(node) = query::node(self.state, id)? else { return Ok(()) };
        let is_unchanged = query::node(before, id)?.is_some_and(|old| {
            old.location == node.location
                && old.mode.stays() == node.mode.stays()
                && old.class == node.class
        });
        if is_unchanged {
            return Ok(());
        }

        let store = STORE_CENSUS.get(&self.rows, (id, node.generation))?;
        let has_moved = store.is_some_and(|store| store.domains != node.location.domains());
        if has_moved || (!self.record.counts_classes && has_both_classes(self.state)?) {
            return self.restart();
        }
        self.record.goal = spread_goal(self.state)?;
        Ok(())
    }

    /// Counts the next page of a recount, if one is running.
    pub fn count_page(&mut self) -> Result<(), StateError> {
        let Some(first) = self.record.uncounted else { return Ok(()) };
        let mut ids = GROUPS.range(first..).keys(self.state, CENSUS_PAGE_GROUPS + 1)?;
        self.record.uncounted = if ids.len() > CENSUS_PAGE_GROUPS { ids.pop() } else { None };

        for id @ (number, index) in ids.into_iter().filter(|(_, index)| !index.is_parity()) {
            let blob = BLOBS.get(self.state, number)?;
            if index == GroupIndex(0) {
                self.count_blob(Sign::Add, self.state, number, blob.as_ref())?;
            }

            let Some(group) = CountedGroup::read(self.state, id, blob.as_ref())? else { continue };
            let classes = self.classify(&group)?;
            let old_listing = listing(&self.rows, id, &classes)?;
            let new_listing = self.choose_listing(&classes);
            self.count_group(Sign::Add, &group, &classes, new_listing)?;
            self.relist(id, old_listing, new_listing);
        }
        Ok(())
    }

    /// Replaces a group in the sums and the index. Ahead of a recount, it only leaves the index.
    fn replace_group(
        &mut self,
        id: GroupId,
        old_group: Option<&CountedGroup>,
        new_group: Option<&CountedGroup>,
    ) -> Result<(), StateError> {
        let is_counted = self.record.covers(id);

        let mut old_listing = None;
        if let Some(group) = old_group {
            let classes = self.classify(group)?;
            old_listing = listing(&self.rows, id, &classes)?;
            if is_counted {
                self.count_group(Sign::Subtract, group, &classes, old_listing)?;
            }
        }

        let mut new_listing = None;
        if is_counted && let Some(group) = new_group {
            let classes = self.classify(group)?;
            new_listing = self.choose_listing(&classes);
            self.count_group(Sign::Add, group, &classes, new_listing)?;
        }

        self.relist(id, old_listing, new_listing);
        Ok(())
    }

    fn classify(&mut self, group: &CountedGroup) -> Result<Vec<ChunkClass>, StateError> {
        for holder in group.data.holders().iter().chain(group.parity_holders()) {
            self.store(holder)?;
        }

        Ok(group.classes(|holder| {
            self.stores.get(&(holder.node, holder.generation)).map(|store| store.new.domains)
        }))
    }

    /// Decides whether the index lists a group with these chunks, and where.
    fn choose_listing(&self, classes: &[ChunkClass]) -> Option<Weakness> {
        let weakness = possible_weakness(classes)?;
        let is_weak = weakness != Weakness::Misplaced
            || classes.iter().any(|class| !class.meets(&self.record.goal));
        is_weak.then_some(weakness)
    }

    fn relist(&mut self, id: GroupId, old: Option<Weakness>, new: Option<Weakness>) {
        if old == new {
            return;
        }

        if let Some(weakness) = old {
            WEAK_GROUPS.delete(&mut self.rows, (weakness, id));
        }
        if let Some(weakness) = new {
            WEAK_GROUPS.put(&mut self.rows, (weakness, id), &());
        }
    }

    fn count_group(
        &mut self,
        sign: Sign,
        group: &CountedGroup,
        classes: &[ChunkClass],
        listed_as: Option<Weakness>,
    ) -> Result<(), StateError> {
        sign.apply(&mut self.record.groups, 1);
        if let Some(weakness) = listed_as {
            sign.apply(&mut self.record.weak_groups[weakness as usize], 1);
        }
        for class in classes {
            sign.apply_in(&mut self.record.chunks, ChunkClass { listed_as, ..*class }, 1);
        }

        for holder in group.data.holders() {
            let store = self.store(holder)?;
            sign.apply(&mut store.groups, 1);
            sign.apply(&mut store.data_chunks, holder.held.count().into());
        }
        for holder in group.parity_holders() {
            let store = self.store(holder)?;
            sign.apply(&mut store.groups, 1);
            sign.apply(&mut store.parity_chunks, holder.held.count().into());
        }

        if self.record.counts_classes {
            let class = group.disk_class() as usize;
            for (holder, bytes) in group.held_bytes() {
                sign.apply(&mut self.store(holder)?.class_bytes[class], bytes);
            }
        }
        Ok(())
    }

    fn count_blob(
        &mut self,
        sign: Sign,
        view: &dyn StateReader,
        number: BlobNumber,
        blob: Option<&BlobRecord>,
    ) -> Result<(), StateError> {
        for (sum, amount) in survey::share_of(view, number, blob)? {
            sign.apply_in(&mut self.record.coding, sum, amount);
        }
        Ok(())
    }

    /// Returns the record of a holder's store. A new one gets the present domains of its node.
    fn store(&mut self, holder: &NodeCopies) -> Result<&mut StoreCensus, StateError> {
        let entry = match self.stores.entry((holder.node, holder.generation)) {
            Entry::Occupied(entry) => return Ok(&mut entry.into_mut().new),
            Entry::Vacant(entry) => entry,
        };

        let store = if let Some(store) = STORE_CENSUS.get(&self.rows, *entry.key())? {
            store
        } else {
            let node = query::node(self.state, holder.node)?;
            let domains = node.map_or_default(|node| node.location.domains());
            StoreCensus { domains, ..StoreCensus::default() }
        };
        Ok(&mut entry.insert(CachedStore { old: store, new: store }).new)
    }

    /// Returns the rows that have changed.
    pub fn into_changes(mut self) -> Changes {
        for (key, store) in self.stores.iter().filter(|(_, store)| store.new != store.old) {
            match store.new.groups {
                0 => STORE_CENSUS.delete(&mut self.rows, *key),
                _ => STORE_CENSUS.put(&mut self.rows, *key, &store.new),
            }
        }

        if self.old_record.as_ref() != Some(&self.record) {
            CENSUS.put(&mut self.rows, (), &self.record);
        }
        self.rows.into_changes()
    }
}

/// Returns where the index in `rows` lists a group whose chunks have these classes, if it does.
pub fn listing(
    rows: &dyn StateReader,
    id: GroupId,
    classes: &[ChunkClass],
) -> Result<Option<Weakness>, StateError> {
    let Some(weakness) = possible_weakness(classes) else { return Ok(None) };
    Ok(WEAK_GROUPS.contains(rows, (weakness, id))?.then_some(weakness))
}

fn possible_weakness(classes: &[ChunkClass]) -> Option<Weakness> {
    classes.iter().map(|class| class.possible_weakness()).min()
}

/// Returns true if the staying disks have both classes.
fn has_both_classes(state: &dyn StateReader) -> Result<bool, StateError> {
    let staying_nodes = query::all_nodes(state)?.into_iter().filter(|node| node.mode.stays());
    Ok(DiskClass::are_mixed(staying_nodes.map(|node| node.class)))
}

/// Computes the spread that the staying disks allow.
pub fn spread_goal(state: &dyn StateReader) -> Result<SpreadGoal, StateError> {
    let staying_nodes = query::all_nodes(state)?.into_iter().filter(|node| node.mode.stays());
    let disks: Vec<Domains> = staying_nodes.map(|node| node.location.domains()).collect();
    Ok(SpreadGoal::of(&disks))
}

impl Key for Weakness {
    fn write(&self, key: &mut Vec<u8>) {
        (*self as u64).write(key);
    }

    fn read(key: &mut &[u8]) -> Option<Weakness> {
        Weakness::ALL.get(usize::try_from(u64::read(key)?).ok()?).copied()
    }
}
