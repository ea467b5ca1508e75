//! Replaces a mirror target's checkpoint, and keeps the old one while it is read. See
//! docs/internals/mirrors.md.
//!
//! The leader records reads in the log, at most a few per minute and checkpoint. So all members
//! decide alike, and an election forgets no reader.

use super::{catalog, deletion};
use crate::record::PastKey;
use crate::state::{PAST_BY, ROOTS, SNAPSHOT_NAMES, SNAPSHOTS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{
    CHECKPOINT_IDLE_MS, CHECKPOINT_READ_INTERVAL_MS, REPLACED_CHECKPOINT_KEPT_MS_MAX,
    REPLACED_CHECKPOINTS_MAX,
};
use dfs_core::model::{
    CheckpointReads, LATEST_SNAPSHOT, MIRROR_PREFIX, MirrorGoal, SnapshotAuthor, SnapshotInfo,
    SnapshotRefusal, TargetRole,
};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const IDLE_MAX: Duration = Duration::from_millis(CHECKPOINT_IDLE_MS);
const KEPT_MAX: Duration = Duration::from_millis(REPLACED_CHECKPOINT_KEPT_MS_MAX);
const READ_INTERVAL: Duration = Duration::from_millis(CHECKPOINT_READ_INTERVAL_MS);

/// Records that a client reads a current or replaced checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordCheckpointRead {
    /// The number of the snapshot.
    pub number: CommitNumber,
}

impl RecordCheckpointRead {
    /// Returns true if the leader should write this command after `user` has read the snapshot.
    ///
    /// # Errors
    /// [`SnapshotRefusal::NoSuchSnapshot`], or the state cannot be read.
    pub fn is_due(
        self,
        view: &dyn StateReader,
        user: &str,
        now: ClusterTime,
    ) -> Result<bool, MetadataError> {
        let info = SNAPSHOTS.get(view, self.number)?.ok_or(SnapshotRefusal::NoSuchSnapshot)?;

        // The mirror itself reads the checkpoint in every round.
        let is_reader = matches!(&info.author, SnapshotAuthor::Mirror(mirror) if mirror != user);
        let is_checkpoint = info.name == LATEST_SNAPSHOT || info.is_replaced_checkpoint();
        if !is_reader || !is_checkpoint {
            return Ok(false);
        }

        let is_recorded = info.reads.is_some_and(|reads| {
            now.since(reads.read_at) < READ_INTERVAL && !predates_replacement(reads)
        });
        Ok(!is_recorded)
    }
}

/// Executes [`RecordCheckpointRead`].
pub fn record_read(
    tx: &mut Transaction<'_>,
    &RecordCheckpointRead { number }: &RecordCheckpointRead,
) -> Result<(), MetadataError> {
    let mut info = tx.get(SNAPSHOTS, number)?.ok_or(SnapshotRefusal::NoSuchSnapshot)?;
    let replaced_at = info.reads.and_then(|reads| reads.replaced_at);

    info.reads = Some(CheckpointReads { read_at: tx.counters.time, replaced_at });
    tx.put(SNAPSHOTS, number, &info);
    Ok(())
}

/// Makes [`LATEST_SNAPSHOT`] equal the target's tree at the end of a round. Returns its number.
pub fn advance(
    tx: &mut Transaction<'_>,
    root: InodeId,
    target: &TargetRole,
    goal: &MirrorGoal,
) -> Result<CommitNumber, MetadataError> {
    let old_snapshot = target
        .checkpoint
        .map(|checkpoint| SNAPSHOTS.referred(&tx.state, checkpoint.number))
        .transpose()?;
    let author = SnapshotAuthor::Mirror(target.user.clone());

    let snapshot = match old_snapshot {
        // After a failback, the snapshot's author is still the previous mirror.
        Some(snapshot) if can_reuse(tx, &snapshot)? => SnapshotInfo { author, ..snapshot },
        old_snapshot => {
            if let Some(snapshot) = old_snapshot {
                replace(tx, snapshot)?;
            }
            let mut record = ROOTS.referred(&tx.state, root)?;
            catalog::take(tx, root, &mut record, LATEST_SNAPSHOT.to_owned(), author)?
        }
    };

    // The checkpoint gets the id and the time of the source snapshot that it mirrors.
    let number = snapshot.number;
    let taken_at = tx.counters.time;
    tx.put(SNAPSHOTS, number, &SnapshotInfo { id: goal.id, time: goal.time, taken_at, ..snapshot });
    Ok(number)
}

