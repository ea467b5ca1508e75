//! Serves requests about uploads.
//!
//! The leader chooses the storage nodes, and the Raft state machine checks the choice.

use super::FileServer;
use crate::metadata::token_issuer::TokenIssuer;
use dfs_core::limit::{EAGER_CHUNK_BYTES_MAX, EXCLUDED_NODES_MAX, REPORT_GROUPS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::{self, PlacementGoal};
use dfs_core::types::id::{BlobNumber, NodeId};
use dfs_core::wire::metadata::{
    AllocateGroup, CreateBlob, CreatedBlob, FoundUpload, GroupPlacement, GroupReport, LocateUpload,
    ResumeUpload, UploadGroup, UploadPage,
};
use dfs_engine::raft::StateView;
use dfs_metadata::{
    self as meta, Access, Allocation, Caller, CreateUpload, CreatedUpload, MetadataError, NodeNeed,
    OpenGroup, PlaceGroup, PlacementNeed, StateReader, StorageNodes, TakeOverUpload,
};
use tokio::time::Instant;

impl FileServer<'_> {
    /// Chooses the storage nodes for a group of chunks. `size` is the blob's size in bytes.
    ///
    /// An empty blob has no chunks, and gets no nodes.
    pub(super) async fn choose(
        &self,
        NodeNeed { replication, write_quorum: quorum, class }: NodeNeed,
        excluded: &[NodeId],
        size: Option<u64>,
        deadline: Instant,
    ) -> Result<Vec<NodeId>, Refusal> {
        if size == Some(0) {
            return Ok(Vec::new());
        }

        let registry = self.raft.storage_nodes();
        let candidates = self.watcher.candidates(registry.placeable(), deadline).await?;
        let goal = PlacementGoal { replication, quorum, hosts: registry.staying_hosts(), class };
        let mut nodes = match placement::choose(&candidates, goal, excluded, self.entropy.number())
        {
            Ok(nodes) => nodes,
            Err(shortage) => {
                // Check the leadership before blaming the storage nodes. A leader that lost its
                // majority receives no heartbeats, so they only appear to be offline.
                self.raft.check_leadership()?;
                let refusal = self.survey.explain_shortage(shortage.into(), quorum, deadline).await;
                if matches!(refusal, Refusal::DisksFullOfTrash { .. }) {
                    self.freed.record_waiting_write();
                }
                return Err(refusal);
            }
        };

        // Send concurrent small chunks to the same primary, so that they share packets and fsyncs.
        if size.is_some_and(|size| size <= EAGER_CHUNK_BYTES_MAX.into()) {
            placement::share_primary(&mut nodes, &candidates, self.raft.cluster_time());
        }
        Ok(nodes)
    }

    /// Adds node addresses and write tokens for `client` to an allocation.
    fn placement(
        &self,
        allocation: Allocation,
        client: &Caller,
    ) -> Result<GroupPlacement, Refusal> {
        Ok(TokenIssuer::new(self.raft)?.placement(allocation, client.name()))
    }

    /// Opens an upload, and places its first group of chunks.
    pub(crate) async fn create(
        &self,
        request: CreateBlob,
        client: &Caller,
        deadline: Instant,
    ) -> Result<CreatedBlob, Refusal> {
        let query = request.clone();
        let caller = client.clone();
        let need = self
            .leader
            .read_on_leader(move |view| meta::creation_state(&Access::of(view, &caller)?, &query))
            .await?;

        let upload = match need {
            // This is a retry, and an earlier attempt already opened the upload.
            PlacementNeed::Done(upload) => upload,
            PlacementNeed::Needed(need) => {
                self.raft.check_space().await?;
                let nodes = self.choose(need, &[], request.size_hint, deadline).await?;
                self.raft
                    .write_for(client, CreateUpload::new(request, nodes, self.entropy.number()))
                    .await?
            }
        };

        let CreatedUpload { blob, replication, first_group } = upload;
        let first_group =
            first_group.map(|allocation| self.placement(allocation, client)).transpose()?;
        Ok(CreatedBlob { blob, replication, first_group })
    }

    /// Chooses storage nodes for an upload's group of chunks, and records the chunks written so
    /// far.
    pub(crate) async fn allocate(
        &self,
        request: AllocateGroup,
        client: &Caller,
        deadline: Instant,
    ) -> Result<GroupPlacement, Refusal> {
        check_bounds(&request)?;

        let query = request.clone();
        let caller = client.clone();
        let need = self
            .leader
            .read_on_leader(move |view| meta::allocation_state(&Access::of(view, &caller)?, &query))
            .await?;

        let allocation = match need {
            // This is a retry, and an earlier attempt already placed the group.
            PlacementNeed::Done(allocation) => allocation,
            PlacementNeed::Needed(need) => {
                let reports = self.check_reports(request.blob, request.reports).await?;
                let nodes = self.choose(need, &request.excluded, None, deadline).await?;
                self.raft
                    .write_for(client, PlaceGroup::new(AllocateGroup { reports, ..request }, nodes))
                    .await?
            }
        };

        self.placement(allocation, client)
    }

    /// Checks that the storage nodes have confirmed the replicas that a client reports.
    pub(super) async fn check_reports(
        &self,
        blob: BlobNumber,
        reports: Vec<GroupReport>,
    ) -> Result<Vec<GroupReport>, Refusal> {
        if reports.is_empty() {
            return Ok(reports);
        }

        let check = move |view: &StateView| {
            checked_reports(view, view.storage_nodes(), blob, reports.clone())
        };
        self.leader.read_on_leader(check).await
    }

    /// Finds an interrupted upload that the client can resume, and assigns it to the client.
    ///
    /// Usually there is none, and then nothing is written to the Raft log.
    pub(crate) async fn resume(
        &self,
        request: ResumeUpload,
        client: &Caller,
    ) -> Result<FoundUpload, Refusal> {
        let command = TakeOverUpload::from(request);
        let query = command.clone();
        match self.leader.read(client, move |access| meta::resumption_state(access, &query)).await?
        {
            Some(reply) => Ok(reply),
            // There is an upload to take over, which needs a log entry.
            None => self.raft.write_for(client, command).await,
        }
    }

    /// Returns a page of an open upload's groups, with new write tokens.
    pub(crate) async fn locate_upload(
        &self,
        request: LocateUpload,
        client: &Caller,
    ) -> Result<UploadPage, Refusal> {
        let groups =
            self.leader.read(client, move |access| meta::locate_upload(access, &request)).await?;

        let issuer = TokenIssuer::new(self.raft)?;
        let with_tokens = |OpenGroup { allocation, chunks }| UploadGroup {
            placement: issuer.placement(allocation, client.name()),
            chunks,
        };
        Ok(UploadPage { groups: groups.into_iter().map(with_tokens).collect() })
    }
}

