//! Takes and deletes scheduled snapshots.
//!
//! A snapshot is due in each new period of the shortest tier, by the wall clock. Half a period must
//! also have passed in cluster time. A snapshot is deleted only when it is old enough in cluster
//! time, so a wrong clock can only add snapshots.

use super::{catalog, checkpoint, root};
use crate::cluster::query;
use crate::inode::{fence, past, usage};
use crate::record::RootRecord;
use crate::state::{ROOTS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::kept_root;
use dfs_core::limit::{SCHEDULED_SNAPSHOTS_MAX, SNAPSHOTS_MAX};
use dfs_core::model::{
    SetSnapshotSchedule, SnapshotAuthor, SnapshotEvent, SnapshotInfo, SnapshotRefusal,
};
use dfs_core::types::id::InodeId;
use dfs_core::types::time::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A schedule is reported as late once its next snapshot is overdue by this long.
const LATE_AFTER: Duration = Duration::from_secs(10 * 60);
/// How long an unused directory stays prepared for snapshots, after its last hard link check.
const UNUSED_ROOT_KEPT: Duration = Duration::from_secs(10 * 60);
/// The number of nested roots that the end of a mirror round attends to.
const NESTED_RUNS_MAX: usize = 16;

/// Takes a root's snapshot if one is due, and deletes the snapshots that the schedule has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSchedule {
    /// The root whose schedule runs.
    pub root: InodeId,
}

/// Replaces the schedule of a directory.
pub fn set(tx: &mut Transaction<'_>, request: &SetSnapshotSchedule) -> Result<(), MetadataError> {
    let schedule = request.schedule;
    let snapshot_count: u32 = schedule.tiers().map(|(_, count)| u32::from(count)).sum();
    if snapshot_count > SCHEDULED_SNAPSHOTS_MAX {
        return Err(SnapshotRefusal::ScheduleTooLong.into());
    }

    let (root, mut record) = root::ready(tx, &request.directory)?;
    let had_schedule = record.schedule.tiers().next().is_some();
    // A new schedule takes its first snapshot at once, and its lateness is measured from now.
    if !had_schedule {
        record.scheduled_at = None;
        record.since = tx.counters.time;
    }
    tx.put(ROOTS, root, &RootRecord { schedule, ..record });

    catalog::record_event(tx, root, SnapshotEvent::Scheduled(schedule))?;
    Ok(root::release_if_unused(tx, root)?)
}

/// Takes a directory's scheduled snapshot if one is due, and deletes the expired ones.
///
/// Also deletes a mirror's expired checkpoints, and turns a snapshot root that has been unused for
/// too long back into an ordinary directory.
pub fn run(
    tx: &mut Transaction<'_>,
    &RunSchedule { root }: &RunSchedule,
) -> Result<(), MetadataError> {
    let Some(mut record) = tx.get(ROOTS, root)? else { return Ok(()) };
    let now = tx.counters.time;
    let wall_time = tx.request.received;

    if is_due(&record, now, wall_time) && !is_paused(&tx.state, root)? {
        let mut name_time = wall_time;
        // If the name is taken, the clock has gone back. Use the next free second.
        while catalog::find(&tx.state, root, &SnapshotInfo::name_at(name_time))?.is_some() {
            name_time.0 += 1000;
        }

        record.scheduled_at = Some(wall_time);
        record.since = now;
        catalog::take(
            tx,
            root,
            &mut record,
            SnapshotInfo::name_at(name_time),
            SnapshotAuthor::Schedule,
        )?;
    }

    for info in expired(&tx.state, &record, now)? {
        catalog::delete(tx, &info)?;
    }
    for info in checkpoint::expired(&tx.state, root, now)? {
        catalog::delete(tx, &info)?;
    }

    if now.since(record.since) >= UNUSED_ROOT_KEPT {
        root::release_if_unused(tx, root)?;
    }
    Ok(())
}

