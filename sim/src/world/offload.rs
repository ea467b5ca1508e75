//! Blocking work, such as disk access, on virtual time.
//!
//! Each job is a task that waits, runs the job, waits again and then delivers the result. The first
//! wait gives the node time to collect several writes in one batch. The second wait leaves time for
//! a crash between a write and its completion. If the node is killed meanwhile, the result is lost.

use crate::world::disk::SimDisk;
use crate::world::random::{Random, Seed};
use dfs_transport::world::{Job, Offload, Scope, TaskThread, WorkerQueue};
use parking_lot::{Mutex, MutexGuard};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// How long blocking jobs take, in virtual time.
#[derive(Clone, Copy, Debug)]
pub struct WorkDelays {
    /// Minimum wait before a job, in milliseconds.
    pub before_ms_min: u64,
    /// Maximum wait before a job, in milliseconds.
    pub before_ms_max: u64,
    /// Maximum wait between the end of a job and the delivery of its result, in milliseconds.
    pub after_ms_max: u64,
    /// How many waits are replaced by a long stall, in parts per million.
    pub stall_ppm: u32,
    /// Maximum duration of a stall, in milliseconds.
    pub stall_ms_max: u64,
}

impl Default for WorkDelays {
    /// Returns the delays of a solid-state disk that rarely stalls.
    fn default() -> WorkDelays {
        WorkDelays {
            before_ms_min: 0,
            before_ms_max: 1,
            after_ms_max: 2,
            stall_ppm: 500,
            stall_ms_max: 60,
        }
    }
}

impl WorkDelays {
    /// Returns the delays of a shared, overloaded disk: 20 to 80 ms per job.
    pub fn slow() -> WorkDelays {
        WorkDelays {
            before_ms_min: 20,
            before_ms_max: 50,
            after_ms_max: 30,
            stall_ppm: 1_000,
            stall_ms_max: 500,
        }
    }

    /// Returns the delays of a failing disk: most jobs are fast, some take seconds.
    pub fn stalling() -> WorkDelays {
        WorkDelays { stall_ppm: 10_000, stall_ms_max: 5_000, ..WorkDelays::default() }
    }
}

/// Runs blocking work, such as disk access, with simulated delays in virtual time.
///
/// Clones share the delays and the random stream.
#[derive(Clone, Debug)]
pub struct SimOffload(Arc<Mutex<OffloadState>>);

#[derive(Debug)]
struct OffloadState {
    random: Random,
    delays: WorkDelays,
    /// The disk that the jobs use, if they use one. Its fsyncs may take additional time.
    disk: Option<SimDisk>,
    most_queued: u64,
}

impl SimOffload {
    /// Creates a simulated worker pool. `seed` determines the random delays.
    pub fn new(seed: Seed, delays: WorkDelays) -> SimOffload {
        SimOffload(Arc::new(Mutex::new(OffloadState {
            random: seed.random(),
            delays,
            disk: None,
            most_queued: 0,
        })))
    }

    /// Sets the disk that the jobs use. Its fsync times are added to each job's random delays.
    pub fn with_disk(self, disk: SimDisk) -> SimOffload {
        self.state().disk = Some(disk);
        self
    }

    /// Changes the delays of jobs that start from now on.
    pub fn set_delays(&self, delays: WorkDelays) {
        self.state().delays = delays;
    }

    /// Returns the longest queue that any worker has had, including its running job.
    pub fn most_queued(&self) -> u64 {
        self.state().most_queued
    }

