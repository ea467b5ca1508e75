//! Small files: they have at most one chunk, and one log entry stores them.
//!
//! 1. The leader reserves many file ids with one log entry ([`reserve`]).
//! 2. For a small file, it gives the client one of these ids and storage nodes for the chunk, with a signature. Metadata
//!    does not change.
//! 3. The client sends the chunk, and then brings everything back to the leader, which checks the signature and that the
//!    storage nodes have the chunk ([`confirm`]). One log entry creates and commits the file ([`store`]).
//!
//! Until then, storage nodes may have a chunk that metadata does not know. They keep it while its id is reserved
//! ([`super::inventory`]).
//!
//! **Repeated requests.** A file can be stored for a short time only, and its record exists for longer than that, even if the
//! file is deleted at once. So a repeated request finds the record, and cannot store the file a second time. If a request is
//! refused because the time is over or a copy is lost, this is so for ever. Then no other try of it can succeed, and the client
//! may upload the file in the usual way. A request that comes so late that the record may be gone has an unknown outcome.

use super::error::MetadataError;
use super::group::{GroupRecord, PlacedNode};
use super::record::{FileContent, FileRecord, FileState, NameClaim};
use super::tables::FILES;
use super::totals::ReservedIds;
use super::transaction::Transaction;
use super::upload::CompleteUpload;
use super::{Allocation, ReserveIds, StorageNodes, StoreSmallFile, replication, upload};
use crate::id::{BlobId, ChunkId, ChunkIndex, Epoch, FileId, GroupIndex, NodeId};
use crate::limit::{
    REPLICATION_MAX, RESERVED_IDS, RESERVED_IDS_MS, RESERVED_RANGES_MAX, SMALL_FILE_BYTES_MAX, SMALL_FILE_KNOWN_MS,
};
use crate::quorum::WriteQuorum;
use crate::refusal::Refusal;
use crate::settings::write_quorum;
use crate::time::ClusterTime;
use crate::token::CopyProof;
use crate::unit::ChunkSize;
use crate::wire::metadata::{ChunkReport, ExtendedAttributes, FileInfo, Lineage, Replace, StoreFile};
use std::collections::BTreeSet;
use std::time::Duration;

/// The position of the only chunk.
const CHUNK: ChunkIndex = ChunkIndex(0);

/// Returns the storage nodes that the leader has chosen for the chunk of a small file. They accept no larger chunks than that
/// of a small file.
#[must_use]
pub fn placement(blob: BlobId, chunk_size: ChunkSize, write_quorum: WriteQuorum, nodes: Vec<NodeId>) -> Allocation {
    let chunk_size = ChunkSize::try_from(SMALL_FILE_BYTES_MAX).map_or(chunk_size, |largest| largest.min(chunk_size));
    Allocation { blob, group: GroupIndex(0), epoch: Epoch::FIRST, chunk_size, write_quorum, nodes }
}

/// Checks that the leader has given out what a client brings back, and that the reported copies are proved and are the
/// write quorum that it has signed. If not, the result names no copies, and the log entry is refused unless an earlier try has stored the file. `client` is the name in the
/// certificate of the client.
///
/// # Errors
/// [`Refusal::TokenInvalid`] if the leader has not signed this for this client, [`Refusal::Malformed`]. Also fails if `nodes`
/// is outdated.
pub fn confirm(nodes: &StorageNodes, client: &str, request: StoreFile) -> Result<StoreSmallFile, Refusal> {
    let StoreFile { create, placement, permit, mut chunk, edit } = request;
    let key = nodes.leader_key().ok_or(Refusal::Unavailable)?;
    // Whether its time is over is decided when the entry is applied, after all earlier tries.
    key.check(&placement.permission(client), &permit, ClusterTime(0))?;
    let placed = placement.nodes.iter().map(|address| {
        let generation = nodes.get(address.node).ok_or(Refusal::Malformed)?.generation;
        Ok(PlacedNode { node: address.node, generation })
    });
    let placed = placed.collect::<Result<_, Refusal>>()?;
    if let Some(chunk) = &mut chunk {
        let id = ChunkId { blob: placement.blob, index: CHUNK };
        let proofs = std::mem::take(&mut chunk.proofs);
        let is_proved = |(holder, proof): (&NodeId, &CopyProof)| {
            nodes.key(*holder).is_some_and(|key| key.proves(id, placement.epoch, chunk.checksum, proof))
        };
        // The quorum of the cluster can change. The signed one gives each try of the request the same result.
        let has_quorum = placement.has_quorum(|node| chunk.holders.contains(&node));
        if !has_quorum || proofs.len() != chunk.holders.len() || !chunk.holders.iter().zip(&proofs).all(is_proved) {
            chunk.holders.clear();
        }
    }
    Ok(StoreSmallFile { create, blob: placement.blob, until: permit.expires, nodes: placed, chunk, edit })
}

