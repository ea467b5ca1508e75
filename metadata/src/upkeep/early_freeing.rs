//! Frees deleted files early when storage nodes need their space. See docs/internals/namespace.md.
//!
//! The leader chooses the oldest items that make enough space, and a log entry purges them. Items
//! whose bytes would stay on the disks, or are only on disks with enough space, remain in the trash.

use crate::cluster::{event, query};
use crate::inode::excess_trash;
use crate::inode::trash::{self, RemovalGrace};
use crate::record::{Retention, TrashKey, VersionLayout};
use crate::state::{GROUPS, RECLAIMABLE, SHARES, TRASH, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::deleted;
use dfs_core::limit::FREED_VERSIONS_PER_ENTRY_MAX;
use dfs_core::model::{Decision, Event, Purged};
use dfs_core::placement::space_need::SpaceNeed;
use dfs_core::types::id::{BlobNumber, GroupIndex};
use dfs_core::types::time::ClusterTime;

/// Maximum number of a file's blobs that are read to estimate its disk space.
const SUMMED_BLOBS_MAX: usize = 256;

/// The result of one step of the leader's search for trash to free early.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EarlyFreeing {
    /// The items to free, oldest first.
    pub items: Vec<TrashKey>,
    /// Where the next step starts. Absent if the search has ended.
    pub next: Option<TrashKey>,
}

/// Chooses items for `need` among one batch of the trash, from `start` or from the oldest item.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn plan_early_freeing(
    view: &dyn StateReader,
    now: ClusterTime,
    need: &SpaceNeed,
    start: Option<TrashKey>,
) -> Result<EarlyFreeing, StateError> {
    let counters = query::counters(view)?;
    let grace = RemovalGrace::read(view, now)?;
    let mut plan = EarlyFreeing::default();
    let mut missing_bytes = need.bytes.min(counters.trash.reclaimable_bytes);
    if missing_bytes == 0 {
        return Ok(plan);
    }

    // Subtract the items that go within a minute anyway. Wait if too many are due to add them up.
    for retention in [Retention::Expired, Retention::Purged] {
        let keys = trash::keys_from(view, trash::oldest_key(&counters, retention))?;
        if keys.get(FREED_VERSIONS_PER_ENTRY_MAX - 1).is_some_and(|last| grace.is_over(*last)) {
            return Ok(EarlyFreeing { next: start, ..plan });
        }
        for key in keys {
            missing_bytes = missing_bytes.saturating_sub(gained_bytes(view, key, need)?);
        }
    }

    let first = start.unwrap_or(trash::oldest_key(&counters, Retention::Grace));
    for key in trash::keys_from(view, first)? {
        if missing_bytes == 0 || !grace.protected_for(key).is_zero() {
            plan.next = None;
            break;
        }

        let bytes = gained_bytes(view, key, need)?;
        if bytes > 0 {
            plan.items.push(key);
            missing_bytes = missing_bytes.saturating_sub(bytes);
        }
        plan.next = Some(TrashKey { number: key.number + 1, ..key });
    }

    // Come back to the chosen items, in case the log entry does not free all of them.
    plan.next = plan.items.first().copied().or(plan.next);
    Ok(plan)
}

/// Estimates the disk space that freeing an item contributes to `need`, in bytes.
///
/// In doubt the result is too high, so that too little goes. The next step makes up for that.
fn gained_bytes(
    view: &dyn StateReader,
    key: TrashKey,
    need: &SpaceNeed,
) -> Result<u64, StateError> {
    let item = TRASH.referred(view, key)?;
    let Some(version) = excess_trash::version_of(view, key, &item)? else { return Ok(0) };

    let blobs = if let VersionLayout::Whole(blob) = version.layout {
        vec![blob]
    } else {
        let key = |blob| (version.created, BlobNumber(blob));
        let shares = SHARES.range(key(0)..=key(u64::MAX)).keys(view, SUMMED_BLOBS_MAX)?;
        shares.into_iter().map(|(_, blob)| blob).collect()
    };

    let mut bytes = 0_u64;
    for &blob in &blobs {
        // A blob with several groups is spread over many disks. Check only where the others are.
        if let Some(blob_bytes) = RECLAIMABLE.get(view, blob)?
            && let Some(group) = GROUPS.get(view, (blob, GroupIndex(0)))?
            && (group.holders().iter().any(|holder| need.nodes.contains(&holder.node))
                || GROUPS.contains(view, (blob, GroupIndex(1)))?)
        {
            bytes = bytes.saturating_add(blob_bytes);
        }
    }
    Ok(if bytes > 0 && blobs.len() == SUMMED_BLOBS_MAX { u64::MAX } else { bytes })
}

/// Records whether the trash is at risk. Returns true if that has changed.
pub fn set_risk(tx: &mut Transaction<'_>, is_at_risk: bool) -> Result<bool, StateError> {
    let was_at_risk = std::mem::replace(&mut tx.counters.trash.is_at_risk, is_at_risk);
    if is_at_risk && !was_at_risk {
        event::add(tx, tx.request.received, Decision::TrashAtRisk)?;
    }
    Ok(is_at_risk != was_at_risk)
}

/// Purges the items that the leader chose, and reports them.
///
/// Skips the items that have left the trash since, or that have expired anyway.
pub fn purge(tx: &mut Transaction<'_>, items: &[TrashKey]) -> Result<(), MetadataError> {
    let grace = RemovalGrace::read(&tx.state, tx.counters.time)?;
    let mut purged = Purged::default();
    let mut budget = FREED_VERSIONS_PER_ENTRY_MAX;

    for &key in items {
        // Only an item with the full grace period can be old enough and not have expired.
        let may_go = grace.protected_for(key).is_zero() && !grace.is_over(key);
        if budget > 0 && may_go && TRASH.contains(&tx.state, key)? {
            deleted::purge_item(tx, key, &mut purged, &mut budget)?;
        }
    }

    if let Purged { files: files @ 1.., bytes, .. } = purged {
        let decision = Decision::TrashFreedEarly { files, bytes };
        let event = Event { at: tx.request.received, decision };
        let number = event::add_daily(tx, tx.counters.trash.freed_early_event, &event)?;
        tx.counters.trash.freed_early_event = Some(number);
        tx.counters.trash.freed_early_at = Some(tx.counters.time);
    }
    Ok(())
}
