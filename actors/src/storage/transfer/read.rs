//! Sends parts of stored chunks to a client or another reader.
//!
//! The chunk store checks all bytes that it reads from disk, so no damaged data is sent. If a
//! later block is damaged, the stream is reset, and the reader gets an error.
//!
//! If a reader wants only some leaves of a block, the node sends the digests of the other leaves
//! instead of their bytes.

use super::read_back::check_unreadable;
use super::{LIMITS, TransferError, on_disk};
use crate::storage::storage_node::StorageNode;
use bytes::Bytes;
use dfs_core::limit::{BLOCK_BYTES, LEAF_BYTES, READS_PER_REQUEST_MAX};
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::Permission;
use dfs_core::placement::class::DiskClass;
use dfs_core::types::id::Role;
use dfs_core::wire::Request;
use dfs_core::wire::chunk::{
    ChunkRead, FoundBytes, ReadAnswer, ReadChunks, ReadLocal, ReadTrailer,
};
use dfs_engine::chunk_store::{ChunkLeaves, ChunkReader, RecordKey};
use dfs_transport::endpoint::InboundRequest;
use dfs_transport::exchange::{CallError, Exchange, LocalSender};
use dfs_transport::identity::PeerIdentity;
use std::ops::Range;
use tokio::time::{Instant, timeout_at};

/// A reply lets other tasks run after this many reads, because cached reads never wait.
const READS_PER_TURN: usize = 16;

/// Serves one [`ReadChunks`] or [`ReadLocal`] request.
///
/// Waits for `permit` first, and holds it until the transfer ends. Stops waiting at the request's
/// deadline, or when the reader disconnects.
pub async fn serve<T>(node: StorageNode, permit: impl Future<Output = T>, inbound: InboundRequest) {
    let start = Instant::now();
    let authorized_request = decode(&inbound).and_then(|(request, key)| {
        authorize(&node, &inbound.peer, &request).map(|()| (request.reads, key))
    });
    let (reads, short_circuit_key) = match authorized_request {
        Ok(request) => request,
        Err(refusal) => {
            let _ = inbound.exchange.refuse(refusal).await;
            return;
        }
    };

    let is_for_rebuild = inbound.peer.role == Role::Storage;
    let deadline = inbound.deadline;
    let mut exchange = inbound.exchange;
    exchange.limit_transfer(LIMITS);

    let permit = tokio::select! {
        biased;
        permit = timeout_at(deadline, permit) => permit,
        () = exchange.send_until_gone(&ReadAnswer::Waiting) => return,
    };
    let Ok(permit) = permit else {
        let _ = exchange.refuse(Refusal::Overloaded).await;
        return;
    };

    let mut reply = Reply {
        node: &node,
        exchange,
        short_circuit: None,
        open_chunk: None,
        listed_chunk: None,
        bytes: 0,
    };
    let outcome = reply.send_all(&reads, short_circuit_key).await;
    let Reply { exchange, short_circuit, bytes, .. } = reply;
    drop((short_circuit, permit));

    match outcome {
        Ok(()) => {
            node.traffic.lock().reads.record(bytes, start.elapsed());

            // On a slow link, megabytes may still be buffered. Discard them if the reader switches
            // to another replica.
            let (mut send, _) = exchange.into_split();
            if send.finish().is_ok() && bytes > BLOCK_BYTES {
                send.discard_if_unwanted().await;
            }
        }
        Err(TransferError::Refused(refusal)) => {
            // A rebuild sends one read per request.
            let needs_check = is_for_rebuild && refusal == Refusal::ChunkUnreadable;
            let _ = exchange.refuse(refusal).await;
            if needs_check {
                Box::pin(check_unreadable(&node, key_of(&reads[0]))).await;
            }
        }
        Err(TransferError::Lost(error)) => {
            tracing::debug!(chunk = %reads[0].chunk, %error, "a read ended early");
        }
    }
}

/// Returns the reads of a request, and the key of its short circuit if it has one.
fn decode(inbound: &InboundRequest) -> Result<(ReadChunks, Option<EncryptionKey>), Refusal> {
    if inbound.method != ReadLocal::METHOD {
        return Ok((inbound.decode()?, None));
    }

    let ReadLocal { request, key } = inbound.decode()?;
    Ok((request, Some(key)))
}

/// Checks the number of reads, and that each token lets `peer` read the chunk's blob or its group.
fn authorize(node: &StorageNode, peer: &PeerIdentity, request: &ReadChunks) -> Result<(), Refusal> {
    (1..=READS_PER_REQUEST_MAX).contains(&request.reads.len()).ok_or(Refusal::Malformed)?;

    let client = &peer.client_name();
    request.reads.iter().try_for_each(|read| {
        let token = Some(&read.token);
        let whole_blob = Permission::Read { client, blob: read.chunk.blob };

        match (node.check_token(&whole_blob, token), peer.node()) {
            (Err(Refusal::TokenInvalid), Some(reader)) if peer.role == Role::Storage => {
                node.check_token(&Permission::read_group_of(reader, read.chunk), token)
            }
            // Clients of release 0.4.0 try the tokens of concealed locations. Spare them the retries.
            (Err(Refusal::TokenInvalid), _) => {
                node.check_token(&Permission::Check { client, blob: read.chunk.blob }, token)?;
                Err(Refusal::NotPermitted)
            }
            (outcome, _) => outcome,
        }
    })
}

