//! Stores a chunk that a client uploads, and forwards the data to the other replicas while it arrives.
//!
//! This node is the primary: the first storage node of the chunk. It sends the data to all other replicas directly. In
//! GFS, each node sends the data to the next one (Ghemawat et al. 2003, section 3.2).
//!
//! 1. The client starts to send only after enough replicas are ready. A successful write needs a write quorum: W copies,
//!    including the primary's, in enough failure domains. So a write with too few nodes fails early.
//! 2. Each piece of data is added to the checksum, to the buffer of each replica, and to the disk. A replica that makes
//!    no progress for [`FORWARD_STALL_MS`] is dropped if a quorum is possible without it. Otherwise the primary waits
//!    while bytes move. If they do not, the write fails, so that the client can choose other nodes.
//! 3. The replicas receive the checksums only after the primary has compared its own with those of the client.
//! 4. Once a quorum is safely on disk, the primary waits [`STRAGGLER_WAIT_MS`] for the others. The `ReplicatorActor`
//!    makes the copies that are still missing.
//! 5. The next heartbeat reports the chunk, so that drains and repair find it before the client has reported it.
//!
//! A small chunk arrives with its request, and is forwarded in the same way: nobody waits in step 1.
//!
//! While the client waits, it receives a keep-alive every
//! [`STILL_WORKING_INTERVAL_MS`](dfs_core::limit::STILL_WORKING_INTERVAL_MS).

use super::copy::{CopyJob, copy_to};
use super::forward::{Forward, ForwardEvent, ForwardedChunk};
use super::{LIMITS, TransferError, on_disk};
use crate::storage::storage_node::StorageNode;
use bytes::Bytes;
use dfs_core::checksum::{ChunkHasher, ChunkSums, Digest};
use dfs_core::id::{ChunkId, Epoch, NodeId};
use dfs_core::limit::{
    DISK_PIECE_BYTES, EAGER_CHUNK_BYTES_MAX, FORWARD_STALL_MS, REPLICA_PATIENCE_MAX_MS, SMALL_FILE_BYTES_MAX,
    STALLS_PER_SILENCE, STRAGGLER_WAIT_MS,
};
use dfs_core::refusal::Refusal;
use dfs_core::token::CopyProof;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{
    ChunkWritten, CopyPermit, ReplicaWritten, WriteAnswer, WriteChunk, WriteReplica, WriteReply, WriteTrailer,
};
use dfs_core::wire::membership::{LateReport, Report};
use dfs_core::wire::metadata::GroupPlacement;
use dfs_engine::chunk_store::{BeginWrite, ChunkWriter};
use dfs_transport::connection::PeerConnection;
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::{CallError, ReceiveHalf, SendHalf};
use futures_util::future::{Fuse, FusedFuture, FutureExt};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::future::Future;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// Serves one [`WriteChunk`] request, with which a client uploads a chunk. Waits for `turn` (a permit) first, and holds
/// the permit until the transfer ends.
///
/// The request is refused if there is no permit before its deadline.
pub async fn serve<T>(node: StorageNode, turn: impl Future<Output = T>, inbound: InboundRequest) {
    let began = Instant::now();
    let allowed = inbound.decode().and_then(|request| AcceptedWrite::new(&node, &inbound.peer.client_name(), request));
    let request = match allowed {
        Ok(request) => request,
        Err(refusal) => return drop(inbound.exchange.refuse(refusal).await),
    };
    let (deadline, mut exchange) = (inbound.deadline, inbound.exchange);
    exchange.limit_transfer(LIMITS);
    let (mut send, mut receive) = exchange.into_split();
    let turn = timeout_at(deadline, turn);
    let Ok(_permit) = send.send_while(&WriteAnswer::Waiting, turn).await else {
        return drop(send.refuse(Refusal::Overloaded).await);
    };
    let outcome = write(&node, &request, &mut send, &mut receive).await;
    node.record_write(request.chunk, request.epoch);
    match outcome {
        Ok((written, length)) => {
            node.traffic.lock().writes.record(length, began.elapsed());
            let report = LateReport {
                chunk: request.chunk,
                epoch: request.epoch,
                length,
                checksum: written.checksum,
                holders: written.holders.clone(),
            };
            let proofs = written.proofs.clone();
            if reply(send, written).await.is_err() {
                // The client has disconnected, so this node reports the copies to the metadata leader.
                node.reports.add(Report::Copies { report, proofs });
            } else if !request.may_be_small_file() {
                node.reports.add(Report::Written { report, proofs });
            }
        }
        Err(TransferError::Refused(refusal)) => {
            tracing::info!(chunk = %request.chunk, epoch = %request.epoch, %refusal, "chunk write refused");
            let _ = send.refuse(refusal).await;
        }
        Err(TransferError::Lost(error)) => {
            tracing::debug!(chunk = %request.chunk, epoch = %request.epoch, %error, "chunk write lost its client");
        }
    }
}

