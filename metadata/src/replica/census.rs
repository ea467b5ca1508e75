//! The census: exact counts of all chunks by the failures that they survive. See
//! docs/internals/repair.md.
//!
//! It has three tables: the sums (`CENSUS`), the replicas and failure domains of each store
//! (`STORE_CENSUS`), and an index of the groups that are weaker than they could be (`WEAK_GROUPS`).
//!
//! No command updates them. After each log entry, [`settle`] subtracts the changed groups as they
//! were, and adds them as they are. A *recount* reads all groups, a page per log entry. It is needed
//! only after a disk with replicas has moved to another failure domain, and once when the cluster
//! gets its second class of disks.
//!
//! Deliberately absent: the health of nodes, and who refers to a blob. The census counts uploads
//! and the trash too, so it can claim too little, but never too much.

mod check;
mod group;
mod query;
mod survey;
mod update;

pub use check::find_census_error;
pub use query::{CensusView, CountedStore, CountedStores};

use crate::state::{BLOBS, CENSUS, CLUSTER, GROUPS, NODES, RECLAIMABLE, Transaction};
use crate::table::{MetadataError, StateError, StateOverlay};
use dfs_core::types::id::{BlobNumber, GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use update::CensusUpdate;

/// Counts the next page of groups, if the census is not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceCensus;

/// The keys of the changed rows on which the census depends.
struct CensusChanges {
    /// Data groups. Each also stands for its parity group.
    groups: BTreeSet<GroupId>,
    blobs: BTreeSet<BlobNumber>,
    nodes: BTreeSet<NodeId>,
}

impl CensusChanges {
    /// Collects the keys that `state` has written or deleted.
    fn of(state: &StateOverlay<'_>) -> Result<CensusChanges, StateError> {
        let groups = GROUPS.changed_keys(state)?.into_iter();
        let blobs = BLOBS.changed_keys(state)?.into_iter();

        Ok(CensusChanges {
            groups: groups.map(|(blob, index)| (blob, index.data())).collect(),
            blobs: blobs.chain(RECLAIMABLE.changed_keys(state)?).collect(),
            nodes: NODES.changed_keys(state)?.into_iter().collect(),
        })
    }

    fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.blobs.is_empty() && self.nodes.is_empty()
    }
}

/// Brings the census up to date with a transaction. Call it once, after all other changes.
pub fn settle(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    let changes = CensusChanges::of(&tx.state)?;
    let is_new = CLUSTER.is_changed_in(&tx.state) && !CENSUS.contains(&tx.state, ())?;
    if changes.is_empty() && !is_new {
        return Ok(());
    }

    let mut update = CensusUpdate::open(&tx.state)?;
    update.follow(tx.state.base(), changes)?;
    // Begin a recount at once, so that a small cluster is never without a census.
    if update.has_restarted() {
        update.count_page()?;
    }

    let rows = update.into_changes();
    tx.state.extend(rows);
    Ok(())
}

/// Executes [`AdvanceCensus`].
pub fn advance(tx: &mut Transaction<'_>, _: &AdvanceCensus) -> Result<(), MetadataError> {
    let mut update = CensusUpdate::open(&tx.state)?;
    update.count_page()?;

    let rows = update.into_changes();
    tx.state.extend(rows);
    Ok(())
}
