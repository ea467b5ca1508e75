//! Queries on the metadata state. Long lists are returned page by page.

use super::error::{MetadataError, StateError};
use super::generation::StoreGenerations;
use super::record::{ClusterRecord, Counters, FileState, NodeRecord, group_count};
use super::tables::{CLUSTER, COUNTERS, FILES, GROUPS, NODES, TOKEN_SECRET, USES};
use super::transaction::Transaction;
use super::view::StateReader;
use super::{Allocation, CreatedUpload, removal, report, tree, upload, version};
use crate::id::{BlobId, ClusterIdentity, GroupIndex, NodeId};
use crate::limit::{CHUNKS_PER_GROUP, LOCATE_PAGE_MAX, STATE_TIME_BEHIND_MAX_MS};
use crate::quorum::WriteQuorum;
use crate::refusal::Refusal;
use crate::settings::ClusterSettings;
use crate::time::ClusterTime;
use crate::token::TokenSecret;
use crate::wire::metadata::{
    AllocateGroup, ChunkLocation, CreateFile, FileInfo, FileTarget, GroupHolder, GroupLocations, LocateGroups,
};
use std::cmp::Reverse;
use std::time::Duration;

/// Whether the leader has to choose storage nodes for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementNeed<T> {
    /// No storage nodes have to be chosen: the request was already executed, with this result.
    Done(T),
    /// The leader has to choose storage nodes.
    Needed {
        /// The number of storage nodes to choose: one for each copy.
        replication: u8,
        /// The storage nodes without which no write can be acknowledged.
        write_quorum: WriteQuorum,
    },
}

/// Returns the metadata of a file. For a while, a deleted or replaced version can still be found by its id.
///
/// # Errors
/// [`Refusal::NotFound`] if there is no such file.
pub fn stat(view: &dyn StateReader, target: &FileTarget) -> Result<FileInfo, MetadataError> {
    let (file, name) = match target {
        FileTarget::Name(name) => (tree::find(view, name)?.ok_or(Refusal::NotFound)?, Some(name.clone())),
        FileTarget::Id(file) => (*file, None),
    };
    let record = FILES.get(view, file)?.ok_or(Refusal::NotFound)?;
    let size = removal::readable_size(view, &record)?.ok_or(Refusal::NotFound)?;
    let name = match (name, &record.state) {
        (Some(name), _) => name,
        (None, FileState::Committed(committed)) => tree::name(view, committed.directory, &committed.component)?,
        (None, FileState::Removed(removed)) => removed.name.clone(),
        (None, _) => return Err(Refusal::NotFound.into()),
    };
    Ok(record.info(file, name, size))
}

/// Returns the storage nodes that hold consecutive groups of chunks of a file, or of content that the file refers to.
/// For a while, a deleted or replaced version can still be read. Copies are left out if their node now has another data
/// directory.
///
/// # Errors
/// [`Refusal::NotFound`] if there is no such file.
pub fn locate(view: &dyn StateReader, request: &LocateGroups) -> Result<Vec<GroupLocations>, MetadataError> {
    let mut record = FILES.get(view, request.file)?.ok_or(Refusal::NotFound)?;
    removal::readable_size(view, &record)?.ok_or(Refusal::NotFound)?;
    if request.content != request.file {
        USES.get(view, (request.content, Reverse(request.file)))?.ok_or(Refusal::NotFound)?;
        record = FILES.referred(view, request.content)?;
    }
    let size = record.uploaded_bytes().ok_or(Refusal::NotFound)?;
    let groups = group_count(record.chunk_size.chunk_count(size));
    let mut generations = StoreGenerations::default();
    let mut page = Vec::new();
    let limit = (request.limit as usize).min(LOCATE_PAGE_MAX);
    for index in (u64::from(request.first.0)..groups).take(limit) {
        let group = GroupIndex(u32::try_from(index).map_err(|_| FILES.damaged(request.content))?);
        page.push(locations(view, record.blob(request.content), group, &mut generations)?);
    }
    Ok(page)
}

fn locations(
    view: &dyn StateReader,
    blob: BlobId,
    index: GroupIndex,
    generations: &mut StoreGenerations,
) -> Result<GroupLocations, StateError> {
    let group = GROUPS.get(view, (blob.file, index))?.ok_or_else(|| GROUPS.damaged((blob.file, index)))?;
    let mut chunks = Vec::new();
    for slot in 0..CHUNKS_PER_GROUP.min(group.known().count()) {
        let placement = group.placement_of(slot).ok_or_else(|| GROUPS.damaged((blob.file, index)))?;
        let checksum = group.checksum(slot).ok_or_else(|| GROUPS.damaged((blob.file, index)))?;
        chunks.push(ChunkLocation { epoch: placement.epoch, checksum });
    }
    let mut holders = Vec::new();
    for holder in group.holders() {
        if let Some(verified) = generations.verified(view, holder)? {
            holders.push(GroupHolder {
                node: holder.node,
                held: holder.held,
                bad: holder.bad,
                verified: verified.without(holder.bad),
            });
        }
    }
    Ok(GroupLocations { blob, group: index, epoch: group.current().epoch, chunks, holders })
}

