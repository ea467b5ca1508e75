//! Requests to the other metadata nodes. Votes and heartbeats are single calls. Log entries use one
//! pipelined stream for each node. Snapshots are sent on a separate connection for bulk data.
//!
//! Heartbeats are separate from entries, so that a large batch of entries does not delay them.
//!
//! openraft waits until a call ends, so each needs a time limit. The limits that openraft suggests
//! are too short for votes, heartbeats and entries, whose responses may wait for the receiver's
//! disk.

mod stream;

use super::addresses::MemberAddresses;
use super::member_clocks::MemberClocks;
use super::retention::LogUser;
use super::snapshot::SnapshotFile;
use super::state_machine::StateMachine;
use super::transfer::{UNLIMITED_WAIT, send_snapshot};
use super::types::{LogId, Member, MemberId, TypeConfig, Vote};
use super::wire::{
    Append, AskPreVote, AskVote, InstallSnapshot, SnapshotId, StreamAppends, Timed,
    TransferLeadership,
};
use dfs_core::wire::Request;
use dfs_transport::exchange::CallError;
use dfs_transport::lock::Mutex;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use dfs_transport::world::Scope;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Stream};
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, WatchReceiverOf};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Maximum time to wait for a vote. The other node writes its vote to its disk before it responds.
const VOTE_WAIT: Duration = Duration::from_secs(10);
/// Maximum time to wait for the response to a heartbeat. The next heartbeat waits meanwhile.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(210);
/// Maximum time to begin a snapshot transfer.
const ANNOUNCE_WAIT: Duration = Duration::from_secs(10);
/// How often a running snapshot transfer is recorded.
const TRANSFER_TICK: Duration = Duration::from_secs(5);

/// What a client for another member sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Traffic {
    HeartbeatsOnly,
    All,
}

/// Creates a client for each of the other metadata nodes.
#[derive(Clone)]
pub(super) struct RaftNetwork {
    pub(super) scope: Scope,
    pub(super) peers: Peers,
    pub(super) addresses: Arc<MemberAddresses>,
    pub(super) clocks: Arc<MemberClocks>,
    pub(super) machine: StateMachine,
    /// The metrics of the running openraft instance. `None` until it has started.
    pub(super) metrics: Arc<Mutex<Option<MetricsReceiver>>>,
    /// When a snapshot transfer to each member was last seen running.
    pub(super) transfers: Arc<Mutex<BTreeMap<MemberId, Instant>>>,
    /// Notified when an openraft instance was shut down.
    pub(super) stopped: Arc<Notify>,
}

type MetricsReceiver = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

impl RaftNetwork {
    /// Creates a client for the member `target`. If `traffic` is `HeartbeatsOnly`, it sends only
    /// heartbeats.
    fn client(&self, target: MemberId, member: &Member, traffic: Traffic) -> MemberClient {
        let to = Destination::metadata(target.node, member.address);
        MemberClient {
            network: self.clone(),
            to,
            member: target,
            heartbeat: traffic == Traffic::HeartbeatsOnly,
        }
    }

    /// Returns true if a member has been receiving or installing one snapshot for some time.
    pub(super) fn sends_snapshot_to(&self, member: MemberId) -> bool {
        let mut transfers = self.transfers.lock();
        transfers.retain(|_, seen_at| seen_at.elapsed() < 2 * TRANSFER_TICK);
        transfers.contains_key(&member)
    }

    /// Records a running transfer, and keeps the log from `next_index` on for its receiver.
    async fn track_transfer(self, member: MemberId, next_index: u64) -> ! {
        loop {
            self.machine.retain_log(LogUser::Member(member.node), next_index);
            sleep(TRANSFER_TICK).await;
            self.transfers.lock().insert(member, Instant::now());
        }
    }

    /// Returns the request that opens a stream of entries from the leader of `term` to a member.
    ///
    /// The request names the last entry that the member has acknowledged, so that the member can
    /// detect that its log is an older copy.
    fn stream_request(&self, to: MemberId, term: u64) -> StreamAppends {
        let acknowledged = self.acknowledged_by(to, term);
        StreamAppends { to, term, acknowledged: acknowledged.map(Into::into) }
    }

