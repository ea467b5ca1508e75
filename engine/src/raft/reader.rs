//! Linearizable reads of the replicated state (section 6.4 of Ongaro's dissertation).
//!
//! A leader applies each entry before it acknowledges it. Once it has applied an entry of its own term, its state also has all
//! that earlier leaders have acknowledged. From then on, a read only has to know that there was no newer leader when it arrived.
//! So the state is read while a majority confirms this. Reads that wait at the same time share one confirmation.
//!
//! The leader asks just enough members for their term. If they do not confirm it at once, and for the first read of a term,
//! openraft sends heartbeats to all members (read index). No step depends on clocks.

use super::StateView;
use super::local_member::{LocalMember, not_leader};
use super::query::{Lookup, Query, Reading};
use super::types::MemberId;
use super::wire::ShowTerm;
use crate::batcher::{BatchWaits, Batcher};
use dfs_core::id::Role;
use dfs_core::limit::METADATA_SCANS_MAX;
use dfs_core::refusal::Refusal;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::future::{FutureExt, join_all};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::raft::ReadPolicy;
use openraft::raft::linearizable_read::LinearizerOption;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout};

/// Maximum time that a read waits for a quorum, and for the state to include the latest entries.
const READ_WAIT: Duration = Duration::from_secs(1);
/// All members are asked if those that were asked first take this much longer than twice their usual time.
const FEW_WAIT: Duration = Duration::from_millis(2);
/// Limit of the usual time, so that one pause does not delay the next round much.
const USUAL_MAX: Duration = Duration::from_millis(100);

/// Receives the term in which this node was confirmed as the leader.
type WaitingRead = oneshot::Sender<Result<u64, Refusal>>;

/// What earlier confirmations of the leadership have shown.
#[derive(Default)]
struct Confirmations {
    /// The last term in which this node has led and has applied an entry of that term, or 0.
    term: AtomicU64,
    /// Selects the members that are asked first. It grows whenever they were too slow.
    turn: AtomicUsize,
    /// How long the members that were asked first took last time, up to [`USUAL_MAX`]. Zero if they did not confirm.
    usual: Mutex<Duration>,
}

/// The reads of this metadata node while it leads.
pub(super) struct ConfirmedReader {
    local: Arc<LocalMember>,
    reads: Batcher<WaitingRead>,
    confirmations: Confirmations,
    /// Permits for reads that may take long.
    scans: Arc<Semaphore>,
}

impl ConfirmedReader {
    pub(super) fn new(local: Arc<LocalMember>) -> ConfirmedReader {
        ConfirmedReader {
            reads: Batcher::new(&local.network.scope, BatchWaits::BACK_TO_BACK),
            confirmations: Confirmations::default(),
            scans: Arc::new(Semaphore::new(METADATA_SCANS_MAX)),
            local,
        }
    }

    /// Returns the term in which a quorum has confirmed this leader after this call.
    async fn confirmed_term(self: &Arc<Self>) -> Result<u64, Refusal> {
        self.local.check_leads(&self.local.states.borrow())?;
        let (reader, (read, confirmed)) = (self.clone(), oneshot::channel());
        // A confirmation that has already begun may have missed a newer leader.
        self.reads.add(read, async move |reads| {
            let result = reader.confirm_leadership().await;
            reads.into_iter().for_each(|read| drop(read.send(result.clone())));
        });
        confirmed.await.unwrap_or(Err(Refusal::Stopping))
    }

    /// Returns the current term if this node has applied an entry of it as the leader.
    fn settled_term(&self) -> Option<u64> {
        let term = self.confirmations.term.load(Ordering::Acquire);
        (term == self.local.states.borrow().term).then_some(term)
    }

    async fn confirm_leadership(&self) -> Result<u64, Refusal> {
        let Some(term) = self.settled_term() else { return Box::pin(self.ask_all()).await };
        let (begun, usual) = (Instant::now(), &self.confirmations.usual);
        let wait = FEW_WAIT + std::mem::take(&mut *usual.lock()) * 2;
        let mut few = pin!(self.ask_few(term));
        let early = timeout(wait, &mut few).await;
        if early != Ok(true) {
            tokio::select! {
                biased;
                true = few, if early.is_err() => {}
                result = Box::pin(self.ask_all()) => {
                    self.confirmations.turn.fetch_add(1, Ordering::Relaxed);
                    return result;
                }
            }
        }
        *usual.lock() = begun.elapsed().min(USUAL_MAX);
        Ok(term)
    }

