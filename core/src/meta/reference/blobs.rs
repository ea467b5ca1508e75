//! Finds the blobs of a reference.

use crate::id::BlobNumber;
use crate::limit::LIST_PAGE_MAX;
use crate::meta::inode::reference::{FoundReference, ReferenceRecord};
use crate::meta::record::{BlobRecord, BlobState, VersionLayout};
use crate::meta::state::{BLOBS, SHARES};
use crate::meta::table::{StateError, StateReader};
use crate::model::ReferenceId;
use crate::wire::metadata::{KeptBlob, KeptBlobs};

/// Returns the blob of a reference that is one whole blob.
pub fn whole(reference: &FoundReference) -> Option<KeptBlob> {
    if let ReferenceRecord::Upload(upload, record) = &reference.record {
        return Some(describe(upload.blob, record));
    }
    let version = reference.record.version().filter(|_| !matches!(reference.id, ReferenceId::Displaced(..)))?;
    let VersionLayout::Whole(number) = version.layout else { return None };
    Some(KeptBlob { number, size: version.size, chunk_size: version.chunk_size })
}

/// Returns the next blobs of a reference.
pub fn page(
    view: &dyn StateReader,
    reference: &FoundReference,
    after: Option<BlobNumber>,
) -> Result<KeptBlobs, StateError> {
    let (None, Some(version)) = (whole(reference), reference.record.version()) else {
        return Ok(KeptBlobs { blobs: Vec::from_iter(whole(reference)), next: None });
    };
    let past = if let ReferenceRecord::Past(file) = &reference.record { Some(file.view(view)) } else { None };
    let view = past.as_ref().map_or(view, |past| past);
    let key = |blob| (version.created, blob);
    let shares = SHARES.range(key(BlobNumber(0))..=key(BlobNumber(u64::MAX)));
    let shares = shares.after_key(after.map(key)).rows(view, LIST_PAGE_MAX)?;
    let next = shares.last().filter(|_| shares.len() == LIST_PAGE_MAX).map(|((_, blob), _)| *blob);
    let is_displaced = matches!(reference.id, ReferenceId::Displaced(..));
    let own = shares.into_iter().filter(|(_, share)| (share.current == 0) == is_displaced);
    let blobs = own.map(|((_, blob), _)| Ok(describe(blob, &BLOBS.referred(view, blob)?)));
    Ok(KeptBlobs { blobs: blobs.collect::<Result<_, StateError>>()?, next })
}

fn describe(number: BlobNumber, record: &BlobRecord) -> KeptBlob {
    let size = match &record.state {
        BlobState::Stored { length, .. } => *length,
        BlobState::Open(open) => open.highest.map_or(0, |last| {
            u64::from(last.0) * u64::from(record.chunk_size.bytes()) + u64::from(record.chunk_length(last))
        }),
        BlobState::Abandoned | BlobState::Freed { .. } => 0,
    };
    KeptBlob { number, size, chunk_size: record.chunk_size }
}
