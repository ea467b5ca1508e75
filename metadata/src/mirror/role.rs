//! Makes directories the source or the target of a mirror, and switches these roles.
//!
//! [`round`](super::round) has the commands that the mirror itself sends.

use super::setup;
use crate::cluster::privilege;
use crate::inode::{fence, inodes};
use crate::record::RootRecord;
use crate::snapshot::{catalog, root, schedule};
use crate::state::{ROOTS, SNAPSHOTS, Transaction, USERS};
use crate::table::{MetadataError, StateError};
use dfs_core::limit::MIRROR_USERS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ChangeMirror, CreateSnapshot, FileTarget, LATEST_SNAPSHOT, Mirror, MirrorChange,
    MirrorCheckpoint, MirrorCopy, MirrorCopyState, MirrorGoal, MirrorPace, MirrorRefusal,
    MirrorRole, MirrorRound, NewTarget, Privilege, SetSnapshotSchedule, SnapshotAuthor,
    SnapshotEvent, SnapshotInfo, SnapshotRefusal, SourceRole, TargetRole,
};
use dfs_core::types::id::InodeId;
use dfs_core::types::time::Timestamp;
use std::collections::BTreeSet;

/// Applies an administrator's change to a directory's role as a mirror source or target.
pub fn change(tx: &mut Transaction<'_>, request: &ChangeMirror) -> Result<(), MetadataError> {
    use MirrorChange::{
        Add, Allow, Confirm, Demote, Pause, Promote, Remove, Resume, Resync, SetPace,
    };
    use MirrorRole::{Source, Target};

    let root = match &request.change {
        SetPace(pace) | Add(NewTarget { pace, .. }) if pace.interval < MirrorPace::INTERVAL_MIN => {
            return Err(Refusal::Malformed.into());
        }
        Allow(_) | Add(_) => root::ready(tx, &request.directory)?.0,
        _ => root::directory(&tx.state, &request.directory)?,
    };

    let is_below_target =
        fence::target_above(&tx.state, root)?.is_some_and(|(target_root, _)| target_root != root);
    if is_below_target && matches!(request.change, Allow(_) | Add(_)) {
        return Err(MirrorRefusal::NestedRoot.into());
    }

    let old_mirror = tx.get(ROOTS, root)?.and_then(|record| record.mirror);
    // After a recovery, a role stays unconfirmed until an administrator adds, promotes or confirms
    // it.
    let decides_role = matches!(request.change, Add(_) | Promote { .. } | Confirm);
    let is_unconfirmed =
        !decides_role && old_mirror.as_ref().is_some_and(|old_mirror| old_mirror.is_unconfirmed);

    // Compute the new role from the change and the old role. `None` ends the mirroring.
    let role = match (&request.change, old_mirror.map(|old_mirror| old_mirror.role)) {
        (Allow(_) | Add(_) | Demote, Some(Target(_))) => return Err(MirrorRefusal::IsTarget.into()),
        (Allow(user), Some(Source(source))) => Some(allow(tx, root, source, user)?),
        (Allow(user), None) => Some(allow(tx, root, SourceRole::default(), user)?),
        (Add(new), _) => Some(Target(add(tx, root, new)?)),
        (Demote, Some(Source(source))) => Some(Source(SourceRole { is_demoted: true, ..source })),
        (Demote, None) => return Err(MirrorRefusal::NotSource.into()),
        (Pause | Resume, Some(Target(mut target))) => {
            target.is_paused = request.change == Pause;
            // Detach the running sync round from its session, so that it can no longer write.
            if target.is_paused
                && let Some(round) = &mut target.round
            {
                round.session = None;
            }
            Some(Target(target))
        }
        (&SetPace(pace), Some(Target(target))) => Some(Target(TargetRole { pace, ..target })),
        (&Resync(source), Some(Target(target))) => {
            setup::mark_outdated(tx, root)?;
            Some(Target(resync(tx, TargetRole { source, ..target })?))
        }
        (Promote { is_forced: true }, Some(Source(source))) => {
            Some(Source(SourceRole { is_demoted: false, ..source }))
        }
        (Promote { .. } | Remove, Some(Source(SourceRole { is_demoted: true, .. }))) => {
            return Err(MirrorRefusal::NeedsForce.into());
        }
        (Promote { is_forced }, Some(Target(target))) => {
            // Without force, the target must have the final snapshot of a demoted source.
            if !target.check_complete()?.goal.is_last && !is_forced {
                return Err(MirrorRefusal::NeedsForce.into());
            }
            end_target_role(tx, &target)?;
            None
        }
        (Remove, Some(Source(_))) => None,
        (Remove, Some(Target(target))) => {
            end_target_role(tx, &target)?;
            None
        }
        (Confirm, Some(role)) => Some(role),
        (Pause | Resume | SetPace(_) | Resync(_) | Promote { .. } | Confirm | Remove, _) => {
            return Err(MirrorRefusal::NotTarget.into());
        }
    };

    // Check the user last, so that a client can rule out all other errors before it creates the
    // user.
    if let Allow(user) | Add(NewTarget { user, .. }) = &request.change
        && !USERS.contains(&tx.state, user.clone())?
    {
        return Err(Refusal::UnknownUser { user: user.clone() }.into());
    }

    set(tx, root, role.map(|role| Mirror { role, is_unconfirmed }))?;
    catalog::record_event(tx, root, SnapshotEvent::Mirror(request.change.clone()))?;

    // Give a new target the default snapshot schedule, if requested and if it has none.
    if matches!(request.change, Add(NewTarget { needs_schedule: true, .. }))
        && ROOTS.referred(&tx.state, root)?.schedule.tiers().next().is_none()
    {
        schedule::set(
            tx,
            &SetSnapshotSchedule {
                directory: FileTarget::Inode(root),
                schedule: NewTarget::SCHEDULE,
            },
        )?;
    }

    Ok(root::release_if_unused(tx, root)?)
}