    /// Returns true if this node and some other members, which are a majority together, have not voted after `term`. Other
    /// votes in `term` do not matter, because a term has only one leader.
    pub(super) async fn ask_few(&self, term: u64) -> bool {
        let members = || self.local.raft().metrics().borrow_watched().membership_config.clone();
        let asked = members();
        // While the members change, there are two sets of voters.
        let [voters] = &asked.membership().get_joint_config()[..] else { return false };
        if !voters.contains(&self.local.member()) {
            return false;
        }
        let agrees = async |&to: &MemberId| {
            let address = self.local.network.addresses.get(to).or(asked.get_node(&to).map(|member| member.address));
            let Some(address) = address else { return false };
            let node = Destination { address, role: Role::Metadata, node: Some(to.node) };
            let (request, deadline) = (ShowTerm { to }, Instant::now() + READ_WAIT);
            let theirs = self.local.network.peers.call(&node, ConnectionClass::Control, &request, deadline).await;
            theirs.is_ok_and(|theirs| theirs <= term)
        };
        let mut others: Vec<MemberId> = voters.iter().copied().filter(|voter| *voter != self.local.member()).collect();
        let first = self.confirmations.turn.load(Ordering::Relaxed).checked_rem(others.len());
        others.rotate_left(first.unwrap_or(0));
        let answers = join_all(others[..voters.len() / 2].iter().map(agrees)).await;
        !answers.contains(&false) && self.local.own().log.term() == Some(term) && members() == asked
    }

    /// Lets openraft confirm the leadership, and waits until all committed entries are applied. Returns the term.
    async fn ask_all(&self) -> Result<u64, Refusal> {
        let policy = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(READ_WAIT);
        match timeout(READ_WAIT, self.local.raft().ensure_linearizable(policy)).await {
            Err(_) => Err(Refusal::Unavailable),
            Ok(Ok(applied)) => {
                let term = applied.committed_leader_id().term;
                self.confirmations.term.fetch_max(term, Ordering::AcqRel);
                Ok(term)
            }
            Ok(Err(RaftError::Fatal(_))) => Err(Refusal::Stopping),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => Err(not_leader(&forward)),
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => Err(Refusal::Unavailable),
        }
    }

    /// Waits until the state includes every write that was acknowledged before this call. A quorum confirms
    /// that this metadata node is still the leader.
    pub(super) async fn read_index(self: &Arc<Self>) -> Result<(), Refusal> {
        self.confirmed_term().await.map(drop)
    }

    /// Waits until a new leader has applied the entries of all earlier ones. Returns at once on other nodes, and afterwards.
    pub(super) async fn settle(self: &Arc<Self>) -> Result<(), Refusal> {
        if self.local.is_leader() && self.settled_term().is_none() { Box::pin(self.read_index()).await } else { Ok(()) }
    }

    /// Reads the replicated state linearizably: the state includes every write that was acknowledged before this call. At most
    /// [`METADATA_SCANS_MAX`] such reads run at once.
    pub(super) fn read(self: &Arc<Self>, query: Query) -> Reading<'_> {
        Box::pin(self.confirm(async {
            let permit = self.scans.clone().acquire_owned().await;
            let read = move |view: &StateView| {
                let _permit = permit;
                query(view)
            };
            self.local.run_query(Box::new(read)).await
        }))
    }

    /// Like [`ConfirmedReader::read`], for a few records. If they are all in memory, no other thread is needed.
    pub(super) fn look_up(self: &Arc<Self>, lookup: Lookup) -> Reading<'_> {
        Box::pin(self.confirm(self.local.look_up(lookup)))
    }

    /// Runs `reading` while a majority confirms this leader. `reading` must take its view only when it is polled.
    async fn confirm<T>(self: &Arc<Self>, reading: impl Future<Output = Result<T, Refusal>>) -> Result<T, Refusal> {
        let Some(term) = self.settled_term() else {
            self.confirmed_term().await?;
            return reading.await;
        };
        // A refusal of `reading` depends on the state too, so it also waits for the confirmation.
        let (confirmed, result) = tokio::try_join!(biased; self.confirmed_term(), reading.map(Ok))?;
        // Another leader may have acknowledged writes between two terms of this one.
        if confirmed == term { result } else { Err(Refusal::Unavailable) }
    }
}
