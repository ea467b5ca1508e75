//! The timeouts for one direction of a stream.
//!
/// The timeouts are measured in running time, which excludes periods when this process is
/// suspended.
use crate::connection::{CHECKS_PER_LIMIT, CounterWatch, PeerConnection};
use crate::world::{Expired, Stopwatch};
use dfs_core::limit::LINK_BYTES_PER_SECOND_MIN;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// The timeouts of a transfer. It has no deadline, and continues as long as data flows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferLimits {
    /// How long a wait may last while no packet arrives from the peer.
    pub silence: Duration,
    /// How long a wait may last while no transfer on the connection makes progress.
    pub stall: Duration,
}

/// The timeouts of an exchange: a deadline, [`TransferLimits`], or a mix. At least one is set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitLimits {
    pub(crate) deadline: Option<Instant>,
    pub(crate) silence: Option<Duration>,
    pub(crate) stall: Option<Duration>,
}

impl From<Instant> for WaitLimits {
    fn from(deadline: Instant) -> WaitLimits {
        WaitLimits { deadline: Some(deadline), silence: None, stall: None }
    }
}

impl From<TransferLimits> for WaitLimits {
    fn from(TransferLimits { silence, stall }: TransferLimits) -> WaitLimits {
        WaitLimits { deadline: None, silence: Some(silence), stall: Some(stall) }
    }
}

/// Applies [`WaitLimits`] to a series of reads or writes.
///
/// All these operations share one tokio timer, because a transfer waits every few packets.
#[derive(Debug)]
pub(super) struct WaitTimer {
    pub(super) connection: PeerConnection,
    limits: WaitLimits,
    /// Started when the limits were set.
    stopwatch: Stopwatch,
    next_check: Option<Pin<Box<Sleep>>>,
    /// True if the last call of [`WaitTimer::bound`] had to wait.
    pub(super) has_waited: bool,
}

impl WaitTimer {
    pub(super) fn new(connection: PeerConnection, limits: WaitLimits) -> WaitTimer {
        WaitTimer {
            stopwatch: connection.scope().stopwatch(),
            connection,
            limits,
            next_check: None,
            has_waited: false,
        }
    }

    /// Returns the limits, with the deadline extended by the time this process was suspended.
    pub(super) fn limits(&self) -> WaitLimits {
        let deadline =
            self.limits.deadline.map(|deadline| deadline + self.stopwatch.suspended_time());
        WaitLimits { deadline, ..self.limits }
    }

    /// Replaces the timeouts, and reschedules the next check of them.
    pub(super) fn set_limits(&mut self, limits: WaitLimits) {
        self.limits = limits;
        self.stopwatch = self.connection.scope().stopwatch();

        let delay = self.until_check();
        if let Some(next_check) = &mut self.next_check {
            next_check.as_mut().reset(Instant::now() + delay);
        }
    }

    /// Extends the deadline by the whole seconds that `bytes` take on the slowest supported link.
    pub(super) fn extend_deadline_for(&mut self, bytes: usize) {
        if let Some(deadline) = &mut self.limits.deadline {
            *deadline += Duration::from_secs((bytes / LINK_BYTES_PER_SECOND_MIN) as u64);
        }
    }

    /// Waits for `future`. Fails with [`Expired`] once one of the stream's timeouts is reached.
    pub(super) async fn bound<F: Future>(&mut self, future: F) -> Result<F::Output, Expired> {
        let mut future = pin!(future);

        // Track how long the connection has received no packet, and how long no transfer has
        // advanced.
        let mut packets = CounterWatch::default();
        let mut progress = CounterWatch::default();
        self.has_waited = false;

        poll_fn(|cx| {
            if let Poll::Ready(output) = future.as_mut().poll(cx) {
                return Poll::Ready(Ok(output));
            }
            self.has_waited = true;

            // Check the limits whenever the timer fires. The loop polls each new timer, so that it
            // can wake this task.
            loop {
                if let Some(next_check) = &mut self.next_check {
                    ready!(next_check.as_mut().poll(cx));
                    if self.has_expired(&mut packets, &mut progress) {
                        return Poll::Ready(Err(Expired));
                    }
                }
                self.next_check = Some(Box::pin(sleep(self.until_check())));
            }
        })
        .await
    }

    /// Returns true if the deadline has passed, no packet arrived within the `silence` timeout, or
    /// no transfer advanced within the `stall` timeout.
    fn has_expired(&self, packets: &mut CounterWatch, progress: &mut CounterWatch) -> bool {
        let WaitLimits { deadline, silence, stall } = self.limits;
        let connection = &self.connection;

        // Allow for network delay only if there is a silence timeout. A deadline on its own is
        // exact.
        let allowance = if silence.is_some() { connection.allowance() } else { Duration::ZERO };

        deadline.is_some_and(|deadline| self.stopwatch.now() >= deadline + allowance)
            || silence.is_some_and(|limit| {
                packets.observe(connection.packets(), &self.stopwatch) >= limit + allowance
            })
            || stall.is_some_and(|limit| {
                progress.observe(connection.progress(), &self.stopwatch) >= limit + allowance
            })
    }

    /// Returns the time until the limits have to be checked again.
    ///
    /// The idle timeouts `silence` and `stall` are polled several times per period. A deadline on
    /// its own needs only one check.
    fn until_check(&self) -> Duration {
        let WaitLimits { deadline, silence, stall } = self.limits;
        let shortest_timeout = silence.into_iter().chain(stall).min();

        if let Some(timeout) = shortest_timeout {
            (timeout / CHECKS_PER_LIMIT).max(Duration::from_millis(1))
        } else if let Some(deadline) = deadline {
            deadline.saturating_duration_since(self.stopwatch.now())
        } else {
            Duration::ZERO
        }
    }
}
