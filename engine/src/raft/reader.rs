//! Linearizable reads of the replicated state (section 6.4 of Ongaro's dissertation).
//!
//! A leader applies each entry before it acknowledges it. Once it has applied an entry of its own
//! term, its state also includes every write that earlier leaders acknowledged. From then on, a
//! read only needs proof that there was no newer leader when it arrived. The leader reads the state
//! while a majority confirms this. Concurrent reads share one confirmation.
//!
//! The leader asks just enough members for their term. If they do not confirm it at once, and for
//! the first read of a term, openraft sends heartbeats to all members (read index). No step depends
//! on clocks.
//!
//! A result then waits for the holders of [read leases](super::read_lease) that may have cached an
//! older state of the rows that it has read. If another mount may have deferred changes of these
//! rows, the read recalls that delegation, waits for its end, and runs again.

use super::StateView;
use super::local_member::{LocalMember, not_leader};
use super::query::{self, QueryOutput, Reading, RepeatableRead, StateRead};
use super::read_lease::{ReplyBarrier, TermLeases};
use super::types::MemberId;
use super::waiting::WaitPolicy;
use super::wire::ShowTerm;
use crate::batcher::{BatchWaits, Batcher};
use dfs_core::limit::METADATA_SCANS_MAX;
use dfs_core::model::DelegationConflict;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::DelegationId;
use dfs_metadata as meta;
use dfs_metadata::ReadSet;
use dfs_metadata::lease::Contender;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::{BoxFuture, FutureExt, join_all};
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::ReadPolicy;
use openraft::raft::linearizable_read::LinearizerOption;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout};

/// Maximum time that a read waits for a quorum, and for the state to include the latest entries.
const READ_WAIT: Duration = Duration::from_secs(1);
/// The leader waits this long, plus twice the last latency, for a bare majority to confirm a read.
/// After that, it asks all members.
const FAST_PATH_GRACE: Duration = Duration::from_millis(2);
/// Cap on the remembered confirmation latency, so that one slow response barely delays the next
/// fallback to all members.
const LATENCY_MAX: Duration = Duration::from_millis(100);

/// Receives the term in which this node was confirmed as the leader.
type WaitingRead = oneshot::Sender<Result<u64, Refusal>>;

/// The result of a read, before it may be revealed.
struct FinishedRead {
    result: Result<QueryOutput, Refusal>,
    barrier: ReplyBarrier,
    /// The delegations whose deferred changes the result may lack.
    conflicts: Vec<DelegationConflict>,
    /// The newest delegation of another mount in the state that was read.
    newest_delegation: Option<DelegationId>,
}

/// Whether a majority confirms that a read has missed no newer leader's writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Consistency {
    Linearizable,
    Unconfirmed,
}

/// State that is kept from one leadership confirmation to the next.
#[derive(Default)]
struct Confirmations {
    /// The offset of the first voter that is asked to confirm a read. It advances when the chosen
    /// voters are too slow.
    rotation: AtomicUsize,
    /// How long the fast path took last time, up to [`LATENCY_MAX`]. Zero if it failed.
    latency: Mutex<Duration>,
}

/// Serves linearizable reads while this metadata node is the leader.
pub(super) struct ConfirmedReader {
    local: Arc<LocalMember>,
    reads: Batcher<WaitingRead>,
    confirmations: Confirmations,
    /// Permits for reads that may take long.
    scans: Arc<Semaphore>,
    /// Held while a lease table is opened.
    opening: tokio::sync::Mutex<()>,
}

impl ConfirmedReader {
    pub(super) fn new(local: Arc<LocalMember>) -> ConfirmedReader {
        ConfirmedReader {
            reads: Batcher::new(&local.network.scope, BatchWaits::BACK_TO_BACK),
            confirmations: Confirmations::default(),
            scans: Arc::new(Semaphore::new(METADATA_SCANS_MAX)),
            opening: tokio::sync::Mutex::default(),
            local,
        }
    }

