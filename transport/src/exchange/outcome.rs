//! Statistics of exchanges (requests with all their data): how each ended, and how many bytes were
//! transferred.

use dfs_core::model::refusal::Refusal;
use std::iter::Sum;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use strum::{IntoStaticStr, VariantArray};

/// How the local side ended an exchange, which is one request with all its messages and payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum ExchangeOutcome {
    /// The exchange was dropped before it was finished, or is still open.
    Failed,
    /// The exchange was finished normally.
    Done,
    /// The request was refused, but a retry may succeed, at the same node or at another.
    Retryable,
    /// The request was refused for a reason that a retry does not change.
    Refused,
}

impl ExchangeOutcome {
    /// All outcomes, ordered by their numeric value.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

    /// Returns the name of this outcome in metrics, such as `failed`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Counters of the bytes sent and received on a stream or socket.
#[derive(Debug, Default)]
pub struct Traffic {
    /// The number of bytes sent so far.
    pub sent: AtomicU64,
    /// The number of bytes received so far.
    pub received: AtomicU64,
}

impl Traffic {
    /// Returns the number of bytes sent and the number of bytes received so far, in this order.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        (self.sent.load(Ordering::Relaxed), self.received.load(Ordering::Relaxed))
    }
}

impl<'a> Sum<&'a Traffic> for Traffic {
    fn sum<I: Iterator<Item = &'a Traffic>>(parts: I) -> Traffic {
        let add = |total: (u64, u64), part: (u64, u64)| (total.0 + part.0, total.1 + part.1);
        let (sent, received) = parts.map(Traffic::bytes).fold((0, 0), add);
        Traffic { sent: sent.into(), received: received.into() }
    }
}

/// Reports how an exchange ended, even after the exchange was dropped.
///
/// Clones refer to the same exchange.
#[derive(Clone, Debug, Default)]
pub struct Probe(Arc<ProbeState>);

#[derive(Debug, Default)]
struct ProbeState {
    outcome: AtomicU8,
    is_abandoned: AtomicBool,
}

impl Probe {
    /// Returns how the exchange ended. While the exchange is open, returns
    /// [`ExchangeOutcome::Failed`].
    #[must_use]
    pub fn outcome(&self) -> ExchangeOutcome {
        ExchangeOutcome::ALL[usize::from(self.0.outcome.load(Ordering::Relaxed))]
    }

    /// Returns true if a send, such as a keep-alive, has found that the peer no longer listens.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        self.0.is_abandoned.load(Ordering::Relaxed)
    }

    pub(super) fn set_abandoned(&self) {
        self.0.is_abandoned.store(true, Ordering::Relaxed);
    }

    /// Records how the exchange ended. Only the first call has an effect.
    pub(super) fn set(&self, outcome: ExchangeOutcome) {
        // `Failed` is the initial value, so it also means that no outcome is set yet.
        let failed = ExchangeOutcome::Failed as u8;
        let _ = self.0.outcome.compare_exchange(
            failed,
            outcome as u8,
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }

    pub(super) fn set_refused(&self, refusal: &Refusal) {
        self.set(if refusal.is_retryable() {
            ExchangeOutcome::Retryable
        } else {
            ExchangeOutcome::Refused
        });
    }
}
