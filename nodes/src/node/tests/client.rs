//! A client that sends single requests of the protocol, without retries.

use super::*;
use dfs_core::wire::metadata::{DescribeNode, Health};

/// Returns a request key that is valid in a newly created cluster.
pub(super) fn key(id: u128) -> RequestKey {
    RequestKey {
        id: RequestId(id),
        first_tried: ClusterTime(0),
        time: FileTime(1),
        operation: OperationId(1),
        session: None,
        program: None,
    }
}

/// Returns a commit that creates a file of `size` uploaded bytes. The upload is not set yet.
pub(super) fn new_file(path: FilePath, size: u64) -> Commit {
    Commit::whole(
        CommitTarget::Path(path, FileAttributes::from(FileTime(1)).into()),
        Expect::Absent,
        size,
    )
}

/// The requests that complete an open upload of one chunk.
pub(super) struct TestUpload {
    pub(super) commit: Commit<FinishedUpload>,
    pub(super) request: WriteChunk,
    /// The primary, which receives `request`.
    pub(super) to: Destination,
}

pub(super) struct TestClient {
    pub(super) peers: Peers,
    pub(super) metadata: SocketAddr,
}

impl TestClient {
    /// Sends a request to the metadata node.
    pub(super) async fn call<R: Request>(&self, request: &R) -> Result<R::Reply, CallError> {
        self.call_until(request, deadline()).await
    }

    /// Sends a request that may have to wait until a lease expires.
    pub(super) async fn call_patiently<R: Request>(
        &self,
        request: &R,
    ) -> Result<R::Reply, CallError> {
        self.call_until(request, Instant::now() + PATIENCE).await
    }

    /// Sends a request to the metadata node, and waits for the reply until `deadline`.
    pub(super) async fn call_until<R: Request>(
        &self,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Reply, CallError> {
        let metadata = Destination { address: self.metadata, role: Role::Metadata, node: None };
        self.peers.call(&metadata, ConnectionClass::Control, request, deadline).await
    }

    /// Waits until `count` storage nodes are alive and ready.
    pub(super) async fn wait_for_storage(&self, count: usize) {
        let end = Instant::now() + PATIENCE;
        loop {
            let page: Result<NodePage, _> = self.call(&ListNodes { after: None }).await;

            // Ask each node too, because the leader counts a node as alive before the node has
            // stored its key.
            let mut ready_count = 0;
            for node in page
                .iter()
                .flat_map(|page| &page.storage)
                .filter(|node| node.health == Health::Alive)
            {
                let to =
                    Destination { address: node.address.address, role: Role::Storage, node: None };
                let description =
                    self.peers.call(&to, ConnectionClass::Control, &DescribeNode {}, end).await;
                ready_count += usize::from(description.is_ok_and(|node| node.ready));
            }
            if ready_count == count {
                return;
            }

            assert!(Instant::now() < end, "{count} storage nodes are alive in time");
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Starts an upload of one chunk.
    pub(super) async fn create(&self, name: &str, length: usize) -> TestUpload {
        let nonce = UploadNonce(name.len() as u128);
        let path = FilePath::from(FileName::new(name).unwrap());
        let reply = self
            .call(&CreateBlob {
                nonce,
                target: UploadTarget::Create(path.clone()),
                chunk_size: ChunkSize::default(),
                replication: None,
                size_hint: Some(length as u64),
                source_time: None,
            })
            .await
            .unwrap();

        let placement = reply.first_group.unwrap();
        let index = ChunkIndex(0);
        let (primary, _) = placement.primary_and_replicas(index).unwrap();
        let request = WriteChunk {
            placement,
            index,
            length: u32::try_from(length).unwrap(),
            patience_ms: 5_000,
        };
        let to =
            Destination { address: primary.address, role: Role::Storage, node: Some(primary.node) };

        let upload =
            FinishedUpload { blob: reply.blob, nonce, size: length as u64, reports: Vec::new() };
        TestUpload { commit: new_file(path, upload.size).with_upload(Some(upload)), request, to }
    }

    /// Commits the upload of one chunk, which makes the file visible.
    pub(super) async fn commit(
        &self,
        mut commit: Commit<FinishedUpload>,
        request: &WriteChunk,
        write_reply: &ChunkWritten,
    ) -> FileInfo {
        let report = ChunkReport {
            index: request.index,
            length: request.length,
            checksum: write_reply.checksum,
            holders: write_reply.holders.clone(),
            proofs: write_reply.proofs.clone(),
        };
        let group = request.index.group();
        let epoch = request.placement.epoch;
        let reports = vec![GroupReport { group, epoch, chunks: vec![report] }];
        let upload = FinishedUpload { reports, ..commit.upload.take().unwrap() };

        // Attach an idempotency key, derived from the blob's number, so that the commit can be
        // repeated.
        let commit =
            key(upload.blob.0.into()).of(commit.with_upload(Some(UploadedBytes::Open(upload))));

        let reply = self.call(&commit).await.unwrap();
        assert_eq!(
            self.call(&commit).await.unwrap(),
            reply,
            "a repeated commit has the same answer"
        );
        reply.file
    }

    /// Returns the storage nodes that hold the first chunk, according to the metadata.
    pub(super) async fn holders(&self, info: &FileInfo) -> GroupPage {
        let request = LocateGroups {
            inode: info.inode,
            blob: info.blob.unwrap(),
            first: GroupIndex(0),
            limit: 10,
        };
        self.call(&request).await.unwrap()
    }

    /// Sends a chunk to the primary `to`, and waits for the acknowledgement.
    pub(super) async fn write(
        &self,
        request: &WriteChunk,
        to: Destination,
        content: &[u8],
    ) -> Result<ChunkWritten, CallError> {
        let mut exchange = self.peers.open(&to, ConnectionClass::Bulk, request, deadline()).await?;
        // Skip keep-alives until the primary asks for the payload.
        while exchange.receive_message::<WriteAnswer>().await? != WriteAnswer::Send {}

        exchange.send_payload(Bytes::copy_from_slice(content)).await?;
        exchange.send_message(&WriteTrailer { sums: ChunkSums::of(content) }).await?;

        loop {
            if let WriteReply::Written(written) = exchange.receive_message().await? {
                return Ok(written);
            }
        }
    }
}
