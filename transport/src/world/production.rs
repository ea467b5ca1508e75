//! The production implementation of [`World`]: real threads, and the operating system's randomness,
//! wall clock and UDP sockets.

mod job_batches;
mod shared_port;

use super::scope::{Offload, Scope};
use super::worker::{Delivery, Job, WorkerQueue};
use super::{Entropy, EntropySource, Network, TaskThread, WallClock, World};
use dfs_core::types::task::TaskName;
use dfs_core::types::time::{WallTime, whole_milliseconds};
use job_batches::JobBatches;
use nix::sys::socket::{getsockopt, sockopt};
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Once, mpsc};
use std::time::{Duration, SystemTime};

/// The requested size of each socket's send buffer and receive buffer in the kernel.
///
/// Each must hold a whole congestion window: with the default of 208 KiB, packets are lost even on
/// loopback.
pub const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// The maximum length of a thread's name on Linux.
const THREAD_NAME_MAX: usize = 15;

impl World {
    /// Creates the interfaces through which the node `name` uses the real machine.
    ///
    /// Must be called inside a tokio runtime.
    #[must_use]
    pub fn production(name: &str) -> World {
        World {
            scope: Scope::new(name, Arc::new(Threads::default())),
            wall_clock: Arc::new(SystemWallClock),
            entropy: Entropy::new(SystemEntropy),
            network: Arc::new(UdpNetwork),
        }
    }
}

struct SystemWallClock;

impl WallClock for SystemWallClock {
    #[allow(clippy::disallowed_methods, reason = "the one owner of the wall clock")]
    fn now(&self) -> WallTime {
        let since_epoch =
            SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        WallTime(whole_milliseconds(since_epoch))
    }

    fn since_boot(&self) -> Duration {
        clock_gettime(ClockId::Boottime).try_into().expect("the time since boot is not negative")
    }
}

/// Random bytes from the operating system.
#[derive(Debug)]
pub(crate) struct SystemEntropy;

impl EntropySource for SystemEntropy {
    #[allow(
        clippy::disallowed_methods,
        reason = "the one owner of the operating system's randomness"
    )]
    fn fill(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the operating system has randomness once it has started");
    }
}

struct UdpNetwork;

impl Network for UdpNetwork {
    fn https(
        &self,
        request: super::HttpsRequest,
        client: Arc<super::HttpsClient>,
    ) -> super::HttpsExchange {
        Box::pin(async move { client.send(request).await })
    }

    #[allow(clippy::disallowed_methods, reason = "the one owner of UDP sockets")]
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        register(std::net::UdpSocket::bind(address)?)
    }

    #[allow(clippy::disallowed_methods, reason = "the one owner of UDP sockets")]
    fn bind_shared(
        &self,
        address: SocketAddr,
        threads: &[TaskThread],
    ) -> io::Result<Vec<Arc<dyn quinn::AsyncUdpSocket>>> {
        match shared_port::share(std::net::UdpSocket::bind(address)?, threads.len()) {
            Ok(sockets) => {
                let pairs = threads.iter().zip(sockets);
                pairs.map(|(thread, socket)| thread.enter(|_| register(socket))).collect()
            }
            Err(error) => {
                tracing::warn!(%error, "threads cannot share the UDP port; using one thread");
                Ok(vec![self.bind(address)?])
            }
        }
    }

    #[allow(clippy::disallowed_methods, reason = "the one owner of UDP sockets")]
    fn route_mtu(&self, address: SocketAddr) -> Option<usize> {
        let wildcard =
            if address.is_ipv4() { IpAddr::from([0_u8; 4]) } else { IpAddr::from([0_u8; 16]) };
        let socket = std::net::UdpSocket::bind((wildcard, 0)).ok()?;

        // Connecting a UDP socket sends nothing, but selects the route. On Linux, `IP_MTU` works
        // for IPv6 sockets too.
        socket.connect(address).ok()?;
        getsockopt(&socket, sockopt::IpMtu).ok()?.try_into().ok()
    }

    fn has_unix_sockets(&self) -> bool {
        true
    }

    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok((host, port).to_socket_addrs()?.collect())
    }
}

