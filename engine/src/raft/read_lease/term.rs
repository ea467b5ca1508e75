//! One term's tables of leases and delegations, with the requests that wait for them.

use super::clock::LeaseClock;
use dfs_core::model::DelegationConflict;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{DelegationId, HolderId, MountId};
use dfs_core::wire::metadata::Recalls;
use dfs_metadata::lease::{Barrier, LeaseCounts, ReadLeaseTable, StartLimiter};
use dfs_metadata::lease::{Contender, DelegationStatistics, DelegationTable};
use dfs_metadata::{AppliedChange, DelegationRecord, ReadSet};
use dfs_transport::lock::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};

/// The new records of the delegations that some log entries changed. `None` for a removed one.
pub(in crate::raft) type ChangedDelegations = BTreeMap<DelegationId, Option<DelegationRecord>>;

/// The read leases and delegations of one term in which this node leads.
pub struct TermLeases {
    term: u64,
    /// `None` once the table is closed.
    state: Mutex<Option<OpenTable>>,
    activity: Arc<Notify>,
}

struct OpenTable {
    table: ReadLeaseTable,
    delegations: DelegationTable,
    starts: StartLimiter,
    clock: LeaseClock,
    replies: Vec<WaitingReply>,
    /// The waiting renewal of each holder. Dropping the sender wakes it.
    renewals: BTreeMap<HolderId, oneshot::Sender<()>>,
    /// The delegations that requests wait for. Dropping a sender wakes them.
    awaited_delegations: BTreeMap<DelegationId, watch::Sender<()>>,
    /// The number of holders that have ended or expired.
    departures: u64,
    lease_waits: WaitTotals,
    delegation_waits: WaitTotals,
}

/// The finished waits of requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitTotals {
    /// Number of waits.
    pub count: u64,
    /// Their total duration.
    pub time: Duration,
}

impl WaitTotals {
    fn add(&mut self, since: Duration, now: Duration) {
        self.count += 1;
        self.time += now.saturating_sub(since);
    }
}

struct WaitingReply {
    barrier: Barrier,
    since: Duration,
    release: oneshot::Sender<()>,
}

/// Figures about the leases and delegations of the current term, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseStatistics {
    /// The current contents of the table.
    pub counts: LeaseCounts,
    /// Number of recalls that were issued.
    pub recalls: u64,
    /// The waits of replies for the holders of leases.
    pub lease_waits: WaitTotals,
    /// The figures of the delegation table.
    pub delegations: DelegationStatistics,
    /// The waits of requests for delegations.
    pub delegation_waits: WaitTotals,
}

/// A [`Barrier`] together with the only table that can open it.
#[derive(Clone, Debug, Default)]
pub(in crate::raft) enum ReplyBarrier {
    /// The reply need not wait.
    Open,
    /// The reply waits for holders.
    Pending(Arc<TermLeases>, Barrier),
    /// No open table has seen the result, so it must not be revealed.
    #[default]
    Unknown,
}

impl ReplyBarrier {
    /// Waits until the reply may be sent. Fails with [`Refusal::Unavailable`] if the term is over.
    pub(in crate::raft) async fn pass(self) -> Result<(), Refusal> {
        match self {
            ReplyBarrier::Open => Ok(()),
            ReplyBarrier::Unknown => Err(Refusal::Unavailable),
            ReplyBarrier::Pending(leases, barrier) => {
                let (release, receiver) = oneshot::channel();
                leases.with_state(|state| {
                    let since = state.now();
                    state.replies.push(WaitingReply { barrier, since, release });
                    state.wake(since);
                })?;
                receiver.await.map_err(|_| Refusal::Unavailable)
            }
        }
    }
}

impl OpenTable {
    fn is_idle(&self) -> bool {
        self.table.is_idle() && self.delegations.is_idle()
    }

    fn now(&mut self) -> Duration {
        self.clock.read(self.is_idle())
    }

