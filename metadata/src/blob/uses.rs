//! Records which versions use a blob. These versions are the blob's *users*.
//!
//! A blob has at least the redundancy of each user. It is freed with its last user, unless a row
//! saved for a snapshot (a past row) still refers to it.
//!
//! Most blobs only ever have one user. So the blob's record stores one user inline, and only
//! further users need their own rows.

use super::freed;
use crate::record::{BlobRecord, BlobState, FreedBlob, VersionId};
use crate::state::{BLOBS, GROUPS, PAST_BYTES, PAST_USES, Transaction, USES};
use crate::table::{KeyRange, MetadataError, RowScan, StateError, StateReader};
use dfs_core::limit::REPLICATED_GROUPS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::erasure::{Coding, CodingStage, LIKE_COPIES};
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::{BlobNumber, CommitNumber, GroupIndex, InodeId};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The key of a row in `USES`.
type UseKey = (BlobNumber, Reverse<InodeId>, Reverse<CommitNumber>);

/// Iterates over the versions that use a blob.
pub struct BlobUsers {
    /// The version that is stored inline in the blob's record, until it has been returned.
    first: Option<VersionId>,
    others: RowScan<UseKey, ()>,
}

impl BlobUsers {
    /// Starts a scan of all versions that use the blob.
    pub fn of(number: BlobNumber, record: &BlobRecord) -> BlobUsers {
        BlobUsers::among(number, record, InodeId(0)..=InodeId(u64::MAX))
    }

    /// Starts a scan of the versions that use the blob and belong to one of `inodes`.
    pub fn among(
        number: BlobNumber,
        record: &BlobRecord,
        inodes: RangeInclusive<InodeId>,
    ) -> BlobUsers {
        // One version is stored inline in the blob's record. The others are in `USES`, highest id
        // first.
        let first =
            if let BlobState::Stored { first_user, .. } = record.state { first_user } else { None };
        let others = rows_among(number, &inodes).scan();
        BlobUsers { first: first.filter(|user| inodes.contains(&user.inode)), others }
    }

    /// Returns the next version, or `None` at the end.
    pub fn next(&mut self, view: &dyn StateReader) -> Result<Option<VersionId>, StateError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        Ok(self.others.next(view)?.map(|(row, ())| user_of(row)))
    }
}

/// Returns the key in `USES` which records that the file version `user` uses `blob`.
fn key(blob: BlobNumber, user: VersionId) -> UseKey {
    (blob, Reverse(user.inode), Reverse(user.created))
}

fn user_of((_, Reverse(inode), Reverse(created)): UseKey) -> VersionId {
    VersionId { inode, created }
}

/// Selects the rows in `USES` of the versions that use `blob` and belong to one of `inodes`.
fn rows_among(blob: BlobNumber, inodes: &RangeInclusive<InodeId>) -> KeyRange<UseKey, ()> {
    let newest = VersionId { inode: *inodes.end(), created: CommitNumber(u64::MAX) };
    let oldest = VersionId { inode: *inodes.start(), created: CommitNumber(0) };
    USES.range(key(blob, newest)..=key(blob, oldest))
}

/// Records that the version `user` uses these blobs, and raises each to at least `redundancy`.
pub fn add(
    tx: &mut Transaction<'_>,
    blobs: BTreeSet<BlobNumber>,
    user: VersionId,
    redundancy: Redundancy,
) -> Result<(), MetadataError> {
    let mut group_budget = REPLICATED_GROUPS_MAX;

    for number in blobs {
        tx.changed_blobs.insert(number);
        let mut record = BLOBS.referred(&tx.state, number)?;

        // If only snapshots have kept the blob so far, stop counting its bytes for them.
        if tx.counters.snapshot_roots > 0
            && BlobUsers::of(number, &record).next(&tx.state)?.is_none()
        {
            let length = record.length().unwrap_or(0);
            let roots = snapshot_roots_using(&tx.state, number)?;
            if !roots.is_empty() {
                tx.counters.snapshot_bytes -= length;
            }
            for root in roots {
                count_snapshot_bytes(tx, root, -length.cast_signed())?;
            }
        }

        // The first version is stored inline in the blob's record. Further ones get rows of their
        // own.
        let BlobState::Stored { first_user, .. } = &mut record.state else {
            return Err(BLOBS.damaged(number).into());
        };
        if first_user.is_none() {
            *first_user = Some(user);
            tx.put(BLOBS, number, &record);
        } else {
            tx.put(USES, key(number, user), &());
        }

        if record.redundancy < redundancy {
            set_redundancy(tx, number, record, redundancy, &mut group_budget)?;
        }
    }

    Ok(())
}