/// Enlarges a socket's buffers, and registers it with the current runtime.
fn register(socket: std::net::UdpSocket) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
    let options = quinn::udp::UdpSockRef::from(&socket);
    let state = quinn::udp::UdpSocketState::new(options)?;

    // Ignore errors: the socket also works with smaller buffers, only more slowly.
    let _ = state.set_recv_buffer_size((&socket).into(), SOCKET_BUFFER_BYTES);
    let _ = state.set_send_buffer_size((&socket).into(), SOCKET_BUFFER_BYTES);

    if let Ok(receive_bytes) = state.recv_buffer_size((&socket).into())
        && let Ok(send_bytes) = state.send_buffer_size((&socket).into())
        && let Some(warning) = buffer_warning(receive_bytes, send_bytes)
    {
        static WARNED: Once = Once::new();
        WARNED.call_once(|| tracing::warn!("{warning}"));
    }

    quinn::Runtime::wrap_udp_socket(&quinn::TokioRuntime, socket)
}

/// Returns a warning if the system granted smaller socket buffers than requested.
fn buffer_warning(receive_bytes: usize, send_bytes: usize) -> Option<String> {
    // Linux reports twice the size that it granted.
    let granted_bytes = receive_bytes.min(send_bytes) / 2;
    if granted_bytes >= SOCKET_BUFFER_BYTES {
        return None;
    }

    Some(format!(
        "the system limits socket buffers to {granted_bytes} bytes, which slows down transfers; \
         set net.core.rmem_max and net.core.wmem_max to at least {SOCKET_BUFFER_BYTES}"
    ))
}

/// Runs blocking work on operating system threads.
#[derive(Default)]
struct Threads(Arc<JobBatches>);

impl Offload for Threads {
    /// Starts a thread that runs queued jobs in order, and delivers each result unless `scope` is
    /// killed.
    #[allow(clippy::disallowed_methods, reason = "the one owner of threads")]
    fn worker(&self, scope: &Scope, name: &str) -> Arc<dyn WorkerQueue> {
        let (sender, receiver) = mpsc::channel();
        let scope = scope.clone();
        let run_jobs = move || {
            for job in receiver {
                if let Some(deliver) = perform(&scope, job) {
                    deliver();
                }
            }
        };

        std::thread::Builder::new()
            .name(name.chars().take(THREAD_NAME_MAX).collect())
            .spawn(run_jobs)
            .expect("the operating system can start a thread");

        Arc::new(ThreadQueue(sender))
    }

    fn blocking(&self, scope: &Scope, job: Job) {
        self.0.post(scope.clone(), job);
    }

    /// Starts a thread with its own single-threaded tokio runtime.
    #[allow(clippy::disallowed_methods, reason = "the one owner of threads")]
    fn thread(&self, scope: &Scope, name: &str) -> io::Result<TaskThread> {
        // The thread runs until `stop_sender` is dropped.
        let (stop_sender, stop_receiver) = tokio::sync::oneshot::channel();
        let (handle_sender, handle_receiver) = mpsc::channel();

        // A runtime must not be dropped inside another one, so the thread builds its own.
        let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = handle_sender.send(Ok(runtime.handle().clone()));
                let _ = runtime.block_on(stop_receiver);
                runtime.shutdown_background();
            }
            Err(error) => drop(handle_sender.send(Err(error))),
        };

        // `run_linked` reports a panic of the thread as a failure of the calling scope.
        let owner = scope.clone();
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || owner.run_linked(TaskName::RuntimeThread, run))?;

        // Give the thread its own scope, because each thread measures its own suspensions and
        // batches its own blocking jobs.
        let runtime = handle_receiver.recv().map_err(io::Error::other)??;
        let scope = scope.for_thread(Arc::new(Threads::default()), runtime.clone());
        Ok(TaskThread { scope, runtime, _running: Some(stop_sender) })
    }

    fn cores(&self) -> usize {
        std::thread::available_parallelism().map_or(1, usize::from)
    }
}

struct ThreadQueue(mpsc::Sender<Job>);

impl WorkerQueue for ThreadQueue {
    fn post(&self, job: Job) {
        // Sending fails if the thread has ended. The job is then dropped, and its caller gets
        // `Killed`.
        let _ = self.0.send(job);
    }
}

/// Runs a job, and returns the callback that delivers its result.
///
/// Returns `None` if the scope is killed before or during the job. Jobs catch their own panics.
fn perform(scope: &Scope, job: Job) -> Option<Delivery> {
    if scope.is_killed() {
        return None;
    }

    let delivery = job();
    if scope.is_killed() { None } else { Some(delivery) }
}

#[cfg(test)]
mod tests {
    use super::super::scope::Killed;
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    #[test]
    fn capped_socket_buffers_are_reported() {
        // Linux reports twice the size that it granted.
        let full = 2 * SOCKET_BUFFER_BYTES;
        assert_eq!(buffer_warning(full, full), None);
        for (receive, send) in [(425_984, full), (full, 425_984)] {
            assert!(
                buffer_warning(receive, send)
                    .is_some_and(|warning| warning.contains("to 212992 bytes"))
            );
        }
    }

