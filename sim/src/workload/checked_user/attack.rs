//! A hostile client, which sends well-formed requests that its tokens do not permit.

use super::CheckedUser;
use crate::check::history::Outcome;
use crate::check::verdict::{Failure, Verdict};
use crate::world::random::Random;
use dfs_core::limit::CHUNK_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::CopyProof;
use dfs_core::placement::location::Domains;
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{
    ChunkId, ChunkIndex, GroupIndex, NodeId, OperationId, RequestId, Role, UploadNonce,
};
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::Request;
use dfs_core::wire::chunk::{
    ChunkRead, HeldChunkList, HeldChunks, ReadAnswer, ReadChunks, WriteAnswer, WriteChunk,
};
use dfs_core::wire::metadata::{
    ChunkReport, Commit, CommitTarget, CreateBlob, CreatedBlob, Expect, FileAttributes, FilePath,
    GroupPlacement, Leadership, PrepareBlob, RequestKey, ShowTime, SmallUpload, UploadTarget,
    UploadedBytes,
};
use dfs_transport::exchange::CallError;
use dfs_transport::peers::Destination;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

/// Name of the guarantee that nodes refuse requests without a valid token or proof.
pub const TOKENS_ARE_CHECKED: &str = "tokens-are-checked";

impl CheckedUser<'_> {
    /// Obtains a file's read tokens, and misuses them for another blob and for writes.
    ///
    /// Every storage node must refuse these requests.
    pub async fn attack(&self, name: &FileName) -> Verdict {
        let client = self.user.client();
        let start = Instant::now();

        // Skip the attack if the file has no chunks or cannot be located now.
        let Ok(info) = client.tree().stat(name.clone()).await else { return Ok(()) };
        let Some(blob) = info.blob else { return Ok(()) };
        let Ok(page) = client.tree().locate_page(info.inode, blob, GroupIndex(0)).await else {
            return Ok(());
        };
        let Some(group) = page.groups.first() else { return Ok(()) };

        let index = ChunkIndex(0);
        for (node, token) in page.addresses.iter().zip(page.tokens) {
            let destination =
                Destination { address: node.address, role: Role::Storage, node: Some(node.node) };

            // The read token is valid neither for the next blob nor for this invented placement.
            let mut other_blob = group.blob;
            other_blob.number.0 += 1;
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

            let chunk = ChunkId { blob: other_blob, index };
            let epoch = group.epoch;
            let read = ChunkRead { chunk, epoch, offset: 0, length: 1, token, needs_digests: true };
            let read = ReadChunks::from(read);
            let write = WriteChunk {
                placement: placement.clone(),
                index,
                length: 1_000,
                patience_ms: 1_000,
            };

            self.expect_refusal::<_, ReadAnswer>(&destination, &read).await?;
            self.expect_refusal::<_, WriteAnswer>(&destination, &write).await?;
            self.expect_refusal::<_, HeldChunkList>(&destination, &HeldChunks { placement })
                .await?;
        }

        self.log("attack", name, start, Outcome::Failed, "refused".to_owned());
        Ok(())
    }

    /// Opens an upload, and sends writes with forged versions of its placement.
    ///
    /// Every storage node must refuse these writes. Does nothing if the upload cannot be opened.
    pub async fn forge_placements(&self, random: &mut Random) -> Verdict {
        let Ok(Leadership { leader: Some(leader), .. }) =
            self.user.client().admin().who_leads().await
        else {
            return Ok(());
        };
        let destination =
            Destination { address: leader.address, role: Role::Metadata, node: Some(leader.node) };

        let create = CreateBlob {
            nonce: UploadNonce(random.number().into()),
            // Use a name that users never list, because this upload is not recorded in the history.
            target: UploadTarget::Replace(FileName::new("attack")?.into()),
            chunk_size: ChunkSize::default(),
            replication: None,
            size_hint: None,
            source_time: None,
        };
        let Ok(CreatedBlob { first_group: Some(original), .. }) =
            self.user.call_at(&destination, &create).await
        else {
            return Ok(());
        };

        let next_group = GroupIndex(original.group.0 + 1);
        let mut nodes = original.nodes.clone();
        if let Some(last) = nodes.last_mut() {
            last.address.set_ip(self.user.address());
        }
        let largest_size = ChunkSize::try_from(CHUNK_BYTES_MAX)?;

        // Each forgery is a chunk to write, and a placement in which one field was changed.
        let forgeries = [
            (next_group.chunk(0), GroupPlacement { group: next_group, ..original.clone() }),
            (ChunkIndex(0), GroupPlacement { epoch: original.epoch.next(), ..original.clone() }),
            (
                ChunkIndex(0),
                GroupPlacement {
                    write_quorum: WriteQuorum::anywhere(original.write_quorum.copies - 1),
                    ..original.clone()
                },
            ),
            (
                ChunkIndex(0),
                GroupPlacement {
                    domains: (1..=8).map(|id| Domains([id; 3])).collect(),
                    ..original.clone()
                },
            ),
            (ChunkIndex(0), GroupPlacement { chunk_size: largest_size, ..original.clone() }),
            (ChunkIndex(0), GroupPlacement { nodes, ..original.clone() }),
        ];

        for (index, placement) in forgeries {
            let Some((primary, _)) = placement.primary_and_replicas(index) else { continue };
            let destination = Destination {
                address: primary.address,
                role: Role::Storage,
                node: Some(primary.node),
            };
            let write = WriteChunk { placement, index, length: 1_000, patience_ms: 1_000 };
            self.expect_refusal::<_, WriteAnswer>(&destination, &write).await?;
        }

        Ok(())
    }

    /// Commits two small files without sending their data. The leader must refuse both.
    ///
    /// The first has forged proofs of its replicas. The second also claims the number of another
    /// blob. Does nothing if the leader is unavailable.
    pub async fn invent_small_files(&self, random: &mut Random) -> Verdict {
        let Ok(Leadership { leader: Some(leader), .. }) =
            self.user.client().admin().who_leads().await
        else {
            return Ok(());
        };
        let destination =
            Destination { address: leader.address, role: Role::Metadata, node: Some(leader.node) };

        // Get a real placement, and the cluster time that each request must carry.
        let path = FilePath::from(FileName::new("attack")?);
        let chunk_size = ChunkSize::default();
        let length = 9;
        let prepare = PrepareBlob {
            target: UploadTarget::Replace(path.clone()),
            chunk_size,
            replication: None,
            size: length,
            spares: 0,
            slow_primaries: Vec::new(),
        };
        let Ok(mut blobs) = self.user.call_at(&destination, &prepare).await else { return Ok(()) };
        let prepared = blobs.pop().ok_or("the leader prepared no blob")?;
        let Ok(first_tried) =
            self.user.call_at(&destination, &ShowTime {}).await.map(|shown| shown.time)
        else {
            return Ok(());
        };

        let holders: Vec<NodeId> =
            prepared.placement.nodes.iter().map(|assigned| assigned.node).collect();
        let proofs = vec![CopyProof::default(); holders.len()];
        let chunk = ChunkReport {
            index: ChunkIndex(0),
            length,
            checksum: Digest::of(b"invented"),
            holders,
            proofs,
        };
        let forged_upload = SmallUpload { prepared, chunk_size, chunk };

        let mut stolen_upload = forged_upload.clone();
        stolen_upload.prepared.placement.blob.number.0 += 1;

        for upload in [forged_upload, stolen_upload] {
            let id = RequestId(random.number().into());
            let time = FileTime(0);
            let target = CommitTarget::Path(path.clone(), FileAttributes::from(time).into());
            let upload = Some(UploadedBytes::Small(Box::new(upload)));
            let commit = Commit { upload, ..Commit::whole(target, Expect::Any, length.into()) };
            let request = RequestKey {
                id,
                first_tried,
                time,
                operation: OperationId(0),
                session: None,
                program: None,
            }
            .of(commit);

            match self.user.call_at(&destination, &request).await {
                Ok(info) => {
                    let detail =
                        format!("the leader has stored a file without its bytes: {info:?}");
                    return Err(Failure::correctness(TOKENS_ARE_CHECKED, detail).into());
                }
                Err(CallError::Refused(_)) => self.shared.tally.checked(TOKENS_ARE_CHECKED, 1),
                // A network error proves nothing either way.
                Err(_) => {}
            }
        }

        Ok(())
    }

    /// Sends a forbidden request, and fails if the storage node acts on it. A missing reply is
    /// allowed.
    async fn expect_refusal<R: Request, A: DeserializeOwned + std::fmt::Debug>(
        &self,
        destination: &Destination,
        request: &R,
    ) -> Verdict {
        let result = self.user.first_answer::<R, A>(destination, request).await;
        if matches!(result, Ok(_) | Err(CallError::Refused(_))) {
            self.shared.tally.checked(TOKENS_ARE_CHECKED, 1);
        }

        match result {
            Ok(answer) => {
                let detail = format!(
                    "{destination:?} answered the unauthorized request {} with {answer:?}",
                    R::METHOD
                );
                Err(Failure::correctness(TOKENS_ARE_CHECKED, detail).into())
            }
            // These refusals show that the node looked for the chunk before it checked the token.
            Err(CallError::Refused(Refusal::ChunkMissing | Refusal::ChunkDamaged)) => {
                let detail =
                    format!("{destination:?} looked up a chunk for an unauthorized request");
                Err(Failure::correctness(TOKENS_ARE_CHECKED, detail).into())
            }
            Err(_) => Ok(()),
        }
    }
}