/// Records that a version no longer uses a blob, and frees the blob if nothing else needs it.
pub fn remove(
    tx: &mut Transaction<'_>,
    number: BlobNumber,
    user: VersionId,
) -> Result<(), MetadataError> {
    tx.changed_blobs.insert(number);
    let mut record = BLOBS.referred(&tx.state, number)?;
    let BlobState::Stored { length, ref mut first_user } = record.state else {
        return Err(BLOBS.damaged(number).into());
    };

    // The version is either stored inline in the blob's record, or has its own row.
    if *first_user == Some(user) {
        // Move another user into the record, so that later removals need no scan to find one.
        let rows = rows_among(number, &(InodeId(0)..=InodeId(u64::MAX)));
        let next_row = rows.next_key(&tx.state, key(number, user))?;
        if let Some(row) = next_row {
            tx.delete(USES, row);
        }
        *first_user = next_row.map(user_of);
        tx.put(BLOBS, number, &record);
    } else {
        tx.delete(USES, key(number, user));
    }

    // If no file version uses the blob any more, free it. If snapshots still need it, charge its
    // bytes to them instead.
    if BlobUsers::of(number, &record).next(&tx.state)?.is_none() {
        let roots = if tx.counters.snapshot_roots > 0 {
            snapshot_roots_using(&tx.state, number)?
        } else {
            Vec::new()
        };
        if roots.is_empty() {
            freed::free(
                tx,
                FreedBlob { blob: record.id(number), groups: record.groups(), bytes: length },
            )?;
        } else {
            tx.counters.snapshot_bytes += length;
        }
        for root in roots {
            count_snapshot_bytes(tx, root, length.cast_signed())?;
        }
    }

    Ok(())
}

/// Removes a snapshot's reference to a blob, and frees the blob if that was the last one.
///
/// The reference is from the file `owner`, in the snapshot `snapshot` of the directory `root`.
pub fn remove_past(
    tx: &mut Transaction<'_>,
    number: BlobNumber,
    root: InodeId,
    owner: InodeId,
    snapshot: CommitNumber,
) -> Result<(), StateError> {
    tx.changed_blobs.insert(number);
    tx.delete(PAST_USES, (number, root, owner, snapshot));
    let record = BLOBS.referred(&tx.state, number)?;
    if BlobUsers::of(number, &record).next(&tx.state)?.is_some() {
        return Ok(());
    }

    // Only snapshots kept the blob. Stop charging `root` if none of its snapshots needs it any
    // more.
    let roots = snapshot_roots_using(&tx.state, number)?;
    let bytes = record.length().ok_or_else(|| BLOBS.damaged(number))?;
    if !roots.contains(&root) {
        count_snapshot_bytes(tx, root, -bytes.cast_signed())?;
    }

    if roots.is_empty() {
        tx.counters.snapshot_bytes -= bytes;
        freed::free(tx, FreedBlob { blob: record.id(number), groups: record.groups(), bytes })
    } else {
        Ok(())
    }
}

/// Returns the key range of the snapshots' references to a blob, starting at `first_root`.
pub fn past_uses(
    number: BlobNumber,
    first_root: InodeId,
) -> KeyRange<(BlobNumber, InodeId, InodeId, CommitNumber), ()> {
    let key = |blob, root| (blob, root, InodeId(0), CommitNumber(0));
    PAST_USES.range(key(number, first_root)..key(number, InodeId(u64::MAX)))
}

/// Returns the directories whose snapshots refer to a blob.
fn snapshot_roots_using(
    view: &dyn StateReader,
    number: BlobNumber,
) -> Result<Vec<InodeId>, StateError> {
    let mut roots = Vec::new();
    let mut next_root = InodeId(0);
    // Read one key per directory, then seek past that directory's other keys.
    while let Some((_, root, ..)) = past_uses(number, next_root).keys(view, 1)?.pop() {
        roots.push(root);
        next_root = InodeId(root.0 + 1);
    }
    Ok(roots)
}

/// Adjusts the number of bytes that are stored only for snapshots, as counted for `root`.
fn count_snapshot_bytes(
    tx: &mut Transaction<'_>,
    root: InodeId,
    difference: i64,
) -> Result<(), StateError> {
    let old_bytes = PAST_BYTES.get(&tx.state, root)?.unwrap_or(0);
    let new_bytes =
        old_bytes.checked_add_signed(difference).ok_or_else(|| PAST_BYTES.damaged(root))?;

    match new_bytes {
        0 => tx.delete(PAST_BYTES, root),
        bytes => tx.put(PAST_BYTES, root, &bytes),
    }
    Ok(())
}

/// Changes the redundancy of a stored blob. Repair then adds or deletes replicas.
///
/// `group_budget` is the number of groups that this log entry may still change.
pub fn set_redundancy(
    tx: &mut Transaction<'_>,
    number: BlobNumber,
    record: BlobRecord,
    redundancy: Redundancy,
    group_budget: &mut u64,
) -> Result<(), MetadataError> {
    *group_budget = group_budget.checked_sub(record.groups().into()).ok_or(Refusal::TooLarge)?;
    let old_replication = record.copies();
    let new_replication = redundancy.copies();

    for index in (0..record.groups()).map(GroupIndex) {
        let mut group = GROUPS.referred(&tx.state, (number, index))?;
        // Have the remaining replicas verified again before repair deletes the surplus. Their last
        // check may be weeks old.
        let has_changed = new_replication < old_replication && group.mark_all_unverified();
        tx.index_group((number, index), Some(&group), old_replication, new_replication)?;
        if has_changed {
            tx.put(GROUPS, (number, index), &group);
        }

        // Convert an erasure-coded group back to replicas if coding does not suit the new
        // redundancy.
        if let Some(coding) = group.coding
            && !(2..=LIKE_COPIES).contains(&new_replication)
        {
            tx.set_coding(
                (number, index),
                Coding { stage: CodingStage::Leaving, ..coding },
                new_replication,
            )?;
        }
    }

    tx.changed_blobs.insert(number);
    tx.put(BLOBS, number, &BlobRecord { redundancy, ..record });
    Ok(())
}
