//! Finds the groups of chunks that may need repair, without reading all groups.
//!
//! Two tables have small keys and no values. `Transaction::put_group` and `delete_group` maintain them.
//!
//! - *placed on* has a key for each node with recorded copies of a group, even if the copies no longer count. The key
//!   contains the generation of the node's store (data directory). It finds the copies that are lost when a node dies or
//!   registers with another store.
//! - *repair needs* has a key for each group whose own record shows that it needs repair ([`RecordedNeed`]). An upload whose
//!   chunks are reported with all copies never gets such a key.

use super::error::StateError;
use super::group::GroupRecord;
use super::record::{FileRecord, NodeRecord, damaged, read};
use super::view::{Pairs, StateReader};
use super::{all_nodes, key};
use crate::id::NodeId;
use crate::limit::REPAIR_PAGE_MAX;
use crate::repair::{GroupId, GroupScan, RecordedNeed, ScanCursor, ScanRange};
use std::ops::{Bound, Range};

/// Returns the keys that a group has in both tables. `replication` is the number of copies that each chunk should have.
pub fn entries((file, index): GroupId, group: &GroupRecord, replication: u8) -> Vec<Vec<u8>> {
    let placed = group.holders().iter().map(|holder| key::placed_on(holder.node, holder.generation, file, index));
    placed.chain(need(group, replication).map(|need| key::repair_need(need, file, index))).collect()
}

/// Returns the repair that a group needs according to its record. Nodes that have died, restarted or registered with
/// another store are not considered.
fn need(group: &GroupRecord, replication: u8) -> Option<RecordedNeed> {
    let mut need = None;
    for slot in group.known().slots() {
        let holders = group.holders().iter().filter(|holder| holder.held.has(slot));
        let (copies, checked) = (holders.clone().count(), holders.filter(|holder| holder.verified.has(slot)).count());
        if copies < usize::from(replication) {
            return Some(RecordedNeed::Copies);
        }
        if checked > 0 && checked < copies || copies > usize::from(replication) {
            need = Some(RecordedNeed::Checks);
        }
    }
    need
}

/// Reads the next page of a scan: at most `limit` and at most [`REPAIR_PAGE_MAX`] groups. A group can occur more than
/// once. Also returns where the scan continues, or `None` at its end.
pub fn scan_groups(
    view: &dyn StateReader,
    scan: &GroupScan,
    limit: usize,
) -> Result<(Vec<GroupId>, Option<ScanCursor>), StateError> {
    let limit = limit.min(REPAIR_PAGE_MAX);
    let mut pairs = Pairs::new();
    for Range { start, end } in key_ranges(view, scan.range)? {
        let start = match &scan.after {
            Some(ScanCursor(after)) if *after >= end => continue,
            Some(ScanCursor(after)) if *after >= start => Bound::Excluded(&after[..]),
            _ => Bound::Included(&start[..]),
        };
        pairs.extend(view.scan(start, Bound::Excluded(&end), limit - pairs.len())?);
        if pairs.len() == limit {
            break;
        }
    }
    let next = pairs.last().filter(|_| pairs.len() == limit).map(|(last, _)| ScanCursor(last.clone()));
    let groups = pairs.iter().map(|(key, _)| Ok(parse(key).ok_or_else(|| damaged::<()>(key))?));
    Ok((groups.collect::<Result<_, StateError>>()?, next))
}

/// Returns the ranges of keys to scan, in key order.
fn key_ranges(view: &dyn StateReader, range: ScanRange) -> Result<Vec<Range<Vec<u8>>>, StateError> {
    Ok(match range {
        ScanRange::OnNode(node) => vec![key::placed_on_store(node, 0)..key::placed_on_end(node)],
        ScanRange::OnReplacedStores => {
            let replaced =
                |node: NodeRecord| key::placed_on_store(node.node, 0)..key::placed_on_store(node.node, node.generation);
            all_nodes(view)?.into_iter().filter(|node| node.generation > 0).map(replaced).collect()
        }
        ScanRange::Needing(need) => {
            let [table, kind] = key::repair_needs(need);
            vec![vec![table, kind]..vec![table, kind + 1]]
        }
        ScanRange::All => vec![vec![key::GROUP]..vec![key::GROUP + 1]],
    })
}

fn parse(own: &[u8]) -> Option<GroupId> {
    match *own.first()? {
        key::PLACED_ON => key::parse_placed_on(own).map(|(_, _, file, group)| (file, group)),
        key::REPAIR_NEED => key::parse_repair_need(own).map(|(_, file, group)| (file, group)),
        _ => key::parse_group(own),
    }
}

/// Returns the groups that have copies in the data directory of a node with this generation, ordered by id. Starts after
/// the group `after`, and returns at most `limit` and at most [`REPAIR_PAGE_MAX`] groups.
pub fn groups_in_store(
    view: &dyn StateReader,
    (node, generation): (NodeId, u32),
    after: Option<GroupId>,
    limit: usize,
) -> Result<Vec<GroupId>, StateError> {
    let after = after.map(|(file, group)| key::placed_on(node, generation, file, group));
    let start = key::placed_on_store(node, generation);
    let start = after.as_deref().map_or(Bound::Included(&start[..]), Bound::Excluded);
    let end = key::placed_on_store(node, generation.saturating_add(1));
    let pairs = view.scan(start, Bound::Excluded(&end), limit.min(REPAIR_PAGE_MAX))?;
    pairs.iter().map(|(key, _)| Ok(parse(key).ok_or_else(|| damaged::<()>(key))?)).collect()
}

/// Returns those of the groups that lack a key in one of the two tables. A correct state has none.
pub fn unindexed_groups(view: &dyn StateReader, groups: &[GroupId]) -> Result<Vec<GroupId>, StateError> {
    let mut unindexed = Vec::new();
    for place in groups {
        let Some(group) = read::<GroupRecord>(view, &key::group(place.0, place.1))? else { continue };
        let Some(file) = read::<FileRecord>(view, &key::file(place.0))? else { continue };
        for entry in entries(*place, &group, file.replication) {
            if view.get(&entry)?.is_none() {
                unindexed.push(*place);
                break;
            }
        }
    }
    Ok(unindexed)
}
