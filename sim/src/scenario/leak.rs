//! Scenarios that break determinism on purpose, to test that this is detected.
//!
//! Each scenario makes one call that the lints forbid. It writes the result to the trace, which
//! then differs between two processes. A task without an owner does not change the trace. It is
//! detected because it is still alive at the end.

#![allow(clippy::disallowed_methods, reason = "these scenarios are leaks")]

use super::{alive_tasks, check_tasks};
use crate::check::verdict::{AnyError, Verdict};
use crate::world::SimWorld;
use std::collections::{HashMap, HashSet};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// A forbidden call that a scenario makes on purpose, to test that the simulator detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leak {
    /// `SystemTime::now`: the result is the real time.
    WallClock,
    /// `std::time::Instant::now`: the result depends on the speed of the computer.
    MonotonicClock,
    /// `std::thread::spawn`: the result depends on when the thread exits.
    Thread,
    /// `std::thread::sleep`: the result depends on the progress of another thread in that time.
    Sleep,
    /// `tokio::task::spawn_blocking`: the result depends on when the job ends.
    Blocking,
    /// Random numbers of the operating system, on a thread that is not seeded.
    Entropy,
    /// The iteration order of a hash map, on a thread that is not seeded.
    HashOrder,
    /// The port that the operating system assigns to a real socket.
    Socket,
    /// `tokio::spawn`: starts a task that has no owner.
    Task,
}

impl Leak {
    pub(super) const ALL: [Leak; 9] = [
        Leak::WallClock,
        Leak::MonotonicClock,
        Leak::Thread,
        Leak::Sleep,
        Leak::Blocking,
        Leak::Entropy,
        Leak::HashOrder,
        Leak::Socket,
        Leak::Task,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Leak::WallClock => "leak-wall-clock",
            Leak::MonotonicClock => "leak-monotonic-clock",
            Leak::Thread => "leak-thread",
            Leak::Sleep => "leak-sleep",
            Leak::Blocking => "leak-blocking",
            Leak::Entropy => "leak-entropy",
            Leak::HashOrder => "leak-hash-order",
            Leak::Socket => "leak-socket",
            Leak::Task => "leak-task",
        }
    }
}

/// Makes one nondeterministic call on purpose, and records its result between two seeded events.
pub(super) async fn play(leak: Leak, world: &mut SimWorld) -> Verdict {
    let tasks_before = alive_tasks();
    let trace = world.trace().clone();
    let mut random = world.random("leak");

    trace.record("before", format_args!("{}", random.number()));
    tokio::time::sleep(Duration::from_millis(random.within(1..=100))).await;
    trace.record(leak.name(), format_args!("{}", make_forbidden_call(leak).await?));
    tokio::time::sleep(Duration::from_millis(random.within(1..=100))).await;
    trace.record("after", format_args!("{}", random.number()));

    check_tasks(tasks_before)
}

/// Makes the forbidden call, and returns its results as text.
///
/// The call is repeated often enough that two processes never get the same results by chance.
async fn make_forbidden_call(leak: Leak) -> Result<String, AnyError> {
    Ok(match leak {
        Leak::WallClock => {
            SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.as_nanos().to_string()
        }
        Leak::MonotonicClock => {
            let durations = (0..20).map(|_| {
                let started_at = Instant::now();
                work();
                started_at.elapsed().as_nanos()
            });
            format!("{:?}", durations.collect::<Vec<_>>())
        }
        Leak::Thread => {
            let mut turns = Vec::new();
            for _ in 0..20 {
                let thread = std::thread::spawn(work);
                turns.push(turns_until(|| thread.is_finished()).await);
            }
            format!("{turns:?}")
        }
        Leak::Sleep => {
            let stop_flag = Arc::new(AtomicBool::new(false));
            let counter = Arc::new(AtomicU64::new(0));
            let thread_stop_flag = stop_flag.clone();
            let thread_counter = counter.clone();
            let thread = std::thread::spawn(move || {
                while !thread_stop_flag.load(Ordering::Relaxed) {
                    thread_counter.fetch_add(1, Ordering::Relaxed);
                }
            });

            std::thread::sleep(Duration::from_millis(20));
            let iterations = counter.load(Ordering::Relaxed);
            stop_flag.store(true, Ordering::Relaxed);
            thread.join().map_err(|_| "the thread panicked")?;
            iterations.to_string()
        }
        Leak::Blocking => {
            let mut turns = Vec::new();
            for _ in 0..20 {
                let job = tokio::task::spawn_blocking(work);
                turns.push(turns_until(|| job.is_finished()).await);
            }
            format!("{turns:?}")
        }
        Leak::Entropy => on_unseeded_thread(|| {
            let key = rustls::crypto::ring::kx_group::X25519.start();
            format!("{:02x?}", key.map(|key| key.pub_key().to_vec()))
        })?,
        Leak::HashOrder => on_unseeded_thread(|| {
            let map: HashMap<u32, u32> = (0..100).map(|number| (number, number)).collect();
            let set: HashSet<u32> = (0..100).collect();
            format!("{:?} {:?}", map.keys().collect::<Vec<_>>(), set.iter().collect::<Vec<_>>())
        })?,
        Leak::Socket => {
            let sockets = (0..8)
                .map(|_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)))
                .collect::<Result<Vec<_>, _>>()?;
            let ports = sockets.iter().map(|socket| Ok(socket.local_addr()?.port()));
            format!("{:?}", ports.collect::<Result<Vec<_>, std::io::Error>>()?)
        }
        Leak::Task => {
            tokio::spawn(std::future::pending::<()>());
            "a task without an owner".to_owned()
        }
    })
}

/// Does some work that takes a little real time.
fn work() {
    for number in 0..20_000_u64 {
        std::hint::black_box(number);
    }
}

/// Returns how often the runtime polls other tasks before `is_done` returns true.
async fn turns_until(is_done: impl Fn() -> bool) -> u64 {
    let mut turns = 0;
    while !is_done() {
        tokio::task::yield_now().await;
        turns += 1;
    }
    turns
}

/// Runs `job` on a new thread outside the simulation.
fn on_unseeded_thread(job: impl FnOnce() -> String + Send + 'static) -> Result<String, AnyError> {
    Ok(std::thread::spawn(job).join().map_err(|_| "the thread panicked")?)
}
