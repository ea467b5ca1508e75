//! Checks that an open blob is complete and durable before a commit uses it.

use super::generation::StoreGenerations;
use super::{allocation, report};
use crate::record::{BlobRecord, BlobState, OpenBlob};
use crate::state::{BLOBS, GROUPS, Transaction};
use crate::table::{MetadataError, StateReader};
use dfs_core::model::FinishedUpload;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{BlobNumber, GroupIndex};
use dfs_core::types::unit::ChunkSize;

/// Records an upload's last reports, and marks its blob as stored.
///
/// The caller must then record the version that uses the blob.
pub fn complete(
    tx: &mut Transaction<'_>,
    upload: &FinishedUpload,
) -> Result<BlobRecord, MetadataError> {
    let FinishedUpload { blob: number, nonce, size, ref reports } = *upload;
    let (record, mut open) = allocation::find_open(&tx.state, number, nonce)?;
    report::take(tx, number, &record, &mut open, reports)?;

    check_complete(&open, record.chunk_size, size)?;
    // Check the replicas again only if the cluster may have lost any since the upload was opened.
    if open.losses != tx.counters.losses {
        check_copies(&tx.state, number, &record, &open)?;
    }

    let record =
        BlobRecord { state: BlobState::Stored { length: size, first_user: None }, ..record };
    // Delete the groups that were allocated in advance but never used. `OpenBlob::groups_max`
    // limits their number.
    for group in record.groups()..open.groups {
        tx.delete_group(number, GroupIndex(group), record.copies())?;
    }

    tx.put(BLOBS, number, &record);
    Ok(record)
}

/// Fails if the reported chunks do not add up to a blob of `size` bytes.
///
/// The chunks themselves are not read: the blob is complete if the number of chunks and the highest
/// index are as expected, and only the last chunk is short.
fn check_complete(open: &OpenBlob, chunk_size: ChunkSize, size: u64) -> Result<(), Refusal> {
    let expected = chunk_size.chunk_count(size);
    let last_index = expected.checked_sub(1);
    let last_length = last_index.map_or(0, |last_index| chunk_size.chunk_length(size, last_index));
    let short_length =
        if (1..chunk_size.bytes()).contains(&last_length) { Some(last_length) } else { None };

    let is_complete = open.reported == expected
        && open.highest.map(|highest| u64::from(highest.0)) == last_index
        && open.short.map(|short| short.length) == short_length
        && open.short.is_none_or(|short| Some(u64::from(short.index.0)) == last_index);
    is_complete.ok_or(Refusal::Incomplete { reported: open.reported, expected })
}

/// Fails if a reported chunk no longer has a write quorum of replicas.
///
/// Since the upload was opened, nodes may have registered with other data directories, replicas may
/// have been found missing or damaged, or hosts may have joined.
fn check_copies(
    view: &dyn StateReader,
    number: BlobNumber,
    record: &BlobRecord,
    open: &OpenBlob,
) -> Result<(), MetadataError> {
    let mut generations = StoreGenerations::default();
    let mut pending_chunks = 0;

    for index in 0..open.groups {
        let group = GROUPS.referred(view, (number, GroupIndex(index)))?;
        // Repair adds nothing to a chunk that has all its replicas, but in too few failure domains.
        if generations.is_confined(view, &group, record.copies())? {
            return Err(Refusal::CopiesConfined.into());
        }

        // Repair can restore the quorum of a chunk only if at least one replica survives.
        let safe_chunks = generations.safe(view, &group, record.copies())?;
        let unsafe_chunks = group.known().without(safe_chunks);
        unsafe_chunks
            .without(generations.surviving(view, &group)?)
            .is_empty()
            .ok_or(Refusal::CopiesLost)?;
        pending_chunks += u64::from(unsafe_chunks.count());
    }

    (pending_chunks == 0).ok_or_else(|| Refusal::CopiesPending { chunks: pending_chunks }.into())
}
