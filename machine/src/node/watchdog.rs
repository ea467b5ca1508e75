//! Aborts a node's process if its runtime hangs, so that a service manager can restart it.
//!
//! All actors of a node share one thread. If that thread deadlocks or loops, the node logs nothing
//! and ignores SIGTERM. So the runtime counts ticks, and another thread checks that the count
//! grows.
//!
//! The watchdog reads no clock, because clocks jump. It counts its own rounds in which the
//! runtime's thread was blocked, and the CPU time that this thread used. Neither grows while the
//! process is stopped, or while the thread waits for a busy CPU.

use dfs_core::types::task::TaskName;
use dfs_transport::world::{Scope, TaskFailure};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Time between two ticks of the runtime, and between two checks.
const ROUND: Duration = Duration::from_secs(1);
/// The number of watchdog checks for which the runtime may hang before the process is aborted.
const ROUNDS_MAX: u32 = 30;
/// The unit of CPU times in `/proc` (`USER_HZ`).
const CPU_TICK_MS: u64 = 10;

/// Runs `work`, and aborts the process if the calling thread stops polling it.
///
/// The watchdog's thread is linked to `scope`. If it panics, this drops `work` and fails, so no
/// node runs unwatched.
pub async fn watch<T>(scope: &Scope, work: impl Future<Output = T>) -> Result<T, TaskFailure> {
    watch_with(scope, ROUND, abort, work).await
}

/// Runs `work`, and calls `on_hang` with the likely cause if the calling thread hangs.
///
/// This thread increments a counter once per `round`, and a watchdog thread checks that it grows.
/// Fails if the watchdog thread panics.
async fn watch_with<T>(
    scope: &Scope,
    round: Duration,
    on_hang: impl FnOnce(&str) + Send + 'static,
    work: impl Future<Output = T>,
) -> Result<T, TaskFailure> {
    let ticks = Arc::new(AtomicU64::new(0));
    let weak_ticks = Arc::downgrade(&ticks);

    // Open this thread's `/proc` entry here, so that the watchdog thread can read its state. The
    // watchdog exits when `ticks` is dropped.
    let spawn_result = File::open("/proc/thread-self/stat").and_then(|stat| {
        let scope = scope.clone();
        let check =
            move || wait_for_hang(&weak_ticks, round, || ThreadStatus::read(&stat)).map(on_hang);
        spawn(move || _ = scope.run_linked(TaskName::Watchdog, check))
    });
    if let Err(error) = spawn_result {
        tracing::warn!(
            %error,
            "cannot start the watchdog; this node will not exit if it hangs"
        );
    }

    let tick = async {
        loop {
            tokio::time::sleep(round).await;
            ticks.fetch_add(1, Ordering::Relaxed);
        }
    };
    tokio::select! {
        outcome = work => Ok(outcome),
        failure = scope.failed() => Err(failure),
        never = tick => never,
    }
}

/// What the operating system reports about a thread.
#[derive(Clone, Copy)]
struct ThreadStatus {
    /// True if the thread waits for something other than a CPU or a debugger.
    is_blocked: bool,
    cpu_time: Duration,
}

impl ThreadStatus {
    /// Reads the fields `state`, `utime` and `stime` (see proc_pid_stat(5)).
    fn read(stat: &File) -> Option<ThreadStatus> {
        let mut bytes = [0; 1024];
        let length = stat.read_at(&mut bytes, 0).ok()?;
        let text = String::from_utf8_lossy(&bytes[..length]);

        // The state follows the program name: `S` and `D` mean sleeping. Ten other fields lie
        // between it and the two CPU times.
        let mut fields = text.rsplit_once(") ")?.1.split(' ');
        let is_blocked = matches!(fields.next()?, "S" | "D");
        let cpu_ticks: Option<u64> =
            fields.skip(10).take(2).map(|ticks| ticks.parse::<u64>().ok()).sum();
        Some(ThreadStatus { is_blocked, cpu_time: Duration::from_millis(CPU_TICK_MS * cpu_ticks?) })
    }
}

