//! Writes the records of open uploads, and charges them: to their marked directories, and to their user.
//!
//! An upload reserves its room when it is opened. Otherwise a thousand uploads would pass the same check at once. Only requests of
//! its client change the charges, because these can be refused. Chunks that storage nodes report in between still count for its user.

use crate::id::UploadNonce;
use crate::limit::{CHUNKS_PER_GROUP, UNREPORTED_BYTES_MAX};
use crate::meta::cluster::allotment;
use crate::meta::record::{Amount, Charges, OpenBlob, Resource, UploadRecord};
use crate::meta::state::{Transaction, UPLOADS};
use crate::meta::table::{MetadataError, StateError};
use crate::refusal::Refusal;
use crate::unit::ChunkSize;

/// Writes a new or taken upload, and charges what its blob needs now. No upload may be written in another way.
pub fn put(
    tx: &mut Transaction<'_>,
    mut upload: UploadRecord,
    open: &OpenBlob,
    chunk_size: ChunkSize,
) -> Result<(), StateError> {
    let chunk_bytes = u64::from(chunk_size.bytes());
    let lacking = open.short.map_or(0, |short| chunk_bytes.saturating_sub(short.length.into()));
    let reported_bytes = open.reported.saturating_mul(chunk_bytes).saturating_sub(lacking);
    upload.charge.reserved_bytes = reported_bytes.max(upload.size_hint.unwrap_or(0));
    let placed = u64::from(open.groups) * u64::from(CHUNKS_PER_GROUP);
    upload.charge.unreported_bytes = placed.saturating_sub(open.reported) * chunk_bytes;
    tx.usage.charge(&upload.marked, reservation(&upload));
    tx.usage.credit = upload.charge.credit;
    allotment::add(tx, &upload.user, Resource::UnreportedBytes, upload.charge.unreported_bytes.cast_signed())?;
    tx.put(UPLOADS, open.nonce, &upload);
    Ok(())
}

/// Removes an upload, gives back exactly what it has charged, and returns it.
pub fn take(tx: &mut Transaction<'_>, nonce: UploadNonce) -> Result<UploadRecord, StateError> {
    let upload = UPLOADS.referred(&tx.state, nonce)?;
    tx.usage.charge(&upload.marked, -reservation(&upload));
    allotment::add(tx, &upload.user, Resource::UnreportedBytes, -upload.charge.unreported_bytes.cast_signed())?;
    tx.delete(UPLOADS, nonce);
    Ok(upload)
}

/// Charges an upload again, after a request of its client.
pub fn update(tx: &mut Transaction<'_>, open: &OpenBlob, chunk_size: ChunkSize) -> Result<(), StateError> {
    let upload = take(tx, open.nonce)?;
    put(tx, upload, open, chunk_size)
}

/// Fails with [`Refusal::TooManyUploads`] if the caller has storage nodes for too many unreported bytes.
pub fn check_unreported(tx: &Transaction<'_>) -> Result<(), MetadataError> {
    let is_within =
        tx.request.is_privileged || allotment::of_caller(tx, Resource::UnreportedBytes)? <= UNREPORTED_BYTES_MAX;
    if is_within { Ok(()) } else { Err(Refusal::TooManyUploads.into()) }
}

fn reservation(upload: &UploadRecord) -> Charges {
    Charges { reserved: Amount::file(upload.charge.reserved_bytes), ..Charges::default() }
}