/// Verifies the storage nodes' signatures in `reports`, and returns the reports without them.
fn checked_reports(
    view: &dyn StateReader,
    nodes: &StorageNodes,
    blob: BlobNumber,
    reports: Vec<GroupReport>,
) -> Result<Vec<GroupReport>, MetadataError> {
    // Refuse a blob number that is not assigned yet. Its proofs cannot be checked now, but its
    // upload could be opened before the reports are applied.
    if blob >= meta::counters(view)?.next_blob {
        return Err(Refusal::UploadGone.into());
    }

    meta::check_reports(view, nodes, blob, reports)
}

/// Refuses requests with longer lists than the protocol allows.
fn check_bounds(request: &AllocateGroup) -> Result<(), Refusal> {
    if request.excluded.len() > EXCLUDED_NODES_MAX || request.reports.len() > REPORT_GROUPS_MAX {
        return Err(Refusal::Malformed);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::model::token::TokenSecret;
    use dfs_core::settings::ClusterSettings;
    use dfs_core::types::checksum::Digest;
    use dfs_core::types::id::{ChunkIndex, ClusterId, Epoch, GroupIndex, UploadNonce};
    use dfs_core::types::name::FileName;
    use dfs_core::types::position::LeadershipId;
    use dfs_core::types::time::ClusterTime;
    use dfs_core::types::unit::ChunkSize;
    use dfs_core::wire::metadata::{ChunkReport, UploadTarget};
    use dfs_metadata::{Entry, Initialise, Pairs, Proposal, StateError, StateOverlay};
    use std::ops::Bound;

    struct EmptyState;

    impl StateReader for EmptyState {
        fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
            Ok(None)
        }

        fn scan(&self, _: Bound<&[u8]>, _: Bound<&[u8]>, _: usize) -> Result<Pairs, StateError> {
            Ok(Pairs::new())
        }
    }

    fn apply(state: &mut StateOverlay<'_>, command: impl Into<Proposal>) {
        let entry = Entry::new(ClusterTime(0), LeadershipId::default(), Caller::Cluster, command);
        let applied = meta::apply(&*state, &entry).unwrap();
        state.add(applied).unwrap();
    }

    /// Reports replicas without proofs. Returns the refusal, or `None` if the report is accepted.
    fn refusal_of_invented_copies(state: &StateOverlay<'_>, blob: BlobNumber) -> Option<Refusal> {
        let checksum = Digest::of(b"a");
        let holders = vec![NodeId(1), NodeId(2)];
        let chunk =
            ChunkReport { index: ChunkIndex(0), length: 1, checksum, holders, proofs: Vec::new() };
        let report = GroupReport { group: GroupIndex(0), epoch: Epoch::FIRST, chunks: vec![chunk] };

        match checked_reports(state, &StorageNodes::read(state).unwrap(), blob, vec![report])
            .err()?
        {
            MetadataError::Refused(refusal) => Some(refusal),
            MetadataError::State(error) => panic!("{error}"),
        }
    }

    /// A client cannot slip in forged replicas by reporting them before it opens the upload.
    #[test]
    fn reports_cannot_avoid_their_check_by_arriving_before_the_upload() {
        let mut state = StateOverlay::new(&EmptyState);
        let settings = ClusterSettings::default();
        let secret = TokenSecret([1; 32]);
        apply(
            &mut state,
            Initialise {
                level: Default::default(),
                cluster: ClusterId(1),
                settings,
                secret,
                wrapping_key: None,
            },
        );

        // No upload has this blob number yet. The next one will get it.
        let blob = meta::counters(&state).unwrap().next_blob;
        assert_eq!(refusal_of_invented_copies(&state, blob), Some(Refusal::UploadGone));

        let request = CreateBlob {
            nonce: UploadNonce(1),
            target: UploadTarget::Create(FileName::new("a").unwrap().into()),
            chunk_size: ChunkSize::default(),
            replication: None,
            size_hint: Some(0),
            source_time: None,
        };
        apply(&mut state, CreateUpload::new(request, Vec::new(), 0));

        // The upload now exists, so the forged report fails for its missing proofs. The next blob
        // number is still unassigned.
        assert_eq!(
            refusal_of_invented_copies(&state, blob),
            Some(Refusal::BadReport),
            "now the report is checked"
        );
        assert_eq!(
            refusal_of_invented_copies(&state, BlobNumber(blob.0 + 1)),
            Some(Refusal::UploadGone)
        );
    }
}
