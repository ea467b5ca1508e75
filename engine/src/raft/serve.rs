//! Serves the Raft requests of other metadata nodes, which [`network`](super::network) sends.
//!
//! Only metadata nodes are served, and none can act for another one: the vote in a request must belong to the node in
//! the sender's certificate. The request must also name this member, which includes its log. A node that lost its log
//! therefore refuses to vote or to acknowledge entries in place of its former self. So does a node whose log turns out to
//! be an older copy: see [`participation`](super::participation).

use super::codec::{LogIdForm, VoteForm};
use super::introductions::Introductions;
use super::local_member::LocalMember;
use super::network::SNAPSHOT_CHUNK_BYTES;
use super::own_member::OwnMember;
use super::snapshot::SnapshotFile;
use super::state_machine::StateMachine;
use super::types::{MemberId, Payload, TypeConfig};
use super::wire::{
    Append, AppendAnswer, AskPreVote, AskVote, FetchSnapshot, InstallSnapshot, Introduce, ShowTerm, SnapshotAnswer,
    StreamAppends, TransferLeadership, VoteAnswer,
};
use dfs_core::id::{NodeId, Role};
use dfs_core::refusal::Refusal;
use dfs_core::wire::Request;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::{CallError, Exchange, ReceiveHalf};
use futures_util::stream::{self, Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use serde::Serialize;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

/// Maximum time without a message on a stream of log entries. If the leader fails, the loss of the connection ends the
/// stream much earlier.
const STREAM_IDLE: Duration = Duration::from_secs(60 * 60);
/// Maximum time for each step of a transfer or response.
const STEP_WAIT: Duration = Duration::from_secs(10);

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

    /// Serves one request of [`Service::Raft`](dfs_core::wire::Service::Raft) from another metadata node. Call this in
    /// a separate task, because a stream of log entries lasts as long as its leader leads.
    pub(super) async fn serve(&self, inbound: InboundRequest) {
        // openraft spawns tasks in the scope of the current task. Without the box, the future would be twice as large.
        self.local.network.scope.clone().enter(Box::pin(self.serve_inside(inbound))).await;
    }

    async fn serve_inside(&self, inbound: InboundRequest) {
        let Some(peer) = inbound.peer.node().filter(|_| inbound.peer.role == Role::Metadata) else {
            return refuse(inbound.exchange, Refusal::NotPermitted).await;
        };
        match inbound.method {
            AskVote::METHOD => self.answer(inbound, peer, |ask: &AskVote| (ask.vote, ask.to), Self::vote).await,
            AskPreVote::METHOD => {
                self.answer(inbound, peer, |ask: &AskPreVote| (ask.0.vote, ask.0.to), Self::pre_vote).await
            }
            Append::METHOD => {
                self.answer(inbound, peer, |append: &Append| (append.vote, append.to), Self::append).await
            }
            TransferLeadership::METHOD => {
                self.answer(
                    inbound,
                    peer,
                    |transfer: &TransferLeadership| (transfer.from, transfer.to),
                    Self::take_leadership,
                )
                .await;
            }
            ShowTerm::METHOD => match self.admitted(inbound.decode(), |show: &ShowTerm| show.to).await {
                Ok((own, _)) => match own.log.term() {
                    Some(term) => reply(inbound.exchange, &term).await,
                    None => refuse(inbound.exchange, Refusal::NotPermitted).await,
                },
                Err(refusal) => refuse(inbound.exchange, refusal).await,
            },
            StreamAppends::METHOD => {
                let admitted = self.admitted(inbound.decode(), |stream: &StreamAppends| stream.to).await;
                let checked = admitted.and_then(|(own, stream)| {
                    self.local.check_memory(&own, stream.term, stream.acknowledged).map(|()| own)
                });
                match checked {
                    Ok(own) => Box::pin(self.append_all(own, inbound.into_exchange(), peer)).await,
                    Err(refusal) => refuse(inbound.exchange, refusal).await,
                }
            }
            InstallSnapshot::METHOD => {
                match self.admitted(inbound.decode(), |announced: &InstallSnapshot| announced.to).await {
                    Ok((own, announced)) if announced.vote.node.node == peer => {
                        let mut exchange = inbound.into_exchange();
                        match Box::pin(self.receive_snapshot(own, announced, &mut exchange)).await {
                            Ok(answer) => reply(exchange, &answer).await,
                            Err(refusal) => refuse(exchange, refusal).await,
                        }
                    }
                    Ok(_) => refuse(inbound.exchange, Refusal::NotPermitted).await,
                    Err(refusal) => refuse(inbound.exchange, refusal).await,
                }
            }
            FetchSnapshot::METHOD => match inbound.decode().and_then(|fetch| self.snapshot_for(&fetch)) {
                Ok(snapshot) => {
                    let mut exchange = inbound.into_exchange();
                    // After a failure, the other node asks again.
                    if exchange.send_message(&snapshot.length).await.is_ok() {
                        let _ = Box::pin(self.local.network.send_file(&snapshot, &mut exchange)).await;
                    }
                }
                Err(refusal) => refuse(inbound.exchange, refusal).await,
            },
            Introduce::METHOD => match inbound.decode::<Introduce>() {
                Ok(Introduce(introduction)) if introduction.member.node == peer => {
                    let answer = self.introductions.answer_introduction(&introduction).await;
                    reply(inbound.exchange, &answer).await;
                }
                Ok(_) => refuse(inbound.exchange, Refusal::NotPermitted).await,
                Err(refusal) => refuse(inbound.exchange, refusal).await,
            },
            _ => refuse(inbound.exchange, Refusal::UnknownMethod).await,
        }
    }

    /// Returns the snapshot of this leader if it is new enough. Otherwise, starts a new one.
    fn snapshot_for(&self, fetch: &FetchSnapshot) -> Result<SnapshotFile, Refusal> {
        self.local.check_leads(&self.local.state())?;
        let machine = &self.local.network.machine;
        let snapshot = machine.request_snapshot(fetch.index).then(|| machine.current_snapshot()).flatten();
        snapshot.map(|(_, file)| file).ok_or(Refusal::Unavailable)
    }

    /// Returns a request with the member that serves it. `receiver` returns the member that the request is for.
    async fn admitted<R>(
        &self,
        request: Result<R, Refusal>,
        receiver: impl FnOnce(&R) -> MemberId,
    ) -> Result<(OwnMember, R), Refusal> {
        let request = request?;
        let to = receiver(&request);
        Ok((self.local.admit(to).await?, request))
    }

    /// Serves a request that has a single response. `parties` returns the vote and the receiver in the request, and `act`
    /// executes the request.
    async fn answer<R: Request>(
        &self,
        inbound: InboundRequest,
        peer: NodeId,
        parties: impl Fn(&R) -> (VoteForm, MemberId),
        act: impl AsyncFnOnce(&Self, OwnMember, R) -> Result<R::Reply, Refusal>,
    ) {
        let answer = match self.admitted(inbound.decode::<R>(), |request| parties(request).1).await {
            Ok((own, request)) if parties(&request).0.node.node == peer => Box::pin(act(self, own, request)).await,
            Ok(_) => Err(Refusal::NotPermitted),
            Err(refusal) => Err(refusal),
        };
        match answer {
            Ok(answer) => reply(inbound.exchange, &answer).await,
            Err(refusal) => refuse(inbound.exchange, refusal).await,
        }
    }

    async fn vote(&self, own: OwnMember, ask: AskVote) -> Result<VoteAnswer, Refusal> {
        self.check_candidate(&ask)?;
        let response = own.raft.vote(ask.into()).await.map_err(|_| Refusal::Stopping)?;
        if response.vote_granted {
            self.local.elections.voted();
        }
        Ok(response.into())
    }

    async fn pre_vote(&self, own: OwnMember, ask: AskPreVote) -> Result<VoteAnswer, Refusal> {
        self.check_candidate(&ask.0)?;
        own.raft.pre_vote(ask.0.into()).await.map(VoteAnswer::from).map_err(|_| Refusal::Stopping)
    }

    /// Refuses a candidate that lacks entries which other nodes have reported. This node's own log may have lost them.
    fn check_candidate(&self, ask: &AskVote) -> Result<(), Refusal> {
        if self.local.elections.accepts(ask.last) { Ok(()) } else { Err(Refusal::Unavailable) }
    }

    /// Serves a heartbeat.
    async fn append(&self, own: OwnMember, append: Append) -> Result<AppendAnswer, Refusal> {
        self.local.check_memory(&own, append.vote.term, append.previous)?;
        let request: AppendEntriesRequest<TypeConfig> = append.try_into().map_err(|_| Refusal::Malformed)?;
        check_append(&self.local, &own, &request)?;
        store_level(&self.local, &request).await?;
        let (previous, last) = (request.prev_log_id, request.entries.last().map(|entry| entry.log_id));
        let response = own.raft.append_entries(request).await.map_err(|_| Refusal::Stopping)?;
        if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
            self.local.elections.heard_leader();
        }
        Ok(response.into_stream_result(previous, last.or(previous)).into())
    }

    async fn take_leadership(&self, own: OwnMember, transfer: TransferLeadership) -> Result<(), Refusal> {
        if self.local.network.machine.has_diverged() && transfer.to == own.id {
            return Err(Refusal::Unavailable);
        }
        match own.raft.handle_transfer_leader(transfer.into()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Refusal::Unavailable),
            Err(_) => Err(Refusal::Stopping),
        }
    }

    /// Serves a stream of requests to append entries. Responses are sent in order, and later requests may arrive before
    /// them.
    async fn append_all(&self, own: OwnMember, exchange: Exchange, peer: NodeId) {
        let (mut send, receive) = exchange.into_split();
        let (local, member) = (self.local.clone(), own.clone());
        let is_accepted = move |request: &_| {
            let (checked, stored) = (check_append(&local, &member, request), store_level(&local, request));
            async move { checked.is_ok() && stored.await.is_ok() }
        };
        let mut answers = pin!(own.raft.stream_append(appends(receive, peer).take_while(is_accepted)));
        while let Some(Ok(answer)) = answers.next().await {
            if answer.is_ok() {
                self.local.elections.heard_leader();
            }
            send.set_deadline(Instant::now() + STEP_WAIT);
            if send.send_message(&AppendAnswer::from(answer)).await.is_err() {
                return;
            }
        }
        // The leader opens a new stream in any case, so a lost end marker does no harm.
        let _ = send.finish();
    }

    async fn receive_snapshot(
        &self,
        own: OwnMember,
        announced: InstallSnapshot,
        exchange: &mut Exchange,
    ) -> Result<SnapshotAnswer, Refusal> {
        let number = self.incoming.supersede(announced.vote)?;
        let mut newest = self.incoming.newest.subscribe();
        let turn = timeout(STEP_WAIT, self.incoming.turn.acquire()).await;
        let _turn = turn.ok().and_then(Result::ok).ok_or(Refusal::Overloaded)?;
        // Dropping this value removes the received file, whether the installation succeeds or not.
        let incoming = IncomingFile::new(&self.local.network.machine);
        let file = tokio::select! {
            biased;
            _ = newest.wait_for(|newest| newest.number != number) => return Err(Refusal::Overloaded),
            file = incoming.receive(announced.length, exchange) => file?,
        };
        let (verified, applied) = (file.clone(), self.local.network.machine.applied_position());
        let checking = self.local.network.scope.blocking(move || -> io::Result<_> {
            let meta = verified.verify()?;
            // The snapshot replaces the state only if it is newer.
            let replaced = applied.filter(|applied| Some(applied.index) < meta.last_log_id.map(|last| last.index));
            Ok((meta, replaced.map_or(Ok(true), |replaced| verified.has_position(replaced.position))?))
        });
        let (meta, has_own_state) = checking.await.map_err(|_| Refusal::Stopping)?.map_err(|error| {
            tracing::warn!(%error, "the snapshot of the leader is damaged after it was written to this node's disk");
            Refusal::ChecksumMismatch
        })?;
        if !has_own_state {
            self.local.keep_lost_entries();
        }
        self.local.check_leader(&own, announced.vote, meta.last_log_id.map(LogIdForm::from).into_iter())?;
        let snapshot = openraft::Snapshot { meta, snapshot: file };
        let installing = own.raft.install_full_snapshot(announced.vote.into(), snapshot).await;
        Ok(SnapshotAnswer { vote: installing.map_err(|_| Refusal::Stopping)?.vote.into() })
    }
}

