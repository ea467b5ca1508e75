//! Records for each older version and each part which object it belongs to, so that its blobs lead to a bucket and a key.
//!
//! Level 1 has no such index. After an upgrade, [`catch_up`] adds the missing rows, a page in each log entry.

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
    /// Returns the row for an older version. The commit `created` has created it.
    pub fn version(bucket: InodeId, key: NameBytes, created: CommitNumber, is_null: bool) -> KeptAs {
        let version = if is_null { ObjectVersion::Null } else { ObjectVersion::Id(created) };
        KeptAs { bucket, key, role: ReferenceRole::OlderVersion(version) }
    }

    /// Returns the row for a part.
    pub fn part(bucket: InodeId, key: NameBytes, (upload, number): (MultipartId, u32)) -> KeptAs {
        KeptAs { bucket, key, role: ReferenceRole::Part(upload, u16::try_from(number).unwrap_or(u16::MAX)) }
    }
}

/// Records that a file has become an older version or a part.
pub fn add(tx: &mut Transaction<'_>, file: InodeId, kept: &KeptAs) {
    if tx.has(Behaviour::IndexesReferences) {
        tx.put(KEPT_AS, file, kept);
    }
}

/// Undoes [`add`].
pub fn remove(tx: &mut Transaction<'_>, file: InodeId) {
    if tx.has(Behaviour::IndexesReferences) {
        tx.delete(KEPT_AS, file);
    }
}

/// Lets [`catch_up`] begin, if there is anything to index.
pub fn begin(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    let has_versions = !KEPT_VERSIONS.range(..).keys(&tx.state, 1)?.is_empty();
    if has_versions || !MULTIPARTS.range(..).keys(&tx.state, 1)?.is_empty() {
        tx.put(UNINDEXED, (), &IndexProgress::default());
    }
    Ok(())
}

/// Indexes the next older versions and parts from before the upgrade. Returns false if there are none.
pub fn catch_up(tx: &mut Transaction<'_>) -> Result<bool, StateError> {
    if !tx.has(Behaviour::IndexesReferences) {
        return Ok(false);
    }
    let Some(mut progress) = UNINDEXED.get(&tx.state, ())? else { return Ok(false) };
    let mut room = INDEXED_REFERENCES_PER_ENTRY;
    for (row, KeptVersion { is_null, item, .. }) in
        KEPT_VERSIONS.range(..).after(Some(&progress.version)).rows(&tx.state, room)?
    {
        progress.version = KEPT_VERSIONS.encode(&row);
        room -= 1;
        if let ((bucket, key, Reverse(created)), KeptItem::File(file)) = (row, item) {
            add(tx, file, &KeptAs::version(bucket, key, created, is_null));
        }
    }
    while room > 0 {
        let Some(row) = MULTIPARTS.range(..).after(Some(&progress.multipart)).keys(&tx.state, 1)?.pop() else {
            tx.delete(UNINDEXED, ());
            return Ok(true);
        };
        progress.multipart = MULTIPARTS.encode(&row);
        let (bucket, key, upload) = row;
        let parts = PARTS.range((upload, 0)..=(upload, u32::MAX)).rows(&tx.state, PARTS_MAX.into())?;
        room = room.saturating_sub(parts.len() + 1);
        parts.into_iter().for_each(|(part, file)| add(tx, file, &KeptAs::part(bucket, key.clone(), part)));
    }
    tx.put(UNINDEXED, (), &progress);
    Ok(true)
}
