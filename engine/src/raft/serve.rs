//! Serves the Raft requests of other metadata nodes, which [`network`](super::network) sends.
//!
//! Only metadata nodes are served, and none can act for another one: the vote in a request must
//! belong to the node in the sender's certificate. The request must also name this member, whose id
//! includes the id of its log. A node that lost its log therefore refuses requests for the old log.
//! So does a node whose log turns out to be an older copy: see
//! [`participation`](super::participation).

use super::codec::{LogIdForm, VoteForm};
use super::introductions::Introductions;
use super::local_member::LocalMember;
use super::own_member::OwnMember;
use super::snapshot::SnapshotFile;
use super::transfer::send_snapshot;
use super::types::{MemberId, Payload, TypeConfig};
use super::wire::{
    Append, AppendAnswer, AskLowSpace, AskPreVote, AskVote, FetchSnapshot, InstallSnapshot,
    Introduce, ShowTerm, SnapshotAnswer, SnapshotId, StreamAppends, Timed, TransferLeadership,
    VoteAnswer,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeId, Role};
use dfs_core::wire::Request;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::{CallError, Exchange, ReceiveHalf, SendHalf};
use futures_util::stream::{self, Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError};
use serde::Serialize;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// Maximum time without a message on a stream of log entries.
///
/// If the leader fails, the lost connection ends the stream much earlier.
const STREAM_IDLE: Duration = Duration::from_secs(60 * 60);
/// Maximum time for each step of a transfer or response.
const STEP_WAIT: Duration = Duration::from_secs(10);
/// Minimum time for sending a response, even if the request's deadline has passed.
const REPLY_WAIT_MIN: Duration = Duration::from_secs(1);

/// The sender and the receiver that a request names.
struct Parties {
    /// The sender's vote, which contains its member id.
    from: VoteForm,
    to: MemberId,
}

/// Serves the Raft protocol.
pub(super) struct RaftServer {
    local: Arc<LocalMember>,
    introductions: Arc<Introductions>,
    incoming: IncomingSnapshots,
}

impl RaftServer {
    pub(super) fn new(local: Arc<LocalMember>, introductions: Arc<Introductions>) -> RaftServer {
        RaftServer { local, introductions, incoming: IncomingSnapshots::default() }
    }

    /// Serves one Raft request from another metadata node.
    pub(super) async fn serve(&self, inbound: InboundRequest) {
        // Enter the node's scope, so that the tasks that openraft spawns belong to it. The box
        // halves this future's size.
        self.local.network.scope.clone().enter(Box::pin(self.dispatch(inbound))).await;
    }

    /// Refuses a request, unless it is an introduction, which is answered but otherwise ignored.
    ///
    /// The answer has no secrets, and keeps the sender from recovering a cluster that still runs.
    pub(super) async fn turn_away(&self, inbound: InboundRequest, refusal: Refusal) {
        if inbound.method == Introduce::METHOD {
            reply(inbound.exchange, &self.introductions.introduction()).await;
        } else {
            refuse(inbound.exchange, refusal).await;
        }
    }

    /// Checks that the sender is a metadata node, and passes the request to its handler.
    async fn dispatch(&self, inbound: InboundRequest) {
        let peer = match inbound.peer.node() {
            Some(node) if inbound.peer.role == Role::Metadata => node,
            _ => return refuse(inbound.exchange, Refusal::NotPermitted).await,
        };

        // Each `parties` closure extracts the sender and the receiver that a request claims, which
        // `answer` verifies before it calls the handler.
        match inbound.method {
            AskVote::METHOD => {
                let parties = |ask: &AskVote| Parties { from: ask.vote, to: ask.to };
                self.answer(inbound, peer, parties, Self::vote).await;
            }
            AskPreVote::METHOD => {
                let parties = |AskPreVote(ask): &AskPreVote| Parties { from: ask.vote, to: ask.to };
                self.answer(inbound, peer, parties, Self::pre_vote).await;
            }
            Append::METHOD => {
                let parties = |append: &Append| Parties { from: append.vote, to: append.to };
                self.answer(inbound, peer, parties, Self::append).await;
            }
            TransferLeadership::METHOD => {
                let parties = |transfer: &TransferLeadership| Parties {
                    from: transfer.from,
                    to: transfer.to,
                };
                self.answer(inbound, peer, parties, Self::take_leadership).await;
            }
            ShowTerm::METHOD => self.serve_term(inbound).await,
            StreamAppends::METHOD => self.serve_append_stream(inbound, peer).await,
            InstallSnapshot::METHOD => self.serve_install_snapshot(inbound, peer).await,
            FetchSnapshot::METHOD => self.serve_fetch_snapshot(inbound, peer).await,
            Introduce::METHOD => self.serve_introduction(inbound, peer).await,
            AskLowSpace::METHOD => {
                reply(inbound.exchange, &self.introductions.is_own_disk_low()).await;
            }
            _ => refuse(inbound.exchange, Refusal::UnknownMethod).await,
        }
    }