    /// Waits until a quorum confirms this leader, and returns the confirmed term.
    async fn confirmed_term(self: &Arc<Self>) -> Result<u64, Refusal> {
        self.local.check_leads(&self.local.states.borrow())?;

        let reader = self.clone();
        let (read, confirmation) = oneshot::channel();
        // Wait for the next round of confirmation. A round that is already running could miss a new
        // leader that was elected just before this call.
        self.reads.add(read, async move |reads| {
            let result = reader.confirm_leadership().await;
            for read in reads {
                let _ = read.send(result.clone());
            }
        });

        confirmation.await.unwrap_or(Err(Refusal::Stopping))
    }

    /// Returns the current term if it is settled: this node, as its leader, has applied an entry of
    /// that term, and therefore all entries of earlier leaders. Only such a term has a lease table.
    fn settled_term(&self) -> Option<u64> {
        let term = self.local.network.machine.leases().current()?.term();
        if term == self.local.states.borrow().term { Some(term) } else { None }
    }

    /// Returns the lease table of the settled term in which this node leads.
    pub(super) fn leases(&self) -> Result<Arc<TermLeases>, Refusal> {
        self.local.check_leads(&self.local.states.borrow())?;
        self.local.network.machine.leases().current().ok_or(Refusal::Unavailable)
    }

    /// Opens the lease table of `term` if necessary. All earlier terms' entries must be applied.
    async fn open_leases(&self, term: u64) -> Result<(), Refusal> {
        let slot = self.local.network.machine.leases();
        let _opening = self.opening.lock().await;
        if slot.current().is_some_and(|leases| leases.term() >= term) {
            return Ok(());
        }

        let former_holders = self.local.read_local(|view| meta::lease_holders(view)).await?;
        let delegations = self.local.read_local(|view| meta::delegations(view)).await?;
        slot.open(term, former_holders, delegations);

        // This node may have been deposed while there was no table to close.
        let leading_term = self.local.states.borrow().leading_term();
        slot.close_unless(leading_term);
        Ok(())
    }

    /// Confirms with a majority that this node still leads, and returns its term.
    async fn confirm_leadership(&self) -> Result<u64, Refusal> {
        // The first read of a term must also wait until the earlier leaders' entries are applied.
        let Some(term) = self.settled_term() else {
            return Box::pin(self.confirm_with_read_index()).await;
        };

        // Try the fast path first, which asks only as many members as a majority needs.
        let started_at = Instant::now();
        let latency = &self.confirmations.latency;
        // Allow twice the last latency. Taking it leaves zero in case the fast path fails.
        let wait = FAST_PATH_GRACE + std::mem::take(&mut *latency.lock()) * 2;
        let mut fast_path = pin!(self.confirm_with_bare_majority(term));
        let fast_result = timeout(wait, &mut fast_path).await;

        // Fall back to asking all members. If the fast path is merely slow, it may still finish
        // first.
        if fast_result != Ok(true) {
            tokio::select! {
                biased;
                true = fast_path, if fast_result.is_err() => {}
                result = Box::pin(self.confirm_with_read_index()) => {
                    // Let the fast path try other members next time.
                    self.confirmations.rotation.fetch_add(1, Ordering::Relaxed);
                    return result;
                }
            }
        }

        *latency.lock() = started_at.elapsed().min(LATENCY_MAX);
        Ok(term)
    }