    #[test]
    fn the_mtu_of_a_route_is_known() {
        assert!(UdpNetwork.route_mtu(([127, 0, 0, 1], 9).into()).is_some_and(|mtu| mtu >= 1280));
    }

    #[tokio::test]
    async fn a_killed_scope_has_no_tasks() {
        let world = World::production("test");
        let task = world.scope.spawn_request(std::future::pending::<()>());
        let nested = world.scope.spawn_request(async {
            let scope = Scope::current().expect("a scope spawned this task");
            scope.spawn_request(std::future::pending::<()>()).await
        });

        // There are three tasks: `task`, `nested`, and the one that `nested` spawns.
        tokio::task::yield_now().await;
        assert_eq!(world.scope.task_count(), 3);

        world.scope.kill();
        assert!(task.await.is_err());
        assert!(nested.await.is_err());
        assert!(world.scope.spawn_request(async {}).await.is_err());
        assert_eq!(world.scope.task_count(), 0);
    }

    #[tokio::test]
    async fn a_paused_scope_runs_no_task_until_it_is_resumed() {
        let world = World::production("test");
        let scope = world.scope.clone();
        let steps = Arc::new(AtomicU32::new(0));

        // Creates a task that increments `steps` each time that it runs.
        let count_steps = |steps: &Arc<AtomicU32>| {
            let steps = steps.clone();
            async move {
                loop {
                    steps.fetch_add(1, Ordering::Relaxed);
                    tokio::task::yield_now().await;
                }
            }
        };

        // Gives the other tasks ten chances to run, and then reads the counter.
        let steps_after_yielding = async || {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            steps.load(Ordering::Relaxed)
        };

        world.scope.spawn_request(count_steps(&steps));
        assert!(steps_after_yielding().await > 0);

        scope.pause();
        assert!(world.scope.is_paused(), "clones are the same scope");
        let steps_at_pause = steps_after_yielding().await;
        let late_task = world.scope.spawn_request(async { 7 });
        assert_eq!(steps_after_yielding().await, steps_at_pause);
        assert!(!late_task.is_finished());

        scope.resume();
        assert!(steps_after_yielding().await > steps_at_pause);
        assert_eq!(late_task.await, Ok(7));
    }

    #[tokio::test]
    async fn a_paused_scope_can_be_killed() {
        let world = World::production("test");
        let waiting = world.scope.spawn_request(std::future::pending::<()>());

        world.scope.pause();
        let unstarted = world.scope.spawn_request(async {});
        tokio::task::yield_now().await;

        world.scope.kill();
        assert_eq!((waiting.await, unstarted.await), (Err(Killed), Err(Killed)));
        assert_eq!(world.scope.task_count(), 0);
        world.scope.resume();
    }

    #[tokio::test]
    async fn a_worker_works_in_order() {
        let world = World::production("test");
        let worker = world.scope.worker(TaskName::ChunkWrites);

        // `post` queues a job without waiting. `run` waits for its job, and so for all earlier
        // ones.
        let (sender, receiver) = mpsc::channel();
        for number in 0..10 {
            let sender = sender.clone();
            worker.post(move || sender.send(number), |_| {});
        }
        assert_eq!(worker.run(|| 7).await.unwrap(), 7);
        assert_eq!(receiver.try_iter().collect::<Vec<_>>(), (0..10).collect::<Vec<_>>());
        assert_eq!(worker.waiting(), 0);

        // Block the worker, so that further jobs queue up.
        let (release_sender, release_receiver) = mpsc::channel::<()>();
        let (start_sender, start_receiver) = mpsc::channel();
        worker.post(
            move || {
                start_sender.send(()).unwrap();
                let _ = release_receiver.recv();
            },
            |()| {},
        );
        start_receiver.recv().unwrap();

        for _ in 0..3 {
            worker.post(|| {}, |()| {});
        }
        assert_eq!(worker.waiting(), 3, "the running job does not wait");

        drop(release_sender);
        worker.run(|| {}).await.unwrap();
        assert_eq!(worker.waiting(), 0);
    }

    #[tokio::test]
    async fn an_owned_task_ends_with_its_handle() {
        let world = World::production("test");
        let task = world.scope.spawn_request(std::future::pending::<()>()).owned();
        drop(task);

        tokio::time::timeout(Duration::from_secs(5), async {
            while world.scope.task_count() > 0 {
                tokio::task::yield_now().await;
            }
        })
        .await
        .expect("the task ends");
    }
}