/// Blocks until the runtime hangs, and returns the likely cause.
///
/// A healthy runtime increments `ticks` once per `round`, and `read` returns the status of its
/// thread. Returns `None` once `ticks` is dropped.
fn wait_for_hang(
    ticks: &Weak<AtomicU64>,
    round: Duration,
    mut read: impl FnMut() -> Option<ThreadStatus>,
) -> Option<&'static str> {
    let mut last_tick = None;
    let mut blocked_rounds = 0;
    let mut cpu_time_at_tick = Duration::ZERO;

    loop {
        pause(round);
        let tick = Some(ticks.upgrade()?.load(Ordering::Relaxed));
        let Some(thread) = read() else { continue };

        // A new tick shows that the runtime is making progress, so restart both measurements.
        if tick != last_tick {
            last_tick = tick;
            blocked_rounds = 0;
            cpu_time_at_tick = thread.cpu_time;
        }

        // Without new ticks, a thread that stays asleep is blocked, and one that keeps using CPU
        // time is looping.
        blocked_rounds += u32::from(thread.is_blocked);
        if blocked_rounds > ROUNDS_MAX {
            return Some("is blocked by a deadlock or by a device that is not responding");
        }
        if thread.cpu_time.saturating_sub(cpu_time_at_tick) > round * ROUNDS_MAX {
            return Some("is in an infinite loop");
        }
    }
}

/// Logs the cause and aborts the process, so that a core dump has the stacks of all threads.
fn abort(cause: &str) {
    let seconds = (ROUND * ROUNDS_MAX).as_secs();
    let message = format!(
        "this node has made no progress for {seconds} s and is exiting: its main thread {cause}"
    );

    // Log from another thread, because logging itself may be what hangs.
    let _ = spawn(move || tracing::error!("{message}"));
    pause(ROUND);
    std::process::abort();
}

#[allow(
    clippy::disallowed_methods,
    reason = "the watchdog must not depend on the runtime that it watches"
)]
fn spawn(work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    std::thread::Builder::new().name("watchdog".to_owned()).spawn(work).map(drop)
}

#[allow(
    clippy::disallowed_methods,
    reason = "the watchdog must not depend on the runtime that it watches"
)]
fn pause(time: Duration) {
    std::thread::sleep(time);
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_transport::world::World;
    use std::sync::mpsc::{self, Receiver};

    const SHORT_ROUND: Duration = Duration::from_millis(5);

    /// Runs `work` under a watchdog, which sends the cause of any hang to the receiver that `work`
    /// gets.
    async fn watched<T>(work: impl AsyncFnOnce(Receiver<String>) -> T) -> T {
        let (sender, causes) = mpsc::channel();
        let scope = World::production("node").scope;
        watch_with(
            &scope,
            SHORT_ROUND,
            move |cause| drop(sender.send(cause.to_owned())),
            work(causes),
        )
        .await
        .unwrap()
    }

    #[tokio::test]
    async fn a_panic_of_the_watchdog_ends_the_work_with_the_reason() {
        let scope = World::production("node").scope;
        scope.inject_panic(TaskName::Watchdog, 0);

        let outcome =
            watch_with(&scope, SHORT_ROUND, |_| (), tokio::time::sleep(Duration::from_secs(60)))
                .await;
        assert!(
            matches!(outcome, Err(TaskFailure::Panicked { task: TaskName::Watchdog, .. })),
            "{outcome:?}"
        );
    }

    #[tokio::test]
    async fn a_blocked_runtime_is_noticed() {
        // The synchronous receive blocks the runtime's thread until the watchdog reports the hang.
        let cause = watched(async |causes| causes.recv_timeout(Duration::from_secs(20))).await;
        assert!(cause.unwrap().contains("deadlock"));
    }

    #[tokio::test]
    async fn an_endless_loop_is_noticed() {
        // Spin without yielding until the watchdog reports the hang.
        let cause = watched(async |causes| {
            std::iter::repeat_with(|| causes.try_recv()).find_map(Result::ok)
        })
        .await;
        assert!(cause.unwrap().contains("loop"));
    }

    /// The watchdog reports no hang while the runtime merely waits for a timer.
    #[tokio::test]
    async fn an_idle_runtime_is_left_alone() {
        let idle = async |causes: Receiver<String>| {
            tokio::time::sleep(SHORT_ROUND * ROUNDS_MAX * 3).await;
            causes.try_recv()
        };
        assert!(watched(idle).await.is_err());
    }

    /// The watchdog reports no hang for a thread that is runnable but starved of CPU time.
    #[test]
    fn a_runtime_that_gets_no_cpu_is_left_alone() {
        let mut ticks = Some(Arc::default());
        let mut rounds = 0;
        let weak_ticks = ticks.as_ref().map(Arc::downgrade).unwrap();

        // The thread never ticks, is not blocked, and its CPU time stays constant. Dropping the
        // tick counter, long after the limit for a hang, ends the watchdog.
        let read_starved_thread = || {
            rounds += 1;
            ticks.take_if(|_| rounds > 10 * ROUNDS_MAX);
            Some(ThreadStatus { is_blocked: false, cpu_time: Duration::from_secs(7) })
        };

        assert_eq!(wait_for_hang(&weak_ticks, Duration::from_micros(1), read_starved_thread), None);
    }
}