    /// Wakes the renewals that have new recalls, and the replies whose barriers are open.
    fn wake(&mut self, now: Duration) {
        for holder in self.table.take_wakeups() {
            self.renewals.remove(&holder);
        }

        let is_over = |reply: &mut WaitingReply| {
            reply.release.is_closed() || self.table.poll_barrier(&mut reply.barrier)
        };
        for reply in self.replies.extract_if(.., is_over) {
            self.lease_waits.add(reply.since, now);
            // This fails only if the request was cancelled.
            let _ = reply.release.send(());
        }
    }
}

impl TermLeases {
    pub(super) fn new(
        term: u64,
        former_holders: BTreeMap<HolderId, String>,
        records: BTreeMap<DelegationId, DelegationRecord>,
        activity: Arc<Notify>,
    ) -> TermLeases {
        let mut delegations = DelegationTable::default();
        for (id, record) in records {
            delegations.handle_record(id, Some(record), Duration::ZERO);
        }

        let state = OpenTable {
            table: ReadLeaseTable::new(former_holders, Duration::ZERO),
            delegations,
            starts: StartLimiter::default(),
            clock: LeaseClock::start(),
            replies: Vec::new(),
            renewals: BTreeMap::new(),
            awaited_delegations: BTreeMap::new(),
            departures: 0,
            lease_waits: WaitTotals::default(),
            delegation_waits: WaitTotals::default(),
        };
        TermLeases { term, state: Mutex::new(Some(state)), activity }
    }

    pub(in crate::raft) fn term(&self) -> u64 {
        self.term
    }

    pub(super) fn close(&self) {
        *self.state.lock() = None;
    }

    fn with_state<T>(&self, action: impl FnOnce(&mut OpenTable) -> T) -> Result<T, Refusal> {
        self.state.lock().as_mut().map(action).ok_or(Refusal::Unavailable)
    }

    /// Reads the table.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if the term is over.
    pub fn inspect<T>(&self, read: impl FnOnce(&ReadLeaseTable) -> T) -> Result<T, Refusal> {
        self.with_state(|state| read(&state.table))
    }

    /// Calls `change` with the table and its time, and wakes the requests that this affects.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if the term is over.
    pub fn update<T>(
        &self,
        change: impl FnOnce(&mut ReadLeaseTable, Duration) -> T,
    ) -> Result<T, Refusal> {
        self.with_state(|state| {
            let now = state.now();
            let holder_count = state.table.holder_count();
            let output = change(&mut state.table, now);

            state.departures += holder_count.saturating_sub(state.table.holder_count()) as u64;
            state.wake(now);
            output
        })
    }

    /// Calls `action` with both tables and their time. No log entry becomes visible meanwhile.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if the term is over.
    pub fn with_delegations<T>(
        &self,
        action: impl FnOnce(&mut DelegationTable, &ReadLeaseTable, Duration) -> T,
    ) -> Result<T, Refusal> {
        self.with_state(|state| {
            let now = state.now();
            action(&mut state.delegations, &state.table, now)
        })
    }

    /// Recalls the delegations that are in a request's way.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if the term is over.
    pub fn recall(
        &self,
        conflicts: &[DelegationConflict],
        contender: Contender,
    ) -> Result<(), Refusal> {
        self.with_state(|state| {
            let now = state.now();
            for conflict in conflicts {
                state.delegations.handle_conflict(conflict, contender, &mut state.table, now);
            }
            state.wake(now);
        })
    }

    /// Waits until recalled delegations are returned or revoked. Fails if the term ends first.
    pub(in crate::raft) async fn wait_for_ends(
        &self,
        delegations: Vec<DelegationId>,
    ) -> Result<(), Refusal> {
        let since = self.with_state(OpenTable::now)?;

        for id in delegations {
            let end = self.with_state(|state| {
                let is_active = state.delegations.is_active(id);
                is_active.then(|| state.awaited_delegations.entry(id).or_default().subscribe())
            })?;
            if let Some(mut end) = end {
                // Nothing is ever sent, so this returns when the sender is dropped.
                let _ = end.changed().await;
            }
        }

        self.with_state(|state| {
            let now = state.now();
            state.delegation_waits.add(since, now);
        })
    }

