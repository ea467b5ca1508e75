//! Serves requests about small files, which have at most one chunk and need one log entry.

use super::FileServer;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::limit::{SLOW_PEERS_REPORTED_MAX, SMALL_FILE_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{BlobId, BlobNumber};
use dfs_core::wire::metadata::{Once, PrepareBlob, PreparedBlob, SmallUpload};
use dfs_engine::raft::RaftHandle;
use dfs_metadata::prepared::PreparedBlobs;
use dfs_metadata::{
    self as meta, Access, Caller, CheckedCommit, MetadataError, NodeNeed, ReserveIds, ReservedIds,
    SmallBlob, StateReader,
};
use dfs_transport::lock;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The time that a client has to upload and commit a small file.
const COMMIT_WITHIN: Duration = Duration::from_millis(SMALL_FILE_MS);

/// A commit of a blob that was prepared before its file was known.
pub(super) struct SpareBlobUse {
    /// The commit, without its upload.
    pub commit: Once<CheckedCommit>,
    /// The blob's number of replicas.
    pub replication: u8,
}

/// Blob numbers that this node reserved for its exclusive use while it was the leader.
#[derive(Default)]
pub(super) struct IdPool {
    unused: Mutex<Option<ReservedIds>>,
    /// The numbers that were handed out to users, but are not committed yet.
    prepared: lock::Mutex<PreparedBlobs>,
}

impl IdPool {
    /// Returns an unused blob number that stays valid for at least [`COMMIT_WITHIN`].
    ///
    /// `random` is a random number, which is only used if a new range must be reserved.
    async fn draw(&self, raft: &RaftHandle, random: u64) -> Result<BlobNumber, Refusal> {
        let mut pool = self.unused.lock().await;

        // Reserve a new range if the current one is used up or expires too soon.
        let is_usable = |range: &ReservedIds| {
            !range.ids.is_empty() && raft.cluster_time().plus(COMMIT_WITHIN) <= range.until
        };
        let mut reservation = match pool.take() {
            Some(range) if is_usable(&range) => range,
            _ => raft.write(ReserveIds { random }).await?,
        };

        let number = reservation.ids.start;
        reservation.ids.start = BlobNumber(number.0 + 1);
        *pool = Some(reservation);
        Ok(number)
    }

    /// Stops counting `blob` as prepared for `client`, because its commit has stored it.
    pub(super) fn handle_stored(&self, client: &Caller, blob: BlobNumber) {
        self.prepared.lock().handle_stored(&accounting_name(client), blob);
    }
}

/// Returns the name under which a caller's prepared blobs are counted.
///
/// Requests through an S3 gateway are counted per access key (signer), under a name that cannot
/// clash with a user name.
fn accounting_name(client: &Caller) -> Cow<'_, str> {
    match client {
        Caller::Signed { signer, .. } => format!("signer {signer}").into(),
        _ => client.name().into(),
    }
}

impl FileServer<'_> {
    /// Assigns a blob id and storage nodes to one small file, and to the requested spares.
    pub(crate) async fn prepare(
        &self,
        request: PrepareBlob,
        client: &Caller,
        deadline: Instant,
    ) -> Result<Vec<PreparedBlob>, Refusal> {
        let PrepareBlob { chunk_size, size, spares, .. } = request;
        let slow_primaries: Vec<_> =
            request.slow_primaries.iter().copied().take(SLOW_PEERS_REPORTED_MAX).collect();
        let caller = client.clone();
        let need @ NodeNeed { replication, write_quorum, .. } = self
            .leader
            .read_on_leader(move |view| {
                meta::preparation_state(&Access::of(view, &caller)?, &request)
            })
            .await?;
        self.raft.check_space().await?;

        let spares_max = self.memory.ids.prepared.lock().space_ahead(&accounting_name(client));
        let mut blobs = Vec::new();
        for _ in 0..=spares_max.min(spares.into()) {
            let mut nodes = self.choose(need, &[], Some(size.into()), deadline).await?;
            // Every write waits for its primary, which is the first node.
            if let [primary, second, ..] = &mut nodes[..]
                && slow_primaries.contains(primary)
            {
                std::mem::swap(primary, second);
            }

            let number = self.memory.ids.draw(self.raft, self.entropy.number()).await?;
            self.memory.ids.prepared.lock().handle_prepared(
                self.raft.cluster_time(),
                &accounting_name(client),
                number,
            )?;
            let blob = BlobId { number, random: self.entropy.number() };

            let issuer =
                TokenIssuer::new(self.raft)?.until(self.raft.cluster_time().plus(COMMIT_WITHIN));
            let allocation = meta::small_file_placement(blob, chunk_size, write_quorum, nodes);
            let placement = issuer.placement(allocation, client.name());
            let permit = issuer.permit(&placement, client.name())?;
            blobs.push(PreparedBlob { replication, placement, permit });
        }

        Ok(blobs)
    }

    /// Returns the index of the first commit whose spare blob has the wrong number of replicas.
    ///
    /// The commits without such a blob are `None`. A retry of an executed commit always passes.
    pub(super) async fn first_unsuitable_spare(
        &self,
        spares: Vec<Option<SpareBlobUse>>,
        client: &Caller,
    ) -> Result<Option<usize>, Refusal> {
        if spares.iter().all(Option::is_none) {
            return Ok(None);
        }

        let caller = client.clone();
        let spares = Arc::new(spares);
        let search = move |view: &dyn StateReader| {
            let access = Access::of(view, &caller)?;
            for (index, spare) in spares.iter().enumerate() {
                if let Some(SpareBlobUse { commit, replication }) = spare
                    && meta::needs_other_copies(&access, &commit.request, *replication)?
                    && !meta::was_executed(view, commit.key)?
                {
                    return Ok(Some(index));
                }
            }
            Ok::<_, MetadataError>(None)
        };
        if self.raft.look_up_local(search.clone()).await == Ok(None) {
            return Ok(None);
        }

        // Confirm a refusal with a linearizable read, because a new leader's local state may be
        // stale. No deferred change affects a replication factor.
        let raft = self.raft.clone().ignoring_delegations();
        raft.look_up(search).await
    }

    /// Checks that a small blob was assigned to this client, and that storage nodes signed for it.
    pub(super) async fn confirm(
        &self,
        upload: SmallUpload,
        client: &Caller,
    ) -> Result<SmallBlob, Refusal> {
        self.raft.check_leadership()?;

        let confirm =
            |upload| meta::confirm_small_file(&self.raft.storage_nodes(), client.name(), upload);
        match confirm(upload.clone()) {
            Ok(blob) if !blob.chunk.holders.is_empty() => Ok(blob),
            // Catch up and retry, because a new leader may not have applied the latest log entries
            // yet.
            _ => {
                self.raft.read_index().await?;
                confirm(upload)
            }
        }
    }
}
