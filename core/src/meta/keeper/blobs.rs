//! Finds the blobs of a keeper.

use crate::id::BlobNumber;
use crate::limit::LIST_PAGE_MAX;
use crate::meta::inode::keeper::{FoundKeeper, KeeperRecord};
use crate::meta::record::{BlobRecord, BlobState, VersionLayout};
use crate::meta::state::{BLOBS, SHARES};
use crate::meta::table::{StateError, StateReader};
use crate::model::KeeperId;
use crate::wire::metadata::{KeptBlob, KeptBlobs};

/// Returns the blob of a keeper that is one whole blob.
pub fn whole(keeper: &FoundKeeper) -> Option<KeptBlob> {
    if let KeeperRecord::Upload(upload, record) = &keeper.record {
        return Some(describe(upload.blob, record));
    }
    let version = keeper.record.version().filter(|_| !matches!(keeper.id, KeeperId::Displaced(..)))?;
    let VersionLayout::Whole(number) = version.layout else { return None };
    Some(KeptBlob { number, size: version.size, chunk_size: version.chunk_size })
}

/// Returns the next blobs of a keeper.
pub fn page(view: &dyn StateReader, keeper: &FoundKeeper, after: Option<BlobNumber>) -> Result<KeptBlobs, StateError> {
    let (None, Some(version)) = (whole(keeper), keeper.record.version()) else {
        return Ok(KeptBlobs { blobs: Vec::from_iter(whole(keeper)), next: None });
    };
    let past = if let KeeperRecord::Past(file) = &keeper.record { Some(file.view(view)) } else { None };
    let view = past.as_ref().map_or(view, |past| past);
    let key = |blob| (version.created, blob);
    let shares = SHARES.range(key(BlobNumber(0))..=key(BlobNumber(u64::MAX)));
    let shares = shares.after_key(after.map(key)).rows(view, LIST_PAGE_MAX)?;
    let next = shares.last().filter(|_| shares.len() == LIST_PAGE_MAX).map(|((_, blob), _)| *blob);
    let is_displaced = matches!(keeper.id, KeeperId::Displaced(..));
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
