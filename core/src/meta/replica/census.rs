//! Reads groups of chunks for the leader's [`Census`](crate::survival::Census).

use super::coding::survey_group;
use super::group_facts::group_facts;
use crate::id::NodeId;
use crate::limit::REPAIR_PAGE_MAX;
use crate::meta::blob::group_index::groups_in_store;
use crate::meta::state::{BLOBS, GROUPS};
use crate::meta::table::{StateError, StateOverlay, StateReader};
use crate::repair::{FileStatus, GroupId};
use crate::survival::{CensusPage, CountedGroup, DiskLayout, PageRequest};
use crate::wire::metadata::CodingSurvey;

/// Returns the data groups whose record, or whose parity's record, `state` has written or deleted.
///
/// # Errors
/// Fails if a key is damaged.
pub fn changed_groups(state: &StateOverlay<'_>) -> Result<Vec<GroupId>, StateError> {
    let keys = GROUPS.changed_keys(state)?;
    Ok(keys.into_iter().map(|(blob, index)| (blob, index.data())).collect())
}

/// Counts these groups of data chunks. Groups that no longer exist are left out.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn count_groups(
    view: &dyn StateReader,
    ids: &[GroupId],
    layout: &DiskLayout,
) -> Result<Vec<CountedGroup>, StateError> {
    let mut counted_groups = Vec::new();
    for group in group_facts(view, ids)? {
        let blob = BLOBS.referred(view, group.blob)?;
        let stage = group.coding().map(|facts| facts.coding.stage);
        let is_visible = group.purpose == FileStatus::Visible;

        let mut survey = CodingSurvey::default();
        survey_group(&mut survey, &blob, group.group, stage, is_visible);
        counted_groups.push(CountedGroup::new(&group, survey, layout));
    }
    Ok(counted_groups)
}

/// Counts up to [`REPAIR_PAGE_MAX`] consecutive groups.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn census_page(
    view: &dyn StateReader,
    request: PageRequest,
    layout: &DiskLayout,
) -> Result<CensusPage, StateError> {
    let mut ids = GROUPS.range(request.first..).keys(view, REPAIR_PAGE_MAX + 1)?;
    let length = ids.partition_point(|(blob, _)| *blob <= request.last_blob).min(REPAIR_PAGE_MAX);
    let next = ids.get(length).copied();

    // A data group is read together with its parity.
    ids.truncate(length);
    ids.retain(|(_, index)| !index.is_parity());
    Ok(CensusPage { groups: count_groups(view, &ids, layout)?, next })
}

/// Returns true if replicas are recorded in this generation of a node's data directory.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn has_replicas(
    view: &dyn StateReader,
    node: NodeId,
    generation: u32,
) -> Result<bool, StateError> {
    Ok(!groups_in_store(view, node, generation, None, 1)?.is_empty())
}

/// Returns true if a change of the layout affects recorded replicas, so that a census is invalid.
///
/// Adding a disk or removing a drained one does not.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn invalidates_census(
    view: &dyn StateReader,
    before: &DiskLayout,
    after: &DiskLayout,
) -> Result<bool, StateError> {
    for (node, disk) in before.changed_in(after) {
        if has_replicas(view, node, disk.generation)? {
            return Ok(true);
        }
    }
    Ok(false)
}