/// Refuses a request whose leader lacks entries that are committed here, or if this node no longer takes part.
fn check_append(
    local: &LocalMember,
    own: &OwnMember,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<(), Refusal> {
    let entries = request.prev_log_id.into_iter().chain(request.entries.iter().map(|entry| entry.log_id));
    local.check_leader(own, request.vote.into(), entries.map(LogIdForm::from))
}

/// Gives the data directory the format level of these entries, before they are in its log. The leader has proposed them after the
/// cluster got this level, but this node may not have applied that yet.
fn store_level(
    local: &LocalMember,
    request: &AppendEntriesRequest<TypeConfig>,
) -> impl Future<Output = Result<(), Refusal>> + use<> {
    let levels = request.entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Normal(entry) => Some(entry.level()),
        Payload::Blank | Payload::Membership(_) => None,
    });
    let machine = &local.network.machine;
    let higher = levels.max().filter(|level| *level > machine.level().get()).map(|level| (machine.clone(), level));
    async move {
        let Some((machine, level)) = higher else { return Ok(()) };
        let directory = machine.level().clone();
        machine.scope().blocking(move || directory.raise(level)).await.map_err(|_| Refusal::Stopping)?.map_err(
            |error| {
                tracing::error!(%error, "cannot store the format level of the cluster");
                Refusal::StoreFailed
            },
        )
    }
}

