//! Finds the groups of chunks that may need repair, without reading all groups.
//!
//! It uses two index tables, which have small keys and no values. `Transaction::put_group` and
//! `delete_group` maintain them.
//!
//! - *placed on* has a key for each node with recorded replicas of a group, even if the replicas no
//!   longer count. The key contains the generation of the node's store (data directory). It finds
//!   the replicas that are lost when a node dies or registers with another store.
//! - *repair needs* has a key for each group whose own record shows that it needs repair
//!   ([`RecordedNeed`]). An upload whose chunks are reported with all replicas never gets such a
//!   key.

use crate::cluster::query;
use crate::record::{GroupRecord, NodeRecord};
use crate::repair::{GroupScan, RecordedNeed, ScanRange};
use crate::state::{BLOBS, GROUPS, PLACED_ON, REPAIR_NEEDS, Transaction};
use crate::table::{Key, MetadataError, Record, StateError, StateOverlay, StateReader, Table};
use dfs_core::limit::REPAIR_PAGE_MAX;
use dfs_core::placement::erasure::{Coding, CodingStage};
use dfs_core::types::id::{BlobNumber, GroupId, GroupIndex, NodeId};
use dfs_core::wire::metadata::ScanCursor;
use std::ops::RangeInclusive;

/// The lowest possible group id.
pub const FIRST: GroupId = (BlobNumber(0), GroupIndex(0));
/// The highest possible group id.
pub const LAST: GroupId = (BlobNumber(u64::MAX), GroupIndex(u32::MAX));

/// The keys that a group has in the two index tables.
pub struct GroupEntries {
    /// Its keys in `PLACED_ON`: the node, the generation of its store, and the group.
    placed: Vec<(NodeId, u32, GroupId)>,
    /// Its key in `REPAIR_NEEDS`, if it needs repair.
    need: Option<(RecordedNeed, GroupId)>,
}

impl GroupEntries {
    /// Computes a group's index keys. A group without a record has none.
    ///
    /// `replication` is the number of replicas that each chunk should have.
    pub fn of(id: GroupId, group: Option<&GroupRecord>, replication: u8) -> GroupEntries {
        let holders = group.into_iter().flat_map(GroupRecord::holders);
        GroupEntries {
            placed: holders.map(|holder| (holder.node, holder.generation, id)).collect(),
            need: group.and_then(|group| need(id.1, group, replication)).map(|need| (need, id)),
        }
    }

    /// Replaces these keys with the `new` ones, writing only the differences.
    pub fn replace_by(&self, new: &GroupEntries, state: &mut StateOverlay<'_>) {
        replace_keys(PLACED_ON, &self.placed, &new.placed, state);
        replace_keys(REPAIR_NEEDS, self.need.as_slice(), new.need.as_slice(), state);
    }

    /// Returns true if the index tables contain all these keys.
    fn are_stored(&self, view: &dyn StateReader) -> Result<bool, StateError> {
        for key in &self.placed {
            if PLACED_ON.get(view, *key)?.is_none() {
                return Ok(false);
            }
        }

        match self.need {
            Some(key) => Ok(REPAIR_NEEDS.get(view, key)?.is_some()),
            None => Ok(true),
        }
    }
}

fn replace_keys<K: Key + Copy + PartialEq>(
    table: Table<K, ()>,
    old: &[K],
    new: &[K],
    state: &mut StateOverlay<'_>,
) {
    for key in old.iter().filter(|key| !new.contains(key)) {
        table.delete(state, *key);
    }
    for key in new.iter().filter(|key| !old.contains(key)) {
        table.put(state, *key, &());
    }
}

impl Key for RecordedNeed {
    fn write(&self, key: &mut Vec<u8>) {
        // There are only two variants, so one boolean encodes them.
        (*self == RecordedNeed::Checks).write(key);
    }

    fn read(key: &mut &[u8]) -> Option<RecordedNeed> {
        Some(if bool::read(key)? { RecordedNeed::Checks } else { RecordedNeed::Copies })
    }
}

