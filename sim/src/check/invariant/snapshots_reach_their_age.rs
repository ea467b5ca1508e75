//! A schedule does not delete a snapshot early, whatever the wall clocks say.
//!
//! Ages are measured in the simulator's own time, which no fault changes.

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::model::SnapshotSchedule;
use dfs_core::types::id::{CommitNumber, InodeId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct SnapshotsReachTheirAge {
    /// The scheduled snapshots at the last check.
    snapshots: BTreeMap<CommitNumber, ScheduledSnapshot>,
    checked_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct ScheduledSnapshot {
    root: InodeId,
    schedule: SnapshotSchedule,
    /// The last check that did not see the snapshot. `None` if the first check saw it.
    taken_after: Option<Instant>,
    /// How long the schedule has to keep the snapshot.
    lifetime: Duration,
}

impl SnapshotsReachTheirAge {
    /// Returns the scheduled snapshots in `tables`.
    fn read(&self, tables: &StateTables) -> BTreeMap<CommitNumber, ScheduledSnapshot> {
        let mut snapshots = BTreeMap::new();
        for (&root, record) in &tables.roots {
            let schedule = record.schedule;
            let mut previous_time = None;

            for number in &record.snapshots {
                let Some(&time) = tables.scheduled_snapshots.get(number) else { continue };
                let lifetimes = schedule
                    .tiers()
                    .filter(|(tier, _)| {
                        previous_time.map(|time| tier.period(time)) != Some(tier.period(time))
                    })
                    .map(|(tier, count)| tier.length() * u32::from(count));
                let lifetime = lifetimes.max().unwrap_or_default();

                let known = self.snapshots.get(number);
                let taken_after = known.map_or(self.checked_at, |known| known.taken_after);
                snapshots
                    .insert(*number, ScheduledSnapshot { root, schedule, taken_after, lifetime });
                previous_time = Some(time);
            }
        }
        snapshots
    }

    /// Checks that each snapshot that is gone since the last check was old enough.
    fn check_tables(&mut self, tables: &StateTables) -> Result<u64, String> {
        let snapshots = self.read(tables);
        let old_snapshots = std::mem::replace(&mut self.snapshots, snapshots);
        self.checked_at = Some(Instant::now());

        for (number, old) in &old_snapshots {
            let schedule = tables.roots.get(&old.root).map(|record| record.schedule);
            if !self.snapshots.contains_key(number)
                && schedule == Some(old.schedule)
                && let Some(age) = old.taken_after.map(|time| time.elapsed())
                && age < old.lifetime
            {
                return Err(format!(
                    "snapshot {number} is gone after {age:?}, and its schedule is {}",
                    old.schedule
                ));
            }
        }

        Ok(old_snapshots.len() as u64)
    }
}

impl Invariant for SnapshotsReachTheirAge {
    const NAME: &'static str = "snapshots-reach-their-age";
    const STATEMENT: &'static str = "A schedule that keeps N periods keeps the first snapshot of \
                                     each period for N periods of real time.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        evidence.view.newest_state.as_ref().map_or(Ok(0), |state| self.check_tables(&state.tables))
    }
}
