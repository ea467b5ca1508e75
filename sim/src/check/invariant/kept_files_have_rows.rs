//! Older object versions and multipart upload parts never leak, and their rows never dangle.
//!
//! These *kept* files have neither a name nor a trash item. Only a row in a bucket table refers to
//! them. A file without a row would never be freed, and a file with two rows would be freed twice.

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::meta::inspect::{InodePlace, InodeRecord, KeptItem};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct KeptFilesHaveRows;

/// Checks that each older object version and upload part has exactly one bucket table row.
///
/// The inodes of these files are marked `InodePlace::Kept`, and each row must point to such an
/// inode. Returns the number of files.
fn check_files(tables: &StateTables) -> Result<u64, String> {
    let mut files_with_rows = BTreeSet::new();
    // Pair each row's file with the commit that must have created it. Rows of parts name no commit.
    let versions = tables.objects.kept.iter().filter_map(|((.., commit), row)| match row.item {
        KeptItem::File(file) => Some((file, Some(*commit))),
        KeptItem::Marker { .. } => None,
    });
    let parts = tables.objects.parts.values().map(|file| (*file, None));

    for (file, commit) in versions.chain(parts) {
        let record =
            tables.inodes.get(&file).filter(|record| matches!(record.place, InodePlace::Kept(_)));
        let version = record.and_then(InodeRecord::version);
        let matches_row =
            version.is_some_and(|version| commit.is_none_or(|commit| commit == version.created));
        if !matches_row || !files_with_rows.insert(file) {
            return Err(format!(
                "file {file} has two rows, or one that does not fit {:?}",
                tables.inodes.get(&file)
            ));
        }
    }

    let mut kept_files =
        tables.inodes.iter().filter(|(_, record)| matches!(record.place, InodePlace::Kept(_)));
    match kept_files.find(|(file, _)| !files_with_rows.contains(file)) {
        Some((file, _)) => Err(format!("file {file} is kept, and is neither a version nor a part")),
        None => Ok(files_with_rows.len() as u64),
    }
}

/// Checks that each row's upload, bucket or version exists. Returns the number of rows.
///
/// An orphaned row would never be removed.
fn check_rows(tables: &StateTables) -> Result<u64, String> {
    let objects = &tables.objects;

    let open_uploads = objects.multiparts.keys().map(|(.., upload)| *upload);
    let uploads: BTreeSet<_> = open_uploads.chain(objects.ended.values().copied()).collect();
    if let Some((upload, number)) =
        objects.parts.keys().find(|(upload, _)| !uploads.contains(upload))
    {
        return Err(format!(
            "part {number} belongs to upload {upload}, which is neither open nor listed as ended"
        ));
    }

    // `objects.kept` has the older versions and delete markers of all buckets.
    let version_buckets = objects.kept.keys().map(|(bucket, ..)| *bucket);
    let mut buckets = version_buckets.chain(objects.multiparts.keys().map(|(bucket, ..)| *bucket));
    if let Some(bucket) = buckets.find(|bucket| !objects.buckets.contains_key(bucket)) {
        return Err(format!("directory {bucket} has versions or uploads, but is not a bucket"));
    }

    let versions: BTreeSet<_> = tables.versions().map(|version| version.id.created).collect();
    if let Some((commit, _)) =
        objects.version_parts.keys().find(|(commit, _)| !versions.contains(commit))
    {
        return Err(format!("version {commit} is gone, and still has rows of its parts"));
    }

    // S3 allows each key one null version, which was written without versioning. It must be
    // indexed.
    let null_rows: Vec<_> = objects.kept.iter().filter(|(_, row)| row.is_null).collect();
    let expected_index: BTreeMap<_, _> = null_rows
        .iter()
        .map(|((bucket, key, commit), _)| ((*bucket, key.clone()), *commit))
        .collect();
    if expected_index != objects.null_versions || expected_index.len() != null_rows.len() {
        return Err(format!(
            "the null versions are {null_rows:?}, and their index is {:?}",
            objects.null_versions
        ));
    }

    let versioned_buckets = objects.versioned().count() as u64;
    let stored_count = tables.counters.versioned_buckets;
    if versioned_buckets != stored_count {
        return Err(format!(
            "{versioned_buckets} buckets have versioning, and {stored_count} are counted"
        ));
    }

    Ok((objects.kept.len() + objects.unfinished_rows() + objects.version_parts.len()) as u64)
}

impl Invariant for KeptFilesHaveRows {
    const NAME: &'static str = "kept-files-have-rows";
    const STATEMENT: &'static str = "Each older version and part has exactly one row, which \
                                     belongs to a bucket, an upload or a version.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        Ok(check_files(&state.tables)? + check_rows(&state.tables)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::invariant::tests::state::{DELETED, FILE, consistent};
    use dfs_core::wire::metadata::MultipartId;

    /// Returns true if a check fails after this change to a state that has one upload part.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        // Turn the fixture's deleted file into part 1 of the ended upload 9.
        let mut state = consistent();
        state.inode_mut(DELETED).place = InodePlace::Kept(Default::default());
        state.objects.parts.insert((MultipartId(9), 1), DELETED);
        state.objects.ended.insert(0, MultipartId(9));

        change(&mut state);
        check_files(&state).and(check_rows(&state)).is_err()
    }

    #[test]
    fn a_part_needs_one_row_and_an_upload() {
        // In the fixture, the inode `DELETED` is part 1 of the ended upload 9, and `FILE` is an
        // ordinary file.
        assert!(!fails(|_| ()));

        // The part loses its row, or its upload.
        assert!(
            fails(|state| state.objects.parts.clear())
                && fails(|state| state.objects.ended.clear())
        );

        // The part gets a second row, a row points to an ordinary file, or the part's inode
        // disappears.
        assert!(fails(|state| state.objects.parts.insert((MultipartId(9), 2), DELETED)));
        assert!(fails(|state| state.objects.parts.insert((MultipartId(9), 2), FILE)));
        assert!(fails(|state| state.inodes.remove(&DELETED)));
    }
}
