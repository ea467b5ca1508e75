//! The commands that a mirror sends: taking a snapshot at the source, and running rounds at the
//! target.
//!
//! A *round* syncs the target to one source snapshot, its *goal*. The target's *checkpoint* is the
//! snapshot taken at the end of its last round. An open round must either complete or be rolled
//! back to the checkpoint.

use super::role;
use crate::inode::{bucket, facts, fence, inodes, quota};
use crate::record::{InodeBody, InodeRecord};
use crate::snapshot::schedule::{self, RunSchedule};
use crate::snapshot::{catalog, checkpoint, root};
use crate::state::{ENTRIES, ROOTS, Transaction};
use crate::table::MetadataError;
use crate::tree::{object, path};
use dfs_core::limit::{HELD_MIRROR_SNAPSHOTS_MAX, MIRROR_SNAPSHOTS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    AdvanceMirror, BucketRefusal, Digests, EntryKind, FileTarget, Mirror, MirrorCheckpoint,
    MirrorGoal, MirrorRefusal, MirrorRole, MirrorRound, MirrorVerdict, RoundStep, SetMirroredFacts,
    SnapshotAuthor, SnapshotInfo, TakeMirrorSnapshot, TargetRole,
};
use dfs_core::types::id::{CommitNumber, InodeId};
use std::collections::BTreeSet;

/// The maximum length of an object's checksum in bytes, which is the length of SHA-256.
const CHECKSUM_BYTES_MAX: usize = 32;

/// Takes a snapshot of a mirror's source, for the next sync round to copy.
///
/// A demoted source is read-only, so its snapshot is flagged as the last one.
pub fn take_snapshot(
    tx: &mut Transaction<'_>,
    request: &TakeMirrorSnapshot,
) -> Result<MirrorGoal, MetadataError> {
    let root = root::directory(&tx.state, &request.directory)?;
    let mut record = tx.get(ROOTS, root)?.unwrap_or_default();
    let Some(Mirror { role: MirrorRole::Source(source), is_unconfirmed }) = record.mirror.clone()
    else {
        return Err(MirrorRefusal::NotSource.into());
    };
    source.users.contains(&tx.request.user).ok_or(MirrorRefusal::OtherUser)?;
    if is_unconfirmed {
        return Err(MirrorRefusal::Unconfirmed.into());
    }

    let author = SnapshotAuthor::Mirror(tx.request.user.clone());
    let mut own_snapshots = catalog::all(&tx.state, &record)?;
    own_snapshots.retain(|info| info.author == author);

    // Count held snapshots separately: a mirror needs all of its own to abandon a goal.
    let held_count = own_snapshots.iter().filter(|info| info.is_held).count();
    if own_snapshots.len() - held_count >= MIRROR_SNAPSHOTS_MAX
        || held_count > HELD_MIRROR_SNAPSHOTS_MAX
    {
        return Err(MirrorRefusal::TooManySnapshots.into());
    }

    let name = SnapshotInfo::name_for_mirror(tx.counters.next_commit);
    let SnapshotInfo { id, time, .. } = catalog::take(tx, root, &mut record, name, author)?;
    Ok(MirrorGoal { id, time, is_last: source.is_demoted })
}

/// Begins, rolls back or completes a sync round at a mirror target, or records a verification.
///
/// An administrator may do so even while the mirror is paused.
pub fn advance(tx: &mut Transaction<'_>, request: &AdvanceMirror) -> Result<(), MetadataError> {
    let root = root::directory(&tx.state, &request.directory)?;
    let session = tx.request.session;
    let Some(Mirror { role: MirrorRole::Target(mut target), is_unconfirmed }) =
        tx.get(ROOTS, root)?.and_then(|record| record.mirror)
    else {
        return Err(MirrorRefusal::NotTarget.into());
    };

    if !tx.request.is_privileged {
        if tx.request.user != target.user {
            return Err(MirrorRefusal::OtherUser.into());
        }
        if is_unconfirmed {
            return Err(MirrorRefusal::Unconfirmed.into());
        }
        if target.is_paused {
            return Err(MirrorRefusal::Paused.into());
        }
    }
    let needs_session = !matches!(request.step, RoundStep::Verified(_) | RoundStep::SplitLinks(_));
    if needs_session && session.is_none() {
        return Err(Refusal::Malformed.into());
    }

    // The base is the snapshot that both sites share, from which a round can sync incrementally.
    let base = target.base();
    let time = tx.counters.time;
    let first_commit = tx.counters.next_commit;
    let new_round =
        |goal| MirrorRound { goal, began: time, session, first_commit, overdrawn: BTreeSet::new() };
    let is_restoring = target.is_restoring();

    target.round = match (request.step, target.round.take(), target.checkpoint) {
        // The caller wants to sync from a snapshot that is not the current base.
        (RoundStep::Begin { from, .. }, ..) if from != base.map(|base| base.goal.id) => {
            return Err(MirrorRefusal::Superseded.into());
        }
        (RoundStep::Begin { goal, .. }, None, _) => Some(new_round(goal)),
        // Resume the open round in the caller's session.
        (RoundStep::Begin { goal, .. }, Some(round), _)
            if round.goal.id == goal.id && !is_restoring =>
        {
            Some(MirrorRound { session, ..round })
        }
        // A round without a base snapshot compares everything, so it can switch to another source
        // snapshot.
        (RoundStep::Begin { goal, .. }, Some(round), _) if base.is_none() && !is_restoring => {
            Some(MirrorRound { overdrawn: round.overdrawn, ..new_round(goal) })
        }
        (RoundStep::Begin { .. }, Some(_), _) => return Err(MirrorRefusal::RoundOpen.into()),
        (RoundStep::Restore, _, None) => return Err(MirrorRefusal::NoCheckpoint.into()),
        (RoundStep::Restore, open_round, Some(checkpoint)) => {
            let overdrawn = open_round.map_or_default(|open_round| open_round.overdrawn);
            Some(MirrorRound { session, overdrawn, ..role::restoring(tx, checkpoint) })
        }
        (RoundStep::Verified(differences), open_round, _) => {
            target.verified = Some(MirrorVerdict { time, differences });
            open_round
        }
        (RoundStep::SplitLinks(are_split), open_round, _) => {
            // A verification has seen only the checkpoint, and not what an open round has split.
            if are_split || open_round.is_none() {
                target.has_split_links = are_split.into();
            }
            open_round
        }
        (RoundStep::Complete, Some(round), _) if round.session == session => {
            // After a sync, both sites share the new checkpoint. After a rollback, they do so only
            // if they shared the old one. A full sync also makes the last verification obsolete.
            let is_common = base.is_some() || !is_restoring;
            if base.is_none() && is_common {
                target.verified = None;
            }

            let number = complete(tx, root, &target, &round)?;
            target.checkpoint =
                Some(MirrorCheckpoint { goal: round.goal, began: round.began, number, is_common });
            None
        }
        (RoundStep::Complete, ..) => return Err(MirrorRefusal::Superseded.into()),
    };
    role::set(tx, root, Some(Mirror { role: MirrorRole::Target(target), is_unconfirmed }))?;

    // Run the schedule now: it takes no snapshot during a round, and rounds can follow each other
    // without a pause.
    if request.step == RoundStep::Complete {
        schedule::run_below(tx, root)?;
    }
    schedule::run(tx, &RunSchedule { root })
}

