//! No older version and no part leaks, and no row names a file that is gone.
//!
//! Such a file has neither a name nor an item of the trash. Only its row leads to it, so a file without one would never be freed,
//! and a file with two would be freed twice.

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::meta::inspect::{InodePlace, InodeRecord, KeptItem};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct KeptFilesHaveRows;

/// Checks that the kept files are exactly those of the rows. Returns their number.
fn check_files(tables: &StateTables) -> Result<u64, String> {
    let mut listed = BTreeSet::new();
    let versions = tables.objects.kept.iter().filter_map(|((.., commit), row)| match row.item {
        KeptItem::File(file) => Some((file, Some(*commit))),
        KeptItem::Marker { .. } => None,
    });
    for (file, commit) in versions.chain(tables.objects.parts.values().map(|file| (*file, None))) {
        let record = tables.inodes.get(&file).filter(|record| matches!(record.place, InodePlace::Kept(_)));
        let fits = record.and_then(InodeRecord::version).is_some_and(|it| commit.is_none_or(|row| row == it.created));
        if !fits || !listed.insert(file) {
            return Err(format!("file {file} has two rows, or one that does not fit {:?}", tables.inodes.get(&file)));
        }
    }
    let mut kept = tables.inodes.iter().filter(|(_, record)| matches!(record.place, InodePlace::Kept(_)));
    match kept.find(|(file, _)| !listed.contains(file)) {
        Some((file, _)) => Err(format!("file {file} is kept, and is neither a version nor a part")),
        None => Ok(listed.len() as u64),
    }
}

/// Checks that something will remove each row. Returns the number of rows.
fn check_rows(tables: &StateTables) -> Result<u64, String> {
    let objects = &tables.objects;
    let uploads: BTreeSet<_> =
        objects.multiparts.keys().map(|key| key.2).chain(objects.ended.values().copied()).collect();
    if let Some((upload, number)) = objects.parts.keys().find(|(upload, _)| !uploads.contains(upload)) {
        return Err(format!("part {number} belongs to upload {upload}, which is neither open nor listed as ended"));
    }
    let mut buckets = objects.kept.keys().map(|key| key.0).chain(objects.multiparts.keys().map(|key| key.0));
    if let Some(bucket) = buckets.find(|bucket| !objects.buckets.contains_key(bucket)) {
        return Err(format!("directory {bucket} has versions or uploads, and is no bucket"));
    }
    let versions: BTreeSet<_> = tables.versions().map(|version| version.id.created).collect();
    if let Some((commit, _)) = objects.version_parts.keys().find(|(commit, _)| !versions.contains(commit)) {
        return Err(format!("version {commit} is gone, and still has rows of its parts"));
    }
    let nulls = Vec::from_iter(objects.kept.iter().filter(|(_, row)| row.is_null));
    let indexed = BTreeMap::from_iter(nulls.iter().map(|((bucket, key, commit), _)| ((*bucket, key.clone()), *commit)));
    if indexed != objects.null_versions || indexed.len() != nulls.len() {
        return Err(format!("the null versions are {nulls:?}, and their index is {:?}", objects.null_versions));
    }
    let (versioned, counted) = (objects.versioned().count() as u64, tables.counters.versioned_buckets);
    if versioned != counted {
        return Err(format!("{versioned} buckets have versioning, and {counted} are counted"));
    }
    Ok((objects.kept.len() + objects.unfinished_rows() + objects.version_parts.len()) as u64)
}

impl Invariant for KeptFilesHaveRows {
    const NAME: &'static str = "kept-files-have-rows";
    const STATEMENT: &'static str = "Each older version and each part has exactly one row, and each row belongs to a bucket, an upload or a version.";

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

    /// Returns true if a check fails after this change to a state with one part of an ended upload.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut state = consistent();
        state.inode_mut(DELETED).place = InodePlace::Kept(Default::default());
        state.objects.parts.insert((MultipartId(9), 1), DELETED);
        state.objects.ended.insert(0, MultipartId(9));
        change(&mut state);
        check_files(&state).and(check_rows(&state)).is_err()
    }

    #[test]
    fn a_part_needs_one_row_and_an_upload() {
        assert!(!fails(|_| ()));
        assert!(fails(|state| state.objects.parts.clear()) && fails(|state| state.objects.ended.clear()));
        assert!(fails(|state| state.objects.parts.insert((MultipartId(9), 2), DELETED)));
        assert!(fails(|state| state.objects.parts.insert((MultipartId(9), 2), FILE)));
        assert!(fails(|state| state.inodes.remove(&DELETED)));
    }
}
