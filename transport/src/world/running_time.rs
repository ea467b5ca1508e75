//! Running time: the time in which the own process could run. Deadlines for peers are measured in it.
//!
//! A process can be suspended, swapped out, or wait for a CPU. It then receives nothing, and its peers are not to blame.
//! While a [`Stopwatch`] exists, a task of the scope wakes up every [`TICK`]. The time by which this task is late is a
//! *standstill*. Stopwatches leave it out, so a standstill costs a deadline at most one tick.
//!
//! Running time is not for leases, caches or anything else that other machines time too.

use super::scope::Scope;
use crate::lock::Mutex;
use dfs_core::task::TaskName;
use futures_util::FutureExt;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// How often the process checks that it runs.
const TICK: Duration = Duration::from_millis(100);
/// A timer that is late by at most this time is not a sign of a standstill.
const LATENESS_MAX: Duration = Duration::from_millis(10);

/// The standstills of the process of one scope.
#[derive(Debug, Default)]
pub(super) struct Standstills(Mutex<Observations>);

#[derive(Debug, Default)]
struct Observations {
    stopwatches: usize,
    /// When the next tick is due. `None` while no task ticks.
    due: Option<Instant>,
    total: Duration,
    last_end: Option<Instant>,
}

impl Observations {
    /// Returns the length of all standstills until `now`. The caller may run before the late tick does.
    fn total(&mut self, now: Instant) -> Duration {
        if let Some(due) = self.due.filter(|due| now > *due + LATENESS_MAX) {
            self.total += now - due;
            (self.due, self.last_end) = (Some(now), Some(now));
        }
        self.total
    }
}

/// Measures the time since its start in which the own process could run.
#[derive(Debug)]
pub struct Stopwatch {
    scope: Scope,
    began: Instant,
    /// The length of all standstills before `began`.
    earlier: Duration,
}

/// The error of work that did not end in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the time is over")]
pub struct Expired;

impl Scope {
    /// Starts a stopwatch. Must be called inside a tokio runtime.
    #[must_use]
    pub fn stopwatch(&self) -> Stopwatch {
        let began = Instant::now();
        let (earlier, is_ticking) = {
            let mut seen = self.standstills().0.lock();
            let started = (seen.total(began), seen.due.is_some());
            seen.stopwatches += 1;
            seen.due.get_or_insert(began + TICK);
            started
        };
        if !is_ticking {
            self.spawn_transient(TaskName::StallDetector, Ticker(Some(self.standstills().clone())).run(began + TICK));
        }
        Stopwatch { scope: self.clone(), began, earlier }
    }

    /// Waits for `work` for at most `limit` of running time.
    ///
    /// # Errors
    /// [`Expired`] if the work has not ended by then.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Result<T, Expired> {
        let mut work = pin!(work);
        if let Some(done) = work.as_mut().now_or_never() {
            return Ok(done);
        }
        let stopwatch = self.stopwatch();
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = stopwatch.reach(limit) => Err(Expired),
        }
    }

    /// Returns the length of all standstills that stopwatches have seen.
    pub(crate) fn standstill(&self) -> Duration {
        self.standstills().0.lock().total(Instant::now())
    }

    /// Returns true if a stopwatch has seen a standstill that ended after `since`.
    pub(crate) fn stood_still_after(&self, since: Instant) -> bool {
        let mut seen = self.standstills().0.lock();
        seen.total(Instant::now());
        seen.last_end.is_some_and(|end| end > since)
    }
}

impl Stopwatch {
    /// Returns the running time since the start.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.now().saturating_duration_since(self.began)
    }

    /// Returns the time of the start plus the running time since then.
    #[must_use]
    pub fn now(&self) -> Instant {
        let now = Instant::now();
        now - self.standstill_until(now)
    }

    /// Returns how long the process has stood still since the start.
    #[must_use]
    pub fn standstill(&self) -> Duration {
        self.standstill_until(Instant::now())
    }

    /// Waits until the running time since the start is `time`.
    pub async fn reach(&self, time: Duration) {
        self.sleep_until(self.began + time).await;
    }

    /// Waits until [`Stopwatch::now`] is `end`.
    pub async fn sleep_until(&self, end: Instant) {
        while let Some(left) = end.checked_duration_since(self.now()).filter(|left| !left.is_zero()) {
            sleep(left).await;
        }
    }

    fn standstill_until(&self, now: Instant) -> Duration {
        self.scope.standstills().0.lock().total(now) - self.earlier
    }
}

impl Clone for Stopwatch {
    fn clone(&self) -> Stopwatch {
        self.scope.standstills().0.lock().stopwatches += 1;
        Stopwatch { scope: self.scope.clone(), ..*self }
    }
}

impl Drop for Stopwatch {
    fn drop(&mut self) {
        self.scope.standstills().0.lock().stopwatches -= 1;
    }
}

/// The task that ticks while there are stopwatches. `None` once it has ended.
struct Ticker(Option<Arc<Standstills>>);

impl Ticker {
    async fn run(mut self, first: Instant) {
        let mut due = Some(first);
        while let (Some(next), Some(standstills)) = (due, &self.0) {
            sleep_until(next).await;
            let (now, mut seen) = (Instant::now(), standstills.0.lock());
            seen.total(now);
            due = (seen.stopwatches > 0).then_some(now + TICK);
            seen.due = due;
        }
        self.0 = None;
    }
}

impl Drop for Ticker {
    /// If the scope is killed, the missing ticks are no standstill.
    fn drop(&mut self) {
        if let Some(standstills) = &self.0 {
            standstills.0.lock().due = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::World;
    use std::future::pending;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_standstill_costs_a_deadline_one_tick_at_most() {
        let (scope, began) = (World::production("test").scope, Instant::now());
        let waiting = scope.spawn_request({
            let scope = scope.clone();
            async move { scope.timeout(5 * SECOND, pending::<()>()).await }
        });
        sleep(SECOND).await;
        scope.pause();
        sleep(3600 * SECOND).await;
        scope.resume();
        assert_eq!(waiting.await, Ok(Err(Expired)));
        assert!((3605 * SECOND - TICK..=3605 * SECOND).contains(&began.elapsed()), "{:?}", began.elapsed());
        sleep(2 * TICK).await;
        assert_eq!(scope.task_count(), 0, "an idle process does not tick");
    }

    #[tokio::test(start_paused = true)]
    async fn time_goes_on_in_a_killed_scope() {
        let scope = World::production("test").scope;
        let stopwatch = scope.stopwatch();
        scope.kill();
        sleep(SECOND).await;
        assert_eq!(stopwatch.elapsed(), SECOND);
    }
}
