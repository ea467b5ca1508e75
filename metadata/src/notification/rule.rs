//! Stores the notifications of directories, with the watches and cursors that they need.
//!
//! Notifications belong to a path, as watches do. A directory's key ends with a slash, and the
//! root's is empty.

use crate::access::{Access, Permit};
use crate::cluster::{allotment, feed};
use crate::feed::watch;
use crate::record::{Caller, NotificationsRecord, Resource};
use crate::state::{DELIVERIES, FEEDS, NOTIFICATIONS, TARGETS, Transaction};
use crate::table::{KeyRange, MetadataError, StateError, StateReader};
use crate::tree::path;
use dfs_core::limit::{NOTIFICATIONS_MAX, TARGET_DIRECTORIES_MAX, USER_NOTIFYING_DIRECTORIES_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ChangeNotifications, NotificationRefusal, Right, WatchKind};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{NotifyingDirectory, ShowNotifications};
use std::collections::BTreeSet;

/// Returns the key of a directory, or of the root.
pub fn key_of(directory: Option<&FileName>) -> NameBytes {
    directory.map_or_default(FileName::prefix)
}

/// Returns the cursors of all directories that notify a target.
pub fn cursors_of(target: &str) -> KeyRange<(String, NameBytes), crate::record::DeliveryCursor> {
    // An exclamation mark sorts before all characters of a target's name.
    let first_key = |name: String| (name, NameBytes::default());
    DELIVERIES.range(first_key(target.to_owned())..first_key(format!("{target}!")))
}

/// Checks that the caller has a right on a whole directory, which need not exist.
fn require(access: &Access<'_>, key: &NameBytes, right: Right) -> Result<(), MetadataError> {
    let in_scope = access.requester.scope_at(access.view, InodeId::ROOT, key)?;
    let rights = access.rights_at(InodeId::ROOT, key)? & in_scope;
    rights.has(right).ok_or_else(|| access.deny(InodeId::ROOT, key, right))
}

/// Checks that a target exists, and that the caller was given it.
pub fn require_target(access: &Access<'_>, name: &str) -> Result<(), MetadataError> {
    let target = TARGETS.get(access.view, name.to_owned())?;
    let may_use = target.is_some_and(|target| access.may_use_target(&target.settings));
    may_use.ok_or_else(|| Refusal::from(NotificationRefusal::UnknownTarget(name.into())).into())
}

/// Checks that the caller may manage the directory, and can use the new notifications.
pub fn may_change(
    access: &Access<'_>,
    request: &ChangeNotifications,
) -> Result<Permit, MetadataError> {
    let key = key_of(request.directory.as_ref());
    require(access, &key, Right::Manage)?;

    for notification in &request.added {
        notification.check().map_err(Refusal::from)?;
        require_target(access, notification.target())?;
    }
    if !request.added.is_empty() {
        require(access, &key, Right::List)?;
        path::directory_at(access.view, InodeId::ROOT, &key)?.ok_or(Refusal::NotFound)?;
    }
    Ok(Permit::ALL)
}

/// Executes [`ChangeNotifications`].
pub fn change(
    tx: &mut Transaction<'_>,
    request: &ChangeNotifications,
) -> Result<(), MetadataError> {
    let user = tx.request.user.clone();
    let owner = if tx.request.is_privileged { Caller::Admin(user) } else { Caller::Client(user) };

    edit(tx, &key_of(request.directory.as_ref()), |NotificationsRecord(notifications)| {
        notifications.retain(|(old, _)| request.removed.as_ref().is_some_and(|id| *id != old.id));
        notifications.extend(request.added.iter().map(|new| (new.clone(), owner.clone())));
    })?;

    let directories = allotment::of_caller(tx, Resource::NotifyingDirectories)?;
    let is_within_limit = directories <= USER_NOTIFYING_DIRECTORIES_MAX || tx.request.is_privileged;
    Ok(is_within_limit.ok_or(Refusal::from(NotificationRefusal::TooManyDirectories))?)
}

