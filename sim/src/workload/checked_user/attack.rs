//! A hostile client: it sends valid messages with tokens that do not permit them.

use super::CheckedUser;
use crate::check::history::Outcome;
use crate::check::verdict::{Failure, Verdict};
use crate::world::random::Random;
use dfs_core::checksum::Digest;
use dfs_core::id::{ChunkId, ChunkIndex, GroupIndex, NodeId, OperationId, RequestId, Role, UploadNonce};
use dfs_core::limit::CHUNK_BYTES_MAX;
use dfs_core::location::Domains;
use dfs_core::name::FileName;
use dfs_core::quorum::WriteQuorum;
use dfs_core::refusal::Refusal;
use dfs_core::time::FileTime;
use dfs_core::token::CopyProof;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::Request;
use dfs_core::wire::chunk::{HeldChunkList, HeldChunks, ReadAnswer, ReadChunk, WriteAnswer, WriteChunk};
use dfs_core::wire::metadata::{
    ChunkReport, Commit, CommitTarget, CreateBlob, CreatedBlob, Expect, FileAttributes, FilePath, GroupPlacement,
    Leadership, PrepareBlob, RequestKey, ShowTime, SmallUpload, UploadTarget, UploadedBytes,
};
use dfs_transport::exchange::CallError;
use dfs_transport::peers::Destination;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

pub const TOKENS_ARE_CHECKED: &str = "tokens-are-checked";