async fn reply(mut send: SendHalf, written: ChunkWritten) -> Result<(), CallError> {
    send.send_message(&WriteReply::Written(written)).await?;
    send.finish()
}

/// A client's request to write a chunk that this node accepts as its primary.
struct AcceptedWrite {
    chunk: ChunkId,
    epoch: Epoch,
    length: u32,
    /// The id of this node.
    primary: NodeId,
    /// The storage nodes of the chunk, and which of them a write needs.
    placement: GroupPlacement,
    /// The other storage nodes that should store a copy.
    replicas: Vec<NodeAddress>,
    /// How long a replica may be silent. After that, it is dropped.
    patience: Duration,
    /// The name in the certificate of the client.
    client: String,
}

impl AcceptedWrite {
    fn new(node: &StorageNode, client: &str, request: WriteChunk) -> Result<AcceptedWrite, Refusal> {
        let chunk = request.chunk();
        let WriteChunk { placement, index, length, patience_ms } = request;
        node.check_token(&placement.permission(client), placement.token(node.id))?;
        let assigned = placement.primary_and_replicas(index).filter(|(primary, _)| primary.node == node.id);
        let (_, replicas) = assigned.ok_or(Refusal::Malformed)?;
        if index.group() != placement.group || !(1..=placement.chunk_size.bytes()).contains(&length) {
            return Err(Refusal::Malformed);
        }
        Ok(AcceptedWrite {
            chunk,
            epoch: placement.epoch,
            length,
            primary: node.id,
            placement,
            replicas,
            patience: Duration::from_millis(patience_ms.min(REPLICA_PATIENCE_MAX_MS).into()),
            client: client.to_owned(),
        })
    }

    /// Returns true if the chunk may be that of a small file, which the metadata does not know before its commit.
    fn may_be_small_file(&self) -> bool {
        self.chunk.index.0 == 0 && self.length < self.placement.chunk_size.bytes().min(SMALL_FILE_BYTES_MAX)
    }

    /// Returns how long the write may make no progress while it waits for a replica that it needs.
    fn stall(&self) -> Duration {
        self.patience * STALLS_PER_SILENCE
    }

    /// Returns the copy of the chunk that `target` should get.
    fn copy_to(&self, target: NodeAddress) -> CopyJob {
        CopyJob { chunk: self.chunk, epoch: self.epoch, target, permit: self.permit() }
    }

    /// Returns what shows the replicas that they should store a copy.
    fn permit(&self) -> CopyPermit {
        CopyPermit::Upload { client: self.client.clone(), placement: self.placement.clone() }
    }

    /// Returns true if this node and the replicas for which `holds` returns true are a write quorum.
    fn has_quorum(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.placement.has_quorum(|node| node == self.primary || holds(node))
    }

    /// Returns the refusal for a write that only this node and the replicas for which `holds` returns true can store.
    fn refusal(&self, holds: impl Fn(NodeId) -> bool, durable: usize, failed: Vec<NodeId>) -> Refusal {
        let quorum = self.placement.write_quorum;
        let copies = self.placement.domains_of(|node| node == self.primary || holds(node));
        match quorum.shortage(&copies).filter(|_| copies.len() >= usize::from(quorum.copies)) {
            Some(shortage) => Refusal::CopiesNotSpread { shortage, failed },
            None => Refusal::TooFewCopies {
                needed: quorum.copies,
                durable: u8::try_from(durable).unwrap_or(u8::MAX),
                failed,
            },
        }
    }
}

