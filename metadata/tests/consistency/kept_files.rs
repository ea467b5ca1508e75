//! Older object versions and multipart upload parts never leak, and their rows never dangle.
//!
//! These *kept* files have neither a name nor a trash item. Only a row in a bucket table refers to
//! them. A file without a row would never be freed, and a file with two rows would be freed twice.

use super::tables::StateTables;
use super::{compare, compare_keys, compare_rows, forbid};
use dfs_core::wire::metadata::{ObjectVersion, ReferenceRole, Versioning};
use dfs_metadata::inspect::{InodePlace, InodeRecord, KeptItem, Retention};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the tables of buckets against the inodes and against each other.
pub fn check(tables: &StateTables) -> Result<u64, String> {
    check_served_versions(tables)?;
    Ok(check_files(tables)? + check_rows(tables)? + check_roles(tables)? + check_buckets(tables)?)
}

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

/// Checks that the old versions of unfinished objects exist, and that no others stay for ever.
fn check_served_versions(tables: &StateTables) -> Result<(), String> {
    let mut served: BTreeSet<_> = tables
        .inodes
        .iter()
        .filter_map(|(inode, file)| Some((*inode, file.served_version()?)))
        .collect();

    for (id, old) in &tables.old_versions {
        let is_served = served.remove(&(id.inode, id.created));
        let wrong_retention = if is_served { Retention::Expired } else { Retention::Served };
        if old.trash.retention == wrong_retention {
            return Err(format!("{id:?} is {wrong_retention:?}, and served by S3: {is_served}"));
        }
    }
    forbid("S3 serves a version that is gone", served.first())
}

/// Checks that each row's upload, bucket or version exists. Returns the number of rows.
///
/// An orphaned row would never be removed.
fn check_rows(tables: &StateTables) -> Result<u64, String> {
    let objects = &tables.objects;

    let open_uploads = objects.multiparts.keys().map(|(.., upload)| *upload);
    let uploads: BTreeSet<_> = open_uploads.chain(objects.ended.values().copied()).collect();
    compare(
        "multipart uploads",
        &(objects.multiparts.len() + objects.ended.len()),
        &uploads.len(),
    )?;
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

    let leftover = objects.abandoned.keys().find(|commit| !versions.contains(commit));
    forbid("a version is gone, and is still listed as abandoned", leftover)?;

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

    check_version_lists(tables)?;
    Ok((objects.kept.len() + objects.unfinished_rows() + objects.version_parts.len()) as u64)
}

/// Checks that the rows of each key are linked in the order of their numbers.
fn check_version_lists(tables: &StateTables) -> Result<(), String> {
    let mut newest_versions = BTreeMap::new();
    let mut rows = tables.objects.kept.iter().peekable();

    while let Some(((bucket, key, commit), row)) = rows.next() {
        let older = newest_versions.insert((*bucket, key.clone()), *commit);
        let next_key = rows.peek().map(|(next_key, _)| *next_key);
        let newer = next_key.filter(|next| (&next.0, &next.1) == (bucket, key)).map(|next| next.2);
        if (row.newer, row.older) != (newer, older) {
            return Err(format!("{row:?} should be between {newer:?} and {older:?}"));
        }
    }

    if newest_versions != tables.objects.newest_versions {
        let index = &tables.objects.newest_versions;
        return Err(format!("the newest versions are {newest_versions:?}, and not {index:?}"));
    }
    Ok(())
}

/// Checks the index from kept files to their rows. Returns the number of indexed files.
fn check_roles(tables: &StateTables) -> Result<u64, String> {
    let objects = &tables.objects;
    let mut roles = BTreeMap::new();

    for ((.., commit), row) in &objects.kept {
        let KeptItem::File(file) = row.item else { continue };
        let version = if row.is_null { ObjectVersion::Null } else { ObjectVersion::Id(*commit) };
        roles.insert(file, ReferenceRole::OlderVersion(version));
    }

    // The index may omit the parts of an ended upload, because they are never looked up.
    let ended: BTreeSet<_> = objects.ended.values().collect();
    for ((upload, number), file) in &objects.parts {
        if !ended.contains(upload) || objects.roles.contains_key(file) {
            roles.insert(*file, ReferenceRole::Part(*upload, *number as u16));
        }
    }

    compare_rows("role of file", &objects.roles, &roles)
}

/// Checks the buckets against their directories, index and counter. Returns their number.
fn check_buckets(tables: &StateTables) -> Result<u64, String> {
    let objects = &tables.objects;

    let is_unversioned =
        |bucket| objects.buckets.get(bucket).is_some_and(|info| info.versioning == Versioning::Off);
    let stray_version = objects.kept.keys().find(|(bucket, ..)| is_unversioned(bucket));
    forbid("a bucket without versioning has an older version", stray_version)?;

    let versioned = objects.versioned().count() as u64;
    compare("buckets with versioning", &tables.counters.versioned_buckets, &versioned)?;
    compare("rows of buckets by owner", &objects.owned.len(), &(2 * objects.buckets.len()))?;

    let directories = tables.marked_directories(|marks| marks.is_bucket);
    compare_keys("buckets", &objects.buckets.keys().copied().collect(), &directories)
}