/// Reserves the next ids of file versions.
pub fn reserve(tx: &mut Transaction<'_>, _: &ReserveIds) -> Result<ReservedIds, MetadataError> {
    let counters = &mut tx.counters;
    let next = FileId(counters.next_file.0 + RESERVED_IDS);
    let ids = std::mem::replace(&mut counters.next_file, next)..next;
    let reserved = ReservedIds { ids, until: counters.time.plus(Duration::from_millis(RESERVED_IDS_MS)) };
    let mut ranges: Vec<ReservedIds> = counters.reserved_now().cloned().collect();
    if ranges.len() >= RESERVED_RANGES_MAX {
        ranges.remove(0);
    }
    ranges.push(reserved.clone());
    counters.reserved = ranges;
    Ok(reserved)
}

/// Creates and commits a small file.
///
/// # Errors
/// [`Refusal::TokenExpired`] if the time to store the file is over, [`Refusal::CopiesLost`] if a copy was not proved or its node
/// has replaced its disk, [`Refusal::OutcomeUnknown`] if an earlier try may have stored the file, and the errors of a commit.
pub fn store(tx: &mut Transaction<'_>, command: &StoreSmallFile) -> Result<FileInfo, MetadataError> {
    let StoreSmallFile { create, blob, until, nodes, chunk, edit } = command;
    if let Some(known) = tx.get(FILES, blob.file)? {
        return upload::committed(&tx.state, blob.file, &known, create.nonce)?.ok_or(Refusal::UploadGone.into());
    }
    if tx.counters.time > until.plus(Duration::from_millis(SMALL_FILE_KNOWN_MS)) {
        return Err(Refusal::OutcomeUnknown.into());
    }
    if tx.counters.time > *until || !tx.counters.is_reserved(blob.file) {
        return Err(Refusal::TokenExpired.into());
    }
    let claim = match create.replace {
        Replace::Never => NameClaim::New,
        Replace::Any => NameClaim::ReplaceAny,
        Replace::Append => NameClaim::Append,
        Replace::Edit => NameClaim::Edit,
        Replace::Seen | Replace::Splice(_) => return Err(Refusal::Malformed.into()),
    };
    let settings = tx.cluster()?.settings;
    let replication = match (claim, create.replication) {
        // The file may have more copies than there are nodes now.
        (NameClaim::Append | NameClaim::Edit, Some(copies @ 1..=REPLICATION_MAX)) => copies,
        _ => {
            replication::of_new_file(&tx.state, &create.name, create.replication, &settings, tx.counters.storage_nodes)?
        }
    };
    if let Some(chunk) = chunk {
        let group = group(tx, nodes, replication, (chunk, create.chunk_size))?;
        tx.put_group(blob.file, CHUNK.group(), &group, replication)?;
    }
    let record = FileRecord {
        random: blob.random,
        chunk_size: create.chunk_size,
        replication,
        asked_replication: replication,
        attributes: create.attributes,
        content: FileContent::Whole,
        state: FileState::Abandoned,
        lineage: Lineage::default(),
        extended: ExtendedAttributes::default(),
    };
    let size = chunk.as_ref().map_or(0, |chunk| chunk.length.into());
    let upload = CompleteUpload { file: blob.file, record, name: create.name.clone(), nonce: create.nonce, size };
    upload.commit(tx, claim, edit.as_deref())
}

/// Returns the record of the only chunk. Fails if its copies do not count, or are too few.
fn group(
    tx: &Transaction<'_>,
    nodes: &[PlacedNode],
    replication: u8,
    (chunk, chunk_size): (&ChunkReport, ChunkSize),
) -> Result<GroupRecord, MetadataError> {
    let length_max = chunk_size.bytes().min(SMALL_FILE_BYTES_MAX);
    if chunk.index != CHUNK || chunk.length == 0 || chunk.length > length_max {
        return Err(Refusal::BadReport.into());
    }
    let ids: Vec<NodeId> = nodes.iter().map(|placed| placed.node).collect();
    let mut group = GroupRecord::new(Epoch::FIRST, upload::place(tx, &ids, replication)?);
    let holders: BTreeSet<NodeId> = chunk.holders.iter().copied().collect();
    if holders.len() < usize::from(write_quorum(replication)) {
        return Err(Refusal::CopiesLost.into());
    }
    let placed = group.current().select(holders).ok_or(Refusal::BadReport)?;
    // A node may have registered with another data directory since the leader checked its proof.
    if !placed.iter().all(|holder| nodes.contains(holder)) {
        return Err(Refusal::CopiesLost.into());
    }
    group.put_chunk(CHUNK.slot(), chunk.checksum);
    group.add_holders(CHUNK.slot(), &placed);
    Ok(group)
}