    /// Responds with the term of this member's latest vote, which the leader uses to confirm reads.
    ///
    /// Refuses if the request is for another member, or if the log is closed or has no vote.
    async fn serve_term(&self, inbound: InboundRequest) {
        match self.admit(inbound.decode(), |show: &ShowTerm| show.to).await {
            Ok((own, _)) => match own.log.term() {
                Some(term) => reply(inbound.exchange, &term).await,
                None => refuse(inbound.exchange, Refusal::NotPermitted).await,
            },
            Err(refusal) => refuse(inbound.exchange, refusal).await,
        }
    }

    /// Accepts the leader's stream of entries, unless this log has lost an acknowledged entry.
    async fn serve_append_stream(&self, inbound: InboundRequest, peer: NodeId) {
        // `admit` checks that the request is for this member, and returns its openraft instance.
        let admission = self.admit(inbound.decode(), |stream: &StreamAppends| stream.to).await;
        let admission = admission.and_then(|(own, stream)| {
            self.local.check_acknowledged(&own, stream.term, stream.acknowledged).map(|()| own)
        });

        match admission {
            Ok(own) => Box::pin(self.append_all(own, inbound.into_exchange(), peer)).await,
            Err(refusal) => refuse(inbound.exchange, refusal).await,
        }
    }

    /// Accepts a snapshot from the leader, and responds once it is installed.
    async fn serve_install_snapshot(&self, inbound: InboundRequest, peer: NodeId) {
        match self.admit(inbound.decode(), |request: &InstallSnapshot| request.to).await {
            // The leader named in the request must be the authenticated `peer`.
            Ok((own, request)) if request.vote.node.node == peer => {
                let (mut send, mut receive) = inbound.into_exchange().into_split();
                let result =
                    Box::pin(self.receive_snapshot(own, request, &mut send, &mut receive)).await;

                send.set_deadline(Instant::now() + STEP_WAIT);
                log_send_error(match result {
                    Ok(answer) => send.send_message(&answer).await.and_then(|()| send.finish()),
                    Err(refusal) => send.refuse(refusal).await,
                });
            }
            Ok(_) => refuse(inbound.exchange, Refusal::NotPermitted).await,
            Err(refusal) => refuse(inbound.exchange, refusal).await,
        }
    }

    /// Sends this leader's snapshot to a member that rebuilds its state.
    async fn serve_fetch_snapshot(&self, inbound: InboundRequest, peer: NodeId) {
        let snapshot = inbound.decode().and_then(|fetch| self.snapshot_for(&fetch, peer));
        let (last, file) = match snapshot {
            Ok(snapshot) => snapshot,
            Err(refusal) => return refuse(inbound.exchange, refusal).await,
        };

        // Ignore a failed transfer, because the other node asks again.
        let (mut send, mut receive) = inbound.into_exchange().into_split();
        if send.send_message(&SnapshotId { last: Some(last), length: file.length }).await.is_ok() {
            let machine = &self.local.network.machine;
            let _ = Box::pin(send_snapshot(machine, file, &mut send, &mut receive)).await;
        }
    }

