//! Fake storage nodes in memory. A primary writes directly into the other nodes' maps.

use crate::fake::PATIENCE;
use crate::leader::store_key;
use bytes::{Bytes, BytesMut};
use dfs_core::limit::{BLOCK_BYTES, LEAF_BYTES};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::{ChunkSums, leaf_digests};
use dfs_core::types::id::{ChunkId, ChunkIndex, Epoch, NodeId};
use dfs_core::wire::Request;
use dfs_core::wire::chunk::{
    ChunkRead, ChunkWritten, FoundBytes, HeldChunk, HeldChunkList, HeldChunks, ReadAnswer,
    ReadChunks, ReadLocal, ReadTrailer, WriteAnswer, WriteChunk, WriteReply, WriteTrailer,
};
use dfs_transport::endpoint::{Dispatch, InboundRequest};
use dfs_transport::exchange::{CallError, Exchange};
use dfs_transport::world::World;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The fault that a fake storage node simulates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    /// The node's network endpoint is closed.
    Dead,
    /// The node accepts requests but never replies.
    Hangs,
    /// The node receives all bytes of a chunk but never acknowledges them.
    HangsBeforeAcknowledging,
    /// The node receives a part of a chunk and then hangs.
    HangsMidway,
    /// The node sends keep-alive messages, but its disk never finishes a write.
    WaitsForEver,
    /// The node and its replicas store the chunk, but the node never acknowledges it.
    KeepsSilent,
    /// The node has no free space.
    Full,
    /// The node acknowledges a write although only its own replica exists.
    AcknowledgesOneCopy,
    /// The node acknowledges a write with the checksum of other bytes.
    AcknowledgesOtherBytes,
    /// The node replies to reads only after this time.
    Late(Duration),
    /// The node delays reads for this time and sends keep-alive messages meanwhile.
    Busy(Duration),
    /// The node sends the bytes of a read in pieces of 8 KiB, with this pause between them.
    Trickles(Duration),
    /// The node breaks the connection in the middle of a chunk.
    BreaksOff,
    /// The node returns corrupted bytes with the original checksums.
    Rotten,
    /// The node returns corrupted bytes with checksums that match them.
    Lying,
    /// The node falsifies its reply to each read.
    Forges(Forgery),
}

/// How a node falsifies the reply to a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgery {
    /// The last byte of the data is changed.
    Leaf,
    /// The digest of a sibling is changed.
    Sibling,
    /// The digest of the last sibling is missing.
    MissingSibling,
    /// The data is that of the first leaves of the block, and the siblings are the other leaves.
    OtherLeaf,
    /// The data and the siblings are those of a block in which every leaf is changed.
    LeafAndSiblings,
    /// The data, the siblings and the block digests are those of another chunk.
    Tree,
    /// As [`Forgery::Tree`], but the block digests are never sent.
    TreeWithoutDigests,
    /// As [`Forgery::Tree`], but the block digests are sent even if the client has them.
    TreeWithUnwantedDigests,
}

/// Interval at which a busy node sends keep-alive messages.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(250);
/// Size of the pieces that a node sends with [`Fault::Trickles`].
const TRICKLE_BYTES: usize = 8192;

pub struct Storage {
    node: NodeId,
    state: Mutex<State>,
    /// Number of writes in progress.
    writing: watch::Sender<usize>,
}

struct State {
    fault: Fault,
    chunks: BTreeMap<(ChunkId, Epoch), (Bytes, ChunkSums)>,
    reads: Vec<ReadChunks>,
    /// Number of requests for a short circuit, which the node refuses as release 0.4.0 does.
    local_reads: u32,
    /// Number of reads whose bytes the node has sent completely.
    finished_reads: u32,
    /// Number of bytes that clients have sent to this node.
    received: u64,
    /// How long the node waits before it acknowledges a write.
    delay: Duration,
}

impl Storage {
    pub fn new(node: NodeId) -> Storage {
        let state = State {
            fault: Fault::None,
            chunks: BTreeMap::new(),
            reads: Vec::new(),
            local_reads: 0,
            finished_reads: 0,
            received: 0,
            delay: Duration::ZERO,
        };
        Storage { node, state: Mutex::new(state), writing: watch::Sender::new(0) }
    }

    pub fn node(&self) -> NodeId {
        self.node
    }

    pub fn set_fault(&self, fault: Fault) {
        self.state.lock().fault = fault;
    }

    /// Sets how long the node waits before it acknowledges each write.
    pub fn set_delay(&self, delay: Duration) {
        self.state.lock().delay = delay;
    }

