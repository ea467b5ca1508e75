//! Adds, changes and removes users.

use super::{access_key, binding, console, reserved_name, user};
use crate::cluster::{origin, privilege, revocation};
use crate::inode::{account, grants};
use crate::record::UserRecord;
use crate::state::{LOCK_LIMITS, Transaction, USERS};
use crate::table::MetadataError;
use crate::tree::path::{self, NameLookup};
use crate::tree::{directory, quota};
use dfs_core::format::FormatLevel;
use dfs_core::limit::RETENTION_DAYS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ADMINISTRATORS, AddUser, ChangeUser, ChangedUser, ClearHome, CredentialId, EventPlace,
    FileMode, FileTarget, GroupMembership, Home, MakeDirectory, MirrorRefusal, Principal,
    Privilege, Quota, RemoveUser, Revoked, Rights, SetBucketLimit, SetNote, SetQuota, UserSettings,
};

/// Adds a user. Returns its home directory, if it gets one.
pub fn add(
    tx: &mut Transaction<'_>,
    request: &AddUser,
) -> Result<Option<EventPlace>, MetadataError> {
    let AddUser { name, home, settings } = request;
    check_settings(settings)?;
    user::check_usable(&tx.state, name)?;
    if let Some(record) = tx.get(USERS, name.clone())? {
        return Err(Refusal::of_existing_user(name, record.binding.as_deref()).into());
    }
    reserved_name::check_home(tx, request)?;

    let record = UserRecord { settings: *settings, ..UserRecord::default() };
    tx.put(USERS, name.clone(), &record);

    // Create the home directory. If it is new and the user has a Unix owner, make it private.
    let Some(Home { directory, quota }) = home.clone() else { return Ok(None) };
    let mut make_home = MakeDirectory {
        path: directory.into(),
        attributes: tx.request.time.into(),
        is_exclusive: false,
    };
    if settings.owner.is_some()
        && matches!(path::look(&tx.state, &make_home.path)?, NameLookup::Free(_))
    {
        make_home.attributes.owner = settings.owner;
        make_home.attributes.mode = Some(FileMode::PRIVATE_DIRECTORY);
    }
    let home = directory::make_for_grant(tx, &make_home)?.ok_or(MirrorRefusal::ReadOnly)?;

    if quota != Quota::default() {
        quota::set(tx, &SetQuota { target: FileTarget::Inode(home), change: quota.into() })?;
    }
    grants::set(tx, home, &Principal::User(name.clone()), Rights::ALL)?;

    // Record the home, and put it under the user's overall quota.
    tx.put(USERS, name.clone(), &UserRecord { home: Some(home), ..record });
    account::update(tx, name)?;

    Ok(Some(EventPlace::new(home, make_home.path.name.as_bytes())))
}

/// Changes the settings of a user.
pub fn change(
    tx: &mut Transaction<'_>,
    request: &ChangeUser,
) -> Result<ChangedUser, MetadataError> {
    let ChangeUser { ref name, owner, quota, lock_days, is_disabled, home } = *request;
    let record = user::existing(&tx.state, name)?;
    let before = record.settings;
    let after = UserSettings {
        owner: owner.unwrap_or(before.owner),
        quota: before.quota.changed(quota),
        lock_days: lock_days.unwrap_or(before.lock_days),
        is_disabled: is_disabled.unwrap_or(before.is_disabled),
        is_mirror: before.is_mirror,
    };
    check_settings(&after)?;
    if is_disabled == Some(true) && *name == tx.request.user {
        return Err(Refusal::OwnAccess.into());
    }

    // A new home directory must exist.
    if let Some(home) = home {
        path::check_start(&tx.state, home)?;
    }
    tx.put(
        USERS,
        name.clone(),
        &UserRecord { settings: after, home: home.or(record.home), ..record },
    );
    account::update(tx, name)?;

    if let Some(days) = lock_days {
        limit_object_locks(tx, name, days)?;
        privilege::record_change(tx, Privilege::ObjectLock(name.clone()), before.lock_days, days)?;
    }
    if let Some(is_disabled) = is_disabled {
        binding::record_block(tx, name, is_disabled)?;
    }
    match is_disabled {
        Some(true) => {
            console::end_sessions(tx, name)?;
            privilege::withdraw(tx, Privilege::Login(name.clone()))?;
        }
        Some(false) => privilege::give(tx, Privilege::Login(name.clone()))?,
        None => {}
    }

    Ok(ChangedUser { before, after })
}

