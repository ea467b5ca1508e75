//! Serves requests about small files, which have at most one chunk. One log entry stores them.

use super::NamespaceServer;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::format::FormatLevel;
use dfs_core::id::{BlobId, BlobNumber};
use dfs_core::limit::SMALL_FILE_MS;
use dfs_core::meta::{
    self, Access, Caller, CheckedCommit, MetadataError, ReserveIds, ReservedIds, SmallBlob, StateReader,
};
use dfs_core::prepared::PreparedBlobs;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{Once, PrepareBlob, PreparedBlob, SmallUpload};
use dfs_engine::raft::RaftHandle;
use dfs_transport::lock;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Time that a client has to send and store a small file.
const TIME: Duration = Duration::from_millis(SMALL_FILE_MS);

/// Blob numbers that this metadata node has reserved while it was the leader. Nobody else uses them.
#[derive(Clone, Debug, Default)]
pub struct IdPool {
    unused: Arc<Mutex<Option<ReservedIds>>>,
    /// The numbers that users have got, and not stored yet.
    prepared: Arc<lock::Mutex<PreparedBlobs>>,
}

impl IdPool {
    /// Returns an unused number, with which a blob can be committed for at least [`TIME`].
    async fn draw(&self, raft: &RaftHandle, random: u64) -> Result<BlobNumber, Refusal> {
        let mut pool = self.unused.lock().await;
        let lasts = |reserved: &ReservedIds| raft.cluster_time().plus(TIME) <= reserved.until;
        let mut reserved = match pool.take().filter(|reserved| !reserved.ids.is_empty() && lasts(reserved)) {
            Some(reserved) => reserved,
            None => raft.write(ReserveIds { random }).await?,
        };
        let number = reserved.ids.start;
        reserved.ids.start = BlobNumber(number.0 + 1);
        *pool = Some(reserved);
        Ok(number)
    }

    /// Records that a commit of a client has stored a small blob.
    pub(super) fn handle_stored(&self, client: &Caller, blob: BlobNumber) {
        self.prepared.lock().handle_stored(&preparer(client), blob);
    }
}

/// Returns the name under which the prepared blobs of a caller are counted. Each signer has its own, which no user can have.
fn preparer(client: &Caller) -> Cow<'_, str> {
    match client {
        Caller::Signed { signer, .. } => format!("signer {signer}").into(),
        _ => client.name().into(),
    }
}

impl NamespaceServer {
    /// Gives a client a blob id and storage nodes for a small file, and for up to `more` further ones.
    pub(super) async fn prepare(
        &self,
        request: PrepareBlob,
        more: u16,
        client: &Caller,
        deadline: Instant,
    ) -> Result<Vec<PreparedBlob>, Refusal> {
        let PrepareBlob { chunk_size, size, .. } = request;
        let caller = client.clone();
        let (replication, write_quorum) =
            self.placing(move |view| Access::of(view, &caller)?.preparation_state(&request)).await?;
        self.raft.check_space().await?;
        // Prepare no further blobs until the upgrade is finalised: an older leader would not check at the commit what a blob was prepared for.
        let room = match self.raft.state().level >= FormatLevel::SECOND {
            true => self.ids.prepared.lock().space_ahead(&preparer(client)),
            false => 0,
        };
        let mut blobs = Vec::new();
        for _ in 0..=room.min(more.into()) {
            let nodes = self.choose(replication, write_quorum, &[], Some(size.into()), deadline).await?;
            let number = self.ids.draw(&self.raft, self.entropy.number()).await?;
            self.ids.prepared.lock().handle_prepared(self.raft.cluster_time(), &preparer(client), number)?;
            let blob = BlobId { number, random: self.entropy.number() };
            let issuer = TokenIssuer::new(&self.raft)?.until(self.raft.cluster_time().plus(TIME));
            let allocation = meta::small_file_placement(blob, chunk_size, write_quorum, nodes);
            let placement = issuer.placement(allocation, client.name());
            let permit = issuer.permit(&placement, client.name())?;
            blobs.push(PreparedBlob { replication, placement, permit });
        }
        Ok(blobs)
    }

    /// Checks that a small blob has the copies that the target of its commit needs. A retry of an executed commit passes.
    pub(super) async fn check_prepared(
        &self,
        commit: Once<CheckedCommit>,
        copies: u8,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let caller = client.clone();
        let is_refused = move |view: &dyn StateReader| {
            let needs_others = Access::of(view, &caller)?.needs_other_copies(&commit.request, copies)?;
            Ok::<_, MetadataError>(needs_others && !meta::was_executed(view, commit.key)?)
        };
        // A new leader may not yet have applied the latest log entries.
        if self.raft.look_up_local(is_refused.clone()).await.unwrap_or(true) && self.raft.look_up(is_refused).await? {
            return Err(Refusal::PreparedForOtherTarget);
        }
        Ok(())
    }

    /// Checks that a leader has prepared a small blob for this client, and that storage nodes have confirmed its copies.
    pub(super) async fn confirm(&self, upload: SmallUpload, client: &Caller) -> Result<SmallBlob, Refusal> {
        self.raft.check_leadership()?;
        let confirm = |upload| meta::confirm_small_file(&self.raft.storage_nodes(), client.name(), upload);
        match confirm(upload.clone()) {
            Ok(blob) if !blob.chunk.holders.is_empty() => Ok(blob),
            // A new leader may not yet have applied the latest log entries.
            _ => {
                self.raft.read_index().await?;
                confirm(upload)
            }
        }
    }
}
