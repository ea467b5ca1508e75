//! Checks that versions have their extents, extents their blobs, and blobs their users and chunks.

use crate::cluster::inspect::{StateTables, StoredVersion};
use dfs_core::id::{BlobNumber, ChunkIndex, GroupIndex};
use dfs_core::limit::RANGE_BYTES;
use dfs_core::meta::inspect::{
    BlobRecord, BlobShare, BlobState, ExtentRecord, ExtentTotals, OpenBlob, TrashItem, VersionLayout,
};
use dfs_core::unit::ChunkSize;
use std::collections::{BTreeMap, BTreeSet};

/// Checks all versions, and that no row or use belongs to none of them. Returns the number of versions.
pub fn check_versions(tables: &StateTables) -> Result<u64, String> {
    let (mut versions, mut uses, mut with_rows) = (0, 0, BTreeSet::new());
    for version in tables.versions() {
        let created = version.id.created;
        if let VersionLayout::Whole(blob) = version.record.layout {
            let sizes = tables.blobs.get(&blob).and_then(|it| Some((it.length()?, it.chunk_size)));
            if sizes != Some((version.record.size, version.record.chunk_size)) {
                return Err(format!("{:?} is {:?}, and its blob has other sizes", version.id, version.record));
            }
            check_use(tables, version, blob)?;
            uses += 1;
        } else {
            if !version.is_partial {
                check_extents(tables, version)?;
            }
            for ((_, blob), _) in tables.shares.range((created, BlobNumber(0))..=(created, BlobNumber(u64::MAX))) {
                check_use(tables, version, *blob)?;
                uses += 1;
            }
            with_rows.insert(created);
        }
        versions += 1;
    }
    let owners = tables.extents.keys().chain(tables.ranges.keys()).map(|key| key.0);
    let mut owners =
        owners.chain(tables.shares.keys().map(|key| key.0)).chain(tables.displaced.keys().map(|key| key.0));
    if let Some(created) = owners.find(|created| !with_rows.contains(created)) {
        return Err(format!("there are rows of version {created}, which is gone or is a whole blob"));
    }
    let has_first = |blob: &&BlobRecord| matches!(blob.state, BlobState::Stored { first_user: Some(_), .. });
    let recorded = tables.blobs.values().filter(has_first).count() + tables.uses.len();
    if uses != recorded {
        return Err(format!("versions have {uses} uses of blobs, but {recorded} are stored"));
    }
    check_changes(tables).map(|()| versions)
}

/// Checks that the extents of a version do not overlap, are within the file and within stored blobs, and agree with all sums.
fn check_extents(tables: &StateTables, StoredVersion { id, record, .. }: StoredVersion<'_>) -> Result<(), String> {
    let length = |blob| tables.blobs.get(&blob).and_then(BlobRecord::length);
    let (mut totals, mut end) = (ExtentTotals::default(), 0);
    let (mut ranges, mut shares) = (BTreeMap::<_, u64>::new(), BTreeMap::<_, BlobShare>::new());
    for extent @ ExtentRecord { span, blob, from, commit } in tables.extents_of(record) {
        let is_placed = span.offset >= end && tables.extents.get(&(id.created, span.end())) == Some(&extent);
        if !is_placed || span.end() > record.size || commit < id.created || length(blob) < Some(from + span.length) {
            return Err(format!("{id:?} has {extent:?} after byte {end}, in a blob of {:?} bytes", length(blob)));
        }
        (totals.count, totals.data_bytes, end) = (totals.count + 1, totals.data_bytes + span.length, span.end());
        *ranges.entry((id.created, (end - 1) / RANGE_BYTES)).or_default() += 1;
        shares.entry((id.created, blob)).or_default().current += span.length;
    }
    totals.stored_bytes = shares.keys().filter_map(|(_, blob)| length(*blob)).sum();
    *totals.unused_bytes = record.totals().unused_bytes.map(|_| totals.stored_bytes.saturating_sub(totals.data_bytes));
    for (_, extent) in tables.displaced_of(record) {
        shares.entry((id.created, extent.blob)).or_default().displaced += extent.span.length;
    }
    let is_counted = ranges.iter().eq(tables.ranges.range((id.created, 0)..=(id.created, u64::MAX)))
        && shares.iter().eq(tables.shares.range((id.created, BlobNumber(0))..=(id.created, BlobNumber(u64::MAX))));
    if !is_counted || record.layout != VersionLayout::Extents(totals) {
        return Err(format!("{id:?} is {record:?}, and its extents add up to {totals:?}, {ranges:?} and {shares:?}"));
    }
    Ok(())
}