    /// Waits until the node has no write in progress.
    pub async fn writes_have_ended(&self) {
        let mut writing = self.writing.subscribe();
        timeout(PATIENCE, writing.wait_for(|writing| *writing == 0)).await.unwrap().unwrap();
    }

    pub fn received(&self) -> u64 {
        self.state.lock().received
    }

    pub fn chunks(&self) -> Vec<(ChunkIndex, Epoch)> {
        self.state.lock().chunks.keys().map(|(chunk, epoch)| (chunk.index, *epoch)).collect()
    }

    /// Returns the id and the epoch of each chunk, in ascending order.
    pub fn keys(&self) -> Vec<(ChunkId, Epoch)> {
        self.state.lock().chunks.keys().copied().collect()
    }

    /// Stores a chunk without a write request.
    pub fn insert(&self, chunk: ChunkId, epoch: Epoch, bytes: &[u8]) {
        let replica = (Bytes::copy_from_slice(bytes), ChunkSums::of(bytes));
        self.state.lock().chunks.insert((chunk, epoch), replica);
    }

    /// Returns the number of read requests since the last call of [`Storage::take_reads`].
    pub fn reads(&self) -> u32 {
        u32::try_from(self.state.lock().reads.len()).unwrap()
    }

    /// Returns the number of requests for a short circuit.
    pub fn local_reads(&self) -> u32 {
        self.state.lock().local_reads
    }

    /// Returns the number of reads whose bytes the node has sent completely.
    pub fn finished_reads(&self) -> u32 {
        self.state.lock().finished_reads
    }

    /// Returns the reads of all requests that arrived since the last call.
    pub fn take_reads(&self) -> Vec<ChunkRead> {
        let requests = std::mem::take(&mut self.state.lock().reads);
        requests.into_iter().flat_map(|request| request.reads).collect()
    }

    /// Loses the last chunk of the newest blob.
    pub fn forget_newest_chunk(&self) {
        self.state.lock().chunks.pop_last();
    }

    pub fn stored_bytes(&self) -> u64 {
        self.state.lock().chunks.values().map(|(bytes, _)| bytes.len() as u64).sum()
    }

    /// Drops all chunks, as if the node had lost its disk.
    pub fn forget(&self) {
        self.state.lock().chunks.clear();
    }

    fn fault(&self) -> Fault {
        self.state.lock().fault
    }

    /// Stores a replica unless the node's fault prevents it. Returns the node's id on success.
    fn store(&self, request: &WriteChunk, bytes: &Bytes, sums: &ChunkSums) -> Option<NodeId> {
        let mut state = self.state.lock();
        if matches!(state.fault, Fault::Dead | Fault::Hangs | Fault::Full) {
            return None;
        }

        state
            .chunks
            .insert((request.chunk(), request.placement.epoch), (bytes.clone(), sums.clone()));
        Some(self.node)
    }

    /// Returns this node's request handler. `nodes` are all storage nodes of the cluster.
    pub fn dispatch(
        self: &Arc<Storage>,
        world: &World,
        nodes: &[Arc<Storage>],
    ) -> Arc<dyn Dispatch> {
        Arc::new(RequestHandler {
            storage: Arc::clone(self),
            nodes: nodes.to_vec(),
            world: world.clone(),
        })
    }
}

struct RequestHandler {
    storage: Arc<Storage>,
    nodes: Vec<Arc<Storage>>,
    world: World,
}

impl Dispatch for RequestHandler {
    fn dispatch(&self, inbound: InboundRequest) {
        let storage = Arc::clone(&self.storage);
        let nodes = self.nodes.clone();

        self.world.scope.spawn_request(async move {
            if storage.fault() == Fault::Hangs {
                // Keep the request open, so that the client sees silence instead of an error.
                let _request = inbound;
                return std::future::pending().await;
            }

            storage.state.lock().local_reads += u32::from(inbound.method == ReadLocal::METHOD);
            let _ = match inbound.method {
                WriteChunk::METHOD => {
                    storage.writing.send_modify(|writing| *writing += 1);
                    let outcome = write(&storage, &nodes, inbound).await;
                    storage.writing.send_modify(|writing| *writing -= 1);
                    outcome
                }
                ReadChunks::METHOD => read(&storage, inbound).await,
                HeldChunks::METHOD => list_chunks(&storage, inbound).await,
                _ => inbound.into_exchange().refuse(Refusal::UnknownMethod).await,
            };
        });
    }
}