    /// Returns the last entry that a member acknowledged, if this node is the leader of `term`.
    fn acknowledged_by(&self, member: MemberId, term: u64) -> Option<LogId> {
        let receiver = self.metrics.lock().clone()?;
        let metrics = receiver.borrow_watched();
        if metrics.current_term != term {
            return None;
        }

        *metrics.replication.as_ref()?.get(&member)?
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftNetwork {
    type Network = MemberClient;

    async fn new_client(&mut self, target: MemberId, member: &Member) -> MemberClient {
        self.client(target, member, Traffic::All)
    }

    async fn new_heartbeat_client(&mut self, target: MemberId, member: &Member) -> MemberClient {
        self.client(target, member, Traffic::HeartbeatsOnly)
    }
}

/// Sends Raft requests to one metadata node.
pub(super) struct MemberClient {
    network: RaftNetwork,
    to: Destination,
    member: MemberId,
    /// True if the client sends only heartbeats, which use single calls instead of a stream.
    heartbeat: bool,
}

impl MemberClient {
    /// Like [`MemberClient::call`], and records the member's clock.
    async fn call_timed<T>(
        &mut self,
        request: &impl Request<Reply = Timed<T>>,
        wait: Duration,
    ) -> Result<T, RPCError<TypeConfig>> {
        let asked = self.network.clocks.own_time();
        let answer = self.call(request, wait).await?;
        Ok(self.network.clocks.record(self.member, asked, answer))
    }

    /// Sends a request to the member's latest address, and waits up to `wait` for the reply.
    async fn call<R: Request>(
        &mut self,
        request: &R,
        wait: Duration,
    ) -> Result<R::Reply, RPCError<TypeConfig>> {
        let deadline = Instant::now() + wait;
        self.refresh_address();

        self.network
            .peers
            .call(&self.to, ConnectionClass::Control, request, deadline)
            .await
            .inspect_err(|error| self.network.clocks.record_failure(self.member, error))
            .map_err(|error| rpc_error(&error))
    }

    /// Uses the node's new address if it has moved.
    fn refresh_address(&mut self) {
        if let Some(address) = self.network.addresses.get(self.member) {
            self.to.address = address;
        }
    }

    /// Sends a snapshot, and waits for the member to install it.
    async fn send_snapshot(
        &mut self,
        vote: Vote,
        last: Option<u64>,
        file: SnapshotFile,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let snapshot = SnapshotId { last, length: file.length };
        let announcement = InstallSnapshot { to: self.member, vote: vote.into(), snapshot };
        let streaming_error = |error| StreamingError::from(rpc_error(&error));

        let deadline = Instant::now() + ANNOUNCE_WAIT;
        self.refresh_address();
        let exchange = self
            .network
            .peers
            .open(&self.to, ConnectionClass::Bulk, &announcement, deadline)
            .await
            .map_err(streaming_error)?;
        let (mut send, mut receive) = exchange.into_split();
        send_snapshot(&self.network.machine, file, &mut send, &mut receive)
            .await
            .map_err(streaming_error)?;

        // If the member is slow to install the snapshot, a retry would not help.
        receive.set_deadline(Instant::now() + UNLIMITED_WAIT);
        let answer: super::wire::SnapshotAnswer =
            receive.receive_message().await.map_err(streaming_error)?;
        Ok(SnapshotResponse::new(answer.vote.into()))
    }
}

/// Converts a failed call to openraft's error type.
///
/// openraft backs off before it retries an unreachable node, but retries at once after a network
/// error.
fn rpc_error(error: &CallError) -> RPCError<TypeConfig> {
    match error {
        CallError::Unreachable(_) | CallError::Refused(_) => {
            RPCError::Unreachable(Unreachable::new(error))
        }
        CallError::TimedOut | CallError::Broken | CallError::Rerouted => {
            RPCError::Network(NetworkError::new(error))
        }
    }
}

impl RaftNetworkV2<TypeConfig> for MemberClient {
    type SnapshotData = SnapshotFile;

    /// Sends a heartbeat. Log entries are sent by `stream_append` instead, which does not copy
    /// them.
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        debug_assert!(request.entries.is_empty(), "entries go through the stream");
        let answer =
            self.call_timed(&Append::heartbeat(&request, self.member), HEARTBEAT_WAIT).await?;
        Ok(answer.into())
    }

    /// Sends append requests on a pipelined stream, or as single calls if they are heartbeats.
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>>
            + openraft::OptionalSend
            + Unpin
            + 'static,
    {
        if self.heartbeat {
            return stream_append_sequential(self, requests, option);
        }

        self.refresh_address();
        Box::pin(stream::append(&self.network, &self.to, self.member, requests))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self.call_timed(&AskVote::new(&request, self.member), VOTE_WAIT).await?.into())
    }

    /// Asks the other node whether it would vote for this one.
    ///
    /// This overrides openraft's default implementation, which counts an unreachable node as a
    /// vote.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Ok(self
            .call_timed(&AskPreVote(AskVote::new(&request, self.member)), VOTE_WAIT)
            .await?
            .into())
    }

    /// Sends a snapshot to the member, unless openraft cancels the transfer first.
    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let last = snapshot.meta.last_log_id.map(|last| last.index);
        let next_index = last.map_or(0, |last| last + 1);
        let tracking = self.network.clone().track_transfer(self.member, next_index);

        tokio::select! {
            biased;
            never = tracking => never,
            sent = self.send_snapshot(vote, last, snapshot.snapshot) => sent,
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.call(&TransferLeadership::from(request), option.soft_ttl()).await?;
        // The outer result is that of the call, and the inner one that of the transfer request.
        Ok(Ok(()))
    }
}