/// Allows a user to mirror a source, and drops allowed users that no longer exist.
///
/// The user takes over the snapshots of former mirror users, so that its sync rounds delete them.
fn allow(
    tx: &mut Transaction<'_>,
    root: InodeId,
    source: SourceRole,
    user: &str,
) -> Result<MirrorRole, MetadataError> {
    let mut users = BTreeSet::from([user.to_owned()]);
    for other_user in source.users {
        if USERS.contains(&tx.state, other_user.clone())? {
            users.insert(other_user);
        }
    }
    if users.len() > MIRROR_USERS_MAX {
        return Err(MirrorRefusal::TooManyUsers.into());
    }

    for info in catalog::all(&tx.state, &ROOTS.referred(&tx.state, root)?)? {
        let is_orphaned =
            matches!(&info.author, SnapshotAuthor::Mirror(author) if !users.contains(author));
        if is_orphaned && !info.is_held && !info.is_replaced_checkpoint() {
            tx.put(
                SNAPSHOTS,
                info.number,
                &SnapshotInfo { author: SnapshotAuthor::Mirror(user.to_owned()), ..info },
            );
        }
    }

    let mut source = SourceRole { users, ..source };
    expect_copy(tx, &mut source, user);
    Ok(MirrorRole::Source(source))
}

/// Makes a mirror target's next sync a full comparison instead of an incremental one.
///
/// The checkpoint (the snapshot of the last completed sync) is protected from deletion, and no
/// longer counts as shared with the source. A sync in progress becomes a rollback to the
/// checkpoint, because it may have left a file half changed.
fn resync(tx: &mut Transaction<'_>, target: TargetRole) -> Result<TargetRole, MetadataError> {
    let Some(checkpoint) = target.checkpoint else {
        // No sync has completed yet, so the next one is a full one anyway.
        return Ok(TargetRole { round: None, ..target });
    };
    let info = SNAPSHOTS.referred(&tx.state, checkpoint.number)?;
    tx.put(SNAPSHOTS, info.number, &SnapshotInfo { is_held: true, ..info });

    let round = target.round.as_ref().map(|open_round| MirrorRound {
        overdrawn: open_round.overdrawn.clone(),
        ..restoring(tx, checkpoint)
    });
    Ok(TargetRole {
        checkpoint: Some(MirrorCheckpoint { is_common: false, ..checkpoint }),
        round,
        ..target
    })
}

/// Returns a sync round that rolls a mirror target back to its last completed sync.
///
/// No session runs the round yet.
pub fn restoring(
    tx: &Transaction<'_>,
    MirrorCheckpoint { goal, began, .. }: MirrorCheckpoint,
) -> MirrorRound {
    MirrorRound {
        goal,
        began,
        session: None,
        first_commit: tx.counters.next_commit,
        overdrawn: BTreeSet::new(),
    }
}

/// Ends a directory's role as a mirror target, and keeps its last synced snapshot under a new name.
///
/// Also disables the mirror's user, whose key could otherwise change the directory once it is
/// writable.
fn end_target_role(tx: &mut Transaction<'_>, target: &TargetRole) -> Result<(), MetadataError> {
    if target.checkpoint.is_some() {
        catalog::retire(tx, target.check_complete()?.number)?;
    }

    if let Some(mut user) = tx.get(USERS, target.user.clone())?
        && user.settings.is_mirror
    {
        user.settings.is_disabled = true;
        tx.put(USERS, target.user.clone(), &user);
        privilege::withdraw(tx, Privilege::Login(target.user.clone()))?;
    }
    Ok(())
}