    /// Responds to another node's introduction with this node's own.
    async fn serve_introduction(&self, inbound: InboundRequest, peer: NodeId) {
        match inbound.decode::<Introduce>() {
            // The authenticated `peer` may introduce only itself.
            Ok(Introduce(introduction)) if introduction.member.node == peer => {
                let answer = self.introductions.answer_introduction(&introduction).await;
                reply(inbound.exchange, &answer).await;
            }
            Ok(_) => refuse(inbound.exchange, Refusal::NotPermitted).await,
            Err(refusal) => refuse(inbound.exchange, refusal).await,
        }
    }

    /// Returns this leader's snapshot and its last log entry, if it includes the requested entry.
    ///
    /// Otherwise starts writing a new snapshot and refuses, so that the requester retries later.
    fn snapshot_for(
        &self,
        fetch: &FetchSnapshot,
        peer: NodeId,
    ) -> Result<(u64, SnapshotFile), Refusal> {
        let state = self.local.state();
        self.local.check_leads(&state)?;
        if state.members.iter().all(|member| member.node != peer) {
            return Err(Refusal::UnknownNode);
        }

        let machine = &self.local.network.machine;
        machine.request_snapshot(fetch.index).ok_or(Refusal::Unavailable)?;

        machine.current_snapshot().ok_or(Refusal::Unavailable)
    }

    /// Checks that a request is for this member, and returns the openraft instance and the request.
    ///
    /// `receiver` extracts the member that the request is addressed to.
    async fn admit<R>(
        &self,
        request: Result<R, Refusal>,
        receiver: impl FnOnce(&R) -> MemberId,
    ) -> Result<(OwnMember, R), Refusal> {
        let request = request?;
        let to = receiver(&request);
        Ok((self.local.admit(to).await?, request))
    }

    /// Serves a request that has a single response.
    ///
    /// `parties` extracts the sender and the receiver that the request names. `handler` runs only
    /// if they are the authenticated `peer` and this member.
    async fn answer<R: Request>(
        &self,
        inbound: InboundRequest,
        peer: NodeId,
        parties: impl Fn(&R) -> Parties,
        handler: impl AsyncFnOnce(&Self, OwnMember, R) -> Result<R::Reply, Refusal>,
    ) {
        let answer = match self.admit(inbound.decode::<R>(), |request| parties(request).to).await {
            Ok((own, request)) if parties(&request).from.node.node == peer => {
                Box::pin(handler(self, own, request)).await
            }
            Ok(_) => Err(Refusal::NotPermitted),
            Err(refusal) => Err(refusal),
        };

        match answer {
            Ok(answer) => reply(inbound.exchange, &answer).await,
            Err(refusal) => refuse(inbound.exchange, refusal).await,
        }
    }

    /// Serves a candidate's vote request. Granting the vote restarts this member's election timer.
    async fn vote(&self, own: OwnMember, ask: AskVote) -> Result<Timed<VoteAnswer>, Refusal> {
        self.check_candidate(&ask)?;
        let request = ask.into_request(own.log.extent().and_then(|log| log.vote));
        let response = own.raft.vote(request).await.map_err(|_| Refusal::Stopping)?;
        if response.vote_granted {
            self.local.elections.postpone();
        }

        Ok(self.local.network.clocks.stamp(response))
    }

    /// Tells a candidate whether this member would vote for it, without changing any state.
    async fn pre_vote(
        &self,
        own: OwnMember,
        ask: AskPreVote,
    ) -> Result<Timed<VoteAnswer>, Refusal> {
        self.check_candidate(&ask.0)?;
        // A pre-vote is never part of a transfer, so this member's vote does not matter.
        let request = ask.0.into_request(None);
        let response = own.raft.pre_vote(request).await.map_err(|_| Refusal::Stopping)?;
        Ok(self.local.network.clocks.stamp(response))
    }

    /// Refuses a candidate that lacks entries which other nodes have reported.
    ///
    /// Raft's own check is not enough, because this node's log may have lost the same entries.
    fn check_candidate(&self, ask: &AskVote) -> Result<(), Refusal> {
        self.local.elections.accepts(ask.last).ok_or(Refusal::Unavailable)
    }