/// Executes [`ClearHome`].
pub fn clear_home(tx: &mut Transaction<'_>, request: &ClearHome) -> Result<(), MetadataError> {
    let record = user::existing(&tx.state, &request.user)?;
    if record.home == Some(request.directory) {
        tx.put(USERS, request.user.clone(), &UserRecord { home: None, ..record });
        account::update(tx, &request.user)?;
    }
    Ok(())
}

/// Sets the longest retention in each of a user's buckets that has such a limit.
pub fn limit_object_locks(
    tx: &mut Transaction<'_>,
    user: &str,
    days: u32,
) -> Result<(), MetadataError> {
    for bucket in account::buckets(&tx.state, user)? {
        if LOCK_LIMITS.contains(&tx.state, bucket)? {
            tx.put(LOCK_LIMITS, bucket, &days.into());
        }
    }
    Ok(())
}

/// Fails if the user's maximum S3 object lock retention (`lock_days`) is too long.
fn check_settings(settings: &UserSettings) -> Result<(), Refusal> {
    (u64::from(settings.lock_days) <= RETENTION_DAYS_MAX).ok_or(Refusal::Malformed)
}

/// Revokes a user's name, and deletes its record and its access keys.
///
/// Its grants can stay, because the name can never be used again.
pub fn remove(
    tx: &mut Transaction<'_>,
    RemoveUser { name }: &RemoveUser,
) -> Result<(), MetadataError> {
    user::check_name(name)?;
    revocation::revoke(tx, &Revoked::User(name.clone()))?;
    binding::block_for_good(tx, name)?;

    // After a theft, only the revocation list shows that the user was an administrator.
    let groups = tx.get(USERS, name.clone())?.unwrap_or_default().groups;
    if tx.state.level >= FormatLevel::RELEASE_0_5 && groups.contains(ADMINISTRATORS) {
        let membership = GroupMembership { user: name.clone(), group: ADMINISTRATORS.to_owned() };
        privilege::withdraw(tx, Privilege::Membership(membership))?;
    }
    delete(tx, name)
}

/// Deletes the record and the access keys of a user whose name is revoked.
pub fn delete(tx: &mut Transaction<'_>, name: &str) -> Result<(), MetadataError> {
    let record = tx.get(USERS, name.to_owned())?.unwrap_or_default();
    binding::unbind(tx, name)?;
    for group in record.groups {
        let membership = GroupMembership { user: name.to_owned(), group };
        origin::delete(tx, CredentialId::Membership(membership));
    }

    console::store_password(tx, name, None)?;
    tx.delete(USERS, name.to_owned());
    for id in access_key::of_user(&tx.state, name)? {
        access_key::remove(tx, &id)?;
    }
    // Release the directories that the user's quota covered.
    Ok(account::update(tx, name)?)
}

/// Sets how many buckets a user may own.
pub fn set_bucket_limit(
    tx: &mut Transaction<'_>,
    request: &SetBucketLimit,
) -> Result<(), MetadataError> {
    let SetBucketLimit { ref user, buckets } = *request;
    let record = user::existing(&tx.state, user)?;

    privilege::record_change(tx, Privilege::Buckets(user.clone()), record.buckets_max, buckets)?;
    tx.put(USERS, user.clone(), &UserRecord { buckets_max: buckets, ..record });
    Ok(())
}

/// Sets a user's note, and returns the old one.
///
/// This dummy command exists only to test upgrades to a future format level.
pub fn set_note(tx: &mut Transaction<'_>, request: &SetNote) -> Result<u64, MetadataError> {
    let record = user::existing(&tx.state, &request.user)?;
    let old_note = *record.note;
    let note = request.note.min(tx.cluster()?.settings.trial_note_max).into();
    tx.put(USERS, request.user.clone(), &UserRecord { note, ..record });
    Ok(old_note)
}