/// Prepares a directory to become a mirror target without losing data.
///
/// If it shares a snapshot with the source, that snapshot becomes the checkpoint, from which
/// incremental syncs start.
fn add(
    tx: &mut Transaction<'_>,
    root: InodeId,
    request: &NewTarget,
) -> Result<TargetRole, MetadataError> {
    check_nested_mirrors(tx, root)?;
    if catalog::find(&tx.state, root, LATEST_SNAPSHOT)?.is_some() {
        return Err(SnapshotRefusal::NameTaken.into());
    }
    if let Some(name) = &request.keep {
        SnapshotInfo::check_name(name)?;
    }

    let record = ROOTS.referred(&tx.state, root)?;
    let mut mirror_snapshots = catalog::all(&tx.state, &record)?;
    mirror_snapshots.retain(|info| matches!(info.author, SnapshotAuthor::Mirror(_)));
    let mut common_snapshot = None;
    if let Some(id) = request.common {
        let position = mirror_snapshots
            .iter()
            .rposition(|info| info.id == id)
            .ok_or(SnapshotRefusal::NoSuchSnapshot)?;
        common_snapshot = Some(mirror_snapshots.remove(position));
    }

    // The mirror will overwrite local changes. Save them in a snapshot that is protected from
    // deletion, or refuse if the request gives no name for it.
    let (has_changes, refusal) = match &common_snapshot {
        Some(common_snapshot) => {
            (common_snapshot.number < record.unchanged_since, MirrorRefusal::Diverged)
        }
        None => (inodes::has_entries(&tx.state, root)?, MirrorRefusal::NotEmpty),
    };
    if has_changes {
        let name = request.keep.clone().ok_or(refusal)?;
        let backup =
            catalog::create(tx, &CreateSnapshot { directory: FileTarget::Inode(root), name })?;
        tx.put(SNAPSHOTS, backup.number, &SnapshotInfo { is_held: true, ..backup });
    }

    // Delete the other mirror snapshots unless they are held, because no mirror would ever clean
    // them up. Replaced checkpoints expire by themselves.
    for info in
        mirror_snapshots.iter().filter(|info| !info.is_held && !info.is_replaced_checkpoint())
    {
        catalog::delete(tx, info)?;
    }

    setup::mark_outdated(tx, root)?;

    let now = tx.counters.time;
    let mut checkpoint = None;
    if let Some(mut info) = common_snapshot {
        let SnapshotInfo { id, time, number, .. } = info;
        // A replaced checkpoint must no longer expire.
        if info.is_replaced_checkpoint() {
            info.reads = None;
            tx.put(SNAPSHOTS, number, &info);
        }

        catalog::rename(tx, number, LATEST_SNAPSHOT.to_owned())?;
        let goal = MirrorGoal { id, time, is_last: false };
        checkpoint = Some(MirrorCheckpoint { goal, began: now, number, is_common: true });
    }

    // Roll local changes back to the shared snapshot first.
    let round = match checkpoint {
        Some(checkpoint) if has_changes => Some(restoring(tx, checkpoint)),
        _ => None,
    };

    Ok(TargetRole {
        source: request.source,
        user: request.user.clone(),
        is_paused: false,
        pace: request.pace,
        added: now,
        verified: None,
        checkpoint,
        round,
        has_split_links: false.into(),
    })
}

/// Checks that no directory below a new target belongs to a mirror.
fn check_nested_mirrors(tx: &Transaction<'_>, root: InodeId) -> Result<(), MetadataError> {
    for inner_root in root::below(tx, root)? {
        if ROOTS.referred(&tx.state, inner_root)?.mirror.is_some() {
            return Err(MirrorRefusal::NestedRoot.into());
        }
    }
    Ok(())
}

/// Stores a directory's mirror role, and updates the mirror count.
///
/// Roles must be added and removed only through this function.
pub fn set(
    tx: &mut Transaction<'_>,
    root: InodeId,
    mirror: Option<Mirror>,
) -> Result<(), StateError> {
    let record = ROOTS.referred(&tx.state, root)?;
    tx.counters.mirrors =
        tx.counters.mirrors + u64::from(mirror.is_some()) - u64::from(record.mirror.is_some());
    tx.put(ROOTS, root, &RootRecord { mirror, ..record });
    Ok(())
}

/// Marks all mirror roles as unconfirmed, because a recovery may have restored outdated ones.
///
/// Their directories stay read-only and paused until an administrator confirms the role.
pub fn mark_all_unconfirmed(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    for (root, record) in ROOTS.range(..).rows(&tx.state, usize::MAX)? {
        let Some(mut mirror) = record.mirror else { continue };
        // Detach a running sync round from its session, so that it can no longer write.
        if let MirrorRole::Target(TargetRole { round: Some(round), .. }) = &mut mirror.role {
            round.session = None;
        }
        set(tx, root, Some(Mirror { is_unconfirmed: true, ..mirror }))?;
    }
    Ok(())
}

/// Starts to wait for the first copy of a newly allowed user, and forgets former users.
fn expect_copy(tx: &Transaction<'_>, source: &mut SourceRole, user: &str) {
    source.targets.retain(|name, _| source.users.contains(name));
    source.targets.entry(user.to_owned()).or_insert(missing_since(now(tx)));
}

pub fn missing_since(since: Timestamp) -> MirrorCopy {
    MirrorCopy { state: MirrorCopyState::Missing, since, interval: None }
}

pub fn now(tx: &Transaction<'_>) -> Timestamp {
    Timestamp { cluster: tx.counters.time, wall: tx.request.received }
}