fn key_of(read: &ChunkRead) -> RecordKey {
    RecordKey { chunk: read.chunk, epoch: read.epoch }
}

/// The reply to the reads of one request.
struct Reply<'n> {
    node: &'n StorageNode,
    exchange: Exchange,
    /// Takes the data in place of `exchange`.
    short_circuit: Option<LocalSender>,
    /// The chunk of the previous read, which the next read may use too.
    open_chunk: Option<(RecordKey, ChunkReader)>,
    /// The last chunk whose block digests were sent.
    listed_chunk: Option<RecordKey>,
    /// Number of data bytes that were sent.
    bytes: u32,
}

impl Reply<'_> {
    /// Answers each read in order. A bad chunk fails only its own read.
    async fn send_all(
        &mut self,
        reads: &[ChunkRead],
        short_circuit_key: Option<EncryptionKey>,
    ) -> Result<(), TransferError> {
        if let Some(key) = &short_circuit_key {
            self.short_circuit = Some(LocalSender::connect(self.node.peers.world(), key).await?);
        }

        for (number, read) in (1_usize..).zip(reads) {
            let ChunkRead { chunk, epoch, .. } = *read;
            let outcome = self.send(read).await;
            if matches!(outcome, Err(TransferError::Refused(Refusal::ChunkDamaged))) {
                tracing::error!(%chunk, %epoch, "a stored copy is damaged and was not served");
            }

            match outcome {
                Err(TransferError::Refused(
                    refusal @ (Refusal::ChunkMissing
                    | Refusal::ChunkDamaged
                    | Refusal::ChunkUnreadable),
                )) if reads.len() > 1 => {
                    self.exchange.send_message(&ReadAnswer::Refused(refusal)).await?;
                }
                outcome => outcome?,
            }

            if number.is_multiple_of(READS_PER_TURN) {
                tokio::task::yield_now().await;
            }
        }

        self.open_chunk = None;
        Ok(())
    }

    /// Sends the answer, the leaves and the trailer of one read.
    async fn send(&mut self, read: &ChunkRead) -> Result<(), TransferError> {
        let ChunkRead { chunk, epoch, .. } = *read;
        let key = key_of(read);
        let offset = read.offset / LEAF_BYTES * LEAF_BYTES;
        let end = read.offset.saturating_add(read.length);

        // Read the first piece before answering, so that damage there can still be reported as a
        // refusal.
        let (reader, mut piece) = self.open(key, offset..end).await?;
        let sums = reader.sums();
        if read.length == 0 || read.offset >= sums.length {
            return Err(Refusal::Malformed.into());
        }

        let end = end.min(sums.length).next_multiple_of(LEAF_BYTES).min(sums.length);
        let length = end - offset;
        let sends_digests = read.needs_digests && self.listed_chunk.replace(key) != Some(key);
        let digests = sends_digests.then(|| sums.digests.clone());
        let answer = ReadAnswer::Found(FoundBytes { digests, offset, length });
        self.exchange.send_message(&answer).await?;

        let mut siblings = Vec::new();
        let mut next_offset = offset;
        loop {
            let payload = piece.bytes;
            next_offset += payload.len() as u32;
            siblings.extend(piece.siblings);
            if next_offset >= end {
                self.send_payload(payload).await?;
                break;
            }

            // Read the next piece while sending this one.
            let reading = on_disk(self.node, reader.read_leaves(next_offset..end));
            let (send_result, next_piece) = tokio::join!(self.send_payload(payload), reading);
            send_result?;
            piece = next_piece.map_err(|error| {
                tracing::error!(
                    %chunk,
                    %epoch,
                    %error,
                    "a stored copy is damaged and was not sent in full"
                );
                // The data has begun, so it is too late for a refusal. Break the stream instead.
                CallError::Broken
            })?;
        }
        self.exchange.send_message(&ReadTrailer { siblings }).await?;

        tracing::debug!(%chunk, %epoch, offset, length, "a chunk was read");
        self.bytes = self.bytes.saturating_add(length);
        self.open_chunk = Some((key, reader));
        Ok(())
    }

    async fn send_payload(&mut self, payload: Bytes) -> Result<(), CallError> {
        match &mut self.short_circuit {
            Some(sender) => sender.send(&mut self.exchange, &payload).await,
            None => self.exchange.send_payload(payload).await,
        }
    }

    /// Opens a chunk unless it is open, and reads the first piece of `range`.
    async fn open(
        &mut self,
        key: RecordKey,
        range: Range<u32>,
    ) -> Result<(ChunkReader, ChunkLeaves), TransferError> {
        let node = self.node;
        let open_chunk = self.open_chunk.take().filter(|(open_key, _)| *open_key == key);
        let read = async {
            match open_chunk {
                Some((_, reader)) => reader.read_leaves(range).await.map(|piece| (reader, piece)),
                None => node.store.read_range(key, range).await,
            }
        };

        // Reads queue at an HDD. Leave the queue if the peer has turned to another replica.
        let may_queue = node.store.disk_class() == DiskClass::Hdd;
        tokio::select! {
            biased;
            outcome = on_disk(node, read) => Ok(outcome?),
            () = self.exchange.send_until_gone(&ReadAnswer::Waiting), if may_queue => {
                Err(CallError::Broken.into())
            }
        }
    }
}