/// Checks that a version is a recorded user of a blob. If it has a name or is kept, the blob has its redundancy or more.
fn check_use(tables: &StateTables, version: StoredVersion<'_>, number: BlobNumber) -> Result<(), String> {
    let (id, blob) = (version.id, tables.blobs.get(&number));
    let is_user = |blob: &&BlobRecord| matches!(blob.state, BlobState::Stored { first_user, .. } if first_user == Some(id) || tables.uses.contains(&(number, id)));
    let blob = blob.filter(is_user).ok_or_else(|| format!("{id:?} uses blob {number}, and is not one of its users"))?;
    if (version.has_name || version.is_kept) && blob.copies() < version.redundancy.copies() {
        return Err(format!(
            "{id:?} asks for {:?}, and its blob {number} has {:?}",
            version.redundancy, blob.redundancy
        ));
    }
    Ok(())
}

/// Checks that each displaced extent has a change, and each change an item of the trash, with which they will be removed.
fn check_changes(tables: &StateTables) -> Result<(), String> {
    let items = tables.trash.iter().filter(|(_, record)| matches!(record.item, TrashItem::Change(_)));
    let expected: BTreeMap<_, _> = tables.changes.iter().map(|(id, it)| (it.trash, TrashItem::Change(*id))).collect();
    if expected.len() != tables.changes.len() || !items.map(|(key, record)| (*key, record.item)).eq(expected) {
        return Err("the changes of versions differ from their items in the trash".to_owned());
    }
    let changes: BTreeMap<_, _> = tables.changes.iter().map(|(id, change)| (id.commit.0, change)).collect();
    for (key @ &(version, range, commit, _), extent) in &tables.displaced {
        let is_listed = changes.get(&commit).is_some_and(|it| it.version == version && it.ranges.contains(&range));
        if !is_listed || range != extent.displaced_in() {
            return Err(format!("{extent:?} is displaced as {key:?}, and no change will remove it"));
        }
    }
    Ok(())
}

/// Checks that each blob has exactly the chunks that its record specifies, and that a stored one has a user. Returns the number of
/// blobs.
pub fn check_blobs(tables: &StateTables) -> Result<u64, String> {
    for (blob, record) in &tables.blobs {
        match &record.state {
            BlobState::Stored { first_user: None, .. }
                if tables.users(*blob).next().is_none() && !tables.is_in_snapshot(*blob) =>
            {
                return Err(format!("blob {blob} is stored, and has no user"));
            }
            BlobState::Stored { length, .. } => check_stored(tables, *blob, record.chunk_size, *length)?,
            BlobState::Open(open) => check_open(tables, *blob, open)?,
            BlobState::Freed { .. } if tables.is_in_snapshot(*blob) => {
                return Err(format!("blob {blob} is freed, and a snapshot has it"));
            }
            BlobState::Abandoned | BlobState::Freed { .. } => {}
        }
    }
    Ok(tables.blobs.len() as u64)
}

/// Returns the chunks of a blob that have a checksum, and the number of its chunk groups. Fails if a group is missing
/// between others.
fn chunks_of(tables: &StateTables, blob: BlobNumber) -> Result<(BTreeSet<ChunkIndex>, u32), String> {
    let (mut chunks, mut next) = (BTreeSet::new(), 0);
    for ((_, index), group) in tables.groups.range((blob, GroupIndex(0))..=(blob, GroupIndex(u32::MAX))) {
        let other = tables.groups.get(&(blob, if index.is_parity() { index.data() } else { index.parity() }));
        if group.coding.is_some() != other.is_some_and(|other| other.coding == group.coding) {
            return Err(format!("group {index} of blob {blob} and its parity or data differ in their coding"));
        } else if index.is_parity() && group.coding.is_some() {
            continue;
        } else if index.0 != next {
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
