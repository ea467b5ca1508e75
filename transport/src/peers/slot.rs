//! A slot manages the connection to one peer, which is idle, connecting, connected, or backing off (waiting after a
//! failure).
//!
//! A separate task opens the connection, and all waiting callers get the outcome. A caller that gives up does not stop
//! the task. After a failure, callers get the same error at once until the back-off is over.
//!
//! A connection that is unused for a while is dropped and closes when its last stream ends, so an idle node keeps only
//! the connections that it needs.

use super::connect::connect;
use super::large::LargeConnection;
use super::unreachable::UnreachableReason;
use super::{ConnectionClass, Destination};
use crate::connection::PeerConnection;
use crate::endpoint::Shared;
use crate::lock::Mutex;
use crate::world::OwnedTask;
use dfs_core::id::KeyId;
use dfs_core::limit::{CONNECTION_UNUSED_MS, PEER_BACKOFF, STANDSTILL_ENDS_CONNECTIONS_MS};
use dfs_core::task::TaskName;
use dfs_core::time::WallTime;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// How long a connection is kept after its last use.
const UNUSED_MAX: Duration = Duration::from_millis(CONNECTION_UNUSED_MS);

type ConnectOutcome = Result<PeerConnection, UnreachableReason>;

/// Tells a renewed certificate from the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LocalCertificate(KeyId, WallTime, Option<KeyId>);

impl LocalCertificate {
    fn of(shared: &Shared) -> LocalCertificate {
        LocalCertificate(shared.identity.key_id(), shared.identity.expires(), shared.identity.issuer())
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
        used: Instant,
        /// How long the process had stood still in all at the last use.
        standstill: Duration,
        #[allow(dead_code, reason = "held: it ends with the state")]
        dropping_unused: OwnedTask<()>,
    },
    BackingOff {
        until: Instant,
        reason: UnreachableReason,
    },
}

/// Manages the connection to one peer, which is opened when needed and dropped when unused.
#[derive(Debug)]
pub(super) struct ConnectionSlot {
    to: Destination,
    class: ConnectionClass,
    /// The state of the connection, and the number of failed attempts in a row.
    state: Mutex<(SlotState, u32)>,
    /// When this slot was last used, as a value of the counter `Slots::uses`. A higher value is more recent.
    pub(super) used: AtomicU64,
}

impl ConnectionSlot {
    pub(super) fn new(to: Destination, class: ConnectionClass) -> ConnectionSlot {
        ConnectionSlot { to, class, state: Mutex::new((SlotState::Idle, 0)), used: AtomicU64::new(0) }
    }

