//! Finds the blobs that a reference uses.

use crate::inode::reference::{FoundReference, ReferenceRecord};
use crate::record::{BlobRecord, BlobState, VersionLayout};
use crate::state::{BLOBS, SHARES};
use crate::table::{StateError, StateReader};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::ReferenceId;
use dfs_core::types::id::BlobNumber;
use dfs_core::wire::metadata::{KeptBlob, KeptBlobs};

/// Returns the reference's blob, if the reference consists of exactly one whole blob.
pub fn whole(reference: &FoundReference) -> Option<KeptBlob> {
    if let ReferenceRecord::Upload(upload, record) = &reference.record {
        return Some(describe(upload.blob, record));
    }
    // A reference to overwritten bytes does not use the version's current blob.
    if matches!(reference.id, ReferenceId::Displaced(..)) {
        return None;
    }

    let version = reference.record.version()?;
    let VersionLayout::Whole(number) = version.layout else { return None };
    Some(KeptBlob { number, size: version.size, chunk_size: version.chunk_size })
}

/// Returns one page of the blobs that a reference uses.
pub fn page(
    view: &dyn StateReader,
    reference: &FoundReference,
    after: Option<BlobNumber>,
) -> Result<KeptBlobs, StateError> {
    // An upload or a single-blob version needs no scan.
    let (None, Some(version)) = (whole(reference), reference.record.version()) else {
        return Ok(KeptBlobs { blobs: whole(reference).into_iter().collect(), next: None });
    };

    // Read a snapshot's file through that snapshot's view of the state.
    let snapshot_view = if let ReferenceRecord::Past(file) = &reference.record {
        Some(file.view(view))
    } else {
        None
    };
    let view = snapshot_view.as_ref().map_or(view, |snapshot_view| snapshot_view);

    // `SHARES` has one row for each blob that the version uses.
    let key = |blob| (version.created, blob);
    let shares = SHARES.range(key(BlobNumber(0))..=key(BlobNumber(u64::MAX)));
    let shares = shares.after_key(after.map(key)).rows(view, LIST_PAGE_MAX)?;
    let is_full_page = shares.len() == LIST_PAGE_MAX;
    let next = if is_full_page { shares.last().map(|((_, blob), _)| *blob) } else { None };

    // An edited version has two references: one to the blobs that it uses now, and one (displaced)
    // to the blobs that hold only overwritten bytes.
    let is_displaced = matches!(reference.id, ReferenceId::Displaced(..));
    let mut blobs = Vec::new();
    for ((_, blob), share) in shares {
        let is_only_displaced = share.current == 0;
        if is_only_displaced == is_displaced {
            blobs.push(describe(blob, &BLOBS.referred(view, blob)?));
        }
    }
    Ok(KeptBlobs { blobs, next })
}

/// Describes a blob. An open upload's size extends to the end of its highest reported chunk.
fn describe(number: BlobNumber, record: &BlobRecord) -> KeptBlob {
    let size = match &record.state {
        BlobState::Stored { length, .. } => *length,
        BlobState::Open(open) => open.highest.map_or(0, |last_chunk| {
            u64::from(last_chunk.0) * u64::from(record.chunk_size.bytes())
                + u64::from(record.chunk_length(last_chunk))
        }),
        BlobState::Abandoned | BlobState::Freed { .. } => 0,
    };
    KeptBlob { number, size, chunk_size: record.chunk_size }
}