async fn write(
    node: &StorageNode,
    request: &AcceptedWrite,
    send: &mut SendHalf,
    receive: &mut ReceiveHalf,
) -> Result<(ChunkWritten, u32), TransferError> {
    let client = receive.connection().clone();
    let begin = on_disk(node, node.store.begin_write(request.chunk, request.epoch, request.length));
    match send.send_while(&WriteAnswer::Waiting, begin).await {
        Ok(BeginWrite::Held { checksum, length }) => {
            send.send_message(&WriteAnswer::Held { checksum }).await?;
            let copying = Box::pin(held(node, request, (checksum, length), &client));
            Ok((send.send_while(&WriteReply::Waiting, copying).await?, length))
        }
        Ok(BeginWrite::Write(mut writer)) => {
            let is_eager = request.length <= EAGER_CHUNK_BYTES_MAX && receive.has_more();
            let mut replication = Replication::open(node, request, is_eager, &client);
            if !is_eager {
                send.send_while(&WriteAnswer::Waiting, replication.await_accepts()).await?;
                send.send_message(&WriteAnswer::Send).await?;
            }
            let taking = pin!(async {
                let sums = replication.stream(receive, &mut writer).await?;
                let written = replication.settle(writer, &sums).await?;
                Ok((written, sums.length))
            });
            if !is_eager {
                return send.send_while(&WriteReply::Waiting, taking).await;
            }
            let written = send.send_while(&WriteAnswer::Waiting, taking).await?;
            // If the client is gone, the reply fails too, and the caller reports the copies.
            let _ = send.send_message(&WriteAnswer::Send).await;
            Ok(written)
        }
        Err(refusal) => Err(refusal.into()),
    }
}

/// Copies a chunk that is already stored on this node to the other replicas.
async fn held(
    node: &StorageNode,
    request: &AcceptedWrite,
    (checksum, length): (Digest, u32),
    client: &PeerConnection,
) -> Result<ChunkWritten, TransferError> {
    let mut holders = vec![(node.id, node.prove(request.chunk, request.epoch, checksum, length))];
    let mut copies: FuturesUnordered<_> = request
        .replicas
        .iter()
        .map(|replica| async move { (replica.node, copy_to(node, request.copy_to(*replica), Some(client)).await) })
        .collect();
    let (mut stalled, mut stragglers) = (pin!(client.stalled(request.stall())), pin!(Fuse::terminated()));
    loop {
        if stragglers.is_terminated() && request.has_quorum(|node| holders.iter().any(|(holder, _)| *holder == node)) {
            stragglers.set(wait_for_stragglers(node).fuse());
        }
        tokio::select! {
            biased;
            copied = copies.next() => match copied {
                Some((node, Ok(written))) => holders.push((node, written.proof)),
                Some((_, Err(error))) => tracing::debug!(chunk = %request.chunk, %error, "a copy failed"),
                None => break,
            },
            () = &mut stragglers => break,
            () = &mut stalled => break,
        }
    }
    drop(copies);
    finish(node, request, length, checksum, holders)
}

/// Waits for as long as further replicas may take once enough copies are durable.
async fn wait_for_stragglers(node: &StorageNode) {
    node.scope.stopwatch().reach(Duration::from_millis(STRAGGLER_WAIT_MS)).await;
}

/// Completes a write. Fails if the nodes that have stored the chunk are no write quorum. Otherwise queues the missing
/// copies for the `ReplicatorActor`.
fn finish(
    node: &StorageNode,
    request: &AcceptedWrite,
    length: u32,
    checksum: Digest,
    holders: Vec<(NodeId, CopyProof)>,
) -> Result<ChunkWritten, TransferError> {
    let (holders, proofs): (Vec<NodeId>, Vec<CopyProof>) = holders.into_iter().unzip();
    let missing = request.replicas.iter().filter(|replica| !holders.contains(&replica.node));
    if !request.has_quorum(|node| holders.contains(&node)) {
        let failed = missing.map(|replica| replica.node).collect();
        return Err(request.refusal(|node| holders.contains(&node), holders.len(), failed).into());
    }
    tracing::debug!(chunk = %request.chunk, epoch = %request.epoch, length, ?holders, "a chunk is durable");
    for replica in missing {
        node.replicator.catch_up(request.copy_to(*replica), length, checksum);
    }
    Ok(ChunkWritten { checksum, holders, proofs })
}