/// Runs the due schedules below a mirror target, and releases the unused roots there.
///
/// Both wait while a round is open. Roots beyond [`NESTED_RUNS_MAX`] wait for the leader's next
/// check, or for the end of the next round.
pub fn run_below(tx: &mut Transaction<'_>, target: InodeId) -> Result<(), MetadataError> {
    if usage::of_tree(&tx.state, target)?.marked == 0 {
        return Ok(());
    }

    let mut roots = ROOTS.range(..).scan();
    let mut run_count = 0;
    while run_count < NESTED_RUNS_MAX
        && let Some((root, record)) = roots.next(&tx.state)?
    {
        let is_unused = root::is_unused(&tx.state, root, &record)?;
        let needs_snapshot =
            is_due(&record, tx.counters.time, tx.request.received) && !is_paused(&tx.state, root)?;
        let has_work = is_unused || needs_snapshot;
        if !has_work || root == target || !past::find_roots(&tx.state, root)?.contains(&target) {
            continue;
        }

        if is_unused {
            root::release_if_unused(tx, root)?;
        } else {
            run(tx, &RunSchedule { root })?;
        }
        run_count += 1;
    }
    Ok(())
}

/// Returns a [`RunSchedule`] for each root that has work due.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn due_schedules(
    view: &dyn StateReader,
    now: ClusterTime,
    wall_time: WallTime,
) -> Result<Vec<RunSchedule>, StateError> {
    let mut roots = ROOTS.range(..).scan();
    let mut commands = Vec::new();

    while let Some((root, record)) = roots.next(view)? {
        let is_abandoned =
            now.since(record.since) >= UNUSED_ROOT_KEPT && root::is_unused(view, root, &record)?;
        let has_expired_snapshots = !expired(view, &record, now)?.is_empty()
            || !checkpoint::expired(view, root, now)?.is_empty();
        let needs_snapshot = is_due(&record, now, wall_time) && !is_paused(view, root)?;
        if is_abandoned || needs_snapshot || has_expired_snapshots {
            commands.push(RunSchedule { root });
        }
    }
    Ok(commands)
}

/// Returns the number of directories whose schedules have missed a snapshot.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn late_schedules(view: &dyn StateReader) -> Result<u64, StateError> {
    let now = query::time(view)?;
    let mut roots = ROOTS.range(..).scan();
    let mut late_count = 0;

    while let Some((root, record)) = roots.next(view)? {
        if let Some((shortest_tier, _)) = record.schedule.tiers().next()
            && now.since(record.since) > shortest_tier.length() + LATE_AFTER
            && !is_paused(view, root)?
        {
            late_count += 1;
        }
    }
    Ok(late_count)
}

/// Returns true if a mirror keeps a directory's schedule from taking snapshots.
///
/// During a round, a snapshot could show half of it. If a round has deleted the directory, empty
/// snapshots would push out those for which it is kept.
fn is_paused(view: &dyn StateReader, root: InodeId) -> Result<bool, StateError> {
    if fence::is_incomplete(view, root)? {
        return Ok(true);
    }

    Ok(usage::of_tree(view, root)?.files == 0 && kept_root::is_kept(view, root)?)
}

/// Returns true if a directory's schedule should take a snapshot now.
///
/// A snapshot is due once per period of the most frequent tier, such as each hour. Half a period
/// must also have passed in cluster time, in case the wall clock jumps.
fn is_due(record: &RootRecord, now: ClusterTime, wall_time: WallTime) -> bool {
    let Some((shortest_tier, _)) = record.schedule.tiers().next() else { return false };

    let is_new_period = |last_time| {
        shortest_tier.period(last_time) != shortest_tier.period(wall_time)
            && now.since(record.since) >= shortest_tier.length() / 2
    };
    record.snapshots.len() < SNAPSHOTS_MAX && record.scheduled_at.is_none_or(is_new_period)
}

/// Returns the scheduled snapshots that the schedule no longer keeps, except held ones.
fn expired(
    view: &dyn StateReader,
    record: &RootRecord,
    now: ClusterTime,
) -> Result<Vec<SnapshotInfo>, StateError> {
    // Without a schedule, nothing expires.
    let mut snapshots = if record.schedule.tiers().next().is_some() {
        catalog::all(view, record)?
    } else {
        Vec::new()
    };
    snapshots.retain(|info| info.author == SnapshotAuthor::Schedule);

    let times: Vec<_> = snapshots.iter().map(|info| info.time).collect();
    let is_old_enough = |index: &usize| {
        now.since(snapshots[*index].taken_at) >= record.schedule.lifetime(&times, *index)
    };
    let expired_indexes = record.schedule.expired(&times);
    Ok(expired_indexes
        .into_iter()
        .filter(is_old_enough)
        .map(|index| snapshots[index].clone())
        .filter(|info| !info.is_held)
        .collect())
}
