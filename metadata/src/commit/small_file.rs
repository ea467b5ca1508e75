//! Small files: they have one chunk, and one log entry stores them.
//!
//! 1. The leader reserves many blob numbers with one log entry ([`reserve`]).
//! 2. For a small file, it gives the client one of these numbers and storage nodes for the chunk,
//!    with a signature. Metadata does not change.
//! 3. The client sends the chunk, and brings everything back with its commit. The leader checks the
//!    signature, and that the storage nodes have the chunk ([`confirm_small_file`]). The commit
//!    creates the blob ([`store`]).
//!
//! Until then, storage nodes may have a chunk that metadata does not know. They keep it while its
//! number is reserved.
//!
//! A refusal for an expired permit or a lost replica is final. No other try of that commit can
//! succeed, so the client may fall back to a normal upload.

use super::admission::ChargedTarget;
use super::checked::CheckedCommit;
use super::upload;
use crate::blob::allocation;
use crate::blob::allocation::{Allocation, NodeNeed};
use crate::cluster::storage_nodes::StorageNodes;
use crate::record::{BlobRecord, BlobState, GroupRecord, PlacedNode, ReservedIds};
use crate::state::{BLOBS, Transaction};
use crate::table::{MetadataError, StateReader};
use crate::tree::{path, replication};
use dfs_core::limit::{
    REPLICATION_MAX, RESERVED_IDS, RESERVED_IDS_MS, RESERVED_RANGES_MAX, SMALL_FILE_BYTES_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::CopyProof;
use dfs_core::model::{ChunkReport, CommitMode, CommitTarget, ObjectKey, UploadTarget};
use dfs_core::placement::class::ClassPreference;
use dfs_core::placement::quorum::{Redundancy, WriteQuorum};
use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, Epoch, GroupIndex, NodeId};
use dfs_core::types::time::ClusterTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{PrepareBlob, PreparedBlob, SmallUpload};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Reserves blob numbers for small files. Only the leader that wrote the command uses them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReserveIds {
    /// A random number, so that no other command is mistaken for a repetition of this one.
    pub random: u64,
}

/// A small blob whose chunk the leader has verified to be durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SmallBlob {
    /// The id of the blob. The leader has reserved its number.
    pub blob: BlobId,
    /// The deadline for committing the blob, in cluster time.
    pub until: ClusterTime,
    /// The chunk size of the file.
    pub chunk_size: ChunkSize,
    /// The number of replicas that the chunk should have.
    pub replication: u8,
    /// The storage nodes to which the chunk was sent, as registered when the leader checked the
    /// proofs.
    pub nodes: Vec<PlacedNode>,
    /// The only chunk, with the nodes that have proved that they hold it.
    pub chunk: ChunkReport,
}

/// The position of the only chunk.
const CHUNK: ChunkIndex = ChunkIndex(0);

/// Returns the allocation for a small file's chunk on the nodes that the leader has chosen.
///
/// Its chunk size is capped at [`SMALL_FILE_BYTES_MAX`], so that the nodes accept no larger chunk.
#[must_use]
pub fn small_file_placement(
    blob: BlobId,
    chunk_size: ChunkSize,
    write_quorum: WriteQuorum,
    nodes: Vec<NodeId>,
) -> Allocation {
    let chunk_size = ChunkSize::try_from(SMALL_FILE_BYTES_MAX)
        .map_or(chunk_size, |largest| largest.min(chunk_size));
    Allocation { blob, group: GroupIndex(0), epoch: Epoch::FIRST, chunk_size, write_quorum, nodes }
}

/// Reserves a range of blob numbers that the leader can give to small files without a log entry.
pub fn reserve(tx: &mut Transaction<'_>, _: &ReserveIds) -> Result<ReservedIds, MetadataError> {
    let counters = &mut tx.counters;
    let next = BlobNumber(counters.next_blob.0 + RESERVED_IDS);
    let ids = std::mem::replace(&mut counters.next_blob, next)..next;
    let reservation =
        ReservedIds { ids, until: counters.time.plus(Duration::from_millis(RESERVED_IDS_MS)) };

    // Keep the unexpired reservations, but drop the oldest if there are too many.
    let mut ranges: Vec<ReservedIds> = counters.reserved_now().cloned().collect();
    if ranges.len() >= RESERVED_RANGES_MAX {
        ranges.remove(0);
    }
    ranges.push(reservation.clone());
    counters.reserved = ranges;
    Ok(reservation)
}

/// Builds the group record of a small blob. Fails if its replicas are too few or no longer count.
fn build_group(
    tx: &Transaction<'_>,
    nodes: &[PlacedNode],
    replication: u8,
    chunk: &ChunkReport,
    chunk_size: ChunkSize,
) -> Result<GroupRecord, MetadataError> {
    let length_max = chunk_size.bytes().min(SMALL_FILE_BYTES_MAX);
    if chunk.index != CHUNK || chunk.length == 0 || chunk.length > length_max {
        return Err(Refusal::BadReport.into());
    }

    let holders: BTreeSet<NodeId> = chunk.holders.iter().copied().collect();
    if holders.len() < usize::from(tx.counters.topology.write_copies(replication)) {
        return Err(Refusal::CopiesLost.into());
    }

    let ids: Vec<NodeId> = nodes.iter().map(|placed| placed.node).collect();
    let mut group = GroupRecord::new(Epoch::FIRST, allocation::place(tx, &ids, replication)?);
    let placed_holders = group.current().select(holders).ok_or(Refusal::BadReport)?;
    // A node may have registered with another data directory since the leader checked its proof.
    placed_holders.iter().all(|holder| nodes.contains(holder)).ok_or(Refusal::CopiesLost)?;

    group.put_chunk(CHUNK.slot(), chunk.checksum);
    group.add_holders(CHUNK.slot(), &placed_holders);
    Ok(group)
}