    /// Confirms this leader by asking just enough voters to form a majority with this node.
    ///
    /// Returns true if they all respond, and none has voted in a term later than `term`.
    ///
    /// Votes for other candidates in `term` do not matter, because a term has only one leader.
    pub(super) async fn confirm_with_bare_majority(&self, term: u64) -> bool {
        let current_membership = || self.local.membership();
        let membership = current_membership();
        // This needs a single set of voters. During a membership change there are two, and the
        // caller falls back to openraft.
        let [voters] = &membership.membership().get_joint_config()[..] else { return false };
        if !voters.contains(&self.local.member()) {
            return false;
        }

        // Asks one voter for its term, and returns true if that is at most this leader's term.
        let confirms = async |&to: &MemberId| {
            let address = self
                .local
                .network
                .addresses
                .get(to)
                .or(membership.get_node(&to).map(|member| member.address));
            let Some(address) = address else { return false };
            let node = Destination::metadata(to.node, address);

            let request = ShowTerm { to };
            let deadline = Instant::now() + READ_WAIT;
            let their_term = self
                .local
                .network
                .peers
                .call(&node, ConnectionClass::Control, &request, deadline)
                .await;
            their_term.is_ok_and(|their_term| their_term <= term)
        };

        // Ask half of the voters, who form a majority with this node. `rotation` selects them, and
        // advances when they are too slow.
        let mut others: Vec<MemberId> =
            voters.iter().copied().filter(|voter| *voter != self.local.member()).collect();
        let first = self.confirmations.rotation.load(Ordering::Relaxed).checked_rem(others.len());
        others.rotate_left(first.unwrap_or(0));
        let answers = join_all(others[..voters.len() / 2].iter().map(confirms)).await;

        // The answers count only if this node's term and the membership did not change meanwhile.
        !answers.contains(&false)
            && self.local.own().log.term() == Some(term)
            && current_membership() == membership
    }

    /// Confirms the leadership with openraft's read index, and returns the term.
    ///
    /// Also waits until all committed entries are applied.
    async fn confirm_with_read_index(&self) -> Result<u64, Refusal> {
        let policy = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(READ_WAIT);
        match timeout(READ_WAIT, self.local.raft().ensure_linearizable(policy)).await {
            Err(_) => Err(Refusal::Unavailable),
            Ok(Ok(applied)) => {
                let term = applied.committed_leader_id().term;
                // This settles the term, so later reads can use the fast path.
                self.open_leases(term).await?;
                Ok(term)
            }
            Ok(Err(RaftError::Fatal(_))) => Err(Refusal::Stopping),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(not_leader(&forward))
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => {
                Err(Refusal::Unavailable)
            }
        }
    }

    /// Waits until a quorum confirms this leader, so that its state includes all acknowledged
    /// writes.
    pub(super) async fn read_index(self: &Arc<Self>) -> Result<(), Refusal> {
        self.confirmed_term().await.map(drop)
    }

    /// Waits until a newly elected leader has applied the entries of all earlier leaders.
    ///
    /// Returns at once if this node has already done so, or is not the leader.
    pub(super) async fn settle(self: &Arc<Self>) -> Result<(), Refusal> {
        let is_new_leader = self.local.is_leader() && self.settled_term().is_none();
        if is_new_leader { Box::pin(self.read_index()).await } else { Ok(()) }
    }

