//! Runs a scenario on a new thread, with virtual time and a world generated from a seed.
//!
//! A run repeats exactly only in a process of its own with seeded randomness, because libraries
//! keep process-wide counters and read the operating system's randomness. The executable provides
//! both.
//!
//! The calling thread waits and reports progress. It only reads the state of the run, so it cannot
//! change the result.

use crate::check::verdict::{Counts, Tally};
use crate::world::network::{NetworkStatistics, SimNetwork};
use crate::world::trace::{Trace, TraceReader, TraceSummary};
use crate::world::{SimWorld, WorldSettings};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::{Arc, Once, OnceLock, mpsc};
use std::time::Duration;
use tokio::time::Instant;

/// Stack size of the simulation's thread. It is large enough for debug builds.
const STACK_BYTES: usize = 16 * 1024 * 1024;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

thread_local! {
    /// The panic counter of the simulation on this thread.
    static PANICS: RefCell<Option<Arc<Mutex<PanicCounts>>>> = const { RefCell::new(None) };
    /// The virtual instant at which the simulation on this thread started.
    static START: std::cell::Cell<Option<Instant>> = const { std::cell::Cell::new(None) };
}

/// The inputs and time limits of a run.
pub struct RunSettings {
    /// The seed of all random numbers in the run.
    pub seed: u64,
    pub world: WorldSettings,
    /// Virtual time after which the run fails.
    pub virtual_time_max: Duration,
    /// Real time after which the run fails, even if virtual time has stopped advancing.
    pub wall_time_max: Duration,
    /// Virtual time at which the run ends early, without a verdict.
    pub until: Option<Duration>,
    /// Receives the lines of the trace while they are written.
    pub reader: Option<TraceReader>,
    /// Called regularly while the scenario runs.
    pub progress: Option<fn(&Progress)>,
    /// Seeds the random bytes that libraries on the calling thread request from the OS.
    pub seed_thread: fn(u64),
}

/// The progress of a running simulation.
#[derive(Clone, Debug)]
pub struct Progress {
    pub virtual_time: Duration,
    pub wall_time: Duration,
    pub counts: Counts,
}

/// The result of a run, whether it succeeded, failed or was ended early.
#[derive(Debug)]
pub struct RunReport<T> {
    /// The scenario's return value, or the reason why the scenario returned none.
    pub outcome: Result<T, RunError>,
    pub virtual_time: Duration,
    pub wall_time: Duration,
    pub summary: TraceSummary,
    /// The events of the run. `None` if the run ended before its world was created.
    pub trace: Option<Trace>,
    pub network: NetworkStatistics,
    pub counts: Counts,
    /// Panics of all tasks and jobs, whether caught or not.
    pub panics: PanicCounts,
}

/// The reason why a scenario did not return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    #[error("the scenario panicked")]
    Panicked,
    #[error("the scenario did not end within {0:?} of virtual time")]
    VirtualTimeOver(Duration),
    #[error("the scenario did not end within {0:?} of real time")]
    WallTimeOver(Duration),
    /// The run reached the virtual time in [`RunSettings::until`].
    #[error("the run was ended at {0:?} of virtual time as requested")]
    Ended(Duration),
}

/// The panics on the simulation's thread.
///
/// The runtime catches panics of tasks, so nothing else would report them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PanicCounts {
    pub count: u64,
    /// Message and location of the first panic.
    pub first: Option<String>,
}

/// Handles through which the caller of [`run`] observes the simulation's thread.
#[derive(Clone)]
struct RunningWorld {
    trace: Trace,
    tally: Tally,
    network: SimNetwork,
}

/// Returns the current virtual time, or `None` if no simulation runs on this thread.
pub fn virtual_time() -> Option<Duration> {
    START.get().map(|start| start.elapsed())
}

/// Installs a panic hook, once per process, that counts panics on simulation threads.
fn count_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            // Ignore the error: thread-local values are unavailable while the thread exits.
            let _ = PANICS.try_with(|panics| {
                if let Some(panics) = panics.borrow().as_ref() {
                    let mut panics = panics.lock();
                    panics.count += 1;

                    let location =
                        panic.location().map_or_default(|location| format!(", at {location}"));
                    let cause = panic.payload_as_str().unwrap_or("unknown cause");
                    panics.first.get_or_insert_with(|| format!("{cause}{location}"));
                }
            });

            previous_hook(panic);
        }));
    });
}

