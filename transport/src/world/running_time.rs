//! Running time: the time during which this process could run. Timeouts for peers use it.
//!
//! A process can be suspended, swapped out, or starved of CPU. It then receives nothing, which must
//! not count against its peers. While a [`Stopwatch`] exists, a task of the scope wakes up every
//! [`TICK`]. The time by which this task is late counts as a *suspension*. Stopwatches exclude it,
//! so a suspension uses up at most one tick of a timeout.
//!
//! Do not use running time for leases, caches or other periods that another machine also measures.

use super::scope::Scope;
use crate::lock::Mutex;
use dfs_core::types::task::TaskName;
use futures_util::FutureExt;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// How often the process checks whether it was suspended.
const TICK: Duration = Duration::from_millis(100);
/// A timer tick may be this late before the process counts as having been suspended.
const LATENESS_MAX: Duration = Duration::from_millis(10);

/// Tracks the periods during which a scope's tasks could not run, for example for lack of CPU.
#[derive(Debug, Default)]
pub(super) struct Suspensions(Mutex<Observations>);

#[derive(Debug, Default)]
struct Observations {
    /// The number of existing stopwatches. The ticker stops when it reaches zero.
    stopwatches: usize,
    /// When the next tick is due. `None` while no task ticks.
    due: Option<Instant>,
    /// The total time for which the process was suspended.
    total: Duration,
    /// When the process last resumed after a suspension.
    last_end: Option<Instant>,
}

impl Observations {
    /// Returns the total time for which this process was suspended, as of `now`.
    ///
    /// If the periodic timer tick is overdue, its delay is first added as a new suspension. Every
    /// reader checks this, because after a suspension it may run before the timer task does.
    fn update(&mut self, now: Instant) -> Duration {
        if let Some(due) = self.due
            && now > due + LATENESS_MAX
        {
            self.total += now - due;
            self.due = Some(now);
            self.last_end = Some(now);
        }

        self.total
    }
}

/// Measures elapsed time, excluding periods during which this process was suspended.
#[derive(Debug)]
pub struct Stopwatch {
    scope: Scope,
    started_at: Instant,
    /// The total time for which the process was suspended before `started_at`.
    suspended_before_start: Duration,
}

/// The error of work that timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timed out")]
pub struct Expired;

impl Scope {
    /// Starts a stopwatch that does not count time during which this process is suspended.
    ///
    /// Must be called inside a tokio runtime.
    #[must_use]
    pub fn stopwatch(&self) -> Stopwatch {
        let started_at = Instant::now();
        let first_tick = started_at + TICK;

        let mut observations = self.suspensions().0.lock();
        let suspended_before_start = observations.update(started_at);
        let is_ticking = observations.due.is_some();
        observations.stopwatches += 1;
        observations.due.get_or_insert(first_tick);
        drop(observations);

        // All stopwatches share one periodic task, which detects a suspension by waking up late.
        if !is_ticking {
            let ticker = Ticker(Some(self.suspensions().clone()));
            self.spawn_transient(TaskName::StallDetector, ticker.run(first_tick));
        }

        Stopwatch { scope: self.clone(), started_at, suspended_before_start }
    }

    /// Waits at most `limit` for `work`, not counting time during which this process is suspended.
    ///
    /// # Errors
    /// [`Expired`] if the work has not ended by then.
    pub async fn timeout<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, Expired> {
        // Avoid starting a stopwatch if the work is ready at once.
        let mut work = pin!(work);
        if let Some(output) = work.as_mut().now_or_never() {
            return Ok(output);
        }

        let stopwatch = self.stopwatch();
        tokio::select! {
            biased;
            output = work => Ok(output),
            () = stopwatch.reach(limit) => Err(Expired),
        }
    }

    /// Returns the total time for which this process was suspended while a stopwatch ran.
    pub(crate) fn suspended_time(&self) -> Duration {
        self.suspensions().0.lock().update(Instant::now())
    }

    /// Returns true if this process was found to be suspended at any time after `since`.
    pub(crate) fn was_suspended_after(&self, since: Instant) -> bool {
        let mut observations = self.suspensions().0.lock();
        observations.update(Instant::now());
        observations.last_end.is_some_and(|end| end > since)
    }
}