/// Serves a write as its primary: receives the chunk, replicates it and acknowledges it.
async fn write(
    storage: &Storage,
    nodes: &[Arc<Storage>],
    inbound: InboundRequest,
) -> Result<(), CallError> {
    let request: WriteChunk = inbound.decode()?;
    let mut exchange = inbound.into_exchange();
    if storage.fault() == Fault::Full {
        return exchange.refuse(Refusal::StoreFull).await;
    }

    exchange.send_message(&WriteAnswer::Send).await?;
    exchange.expect_payload(u64::from(request.length));
    let bytes = receive(&mut exchange, storage).await?;
    let trailer: WriteTrailer = exchange.receive_message().await?;
    if storage.fault() == Fault::HangsBeforeAcknowledging {
        return std::future::pending().await;
    }

    let sums = ChunkSums::of(&bytes);
    if sums != trailer.sums {
        return exchange.refuse(Refusal::ChecksumMismatch).await;
    }

    // Simulate a slow disk, and send keep-alive messages meanwhile.
    let mut delay = storage.state.lock().delay;
    while delay > KEEP_ALIVE_INTERVAL || storage.fault() == Fault::WaitsForEver {
        tokio::time::sleep(KEEP_ALIVE_INTERVAL).await;
        delay = delay.saturating_sub(KEEP_ALIVE_INTERVAL);
        exchange.send_message(&WriteReply::Waiting).await?;
    }
    tokio::time::sleep(delay).await;

    let (_, replicas) =
        request.placement.primary_and_replicas(request.index).expect("a placement has nodes");
    let write_quorum = request.placement.write_quorum.copies;
    let mut holders: Vec<NodeId> = storage.store(&request, &bytes, &sums).into_iter().collect();
    let mut checksum = sums.checksum();
    match storage.fault() {
        // These two faults skip the replication, and send a wrong acknowledgement.
        Fault::AcknowledgesOneCopy => {}
        Fault::AcknowledgesOtherBytes => {
            checksum.0[0] ^= 1;
            holders.extend(replicas.iter().map(|replica| replica.node));
        }
        _ => {
            for replica in replicas.iter() {
                if let Some(peer) = nodes.iter().find(|peer| peer.node == replica.node) {
                    holders.extend(peer.store(&request, &bytes, &sums));
                }
            }

            if storage.fault() == Fault::KeepsSilent {
                return std::future::pending().await;
            }
            if holders.len() < usize::from(write_quorum) {
                let failed = replicas.iter().map(|replica| replica.node);
                let failed = failed.filter(|node| !holders.contains(node)).collect();
                let durable = u8::try_from(holders.len()).unwrap();
                return exchange
                    .refuse(Refusal::TooFewCopies { needed: write_quorum, durable, failed })
                    .await;
            }
        }
    }

    let prove = |node: &NodeId| {
        store_key(*node).prove(request.chunk(), request.placement.epoch, checksum, sums.length)
    };
    let proofs = holders.iter().map(prove).collect();
    exchange.reply(&WriteReply::Written(ChunkWritten { checksum, proofs, holders })).await
}

/// Receives a chunk's bytes, unless the node's fault interrupts the transfer.
async fn receive(exchange: &mut Exchange, storage: &Storage) -> Result<Bytes, CallError> {
    let mut bytes = BytesMut::new();
    while let Some(piece) = exchange.receive_payload(64 * 1024).await? {
        bytes.extend_from_slice(&piece);
        storage.state.lock().received += piece.len() as u64;

        match storage.fault() {
            Fault::BreaksOff => return Err(CallError::Broken),
            Fault::HangsMidway => return std::future::pending().await,
            _ => {}
        }
    }
    Ok(bytes.freeze())
}

/// Replies with the chunks that this node stores for one placement.
async fn list_chunks(storage: &Storage, inbound: InboundRequest) -> Result<(), CallError> {
    let HeldChunks { placement } = inbound.decode()?;

    let mut chunks = Vec::new();
    let mut proofs = Vec::new();
    for ((chunk, epoch), (_, sums)) in &storage.state.lock().chunks {
        let is_in_group = chunk.blob == placement.blob && chunk.index.group() == placement.group;
        if is_in_group && *epoch == placement.epoch {
            proofs.push(store_key(storage.node).prove(
                *chunk,
                *epoch,
                sums.checksum(),
                sums.length,
            ));
            chunks.push(HeldChunk {
                index: chunk.index,
                length: sums.length,
                checksum: sums.checksum(),
            });
        }
    }

    inbound.into_exchange().reply(&HeldChunkList { proofs, chunks }).await
}