/// Returns whether the leader has to choose storage nodes before it proposes [`CreateUpload`](super::CreateUpload). If
/// the file is known to be empty, the leader proposes the command without nodes.
///
/// # Errors
/// Fails if the command would be refused in the current state.
pub fn creation_state(
    view: &dyn StateReader,
    request: &CreateFile,
) -> Result<PlacementNeed<CreatedUpload>, MetadataError> {
    let (_, settings) = cluster(view)?.ok_or(Refusal::Unavailable)?;
    if let Some(created) = upload::created(view, request.nonce)? {
        return Ok(PlacementNeed::Done(created));
    }
    version::claim(view, &request.name, request.replace)?;
    let replication = upload::copies_of_upload(view, request, &settings, counters(view)?.storage_nodes)?;
    Ok(PlacementNeed::Needed { replication, write_quorum: quorum(view, replication)? })
}

/// Returns [`PlacementNeed::Needed`] if the leader has to choose storage nodes and propose
/// [`PlaceGroup`](super::PlaceGroup). Returns [`PlacementNeed::Done`] if the group has already reached the requested
/// epoch and all durable copies that the request reports are already recorded.
///
/// # Errors
/// Fails if the command would be refused in the current state.
pub fn allocation_state(
    view: &dyn StateReader,
    request: &AllocateGroup,
) -> Result<PlacementNeed<Allocation>, MetadataError> {
    let (record, mut open) = upload::find_open(view, request.file, request.nonce)?;
    let mut tx = Transaction::open(view)?;
    report::take(&mut tx, request.file, &record, &mut open, &request.reports)?;
    let known = upload::check_wanted(&tx.state, request, &open)?;
    let news = tx.into_changes();
    let mut is_news = false;
    for (key, value) in news {
        is_news |= view.get(&key)? != value;
    }
    Ok(match known.filter(|group| group.current().epoch >= request.epoch && !is_news) {
        Some(group) => PlacementNeed::Done(upload::allocation(view, (request.file, &record), request.group, &group)?),
        None => {
            PlacementNeed::Needed { replication: record.replication, write_quorum: quorum(view, record.replication)? }
        }
    })
}

/// Returns the durable copies that a chunk with `replication` copies needs now for an acknowledgement.
pub fn quorum(view: &dyn StateReader, replication: u8) -> Result<WriteQuorum, StateError> {
    let settings = cluster(view)?.map(|(_, settings)| settings).unwrap_or_default();
    Ok(WriteQuorum::new(replication, counters(view)?.domains, &settings))
}

/// Returns the record of a storage node, or `None` if the node has never registered.
pub fn node(view: &dyn StateReader, node: NodeId) -> Result<Option<NodeRecord>, StateError> {
    NODES.get(view, node)
}

/// Returns the records of all storage nodes, ordered by id.
pub fn all_nodes(view: &dyn StateReader) -> Result<Vec<NodeRecord>, StateError> {
    Ok(NODES.range(..).rows(view, usize::MAX)?.into_iter().map(|(_, node)| node).collect())
}

/// Returns the cluster time of the state, which is the highest time of all applied log entries.
pub fn time(view: &dyn StateReader) -> Result<ClusterTime, StateError> {
    Ok(counters(view)?.time)
}

/// Returns the identity and the settings of the cluster, or `None` if the cluster is not initialised.
pub fn cluster(view: &dyn StateReader) -> Result<Option<(ClusterIdentity, ClusterSettings)>, StateError> {
    Ok(CLUSTER.get(view, ())?.map(|record: ClusterRecord| (record.cluster, record.settings)))
}

/// Returns the secret from which the keys of storage nodes are derived, or `None` if the cluster is not initialised.
pub fn token_secret(view: &dyn StateReader) -> Result<Option<TokenSecret>, StateError> {
    TOKEN_SECRET.get(view, ())
}

/// Returns true if the leader has to write [`Tick`](super::Tick) commands while there are no other log entries.
///
/// Kept request results and open uploads expire by cluster time, so it must advance. Cluster time must also stay close to
/// the leader's clock, so that a new request is never mistaken for an old retry.
pub fn needs_ticks(view: &dyn StateReader, now: ClusterTime) -> Result<bool, StateError> {
    let counters = counters(view)?;
    let is_behind = now.since(counters.time) >= Duration::from_millis(STATE_TIME_BEHIND_MAX_MS);
    Ok(is_behind || counters.oldest_request.is_some() || counters.open_uploads > 0)
}

/// Returns the counters of the cluster, such as the number of files.
pub fn counters(view: &dyn StateReader) -> Result<Counters, StateError> {
    Ok(COUNTERS.get(view, ())?.unwrap_or_default())
}
