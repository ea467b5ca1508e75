//! Shows which actors of a supervision tree are running, and how they failed.

use dfs_core::types::time::whole_milliseconds;
use dfs_core::wire::metadata::{ActorFailure, ActorInfo};
use dfs_transport::lock::Mutex;
use dfs_transport::world::Scope;
use tokio::time::Instant;

/// The maximum length of a stored failure reason, in bytes. Longer reasons are cut.
const REASON_BYTES_MAX: usize = 200;

/// The status of all actors of a supervision tree. The supervisor updates it, and any thread can
/// read it.
#[derive(Debug, Default)]
pub struct TreeStatus(Mutex<Vec<ActorStatus>>);

#[derive(Debug)]
struct ActorStatus {
    name: String,
    running: bool,
    /// The number of restarts because this actor failed. Restarts because of other actors do not
    /// count.
    restarts: u64,
    last_failure: Option<RecordedFailure>,
}

#[derive(Debug)]
struct RecordedFailure {
    at: Instant,
    reason: String,
}

impl TreeStatus {
    /// Returns the status of each actor, and of each background task that restarted after a panic.
    #[must_use]
    pub fn actors_and_tasks(&self, scope: &Scope) -> Vec<ActorInfo> {
        let tasks =
            scope.task_statistics().restarts.into_iter().map(|(task, restarts)| ActorInfo {
                name: task.to_string(),
                running: true,
                restarts: restarts.count,
                last_failure: Some(ActorFailure {
                    ago_ms: whole_milliseconds(restarts.failed_at.elapsed()),
                    reason: shortened(&restarts.last_failure.to_string()),
                }),
            });

        self.actors().into_iter().chain(tasks).collect()
    }

    /// Returns the status of each actor, in the order in which the actors start.
    #[must_use]
    pub fn actors(&self) -> Vec<ActorInfo> {
        let failure = |RecordedFailure { at, reason }: &RecordedFailure| ActorFailure {
            ago_ms: whole_milliseconds(at.elapsed()),
            reason: reason.clone(),
        };
        let info = |actor: &ActorStatus| ActorInfo {
            name: actor.name.clone(),
            running: actor.running,
            restarts: actor.restarts,
            last_failure: actor.last_failure.as_ref().map(failure),
        };

        self.0.lock().iter().map(info).collect()
    }

    /// Returns the total number of restarts in the tree.
    ///
    /// Restarts that only follow from another actor's failure do not count.
    #[must_use]
    pub fn restarts(&self) -> u64 {
        self.0.lock().iter().map(|actor| actor.restarts).sum()
    }

    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Records a new actor, which is not running yet.
    pub(super) fn added(&self, name: &str) {
        self.0.lock().push(ActorStatus {
            name: name.to_owned(),
            running: false,
            restarts: 0,
            last_failure: None,
        });
    }

    pub(super) fn removed(&self, index: usize) {
        self.0.lock().remove(index);
    }

    pub(super) fn started(&self, index: usize) {
        self.0.lock()[index].running = true;
    }

    pub(super) fn stopped(&self, index: usize) {
        self.0.lock()[index].running = false;
    }

    pub(super) fn failed(&self, index: usize, reason: &str, at: Instant) {
        let reason = shortened(reason);
        let actor = &mut self.0.lock()[index];
        actor.running = false;
        actor.last_failure = Some(RecordedFailure { at, reason });
    }

    pub(super) fn restarted(&self, index: usize) {
        self.0.lock()[index].restarts += 1;
    }
}

/// Returns the first line of `reason`, cut to [`REASON_BYTES_MAX`].
fn shortened(reason: &str) -> String {
    let line = reason.lines().next().unwrap_or_default();
    line[..line.floor_char_boundary(REASON_BYTES_MAX)].to_owned()
}
