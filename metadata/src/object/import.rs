//! Executes [`ImportChange`]. An imported object is an ordinary commit.

use super::deletion::{self, CurrentFile};
use crate::inode::bucket;
use crate::state::{BUCKET_SETTINGS, Transaction};
use crate::table::MetadataError;
use crate::tree::object;
use dfs_core::model::{BucketRefusal, ImportChange, ImportStep, ObjectVersion};

/// Marks a bucket as imported, or adds a delete marker and returns its id.
pub fn apply(
    tx: &mut Transaction<'_>,
    change: &ImportChange,
) -> Result<Option<ObjectVersion>, MetadataError> {
    match &change.step {
        &ImportStep::Bucket(directory) => {
            bucket::existing(&tx.state, directory)?;
            let mut record = tx.get(BUCKET_SETTINGS, directory)?.unwrap_or_default();
            *record.is_imported = true;
            tx.put(BUCKET_SETTINGS, directory, &record);
            Ok(None)
        }
        ImportStep::Marker(key, condition, original) => {
            bucket::existing(&tx.state, key.bucket)?;
            tx.request.original = Some(*original);
            let bucket = bucket::versioned_above(tx, key.bucket)?.filter(|_| !key.is_directory);
            let bucket = bucket.ok_or(BucketRefusal::WrongState)?;

            object::check_write(&tx.state, key, condition)?;
            let current = match object::current(&tx.state, key)? {
                Some(_) => CurrentFile::Exists,
                None => CurrentFile::Missing,
            };
            deletion::delete_latest(tx, &bucket, key, current)
        }
    }
}