/// Returns the repair that a group needs according to its own record.
///
/// `Copies` means that a chunk lacks replicas. `Checks` means that replicas are surplus or only
/// partly verified, or that an erasure coding conversion is in progress.
///
/// It does not consider whether nodes have died, restarted or registered with another store.
fn need(index: GroupIndex, group: &GroupRecord, replication: u8) -> Option<RecordedNeed> {
    let is_converting = group.coding.is_some_and(|coding| coding.stage != CodingStage::Coded);
    // During a conversion, the data group's index entry also stands for its parity group.
    if is_converting && index.is_parity() {
        return None;
    }

    let replication = group.coding.map_or(replication, |coding| coding.copies(index, replication));
    // Keep a group in the index while it converts to or from erasure coding, so that the leader
    // advances it.
    let mut need = is_converting.then_some(RecordedNeed::Checks);

    for slot in group.known().slots() {
        let holders = group.holders().iter().filter(|holder| holder.held.has(slot));
        let replicas = holders.clone().count();
        let verified_replicas = holders.filter(|holder| holder.verified.has(slot)).count();
        if replicas < usize::from(replication) {
            return Some(RecordedNeed::Copies);
        }

        let is_partly_verified = verified_replicas > 0 && verified_replicas < replicas;
        let has_surplus = replicas > usize::from(replication);
        if is_partly_verified || has_surplus {
            need = Some(RecordedNeed::Checks);
        }
    }

    need
}

/// Returns the next page of chunk groups for repair to check, and a cursor unless the scan ended.
///
/// A page has at most `limit` and at most [`REPAIR_PAGE_MAX`] groups. A group can occur more than
/// once.
pub fn scan_groups(
    view: &dyn StateReader,
    scan: &GroupScan,
    limit: usize,
) -> Result<(Vec<GroupId>, Option<ScanCursor>), StateError> {
    let page = GroupPage { view, after: scan.after.as_ref(), limit: limit.min(REPAIR_PAGE_MAX) };

    // `PLACED_ON` is keyed by (node, store generation, group), and `REPAIR_NEEDS` by (need, group).
    match scan.range {
        ScanRange::OnNode(node) => {
            page.read(PLACED_ON, [(node, 0, FIRST)..=(node, u32::MAX, LAST)], |key| key.2)
        }
        ScanRange::OnReplacedStores => {
            let earlier_generations = |node: NodeRecord| {
                Some((node.node, 0, FIRST)..=(node.node, node.generation.checked_sub(1)?, LAST))
            };
            page.read(
                PLACED_ON,
                query::all_nodes(view)?.into_iter().filter_map(earlier_generations),
                |key| key.2,
            )
        }
        ScanRange::Needing(need) => {
            page.read(REPAIR_NEEDS, [(need, FIRST)..=(need, LAST)], |key| key.1)
        }
        ScanRange::All => page.read(GROUPS, [FIRST..=LAST], |key| key),
    }
}

/// Where a page of a scan begins, and how long it is.
struct GroupPage<'s> {
    view: &'s dyn StateReader,
    after: Option<&'s ScanCursor>,
    limit: usize,
}

impl GroupPage<'_> {
    /// Reads a page from `ranges`, which must be in key order. `group_of` maps keys to groups.
    fn read<K: Key, V: Record>(
        self,
        table: Table<K, V>,
        ranges: impl IntoIterator<Item = RangeInclusive<K>>,
        group_of: fn(K) -> GroupId,
    ) -> Result<(Vec<GroupId>, Option<ScanCursor>), StateError> {
        let mut keys = Vec::new();
        for range in ranges {
            let range = table.range(range).after(self.after.map(|cursor| &cursor.0[..]));
            keys.extend(range.keys(self.view, self.limit - keys.len())?);
            if keys.len() == self.limit {
                break;
            }
        }

        let next = match keys.last() {
            Some(last) if keys.len() == self.limit => Some(ScanCursor(table.encode(last))),
            _ => None,
        };
        Ok((keys.into_iter().map(group_of).collect(), next))
    }
}

