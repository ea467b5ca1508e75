//! A slot manages the connection to one peer, which is idle, connecting, connected, or backing off
//! (waiting after a failure).
//!
//! A separate task opens the connection, and all waiting callers get the outcome. A caller that
//! times out does not stop the task. After a failure, callers get the same error at once until the
//! back-off is over.
//!
//! A connection that is unused for a while is dropped and closes when its last stream ends, so an
//! idle node keeps only the connections that it needs.

use super::connect::connect;
use super::large::LargeConnection;
use super::unreachable::UnreachableReason;
use super::{ConnectionClass, Destination};
use crate::connection::PeerConnection;
use crate::endpoint::Shared;
use crate::lock::Mutex;
use crate::world::OwnedTask;
use dfs_core::limit::{CONNECTION_UNUSED_MS, PEER_BACKOFF, STANDSTILL_ENDS_CONNECTIONS_MS};
use dfs_core::types::id::KeyId;
use dfs_core::types::task::TaskName;
use dfs_core::types::time::WallTime;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// How long a connection is kept after its last use.
const UNUSED_MAX: Duration = Duration::from_millis(CONNECTION_UNUSED_MS);
/// A connection is replaced if this process was suspended for this long since its last use.
///
/// The peer may have closed it meanwhile, although buffered packets make it look alive.
const SUSPENSION_MAX: Duration = Duration::from_millis(STANDSTILL_ENDS_CONNECTIONS_MS);

type ConnectOutcome = Result<PeerConnection, UnreachableReason>;

/// The result of asking a slot for its connection without waiting.
pub(super) enum ConnectionStatus {
    Open(PeerConnection),
    /// The last attempt failed for this reason, and it is too early for another.
    Failed(UnreachableReason),
    /// An attempt is in progress. The channel will receive its outcome.
    Pending(watch::Receiver<Option<ConnectOutcome>>),
}

/// The fields of the local certificate that are compared to detect that it was renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LocalCertificate {
    key: KeyId,
    expires: WallTime,
    issuer: Option<KeyId>,
}

impl LocalCertificate {
    fn of(shared: &Shared) -> LocalCertificate {
        let identity = &shared.identity;
        LocalCertificate {
            key: identity.key_id(),
            expires: identity.expires(),
            issuer: identity.issuer(),
        }
    }
}

#[derive(Debug)]
enum SlotState {
    Idle,
    Connecting(watch::Receiver<Option<ConnectOutcome>>),
    Connected {
        connection: PeerConnection,
        large: Option<LargeConnection>,
        /// The local certificate. After a renewal, new requests need a new connection.
        certificate: LocalCertificate,
        used_at: Instant,
        /// The total time for which this process had been suspended as of `used_at`.
        suspended_time: Duration,
        /// Drops the connection once it has been unused for [`UNUSED_MAX`].
        #[allow(dead_code, reason = "held: it ends with the state")]
        idle_task: OwnedTask<()>,
    },
    BackingOff {
        until: Instant,
        reason: UnreachableReason,
    },
}

/// The mutable part of a [`ConnectionSlot`].
#[derive(Debug)]
struct SlotInner {
    state: SlotState,
    /// The number of consecutive failed connection attempts.
    failures: u32,
}

/// Manages the connection to one peer, which is opened when needed and dropped when unused.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    to: Destination,
    class: ConnectionClass,
    inner: Mutex<SlotInner>,
    /// When this slot was last used, as a value of the counter `Slots::uses`. A higher value is
    /// more recent.
    pub(super) used: AtomicU64,
}

impl ConnectionSlot {
    pub(super) fn new(to: Destination, class: ConnectionClass) -> ConnectionSlot {
        let inner = Mutex::new(SlotInner { state: SlotState::Idle, failures: 0 });
        ConnectionSlot { to, class, inner, used: AtomicU64::new(0) }
    }