impl Stopwatch {
    /// Returns the time since the start, minus the time for which this process was suspended.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.now().saturating_duration_since(self.started_at)
    }

    /// Returns the current time on a clock that stops while this process is suspended.
    #[must_use]
    pub fn now(&self) -> Instant {
        let now = Instant::now();
        now - self.suspended_time_until(now)
    }

    /// Returns how long this process was suspended since the stopwatch started.
    #[must_use]
    pub fn suspended_time(&self) -> Duration {
        self.suspended_time_until(Instant::now())
    }

    /// Waits until [`Stopwatch::elapsed`] reaches `time`.
    pub async fn reach(&self, time: Duration) {
        self.sleep_until(self.started_at + time).await;
    }

    /// Waits until [`Stopwatch::now`] reaches `end`.
    pub async fn sleep_until(&self, end: Instant) {
        // Sleep again if the process was suspended during the last sleep.
        while let Some(time_left) = end.checked_duration_since(self.now())
            && !time_left.is_zero()
        {
            sleep(time_left).await;
        }
    }

    /// Returns how long this process was suspended between the stopwatch's start and `now`.
    fn suspended_time_until(&self, now: Instant) -> Duration {
        self.scope.suspensions().0.lock().update(now) - self.suspended_before_start
    }
}

impl Clone for Stopwatch {
    fn clone(&self) -> Stopwatch {
        self.scope.suspensions().0.lock().stopwatches += 1;
        Stopwatch { scope: self.scope.clone(), ..*self }
    }
}

impl Drop for Stopwatch {
    fn drop(&mut self) {
        self.scope.suspensions().0.lock().stopwatches -= 1;
    }
}

/// A task that wakes up every [`TICK`] while stopwatches exist. If it wakes up late, the process
/// was suspended.
///
/// It holds `None` once it has finished normally.
struct Ticker(Option<Arc<Suspensions>>);

impl Ticker {
    /// Wakes up every [`TICK`] and records any delay as a suspension, until no stopwatch is left.
    async fn run(mut self, first_tick: Instant) {
        let mut due = Some(first_tick);
        while let (Some(tick), Some(suspensions)) = (due, &self.0) {
            sleep_until(tick).await;

            let now = Instant::now();
            let mut observations = suspensions.0.lock();
            observations.update(now);
            due = if observations.stopwatches > 0 { Some(now + TICK) } else { None };
            observations.due = due;
        }

        // Disarm the destructor, because a new ticker may have started already.
        self.0 = None;
    }
}

impl Drop for Ticker {
    /// Clears the expected tick if the task is killed, so that the missing tick does not look like
    /// a suspension of the process.
    fn drop(&mut self) {
        if let Some(suspensions) = &self.0 {
            suspensions.0.lock().due = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::World;
    use std::future::pending;

    const SECOND: Duration = Duration::from_secs(1);

    /// Pausing the process for an hour extends a 5 s timeout by that hour, to within one tick.
    #[tokio::test(start_paused = true)]
    async fn a_standstill_costs_a_deadline_one_tick_at_most() {
        let scope = World::production("test").scope;
        let started_at = Instant::now();
        let task = scope.spawn_request({
            let scope = scope.clone();
            async move { scope.timeout(5 * SECOND, pending::<()>()).await }
        });

        sleep(SECOND).await;
        scope.pause();
        sleep(3600 * SECOND).await;
        scope.resume();

        assert_eq!(task.await, Ok(Err(Expired)));
        assert!(
            (3605 * SECOND - TICK..=3605 * SECOND).contains(&started_at.elapsed()),
            "{:?}",
            started_at.elapsed()
        );

        // With no stopwatch left, the timer task that detects suspensions exits.
        sleep(2 * TICK).await;
        assert_eq!(scope.task_count(), 0, "an idle process does not tick");
    }

    /// Killing a scope's tasks does not count as a suspension, so its stopwatches keep running.
    #[tokio::test(start_paused = true)]
    async fn time_goes_on_in_a_killed_scope() {
        let scope = World::production("test").scope;
        let stopwatch = scope.stopwatch();

        scope.kill();
        sleep(SECOND).await;
        assert_eq!(stopwatch.elapsed(), SECOND);
    }
}
