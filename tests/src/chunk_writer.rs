//! A test client that writes and reads single chunks on one storage node.

use crate::cluster::Cluster;
use crate::peer::{TestPeer, deadline, destination};
use bytes::Bytes;
use dfs_core::limit::CHUNK_BYTES_MAX;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::{BlobNumber, ChunkIndex, GroupIndex, NodeId, Role, UploadNonce};
use dfs_core::types::name::FileName;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::chunk::{
    ChunkRead, ChunkWritten, FoundBytes, HeldChunk, HeldChunks, ReadAnswer, ReadChunks,
    WriteAnswer, WriteChunk, WriteReply, WriteTrailer,
};
use dfs_core::wire::metadata::{
    AllocateGroup, ChunkReport, CreateBlob, FinishedUpload, GroupPlacement, GroupReport,
    LocateGroups, UploadTarget, UploadedBytes,
};
use dfs_transport::exchange::{CallError, Exchange};
use dfs_transport::peers::{ConnectionClass, Destination};
use std::sync::atomic::{AtomicU32, Ordering};

/// The maximum number of storage nodes in a test cluster.
const STORAGE_NODES_MAX: u64 = 8;

/// A test client with an open upload whose first 16 chunks are placed on one storage node.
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

    /// Connects as the user `name`, and opens an upload whose first group is on `storage-1` only.
    pub async fn named(cluster: &Cluster, name: &str) -> ChunkWriter {
        static UPLOADS: AtomicU32 = AtomicU32::new(0);
        let upload_number = UPLOADS.fetch_add(1, Ordering::Relaxed);

        let peer = TestPeer::new(cluster, Role::Client, name);
        cluster.share("chunks", name);
        let metadata = destination(cluster, &cluster.leader());
        let storage = destination(cluster, "storage-1");

        let nonce = UploadNonce(u128::from(upload_number) << 64);
        let name = FileName::new(format!("chunks/{upload_number}")).unwrap();
        let create = CreateBlob {
            nonce,
            target: UploadTarget::Create(name.clone().into()),
            chunk_size: ChunkSize::try_from(CHUNK_BYTES_MAX).unwrap(),
            replication: Some(1),
            size_hint: None,
            source_time: None,
        };
        let reply = peer.call(&metadata, &create).await.expect("an upload");
        let blob = reply.blob;
        let first_placement = reply.first_group.expect("a placement");

        // Ask for a new placement that excludes all other nodes, so that the leader must choose
        // `storage-1`.
        let allocate = AllocateGroup {
            blob,
            nonce,
            group: first_placement.group,
            epoch: first_placement.epoch.next(),
            excluded: (1..=STORAGE_NODES_MAX)
                .map(NodeId)
                .filter(|node| Some(*node) != storage.node)
                .collect(),
            reports: Vec::new(),
        };
        let placement = peer.call(&metadata, &allocate).await.expect("a placement");
        assert_eq!(
            placement.nodes.iter().map(|assigned| Some(assigned.node)).collect::<Vec<_>>(),
            [storage.node]
        );

        ChunkWriter { peer, storage, placement, metadata, name, blob, nonce }
    }

    /// Returns the request to write a chunk of `length` bytes.
    pub fn write_request(&self, index: u32, length: usize) -> WriteChunk {
        let index = ChunkIndex(index);
        let length = u32::try_from(length).unwrap();
        WriteChunk { placement: self.placement.clone(), index, length, patience_ms: 5_000 }
    }

    /// Asks the storage node to accept a chunk of `length` bytes. Returns the node's response.
    pub async fn offer(
        &self,
        index: u32,
        length: usize,
    ) -> Result<(Exchange, WriteAnswer), CallError> {
        self.send_offer(&self.write_request(index, length)).await
    }

    /// Sends a request to write a chunk. Returns the node's first response other than `Waiting`.
    pub async fn send_offer(
        &self,
        request: &WriteChunk,
    ) -> Result<(Exchange, WriteAnswer), CallError> {
        let mut exchange = self
            .peer
            .peers
            .open(&self.storage, ConnectionClass::Bulk, request, deadline())
            .await
            .unwrap();

        loop {
            match exchange.receive_message().await? {
                WriteAnswer::Waiting => {}
                answer => return Ok((exchange, answer)),
            }
        }
    }

    /// Writes a chunk with the checksums `sums`, which may be wrong.
    pub async fn write(
        &self,
        index: u32,
        content: &[u8],
        sums: ChunkSums,
    ) -> Result<ChunkWritten, CallError> {
        let (mut exchange, answer) = self.offer(index, content.len()).await?;
        assert_eq!(answer, WriteAnswer::Send);

        exchange.send_payload(Bytes::copy_from_slice(content)).await?;
        exchange.send_message(&WriteTrailer { sums }).await?;
        ChunkWriter::wait_durable(&mut exchange).await
    }

    /// Waits until the storage node reports that the chunk is durable.
    pub async fn wait_durable(exchange: &mut Exchange) -> Result<ChunkWritten, CallError> {
        loop {
            if let WriteReply::Written(written) = exchange.receive_message().await? {
                return Ok(written);
            }
        }
    }

    /// Returns the storage node's entry for the chunk `index`, or `None` if it lacks the chunk.
    pub async fn held(&self, index: u32) -> Option<HeldChunk> {
        let request = HeldChunks { placement: self.placement.clone() };
        let reply = self.peer.call(&self.storage, &request).await.expect("a list");
        reply.chunks.into_iter().find(|chunk| chunk.index == ChunkIndex(index))
    }

    /// Writes and commits a file of one chunk. Returns the request to read the chunk.
    pub async fn store(&self, content: &[u8]) -> ReadChunks {
        let written = self.write(0, content, ChunkSums::of(content)).await.expect("it is stored");

        // Report the chunk to the leader, and commit the file.
        let length = u32::try_from(content.len()).unwrap();
        let index = ChunkIndex(0);
        let ChunkWritten { checksum, holders, proofs } = written;
        let chunk = ChunkReport { index, length, checksum, holders, proofs };
        let reports = vec![GroupReport {
            group: GroupIndex(0),
            epoch: self.placement.epoch,
            chunks: vec![chunk],
        }];
        let upload =
            FinishedUpload { blob: self.blob, nonce: self.nonce, size: length.into(), reports };
        let file = self
            .peer
            .create(
                &self.metadata,
                self.name.clone(),
                upload.size,
                Some(UploadedBytes::Open(upload)),
            )
            .await;

        // Locate the chunk, to get a token for reading it.
        let locate =
            LocateGroups { inode: file.inode, blob: self.blob, first: GroupIndex(0), limit: 1 };
        let page = self.peer.call(&self.metadata, &locate).await.expect("its location");
        // This request is built only to get the chunk's id.
        let chunk = self.write_request(0, 1).chunk();
        let epoch = self.placement.epoch;
        let token = page.tokens[0];
        ChunkRead { chunk, epoch, offset: 0, length: u32::MAX, token, needs_digests: true }.into()
    }

    /// Sends a request to read a chunk. The data can then be received from the returned exchange.
    pub async fn begin_read(
        &self,
        request: &ReadChunks,
    ) -> Result<(Exchange, FoundBytes), CallError> {
        let mut exchange = self
            .peer
            .peers
            .open(&self.storage, ConnectionClass::Bulk, request, deadline())
            .await
            .unwrap();

        // Skip the messages that the node sends while the read waits.
        loop {
            if let ReadAnswer::Found(found) = exchange.receive_message().await? {
                return Ok((exchange, found));
            }
        }
    }
}
