//! Records which versions use a blob. A blob has at least the redundancy of each user, and is freed with its last one, unless
//! past rows of snapshots keep it.
//!
//! Most blobs have one user for life. So the record of a blob has room for one, and only others need a row of their own.

use super::freed;
use crate::erasure::{Coding, CodingStage, LIKE_COPIES};
use crate::id::{BlobNumber, CommitNumber, GroupIndex, InodeId};
use crate::limit::REPLICATED_GROUPS_MAX;
use crate::meta::record::{BlobRecord, BlobState, FreedBlob, VersionId};
use crate::meta::state::{BLOBS, GROUPS, Transaction, USES};
use crate::meta::state::{PAST_BYTES, PAST_USES};
use crate::meta::table::KeyRange;
use crate::meta::table::{MetadataError, RowScan, StateError, StateReader};
use crate::quorum::Redundancy;
use crate::refusal::Refusal;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// Reads the users of a blob one after the other.
pub struct BlobUsers {
    first: Option<VersionId>,
    others: RowScan<(BlobNumber, Reverse<InodeId>, Reverse<CommitNumber>), ()>,
}

impl BlobUsers {
    /// Starts to read all users.
    pub fn of(number: BlobNumber, record: &BlobRecord) -> BlobUsers {
        BlobUsers::among(number, record, InodeId(0)..=InodeId(u64::MAX))
    }

    /// Starts to read the users that are versions of these inodes.
    pub fn among(number: BlobNumber, record: &BlobRecord, inodes: RangeInclusive<InodeId>) -> BlobUsers {
        let first = if let BlobState::Stored { first_user, .. } = record.state { first_user } else { None };
        let newest = VersionId { inode: *inodes.end(), created: CommitNumber(u64::MAX) };
        let oldest = VersionId { inode: *inodes.start(), created: CommitNumber(0) };
        let others = USES.range(key(number, newest)..=key(number, oldest)).scan();
        BlobUsers { first: first.filter(|user| inodes.contains(&user.inode)), others }
    }

    pub fn next(&mut self, view: &dyn StateReader) -> Result<Option<VersionId>, StateError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        Ok(self.others.next(view)?.map(|((_, Reverse(inode), Reverse(created)), ())| VersionId { inode, created }))
    }
}

fn key(blob: BlobNumber, user: VersionId) -> (BlobNumber, Reverse<InodeId>, Reverse<CommitNumber>) {
    (blob, Reverse(user.inode), Reverse(user.created))
}

/// Records that a version, which asks for the redundancy `wanted`, begins to use these blobs.
pub fn add(
    tx: &mut Transaction<'_>,
    blobs: BTreeSet<BlobNumber>,
    user: VersionId,
    wanted: Redundancy,
) -> Result<(), MetadataError> {
    let mut room = REPLICATED_GROUPS_MAX;
    for number in blobs {
        let mut record = BLOBS.referred(&tx.state, number)?;
        if *tx.counters.snapshot_roots > 0 && BlobUsers::of(number, &record).next(&tx.state)?.is_none() {
            let (length, roots) = (record.length().unwrap_or(0), keeping_roots(&tx.state, number)?);
            if !roots.is_empty() {
                *tx.counters.snapshot_bytes -= length;
            }
            roots.into_iter().try_for_each(|root| count_past_bytes(tx, root, -length.cast_signed()))?;
        }
        let BlobState::Stored { first_user, .. } = &mut record.state else {
            return Err(BLOBS.damaged(number).into());
        };
        if first_user.is_none() {
            *first_user = Some(user);
            tx.put(BLOBS, number, &record);
        } else {
            tx.put(USES, key(number, user), &());
        }
        if record.redundancy < wanted {
            set_redundancy(tx, (number, record), wanted, &mut room)?;
        }
    }
    Ok(())
}

