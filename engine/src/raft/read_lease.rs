//! Ties the table of [read leases](dfs_core::lease::read_lease) to one term of this leader, together with
//! that of [delegations](dfs_core::lease::delegation).
//!
//! The table is opened once the leader has applied the entries of all earlier leaders. It is closed
//! when the node stops leading, and before the state shows an entry of a later term or a snapshot.
//! A closed table refuses every call, so no barrier or mark outlives its term.
//!
//! Without holders and delegations, nothing is tracked. That is safe when the first holder arrives:
//!
//! - A holder learns its id only after its own log entry was applied. Batches are applied in order,
//!   so the last untracked batch is visible before the holder's first read.
//! - A read asks for holders and takes its view under the table's lock. If there are none, nobody
//!   can have cached anything older than that view.

mod clock;
mod term;
#[cfg(test)]
mod tests;

pub use clock::LEASE_TICK;
pub(super) use term::{ChangedDelegations, ReplyBarrier};
pub use term::{LeaseStatistics, TermLeases, WaitTotals};

use dfs_core::types::id::{DelegationId, HolderId};
use dfs_metadata::DelegationRecord;
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// Holds this node's open lease table, if it has one.
#[derive(Default)]
pub(super) struct LeaseSlot {
    state: Mutex<SlotState>,
    /// Notified when a table is opened, or gets a holder or a delegation.
    activity: Arc<Notify>,
}

#[derive(Default)]
struct SlotState {
    leases: Option<Arc<TermLeases>>,
    /// The latest term whose entries the state may show.
    applied_term: u64,
}

impl SlotState {
    fn close_unless(&mut self, term: Option<u64>) {
        if let Some(leases) = self.leases.take_if(|leases| Some(leases.term()) != term) {
            leases.close();
        }
    }
}

impl LeaseSlot {
    /// Returns the open table.
    pub(super) fn current(&self) -> Option<Arc<TermLeases>> {
        self.state.lock().leases.clone()
    }

    /// Opens a table for `term`, unless the state has moved on to a later term.
    pub(super) fn open(
        &self,
        term: u64,
        former_holders: BTreeMap<HolderId, String>,
        delegations: BTreeMap<DelegationId, DelegationRecord>,
    ) {
        let mut state = self.state.lock();
        if term < state.applied_term {
            return;
        }

        state.close_unless(None);
        let leases = TermLeases::new(term, former_holders, delegations, self.activity.clone());
        state.leases = Some(Arc::new(leases));
        self.activity.notify_one();
    }

    /// Notes that the state is about to show entries up to `term`. Returns that term's table.
    pub(super) fn advance_to(&self, term: u64) -> Option<Arc<TermLeases>> {
        let mut state = self.state.lock();
        state.applied_term = state.applied_term.max(term);
        state.close_unless(Some(term));
        state.leases.clone()
    }

    /// Closes the table, unless it belongs to the term in which this node leads.
    pub(super) fn close_unless(&self, leading_term: Option<u64>) {
        self.state.lock().close_unless(leading_term);
    }

    /// Closes the table, and fails the requests that wait for it.
    pub(super) fn close(&self) {
        self.close_unless(None);
    }

    /// Waits until a table was opened, or got a holder, since the last call.
    pub(super) async fn activity(&self) {
        self.activity.notified().await;
    }
}