    /// Returns the round-trip time of the connection, or `None` if there is no connection.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.open_connection().map(|connection| connection.quic().rtt())
    }

    /// Returns the connection if there is one. This does not count as a use.
    pub(super) fn open_connection(&self) -> Option<PeerConnection> {
        match &self.state.lock().0 {
            SlotState::Connected { connection, .. } => Some(connection.clone()),
            _ => None,
        }
    }

    /// Returns the connection with large packets if a new transfer may use it.
    pub(super) fn large_connection(&self) -> Option<PeerConnection> {
        match &self.state.lock().0 {
            SlotState::Connected { large, .. } => large.as_ref()?.for_transfer(),
            _ => None,
        }
    }

    /// Returns the connection to the peer, and opens it first if needed. That ends in bounded time.
    pub(super) async fn connection(self: &Arc<Self>, shared: &Arc<Shared>) -> ConnectOutcome {
        let mut connecting = match self.current(shared) {
            Ok(outcome) => return outcome,
            Err(connecting) => connecting,
        };
        // The connecting task ends without an outcome only if the node is being killed.
        let outcome = connecting.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or(Err(UnreachableReason::LocallyStopping))
    }

    /// Returns the open connection, or the last failure if it is too early for another attempt. Otherwise returns the
    /// channel that will receive the outcome of connecting, which is started if needed.
    pub(super) fn current(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
    ) -> Result<ConnectOutcome, watch::Receiver<Option<ConnectOutcome>>> {
        // After a long standstill, the packets that have waited make a connection look alive that the peer has closed.
        let total = shared.world.scope.standstill();
        let is_stale = |earlier: Duration| total >= earlier + Duration::from_millis(STANDSTILL_ENDS_CONNECTIONS_MS);
        let present = LocalCertificate::of(shared);
        let (state, _) = &mut *self.state.lock();
        match state {
            SlotState::Connected { connection, certificate, used, standstill, .. }
                if connection.quic().close_reason().is_none() && !is_stale(*standstill) && *certificate == present =>
            {
                (*used, *standstill) = (Instant::now(), total);
                return Ok(Ok(connection.clone()));
            }
            SlotState::BackingOff { until, reason } if Instant::now() < *until => return Ok(Err(reason.clone())),
            SlotState::Connecting(outcome) if outcome.has_changed().is_ok() => return Err(outcome.clone()),
            _ => {}
        }
        let (sender, outcome) = watch::channel(None);
        *state = SlotState::Connecting(outcome.clone());
        shared.world.scope.spawn_request(open(self.clone(), shared.clone(), sender));
        Err(outcome)
    }

    /// Drops the connection `lost`, unless a new connection has already replaced it.
    pub(super) fn forget(&self, lost: &PeerConnection) {
        let (state, _) = &mut *self.state.lock();
        if matches!(state, SlotState::Connected { connection, .. } if connection.is_same(lost)) {
            *state = SlotState::Idle;
        }
    }

    /// True if the slot can be removed without interrupting callers, because it is not connecting. An open connection
    /// then stays open until its last stream ends.
    pub(super) fn is_evictable(&self) -> bool {
        !matches!(self.state.lock().0, SlotState::Connecting(_))
    }

    fn settle(self: &Arc<Self>, shared: &Arc<Shared>, certificate: LocalCertificate, outcome: &ConnectOutcome) {
        let standstill = shared.world.scope.standstill();
        let (state, failures) = &mut *self.state.lock();
        match outcome {
            Ok(connection) => {
                *failures = 0;
                let dropping_unused = shared
                    .world
                    .scope
                    .spawn_transient(TaskName::IdleConnection, drop_unused(Arc::downgrade(self)))
                    .owned();
                *state = SlotState::Connected {
                    connection: connection.clone(),
                    large: LargeConnection::beside(connection, shared, self.to),
                    certificate,
                    used: Instant::now(),
                    standstill,
                    dropping_unused,
                };
            }
            Err(reason) => {
                *failures += 1;
                let until = Instant::now() + PEER_BACKOFF.after(*failures, shared.world.entropy.number());
                *state = SlotState::BackingOff { until, reason: reason.clone() };
                if reason.is_lasting() || matches!(reason, UnreachableReason::WrongPeer { .. }) {
                    tracing::warn!("cannot connect to {}: {reason}", self.to);
                } else {
                    tracing::debug!(failures, "cannot connect to {}: {reason}", self.to);
                }
            }
        }
    }

    /// Drops the connection if it was unused for [`UNUSED_MAX`]. Otherwise returns when to check again.
    fn drop_unused(&self) -> Option<Instant> {
        let (state, _) = &mut *self.state.lock();
        let SlotState::Connected { used, .. } = state else { return None };
        let until = *used + UNUSED_MAX;
        if Instant::now() < until {
            return Some(until);
        }
        *state = SlotState::Idle;
        None
    }
}

/// Connects to the peer of `slot`, and reports the outcome to all waiting callers.
async fn open(slot: Arc<ConnectionSlot>, shared: Arc<Shared>, sender: watch::Sender<Option<ConnectOutcome>>) {
    let certificate = LocalCertificate::of(&shared);
    let outcome = connect(&shared, &slot.to, slot.class).await;
    slot.settle(&shared, certificate, &outcome);
    sender.send_replace(Some(outcome));
}

/// Waits until the slot's connection was unused for [`UNUSED_MAX`], and then drops the connection. This task is aborted
/// if the slot drops the connection earlier.
async fn drop_unused(slot: Weak<ConnectionSlot>) {
    let mut until = Some(Instant::now() + UNUSED_MAX);
    while let Some(next) = until {
        sleep_until(next).await;
        until = slot.upgrade().and_then(|slot| slot.drop_unused());
    }
}
