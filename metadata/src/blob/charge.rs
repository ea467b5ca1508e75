//! Writes the records of open uploads, and charges them to their directories and their user.
//!
//! An upload reserves quota when it is opened. Otherwise a thousand uploads could pass the same
//! check at once. Only the client's own requests change the charges, because those requests can be
//! refused. Chunks that storage nodes report in between still count as unreported for the user.

use crate::cluster::allotment;
use crate::record::{Amount, Charges, OpenBlob, Resource, UploadRecord};
use crate::state::{Transaction, UPLOADS};
use crate::table::{MetadataError, StateError};
use dfs_core::limit::{CHUNKS_PER_GROUP, UNREPORTED_BYTES_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::UploadNonce;
use dfs_core::types::unit::ChunkSize;

/// Writes an upload's record, and charges the space that its blob needs now.
///
/// The upload must be new, or come from [`take`]. All writes of upload records go through this
/// function.
pub fn put(
    tx: &mut Transaction<'_>,
    mut upload: UploadRecord,
    open: &OpenBlob,
    chunk_size: ChunkSize,
) -> Result<(), StateError> {
    let chunk_bytes = u64::from(chunk_size.bytes());

    // Count each reported chunk as full, and subtract the bytes that the short last chunk lacks.
    let shortfall = open.short.map_or(0, |short| chunk_bytes.saturating_sub(short.length.into()));
    let reported_bytes = open.reported.saturating_mul(chunk_bytes).saturating_sub(shortfall);
    upload.charge.reserved_bytes = reported_bytes.max(upload.size_hint.unwrap_or(0));

    let placed_chunks = u64::from(open.groups) * u64::from(CHUNKS_PER_GROUP);
    upload.charge.unreported_bytes = placed_chunks.saturating_sub(open.reported) * chunk_bytes;

    // Charge the reservation to the quotas above the target (`marked`), and the allocated but
    // unreported bytes to the user.
    tx.usage.charge(&upload.marked, reservation(&upload));
    tx.usage.credit = upload.charge.credit;
    allotment::add(
        tx,
        &upload.user,
        Resource::UnreportedBytes,
        upload.charge.unreported_bytes.cast_signed(),
    )?;

    tx.put(UPLOADS, open.nonce, &upload);
    Ok(())
}

/// Deletes an upload's record, refunds exactly its charges, and returns the record.
pub fn take(tx: &mut Transaction<'_>, nonce: UploadNonce) -> Result<UploadRecord, StateError> {
    let upload = UPLOADS.referred(&tx.state, nonce)?;
    tx.usage.charge(&upload.marked, -reservation(&upload));
    allotment::add(
        tx,
        &upload.user,
        Resource::UnreportedBytes,
        -upload.charge.unreported_bytes.cast_signed(),
    )?;
    tx.delete(UPLOADS, nonce);
    Ok(upload)
}

/// Recomputes an upload's charges after a request from its client.
pub fn update(
    tx: &mut Transaction<'_>,
    open: &OpenBlob,
    chunk_size: ChunkSize,
) -> Result<(), StateError> {
    let upload = take(tx, open.nonce)?;
    put(tx, upload, open, chunk_size)
}

/// Limits the bytes that the caller has allocated on storage nodes but not yet reported.
///
/// Fails with [`Refusal::TooManyUploads`] above the limit.
pub fn check_unreported(tx: &Transaction<'_>) -> Result<(), MetadataError> {
    let is_allowed = tx.request.is_privileged
        || allotment::of_caller(tx, Resource::UnreportedBytes)? <= UNREPORTED_BYTES_MAX;
    is_allowed.ok_or(Refusal::TooManyUploads.into())
}

/// Returns the quota that an upload reserves in the directories above its target.
fn reservation(upload: &UploadRecord) -> Charges {
    Charges { reserved: Amount::file(upload.charge.reserved_bytes), ..Charges::default() }
}