/// Returns the groups that have replicas in one generation of a node's store, ordered by id.
///
/// Starts after the group `after`, and returns at most `limit` and at most [`REPAIR_PAGE_MAX`]
/// groups.
pub fn groups_in_store(
    view: &dyn StateReader,
    node: NodeId,
    generation: u32,
    after: Option<GroupId>,
    limit: usize,
) -> Result<Vec<GroupId>, StateError> {
    let key = |group| (node, generation, group);
    let keys = PLACED_ON
        .range(key(FIRST)..=key(LAST))
        .after_key(after.map(key))
        .keys(view, limit.min(REPAIR_PAGE_MAX))?;
    Ok(keys.into_iter().map(|(.., group)| group).collect())
}

/// Returns the `groups` that are missing from an index table. A correct state has none.
pub fn unindexed_groups(
    view: &dyn StateReader,
    groups: &[GroupId],
) -> Result<Vec<GroupId>, StateError> {
    let mut unindexed = Vec::new();
    for id in groups {
        let Some(group) = GROUPS.get(view, *id)? else { continue };
        let Some(blob) = BLOBS.get(view, id.0)? else { continue };
        if !GroupEntries::of(*id, Some(&group), blob.copies()).are_stored(view)? {
            unindexed.push(*id);
        }
    }
    Ok(unindexed)
}

impl Transaction<'_> {
    /// Writes a group's record, and updates the index tables.
    ///
    /// Every write of a group must update them. `replication` is the number of replicas that each
    /// chunk of the blob should have.
    pub fn put_group(
        &mut self,
        number: BlobNumber,
        index: GroupIndex,
        group: &GroupRecord,
        replication: u8,
    ) -> Result<(), MetadataError> {
        self.index_group((number, index), Some(group), replication, replication)?;
        self.put(GROUPS, (number, index), group);
        Ok(())
    }

    /// Deletes the records and the index entries of a group and of its parity group.
    ///
    /// All deletions of groups go through this function.
    /// `replication` is the number of replicas that each chunk of the blob should have.
    pub fn delete_group(
        &mut self,
        number: BlobNumber,
        index: GroupIndex,
        replication: u8,
    ) -> Result<(), MetadataError> {
        if !index.is_parity()
            && self.get(GROUPS, (number, index))?.is_some_and(|group| group.coding.is_some())
        {
            self.delete_group(number, index.parity(), replication)?;
        }

        self.index_group((number, index), None, replication, replication)?;
        self.delete(GROUPS, (number, index));
        Ok(())
    }

    /// Sets the erasure coding state in the records of a data group and its parity group.
    ///
    /// Starting a conversion (`Building` or `Leaving`) marks all replicas as unverified. The
    /// conversion will delete redundant data, so the replicas that remain must be checked again
    /// first.
    pub fn set_coding(
        &mut self,
        (number, index): GroupId,
        coding: Coding,
        replication: u8,
    ) -> Result<(), MetadataError> {
        for index in [index.data(), index.parity()] {
            let mut group = GROUPS.referred(&self.state, (number, index))?;
            let old_stage = group.coding.replace(coding).map(|old| old.stage);
            if old_stage != Some(coding.stage) && coding.stage != CodingStage::Coded {
                group.mark_all_unverified();
            }
            self.put_group(number, index, &group, replication)?;
        }
        Ok(())
    }

    /// Updates the index tables and the counters before a group's record changes to `group`.
    ///
    /// `group` is `None` for a deletion.
    pub fn index_group(
        &mut self,
        id: GroupId,
        group: Option<&GroupRecord>,
        old_replication: u8,
        new_replication: u8,
    ) -> Result<(), MetadataError> {
        let old_group = self.get(GROUPS, id)?;
        let old_entries = GroupEntries::of(id, old_group.as_ref(), old_replication);
        let new_entries = GroupEntries::of(id, group, new_replication);
        old_entries.replace_by(&new_entries, &mut self.state);

        // A data group and its parity group store the same coding state, so count only the former.
        if !id.1.is_parity() {
            self.counters.coding.replace(
                old_group.as_ref().and_then(|record| record.coding),
                group.and_then(|record| record.coding),
            );
        }

        let chunk_count =
            |group: Option<&GroupRecord>| group.map_or(0, |group| u64::from(group.known().count()));
        self.counters.chunks = (self.counters.chunks + chunk_count(group))
            .saturating_sub(chunk_count(old_group.as_ref()));
        Ok(())
    }
}