impl CheckedUser<'_> {
    /// Reads where a file is, and uses the tokens for other chunks and for writes. Every storage node must refuse that.
    pub async fn attack(&self, name: &FileName) -> Verdict {
        let (client, began) = (self.user.client(), Instant::now());
        let Ok(info) = client.tree().stat(name.clone()).await else { return Ok(()) };
        let Some(blob) = info.blob else { return Ok(()) };
        let Ok(page) = client.tree().locate_page(info.inode, blob, GroupIndex(0)).await else { return Ok(()) };
        let Some(group) = page.groups.first() else { return Ok(()) };
        let index = ChunkIndex(0);
        for (node, token) in page.addresses.iter().zip(page.tokens) {
            let to = Destination { address: node.address, role: Role::Storage, node: Some(node.node) };
            let mut other = group.blob;
            other.number.0 += 1;
            let placement = GroupPlacement {
                blob: group.blob,
                group: group.group,
                epoch: group.epoch.next(),
                chunk_size: ChunkSize::default(),
                write_quorum: WriteQuorum::anywhere(1),
                domains: vec![Default::default()],
                nodes: vec![*node],
                tokens: vec![token],
            };
            let chunk = ChunkId { blob: other, index };
            let read = ReadChunk { chunk, epoch: group.epoch, offset: 0, length: 1, token };
            let write = WriteChunk { placement: placement.clone(), index, length: 1_000, patience_ms: 1_000 };
            self.refused::<_, ReadAnswer>(&to, &read).await?;
            self.refused::<_, WriteAnswer>(&to, &write).await?;
            self.refused::<_, HeldChunkList>(&to, &HeldChunks { placement }).await?;
        }
        self.log("attack", name, began, Outcome::Failed, "refused".to_owned());
        Ok(())
    }

    /// Opens an upload, and changes its placement. Every storage node must refuse that.
    pub async fn stretch_placement(&self, random: &mut Random) -> Verdict {
        let Ok(Leadership { leader: Some(leader), .. }) = self.user.client().admin().who_leads().await else {
            return Ok(());
        };
        let to = Destination { address: leader.address, role: Role::Metadata, node: Some(leader.node) };
        let create = CreateBlob {
            nonce: UploadNonce(random.number().into()),
            // The users never list this name, so they do not miss the upload in the history.
            target: UploadTarget::Replace(FileName::new("attack")?.into()),
            chunk_size: ChunkSize::default(),
            replication: None,
            size_hint: None,
            source_time: None,
        };
        let Ok(CreatedBlob { first_group: Some(placed), .. }) = self.user.call_at(&to, &create).await else {
            return Ok(());
        };
        let next = GroupIndex(placed.group.0 + 1);
        let mut nodes = placed.nodes.clone();
        if let Some(last) = nodes.last_mut() {
            last.address.set_ip(self.user.address());
        }
        let largest = ChunkSize::try_from(CHUNK_BYTES_MAX)?;
        let stretched = [
            (next.chunk(0), GroupPlacement { group: next, ..placed.clone() }),
            (ChunkIndex(0), GroupPlacement { epoch: placed.epoch.next(), ..placed.clone() }),
            (
                ChunkIndex(0),
                GroupPlacement {
                    write_quorum: WriteQuorum::anywhere(placed.write_quorum.copies - 1),
                    ..placed.clone()
                },
            ),
            (ChunkIndex(0), GroupPlacement { domains: (1..=8).map(|id| Domains([id; 3])).collect(), ..placed.clone() }),
            (ChunkIndex(0), GroupPlacement { chunk_size: largest, ..placed.clone() }),
            (ChunkIndex(0), GroupPlacement { nodes, ..placed.clone() }),
        ];
        for (index, placement) in stretched {
            let Some((primary, _)) = placement.primary_and_replicas(index) else { continue };
            let to = Destination { address: primary.address, role: Role::Storage, node: Some(primary.node) };
            let write = WriteChunk { placement, index, length: 1_000, patience_ms: 1_000 };
            self.refused::<_, WriteAnswer>(&to, &write).await?;
        }
        Ok(())
    }

    /// Stores small files without sending them: one whose copies are invented, and one with the number of another blob. The
    /// metadata leader must refuse both.
    pub async fn invent_small_files(&self, random: &mut Random) -> Verdict {
        let Ok(Leadership { leader: Some(leader), .. }) = self.user.client().admin().who_leads().await else {
            return Ok(());
        };
        let to = Destination { address: leader.address, role: Role::Metadata, node: Some(leader.node) };
        let (path, chunk_size, length) = (FilePath::from(FileName::new("attack")?), ChunkSize::default(), 9);
        let prepare =
            PrepareBlob { target: UploadTarget::Replace(path.clone()), chunk_size, replication: None, size: length };
        let Ok(prepared) = self.user.call_at(&to, &prepare).await else { return Ok(()) };
        let Ok(first_tried) = self.user.call_at(&to, &ShowTime {}).await else { return Ok(()) };
        let holders: Vec<NodeId> = prepared.placement.nodes.iter().map(|assigned| assigned.node).collect();
        let proofs = vec![CopyProof::default(); holders.len()];
        let chunk = ChunkReport { index: ChunkIndex(0), length, checksum: Digest::of(b"invented"), holders, proofs };
        let invented = SmallUpload { prepared, chunk_size, chunk };
        let mut stolen = invented.clone();
        stolen.prepared.placement.blob.number.0 += 1;
        for upload in [invented, stolen] {
            let (id, time) = (RequestId(random.number().into()), FileTime(0));
            let target = CommitTarget::Path(path.clone(), FileAttributes::from(time).into());
            let upload = Some(UploadedBytes::Small(Box::new(upload)));
            let commit = Commit { upload, ..Commit::whole(target, Expect::Any, length.into()) };
            let request = RequestKey { id, first_tried, time, operation: OperationId(0), session: None }.of(commit);
            match self.user.call_at(&to, &request).await {
                Ok(info) => {
                    let detail = format!("the leader has stored a file without its bytes: {info:?}");
                    return Err(Failure::correctness(TOKENS_ARE_CHECKED, detail).into());
                }
                Err(CallError::Refused(_)) => self.shared.tally.checked(TOKENS_ARE_CHECKED, 1),
                Err(_) => {}
            }
        }
        Ok(())
    }

    /// Sends a request. Fails unless the storage node refuses it, or does not respond because of a fault.
    async fn refused<R: Request, A: DeserializeOwned + std::fmt::Debug>(
        &self,
        to: &Destination,
        request: &R,
    ) -> Verdict {
        let answered = self.user.first_answer::<R, A>(to, request).await;
        if matches!(answered, Ok(_) | Err(CallError::Refused(_))) {
            self.shared.tally.checked(TOKENS_ARE_CHECKED, 1);
        }
        match answered {
            Ok(answer) => {
                let detail = format!("{to:?} answered request {} of a stranger with {answer:?}", R::METHOD);
                Err(Failure::correctness(TOKENS_ARE_CHECKED, detail).into())
            }
            Err(CallError::Refused(Refusal::ChunkMissing | Refusal::ChunkDamaged)) => {
                let detail = format!("{to:?} looked for a chunk that a stranger has requested");
                Err(Failure::correctness(TOKENS_ARE_CHECKED, detail).into())
            }
            Err(_) => Ok(()),
        }
    }
}