    fn state(&self) -> MutexGuard<'_, OffloadState> {
        self.0.lock()
    }

    /// Sleeps for a random time in the range that `range_ms` selects, or occasionally stalls.
    async fn wait(&self, range_ms: impl Fn(&WorkDelays) -> RangeInclusive<u64>) {
        let wait_ms = {
            let mut state = self.state();
            let delays = state.delays;
            let stalls = state.random.chance(delays.stall_ppm);
            state.random.within(if stalls { 0..=delays.stall_ms_max } else { range_ms(&delays) })
        };

        match wait_ms {
            0 => tokio::task::yield_now().await,
            wait_ms => tokio::time::sleep(Duration::from_millis(wait_ms)).await,
        }
    }

    /// Runs one job and delivers its result, with a simulated delay before each. Jobs catch their
    /// own panics.
    async fn perform(&self, job: Job) {
        self.wait(|delays| delays.before_ms_min..=delays.before_ms_max).await;
        let deliver = job();

        // Add the time of the job's reads from an HDD, and of its slow or hanging fsyncs.
        let disk = self.state().disk.clone();
        if let Some(disk) = disk {
            let sync_time = disk.take_sync_time();
            if let Some(end) = disk.take_reads_end() {
                tokio::time::sleep_until(end).await;
            }
            disk.until_syncs_return().await;
            if !sync_time.is_zero() {
                tokio::time::sleep(sync_time).await;
            }
        }

        self.wait(|delays| 0..=delays.after_ms_max).await;
        deliver();
    }
}

impl Offload for SimOffload {
    /// Starts a task that runs the worker's jobs in order, and counts the unfinished ones.
    fn worker(&self, scope: &Scope, _: &str) -> Arc<dyn WorkerQueue> {
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let offload = self.clone();
        let queued = Arc::<AtomicU64>::default();
        let queue = QueuedJobs { jobs: sender, queued: queued.clone(), offload: self.clone() };

        scope.spawn_request(async move {
            while let Some(job) = receiver.recv().await {
                offload.perform(job).await;
                queued.fetch_sub(1, Ordering::Relaxed);
            }
        });
        Arc::new(queue)
    }

    fn blocking(&self, scope: &Scope, job: Job) {
        let offload = self.clone();
        scope.spawn_request(async move { offload.perform(job).await });
    }

    /// Uses the current thread, because a real one would make the simulation nondeterministic.
    fn thread(&self, scope: &Scope, _: &str) -> std::io::Result<TaskThread> {
        Ok(TaskThread::current(scope))
    }

    fn cores(&self) -> usize {
        2
    }
}

/// The sending side of a simulated worker's queue.
struct QueuedJobs {
    jobs: mpsc::UnboundedSender<Job>,
    /// Number of this worker's jobs whose results have not been delivered yet.
    queued: Arc<AtomicU64>,
    offload: SimOffload,
}