    /// Serves a single append request, which the leader uses for heartbeats.
    async fn append(&self, own: OwnMember, append: Append) -> Result<Timed<AppendAnswer>, Refusal> {
        // In a heartbeat, `previous` is the last entry that this member has acknowledged.
        self.local.check_acknowledged(&own, append.vote.term, append.previous)?;
        let request: AppendEntriesRequest<TypeConfig> =
            append.try_into().map_err(|_| Refusal::Malformed)?;
        check_append(&self.local, &own, &request)?;
        raise_format_level(&self.local, &request).await?;

        let response = own.raft.append_entries(request).await.map_err(|_| Refusal::Stopping)?;
        // Restart the election timer, unless the sender was rejected as an outdated leader.
        if !matches!(response, Err(AppendError::HigherVote(_))) {
            self.local.elections.heard_leader();
        }

        Ok(self.local.network.clocks.stamp(response))
    }

    /// Serves a leadership transfer. A node whose state has diverged refuses to take over.
    async fn take_leadership(
        &self,
        own: OwnMember,
        transfer: TransferLeadership,
    ) -> Result<(), Refusal> {
        if self.local.network.machine.has_diverged() && transfer.to == own.id {
            return Err(Refusal::Unavailable);
        }

        match own.raft.handle_transfer_leader(transfer.into()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Refusal::Unavailable),
            Err(_) => Err(Refusal::Stopping),
        }
    }

    /// Serves a pipelined stream of append requests, and sends the responses in order.
    async fn append_all(&self, own: OwnMember, exchange: Exchange, peer: NodeId) {
        let (mut send, receive) = exchange.into_split();

        // Accept requests only while the leader's log agrees with the entries committed here, and
        // their format level can be stored. The first failure ends the stream.
        let local = self.local.clone();
        let member = own.clone();
        let is_accepted = move |request: &_| {
            let leader_check = check_append(&local, &member, request);
            let level_update = raise_format_level(&local, request);
            async move { leader_check.is_ok() && level_update.await.is_ok() }
        };

        let mut answers =
            pin!(own.raft.stream_append(appends(receive, peer).take_while(is_accepted)));
        while let Some(Ok(answer)) = answers.next().await {
            if answer.is_ok() {
                self.local.elections.heard_leader();
            }
            send.set_deadline(Instant::now() + STEP_WAIT);
            let answer: Timed<AppendAnswer> = self.local.network.clocks.stamp(answer);
            if send.send_message(&answer).await.is_err() {
                return;
            }
        }

        // Ignore a failure to close the stream, because the leader opens a new one anyway.
        let _ = send.finish();
    }

    /// Receives the leader's snapshot into a temporary file, verifies it, and installs it.
    async fn receive_snapshot(
        &self,
        own: OwnMember,
        request: InstallSnapshot,
        send: &mut SendHalf,
        receive: &mut ReceiveHalf,
    ) -> Result<SnapshotAnswer, Refusal> {
        // Cancel any earlier transfer, and wait until it has ended.
        let number = self.incoming.supersede(request.vote)?;
        let mut newest = self.incoming.newest.subscribe();
        let download = timeout(STEP_WAIT, self.local.download.lock()).await;
        let mut download = download.map_err(|_| Refusal::Overloaded)?;

        // Receive the file, but stop as soon as a newer transfer is announced.
        let machine = &self.local.network.machine;
        let superseded = async move {
            let _ = newest.wait_for(|newest| newest.number != number).await;
        };
        let (file, meta) =
            download.receive(machine, request.snapshot, send, receive, superseded).await?;

        // If the snapshot is newer than this node's state, check that it includes everything
        // applied here, because it will replace that state.
        let includes_own_state = match machine.applied_position() {
            Some(applied) if Some(applied.index) < meta.last_log_id.map(|last| last.index) => {
                let file = file.clone();
                let check = machine.scope().blocking(move || file.has_position(applied.position));
                check.await.map_err(|_| Refusal::Stopping)?.map_err(|_| Refusal::StoreFailed)?
            }
            _ => true,
        };

        // If the leader lacks changes applied here, withdraw from Raft. `check_leader` then refuses
        // the snapshot.
        if !includes_own_state {
            self.local.mark_conflicting();
        }
        self.local.check_leader(
            &own,
            request.vote,
            meta.last_log_id.map(LogIdForm::from).into_iter(),
        )?;

        let snapshot = openraft::Snapshot { meta, snapshot: file };
        let result = own.raft.install_full_snapshot(request.vote.into(), snapshot).await;
        Ok(SnapshotAnswer { vote: result.map_err(|_| Refusal::Stopping)?.vote.into() })
    }
}

