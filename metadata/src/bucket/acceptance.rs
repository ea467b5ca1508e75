//! Accepts and confirms users' buckets.

use crate::inode::acceptance;
use crate::state::{BUCKETS, Transaction, UNCONFIRMED_BUCKETS};
use crate::table::MetadataError;
use crate::tree::path;
use dfs_core::model::{AcceptBucket, BucketRefusal};
use dfs_core::types::id::InodeId;

/// Executes [`AcceptBucket`]. Returns the owner if the request has changed anything.
pub fn accept(
    tx: &mut Transaction<'_>,
    request: &AcceptBucket,
) -> Result<Option<String>, MetadataError> {
    let directory = path::directory_in(&tx.state, InodeId::ROOT, request.name.as_bytes())?
        .ok_or(BucketRefusal::NoSuchBucket)?;
    let Some(mut record) = tx.get(UNCONFIRMED_BUCKETS, directory)? else {
        let is_bucket = BUCKETS.contains(&tx.state, directory)?;
        return if is_bucket { Ok(None) } else { Err(BucketRefusal::NoSuchBucket.into()) };
    };

    if request.for_everyone {
        acceptance::forget(tx, directory)?;
    } else if record.admits(&tx.request.user) {
        return Ok(None);
    } else if record.accept(tx.request.user.clone()) {
        tx.put(UNCONFIRMED_BUCKETS, directory, &record);
    } else {
        return Err(BucketRefusal::TooManyAcceptances.into());
    }
    Ok(Some(record.owner))
}