    /// Runs a read, and returns its result once no holder can contradict it. A refusal waits too.
    pub(super) fn read<'a>(
        self: &'a Arc<Self>,
        read: RepeatableRead,
        consistency: Consistency,
        policy: &'a WaitPolicy,
    ) -> Reading<'a> {
        Box::pin(async move {
            let mut newest_at_start = None;

            loop {
                let attempt = read();
                let FinishedRead { result, barrier, mut conflicts, newest_delegation } =
                    self.attempt(attempt, consistency, policy).await?;

                // Ignore the delegations that began after this read, so that they cannot starve it.
                // All of their changes are concurrent with it.
                newest_at_start = newest_at_start.or(newest_delegation);
                conflicts.retain(|conflict| Some(conflict.delegation) <= newest_at_start);
                if conflicts.is_empty() {
                    policy.pass(barrier).await?;
                    return result;
                }

                drop(result);
                let leases = self.leases()?;
                policy.resolve(&leases, conflicts, Contender::Reader).await?;
            }
        })
    }

    /// Runs a read. Returns `None` if its result would need a recall, or a wait for a holder.
    pub(super) fn try_read<'a>(
        self: &'a Arc<Self>,
        read: StateRead,
        consistency: Consistency,
        policy: &'a WaitPolicy,
    ) -> BoxFuture<'a, Result<Option<QueryOutput>, Refusal>> {
        Box::pin(async move {
            let read = self.attempt(read, consistency, policy).await?;
            let is_final = matches!(read.barrier, ReplyBarrier::Open) && read.conflicts.is_empty();
            is_final.then_some(read.result).transpose()
        })
    }

    /// Runs a read once. At most [`METADATA_SCANS_MAX`] linearizable scans run at the same time.
    async fn attempt(
        self: &Arc<Self>,
        read: StateRead,
        consistency: Consistency,
        policy: &WaitPolicy,
    ) -> Result<FinishedRead, Refusal> {
        if consistency == Consistency::Unconfirmed {
            return self.run(read, policy).await;
        }

        self.confirm(async move {
            let StateRead::Query(query) = read else { return self.run(read, policy).await };

            // Move the permit into the query, which keeps running on its thread if the caller stops
            // waiting.
            let permit = self.scans.clone().acquire_owned().await;
            let scan = move |view: &StateView| {
                let _permit = permit;
                query(view)
            };
            self.run(StateRead::Query(Box::new(scan)), policy).await
        })
        .await
    }

    /// Runs a read against the state as of the future's first poll, and finds its obstacles.
    async fn run(&self, read: StateRead, policy: &WaitPolicy) -> Result<FinishedRead, Refusal> {
        // Take the view under the tables' lock, so that they describe exactly this state.
        let leases = self.leases()?;
        let (view, has_holders, newest_delegation) =
            leases.with_delegations(|delegations, table, _| {
                let view = self.local.network.machine.view();
                (view, !table.is_idle(), delegations.newest_foreign(policy.mount()))
            })?;
        let checks_leases = has_holders && policy.awaits_leases();
        let checks_delegations = newest_delegation.is_some() && policy.awaits_delegations();

        if !checks_leases && !checks_delegations {
            let result = self.local.run(read, view).await;
            let barrier = ReplyBarrier::Open;
            return Ok(FinishedRead { result, barrier, conflicts: Vec::new(), newest_delegation });
        }

        let read_set = Arc::new(Mutex::new(ReadSet::default()));
        let result = self.local.run(read, view.clone().tracked(read_set.clone())).await;
        let read_set = std::mem::take(&mut *read_set.lock());
        let barrier = leases.barrier_for(&read_set);

        let conflicts = if checks_delegations && !read_set.is_empty() {
            let mount = policy.mount().cloned();
            let search = query::lookup(move |view| {
                meta::delegation_conflicts(view, &read_set, mount.as_ref())
            });
            query::restore(self.local.run(search, view).await)?
        } else {
            Vec::new()
        };
        Ok(FinishedRead { result, barrier, conflicts, newest_delegation })
    }

    /// Runs `read` while a majority confirms this leader.
    ///
    /// `read` must take its view of the state only when it is first polled.
    async fn confirm<T>(
        self: &Arc<Self>,
        read: impl Future<Output = Result<T, Refusal>>,
    ) -> Result<T, Refusal> {
        let Some(term) = self.settled_term() else {
            // A new leader's state may lack acknowledged writes, so confirm first and read
            // afterwards.
            self.confirmed_term().await?;
            return read.await;
        };

        // Wait for the confirmation even if the read fails, because a refusal can also come from a
        // stale state.
        let (confirmed_term, result) =
            tokio::try_join!(biased; self.confirmed_term(), read.map(Ok))?;

        // Discard the result if the term changed: another leader may have acknowledged writes in
        // between.
        if confirmed_term == term { result } else { Err(Refusal::Unavailable) }
    }
}
