//! A scenario in which a client reports replicas that cannot exist.
//!
//! The metadata service must refuse each such report as a whole, without changing its state.
//!
//! The client library reports only replicas that a storage node has acknowledged. So no other
//! scenario reports too few replicas, a replica outside the chunk's placement, or the epoch of an
//! old placement.

use super::alive_tasks;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::{Cluster, ClusterShape, Member, Shutdown, User};
use crate::world::SimWorld;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::CopyProof;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{
    BlobNumber, ChunkIndex, Epoch, GroupIndex, NodeId, OperationId, RequestId, UploadNonce,
};
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{
    AllocateGroup, ChunkReport, Commit, CommitTarget, Committed, CreateBlob, Expect,
    FileAttributes, FilePath, FileTarget, FinishedUpload, GroupPlacement, GroupReport, RequestKey,
    ShowTime, StatFile, UploadTarget, UploadedBytes,
};
use dfs_transport::exchange::CallError;

/// Name of the guarantee that reports of impossible replicas are refused.
const REPORTS_ARE_CHECKED: &str = "reports-are-checked";

const STORAGE_NODES: u64 = 4;
const NONCE: UploadNonce = UploadNonce(7);
const LENGTH: u32 = 1000;

/// Checks that the metadata refuses commits that report impossible replicas.
pub(super) async fn play(world: &mut SimWorld) -> Verdict {
    let tasks_before = alive_tasks();
    let (mut cluster, users) = Cluster::prepare(world, ClusterShape::of(1, STORAGE_NODES, 1))?;
    let user = &users[0];
    cluster.start().await?;
    cluster.initialise(0, ClusterSettings::default()).await?;
    cluster
        .wait_for("a cluster that serves", async || {
            let status = user.client().admin().status().await.ok()?;
            (u64::from(status.storage_alive) == STORAGE_NODES).then_some(())
        })
        .await?;

    let client =
        LyingClient { user, metadata: &cluster.metadata[0], path: FileName::new("a")?.into() };
    let (blob, placement) = client.open().await?;
    let nodes: Vec<NodeId> = placement.nodes.iter().map(|node| node.node).collect();
    let outsider = (1..=STORAGE_NODES)
        .map(NodeId)
        .find(|node| !nodes.contains(node))
        .ok_or("every node is placed")?;

    client
        .expect_refusal("replicas that their nodes have not confirmed", blob, Epoch::FIRST, &nodes)
        .await?;
    client.expect_refusal("one holder", blob, Epoch::FIRST, &nodes[..1]).await?;
    client.expect_refusal("one holder twice", blob, Epoch::FIRST, &[nodes[0], nodes[0]]).await?;
    client
        .expect_refusal("a node outside the placement", blob, Epoch::FIRST, &[nodes[0], outsider])
        .await?;
    client.expect_refusal("a future epoch", blob, Epoch(2), &nodes).await?;

    // Report only nodes that are in both placements, so that the epoch is the only error.
    let new_placement = client.place_again(blob).await?;
    let common_nodes: Vec<NodeId> = new_placement
        .nodes
        .iter()
        .map(|node| node.node)
        .filter(|node| nodes.contains(node))
        .collect();
    client.expect_refusal("an old epoch", blob, Epoch::FIRST, &common_nodes).await?;

    cluster.shut_down(users, tasks_before, Shutdown::PowerCut).await
}

/// A client that reports replicas that cannot exist.
struct LyingClient<'l> {
    user: &'l User,
    metadata: &'l Member,
    path: FilePath,
}

impl LyingClient<'_> {
    /// Opens an upload. Returns its blob and the placement of its first group.
    async fn open(&self) -> Result<(BlobNumber, GroupPlacement), AnyError> {
        let request = CreateBlob {
            nonce: NONCE,
            target: UploadTarget::Create(self.path.clone()),
            chunk_size: ChunkSize::default(),
            replication: None,
            size_hint: Some(LENGTH.into()),
            source_time: None,
        };

        let reply = self.user.call(self.metadata, &request).await?;
        Ok((reply.blob, reply.first_group.ok_or("the upload has no placement")?))
    }

    /// Requests a new placement for the first group, which makes the first epoch stale.
    async fn place_again(&self, blob: BlobNumber) -> Result<GroupPlacement, AnyError> {
        let group = GroupIndex(0);
        let epoch = Epoch(2);
        let allocate = AllocateGroup {
            blob,
            nonce: NONCE,
            group,
            epoch,
            excluded: Vec::new(),
            reports: Vec::new(),
        };
        Ok(self.user.call(self.metadata, &allocate).await?)
    }

    /// Tries to commit the upload, with forged proofs that `holders` store its only chunk.
    async fn commit(
        &self,
        blob: BlobNumber,
        epoch: Epoch,
        holders: &[NodeId],
    ) -> Result<Committed, CallError> {
        let checksum = Digest::of(b"nothing is stored anywhere");
        let proofs = vec![CopyProof::default(); holders.len()];
        let holders = holders.to_vec();
        let chunk = ChunkReport { index: ChunkIndex(0), length: LENGTH, checksum, holders, proofs };
        let reports = vec![GroupReport { group: GroupIndex(0), epoch, chunks: vec![chunk] }];

        let size = LENGTH.into();
        let time = FileTime(0);
        let upload =
            Some(UploadedBytes::Open(FinishedUpload { blob, nonce: NONCE, size, reports }));
        let target = CommitTarget::Path(self.path.clone(), FileAttributes::from(time).into());

        // Send the commit with an idempotency key, which includes the current cluster time.
        let first_tried = self.user.call(self.metadata, &ShowTime {}).await?.time;
        let key = RequestKey {
            id: RequestId(1),
            first_tried,
            time,
            operation: OperationId(1),
            session: None,
            program: None,
        };
        self.user
            .call(
                self.metadata,
                &key.of(Commit { upload, ..Commit::whole(target, Expect::Absent, size) }),
            )
            .await
    }

    /// Reports replicas on `holders`, and checks that this is refused and creates no file.
    async fn expect_refusal(
        &self,
        description: &str,
        blob: BlobNumber,
        epoch: Epoch,
        holders: &[NodeId],
    ) -> Verdict {
        let fail = |detail: String| Err(Failure::correctness(REPORTS_ARE_CHECKED, detail).into());

        match self.commit(blob, epoch, holders).await {
            Err(CallError::Refused(Refusal::BadReport | Refusal::StaleEpoch { .. })) => {}
            other => return fail(format!("the reply to a report of {description} was {other:?}")),
        }

        match self
            .user
            .call(self.metadata, &StatFile { target: FileTarget::Path(self.path.clone()) })
            .await
        {
            Err(CallError::Refused(Refusal::NotFound)) => Ok(()),
            other => fail(format!("after a report of {description} the file is {other:?}")),
        }
    }
}