impl WorkerQueue for QueuedJobs {
    fn post(&self, job: Job) {
        // Sending fails if the node was killed. The job is then dropped, which its submitter sees
        // as an error.
        if self.jobs.send(job).is_ok() {
            let queue_length = self.queued.fetch_add(1, Ordering::Relaxed) + 1;
            let mut state = self.offload.state();
            state.most_queued = state.most_queued.max(queue_length);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::task::TaskName;
    use std::sync::atomic::AtomicU32;
    use tokio::time::Instant;

    fn scope() -> Scope {
        let delays = WorkDelays { before_ms_max: 5, after_ms_max: 5, ..WorkDelays::default() };
        Scope::new("test", Arc::new(SimOffload::new(Seed::new(1), delays)))
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_delivers_in_order_and_stops_after_a_panic() {
        let scope = scope();
        let worker = scope.worker(TaskName::ChunkWrites);
        let results: Arc<Mutex<Vec<u32>>> = Arc::default();
        for number in 0..20 {
            let results = results.clone();
            worker.post(move || number, move |number| results.lock().push(number));
        }
        assert_eq!(worker.run(|| 7).await.unwrap(), 7);
        assert_eq!(*results.lock(), (0..20).collect::<Vec<_>>());

        // After a job panics, the worker refuses even the job that succeeded before.
        assert!(worker.run(|| panic!("a job that fails")).await.is_err());
        assert!(worker.run(|| 7).await.is_err());
        assert!(scope.failure().is_some());

        drop(worker);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(scope.task_count(), 0, "the worker ends with its last handle");
    }

    #[tokio::test(start_paused = true)]
    async fn a_kill_between_work_and_delivery_loses_the_result() {
        let finished_jobs = Arc::new(AtomicU32::new(0));
        let mut lost_results = 0;

        for _ in 0..50 {
            let scope = scope();
            let counter = finished_jobs.clone();
            let jobs_before = finished_jobs.load(Ordering::Relaxed);
            let work = scope.blocking(move || counter.fetch_add(1, Ordering::Relaxed));
            let killer = async {
                tokio::time::sleep(Duration::from_millis(5)).await;
                scope.kill();
            };

            let (result, ()) = tokio::join!(work, killer);
            // A result is lost if its job ran, but the caller got an error.
            if result.is_err() && finished_jobs.load(Ordering::Relaxed) > jobs_before {
                lost_results += 1;
            }
        }

        assert!(lost_results > 0, "some kills come between the work and its delivery");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_disk_delays_every_job_and_a_stalling_one_a_few() {
        let offload =
            SimOffload::new(Seed::new(1), WorkDelays { stall_ppm: 0, ..WorkDelays::slow() });
        let scope = Scope::new("test", Arc::new(offload.clone()));
        let time_one_job = async || {
            let start = Instant::now();
            scope.blocking(|| ()).await.unwrap();
            start.elapsed().as_millis()
        };

        for _ in 0..100 {
            assert!((20..=80).contains(&time_one_job().await));
        }

        offload.set_delays(WorkDelays::stalling());
        let mut times = Vec::new();
        for _ in 0..1000 {
            times.push(time_one_job().await);
        }
        times.sort_unstable();
        // At least 90% of the jobs are fast, and the slowest takes over a second.
        assert!(times[900] < 10 && times[999] > 1_000, "{:?}", &times[990..]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_takes_as_long_as_its_fsyncs() {
        let disk = SimDisk::new(Seed::new(1));
        let file = disk.mount().open_or_create("file").unwrap();
        let delays = WorkDelays { stall_ppm: 0, ..WorkDelays::default() };
        let scope = Scope::new(
            "test",
            Arc::new(SimOffload::new(Seed::new(1), delays).with_disk(disk.clone())),
        );
        disk.set_sync_time(Duration::from_millis(600));

        // Each fsync adds 600 ms to the job's own delays of up to 3 ms.
        for (syncs, expected_ms) in [(0, 0..=3), (1, 600..=603), (2, 1200..=1203)] {
            let start = Instant::now();
            let file = file.clone();
            let job = move || {
                for _ in 0..syncs {
                    file.sync_data().unwrap();
                }
            };
            scope.blocking(job).await.unwrap();
            assert!(
                expected_ms.contains(&start.elapsed().as_millis()),
                "{syncs} take {:?}",
                start.elapsed()
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_queue_of_any_worker_is_recorded() {
        let offload = SimOffload::new(Seed::new(1), WorkDelays::default());
        let scope = Scope::new("test", Arc::new(offload.clone()));
        let one = scope.worker(TaskName::ChunkWrites);
        let other = scope.worker(TaskName::ChunkWrites);

        // Each worker gets three posted jobs, and then a fourth that is awaited.
        for _ in 0..3 {
            one.post(|| (), |()| {});
            other.post(|| panic!("a job that fails"), |()| {});
        }
        one.run(|| ()).await.unwrap();
        assert!(other.run(|| ()).await.is_err(), "no job runs after a panic");
        assert_eq!(offload.most_queued(), 4);

        one.run(|| ()).await.unwrap();
        assert_eq!(offload.most_queued(), 4, "finished jobs are not queued");

        scope.kill();
        tokio::task::yield_now().await;
        for _ in 0..9 {
            one.post(|| (), |()| {});
        }
        assert_eq!(offload.most_queued(), 4, "a killed worker queues nothing");
    }

    #[tokio::test(start_paused = true)]
    async fn a_killed_scope_runs_no_jobs() {
        let scope = scope();
        let worker = scope.worker(TaskName::ChunkWrites);

        scope.kill();
        assert!(worker.run(|| ()).await.is_err());
        assert!(scope.blocking(|| ()).await.is_err());
        assert!(scope.worker(TaskName::ChunkWrites).run(|| ()).await.is_err());
    }
}