    /// Returns the round-trip time of the connection, or `None` if there is no connection.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.open_connection().map(|connection| connection.quic().rtt())
    }

    /// Returns the connection if there is one, without resetting its idle timer.
    pub(super) fn open_connection(&self) -> Option<PeerConnection> {
        match &self.inner.lock().state {
            SlotState::Connected { connection, .. } => Some(connection.clone()),
            _ => None,
        }
    }

    /// Returns the connection with large packets if a new transfer may use it.
    pub(super) fn large_connection(&self) -> Option<PeerConnection> {
        match &self.inner.lock().state {
            SlotState::Connected { large, .. } => large.as_ref()?.for_transfer(),
            _ => None,
        }
    }

    /// Returns the connection to the peer, opening it first if needed. The attempt has a timeout.
    pub(super) async fn connection(self: &Arc<Self>, shared: &Arc<Shared>) -> ConnectOutcome {
        let mut attempt = match self.connect_if_needed(shared) {
            ConnectionStatus::Open(connection) => return Ok(connection),
            ConnectionStatus::Failed(reason) => return Err(reason),
            ConnectionStatus::Pending(attempt) => attempt,
        };

        // The connecting task ends without an outcome only if the node is being killed.
        let outcome =
            attempt.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or(Err(UnreachableReason::LocallyStopping))
    }

    /// Returns the connection's status without waiting, and starts to connect if needed.
    pub(super) fn connect_if_needed(self: &Arc<Self>, shared: &Arc<Shared>) -> ConnectionStatus {
        let total_suspended_time = shared.world.scope.suspended_time();
        let current_certificate = LocalCertificate::of(shared);

        let SlotInner { state, .. } = &mut *self.inner.lock();
        match state {
            SlotState::Connected { connection, certificate, used_at, suspended_time, .. } => {
                // Reuse the connection unless it is closed, our certificate was renewed, or this
                // process was suspended for so long that the peer may have dropped it.
                let is_open = connection.quic().close_reason().is_none();
                let is_stale = total_suspended_time >= *suspended_time + SUSPENSION_MAX;
                if is_open && !is_stale && *certificate == current_certificate {
                    *used_at = Instant::now();
                    *suspended_time = total_suspended_time;
                    return ConnectionStatus::Open(connection.clone());
                }
            }
            SlotState::BackingOff { until, reason } if Instant::now() < *until => {
                return ConnectionStatus::Failed(reason.clone());
            }
            // `has_changed` fails if the connecting task no longer exists.
            SlotState::Connecting(outcome) if outcome.has_changed().is_ok() => {
                return ConnectionStatus::Pending(outcome.clone());
            }
            _ => {}
        }

        // There is no usable connection, back-off or running attempt, so start a new attempt.
        let (sender, outcome) = watch::channel(None);
        *state = SlotState::Connecting(outcome.clone());
        shared.world.scope.spawn_request(open(self.clone(), shared.clone(), sender));
        ConnectionStatus::Pending(outcome)
    }

    /// Drops the connection `lost`, unless a new connection has already replaced it.
    pub(super) fn forget(&self, lost: &PeerConnection) {
        let SlotInner { state, .. } = &mut *self.inner.lock();
        if matches!(state, SlotState::Connected { connection, .. } if connection.is_same(lost)) {
            *state = SlotState::Idle;
        }
    }

    /// Returns true if the slot can be removed, because no connection attempt is in progress.
    ///
    /// An open connection outlives its slot until its last stream ends.
    pub(super) fn is_evictable(&self) -> bool {
        !matches!(self.inner.lock().state, SlotState::Connecting(_))
    }

    /// Stores the new connection after a successful attempt, or starts the back-off after a
    /// failure.
    fn record_outcome(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        certificate: LocalCertificate,
        outcome: &ConnectOutcome,
    ) {
        let scope = &shared.world.scope;
        let suspended_time = scope.suspended_time();

        let SlotInner { state, failures } = &mut *self.inner.lock();
        match outcome {
            Ok(connection) => {
                *failures = 0;
                let idle_task = scope
                    .spawn_transient(TaskName::IdleConnection, drop_unused(Arc::downgrade(self)))
                    .owned();
                *state = SlotState::Connected {
                    connection: connection.clone(),
                    large: LargeConnection::beside(connection, shared, self.to),
                    certificate,
                    used_at: Instant::now(),
                    suspended_time,
                    idle_task,
                };
            }
            Err(reason) => {
                *failures += 1;
                let until =
                    Instant::now() + PEER_BACKOFF.after(*failures, shared.world.entropy.number());
                *state = SlotState::BackingOff { until, reason: reason.clone() };

                // Warn only about failures that may need an operator.
                if reason.is_lasting() || matches!(reason, UnreachableReason::WrongPeer { .. }) {
                    tracing::warn!("cannot connect to {}: {reason}", self.to);
                } else {
                    tracing::debug!(failures, "cannot connect to {}: {reason}", self.to);
                }
            }
        }
    }

    /// Drops the connection if it was unused for [`UNUSED_MAX`]. Otherwise returns when to check
    /// again.
    fn drop_unused(&self) -> Option<Instant> {
        let SlotInner { state, .. } = &mut *self.inner.lock();
        let SlotState::Connected { used_at, .. } = state else { return None };

        let until = *used_at + UNUSED_MAX;
        if Instant::now() < until {
            return Some(until);
        }

        *state = SlotState::Idle;
        None
    }
}

/// Connects to the peer of `slot`, and reports the outcome to all waiting callers.
async fn open(
    slot: Arc<ConnectionSlot>,
    shared: Arc<Shared>,
    sender: watch::Sender<Option<ConnectOutcome>>,
) {
    let certificate = LocalCertificate::of(&shared);
    let outcome = connect(&shared, &slot.to, slot.class).await;

    slot.record_outcome(&shared, certificate, &outcome);
    sender.send_replace(Some(outcome));
}

/// Drops the slot's connection once it has been unused for [`UNUSED_MAX`].
///
/// This task is aborted if the slot drops the connection earlier.
async fn drop_unused(slot: Weak<ConnectionSlot>) {
    let mut next_check = Some(Instant::now() + UNUSED_MAX);
    while let Some(time) = next_check {
        sleep_until(time).await;
        next_check = slot.upgrade().and_then(|slot| slot.drop_unused());
    }
}