/// Runs `scenario` until it returns or exceeds a time limit.
///
/// If the scenario exceeds the real-time limit, its thread keeps running, and the process should
/// exit.
#[allow(
    clippy::disallowed_methods,
    reason = "the one owner of the simulation's thread, which measures it in real time"
)]
pub fn run<T, F>(settings: RunSettings, scenario: F) -> RunReport<T>
where
    T: Send + 'static,
    F: AsyncFnOnce(&mut SimWorld) -> T + Send + 'static,
{
    count_panics();
    let RunSettings {
        seed,
        world,
        virtual_time_max,
        wall_time_max,
        until,
        reader,
        progress,
        seed_thread,
    } = settings;

    let started_at = std::time::Instant::now();
    let (sender, receiver) = mpsc::channel();

    // Share the panic count and the world's handles with the thread, so that they stay readable if
    // it panics or hangs.
    let panics = Arc::new(Mutex::new(PanicCounts::default()));
    let running_world: Arc<OnceLock<RunningWorld>> = Arc::default();
    let thread_panics = panics.clone();
    let thread_world = running_world.clone();

    std::thread::Builder::new()
        .name("simulation".to_owned())
        .stack_size(STACK_BYTES)
        .spawn(move || {
            PANICS.set(Some(thread_panics));
            seed_thread(seed);

            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build();
            let runtime = runtime.expect("a runtime without sockets needs nothing that could fail");
            let outcome = runtime.block_on(async {
                let trace = Trace::new(reader);
                START.set(Some(trace.start()));
                trace.capture_log_lines();
                let mut world = SimWorld::new(seed, world, trace.clone());

                let tally = world.tally().clone();
                let network = world.network().clone();
                let _ = thread_world.set(RunningWorld { trace: trace.clone(), tally, network });

                let (limit, timeout_error) = match until {
                    Some(until) if until < virtual_time_max => (until, RunError::Ended(until)),
                    _ => (virtual_time_max, RunError::VirtualTimeOver(virtual_time_max)),
                };
                let outcome = tokio::time::timeout(limit, scenario(&mut world))
                    .await
                    .map_err(|_| timeout_error);
                (outcome, trace.start().elapsed())
            });

            // If the scenario panics, the sender is dropped, which the receiver notices.
            let _ = sender.send(outcome);
        })
        .expect("the operating system can start a thread");

    // Wait for the outcome, and report progress meanwhile.
    let (outcome, virtual_duration) = loop {
        let time_left = wall_time_max.saturating_sub(started_at.elapsed());
        match receiver.recv_timeout(time_left.min(PROGRESS_INTERVAL)) {
            Ok((outcome, virtual_duration)) => break (outcome, Some(virtual_duration)),
            Err(mpsc::RecvTimeoutError::Disconnected) => break (Err(RunError::Panicked), None),
            Err(mpsc::RecvTimeoutError::Timeout) if time_left.is_zero() => {
                break (Err(RunError::WallTimeOver(wall_time_max)), None);
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {
                if let (Some(progress), Some(running_world)) = (progress, running_world.get()) {
                    let virtual_time = running_world.trace.virtual_time();
                    let counts = running_world.tally.counts();
                    progress(&Progress { virtual_time, wall_time: started_at.elapsed(), counts });
                }
            }
        }
    };

    let running_world = running_world.get();
    let panics = panics.lock().clone();
    RunReport {
        outcome,
        virtual_time: virtual_duration
            .or_else(|| running_world.map(|running_world| running_world.trace.virtual_time()))
            .unwrap_or_default(),
        wall_time: started_at.elapsed(),
        summary: running_world.map_or_default(|running_world| running_world.trace.summary()),
        trace: running_world.map(|running_world| running_world.trace.clone()),
        network: running_world.map_or_default(|running_world| running_world.network.statistics()),
        counts: running_world.map_or_default(|running_world| running_world.tally.counts()),
        panics,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> RunSettings {
        RunSettings {
            seed: 1,
            world: WorldSettings::default(),
            virtual_time_max: Duration::from_secs(3600),
            wall_time_max: Duration::from_secs(60),
            until: None,
            reader: None,
            progress: None,
            seed_thread: |_| {},
        }
    }

    #[test]
    fn virtual_time_passes_without_waiting() {
        let report = run(settings(), async |_| tokio::time::sleep(Duration::from_secs(3599)).await);

        assert_eq!((report.outcome, report.virtual_time), (Ok(()), Duration::from_secs(3599)));
        assert!(report.wall_time < Duration::from_secs(60));
        assert_eq!(report.panics, PanicCounts::default());
    }

    #[test]
    fn the_panic_of_a_task_is_counted() {
        let report = run(settings(), async |world| {
            let task = world.scope().spawn_request(async { panic!("a task that fails") });
            assert!(task.await.is_err());
        });

        assert_eq!((report.outcome, report.panics.count), (Ok(()), 1));
        assert!(report.panics.first.unwrap().starts_with("a task that fails, at "));
    }

    #[test]
    fn a_run_that_does_not_finish_still_reports_its_counts() {
        // The scenario never returns, and exceeds the virtual time limit.
        let report = run(settings(), async |world| {
            world.tally().fault("test");
            std::future::pending::<()>().await
        });

        assert_eq!(report.outcome, Err(RunError::VirtualTimeOver(Duration::from_secs(3600))));
        assert_eq!(report.counts.faults["test"], 1);

        // The scenario panics after one fault and one trace event.
        let report = run(settings(), async |world| {
            world.tally().fault("test");
            world.trace().record("test", format_args!("last words"));
            panic!("a scenario that fails")
        });
        assert_eq!((report.outcome, report.panics.count), (Err::<(), _>(RunError::Panicked), 1));
        assert_eq!((report.counts.faults["test"], report.summary.events), (1, 1));

        // The scenario blocks its thread, and exceeds the real-time limit.
        let short_limit = RunSettings { wall_time_max: Duration::from_millis(50), ..settings() };
        #[allow(clippy::disallowed_methods, reason = "a scenario that blocks its thread")]
        let report = run(short_limit, async |_| std::thread::sleep(Duration::from_secs(2)));
        assert_eq!(report.outcome, Err(RunError::WallTimeOver(Duration::from_millis(50))));
    }

    #[test]
    fn a_run_ends_at_the_given_virtual_time() {
        let until = Duration::from_secs(90);
        let report = run(RunSettings { until: Some(until), ..settings() }, async |_| {
            std::future::pending::<()>().await
        });

        assert_eq!((report.outcome, report.virtual_time), (Err(RunError::Ended(until)), until));
    }
}
