//! Stores a chunk that a client uploads, and forwards it to the other replicas as it arrives.
//!
//! This node is the primary: the first storage node of the chunk. It sends the data to all other
//! replicas directly. In GFS, each node sends the data to the next one (Ghemawat et al. 2003,
//! section 3.2).
//!
//! 1. The client starts to send only after enough replicas are ready. A successful write needs a
//!    write quorum: W replicas, including the primary's, in enough failure domains. So a write with
//!    too few nodes fails early.
//! 2. Each piece of data is added to the checksum, to the buffer of each replica, and to the disk.
//!    A replica that makes no progress for [`FORWARD_STALL_MS`] is dropped if a quorum is possible
//!    without it. Otherwise the primary waits as long as data still flows. If the flow stops, the
//!    write fails, so that the client can choose other nodes.
//! 3. The replicas receive the checksums only after the primary has compared its own with those of
//!    the client.
//! 4. Once a quorum is safely on disk, the primary waits [`STRAGGLER_WAIT_MS`] for the others. The
//!    `ReplicatorActor` creates the replicas that are still missing.
//! 5. The next heartbeat reports the chunk, so that drains and repair find it before the client has
//!    reported it.
//!
//! A small chunk skips step 1. It arrives together with its request, and the primary forwards both
//! together (an *eager* write).
//!
//! While the client waits, it receives a keep-alive every
//! [`STILL_WORKING_INTERVAL_MS`](dfs_core::limit::STILL_WORKING_INTERVAL_MS).