/// Forwards one chunk to the other replicas and tracks which of them have stored it.
struct Replication<'a> {
    node: &'a StorageNode,
    request: &'a AcceptedWrite,
    /// The connection of the client. It makes progress while bytes arrive here or at a replica.
    client: &'a PeerConnection,
    /// The replicas that may still store the chunk, in the order of the request. `None` if a replica is done or has
    /// failed.
    forwards: Vec<Option<Forward>>,
    /// The replicas that have the chunk safely on disk.
    durable: Vec<(NodeId, ReplicaWritten)>,
    /// The replicas that refused the token, or whose path lost large packets. They work, and can be chosen again.
    blameless: Vec<NodeId>,
    events: mpsc::UnboundedReceiver<(usize, ForwardEvent)>,
}

impl<'a> Replication<'a> {
    fn open(
        node: &'a StorageNode,
        request: &'a AcceptedWrite,
        is_eager: bool,
        client: &'a PeerConnection,
    ) -> Replication<'a> {
        let (sender, events) = mpsc::unbounded_channel();
        let AcceptedWrite { chunk, epoch, length, .. } = *request;
        let offer = WriteReplica { chunk, epoch, length, permit: request.permit() };
        let chunk = ForwardedChunk { request: offer, is_eager, patience: request.patience, client: client.clone() };
        let forwards = request
            .replicas
            .iter()
            .enumerate()
            .map(|(place, replica)| Some(Forward::open(node, *replica, chunk.clone(), place, sender.clone())))
            .collect();
        Replication { node, request, client, forwards, durable: Vec::new(), blameless: Vec::new(), events }
    }

    fn open_to(&self, node: NodeId) -> Option<&Forward> {
        self.forwards.iter().flatten().find(|forward| forward.node == node)
    }

    fn is_durable(&self, node: NodeId) -> bool {
        self.durable.iter().any(|(holder, _)| *holder == node)
    }

    /// Returns true if a replica has stored the chunk, or may still do so.
    fn may_store(&self, node: NodeId) -> bool {
        self.is_durable(node) || self.open_to(node).is_some()
    }

    /// Returns true if a write quorum is still possible.
    fn is_possible(&self) -> bool {
        self.request.has_quorum(|node| self.may_store(node))
    }

    fn too_few(&self) -> TransferError {
        let failed = self.request.replicas.iter().map(|replica| replica.node);
        let failed = failed.filter(|node| !self.may_store(*node) && !self.blameless.contains(node)).collect();
        self.request.refusal(|node| self.may_store(node), 0, failed).into()
    }

    fn take(&mut self, place: usize, event: ForwardEvent) {
        let Some(forward) = &mut self.forwards[place] else { return };
        let node = forward.node;
        match event {
            ForwardEvent::Accepted => forward.accepted = true,
            ForwardEvent::Durable(written) => {
                self.durable.push((node, written));
                self.forwards[place] = None;
            }
            ForwardEvent::Failed(error) => {
                if error.needs_new_token() || error == CallError::Rerouted {
                    self.blameless.push(node);
                } else if error == CallError::TimedOut {
                    self.node.record_latency(self.request.replicas[place], self.request.patience);
                }
                tracing::info!(chunk = %self.request.chunk, replica = %node, %error, "a replica does not take the chunk");
                self.forwards[place] = None;
            }
        }
    }

    async fn await_accepts(&mut self) -> Result<(), TransferError> {
        let mut stalled = pin!(self.client.stalled(self.request.stall()));
        while !self.request.has_quorum(|node| self.is_durable(node) || self.open_to(node).is_some_and(|to| to.accepted))
        {
            if !self.is_possible() {
                return Err(self.too_few());
            }
            tokio::select! {
                biased;
                event = self.events.recv() => match event {
                    Some((place, event)) => self.take(place, event),
                    None => return Err(self.too_few()),
                },
                () = &mut stalled => {
                    // Replicas that have not replied in time count as failed.
                    let silent = |forward: &Option<Forward>| forward.as_ref().is_some_and(|forward| !forward.accepted);
                    self.forwards.iter_mut().filter(|forward| silent(forward)).for_each(|forward| *forward = None);
                    return Err(self.too_few());
                }
            }
        }
        Ok(())
    }

    /// Receives the data, forwards it to the replicas and writes it to disk.
    ///
    /// Returns the checksums, or an error if they differ from those that the client sends at the end.
    async fn stream(
        &mut self,
        exchange: &mut ReceiveHalf,
        writer: &mut ChunkWriter,
    ) -> Result<ChunkSums, TransferError> {
        let mut hasher = ChunkHasher::new();
        exchange.expect_payload(u64::from(self.request.length));
        while let Some(payload) = exchange.receive_payload(DISK_PIECE_BYTES).await? {
            self.forward(&payload).await?;
            on_disk(self.node, writer.write_and_inspect(&payload, |blocks| hasher.update(blocks))).await?;
        }
        let trailer: WriteTrailer = exchange.receive_message().await?;
        let sums = hasher.finish();
        if trailer.sums != sums {
            return Err(Refusal::ChecksumMismatch.into());
        }
        Ok(sums)
    }

    async fn forward(&mut self, payload: &Bytes) -> Result<(), TransferError> {
        while let Ok((place, event)) = self.events.try_recv() {
            self.take(place, event);
        }
        let request = self.request;
        for (place, replica) in request.replicas.iter().enumerate() {
            let Some(forward) = &self.forwards[place] else { continue };
            let needed = !request.has_quorum(|node| node != replica.node && self.may_store(node));
            let stall = if needed { request.stall() } else { Duration::from_millis(FORWARD_STALL_MS) };
            tokio::select! {
                biased;
                () = forward.push(payload.clone()) => continue,
                () = self.client.stalled(stall), if needed => {}
                () = async { self.node.scope.stopwatch().reach(stall).await }, if !needed => {}
            }
            tracing::info!(chunk = %self.request.chunk, replica = %forward.node, "dropped a replica that is too slow");
            self.node.record_latency(*replica, stall);
            self.forwards[place] = None;
        }
        if self.is_possible() { Ok(()) } else { Err(self.too_few()) }
    }

    /// Finishes the copy on this node while the replicas finish theirs. Waits until enough copies are safely on disk.
    async fn settle(mut self, writer: ChunkWriter, sums: &ChunkSums) -> Result<ChunkWritten, TransferError> {
        let checksum = sums.checksum();
        for forward in self.forwards.iter().flatten() {
            forward.complete(sums.clone());
        }
        let (node, client, begun) = (self.node, self.client, Instant::now());
        let mut seal = pin!(on_disk(node, writer.seal(sums)));
        let (mut sealed, mut stalled, mut stragglers) = (false, pin!(Fuse::terminated()), pin!(Fuse::terminated()));
        while !sealed || self.forwards.iter().any(Option::is_some) {
            if sealed && stragglers.is_terminated() && self.request.has_quorum(|node| self.is_durable(node)) {
                stragglers.set(wait_for_stragglers(node).fuse());
            }
            tokio::select! {
                biased;
                outcome = &mut seal, if !sealed => {
                    outcome?;
                    sealed = true;
                    // A replica may take as long as the disk of this node did, plus the time that the client allows.
                    stalled.set(client.stalled(begun.elapsed() + self.request.stall()).fuse());
                }
                Some((place, event)) = self.events.recv() => self.take(place, event),
                () = &mut stragglers => break,
                () = &mut stalled => break,
            }
        }
        // The other replicas took at least this long.
        for (forward, replica) in self.forwards.iter().zip(&self.request.replicas) {
            if forward.is_some() {
                self.node.record_latency(*replica, begun.elapsed());
            }
        }
        if !self.is_possible() && !self.blameless.is_empty() {
            return Err(self.too_few());
        }
        let agreeing = self.durable.iter().filter(|(_, written)| written.checksum == checksum);
        let own = (self.node.id, self.node.prove(self.request.chunk, self.request.epoch, checksum, sums.length));
        let holders = std::iter::once(own).chain(agreeing.map(|(node, written)| (*node, written.proof))).collect();
        finish(self.node, self.request, sums.length, checksum, holders)
    }
}
