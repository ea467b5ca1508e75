//! Decides which problems a chat should hear of, so that a flapping one does not flood it.
//!
//! An *alert* is a problem's kind with one of its subjects, as in `storage_nodes_degraded
//! storage-3`. So a second node that fails is news, and a growing count of chunks is not.

use crate::types::id::NodeName;
use crate::wire::metadata::{ClusterSummary, Health};
use crate::wire::problem::{Impact, Problem, ProblemKind};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An alert is forgotten once it has been absent for this long.
const FLAPPING_TIME: Duration = Duration::from_secs(10 * 60);
/// An alert that was resolved this often stays raised until it is forgotten.
const RESOLUTIONS_MAX: u8 = 2;

/// The alerts that are raised, and the recent history of the others.
#[derive(Debug, Default)]
pub struct Alerts(BTreeMap<String, AlertState>);

#[derive(Debug, Default)]
struct AlertState {
    is_raised: bool,
    resolutions: u8,
    /// When an observation last agreed with `is_raised`.
    confirmed_at: Duration,
    /// When the problem was last observed.
    seen_at: Duration,
}

impl Alerts {
    /// Continues with the alerts that an earlier leader has raised.
    #[must_use]
    pub fn resume(raised: &BTreeSet<String>, now: Duration) -> Alerts {
        let state =
            || AlertState { is_raised: true, resolutions: 0, confirmed_at: now, seen_at: now };
        Alerts(raised.iter().map(|alert| (alert.clone(), state())).collect())
    }

    /// Takes an observation, and returns the raised alerts.
    ///
    /// An alert is raised or resolved once the observations have disagreed with it for `delay`.
    pub fn observe(
        &mut self,
        present: &BTreeSet<String>,
        now: Duration,
        delay: Duration,
    ) -> BTreeSet<String> {
        for alert in present {
            let new = AlertState { confirmed_at: now, ..AlertState::default() };
            self.0.entry(alert.clone()).or_insert(new).seen_at = now;
        }

        for (alert, state) in &mut self.0 {
            let is_flapping = state.is_raised && state.resolutions >= RESOLUTIONS_MAX;
            let delay = if is_flapping { FLAPPING_TIME } else { delay };
            if present.contains(alert) == state.is_raised {
                state.confirmed_at = now;
            } else if now - state.confirmed_at >= delay {
                state.resolutions += u8::from(state.is_raised);
                state.is_raised = !state.is_raised;
                state.confirmed_at = now;
            }
        }

        self.0.retain(|_, state| state.is_raised || now - state.seen_at < FLAPPING_TIME);
        self.0.iter().filter(|(_, state)| state.is_raised).map(|(alert, _)| alert.clone()).collect()
    }
}

impl ClusterSummary {
    /// Returns the alerts of one of the summary's problems.
    #[must_use]
    pub fn alerts_of(&self, problem: &Problem) -> Vec<String> {
        let storage = |node| NodeName::storage(node).to_string();
        let metadata = |node| NodeName::metadata(node).to_string();
        let subjects: Vec<String> = match problem {
            _ if problem.kind().impact() == Impact::Unchecked => return Vec::new(),
            Problem::StorageNodesDegraded(_) => {
                self.degraded_storage().map(|node| storage(node.address.node)).collect()
            }
            Problem::MetadataNodesDegraded(_) => {
                self.degraded_members().map(|node| metadata(node.address.node)).collect()
            }
            Problem::HostDown(outage) => vec![outage.host.clone()],
            Problem::TargetLags(name, _) => vec![name.clone()],
            _ => problem.storage_nodes().iter().copied().map(storage).collect(),
        };

        let kind = problem.kind().name();
        if subjects.is_empty() {
            return vec![kind.to_owned()];
        }
        subjects.iter().map(|subject| format!("{kind} {subject}")).collect()
    }

    /// Returns true if the leader has not checked yet whether this alert's problem has ended.
    #[must_use]
    pub fn is_unchecked(&self, alert: &str) -> bool {
        self.storage_troubled.iter().any(|node| node.health == Health::Unknown)
            || (self.has(ProblemKind::CopiesUnchecked) && alert.starts_with("chunks_"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a problem once a second, and returns the seconds at which its alert changes.
    fn changes(mut alerts: Alerts, is_present: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut was_raised = !alerts.0.is_empty();
        let has_changed = |second: &u64| {
            let present = is_present(*second).then(|| "a".to_owned()).into_iter().collect();
            let now = Duration::from_secs(*second);
            let is_raised = !alerts.observe(&present, now, Duration::from_secs(10)).is_empty();
            std::mem::replace(&mut was_raised, is_raised) != is_raised
        };
        (0..7200).filter(has_changed).collect()
    }

    #[test]
    fn a_problem_is_raised_and_resolved_after_the_delay() {
        let twice = |second| (100..200).contains(&second) || (2000..2100).contains(&second);
        assert_eq!(changes(Alerts::default(), twice), [110, 209, 2010, 2109]);
        assert_eq!(changes(Alerts::default(), |second| second % 100 < 5), [0_u64; 0]);
    }

    #[test]
    fn a_problem_that_flaps_for_an_hour_causes_six_messages() {
        let flaps = |second| second < 3600 && second % 60 < 30;
        assert_eq!(changes(Alerts::default(), flaps), [10, 39, 69, 99, 129, 4169]);
    }

    #[test]
    fn a_new_leader_resolves_what_the_last_one_has_raised() {
        let resumed = Alerts::resume(&["a".to_owned()].into(), Duration::ZERO);
        assert_eq!(changes(resumed, |second| second < 50), [59]);
    }
}
