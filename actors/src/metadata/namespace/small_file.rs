//! Serves requests about small files, which have at most one chunk. One log entry stores them.

use super::NamespaceArguments;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::id::{BlobId, FileId};
use dfs_core::limit::SMALL_FILE_MS;
use dfs_core::meta::{self, Caller, PlacementNeed, ReserveIds, ReservedIds, StoreSmallFile};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{FileInfo, PrepareFile, PreparedFile, StoreFile};
use dfs_engine::raft::RaftHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Time that a client has to send and store a small file.
const TIME: Duration = Duration::from_millis(SMALL_FILE_MS);

/// Ids of file versions that this metadata node has reserved while it was the leader. Nobody else uses them.
#[derive(Clone, Debug, Default)]
pub struct IdPool(Arc<Mutex<Option<ReservedIds>>>);

impl IdPool {
    /// Returns an unused id, with which a file can be stored for at least [`TIME`].
    async fn draw(&self, raft: &RaftHandle, random: u64) -> Result<FileId, Refusal> {
        let mut pool = self.0.lock().await;
        let lasts = |reserved: &ReservedIds| raft.cluster_time().plus(TIME) <= reserved.until;
        let mut reserved = match pool.take().filter(|reserved| !reserved.ids.is_empty() && lasts(reserved)) {
            Some(reserved) => reserved,
            None => raft.write(ReserveIds { random }).await?,
        };
        let file = reserved.ids.start;
        reserved.ids.start = FileId(file.0 + 1);
        *pool = Some(reserved);
        Ok(file)
    }
}

impl NamespaceArguments {
    /// Gives a client an id and storage nodes for a small file.
    pub(super) async fn prepare(
        &self,
        request: PrepareFile,
        client: &Caller,
        deadline: Instant,
    ) -> Result<PreparedFile, Refusal> {
        let PrepareFile { create } = request;
        let asked = create.clone();
        let need = self.placing(move |view| meta::creation_state(view, &asked)).await?;
        let PlacementNeed::Needed { replication, write_quorum } = need else { return Err(Refusal::Malformed) };
        self.raft.check_space().await?;
        let nodes = self.choose(replication, write_quorum, &[], create.size_hint, deadline).await?;
        let file = self.ids.draw(&self.raft, self.entropy.number()).await?;
        let blob = BlobId { file, random: self.entropy.number() };
        let issuer = TokenIssuer::new(&self.raft)?.until(self.raft.cluster_time().plus(TIME));
        let allocation = meta::small_file_placement(blob, create.chunk_size, write_quorum, nodes);
        let placement = issuer.placement(allocation, client.name());
        let permit = issuer.permit(&placement, client.name())?;
        Ok(PreparedFile { replication, placement, permit })
    }

    /// Stores a small file, whose chunk the client has sent.
    pub(super) async fn store(&self, request: StoreFile, client: &Caller) -> Result<FileInfo, Refusal> {
        self.raft.check_leadership()?;
        let confirm = |request| meta::confirm_small_file(&self.raft.storage_nodes(), client.name(), request);
        let has_copies = |file: &StoreSmallFile| file.chunk.as_ref().is_none_or(|chunk| !chunk.holders.is_empty());
        let file = match confirm(request.clone()) {
            Ok(file) if has_copies(&file) => file,
            // A new leader may not yet have applied the latest log entries.
            _ => {
                self.raft.read_index().await?;
                confirm(request)?
            }
        };
        self.raft.write_for(client, file).await
    }
}
