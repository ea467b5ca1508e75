//! Runs a scenario in a new thread with virtual time, in a simulated world that is made from a seed.
//!
//! A run repeats exactly only in a process of its own with seeded randomness, because libraries keep process-wide
//! counters and read the operating system's randomness. The executable provides both.
//!
//! The calling thread waits and reports progress. It only reads the state of the run, so it cannot change the result.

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
    static PANICS: RefCell<Option<Arc<Mutex<PanicCounts>>>> = const { RefCell::new(None) };
    static START: std::cell::Cell<Option<Instant>> = const { std::cell::Cell::new(None) };
}

pub struct RunSettings {
    /// The number from which all random numbers of the run follow.
    pub seed: u64,
    pub world: WorldSettings,
    /// Virtual time after which the run fails.
    pub virtual_time_max: Duration,
    /// Real time after which the run fails. This limit is needed because virtual time may stop advancing.
    pub wall_time_max: Duration,
    /// Virtual time at which the run ends early, without a verdict.
    pub until: Option<Duration>,
    /// Receives the lines of the trace while they are written.
    pub reader: Option<TraceReader>,
    /// Called regularly while the scenario runs.
    pub progress: Option<fn(&Progress)>,
    /// Function that makes libraries on the calling thread use seeded random bytes instead of the operating system's.
    pub seed_thread: fn(u64),
}

/// How far a running simulation has come.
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

/// Panics on the simulation's thread. The runtime catches panics of tasks, so nothing else reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PanicCounts {
    pub count: u64,
    /// Message and location of the first panic.
    pub first: Option<String>,
}

/// The progress of a simulation, which runs on a thread of its own. The caller of [`run`] reads it meanwhile.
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

fn count_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            // This access fails while the thread ends.
            let _ = PANICS.try_with(|panics| {
                if let Some(panics) = panics.borrow().as_ref() {
                    let mut panics = panics.lock();
                    panics.count += 1;
                    let place = panic.location().map(|place| format!(", at {place}")).unwrap_or_default();
                    let cause = panic.payload_as_str().unwrap_or("unknown cause");
                    panics.first.get_or_insert_with(|| format!("{cause}{place}"));
                }
            });
            previous(panic);
        }));
    });
}

/// Runs `scenario` until it returns or exceeds a time limit.
///
/// If the scenario exceeds the real-time limit, its thread keeps running, and the process should exit.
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
    let RunSettings { seed, world, virtual_time_max, wall_time_max, until, reader, progress, seed_thread } = settings;
    let began = std::time::Instant::now();
    let (sender, receiver) = mpsc::channel();
    let panics = Arc::new(Mutex::new(PanicCounts::default()));
    let watched: Arc<OnceLock<RunningWorld>> = Arc::default();
    let (panics_there, watched_there) = (panics.clone(), watched.clone());
    std::thread::Builder::new()
        .name("simulation".to_owned())
        .stack_size(STACK_BYTES)
        .spawn(move || {
            PANICS.set(Some(panics_there));
            seed_thread(seed);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
            let runtime = runtime.expect("a runtime without sockets needs nothing that could fail");
            let outcome = runtime.block_on(async {
                let trace = Trace::new(reader);
                START.set(Some(trace.start()));
                trace.capture_log_lines();
                let mut world = SimWorld::new(seed, world, trace.clone());
                let (tally, network) = (world.tally().clone(), world.network().clone());
                let _ = watched_there.set(RunningWorld { trace: trace.clone(), tally, network });
                let (limit, over) = match until {
                    Some(until) if until < virtual_time_max => (until, RunError::Ended(until)),
                    _ => (virtual_time_max, RunError::VirtualTimeOver(virtual_time_max)),
                };
                let outcome = tokio::time::timeout(limit, scenario(&mut world)).await.map_err(|_| over);
                (outcome, trace.start().elapsed())
            });
            // If the scenario panics, the sender is dropped, which the receiver notices.
            let _ = sender.send(outcome);
        })
        .expect("the operating system can start a thread");
    let (outcome, took) = loop {
        let left = wall_time_max.saturating_sub(began.elapsed());
        match receiver.recv_timeout(left.min(PROGRESS_INTERVAL)) {
            Ok((outcome, took)) => break (outcome, Some(took)),
            Err(mpsc::RecvTimeoutError::Disconnected) => break (Err(RunError::Panicked), None),
            Err(mpsc::RecvTimeoutError::Timeout) if left.is_zero() => {
                break (Err(RunError::WallTimeOver(wall_time_max)), None);
            }
            Err(mpsc::RecvTimeoutError::Timeout) => {
                if let (Some(progress), Some(watched)) = (progress, watched.get()) {
                    let (virtual_time, counts) = (watched.trace.virtual_time(), watched.tally.counts());
                    progress(&Progress { virtual_time, wall_time: began.elapsed(), counts });
                }
            }
        }
    };
    let watched = watched.get();
    let panics = panics.lock().clone();
    RunReport {
        outcome,
        virtual_time: took.or_else(|| watched.map(|watched| watched.trace.virtual_time())).unwrap_or_default(),
        wall_time: began.elapsed(),
        summary: watched.map(|watched| watched.trace.summary()).unwrap_or_default(),
        trace: watched.map(|watched| watched.trace.clone()),
        network: watched.map(|watched| watched.network.statistics()).unwrap_or_default(),
        counts: watched.map(|watched| watched.tally.counts()).unwrap_or_default(),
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
        let report = run(settings(), async |world| {
            world.tally().fault("test");
            std::future::pending::<()>().await
        });
        assert_eq!(report.outcome, Err(RunError::VirtualTimeOver(Duration::from_secs(3600))));
        assert_eq!(report.counts.faults["test"], 1);
        let report = run(settings(), async |world| {
            world.tally().fault("test");
            world.trace().record("test", format_args!("last words"));
            panic!("a scenario that fails")
        });
        assert_eq!((report.outcome, report.panics.count), (Err::<(), _>(RunError::Panicked), 1));
        assert_eq!((report.counts.faults["test"], report.summary.events), (1, 1));
        let brief = RunSettings { wall_time_max: Duration::from_millis(50), ..settings() };
        #[allow(clippy::disallowed_methods, reason = "a scenario that blocks its thread")]
        let report = run(brief, async |_| std::thread::sleep(Duration::from_secs(2)));
        assert_eq!(report.outcome, Err(RunError::WallTimeOver(Duration::from_millis(50))));
    }

    #[test]
    fn a_run_ends_at_the_given_virtual_time() {
        let until = Duration::from_secs(90);
        let report =
            run(RunSettings { until: Some(until), ..settings() }, async |_| std::future::pending::<()>().await);
        assert_eq!((report.outcome, report.virtual_time), (Err(RunError::Ended(until)), until));
    }
}
