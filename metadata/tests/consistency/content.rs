//! Checks that versions, their extents, their blobs and the blobs' chunks agree with each other.

use super::forbid;
use super::tables::{StateTables, StoredVersion};
use dfs_core::limit::RANGE_BYTES;
use dfs_core::types::id::{BlobNumber, ChunkIndex, GroupIndex};
use dfs_core::types::unit::ChunkSize;
use dfs_metadata::inspect::{
    BlobRecord, BlobShare, BlobState, ExtentRecord, ExtentTotals, FreedBlob, OpenBlob, TrashItem,
    VersionLayout,
};
use std::collections::{BTreeMap, BTreeSet};

/// Checks each version, and that every extent row and blob use belongs to a version.
///
/// Returns the number of versions.
pub fn check_versions(tables: &StateTables) -> Result<u64, String> {
    let mut versions = 0;
    let mut uses = 0;
    let mut extent_versions = BTreeSet::new();
    // A version is either one whole blob or a list of extents. For the latter, `shares` lists the
    // blobs in use.
    for version in tables.versions() {
        let created = version.id.created;
        if let VersionLayout::Whole(blob) = version.record.layout {
            let sizes = tables
                .blobs
                .get(&blob)
                .and_then(|record| Some((record.length()?, record.chunk_size)));
            if sizes != Some((version.record.size, version.record.chunk_size)) {
                return Err(format!(
                    "{:?} is {:?}, and its blob has other sizes",
                    version.id, version.record
                ));
            }
            check_use(tables, version, blob)?;
            uses += 1;
        } else {
            // An expired (partial) version may already have lost some of its extents.
            if !version.is_partial {
                check_extents(tables, version)?;
            }
            for ((_, blob), _) in
                tables.shares.range((created, BlobNumber(0))..=(created, BlobNumber(u64::MAX)))
            {
                check_use(tables, version, *blob)?;
                uses += 1;
            }
            extent_versions.insert(created);
        }
        versions += 1;
    }

    // An extent map has the rows of a version that no file has.
    extent_versions.extend(tables.open_maps().chain(tables.dropped_maps.iter().copied()));

    // The keys of these tables begin with the commit that created the row's version.
    let owners = tables.extents.keys().chain(tables.ranges.keys()).map(|key| key.0);
    let mut owners = owners
        .chain(tables.shares.keys().map(|key| key.0))
        .chain(tables.displaced.keys().map(|key| key.0));
    if let Some(created) = owners.find(|created| !extent_versions.contains(created)) {
        return Err(format!(
            "there are rows of version {created}, which is gone or is a whole blob"
        ));
    }

    // A blob's record names the first version that uses it, and the `uses` table has the others.
    let has_first_user =
        |blob: &&BlobRecord| matches!(blob.state, BlobState::Stored { first_user: Some(_), .. });
    let recorded_uses = tables.blobs.values().filter(has_first_user).count() + tables.uses.len();
    if uses != recorded_uses {
        return Err(format!("versions have {uses} uses of blobs, but {recorded_uses} are stored"));
    }

    check_changes(tables)?;
    Ok(versions)
}

