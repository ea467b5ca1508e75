//! Gives roots their roles in mirrors, and switches between them. [`round`](super::round) has what the mirror itself does.

use super::{catalog, root};
use crate::id::InodeId;
use crate::limit::MIRROR_USERS_MAX;
use crate::meta::inode::{bucket, inodes};
use crate::meta::record::RootRecord;
use crate::meta::state::{ROOTS, SNAPSHOTS, Transaction, USERS};
use crate::meta::table::{MetadataError, StateError};
use crate::model::{
    ChangeMirror, CreateSnapshot, FileTarget, LATEST_SNAPSHOT, Mirror, MirrorChange, MirrorCheckpoint, MirrorGoal,
    MirrorRefusal, MirrorRole, MirrorRound, NewTarget, SnapshotAuthor, SnapshotEvent, SnapshotInfo, SnapshotRefusal,
    SourceRole, TargetRole,
};
use crate::refusal::Refusal;
use std::collections::BTreeSet;

/// Makes the change of an administrator.
pub fn change(tx: &mut Transaction<'_>, request: &ChangeMirror) -> Result<(), MetadataError> {
    use MirrorChange::{Add, Allow, Confirm, Demote, Pause, Promote, Remove, Resume};
    use MirrorRole::{Source, Target};
    let root = match &request.change {
        Allow(user) | Add(NewTarget { user, .. }) if !USERS.contains(&tx.state, user.clone())? => {
            return Err(Refusal::UnknownUser { user: user.clone() }.into());
        }
        Allow(_) | Add(_) => root::ready(tx, &request.directory)?.0,
        _ => root::directory(&tx.state, &request.directory)?,
    };
    let old = tx.get(ROOTS, root)?.and_then(|record| record.mirror);
    let decides_role = matches!(request.change, Add(_) | Promote { .. } | Confirm);
    let is_unconfirmed = !decides_role && old.as_ref().is_some_and(|old| old.is_unconfirmed);
    let role = match (&request.change, old.map(|old| old.role)) {
        (Allow(_) | Add(_) | Demote, Some(Target(_))) => return Err(MirrorRefusal::IsTarget.into()),
        (Allow(user), Some(Source(source))) => Some(allow(source, user)?),
        (Allow(user), None) => Some(allow(SourceRole::default(), user)?),
        (Add(new), _) => Some(Target(add(tx, root, new)?)),
        (Demote, Some(Source(source))) => Some(Source(SourceRole { is_demoted: true, ..source })),
        (Demote, None) => return Err(MirrorRefusal::NotSource.into()),
        (Pause | Resume, Some(Target(mut target))) => {
            target.is_paused = request.change == Pause;
            target.round.iter_mut().filter(|_| request.change == Pause).for_each(|round| round.session = None);
            Some(Target(target))
        }
        (Promote { is_forced: true }, Some(Source(source))) => Some(Source(SourceRole { is_demoted: false, ..source })),
        (Promote { .. } | Remove, Some(Source(SourceRole { is_demoted: true, .. }))) => {
            return Err(MirrorRefusal::NeedsForce.into());
        }
        (Promote { is_forced }, Some(Target(target))) => {
            let checkpoint = target.check_complete()?;
            if !is_forced && !checkpoint.goal.is_last {
                return Err(MirrorRefusal::NeedsForce.into());
            }
            catalog::retire(tx, checkpoint.number).map(|()| None)?
        }
        (Remove, Some(Target(TargetRole { checkpoint: None, .. }) | Source(_))) => None,
        (Remove, Some(Target(target))) => catalog::retire(tx, target.check_complete()?.number).map(|()| None)?,
        (Confirm, Some(role)) => Some(role),
        (Pause | Resume | Promote { .. } | Confirm | Remove, _) => return Err(MirrorRefusal::NotTarget.into()),
    };
    set(tx, root, role.map(|role| Mirror { role, is_unconfirmed }))?;
    catalog::record_event(tx, root, SnapshotEvent::Mirror(request.change.clone()))?;
    Ok(root::release_if_unused(tx, root)?)
}

fn allow(mut source: SourceRole, user: &str) -> Result<MirrorRole, MirrorRefusal> {
    source.users.insert(user.to_owned());
    if source.users.len() <= MIRROR_USERS_MAX {
        Ok(MirrorRole::Source(source))
    } else {
        Err(MirrorRefusal::TooManyUsers)
    }
}

/// Checks that a root can become a target without losing anything, and makes the common snapshot its checkpoint.
fn add(tx: &mut Transaction<'_>, root: InodeId, new: &NewTarget) -> Result<TargetRole, MetadataError> {
    if !root::below(tx, root)?.is_empty() {
        return Err(MirrorRefusal::NestedRoot.into());
    } else if bucket::versioned_above(tx, root)?.is_some() || root == InodeId::ROOT && tx.counters.versioned_buckets > 0
    {
        return Err(MirrorRefusal::Versioning.into());
    } else if catalog::find(&tx.state, root, LATEST_SNAPSHOT)?.is_some() {
        return Err(SnapshotRefusal::NameTaken.into());
    }
    new.keep.iter().try_for_each(|name| SnapshotInfo::check_name(name))?;
    let record = ROOTS.referred(&tx.state, root)?;
    let mut all = catalog::all(&tx.state, &record)?;
    all.retain(|info| matches!(info.author, SnapshotAuthor::Mirror(_)));
    let mut target =
        TargetRole { source: new.source, user: new.user.clone(), is_paused: false, checkpoint: None, round: None };
    let Some(common) = new.common else {
        let is_empty = inodes::referred_directory(&tx.state, root)?.1.entries == 0;
        return if is_empty { Ok(target) } else { Err(MirrorRefusal::NotEmpty.into()) };
    };
    let common = all.iter().rfind(|info| info.id == common).ok_or(SnapshotRefusal::NoSuchSnapshot)?;
    let (goal, began) = (MirrorGoal { id: common.id, time: common.time, is_last: false }, tx.counters.time);
    catalog::rename(tx, common.number, LATEST_SNAPSHOT.to_owned())?;
    target.checkpoint = Some(MirrorCheckpoint { goal, began, number: common.number });
    if common.number < record.unchanged_since {
        let name = new.keep.clone().ok_or(MirrorRefusal::Diverged)?;
        let kept = catalog::create(tx, &CreateSnapshot { directory: FileTarget::Inode(root), name })?;
        tx.put(SNAPSHOTS, kept.number, &SnapshotInfo { is_held: true, ..kept });
        target.round = Some(MirrorRound { goal, began, session: None, overdrawn: BTreeSet::new() });
    }
    Ok(target)
}

/// Writes the role of a root. Nothing else may add or remove one.
pub fn set(tx: &mut Transaction<'_>, root: InodeId, mirror: Option<Mirror>) -> Result<(), StateError> {
    let record = ROOTS.referred(&tx.state, root)?;
    *tx.counters.mirrors = *tx.counters.mirrors + u64::from(mirror.is_some()) - u64::from(record.mirror.is_some());
    tx.put(ROOTS, root, &RootRecord { mirror, ..record });
    Ok(())
}

/// Makes all roots with a role read-only and paused, after a recovery.
pub fn doubt_all(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    for (root, record) in ROOTS.range(..).rows(&tx.state, usize::MAX)? {
        let Some(mut mirror) = record.mirror else { continue };
        if let MirrorRole::Target(TargetRole { round: Some(round), .. }) = &mut mirror.role {
            round.session = None;
        }
        set(tx, root, Some(Mirror { is_unconfirmed: true, ..mirror }))?;
    }
    Ok(())
}
