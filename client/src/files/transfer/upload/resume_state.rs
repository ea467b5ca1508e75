//! Finds out what an interrupted upload has already stored.
//!
//! A group is up to 16 consecutive chunks that are stored on the same nodes. The epoch of a group
//! is the number of this choice of nodes.
//!
//! The state is collected once, before the first chunk is sent: page by page from the metadata
//! leader and, for incomplete groups, from their storage nodes. Chunks that the nodes hold are
//! reported to the leader at once, so that these chunks count even if the new upload is interrupted
//! too. Only incomplete groups are kept in memory.

use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, Subject};
use dfs_core::limit::{LOCATE_PAGE_MAX, REPORT_GROUPS_MAX};
use dfs_core::transfer::resume;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{BlobNumber, ChunkIndex, Epoch, GroupIndex, NodeId, UploadNonce};
use dfs_core::types::mask::ChunkMask;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::chunk::{HeldChunkList, HeldChunks};
use dfs_core::wire::metadata::{
    AllocateGroup, ChunkReport, GroupReport, LocateUpload, ResumedUpload, UploadGroup, UploadPage,
    UploadTarget,
};
use dfs_transport::peers::{ConnectionClass, Destination};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for a storage node to list the chunks that it holds of one group.
const LIST_TIMEOUT: Duration = Duration::from_millis(500);

/// The chunks that an interrupted upload has already stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResumeState {
    /// The number of groups that have a placement.
    groups: u32,
    incomplete: BTreeMap<GroupIndex, IncompleteGroup>,
    /// The number of stored chunks.
    chunks: u64,
    /// The total size of the stored chunks.
    bytes: u64,
    /// Checksum of the first chunk of the file, if that chunk is stored.
    first_checksum: Option<Digest>,
}

/// A group of consecutive chunks of which some are not stored yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IncompleteGroup {
    epoch: Epoch,
    stored: ChunkMask,
}

/// Identifies the interrupted upload that a new upload resumes.
#[derive(Clone, Copy, Debug)]
pub(super) struct InterruptedUpload<'a> {
    pub(super) target: &'a UploadTarget,
    pub(super) nonce: UploadNonce,
    pub(super) blob: BlobNumber,
    pub(super) size: u64,
    pub(super) chunk_size: ChunkSize,
}

impl ResumeState {
    /// Asks the cluster which chunks the interrupted upload has stored.
    pub(super) async fn collect(
        client: &ClientContext,
        interrupted: &InterruptedUpload<'_>,
        resumed: &ResumedUpload,
    ) -> Result<ResumeState, ClientError> {
        let mut resume_state = ResumeState { groups: resumed.groups, ..ResumeState::default() };
        let mut reports: Vec<GroupReport> = Vec::new();
        let mut next_group = 0;

        while next_group < resumed.groups {
            let page =
                locate(client, interrupted, GroupIndex(next_group), resumed.groups - next_group)
                    .await?;
            next_group += u32::try_from(page.len()).unwrap_or(u32::MAX);
            let node_lists = ask_nodes(client, interrupted, &page).await;

            // Combine the leader's records with the nodes' lists. `there` has the stored chunks,
            // and `reports` has those that the leader does not know yet.
            for group in page {
                let no_lists = Vec::new();
                let lists = node_lists.get(&group.placement.group).unwrap_or(&no_lists);
                let progress =
                    resume::group_progress(&group, lists, interrupted.chunk_size, interrupted.size);
                resume_state.add(interrupted, &group, progress.there);
                resume_state.first_checksum =
                    resume_state.first_checksum.or(first_chunk_checksum(&group, &progress.reports));

                if !progress.reports.is_empty() {
                    let placement = &group.placement;
                    reports.push(GroupReport {
                        group: placement.group,
                        epoch: placement.epoch,
                        chunks: progress.reports,
                    });
                }
            }

            while reports.len() >= REPORT_GROUPS_MAX {
                report(client, interrupted, reports.drain(..REPORT_GROUPS_MAX).collect()).await?;
            }
        }

        report(client, interrupted, reports).await?;
        Ok(resume_state)
    }