/// Admits one incoming snapshot at a time, and cancels it when a newer one is announced. The sender of the earlier one
/// is probably gone, and waiting for its timeout would delay this metadata node.
#[derive(Debug)]
struct IncomingSnapshots {
    turn: Semaphore,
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

impl Default for IncomingSnapshots {
    fn default() -> Self {
        IncomingSnapshots { turn: Semaphore::new(1), newest: watch::Sender::new(AnnouncedSnapshot::default()) }
    }
}

impl IncomingSnapshots {
    /// Cancels the current snapshot and admits a new one from the leader that `vote` names. Returns the number of the
    /// new snapshot, or an error if the current one comes from a leader with a higher term.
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

/// The file of an incoming snapshot. Dropping this value removes the file. After a crash, the next start removes it.
pub(super) struct IncomingFile {
    machine: StateMachine,
    path: String,
}

impl IncomingFile {
    pub(super) fn new(machine: &StateMachine) -> IncomingFile {
        IncomingFile { machine: machine.clone(), path: machine.temporary() }
    }

    pub(super) async fn receive(&self, length: u64, exchange: &mut Exchange) -> Result<SnapshotFile, Refusal> {
        exchange.expect_payload(length);
        let mut offset = 0;
        while offset < length {
            let mut pieces = Vec::new();
            let mut bytes = 0;
            while bytes < SNAPSHOT_CHUNK_BYTES {
                exchange.set_deadline(Instant::now() + STEP_WAIT);
                match exchange.receive_payload(SNAPSHOT_CHUNK_BYTES - bytes).await {
                    Ok(Some(piece)) => {
                        bytes += piece.len();
                        pieces.push(piece);
                    }
                    Ok(None) => break,
                    Err(_) => return Err(Refusal::DeadlineExceeded),
                }
            }
            let (machine, path, at) = (self.machine.clone(), self.path.clone(), offset);
            let writing = self.machine.scope().blocking(move || -> io::Result<()> {
                let slices: Vec<IoSlice<'_>> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
                machine.disk().open(&path, true)?.write_at(at, &slices)
            });
            writing.await.map_err(|_| Refusal::Stopping)?.map_err(|error| {
                tracing::error!(%error, "cannot write a snapshot of the leader");
                Refusal::StoreFailed
            })?;
            offset += bytes as u64;
        }
        let (machine, path) = (self.machine.clone(), self.path.clone());
        let opening = self.machine.scope().blocking(move || SnapshotFile::open(machine.disk(), &path));
        opening.await.map_err(|_| Refusal::Stopping)?.map_err(|_| Refusal::StoreFailed)
    }
}

impl Drop for IncomingFile {
    fn drop(&mut self) {
        let (scope, machine) = (self.machine.scope().clone(), self.machine.clone());
        let path = std::mem::take(&mut self.path);
        self.machine.scope().spawn_request(async move {
            // If this fails, the next start removes the file.
            let _ = scope.blocking(move || machine.disk().remove(&path)).await;
        });
    }
}

/// Returns the requests on a stream, up to the first one that is not from `leader`.
fn appends(receive: ReceiveHalf, leader: NodeId) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send {
    stream::unfold(receive, move |mut receive| async move {
        receive.set_deadline(Instant::now() + STREAM_IDLE);
        let append = receive.receive_message_or_end::<Append>().await.ok()??;
        if append.vote.node.node != leader {
            return None;
        }
        Some((append.try_into().ok()?, receive))
    })
}

async fn reply<T: Serialize>(mut exchange: Exchange, answer: &T) {
    let soonest = Instant::now() + Duration::from_secs(1);
    exchange.set_deadline(exchange.deadline().map_or(soonest, |deadline| deadline.max(soonest)));
    log_lost(exchange.reply(answer).await);
}

async fn refuse(exchange: Exchange, refusal: Refusal) {
    log_lost(exchange.refuse(refusal).await);
}

fn log_lost(sent: Result<(), CallError>) {
    if let Err(error) = sent {
        tracing::debug!(%error, "a response to a metadata node was lost");
    }
}