/// Checks a version's extents, and the sums that are stored about them.
///
/// The extents must not overlap, and each must lie within the file and within a stored blob.
fn check_extents(tables: &StateTables, version: StoredVersion<'_>) -> Result<(), String> {
    let StoredVersion { id, record, .. } = version;
    let blob_length = |blob| tables.blobs.get(&blob).and_then(BlobRecord::length);

    // Recompute the sums: the totals, the extent count per range of the file, and the bytes used of
    // each blob (`shares`).
    let mut totals = ExtentTotals { merges: record.totals().merges, ..ExtentTotals::default() };
    let mut end = 0;
    let mut ranges = BTreeMap::<_, u64>::new();
    let mut shares = BTreeMap::<_, BlobShare>::new();
    for extent @ ExtentRecord { span, blob, from, commit } in tables.extents_of(record) {
        let is_in_order =
            span.offset >= end && tables.extents.get(&(id.created, span.end())) == Some(&extent);
        let is_in_bounds =
            span.end() <= record.size && blob_length(blob) >= Some(from + span.length);
        if !is_in_order || !is_in_bounds || commit < id.created {
            return Err(format!(
                "{id:?} has {extent:?} after byte {end}, in a blob of {:?} bytes",
                blob_length(blob)
            ));
        }

        end = span.end();
        totals.count += 1;
        totals.data_bytes += span.length;
        *ranges.entry((id.created, (end - 1) / RANGE_BYTES)).or_default() += 1;
        shares.entry((id.created, blob)).or_default().current += span.length;
    }

    totals.stored_bytes = shares.keys().filter_map(|(_, blob)| blob_length(*blob)).sum();
    // Extents that recent edits overwrote (displaced) still count towards their blob's share.
    for (_, extent) in tables.displaced_of(record) {
        shares.entry((id.created, extent.blob)).or_default().displaced += extent.span.length;
    }

    let sums_match =
        ranges.iter().eq(tables.ranges.range((id.created, 0)..=(id.created, u64::MAX)))
            && shares.iter().eq(tables
                .shares
                .range((id.created, BlobNumber(0))..=(id.created, BlobNumber(u64::MAX))));
    if !sums_match || record.layout != VersionLayout::Extents(totals) {
        return Err(format!(
            "{id:?} is {record:?}, and its extents add up to {totals:?}, {ranges:?} and {shares:?}"
        ));
    }
    Ok(())
}

/// Checks that a version is a recorded user of a blob.
///
/// The blob must also have at least the version's redundancy unless a newer version has
/// replaced it.
fn check_use(
    tables: &StateTables,
    version: StoredVersion<'_>,
    number: BlobNumber,
) -> Result<(), String> {
    let id = version.id;
    let blob = tables.blobs.get(&number);
    let is_user = |blob: &&BlobRecord| match blob.state {
        BlobState::Stored { first_user, .. } => {
            first_user == Some(id) || tables.uses.contains(&(number, id))
        }
        _ => false,
    };
    let blob = blob
        .filter(is_user)
        .ok_or_else(|| format!("{id:?} uses blob {number}, and is not one of its users"))?;

    if !version.is_old && blob.copies() < version.redundancy.copies() {
        return Err(format!(
            "{id:?} asks for {:?}, and its blob {number} has {:?}",
            version.redundancy, blob.redundancy
        ));
    }

    Ok(())
}

/// Checks that each overwritten extent belongs to an edit, and each edit to a trash item.
///
/// The tables call them *displaced* extents and *changes*. Without a trash item, they would never
/// be removed.
fn check_changes(tables: &StateTables) -> Result<(), String> {
    let items =
        tables.trash.iter().filter(|(_, record)| matches!(record.item, TrashItem::Change(_)));
    let expected_items: BTreeMap<_, _> =
        tables.changes.iter().map(|(id, change)| (change.trash, TrashItem::Change(*id))).collect();
    if expected_items.len() != tables.changes.len()
        || !items.map(|(key, record)| (*key, record.item)).eq(expected_items)
    {
        return Err("the changes of versions differ from their items in the trash".to_owned());
    }

    // The edit that overwrote an extent must list the extent's version and its range of the file.
    let changes: BTreeMap<_, _> =
        tables.changes.iter().map(|(id, change)| (id.commit.0, change)).collect();
    for (key @ &(version, range, commit, offset), extent) in &tables.displaced {
        let is_listed = changes
            .get(&commit)
            .is_some_and(|change| change.version == version && change.ranges.contains(&range));
        let matches_key = (range, offset) == (extent.displaced_in(), extent.span.offset);
        if !is_listed || !matches_key || extent.commit > commit {
            return Err(format!(
                "{extent:?} is displaced as {key:?}, and no change will remove it"
            ));
        }
    }
    Ok(())
}

/// Checks that each blob's chunks match its record, and that each stored blob is in use.
///
/// Returns the number of blobs.
pub fn check_blobs(tables: &StateTables) -> Result<u64, String> {
    for (blob, record) in &tables.blobs {
        match &record.state {
            BlobState::Stored { first_user: None, .. }
                if tables.users(*blob).next().is_none() && !tables.is_in_snapshot(*blob) =>
            {
                return Err(format!("blob {blob} is stored, and has no user"));
            }
            BlobState::Stored { length, .. } => {
                check_stored(tables, *blob, record.chunk_size, *length)?
            }
            BlobState::Open(open) => check_open_upload(tables, *blob, open)?,
            BlobState::Freed { .. } if tables.is_in_snapshot(*blob) => {
                return Err(format!("blob {blob} is freed, and a snapshot has it"));
            }
            BlobState::Abandoned => check_group_count(tables, *blob, tables.abandoned.get(blob))?,
            BlobState::Freed { position } => {
                check_group_count(tables, *blob, tables.freed.get(position))?
            }
        }
    }

    let orphan = tables.groups.keys().find(|(blob, _)| !tables.blobs.contains_key(blob));
    forbid("a group belongs to no blob", orphan)?;

    Ok(tables.blobs.len() as u64)
}