    /// Returns the number of stored chunks and their total size in bytes.
    pub(super) fn chunks_and_bytes(&self) -> (u64, u64) {
        (self.chunks, self.bytes)
    }

    /// Returns false if the file's first chunk is stored with a different checksum.
    pub(super) fn may_start_with(&self, checksum: Digest) -> bool {
        !self.has(ChunkIndex(0)) || self.first_checksum.is_none_or(|stored| stored == checksum)
    }

    /// Returns how many groups, from the start of the file, the interrupted upload has placed.
    pub(super) fn groups(&self) -> u32 {
        self.groups
    }

    /// Returns true if the interrupted upload has stored the chunk.
    pub(super) fn has(&self, index: ChunkIndex) -> bool {
        // A group with a placement is fully stored, unless `incomplete` lists it.
        self.is_placed(index.group())
            && self
                .incomplete
                .get(&index.group())
                .is_none_or(|group| group.stored.has(index.slot()))
    }

    /// Returns true if the interrupted upload has a placement for this group.
    pub(super) fn is_placed(&self, group: GroupIndex) -> bool {
        group.0 < self.groups
    }

    /// Returns the epoch under which to write a group's missing chunks.
    ///
    /// It is one higher than the group's epoch in the interrupted upload.
    pub(super) fn epoch_wanted(&self, group: GroupIndex) -> Epoch {
        self.incomplete.get(&group).map_or(Epoch::FIRST, |group| group.epoch.next())
    }

    /// Counts the `stored` chunks of a group, and remembers the group if it is incomplete.
    fn add(&mut self, interrupted: &InterruptedUpload<'_>, group: &UploadGroup, stored: ChunkMask) {
        let all_chunks = resume::chunks_of(group, interrupted.chunk_size, interrupted.size);
        if !all_chunks.without(stored).is_empty() {
            self.incomplete.insert(
                group.placement.group,
                IncompleteGroup { epoch: group.placement.epoch, stored },
            );
        }

        for slot in stored.slots() {
            let index = group.placement.group.chunk(slot);
            self.chunks += 1;
            self.bytes += u64::from(
                interrupted.chunk_size.chunk_length(interrupted.size, u64::from(index.0)),
            );
        }
    }

    /// Creates a state for tests in which the first `groups` groups have a placement.
    ///
    /// `incomplete` lists the groups with missing chunks, each as its index, epoch and stored
    /// chunks.
    #[cfg(test)]
    pub(super) fn of(groups: u32, incomplete: &[(u32, u32, ChunkMask)]) -> ResumeState {
        let to_entry = |(group, epoch, stored): &(u32, u32, ChunkMask)| {
            (GroupIndex(*group), IncompleteGroup { epoch: Epoch(*epoch), stored: *stored })
        };
        ResumeState {
            groups,
            incomplete: incomplete.iter().map(to_entry).collect(),
            ..ResumeState::default()
        }
    }
}

/// Returns the checksum of the file's first chunk, if the leader's record or `reports` has it.
fn first_chunk_checksum(group: &UploadGroup, reports: &[ChunkReport]) -> Option<Digest> {
    if let Some(chunk) = group.chunks.iter().find(|chunk| chunk.index == ChunkIndex(0)) {
        return Some(chunk.checksum);
    }
    reports.iter().find(|chunk| chunk.index == ChunkIndex(0)).map(|chunk| chunk.checksum)
}