/// Serves a list of reads. The node's fault can corrupt, delay or interrupt the reply.
async fn read(storage: &Storage, inbound: InboundRequest) -> Result<(), CallError> {
    let request: ReadChunks = inbound.decode()?;
    let mut exchange = inbound.into_exchange();
    storage.state.lock().reads.push(request.clone());

    let replica =
        |read: &ChunkRead| storage.state.lock().chunks.get(&(read.chunk, read.epoch)).cloned();
    if matches!(&request.reads[..], [read] if replica(read).is_none()) {
        return exchange.refuse(Refusal::ChunkMissing).await;
    }

    if let Fault::Late(delay) = storage.fault() {
        tokio::time::sleep(delay).await;
    }
    if let Fault::Busy(delay) = storage.fault() {
        let deadline = tokio::time::Instant::now() + delay;
        while tokio::time::Instant::now() < deadline {
            tokio::time::sleep(KEEP_ALIVE_INTERVAL).await;
            exchange.send_message(&ReadAnswer::Waiting).await?;
        }
    }

    let mut listed_chunk = None;
    for read in &request.reads {
        let Some((chunk, sums)) = replica(read) else {
            exchange.send_message(&ReadAnswer::Refused(Refusal::ChunkMissing)).await?;
            continue;
        };

        // Consecutive reads of one chunk get its digests only once.
        let needs_digests =
            read.needs_digests && listed_chunk.replace(read.chunk) != Some(read.chunk);
        let read = ChunkRead { needs_digests, ..*read };
        let (answer, mut bytes, trailer) = reply_to(read, chunk, sums, storage.fault());

        exchange.send_message(&ReadAnswer::Found(answer)).await?;
        if storage.fault() == Fault::BreaksOff {
            let half = bytes.slice(..bytes.len() / 2);
            return exchange.send_payload(half).await;
        }
        if let Fault::Trickles(pause) = storage.fault() {
            while bytes.len() > TRICKLE_BYTES {
                exchange.send_payload(bytes.split_to(TRICKLE_BYTES)).await?;
                tokio::time::sleep(pause).await;
            }
        }
        exchange.send_payload(bytes).await?;
        storage.state.lock().finished_reads += 1;
        exchange.send_message(&trailer).await?;
    }
    exchange.finish().await
}

/// Returns the answer, the data and the trailer that a node with this `fault` sends for `read`.
fn reply_to(
    read: ChunkRead,
    chunk: Bytes,
    mut sums: ChunkSums,
    fault: Fault,
) -> (FoundBytes, Bytes, ReadTrailer) {
    use Forgery::*;

    let offset = read.offset / LEAF_BYTES * LEAF_BYTES;
    let end = (read.offset + read.length).next_multiple_of(LEAF_BYTES).min(sums.length);
    let length = end - offset;
    let blocks_start = (offset / BLOCK_BYTES * BLOCK_BYTES) as usize;
    let blocks_end = end.next_multiple_of(BLOCK_BYTES).min(sums.length) as usize;

    let mut chunk = Vec::from(chunk);
    match fault {
        Fault::Rotten | Fault::Lying => chunk[sums.length as usize / 2] ^= 1,
        Fault::Forges(Leaf) => chunk[end as usize - 1] ^= 1,
        Fault::Forges(LeafAndSiblings | Tree | TreeWithoutDigests | TreeWithUnwantedDigests) => {
            chunk.iter_mut().for_each(|byte| *byte ^= 1);
        }
        _ => {}
    }
    if matches!(fault, Fault::Lying | Fault::Forges(Tree | TreeWithUnwantedDigests)) {
        sums = ChunkSums::of(&chunk);
    }

    let start = if fault == Fault::Forges(OtherLeaf) { blocks_start } else { offset as usize };
    let (before, rest) = chunk[blocks_start..blocks_end].split_at(start - blocks_start);
    let (bytes, after) = rest.split_at(length as usize);
    let mut siblings: Vec<_> = leaf_digests(before).chain(leaf_digests(after)).collect();

    let mut sends_digests = read.needs_digests;
    match fault {
        Fault::Forges(Sibling) => siblings.iter_mut().take(1).for_each(|digest| digest.0[0] ^= 1),
        Fault::Forges(MissingSibling) => siblings.truncate(siblings.len().saturating_sub(1)),
        Fault::Forges(TreeWithoutDigests) => sends_digests = false,
        Fault::Forges(TreeWithUnwantedDigests) => sends_digests = true,
        _ => {}
    }

    let digests = sends_digests.then_some(sums.digests);
    (
        FoundBytes { digests, offset, length },
        Bytes::copy_from_slice(bytes),
        ReadTrailer { siblings },
    )
}