/// Records that a version no longer uses a blob, and frees the blob if no other one does.
pub fn remove(tx: &mut Transaction<'_>, number: BlobNumber, user: VersionId) -> Result<(), MetadataError> {
    let mut record = BLOBS.referred(&tx.state, number)?;
    let BlobState::Stored { length, ref mut first_user } = record.state else {
        return Err(BLOBS.damaged(number).into());
    };
    if first_user.take_if(|first| *first == user).is_some() {
        tx.put(BLOBS, number, &record);
    } else {
        tx.delete(USES, key(number, user));
    }
    if BlobUsers::of(number, &record).next(&tx.state)?.is_none() {
        let roots = if *tx.counters.snapshot_roots > 0 { keeping_roots(&tx.state, number)? } else { Vec::new() };
        if roots.is_empty() {
            freed::free(tx, FreedBlob { blob: record.id(number), groups: record.groups(), bytes: length })?;
        } else {
            *tx.counters.snapshot_bytes += length;
        }
        roots.into_iter().try_for_each(|root| count_past_bytes(tx, root, length.cast_signed()))?;
    }
    Ok(())
}

/// Records that a past row no longer keeps a blob, and frees the blob if nothing else does.
pub fn remove_past(
    tx: &mut Transaction<'_>,
    key @ (number, root, ..): (BlobNumber, InodeId, InodeId, CommitNumber),
) -> Result<(), StateError> {
    tx.delete(PAST_USES, key);
    let record = BLOBS.referred(&tx.state, number)?;
    if BlobUsers::of(number, &record).next(&tx.state)?.is_some() {
        return Ok(());
    }
    let (roots, bytes) = (keeping_roots(&tx.state, number)?, record.length().ok_or_else(|| BLOBS.damaged(number))?);
    if !roots.contains(&root) {
        count_past_bytes(tx, root, -bytes.cast_signed())?;
    }
    if roots.is_empty() {
        *tx.counters.snapshot_bytes -= bytes;
        freed::free(tx, FreedBlob { blob: record.id(number), groups: record.groups(), bytes })
    } else {
        Ok(())
    }
}

/// Selects the past rows that keep a blob, from those of the root `first` on.
pub fn past_uses(number: BlobNumber, first: InodeId) -> KeyRange<(BlobNumber, InodeId, InodeId, CommitNumber), ()> {
    let key = |blob, root| (blob, root, InodeId(0), CommitNumber(0));
    PAST_USES.range(key(number, first)..key(number, InodeId(u64::MAX)))
}

/// Returns the roots whose past rows keep a blob.
fn keeping_roots(view: &dyn StateReader, number: BlobNumber) -> Result<Vec<InodeId>, StateError> {
    let (mut roots, mut next) = (Vec::new(), InodeId(0));
    while let Some((_, root, ..)) = past_uses(number, next).keys(view, 1)?.pop() {
        roots.push(root);
        next = InodeId(root.0 + 1);
    }
    Ok(roots)
}

fn count_past_bytes(tx: &mut Transaction<'_>, root: InodeId, difference: i64) -> Result<(), StateError> {
    match PAST_BYTES
        .get(&tx.state, root)?
        .unwrap_or(0)
        .checked_add_signed(difference)
        .ok_or_else(|| PAST_BYTES.damaged(root))?
    {
        0 => tx.delete(PAST_BYTES, root),
        bytes => tx.put(PAST_BYTES, root, &bytes),
    }
    Ok(())
}

/// Changes the redundancy of a stored blob. Repair then makes or deletes copies. `room` is the number of groups that this log
/// entry may still change.
pub fn set_redundancy(
    tx: &mut Transaction<'_>,
    (number, record): (BlobNumber, BlobRecord),
    redundancy: Redundancy,
    room: &mut u64,
) -> Result<(), MetadataError> {
    *room = room.checked_sub(record.groups().into()).ok_or(Refusal::TooLarge)?;
    let (before, after) = (record.copies(), redundancy.copies());
    for index in (0..record.groups()).map(GroupIndex) {
        let mut group = GROUPS.referred(&tx.state, (number, index))?;
        // The copies that stay are read again before others are deleted. Their last check may be weeks ago.
        let has_changed = after < before && group.doubt_all();
        tx.index_group((number, index), Some(&group), (before, after))?;
        if has_changed {
            tx.put(GROUPS, (number, index), &group);
        }
        if let Some(coding) = group.coding.filter(|_| !(2..=LIKE_COPIES).contains(&after)) {
            tx.set_coding((number, index), Coding { stage: CodingStage::Leaving, ..coding }, after)?;
        }
    }
    tx.put(BLOBS, number, &BlobRecord { redundancy, ..record });
    Ok(())
}
