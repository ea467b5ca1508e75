//! Checks that an open blob is complete and safe, before a commit uses it.

use super::generation::StoreGenerations;
use super::{allocation, report};
use crate::id::{BlobNumber, GroupIndex};
use crate::meta::record::{BlobRecord, BlobState, OpenBlob};
use crate::meta::state::{BLOBS, GROUPS, Transaction};
use crate::meta::table::{MetadataError, StateReader};
use crate::model::FinishedUpload;
use crate::refusal::Refusal;
use crate::unit::ChunkSize;

/// Takes the last reports of an upload, and makes its blob a stored one. The caller gives it a user.
pub fn complete(tx: &mut Transaction<'_>, upload: &FinishedUpload) -> Result<BlobRecord, MetadataError> {
    let FinishedUpload { blob: number, nonce, size, ref reports } = *upload;
    let (record, mut open) = allocation::find_open(&tx.state, number, nonce)?;
    report::take(tx, number, &record, &mut open, reports)?;
    check_complete(&open, record.chunk_size, size)?;
    if open.losses != tx.counters.losses {
        check_copies(&tx.state, number, &record, &open)?;
    }
    let record = BlobRecord { state: BlobState::Stored { length: size, first_user: None }, ..record };
    // Groups beyond the end got storage nodes in advance. `OpenBlob::groups_max` limits their number.
    for group in record.groups()..open.groups {
        tx.delete_group(number, GroupIndex(group), record.copies())?;
    }
    tx.put(BLOBS, number, &record);
    Ok(record)
}

/// Fails if the reported chunks do not add up to a blob of `size` bytes. The chunks themselves are not read: the blob
/// is complete if the number of chunks and the highest position are as expected, and only the last chunk is short.
fn check_complete(open: &OpenBlob, chunk_size: ChunkSize, size: u64) -> Result<(), Refusal> {
    let expected = chunk_size.chunk_count(size);
    let last = expected.checked_sub(1);
    let last_length = last.map_or(0, |last| chunk_size.chunk_length(size, last));
    let short = (last_length < chunk_size.bytes()).then_some(last_length).filter(|length| *length > 0);
    let is_complete = open.reported == expected
        && open.highest.map(|highest| u64::from(highest.0)) == last
        && open.short.map(|short| short.length) == short
        && open.short.is_none_or(|short| Some(u64::from(short.index.0)) == last);
    if is_complete { Ok(()) } else { Err(Refusal::Incomplete { reported: open.reported, expected }) }
}

/// Fails if a reported chunk no longer has enough copies for an acknowledged write. Since the upload was opened, nodes
/// may have registered with other data directories, copies may have been found missing or damaged, or hosts may have joined.
fn check_copies(
    view: &dyn StateReader,
    number: BlobNumber,
    record: &BlobRecord,
    open: &OpenBlob,
) -> Result<(), MetadataError> {
    let (mut generations, mut chunks) = (StoreGenerations::default(), 0);
    for index in 0..open.groups {
        let group = GROUPS.referred(view, (number, GroupIndex(index)))?;
        if generations.is_confined(view, &group, record.copies())? {
            return Err(Refusal::CopiesConfined.into());
        }
        let safe = generations.safe(view, &group, record.copies())?;
        let lacking = group.known().without(safe);
        if !lacking.without(generations.surviving(view, &group)?).is_empty() {
            return Err(Refusal::CopiesLost.into());
        }
        chunks += u64::from(lacking.count());
    }
    if chunks == 0 { Ok(()) } else { Err(Refusal::CopiesPending { chunks }.into()) }
}