/// Requests one page of an interrupted upload's groups, beginning with `first`.
///
/// Returns at least one group and at most `count`.
pub(super) async fn locate(
    client: &ClientContext,
    interrupted: &InterruptedUpload<'_>,
    first: GroupIndex,
    count: u32,
) -> Result<Vec<UploadGroup>, ClientError> {
    let limit = count.min(u32::try_from(LOCATE_PAGE_MAX).unwrap_or(u32::MAX));
    let request = LocateUpload { blob: interrupted.blob, nonce: interrupted.nonce, first, limit };
    let page: UploadPage = client.leader.ask(&request, Subject::Upload(interrupted.target)).await?;

    let in_order = page
        .groups
        .iter()
        .zip(first.0..)
        .all(|(group, index)| group.placement.group == GroupIndex(index));
    if page.groups.is_empty() || page.groups.len() > limit as usize || !in_order {
        return Err(ClientError::InvalidReply(
            "a page of an upload does not match the requested groups",
        ));
    }
    Ok(page.groups)
}

/// Asks the storage nodes of incomplete groups which chunks of these groups they hold.
async fn ask_nodes(
    client: &ClientContext,
    interrupted: &InterruptedUpload<'_>,
    page: &[UploadGroup],
) -> BTreeMap<GroupIndex, Vec<(NodeId, HeldChunkList)>> {
    // Collect the requests by node. Skip the groups whose chunks the leader has all recorded.
    let mut requests: BTreeMap<NodeAddress, Vec<HeldChunks>> = BTreeMap::new();
    for group in page {
        let all_chunks = resume::chunks_of(group, interrupted.chunk_size, interrupted.size);
        let recorded_chunks = resume::recorded(group, interrupted.chunk_size, interrupted.size);
        if all_chunks.without(recorded_chunks).is_empty() {
            continue;
        }

        let request = HeldChunks { placement: group.placement.clone() };
        for node in &group.placement.nodes {
            requests.entry(*node).or_default().push(request.clone());
        }
    }

    let mut calls: FuturesUnordered<_> =
        requests.into_iter().map(|(node, requests)| ask_node(client, node, requests)).collect();
    let mut lists_by_group: BTreeMap<GroupIndex, Vec<(NodeId, HeldChunkList)>> = BTreeMap::new();
    while let Some(lists) = calls.next().await {
        for NodeChunks { node, group, chunks } in lists {
            lists_by_group.entry(group).or_default().push((node, chunks));
        }
    }

    lists_by_group
}

/// The chunks of one group that one storage node holds.
struct NodeChunks {
    node: NodeId,
    group: GroupIndex,
    chunks: HeldChunkList,
}

/// Asks one storage node which chunks it holds.
///
/// Stops after the first failure. Chunks that the node did not list are sent again.
async fn ask_node(
    client: &ClientContext,
    node: NodeAddress,
    requests: Vec<HeldChunks>,
) -> Vec<NodeChunks> {
    let to = Destination::storage(node.node, node.address);
    let mut lists = Vec::new();

    for request in requests {
        let deadline = Instant::now() + LIST_TIMEOUT;
        match client.peers.call(&to, ConnectionClass::Bulk, &request, deadline).await {
            Ok(chunks) => {
                lists.push(NodeChunks { node: node.node, group: request.placement.group, chunks })
            }
            failed => {
                tracing::info!(
                    node = %node.node,
                    ?failed,
                    "a storage node did not list its chunks of the upload"
                );
                // An outdated token is not the node's fault.
                if !matches!(&failed, Err(error) if error.needs_new_token()) {
                    client.peer_health.record_failure(node.node);
                }
                break;
            }
        }
    }

    lists
}

/// Reports to the metadata leader which chunks the storage nodes hold.
async fn report(
    client: &ClientContext,
    interrupted: &InterruptedUpload<'_>,
    reports: Vec<GroupReport>,
) -> Result<(), ClientError> {
    let Some(&GroupReport { group, epoch, .. }) = reports.first() else { return Ok(()) };

    // Reports travel with placement requests, so request a placement that already exists.
    let request = AllocateGroup {
        blob: interrupted.blob,
        nonce: interrupted.nonce,
        group,
        epoch,
        excluded: Vec::new(),
        reports,
    };
    client.leader.ask(&request, Subject::Upload(interrupted.target)).await.map(drop)
}