/// A summary of a blob's data groups.
struct BlobChunks {
    /// The chunks that have a checksum.
    chunks: BTreeSet<ChunkIndex>,
    /// Number of data groups.
    groups: u32,
}

/// Collects a blob's data chunks.
///
/// Fails if a group is missing, or if a data group and its parity group differ in their erasure
/// coding state.
fn chunks_of(tables: &StateTables, blob: BlobNumber) -> Result<BlobChunks, String> {
    let mut chunks = BTreeSet::new();
    let mut next_group = 0;
    for ((_, index), group) in
        tables.groups.range((blob, GroupIndex(0))..=(blob, GroupIndex(u32::MAX)))
    {
        // With erasure coding, a data group and its parity group must have the same coding state.
        let partner_index = if index.is_parity() { index.data() } else { index.parity() };
        let partner = tables.groups.get(&(blob, partner_index));
        if group.coding.is_some() != partner.is_some_and(|partner| partner.coding == group.coding) {
            return Err(format!(
                "group {index} of blob {blob} and its parity or data differ in their coding"
            ));
        }
        if index.is_parity() && group.coding.is_some() {
            continue;
        }

        if index.0 != next_group {
            return Err(format!("blob {blob} has a group {index}, but no group {next_group}"));
        }
        next_group += 1;
        chunks.extend(group.known().slots().map(|slot| index.chunk(slot)));
    }

    Ok(BlobChunks { chunks, groups: next_group })
}

/// Checks that an abandoned or freed blob has exactly the groups that its `row` counts.
fn check_group_count(
    tables: &StateTables,
    blob: BlobNumber,
    row: Option<&FreedBlob>,
) -> Result<(), String> {
    let BlobChunks { groups, .. } = chunks_of(tables, blob)?;
    if row.map(|row| row.groups) != Some(groups) {
        return Err(format!("blob {blob} has {groups} groups, and is listed as {row:?}"));
    }
    Ok(())
}

/// Checks that a stored blob has exactly the chunks and groups that its size needs.
fn check_stored(
    tables: &StateTables,
    blob: BlobNumber,
    chunk_size: ChunkSize,
    size: u64,
) -> Result<(), String> {
    let BlobChunks { chunks, groups } = chunks_of(tables, blob)?;
    let expected_chunks = chunk_size.chunk_count(size);
    let last_chunk = chunks.last().map(|last_chunk| u64::from(last_chunk.0));
    let expected_groups = chunks.last().map_or(0, |last_chunk| last_chunk.group().0 + 1);

    if chunks.len() as u64 != expected_chunks
        || last_chunk != expected_chunks.checked_sub(1)
        || groups != expected_groups
    {
        let count = chunks.len();
        return Err(format!(
            "blob {blob} needs {expected_chunks} chunks for {size} bytes, and has {count} in \
             {groups} groups"
        ));
    }
    Ok(())
}

/// Checks that an open upload's record agrees with the chunks reported so far.
fn check_open_upload(
    tables: &StateTables,
    blob: BlobNumber,
    open: &OpenBlob,
) -> Result<(), String> {
    let BlobChunks { chunks, groups } = chunks_of(tables, blob)?;
    // `open.short` is the chunk that is smaller than the chunk size, if one was reported.
    let matches_record = chunks.len() as u64 == open.reported
        && chunks.last() == open.highest.as_ref()
        && groups == open.groups
        && open.short.is_none_or(|short| chunks.contains(&short.index));

    if !matches_record {
        let count = chunks.len();
        return Err(format!(
            "upload {blob} has {count} chunks in {groups} groups, but its record is {open:?}"
        ));
    }
    Ok(())
}
