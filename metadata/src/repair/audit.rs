//! The rules of the audit, the leader's slow scan of all groups of chunks.
//!
//! Repair finds its work through indexes. The audit is its safety net: it finds missing index
//! entries, which are bugs, and passes the groups that need repair to the backlog.

use super::{GroupFacts, GroupNeeds, KnownNodes, assess};
use crate::repair::scan::ScanPace;
use dfs_core::limit::{AUDIT_PAUSE_MS, REPAIR_PAGE_MAX};
use std::time::Duration;

/// The pace of the audit. Its cost per second does not depend on the size of the cluster.
pub const AUDIT_PACE: ScanPace = ScanPace {
    page_pause: Duration::from_millis(AUDIT_PAUSE_MS),
    pass_pause: Some(Duration::from_millis(AUDIT_PAUSE_MS)),
    stored_items_min: REPAIR_PAGE_MAX as u64,
};

/// Returns the needs of an audited group, if they are a reason to add it to the backlog.
///
/// Unverified replicas alone are no reason. A restart ends all of a node's verifications, so each
/// restart would make it read every chunk that was ever repaired or moved. Scrubbing checks these
/// replicas, and repair verifies them before it deletes another replica of their chunk.
#[must_use]
pub fn assess_audited(group: &GroupFacts, nodes: &KnownNodes) -> Option<GroupNeeds> {
    let needs = assess(group, nodes);
    let may_delete_replicas = group.coding().is_some()
        || group.chunks.iter().any(|chunk| group.has_surplus(chunk, nodes));

    let unverified = needs.unverified && may_delete_replicas;
    GroupNeeds { unverified, ..needs }.is_needy().then_some(needs)
}
