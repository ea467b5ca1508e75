//! Chooses the process that runs each mirror, its *runner*. See docs/internals/mirrors.md.
//!
//! The other processes with the mirror's keys are *standbys*. One takes over if the runner is
//! silent, or keeps failing. All times are read from the leader's monotonic clock.

use crate::limit::{MIRROR_REPORT_INTERVAL_MS, MIRROR_SILENCE_MS};
use crate::types::id::InodeId;
use crate::wire::metadata::{MirrorActivity, ReportMirror, RunnerClaim};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A runner loses its target after this long without a report.
const SILENCE: Duration = Duration::from_millis(MIRROR_SILENCE_MS);
/// A standby is not chosen after this long without a report.
const STANDBY_SILENCE: Duration = Duration::from_millis(2 * MIRROR_REPORT_INTERVAL_MS);
/// How long the first failing runner keeps its target. Standbys learn its error meanwhile.
const TURN_MIN: Duration = Duration::from_secs(5);
/// The turn doubles up to this time while all runners fail.
const TURN_MAX: Duration = Duration::from_secs(300);
/// Maximum number of standbys that are tracked for one target.
const STANDBYS_MAX: usize = 16;

/// The runners and standbys of all targets.
#[derive(Debug, Default)]
pub struct RunnerTable(BTreeMap<InodeId, TargetRunners>);

#[derive(Debug)]
struct TargetRunners {
    runner: RunnerReport,
    /// The standby that has waited longest comes first.
    standbys: VecDeque<RunnerReport>,
    failing_since: Option<Duration>,
    /// How long the runner may fail before it yields.
    turn: Duration,
}

#[derive(Debug)]
struct RunnerReport {
    activity: MirrorActivity,
    received_at: Duration,
}

impl RunnerTable {
    /// Returns the last report of a target's runner, unless it is silent.
    #[must_use]
    pub fn activity(&self, now: Duration, root: InodeId) -> Option<&MirrorActivity> {
        let runner = &self.0.get(&root)?.runner;
        (now < runner.received_at + SILENCE).then_some(&runner.activity)
    }

    /// Records a report, and applies its claim.
    pub fn handle_report(&mut self, now: Duration, report: ReportMirror) {
        let ReportMirror { root, mut activity, claim } = report;
        activity.clean();
        self.0.retain(|_, target| now < target.runner.received_at + SILENCE);

        let is_runner = self.activity(now, root).is_some_and(|last| last.runner == activity.runner);
        let report = RunnerReport { activity, received_at: now };
        match (claim, self.0.get_mut(&root)) {
            (RunnerClaim::Release, _) if is_runner => drop(self.0.remove(&root)),
            (RunnerClaim::Release, _) => {}
            (RunnerClaim::IfFree, Some(target)) if is_runner => target.handle_runner(report),
            (RunnerClaim::IfFree, Some(target)) => target.handle_standby(report),
            (RunnerClaim::IfFree | RunnerClaim::TakeOver, _) => {
                self.0.insert(root, TargetRunners::new(report));
            }
        }
    }
}

impl TargetRunners {
    fn new(runner: RunnerReport) -> TargetRunners {
        TargetRunners { runner, standbys: VecDeque::new(), failing_since: None, turn: TURN_MIN }
    }

    fn handle_standby(&mut self, report: RunnerReport) {
        let id = report.activity.runner;
        if let Some(last) = self.standbys.iter_mut().find(|last| last.activity.runner == id) {
            *last = report;
        } else if self.standbys.len() < STANDBYS_MAX {
            self.standbys.push_back(report);
        }
    }

    fn handle_runner(&mut self, report: RunnerReport) {
        let now = report.received_at;
        self.runner = report;
        self.standbys.retain(|standby| now < standby.received_at + STANDBY_SILENCE);

        if self.runner.activity.failure.is_none() {
            self.failing_since = None;
            self.turn = TURN_MIN;
            return;
        }

        // Yield only between two tries, so that a long one can finish.
        let turn_end = *self.failing_since.get_or_insert(now) + self.turn;
        if now >= turn_end
            && self.runner.activity.work.is_none()
            && let Some(mut successor) = self.standbys.pop_front()
        {
            successor.activity.failure = self.runner.activity.failure.take();
            self.runner = successor;
            self.failing_since = None;
            self.turn = (2 * self.turn).min(TURN_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::metadata::{MirrorFailure, MirrorWork};

    /// Lets three processes report for a minute, and returns the successive runners.
    fn runners_when(failing: &[u64], work: Option<MirrorWork>) -> Vec<u64> {
        let root = InodeId::ROOT;
        let mut table = RunnerTable::default();
        let mut runners = Vec::new();

        for now in (0..60).map(Duration::from_secs) {
            for runner in 1..=3 {
                let failure = failing
                    .contains(&runner)
                    .then(|| MirrorFailure { message: "expired".into(), advice: String::new() });
                let activity = MirrorActivity { runner, host: String::new(), work, failure };
                table.handle_report(
                    now,
                    ReportMirror { root, activity, claim: RunnerClaim::IfFree },
                );

                let activity = table.activity(now, root).unwrap();
                assert!(activity.failure.is_some() || !failing.contains(&activity.runner));
                runners.push(activity.runner);
            }
        }

        runners.dedup();
        runners
    }

    #[test]
    fn failing_runners_yield_until_one_works() {
        assert_eq!(runners_when(&[], None), [1]);
        assert_eq!(runners_when(&[1, 2], None), [1, 2, 3]);
    }

    #[test]
    fn runners_that_all_fail_take_ever_longer_turns() {
        assert_eq!(runners_when(&[1, 2, 3], None), [1, 2, 3, 1]);
    }

    #[test]
    fn a_running_try_is_not_interrupted() {
        assert_eq!(runners_when(&[1], Some(MirrorWork::default())), [1]);
    }
}
