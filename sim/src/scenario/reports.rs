//! A scenario with a client that claims copies of chunks that cannot exist. The metadata service must refuse each such
//! report as a whole, without any change of state.
//!
//! The client library reports only copies that a storage node has acknowledged. So no other scenario reports too few
//! copies, a copy on a node that was not chosen for the chunk, or an old epoch (number of that choice).

use super::alive_tasks;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::{Cluster, ClusterShape, Member, Shutdown, User};
use crate::world::SimWorld;
use dfs_core::checksum::Digest;
use dfs_core::id::{BlobNumber, ChunkIndex, Epoch, GroupIndex, NodeId, OperationId, RequestId, UploadNonce};
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::settings::ClusterSettings;
use dfs_core::time::FileTime;
use dfs_core::token::CopyProof;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{
    AllocateGroup, ChunkReport, Commit, CommitTarget, Committed, CreateBlob, Expect, FileAttributes, FilePath,
    FileTarget, FinishedUpload, GroupPlacement, GroupReport, RequestKey, ShowTime, StatFile, UploadTarget,
    UploadedBytes,
};
use dfs_transport::exchange::CallError;

/// Name of the guarantee that reports of copies that cannot exist are refused.
const REPORTS_ARE_CHECKED: &str = "reports-are-checked";

const STORAGE_NODES: u64 = 4;
const NONCE: UploadNonce = UploadNonce(7);
const LENGTH: u32 = 1000;

pub(super) async fn play(world: &mut SimWorld) -> Verdict {
    let before = alive_tasks();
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
    let client = FalseClient { user, metadata: &cluster.metadata[0], path: FileName::new("a")?.into() };
    let (blob, placed) = client.open().await?;
    let nodes: Vec<NodeId> = placed.nodes.iter().map(|node| node.node).collect();
    let outside = (1..=STORAGE_NODES).map(NodeId).find(|node| !nodes.contains(node)).ok_or("every node is placed")?;
    client.refused("copies that their nodes have not confirmed", blob, Epoch::FIRST, &nodes).await?;
    client.refused("one holder", blob, Epoch::FIRST, &nodes[..1]).await?;
    client.refused("one holder twice", blob, Epoch::FIRST, &[nodes[0], nodes[0]]).await?;
    client.refused("a node outside the placement", blob, Epoch::FIRST, &[nodes[0], outside]).await?;
    client.refused("a future epoch", blob, Epoch(2), &nodes).await?;
    let again = client.place_again(blob).await?;
    // These nodes were chosen both times, so only the epoch is wrong.
    let both: Vec<NodeId> = again.nodes.iter().map(|node| node.node).filter(|node| nodes.contains(node)).collect();
    client.refused("an old epoch", blob, Epoch::FIRST, &both).await?;
    cluster.shut_down(users, before, Shutdown::PowerCut).await
}

/// A client that reports copies that cannot exist.
struct FalseClient<'l> {
    user: &'l User,
    metadata: &'l Member,
    path: FilePath,
}

impl FalseClient<'_> {
    async fn open(&self) -> Result<(BlobNumber, GroupPlacement), AnyError> {
        let create = CreateBlob {
            nonce: NONCE,
            target: UploadTarget::Create(self.path.clone()),
            chunk_size: ChunkSize::default(),
            replication: None,
            size_hint: Some(LENGTH.into()),
            source_time: None,
        };
        let created = self.user.call(self.metadata, &create).await?;
        Ok((created.blob, created.first_group.ok_or("the upload has no placement")?))
    }

    async fn place_again(&self, blob: BlobNumber) -> Result<GroupPlacement, AnyError> {
        let (group, epoch) = (GroupIndex(0), Epoch(2));
        let allocate = AllocateGroup { blob, nonce: NONCE, group, epoch, excluded: Vec::new(), reports: Vec::new() };
        Ok(self.user.call(self.metadata, &allocate).await?)
    }

    async fn commit(&self, blob: BlobNumber, epoch: Epoch, holders: &[NodeId]) -> Result<Committed, CallError> {
        let checksum = Digest::of(b"nothing is stored anywhere");
        let (holders, proofs) = (holders.to_vec(), vec![CopyProof::default(); holders.len()]);
        let chunk = ChunkReport { index: ChunkIndex(0), length: LENGTH, checksum, holders, proofs };
        let reports = vec![GroupReport { group: GroupIndex(0), epoch, chunks: vec![chunk] }];
        let (size, time) = (LENGTH.into(), FileTime(0));
        let upload = Some(UploadedBytes::Open(FinishedUpload { blob, nonce: NONCE, size, reports }));
        let target = CommitTarget::Path(self.path.clone(), FileAttributes::from(time).into());
        let first_tried = self.user.call(self.metadata, &ShowTime {}).await?;
        let key = RequestKey { id: RequestId(1), first_tried, time, operation: OperationId(1), session: None };
        self.user.call(self.metadata, &key.of(Commit { upload, ..Commit::whole(target, Expect::Absent, size) })).await
    }

    /// Reports copies on the nodes `holders`. Requires that the report is refused and changes nothing.
    async fn refused(&self, what: &str, blob: BlobNumber, epoch: Epoch, holders: &[NodeId]) -> Verdict {
        let wrong = |detail: String| Err(Failure::correctness(REPORTS_ARE_CHECKED, detail).into());
        match self.commit(blob, epoch, holders).await {
            Err(CallError::Refused(Refusal::BadReport | Refusal::StaleEpoch { .. })) => {}
            other => return wrong(format!("the reply to a report of {what} was {other:?}")),
        }
        match self.user.call(self.metadata, &StatFile { target: FileTarget::Path(self.path.clone()) }).await {
            Err(CallError::Refused(Refusal::NotFound)) => Ok(()),
            other => wrong(format!("after a report of {what} the file is {other:?}")),
        }
    }
}