/// Returns true if a checkpoint still equals the tree, and can serve the next round too.
fn can_reuse(tx: &Transaction<'_>, snapshot: &SnapshotInfo) -> Result<bool, StateError> {
    let &SnapshotInfo { root, number, is_held, .. } = snapshot;
    // A held snapshot keeps its id and time.
    if is_held {
        return Ok(false);
    }

    // Saved rows also show the changes that `unchanged_since` ignores, such as an object's digests
    // or a directory's first grant.
    let first_key_of = |number| (root, number, PastKey::Entry(InodeId(0), NameBytes::default()));
    let saved_rows =
        PAST_BY.range(first_key_of(number)..first_key_of(CommitNumber::NOW)).keys(&tx.state, 1)?;
    Ok(saved_rows.is_empty() && number >= ROOTS.referred(&tx.state, root)?.unchanged_since)
}

/// Frees the name [`LATEST_SNAPSHOT`]. Its snapshot is deleted, unless it is held or read.
fn replace(tx: &mut Transaction<'_>, mut snapshot: SnapshotInfo) -> Result<(), MetadataError> {
    let now = tx.counters.time;
    if snapshot.is_held {
        return Ok(catalog::retire(tx, snapshot.number)?);
    }
    let Some(reads) = snapshot.reads.filter(|reads| !has_expired(*reads, now)) else {
        return delete(tx, &snapshot);
    };

    // At the limit, prefer a checkpoint whose readers finished before it was replaced. Otherwise a
    // program that polls `latest` would push out a long reader.
    let others = replaced(&tx.state, snapshot.root)?;
    let priority = |info: &&SnapshotInfo| {
        info.reads.map(|reads| (!predates_replacement(reads), reads.read_at))
    };
    if others.len() >= REPLACED_CHECKPOINTS_MAX
        && let Some(victim) = others.iter().min_by_key(priority)
    {
        delete(tx, victim)?;
    }

    // Count a deletion, so that a comparison with `latest` cannot continue in the new checkpoint.
    let mut record = ROOTS.referred(&tx.state, snapshot.root)?;
    record.deletions += 1;
    tx.put(ROOTS, snapshot.root, &record);

    snapshot.reads = Some(CheckpointReads { replaced_at: Some(now), ..reads });
    tx.put(SNAPSHOTS, snapshot.number, &snapshot);
    Ok(catalog::retire(tx, snapshot.number)?)
}

/// Deletes a snapshot, and starts to clean up its saved rows.
fn delete(tx: &mut Transaction<'_>, snapshot: &SnapshotInfo) -> Result<(), MetadataError> {
    catalog::delete(tx, snapshot)?;
    deletion::advance_one(tx, snapshot.root, snapshot.number)
}

/// Returns a directory's replaced checkpoints that are idle, or have reached their maximum age.
pub fn expired(
    view: &dyn StateReader,
    root: InodeId,
    now: ClusterTime,
) -> Result<Vec<SnapshotInfo>, StateError> {
    let mut snapshots = replaced(view, root)?;
    snapshots.retain(|info| info.reads.is_some_and(|reads| has_expired(reads, now)));
    Ok(snapshots)
}

/// Returns the snapshots that a directory keeps only for their readers.
fn replaced(view: &dyn StateReader, root: InodeId) -> Result<Vec<SnapshotInfo>, StateError> {
    // A tilde sorts after every character that a name can have.
    let names = (root, MIRROR_PREFIX.to_owned())..(root, format!("{MIRROR_PREFIX}~"));
    let mut rows = SNAPSHOT_NAMES.range(names).scan();

    let mut snapshots = Vec::new();
    while let Some((_, number)) = rows.next(view)? {
        let info = SNAPSHOTS.referred(view, number)?;
        if info.is_replaced_checkpoint() {
            snapshots.push(info);
        }
    }
    Ok(snapshots)
}

fn has_expired(reads: CheckpointReads, now: ClusterTime) -> bool {
    // Reads within one interval after the recorded one are not in the log.
    let is_idle = now.since(reads.read_at) >= READ_INTERVAL + IDLE_MAX;
    is_idle || reads.replaced_at.is_some_and(|time| now.since(time) >= KEPT_MAX)
}

/// Returns true if the checkpoint was replaced after its last recorded read.
fn predates_replacement(reads: CheckpointReads) -> bool {
    reads.replaced_at.is_some_and(|time| reads.read_at <= time)
}