    /// Adds a holder, unless it is banned or there are too many. Returns true if it was added.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if the term is over.
    pub fn add_holder(&self, id: HolderId, user: &str, mount: MountId) -> Result<bool, Refusal> {
        let is_admitted = self.with_state(|state| {
            let now = state.now();
            state.starts.admit(user, now)
        })?;

        let is_added =
            is_admitted && self.update(|table, now| table.handle_start(id, user, mount, now))?;
        if is_added {
            self.activity.notify_one();
        }
        Ok(is_added)
    }

    /// Waits until a holder has recalls, another call waits for it, or the term is over.
    pub async fn wait_for_recalls(&self, id: HolderId) {
        let (sender, wakeup) = oneshot::channel();
        let _ = self.with_state(|state| {
            let recalls = state.table.recalls(id);
            if matches!(recalls, Recalls::Listed { recalls, .. } if recalls.is_empty()) {
                state.renewals.insert(id, sender);
            }
        });

        // Each of these events drops the sender.
        let _ = wakeup.await;
    }

    /// Returns how many holders have ended or expired.
    ///
    /// # Errors
    /// [`Refusal::Unavailable`] if the term is over.
    pub fn departures(&self) -> Result<u64, Refusal> {
        self.with_state(|state| state.departures)
    }

    /// Returns the figures for metrics. They are zero if the term is over.
    #[must_use]
    pub fn statistics(&self) -> LeaseStatistics {
        let statistics = self.with_state(|state| {
            let now = state.now();
            LeaseStatistics {
                counts: state.table.counts(now),
                recalls: state.table.recall_count(),
                lease_waits: state.lease_waits,
                delegations: state.delegations.counts(now),
                delegation_waits: state.delegation_waits,
            }
        });
        statistics.unwrap_or_default()
    }

    /// Returns true if the table is open, and nobody can have a lease or a delegation.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.with_state(|state| state.is_idle()) == Ok(true)
    }

    /// Returns the barrier for the reply to a finished read.
    pub(in crate::raft) fn barrier_for(self: &Arc<Self>, read_set: &ReadSet) -> ReplyBarrier {
        self.inspect(|table| self.bind(table.barrier_for(read_set))).unwrap_or_default()
    }

    /// Recalls the leases that `changes` make stale, and returns the barrier of each change.
    ///
    /// `publish` makes the changes visible. It runs under the table's lock, so that no read can get
    /// a mark after the changes together with a view from before them.
    pub(in crate::raft) fn handle_changes(
        self: &Arc<Self>,
        changes: Vec<AppliedChange>,
        delegations: ChangedDelegations,
        publish: impl FnOnce(),
    ) -> Vec<ReplyBarrier> {
        let mut guard = self.state.lock();
        publish();
        let Some(state) = guard.as_mut() else { return vec![ReplyBarrier::Unknown; changes.len()] };

        let now = state.now();

        // A grant can be applied after its holder has ended, and still needs a timer.
        if state.is_idle() && !delegations.is_empty() {
            self.activity.notify_one();
        }
        for (id, record) in delegations {
            state.delegations.handle_record(id, record, now);
            if !state.delegations.is_active(id) {
                state.awaited_delegations.remove(&id);
            }
        }

        let barriers = changes
            .into_iter()
            .map(|change| self.bind(state.table.handle_change(change, now)))
            .collect();
        state.wake(now);
        barriers
    }

    fn bind(self: &Arc<Self>, barrier: Barrier) -> ReplyBarrier {
        if barrier.is_empty() {
            ReplyBarrier::Open
        } else {
            ReplyBarrier::Pending(self.clone(), barrier)
        }
    }
}

impl fmt::Debug for TermLeases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TermLeases({})", self.term)
    }
}
