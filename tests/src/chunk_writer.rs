//! A test client that writes and reads single chunks on one storage node.

use crate::cluster::Cluster;
use crate::peer::{TestPeer, deadline, destination};
use bytes::Bytes;
use dfs_core::checksum::ChunkSums;
use dfs_core::id::{BlobNumber, ChunkIndex, GroupIndex, NodeId, Role, UploadNonce};
use dfs_core::limit::CHUNK_BYTES_MAX;
use dfs_core::name::FileName;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::chunk::{
    ChunkWritten, FoundBytes, HeldChunk, HeldChunks, ReadAnswer, ReadChunk, WriteAnswer, WriteChunk, WriteReply,
    WriteTrailer,
};
use dfs_core::wire::metadata::{
    AllocateGroup, ChunkReport, CreateBlob, FinishedUpload, GroupPlacement, GroupReport, LocateGroups, UploadTarget,
    UploadedBytes,
};
use dfs_transport::exchange::{CallError, Exchange};
use dfs_transport::peers::{ConnectionClass, Destination};
use std::sync::atomic::{AtomicU32, Ordering};

/// The number of storage nodes that a test cluster has at most.
const STORAGE_NODES_MAX: u64 = 8;

/// A test client with an open upload whose first 16 chunks belong on one storage node.
pub struct ChunkWriter {
    pub peer: TestPeer,
    pub storage: Destination,
    pub placement: GroupPlacement,
    metadata: Destination,
    name: FileName,
    blob: BlobNumber,
    nonce: UploadNonce,
}

impl ChunkWriter {
    /// Creates a client that uses the storage node `storage-1`.
    pub async fn new(cluster: &Cluster) -> ChunkWriter {
        ChunkWriter::named(cluster, "writer").await
    }

    /// Creates a client with this name in its certificate, which uses the storage node `storage-1`.
    pub async fn named(cluster: &Cluster, name: &str) -> ChunkWriter {
        static UPLOADS: AtomicU32 = AtomicU32::new(0);
        let upload = UPLOADS.fetch_add(1, Ordering::Relaxed);
        let peer = TestPeer::new(cluster, Role::Client, name);
        cluster.share("chunks", name);
        let (metadata, storage) = (destination(cluster, &cluster.leader()), destination(cluster, "storage-1"));
        let nonce = UploadNonce(u128::from(upload) << 64);
        let name = FileName::new(format!("chunks/{upload}")).unwrap();
        let create = CreateBlob {
            nonce,
            target: UploadTarget::Create(name.clone().into()),
            chunk_size: ChunkSize::try_from(CHUNK_BYTES_MAX).unwrap(),
            replication: Some(1),
            size_hint: None,
            source_time: None,
        };
        let created = peer.call(&metadata, &create).await.expect("an upload");
        let (blob, first) = (created.blob, created.first_group.expect("a placement"));
        // Excludes the other nodes, so that the leader chooses this one.
        let allocate = AllocateGroup {
            blob,
            nonce,
            group: first.group,
            epoch: first.epoch.next(),
            excluded: (1..=STORAGE_NODES_MAX).map(NodeId).filter(|node| Some(*node) != storage.node).collect(),
            reports: Vec::new(),
        };
        let placement = peer.call(&metadata, &allocate).await.expect("a placement");
        assert_eq!(placement.nodes.iter().map(|assigned| Some(assigned.node)).collect::<Vec<_>>(), [storage.node]);
        ChunkWriter { peer, storage, placement, metadata, name, blob, nonce }
    }

    /// Returns the request to write a chunk of `length` bytes.
    pub fn write_request(&self, index: u32, length: usize) -> WriteChunk {
        let (index, length) = (ChunkIndex(index), u32::try_from(length).unwrap());
        WriteChunk { placement: self.placement.clone(), index, length, patience_ms: 5_000 }
    }

    /// Asks the storage node to accept a chunk of `length` bytes. Returns the response of the node.
    pub async fn offer(&self, index: u32, length: usize) -> Result<(Exchange, WriteAnswer), CallError> {
        self.send_offer(&self.write_request(index, length)).await
    }

    /// Sends a request to write a chunk. Returns the response of the node.
    pub async fn send_offer(&self, request: &WriteChunk) -> Result<(Exchange, WriteAnswer), CallError> {
        let mut exchange =
            self.peer.peers.open(&self.storage, ConnectionClass::Bulk, request, deadline()).await.unwrap();
        loop {
            match exchange.receive_message().await? {
                WriteAnswer::Waiting => {}
                answer => return Ok((exchange, answer)),
            }
        }
    }

    /// Writes a chunk with the checksums `sums`, which may be wrong.
    pub async fn write(&self, index: u32, content: &[u8], sums: ChunkSums) -> Result<ChunkWritten, CallError> {
        let (mut exchange, answer) = self.offer(index, content.len()).await?;
        assert_eq!(answer, WriteAnswer::Send);
        exchange.send_payload(Bytes::copy_from_slice(content)).await?;
        exchange.send_message(&WriteTrailer { sums }).await?;
        ChunkWriter::wait_durable(&mut exchange).await
    }

    /// Waits until the storage node has safely stored a chunk that was sent.
    pub async fn wait_durable(exchange: &mut Exchange) -> Result<ChunkWritten, CallError> {
        loop {
            if let WriteReply::Written(written) = exchange.receive_message().await? {
                return Ok(written);
            }
        }
    }

    /// Returns the chunk if the storage node has it.
    pub async fn held(&self, index: u32) -> Option<HeldChunk> {
        let request = HeldChunks { placement: self.placement.clone() };
        let held = self.peer.call(&self.storage, &request).await.expect("a list");
        held.chunks.into_iter().find(|chunk| chunk.index == ChunkIndex(index))
    }

    /// Writes and commits a file of one chunk. Returns the request to read the chunk.
    pub async fn store(&self, content: &[u8]) -> ReadChunk {
        let written = self.write(0, content, ChunkSums::of(content)).await.expect("it is stored");
        let (length, index) = (u32::try_from(content.len()).unwrap(), ChunkIndex(0));
        let ChunkWritten { checksum, holders, proofs } = written;
        let chunk = ChunkReport { index, length, checksum, holders, proofs };
        let reports = vec![GroupReport { group: GroupIndex(0), epoch: self.placement.epoch, chunks: vec![chunk] }];
        let upload = FinishedUpload { blob: self.blob, nonce: self.nonce, size: length.into(), reports };
        let file =
            self.peer.create(&self.metadata, self.name.clone(), upload.size, Some(UploadedBytes::Open(upload))).await;
        let locate = LocateGroups { inode: file.inode, blob: self.blob, first: GroupIndex(0), limit: 1 };
        let page = self.peer.call(&self.metadata, &locate).await.expect("its location");
        let (chunk, epoch) = (self.write_request(0, 1).chunk(), self.placement.epoch);
        ReadChunk { chunk, epoch, offset: 0, length: u32::MAX, token: page.tokens[0] }
    }

    /// Sends a request to read a chunk. The data can then be received from the returned exchange.
    pub async fn begin_read(&self, request: &ReadChunk) -> Result<(Exchange, FoundBytes), CallError> {
        let mut exchange =
            self.peer.peers.open(&self.storage, ConnectionClass::Bulk, request, deadline()).await.unwrap();
        loop {
            if let ReadAnswer::Found(found) = exchange.receive_message().await? {
                return Ok((exchange, found));
            }
        }
    }
}