/// Checks that this member is active, and that the leader has all entries committed here.
fn check_append(
    local: &LocalMember,
    own: &OwnMember,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<(), Refusal> {
    let entries =
        request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
    local.check_leader(own, request.vote.into(), entries.map(LogIdForm::from))
}

/// Raises the data directory's format level to that of the entries, before they are appended.
///
/// The leader proposes such entries only after the cluster has reached their level, but this node
/// may not have applied that upgrade yet.
fn raise_format_level(
    local: &LocalMember,
    request: &AppendEntriesRequest<TypeConfig>,
) -> impl Future<Output = Result<(), Refusal>> + use<> {
    let levels = request.entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Normal(entry) => Some(entry.level()),
        Payload::Blank | Payload::Membership(_) => None,
    });
    let machine = &local.network.machine;
    let upgrade = match levels.max() {
        Some(level) if level > machine.level().get() => Some((machine.clone(), level)),
        _ => None,
    };

    async move {
        let Some((machine, level)) = upgrade else { return Ok(()) };

        let directory = machine.level().clone();
        let result = machine
            .scope()
            .blocking(move || directory.raise(level))
            .await
            .map_err(|_| Refusal::Stopping)?;
        result.map_err(|error| {
            tracing::error!(%error, "cannot store the cluster's format level");
            Refusal::StoreFailed
        })
    }
}

/// Cancels the transfer of an incoming snapshot when a newer one is announced.
///
/// The earlier sender has probably failed, and waiting for its transfer to time out would delay
/// this node.
#[derive(Debug, Default)]
struct IncomingSnapshots {
    newest: watch::Sender<AnnouncedSnapshot>,
}

/// The snapshot that was announced last.
#[derive(Clone, Copy, Debug, Default)]
struct AnnouncedSnapshot {
    /// The term and the id of the leader that sends the snapshot. `None` before the first snapshot.
    vote: Option<VoteForm>,
    /// The number of snapshots that were announced so far.
    number: u64,
}

impl IncomingSnapshots {
    /// Cancels the current transfer in favour of a new one, and returns the new one's number.
    ///
    /// `vote` identifies the sending leader. It must be at least as recent as the vote of the
    /// current transfer, or the new transfer is refused.
    fn supersede(&self, vote: VoteForm) -> Result<u64, Refusal> {
        let mut number = Err(Refusal::Overloaded);
        self.newest.send_if_modified(|newest| {
            if newest.vote <= Some(vote) {
                *newest = AnnouncedSnapshot { vote: Some(vote), number: newest.number + 1 };
                number = Ok(newest.number);
            }
            number.is_ok()
        });

        number
    }
}

/// Yields the append requests on a stream, until one is unreadable or not from `leader`.
fn appends(
    receive: ReceiveHalf,
    leader: NodeId,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send {
    stream::unfold(receive, move |mut receive| async move {
        receive.set_deadline(Instant::now() + STREAM_IDLE);
        let append = receive.receive_message_or_end::<Append>().await.ok()??;
        if append.vote.node.node != leader {
            return None;
        }
        Some((append.try_into().ok()?, receive))
    })
}

/// Sends a response, and extends the deadline if too little time is left for that.
async fn reply<T: Serialize>(mut exchange: Exchange, answer: &T) {
    let deadline_min = Instant::now() + REPLY_WAIT_MIN;
    exchange.set_deadline(
        exchange.deadline().map_or(deadline_min, |deadline| deadline.max(deadline_min)),
    );
    log_send_error(exchange.reply(answer).await);
}

async fn refuse(exchange: Exchange, refusal: Refusal) {
    log_send_error(exchange.refuse(refusal).await);
}

/// Logs the error if a response could not be sent.
fn log_send_error(result: Result<(), CallError>) {
    if let Err(error) = result {
        tracing::debug!(%error, "a response to a metadata node was lost");
    }
}