/// Checks that a mirror's sync round may end, and returns the number of its checkpoint.
fn complete(
    tx: &mut Transaction<'_>,
    root: InodeId,
    target: &TargetRole,
    MirrorRound { goal, overdrawn, .. }: &MirrorRound,
) -> Result<CommitNumber, MetadataError> {
    // The mirror must remove its work directory first.
    if ENTRIES.contains(
        &tx.state,
        path::entry_key(root, goal.work_directory().as_bytes(), EntryKind::Directory),
    )? {
        return Err(MirrorRefusal::RoundOpen.into());
    }

    // Check the quotas that the round exceeded (`overdrawn`), except when an administrator rolls
    // back. A lowered quota must not prevent a failover to this target.
    let is_admin_restore =
        tx.request.is_privileged && target.checkpoint.is_some_and(|old| old.goal.id == goal.id);
    if !is_admin_restore {
        for directory in overdrawn {
            quota::check_within(&tx.state, *directory)?;
        }
    }

    checkpoint::advance(tx, root, target, goal)
}

/// Sets an inode's attributes to exactly those that it has at the mirror's source.
///
/// Nothing is inherited, and an ACL does not change the mode. Only the running sync round may do
/// this.
pub fn set_facts(
    tx: &mut Transaction<'_>,
    request: &SetMirroredFacts,
) -> Result<(), MetadataError> {
    let (id, _, mut record) =
        path::resolve(&tx.state, Some(tx.counters.time), &FileTarget::Inode(request.inode))?;
    // The inode must be inside the target of the caller's sync round.
    let directory = if record.directory().is_some() {
        Some(id)
    } else {
        record.first_link().map(|link| link.directory)
    };
    let directory = directory.ok_or(MirrorRefusal::Superseded)?;
    fence::is_round_in(tx, directory, directory)?.ok_or(MirrorRefusal::Superseded)?;

    let is_valid = |digests: &Digests| {
        digests.checksum.as_ref().is_none_or(|checksum| checksum.value.len() <= CHECKSUM_BYTES_MAX)
    };
    if request.attributes.file_type != record.attributes.file_type
        || !request.digests.iter().all(is_valid)
    {
        return Err(Refusal::Malformed.into());
    }
    facts::check_size(&request.extended)?;
    check_version_unchanged(tx, directory, &record, request)?;

    record.attributes = request.attributes;
    record.extended = request.extended.clone();
    match (&mut record.body, &request.digests) {
        (InodeBody::File(version, _), Some(digests)) => {
            version.object.get_or_insert_default().digests = Some(digests.clone());
        }
        (InodeBody::File(..), None) => {}
        (InodeBody::Directory(state), _) => {
            // An empty directory, or one with settings, must not be removed automatically.
            state.is_kept = request.is_kept
                || state.entries == 0
                || state.marks.any()
                || state.has_storage_settings();
        }
    }

    record.touch(tx.request.time);
    Ok(inodes::put(tx, id, &record)?)
}

/// Refuses new headers or digests for an object version, unless the open round has created it.
fn check_version_unchanged(
    tx: &Transaction<'_>,
    directory: InodeId,
    file: &InodeRecord,
    request: &SetMirroredFacts,
) -> Result<(), MetadataError> {
    let Some(version) = file.version() else { return Ok(()) };
    if bucket::versioning_of(tx, directory, file)?.is_none() {
        return Ok(());
    }

    let round = fence::target_above(&tx.state, directory)?.and_then(|(_, target)| target.round);
    let is_new = round.is_some_and(|round| version.commit >= round.first_commit);

    let old_digests = object::digests_of(request.inode, version);
    let is_unchanged = file.extended.has_same_headers(&request.extended)
        && request.digests.as_ref().is_none_or(|digests| *digests == old_digests);
    (is_new || is_unchanged).ok_or(BucketRefusal::Sealed.into())
}
