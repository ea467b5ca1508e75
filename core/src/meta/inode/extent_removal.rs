//! Removes the rows of versions and changes that have expired, and frees the blobs that nothing else uses.
//!
//! A file can have any number of extents. So each function removes at most `room` rows, reduces `room` by their number, and returns
//! false if a later log entry has to call it again.

use super::need;
use super::past::VersionWriter;
use crate::format::Behaviour;
use crate::id::{BlobNumber, CommitNumber};
use crate::limit::REPLICATED_GROUPS_MAX;
use crate::meta::blob::uses;
use crate::meta::cluster::allotment;
use crate::meta::record::{BlobShare, ChangeId, Resource, VersionId, VersionLayout, VersionRecord};
use crate::meta::state::{CHANGES, DISPLACED, EXTENTS, GIVEN_UP, RANGES, SHARES, Transaction, VERSION_PARTS};
use crate::meta::table::{Key, MetadataError, Record, StateError, Table};
use std::ops::RangeInclusive;

/// Removes the rows of a version. It must not be readable any more.
pub fn remove_version(
    tx: &mut Transaction<'_>,
    id: VersionId,
    version: &VersionRecord,
    room: &mut usize,
) -> Result<bool, MetadataError> {
    if tx.has(Behaviour::FollowsReferences) && GIVEN_UP.contains(&tx.state, id.created)? {
        tx.delete(GIVEN_UP, id.created);
    }
    // An edit clears the object's record, and leaves the rows of its parts.
    if version.commit != version.created || version.object.as_ref().is_some_and(|object| object.upload.is_some()) {
        take(tx, VERSION_PARTS, (id.created, 0)..=(id.created, u32::MAX), room)?;
        if *room == 0 {
            return Ok(false);
        }
    }
    match version.layout {
        VersionLayout::Whole(blob) => return release(tx, vec![blob], id, room).map(|()| true),
        VersionLayout::Extents(totals) if totals.count == 0 && version.commit == version.created => return Ok(true),
        VersionLayout::Extents(_) => {}
    }
    let (created, last) = (id.created, u64::MAX);
    take(tx, DISPLACED, (created, 0, CommitNumber(0), 0)..=(created, last, CommitNumber(last), last), room)?;
    let rows = VersionWriter::of(tx, id)?;
    for (_, end) in first_keys(tx, EXTENTS, (created, 0)..=(created, last), room)? {
        rows.set_extent(tx, end, None)?;
    }
    take(tx, RANGES, (created, 0)..=(created, last), room)?;
    let shares = first_keys(tx, SHARES, (created, BlobNumber(0))..=(created, BlobNumber(last)), room)?;
    shares.iter().try_for_each(|(_, blob)| rows.set_share(tx, *blob, None))?;
    release(tx, shares.into_iter().map(|(_, blob)| blob).collect(), id, room)?;
    Ok(*room > 0)
}

/// Removes the extents that a change has displaced, and then its record. They are gone already if its version is.
pub fn remove_change(tx: &mut Transaction<'_>, id: ChangeId, room: &mut usize) -> Result<bool, MetadataError> {
    let mut change = CHANGES.referred(&tx.state, id)?;
    let (created, commit) = (change.version, id.commit.0);
    while let Some(&range) = change.ranges.last() {
        let mut unused = Vec::new();
        for (_, extent) in take(tx, DISPLACED, (created, range, commit, 0)..=(created, range, commit, u64::MAX), room)?
        {
            let key = (created, extent.blob);
            let mut share = SHARES.referred(&tx.state, key)?;
            share.displaced = share.displaced.checked_sub(extent.span.length).ok_or_else(|| SHARES.damaged(key))?;
            // Write the share directly, without a past row: snapshots do not see its displaced part.
            if share == BlobShare::default() {
                tx.delete(SHARES, key);
                unused.push(extent.blob);
            } else {
                tx.put(SHARES, key, &share);
            }
        }
        release(tx, unused, VersionId { inode: id.inode, created }, room)?;
        if *room == 0 {
            tx.put(CHANGES, id, &change);
            return Ok(false);
        }
        change.ranges.pop();
    }
    allotment::add(tx, &change.user, Resource::DisplacedBytes, -change.unused_bytes.cast_signed())?;
    tx.delete(CHANGES, id);
    Ok(true)
}

/// Records that a version no longer uses these blobs. Each is freed, or gets the copies that its other users ask for. `room` is
/// reduced by the number of groups whose copies fall.
fn release(
    tx: &mut Transaction<'_>,
    blobs: Vec<BlobNumber>,
    user: VersionId,
    room: &mut usize,
) -> Result<(), MetadataError> {
    let mut groups = REPLICATED_GROUPS_MAX;
    for blob in blobs {
        uses::remove(tx, blob, user)?;
        if tx.has(Behaviour::FollowsReferences) {
            need::lower(tx, blob, &mut groups)?;
        }
    }
    *room = room.saturating_sub((REPLICATED_GROUPS_MAX - groups) as usize);
    Ok(())
}

/// Returns the first of these keys that have rows, for the caller to delete.
fn first_keys<K: Key, V: Record>(
    tx: &Transaction<'_>,
    table: Table<K, V>,
    keys: RangeInclusive<K>,
    room: &mut usize,
) -> Result<Vec<K>, StateError> {
    table.range(keys).keys(&tx.state, *room).inspect(|keys| *room -= keys.len())
}

/// Deletes the first rows with these keys, and returns them. None are left unless `room` is zero afterwards.
fn take<K: Key + Copy, V: Record>(
    tx: &mut Transaction<'_>,
    table: Table<K, V>,
    keys: RangeInclusive<K>,
    room: &mut usize,
) -> Result<Vec<(K, V)>, StateError> {
    let rows = table.range(keys).rows(&tx.state, *room)?;
    *room -= rows.len();
    rows.iter().for_each(|(key, _)| tx.delete(table, *key));
    Ok(rows)
}