/// Returns the storage nodes that a small blob needs.
///
/// # Errors
/// Fails if a commit to the target would fail now.
pub fn preparation_state(
    view: &dyn StateReader,
    request: &PrepareBlob,
) -> Result<NodeNeed, MetadataError> {
    let replication = upload::copies(view, &request.target, request.replication)?;
    ChargedTarget::find(view, &request.target)?.admit(view, request.size.into())?;
    Ok(upload::node_need(view, &request.target, replication, Some(request.size.into()))?)
}

/// Checks the signed placement and the proofs that a client sends with a small file's commit.
///
/// If a proof is invalid, or the replicas do not meet the signed write quorum, the result names no
/// holders. The commit is then refused, unless an earlier try was executed. `client` is the name in
/// the client's certificate.
///
/// # Errors
/// [`Refusal::TokenInvalid`] if the leader has not signed the placement for this client.
/// [`Refusal::Malformed`]. Also fails if `nodes` is outdated.
pub fn confirm_small_file(
    nodes: &StorageNodes,
    client: &str,
    upload: SmallUpload,
) -> Result<SmallBlob, Refusal> {
    let SmallUpload {
        prepared: PreparedBlob { replication, placement, permit },
        chunk_size,
        mut chunk,
    } = upload;
    let key = nodes.leader_key().ok_or(Refusal::Unavailable)?;
    // Pass time zero, to check only the signature. Expiry is checked when the log entry is applied,
    // after all earlier tries of the commit.
    key.check(&placement.permission(client), &permit, ClusterTime(0))?;

    let placed_nodes = placement.nodes.iter().map(|address| {
        let generation = nodes.get(address.node).ok_or(Refusal::Malformed)?.generation;
        Ok(PlacedNode { node: address.node, generation })
    });
    let placed_nodes = placed_nodes.collect::<Result<_, Refusal>>()?;

    let id = ChunkId { blob: placement.blob, index: CHUNK };
    let proofs = std::mem::take(&mut chunk.proofs);
    let is_proved = |(holder, proof): (&NodeId, &CopyProof)| {
        nodes
            .key(*holder)
            .and_then(|key| key.proved_length(id, placement.epoch, chunk.checksum, proof))
            == Some(chunk.length)
    };

    // Use the signed quorum, so that every try gets the same result even if the cluster's quorum
    // changes.
    let has_quorum = placement.has_quorum(|node| chunk.holders.contains(&node));
    let is_durable = has_quorum
        && proofs.len() == chunk.holders.len()
        && chunk.holders.iter().zip(&proofs).all(is_proved);
    if !is_durable {
        chunk.holders.clear();
    }

    Ok(SmallBlob {
        blob: placement.blob,
        until: permit.expires,
        chunk_size,
        replication,
        nodes: placed_nodes,
        chunk,
    })
}

/// Returns the number of replicas of the file that a commit writes.
///
/// # Errors
/// Fails if the commit's target would be refused.
pub fn copies_of_target(
    view: &dyn StateReader,
    commit: &CheckedCommit,
) -> Result<u8, MetadataError> {
    let of_key =
        |key: &ObjectKey| replication::inherited(view, path::last_directory(view, &key.path())?);

    match (&commit.target, commit.mode) {
        (CommitTarget::Inode(id), _) => upload::copies(view, &UploadTarget::Inode(*id), None),
        (CommitTarget::Nameless(id, new), _) => {
            upload::copies(view, &UploadTarget::Nameless(*id), new.replication)
        }
        (CommitTarget::Path(path, new), CommitMode::Append) => {
            upload::copies(view, &UploadTarget::Append(path.clone()), new.replication)
        }
        (CommitTarget::Path(path, new), _) => {
            upload::copies(view, &UploadTarget::Replace(path.clone()), new.replication)
        }
        (CommitTarget::Object(new), _) => of_key(&new.key),
        (CommitTarget::Part(new), _) => of_key(&new.upload.key),
    }
}

/// Creates a small blob. The caller must then record the version that uses it.
///
/// # Errors
/// [`Refusal::TokenExpired`] if its deadline has passed. [`Refusal::CopiesLost`] if a replica was
/// not proved, or its node has replaced its disk. [`Refusal::UploadGone`] if another commit has
/// used the blob.
pub fn store(tx: &mut Transaction<'_>, small: &SmallBlob) -> Result<BlobRecord, MetadataError> {
    let SmallBlob { blob, until, chunk_size, replication, ref nodes, ref chunk } = *small;
    if tx.get(BLOBS, blob.number)?.is_some() {
        return Err(Refusal::UploadGone.into());
    }
    if tx.counters.time > until || !tx.counters.is_reserved(blob.number) {
        return Err(Refusal::TokenExpired.into());
    }
    (1..=REPLICATION_MAX).contains(&replication).ok_or(Refusal::Malformed)?;

    let group = build_group(tx, nodes, replication, chunk, chunk_size)?;
    create(tx, blob, chunk_size, replication, &group, chunk.length)
}

/// Records a blob whose only chunk has `length` bytes, and is described by `group`.
pub fn create(
    tx: &mut Transaction<'_>,
    blob: BlobId,
    chunk_size: ChunkSize,
    replication: u8,
    group: &GroupRecord,
    length: u32,
) -> Result<BlobRecord, MetadataError> {
    tx.put_group(blob.number, CHUNK.group(), group, replication)?;

    let state = BlobState::Stored { length: length.into(), first_user: None };
    let record = BlobRecord {
        random: blob.random,
        chunk_size,
        redundancy: Redundancy::Copies(replication),
        preference: ClassPreference::Auto,
        state,
    };
    tx.put(BLOBS, blob.number, &record);
    Ok(record)
}
