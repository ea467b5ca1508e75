//! Checks that versions have their extents, extents their blobs, and blobs their users and chunks.

use crate::inspect::{StateTables, StoredVersion};
use dfs_core::id::{BlobNumber, ChunkIndex, GroupIndex};
use dfs_core::meta::inspect::{BlobRecord, BlobState, ExtentRecord, OpenBlob, VersionLayout, VersionRecord};
use dfs_core::unit::ChunkSize;
use std::collections::BTreeSet;

/// Checks all versions, and that no extent or use belongs to none of them. Returns the number of versions.
pub fn check_versions(tables: &StateTables) -> Result<u64, String> {
    let (mut versions, mut extents, mut uses, mut blobs) = (0, 0, 0, Vec::new());
    for version in tables.versions() {
        check_extents(tables, version, &mut blobs)?;
        check_uses(tables, version, &blobs)?;
        if let VersionLayout::Extents { count, .. } = version.record.layout {
            extents += count as usize;
        }
        (versions, uses) = (versions + 1, uses + blobs.len());
    }
    let has_first = |blob: &&BlobRecord| matches!(blob.state, BlobState::Stored { first_user: Some(_), .. });
    let (rows, recorded) = (tables.extents.len(), tables.blobs.values().filter(has_first).count() + tables.uses.len());
    if (extents, uses) != (rows, recorded) {
        return Err(format!(
            "versions have {extents} extents and {uses} uses of blobs, but {rows} and {recorded} are stored"
        ));
    }
    Ok(versions)
}

/// Checks that a version has all its extents, in the order of their commits. Each is a part of a stored blob, and none reaches beyond
/// the file. Sets `blobs` to the blobs that they refer to.
fn check_extents(tables: &StateTables, version: StoredVersion<'_>, blobs: &mut Vec<BlobNumber>) -> Result<(), String> {
    let (id, &VersionRecord { since, commit, size, layout, .. }) = (version.id, version.record);
    let (mut end, mut found, mut last) = (0, 0, since);
    blobs.clear();
    for extent @ ExtentRecord { span, blob, from, .. } in tables.extents_of(version.record) {
        let length = |blob| tables.blobs.get(&blob).and_then(BlobRecord::length);
        if extent.commit < last || blob.is_some_and(|blob| length(blob) < Some(from + span.length)) {
            return Err(format!(
                "extent {found} of {id:?} is {extent:?}, in a blob of {:?} bytes",
                blob.and_then(length)
            ));
        }
        match blob {
            Some(_) => end = span.end().max(end),
            None if span.end() >= end => end = span.offset.min(end),
            None => {}
        }
        blobs.extend(blob);
        (found, last) = (found + 1, extent.commit);
    }
    let count = if let VersionLayout::Extents { count, .. } = layout { count } else { 1 };
    if end > size || found != count || last != commit || since > id.created {
        return Err(format!(
            "{id:?} is {:?}, and has {found} extents up to byte {end} and commit {last}",
            version.record
        ));
    }
    blobs.sort_unstable();
    blobs.dedup();
    Ok(())
}

/// Checks that a version is a recorded user of its blobs and knows their size. If it has a name, they have its redundancy or more.
fn check_uses(tables: &StateTables, version: StoredVersion<'_>, blobs: &[BlobNumber]) -> Result<(), String> {
    let (id, mut bytes) = (version.id, 0);
    for number in blobs {
        let blob = &tables.blobs[number];
        let is_first = matches!(blob.state, BlobState::Stored { first_user, .. } if first_user == Some(id));
        if !is_first && !tables.uses.contains(&(*number, id)) {
            return Err(format!("{id:?} uses blob {number}, and is not one of its users"));
        }
        if version.has_name && blob.copies() < version.redundancy.copies() {
            return Err(format!(
                "{id:?} asks for {:?}, and its blob {number} has {:?}",
                version.redundancy, blob.redundancy
            ));
        }
        bytes += blob.length().unwrap_or(0);
    }
    let stored =
        if let VersionLayout::Extents { stored, .. } = version.record.layout { stored } else { version.record.size };
    if stored == bytes {
        Ok(())
    } else {
        Err(format!("{id:?} counts {stored} stored bytes, and its blobs have {bytes}"))
    }
}

/// Checks that each blob has exactly the chunks that its record specifies, and that a stored one has a user. Returns the number of
/// blobs.
pub fn check_blobs(tables: &StateTables) -> Result<u64, String> {
    for (blob, record) in &tables.blobs {
        match &record.state {
            BlobState::Stored { first_user: None, .. } if tables.users(*blob).next().is_none() => {
                return Err(format!("blob {blob} is stored, and has no user"));
            }
            BlobState::Stored { length, .. } => check_stored(tables, *blob, record.chunk_size, *length)?,
            BlobState::Open(open) => check_open(tables, *blob, open)?,
            BlobState::Abandoned | BlobState::Freed => {}
        }
    }
    Ok(tables.blobs.len() as u64)
}

/// Returns the chunks of a blob that have a checksum, and the number of its chunk groups. Fails if a group is missing
/// between others.
fn chunks_of(tables: &StateTables, blob: BlobNumber) -> Result<(BTreeSet<ChunkIndex>, u32), String> {
    let (mut chunks, mut next) = (BTreeSet::new(), 0);
    for ((_, index), group) in tables.groups.range((blob, GroupIndex(0))..=(blob, GroupIndex(u32::MAX))) {
        if index.0 != next {
            return Err(format!("blob {blob} has a group {index}, but no group {next}"));
        }
        next += 1;
        chunks.extend(group.known().slots().map(|slot| index.chunk(slot)));
    }
    Ok((chunks, next))
}

fn check_stored(tables: &StateTables, blob: BlobNumber, chunk_size: ChunkSize, size: u64) -> Result<(), String> {
    let (chunks, groups) = chunks_of(tables, blob)?;
    let expected = chunk_size.chunk_count(size);
    let last = chunks.last().map(|last| u64::from(last.0));
    let needed = chunks.last().map_or(0, |last| last.group().0 + 1);
    if chunks.len() as u64 != expected || last != expected.checked_sub(1) || groups != needed {
        let known = chunks.len();
        return Err(format!(
            "blob {blob} needs {expected} chunks for {size} bytes, and has {known} in {groups} groups"
        ));
    }
    Ok(())
}

fn check_open(tables: &StateTables, blob: BlobNumber, open: &OpenBlob) -> Result<(), String> {
    let (chunks, groups) = chunks_of(tables, blob)?;
    let short = open.short.is_none_or(|short| chunks.contains(&short.index));
    if chunks.len() as u64 != open.reported || chunks.last() != open.highest.as_ref() || groups != open.groups || !short
    {
        let known = chunks.len();
        return Err(format!("upload {blob} has {known} chunks in {groups} groups, but its record is {open:?}"));
    }
    Ok(())
}