/// Changes the notifications of a directory. All changes go through this function.
///
/// A target that the directory has notified before keeps its cursor. Another one starts now.
pub fn edit(
    tx: &mut Transaction<'_>,
    key: &NameBytes,
    change: impl FnOnce(&mut NotificationsRecord),
) -> Result<(), MetadataError> {
    let old = tx.get(NOTIFICATIONS, key.clone())?.unwrap_or_default();
    let mut new = old.clone();
    change(&mut new);
    if new == old {
        return Ok(());
    }

    let ids = BTreeSet::from_iter(new.0.iter().map(|(notification, _)| &notification.id));
    if ids.len() != new.0.len() || ids.len() > NOTIFICATIONS_MAX {
        return Err(Refusal::from(NotificationRefusal::InvalidNotification).into());
    }

    for (record, difference) in [(&old, -1), (&new, 1)] {
        for user in BTreeSet::from_iter(record.0.iter().map(|(_, owner)| owner.name())) {
            allotment::add(tx, user, Resource::NotifyingDirectories, difference)?;
        }
    }

    let [old_targets, new_targets] = [&old, &new].map(|record| {
        BTreeSet::from_iter(record.0.iter().map(|(notification, _)| notification.target()))
    });
    for &target in old_targets.difference(&new_targets) {
        tx.delete(DELIVERIES, (target.to_owned(), key.clone()));
    }
    for &target in new_targets.difference(&old_targets) {
        let directories = cursors_of(target).keys(&tx.state, TARGET_DIRECTORIES_MAX)?.len();
        (directories < TARGET_DIRECTORIES_MAX)
            .ok_or(Refusal::from(NotificationRefusal::TooManyDirectories))?;
        let start = watch::add(tx, WatchKind::Notification, key)?;
        tx.put(DELIVERIES, (target.to_owned(), key.clone()), &start.into());
    }

    tx.request.needs_backup = true;
    if new.0.is_empty() {
        tx.delete(NOTIFICATIONS, key.clone());
        watch::remove(tx, WatchKind::Notification, key)?;
    } else {
        tx.put(NOTIFICATIONS, key.clone(), &new);
    }
    Ok(())
}

/// Returns true if a target's stored cursor is before a change in the directory, or before a gap.
pub fn has_undelivered(view: &dyn StateReader, key: &NameBytes) -> Result<bool, StateError> {
    for (rule, _) in NOTIFICATIONS.get(view, key.clone())?.unwrap_or_default().0 {
        let next =
            DELIVERIES.referred(view, (rule.target().to_owned(), key.clone()))?.feed.position;
        let has_gap = next < FEEDS.referred(view, key.clone())?.first;
        if has_gap || feed::rows_from(key, next).next(view)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes the notifications of a removed user, whose events would otherwise wait for ever.
pub fn remove_of_user(tx: &mut Transaction<'_>, user: &str) -> Result<(), MetadataError> {
    if tx.counters.feed.watched == 0 {
        return Ok(());
    }

    let mut rows = NOTIFICATIONS.range(..).scan();
    while let Some((key, record)) = rows.next(&tx.state)? {
        if record.0.iter().any(|(_, owner)| owner.name() == user) {
            edit(tx, &key, |record| record.0.retain(|(_, owner)| owner.name() != user))?;
        }
    }
    Ok(())
}

/// Returns the notifications of a directory that the caller may manage, if it has any.
///
/// # Errors
/// The request names a directory on which the caller lacks `manage`.
pub fn show_notifications(
    access: &Access<'_>,
    request: &ShowNotifications,
) -> Result<Option<NotifyingDirectory>, MetadataError> {
    let found = match request {
        ShowNotifications::Of(directory) => {
            let key = key_of(directory.as_ref());
            require(access, &key, Right::Manage)?;
            NOTIFICATIONS.get(access.view, key.clone())?.map(|record| (key, record))
        }
        ShowNotifications::After(key) => first_managed(access, key.clone())?,
    };

    Ok(found.map(|(name, NotificationsRecord(notifications))| {
        let named = notifications.into_iter().map(|(rule, owner)| (rule, owner.name().to_owned()));
        NotifyingDirectory { name, notifications: named.collect() }
    }))
}

fn first_managed(
    access: &Access<'_>,
    after: Option<NameBytes>,
) -> Result<Option<(NameBytes, NotificationsRecord)>, MetadataError> {
    let view: &dyn StateReader = access.view;
    let mut rows = NOTIFICATIONS.range(..).after_key(after).scan();
    while let Some(row) = rows.next(view)? {
        match require(access, &row.0, Right::Manage)
            .and_then(|()| require(access, &row.0, Right::List))
        {
            Err(MetadataError::Refused(_)) => {}
            result => return result.map(|()| Some(row)),
        }
    }
    Ok(None)
}