use super::copy::{CopyError, CopyJob, copy_to};
use super::forward::{Forward, ForwardEvent, ForwardedChunk};
use super::{LIMITS, TransferError, on_disk};
use crate::storage::storage_node::StorageNode;
use bytes::Bytes;
use dfs_core::limit::{
    DISK_PIECE_BYTES, EAGER_CHUNK_BYTES_MAX, FORWARD_STALL_MS, REPLICA_PATIENCE_MAX_MS,
    SMALL_FILE_BYTES_MAX, STALLS_PER_SILENCE, STRAGGLER_WAIT_MS,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::CopyProof;
use dfs_core::types::checksum::{ChunkHasher, ChunkSums, Digest};
use dfs_core::types::id::{ChunkId, Epoch, NodeId};
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{
    ChunkWritten, CopyPermit, ReplicaWritten, WriteAnswer, WriteChunk, WriteReplica, WriteReply,
    WriteTrailer,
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

/// Serves one [`WriteChunk`] request, with which a client uploads a chunk.
///
/// Waits for `permit` first, and holds it until the transfer ends. Refuses the request if its
/// deadline passes during that wait.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let start = Instant::now();
    let authorized_request = inbound
        .decode()
        .and_then(|request| AcceptedWrite::new(&node, &inbound.peer.client_name(), request));
    let request = match authorized_request {
        Ok(request) => request,
        Err(refusal) => {
            let _ = inbound.exchange.refuse(refusal).await;
            return;
        }
    };

    let deadline = inbound.deadline;
    let mut exchange = inbound.exchange;
    exchange.limit_transfer(LIMITS);
    let (mut send, mut receive) = exchange.into_split();

    let permit = timeout_at(deadline, permit);
    let Ok(_permit) = send.send_while(&WriteAnswer::Waiting, permit).await else {
        let _ = send.refuse(Refusal::Overloaded).await;
        return;
    };

    let outcome = write(&node, &request, &mut send, &mut receive).await;
    // Remember even a failed write, so that its chunk is deleted if no file uses it.
    node.record_write(request.chunk, request.epoch);

    match outcome {
        Ok(CompletedWrite { confirmation, length }) => {
            node.traffic.lock().writes.record(length, start.elapsed());

            let report = LateReport {
                chunk: request.chunk,
                epoch: request.epoch,
                length,
                checksum: confirmation.checksum,
                holders: confirmation.holders.clone(),
            };
            let proofs = confirmation.proofs.clone();

            if reply(send, confirmation).await.is_err() {
                // The client disconnected, so report the replicas to the metadata leader on its
                // behalf.
                node.reports.add(Report::Copies { report, proofs });
            } else if !request.may_be_small_file() {
                // Let repair learn of the chunk before the client reports it. A small file is
                // skipped, because it has no metadata until its commit.
                node.reports.add(Report::Written { report, proofs });
            }
        }
        Err(TransferError::Refused(refusal)) => {
            tracing::info!(
                chunk = %request.chunk,
                epoch = %request.epoch,
                %refusal,
                "chunk write refused"
            );
            let _ = send.refuse(refusal).await;
        }
        Err(TransferError::Lost(error)) => {
            tracing::debug!(
                chunk = %request.chunk,
                epoch = %request.epoch,
                %error,
                "chunk write lost its client"
            );
        }
    }
}

/// Confirms the write to the client, and closes the stream.
async fn reply(mut send: SendHalf, confirmation: ChunkWritten) -> Result<(), CallError> {
    send.send_message(&WriteReply::Written(confirmation)).await?;
    send.finish()
}

/// The result of a write that reached its quorum.
struct CompletedWrite {
    /// The reply for the client.
    confirmation: ChunkWritten,
    /// The length of the stored chunk in bytes.
    length: u32,
}

/// A client's validated request to write a chunk, with this node as the primary.
struct AcceptedWrite {
    chunk: ChunkId,
    epoch: Epoch,
    length: u32,
    /// The id of this node.
    primary: NodeId,
    /// The chunk's storage nodes and its write quorum.
    placement: GroupPlacement,
    /// The other storage nodes that should store a replica.
    replicas: Vec<NodeAddress>,
    /// How long a replica may be silent. After that, it is dropped.
    patience: Duration,
    /// The name in the client's certificate.
    client: String,
}

impl AcceptedWrite {
    /// Validates a request: its token, its chunk index and length, and that this node is the
    /// primary.
    fn new(
        node: &StorageNode,
        client: &str,
        request: WriteChunk,
    ) -> Result<AcceptedWrite, Refusal> {
        let chunk = request.chunk();
        let WriteChunk { placement, index, length, patience_ms } = request;
        node.check_token(&placement.permission(client), placement.token(node.id))?;

        let (primary, replicas) =
            placement.primary_and_replicas(index).ok_or(Refusal::Malformed)?;
        let is_length_valid = (1..=placement.chunk_size.bytes()).contains(&length);
        if primary.node != node.id || index.group() != placement.group || !is_length_valid {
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

    /// Returns true if the chunk may be a small file, which has no metadata until its commit.
    fn may_be_small_file(&self) -> bool {
        self.chunk.index.0 == 0
            && self.length < self.placement.chunk_size.bytes().min(SMALL_FILE_BYTES_MAX)
    }

    /// Returns how long the write may make no progress while it waits for a replica that it needs.
    fn stall_timeout(&self) -> Duration {
        self.patience * STALLS_PER_SILENCE
    }

    /// Returns the job that copies this chunk to `target`.
    fn copy_job(&self, target: NodeAddress) -> CopyJob {
        CopyJob { chunk: self.chunk, epoch: self.epoch, target, permit: self.permit() }
    }

    /// Returns the permit that authorizes this write on the other replicas.
    fn permit(&self) -> CopyPermit {
        CopyPermit::Upload { client: self.client.clone(), placement: self.placement.clone() }
    }

    /// Returns true if this node, together with the replicas that `holds` selects, forms a write
    /// quorum.
    fn has_quorum(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.placement.has_quorum(|node| node == self.primary || holds(node))
    }

    /// Builds the refusal for a write that missed its quorum.
    ///
    /// `holds` selects the replicas that count in addition to this node. The refusal says whether
    /// they are too few, or span too few failure domains.
    /// `durable` (the number of stored replicas) and `failed` are only passed on to the client.
    fn refusal(
        &self,
        holds: impl Fn(NodeId) -> bool,
        durable: usize,
        failed: Vec<NodeId>,
    ) -> Refusal {
        let quorum = self.placement.write_quorum;
        let domains = self.placement.domains_of(|node| node == self.primary || holds(node));
        let has_enough_replicas = domains.len() >= usize::from(quorum.copies);

        if has_enough_replicas && let Some(shortage) = quorum.shortage(&domains) {
            return Refusal::CopiesNotSpread { shortage, failed };
        }
        Refusal::TooFewCopies {
            needed: quorum.copies,
            durable: u8::try_from(durable).unwrap_or(u8::MAX),
            failed,
        }
    }
}

/// Stores the chunk on this node and on its replicas, and sends the client keep-alives meanwhile.
async fn write(
    node: &StorageNode,
    request: &AcceptedWrite,
    send: &mut SendHalf,
    receive: &mut ReceiveHalf,
) -> Result<CompletedWrite, TransferError> {
    let client = receive.connection().clone();
    let begin = on_disk(node, node.store.begin_write(request.chunk, request.epoch, request.length));

    match send.send_while(&WriteAnswer::Waiting, begin).await {
        // This node already has the chunk, so the client need not send it again.
        Ok(BeginWrite::Held { checksum, length }) => {
            send.send_message(&WriteAnswer::Held { checksum }).await?;

            let copying =
                Box::pin(replicate_stored_chunk(node, request, checksum, length, &client));
            let confirmation = send.send_while(&WriteReply::Waiting, copying).await?;
            Ok(CompletedWrite { confirmation, length })
        }
        Ok(BeginWrite::Write(mut writer)) => {
            // In an eager write, the client sent the data without waiting for `WriteAnswer::Send`.
            let is_eager = request.length <= EAGER_CHUNK_BYTES_MAX && receive.has_more();
            let mut replication = Replication::open(node, request, is_eager, &client);
            if !is_eager {
                send.send_while(&WriteAnswer::Waiting, replication.await_accepts()).await?;
                send.send_message(&WriteAnswer::Send).await?;
            }

            let transfer = pin!(async {
                let sums = replication.stream(receive, &mut writer).await?;
                let confirmation = replication.make_durable(writer, &sums).await?;
                Ok(CompletedWrite { confirmation, length: sums.length })
            });
            if !is_eager {
                return send.send_while(&WriteReply::Waiting, transfer).await;
            }

            // An eager client still expects `WriteAnswer::Send` before the reply. Ignore a failure
            // to send it: the reply will fail too, and the caller then reports the replicas.
            let completed_write = send.send_while(&WriteAnswer::Waiting, transfer).await?;
            let _ = send.send_message(&WriteAnswer::Send).await;
            Ok(completed_write)
        }
        Err(refusal) => Err(refusal.into()),
    }
}

/// Copies a chunk that is already stored on this node to the other replicas.
async fn replicate_stored_chunk(
    node: &StorageNode,
    request: &AcceptedWrite,
    checksum: Digest,
    length: u32,
    client: &PeerConnection,
) -> Result<ChunkWritten, TransferError> {
    let mut holders = vec![(node.id, node.prove(request.chunk, request.epoch, checksum, length))];
    let mut blameless = Vec::new();
    let mut copies: FuturesUnordered<_> = request
        .replicas
        .iter()
        .map(|replica| async move {
            (replica.node, copy_to(node, request.copy_job(*replica), Some(client)).await)
        })
        .collect();

    // Two timers can end the wait early: one if no data flows, and one shortly after a quorum is
    // durable.
    let mut stall_timer = pin!(client.stalled(request.stall_timeout()));
    let mut straggler_timer = pin!(Fuse::terminated());
    loop {
        // Start the timer for the remaining replicas once a quorum is durable.
        if straggler_timer.is_terminated()
            && request.has_quorum(|node| holders.iter().any(|(holder, _)| *holder == node))
        {
            straggler_timer.set(wait_for_stragglers(node).fuse());
        }

        tokio::select! {
            biased;
            next_result = copies.next() => match next_result {
                Some((node, Ok(confirmation))) => holders.push((node, confirmation.proof)),
                // This node cannot read its own replica, so the client must choose another primary.
                Some((_, Err(CopyError::Source(refusal)))) => return Err(refusal.into()),
                Some((node, Err(CopyError::Target(error)))) if is_blameless(&error) => {
                    blameless.push(node);
                }
                Some((_, Err(error))) => tracing::debug!(chunk = %request.chunk, %error, "a copy failed"),
                None => break,
            },
            () = &mut straggler_timer => break,
            () = &mut stall_timer => break,
        }
    }

    // Cancel the copies that are still running.
    drop(copies);
    finish(node, request, length, checksum, holders, &blameless)
}

/// Returns true for errors that are not the replica's fault: an outdated token, or a network path
/// that drops large packets.
fn is_blameless(error: &CallError) -> bool {
    error.needs_new_token() || *error == CallError::Rerouted
}

/// Sleeps for the grace period that slow replicas get once a quorum is durable.
async fn wait_for_stragglers(node: &StorageNode) {
    node.scope.stopwatch().reach(Duration::from_millis(STRAGGLER_WAIT_MS)).await;
}

/// Completes a write, and queues the missing replicas for the `ReplicatorActor`.
///
/// Fails if `holders`, the nodes that stored the chunk, do not form a write quorum. The error
/// names the other replicas as failed, except for the `blameless` ones.
fn finish(
    node: &StorageNode,
    request: &AcceptedWrite,
    length: u32,
    checksum: Digest,
    holders: Vec<(NodeId, CopyProof)>,
    blameless: &[NodeId],
) -> Result<ChunkWritten, TransferError> {
    let (holders, proofs): (Vec<NodeId>, Vec<CopyProof>) = holders.into_iter().unzip();
    let missing_replicas =
        request.replicas.iter().filter(|replica| !holders.contains(&replica.node));

    if !request.has_quorum(|node| holders.contains(&node)) {
        let failed_nodes = missing_replicas
            .map(|replica| replica.node)
            .filter(|node| !blameless.contains(node))
            .collect();
        return Err(request
            .refusal(|node| holders.contains(&node), holders.len(), failed_nodes)
            .into());
    }

    tracing::debug!(
        chunk = %request.chunk,
        epoch = %request.epoch,
        length,
        ?holders,
        "a chunk is durable"
    );
    for replica in missing_replicas {
        node.replicator.catch_up(request.copy_job(*replica), length, checksum);
    }

    Ok(ChunkWritten { checksum, holders, proofs })
}

/// Forwards one chunk to the other replicas and tracks which of them have stored it.
struct Replication<'a> {
    node: &'a StorageNode,
    request: &'a AcceptedWrite,
    /// The client's connection. Bytes that arrive here or at a replica count as its progress.
    client: &'a PeerConnection,
    /// The transfer to each replica, in request order. `None` once it has finished or failed.
    forwards: Vec<Option<Forward>>,
    /// The replicas that have the chunk safely on disk.
    durable: Vec<(NodeId, ReplicaWritten)>,
    /// The replicas that refused the token, or whose network path lost large packets.
    ///
    /// These nodes are healthy, so they are not reported as failed, and the client may choose them
    /// again.
    blameless: Vec<NodeId>,
    events: mpsc::UnboundedReceiver<(usize, ForwardEvent)>,
}

impl<'a> Replication<'a> {
    /// Starts a forwarding task for each of the other replicas.
    fn open(
        node: &'a StorageNode,
        request: &'a AcceptedWrite,
        is_eager: bool,
        client: &'a PeerConnection,
    ) -> Replication<'a> {
        let (sender, events) = mpsc::unbounded_channel();
        let AcceptedWrite { chunk, epoch, length, .. } = *request;
        let offer = WriteReplica { chunk, epoch, length, permit: request.permit() };
        let chunk = ForwardedChunk {
            request: offer,
            is_eager,
            patience: request.patience,
            client: client.clone(),
        };

        let forwards = request
            .replicas
            .iter()
            .enumerate()
            .map(|(index, replica)| {
                Some(Forward::open(node, *replica, chunk.clone(), index, sender.clone()))
            })
            .collect();

        Replication {
            node,
            request,
            client,
            forwards,
            durable: Vec::new(),
            blameless: Vec::new(),
            events,
        }
    }

    /// Returns the transfer to `node`, if it is still running.
    fn forward_to(&self, node: NodeId) -> Option<&Forward> {
        self.forwards.iter().flatten().find(|forward| forward.node == node)
    }

    fn is_durable(&self, node: NodeId) -> bool {
        self.durable.iter().any(|(holder, _)| *holder == node)
    }

    /// Returns true if a replica has stored the chunk, or may still do so.
    fn may_store(&self, node: NodeId) -> bool {
        self.is_durable(node) || self.forward_to(node).is_some()
    }

    /// Returns true if a replica is ready to receive the chunk, or has already stored it.
    fn has_accepted(&self, node: NodeId) -> bool {
        self.is_durable(node) || self.forward_to(node).is_some_and(|forward| forward.accepted)
    }

    /// Returns true if a write quorum is still possible.
    fn is_quorum_possible(&self) -> bool {
        self.request.has_quorum(|node| self.may_store(node))
    }

    /// Builds the error for a write that cannot reach its quorum. It names the failed replicas.
    fn no_quorum_error(&self) -> TransferError {
        let replicas = self.request.replicas.iter().map(|replica| replica.node);
        let failed_nodes = replicas
            .filter(|node| !self.may_store(*node) && !self.blameless.contains(node))
            .collect();
        let durable_count = 0;
        self.request.refusal(|node| self.may_store(node), durable_count, failed_nodes).into()
    }

    /// Records an event from the task that forwards to the replica at `index`.
    fn handle_event(&mut self, index: usize, event: ForwardEvent) {
        // Ignore late events from a replica that was already dropped.
        let Some(forward) = &mut self.forwards[index] else { return };
        let node = forward.node;

        match event {
            ForwardEvent::Accepted => forward.accepted = true,
            ForwardEvent::Durable(confirmation) => {
                self.durable.push((node, confirmation));
                self.forwards[index] = None;
            }
            ForwardEvent::Failed(error) => {
                if is_blameless(&error) {
                    self.blameless.push(node);
                } else if error == CallError::TimedOut {
                    // Record the timeout as the replica's latency, so that it can be reported as
                    // slow.
                    self.node.record_latency(self.request.replicas[index], self.request.patience);
                }

                tracing::info!(
                    chunk = %self.request.chunk,
                    replica = %node,
                    %error,
                    "a replica did not accept the chunk"
                );
                self.forwards[index] = None;
            }
        }
    }

    /// Waits until enough replicas for a write quorum are ready to receive the chunk.
    async fn await_accepts(&mut self) -> Result<(), TransferError> {
        let mut stall_timer = pin!(self.client.stalled(self.request.stall_timeout()));

        while !self.request.has_quorum(|node| self.has_accepted(node)) {
            if !self.is_quorum_possible() {
                return Err(self.no_quorum_error());
            }

            tokio::select! {
                biased;
                event = self.events.recv() => match event {
                    Some((index, event)) => self.handle_event(index, event),
                    None => return Err(self.no_quorum_error()),
                },
                () = &mut stall_timer => {
                    // Drop the replicas that did not reply in time, so that the error lists them as
                    // failed.
                    for slot in &mut self.forwards {
                        if slot.as_ref().is_some_and(|forward| !forward.accepted) {
                            *slot = None;
                        }
                    }
                    return Err(self.no_quorum_error());
                }
            }
        }

        Ok(())
    }

    /// Receives the data, forwards it to the replicas and writes it to disk.
    ///
    /// Returns the checksums, or an error if they differ from those that the client sends at the
    /// end.
    async fn stream(
        &mut self,
        exchange: &mut ReceiveHalf,
        writer: &mut ChunkWriter,
    ) -> Result<ChunkSums, TransferError> {
        let mut hasher = ChunkHasher::new();
        exchange.expect_payload(u64::from(self.request.length));
        while let Some(payload) = exchange.receive_payload(DISK_PIECE_BYTES).await? {
            self.forward(&payload).await?;
            on_disk(self.node, writer.write_and_inspect(&payload, |blocks| hasher.update(blocks)))
                .await?;
        }

        let trailer: WriteTrailer = exchange.receive_message().await?;
        let sums = hasher.finish();
        if trailer.sums != sums {
            return Err(Refusal::ChecksumMismatch.into());
        }
        Ok(sums)
    }

    /// Adds `payload` to each replica's buffer, and drops replicas whose buffer stays full.
    ///
    /// Fails if the remaining replicas cannot form a write quorum.
    async fn forward(&mut self, payload: &Bytes) -> Result<(), TransferError> {
        while let Ok((index, event)) = self.events.try_recv() {
            self.handle_event(index, event);
        }

        let request = self.request;
        for (index, replica) in request.replicas.iter().enumerate() {
            let Some(forward) = &self.forwards[index] else { continue };

            // Wait for a replica that the quorum needs as long as any data flows. Other replicas
            // get a fixed timeout.
            let is_needed =
                !request.has_quorum(|node| node != replica.node && self.may_store(node));
            let timeout = if is_needed {
                request.stall_timeout()
            } else {
                Duration::from_millis(FORWARD_STALL_MS)
            };
            tokio::select! {
                biased;
                () = forward.push(payload.clone()) => continue,
                () = self.client.stalled(timeout), if is_needed => {}
                () = async { self.node.scope.stopwatch().reach(timeout).await }, if !is_needed => {}
            }

            tracing::info!(
                chunk = %self.request.chunk,
                replica = %forward.node,
                "dropped a replica that is too slow"
            );
            self.node.record_latency(*replica, timeout);
            self.forwards[index] = None;
        }

        if self.is_quorum_possible() { Ok(()) } else { Err(self.no_quorum_error()) }
    }

    /// Makes the local replica durable while the other nodes do the same, and waits for a quorum.
    async fn make_durable(
        mut self,
        writer: ChunkWriter,
        sums: &ChunkSums,
    ) -> Result<ChunkWritten, TransferError> {
        let checksum = sums.checksum();
        for forward in self.forwards.iter().flatten() {
            forward.complete(sums.clone());
        }

        let node = self.node;
        let client = self.client;
        let start = Instant::now();
        // Sealing makes the local replica durable. Both timers stay unarmed until it has finished.
        let mut seal = pin!(on_disk(node, writer.seal(sums)));
        let mut is_sealed = false;
        let mut stall_timer = pin!(Fuse::terminated());
        let mut straggler_timer = pin!(Fuse::terminated());

        while !is_sealed || self.forwards.iter().any(Option::is_some) {
            // Start the timer for the remaining replicas once a quorum is durable.
            if is_sealed
                && straggler_timer.is_terminated()
                && self.request.has_quorum(|node| self.is_durable(node))
            {
                straggler_timer.set(wait_for_stragglers(node).fuse());
            }

            tokio::select! {
                biased;
                outcome = &mut seal, if !is_sealed => {
                    outcome?;
                    is_sealed = true;
                    // Give the replicas as much time as the local disk took, plus the client's
                    // stall timeout.
                    stall_timer.set(client.stalled(start.elapsed() + self.request.stall_timeout()).fuse());
                }
                Some((index, event)) = self.events.recv() => self.handle_event(index, event),
                () = &mut straggler_timer => break,
                () = &mut stall_timer => break,
            }
        }

        // For each unfinished replica, record the time so far as a lower bound of its latency.
        for (forward, replica) in self.forwards.iter().zip(&self.request.replicas) {
            if forward.is_some() {
                self.node.record_latency(*replica, start.elapsed());
            }
        }

        let own_proof =
            self.node.prove(self.request.chunk, self.request.epoch, checksum, sums.length);
        let mut holders = vec![(self.node.id, own_proof)];
        for (replica, confirmation) in &self.durable {
            if confirmation.checksum == checksum {
                holders.push((*replica, confirmation.proof));
            }
        }
        finish(self.node, self.request, sums.length, checksum, holders, &self.blameless)
    }
}
