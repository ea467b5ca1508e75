//! Maps each older S3 version and each part to its bucket and key, to trace blobs to objects.
//!
//! Format level 1 has no such index. After an upgrade, [`catch_up`] adds the missing rows, one page
//! per log entry.

use crate::format::Behaviour;
use crate::id::{CommitNumber, InodeId};
use crate::limit::{INDEXED_REFERENCES_PER_ENTRY, PARTS_MAX};
use crate::meta::record::{IndexProgress, KeptAs, KeptItem, KeptVersion};
use crate::meta::state::{KEPT_AS, KEPT_VERSIONS, MULTIPARTS, PARTS, Transaction, UNINDEXED};
use crate::meta::table::StateError;
use crate::model::{MultipartId, ObjectVersion, ReferenceRole};
use crate::name::NameBytes;
use std::cmp::Reverse;

impl KeptAs {
    /// Returns the index row for the older S3 version that the commit `created` wrote.
    ///
    /// `is_null` selects S3's null version, which is written while versioning is not enabled.
    pub fn version(
        bucket: InodeId,
        key: NameBytes,
        created: CommitNumber,
        is_null: bool,
    ) -> KeptAs {
        let version = if is_null { ObjectVersion::Null } else { ObjectVersion::Id(created) };
        KeptAs { bucket, key, role: ReferenceRole::OlderVersion(version) }
    }

    /// Returns the index row for a part of a multipart upload.
    pub fn part(bucket: InodeId, key: NameBytes, upload: MultipartId, number: u32) -> KeptAs {
        KeptAs {
            bucket,
            key,
            role: ReferenceRole::Part(upload, u16::try_from(number).unwrap_or(u16::MAX)),
        }
    }
}

/// Indexes a file that has become an older S3 version or a part of a multipart upload.
pub fn add(tx: &mut Transaction<'_>, file: InodeId, kept: &KeptAs) {
    if tx.has(Behaviour::IndexesReferences) {
        tx.put(KEPT_AS, file, kept);
    }
}

/// Removes a file from the index of older S3 versions and multipart parts.
pub fn remove(tx: &mut Transaction<'_>, file: InodeId) {
    if tx.has(Behaviour::IndexesReferences) {
        tx.delete(KEPT_AS, file);
    }
}

/// Schedules [`catch_up`], if there are older versions or multipart uploads to index.
pub fn begin(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    let has_versions = !KEPT_VERSIONS.range(..).keys(&tx.state, 1)?.is_empty();
    if has_versions || !MULTIPARTS.range(..).keys(&tx.state, 1)?.is_empty() {
        tx.put(UNINDEXED, (), &IndexProgress::default());
    }
    Ok(())
}

/// Indexes the next batch of older S3 versions and multipart parts that predate the index.
///
/// Returns false if the index is already complete.
pub fn catch_up(tx: &mut Transaction<'_>) -> Result<bool, StateError> {
    if !tx.has(Behaviour::IndexesReferences) {
        return Ok(false);
    }
    let Some(mut progress) = UNINDEXED.get(&tx.state, ())? else { return Ok(false) };
    let mut row_budget = INDEXED_REFERENCES_PER_ENTRY;

    // Index the older versions first. Delete markers have no file, and need no index row.
    let versions =
        KEPT_VERSIONS.range(..).after(Some(&progress.version)).rows(&tx.state, row_budget)?;
    for (row, KeptVersion { is_null, item, .. }) in versions {
        progress.version = KEPT_VERSIONS.encode(&row);
        row_budget -= 1;
        if let ((bucket, key, Reverse(created)), KeptItem::File(file)) = (row, item) {
            add(tx, file, &KeptAs::version(bucket, key, created, is_null));
        }
    }

    // Spend the rest of the budget on parts, one whole upload at a time.
    while row_budget > 0 {
        let Some(row) =
            MULTIPARTS.range(..).after(Some(&progress.multipart)).keys(&tx.state, 1)?.pop()
        else {
            // The index is complete, so delete the progress record.
            tx.delete(UNINDEXED, ());
            return Ok(true);
        };
        progress.multipart = MULTIPARTS.encode(&row);

        let (bucket, key, upload) = row;
        let parts =
            PARTS.range((upload, 0)..=(upload, u32::MAX)).rows(&tx.state, PARTS_MAX.into())?;
        row_budget = row_budget.saturating_sub(parts.len() + 1);
        for ((_, number), file) in parts {
            add(tx, file, &KeptAs::part(bucket, key.clone(), upload, number));
        }
    }

    tx.put(UNINDEXED, (), &progress);
    Ok(true)
}
