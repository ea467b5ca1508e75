//! Recomputes a stored census from all groups, for tests and the simulator.

use super::group::CountedGroup;
use super::update::{Sign, listing, spread_goal};
use super::{CensusView, survey};
use crate::cluster::query;
use crate::record::{CensusRecord, NodeCopies, StoreCensus};
use crate::state::{BLOBS, GROUPS, STORE_CENSUS, WEAK_GROUPS};
use crate::table::{StateError, StateReader};
use dfs_core::placement::survival::ChunkClass;
use dfs_core::types::id::{GroupIndex, NodeId};
use std::collections::BTreeMap;

/// Describes how the census differs from the groups. Returns `None` if it is right.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn find_census_error(state: &dyn StateReader) -> Result<Option<String>, StateError> {
    let record = CensusView::open(state)?.record;
    let stores = BTreeMap::from_iter(STORE_CENSUS.range(..).rows(state, usize::MAX)?);
    let domains_of = |holder: &NodeCopies| {
        stores.get(&(holder.node, holder.generation)).map(|store| store.domains)
    };

    for (&(id, generation), store) in &stores {
        let node = query::node(state, id)?.filter(|node| node.generation == generation);
        if node.is_some_and(|node| node.location.domains() != store.domains) {
            return Ok(Some(format!("the census has outdated domains for node {id}")));
        }
    }

    let goal = spread_goal(state)?;
    let CensusRecord { uncounted, counts_classes, .. } = record;
    let mut true_record = CensusRecord { uncounted, goal, counts_classes, ..Default::default() };
    let mut true_stores = BTreeMap::<(NodeId, u32), StoreCensus>::new();
    let mut ids = GROUPS.range(..).keys(state, usize::MAX)?;
    ids.retain(|id| !id.1.is_parity() && record.covers(*id));

    for id @ (number, index) in ids {
        let blob = BLOBS.get(state, number)?;
        if index == GroupIndex(0) {
            for (sum, amount) in survey::share_of(state, number, blob.as_ref())? {
                Sign::Add.apply_in(&mut true_record.coding, sum, amount);
            }
        }

        let Some(group) = CountedGroup::read(state, id, blob.as_ref())? else { continue };
        let classes = group.classes(domains_of);
        let listed_as = listing(state, id, &classes)?;
        true_record.groups += 1;
        if let Some(weakness) = listed_as {
            true_record.weak_groups[weakness as usize] += 1;
        }
        for class in classes {
            Sign::Add.apply_in(&mut true_record.chunks, ChunkClass { listed_as, ..class }, 1);
        }

        for (holders, is_parity) in [(group.data.holders(), false), (group.parity_holders(), true)]
        {
            for holder in holders {
                let store = true_stores.entry((holder.node, holder.generation)).or_default();
                store.domains = domains_of(holder).unwrap_or_default();
                store.groups += 1;

                let chunks =
                    if is_parity { &mut store.parity_chunks } else { &mut store.data_chunks };
                *chunks += u64::from(holder.held.count());
            }
        }
        for (holder, bytes) in group.held_bytes().filter(|_| counts_classes) {
            let store = true_stores.entry((holder.node, holder.generation)).or_default();
            store.class_bytes[group.disk_class() as usize] += bytes;
        }
    }

    let index = WEAK_GROUPS.range(..).keys(state, usize::MAX)?;
    let listed_count = index.iter().filter(|(_, id)| record.covers(*id)).count() as u64;
    Ok(if record != true_record {
        Some(format!("the census is {record:?} instead of {true_record:?}"))
    } else if stores != true_stores {
        Some(format!("the census has the stores {stores:?} instead of {true_stores:?}"))
    } else if listed_count != record.weak_groups.iter().sum::<u64>() {
        Some(format!("the census's index has surplus rows: {index:?}"))
    } else {
        None
    })
}
