//! Finds, describes and lists users, and checks their names.

use crate::access::Access;
use crate::cluster::revocation;
use crate::record::UserRecord;
use crate::state::USERS;
use crate::table::{MetadataError, PageBudget, StateReader};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{Principal, Revoked};
use dfs_core::wire::metadata::{CallerInfo, ListUsers, UserInfo};

/// Fails unless `name` is a valid name for a user or group.
pub fn check_name(name: &str) -> Result<(), Refusal> {
    Principal::is_name(name).ok_or(Refusal::Malformed)
}

/// Fails if a user name is invalid, or belonged to a removed user.
pub fn check_usable(view: &dyn StateReader, user: &str) -> Result<(), MetadataError> {
    check_name(user)?;
    if revocation::is_revoked(view, &Revoked::User(user.to_owned()))? {
        return Err(Refusal::UserRemoved { user: user.to_owned() }.into());
    }
    Ok(())
}

/// Returns a user's record. Fails if the user was never added, or was removed.
pub fn existing(view: &dyn StateReader, user: &str) -> Result<UserRecord, MetadataError> {
    check_usable(view, user)?;
    Ok(USERS
        .get(view, user.to_owned())?
        .ok_or_else(|| Refusal::UnknownUser { user: user.to_owned() })?)
}

/// Converts a user's stored record into the form that replies use.
pub fn info(name: String, record: UserRecord) -> UserInfo {
    let UserRecord { groups, buckets_max, settings, home, binding, password, .. } = record;
    UserInfo {
        name,
        groups: groups.into_iter().collect(),
        buckets_max,
        settings,
        home,
        binding,
        has_password: password.is_some(),
    }
}

/// Returns the name and the groups of the caller.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn who_am_i(access: &Access<'_>) -> Result<CallerInfo, MetadataError> {
    let name = access.requester.user.clone();
    let record = USERS.get(access.view, name.clone())?.unwrap_or_default();
    Ok(CallerInfo { user: info(name, record), is_admin: access.requester.is_privileged })
}

/// Returns a user with its groups.
///
/// # Errors
/// The caller is not an administrator, or the user was never added or was removed.
pub fn show_user(access: &Access<'_>, name: &str) -> Result<UserInfo, MetadataError> {
    access.require_admin()?;
    Ok(info(name.to_owned(), existing(access.view, name)?))
}

/// Returns one page of the users.
///
/// # Errors
/// The caller is not an administrator.
pub fn list_users(
    access: &Access<'_>,
    request: &ListUsers,
) -> Result<Vec<UserInfo>, MetadataError> {
    access.require_admin()?;
    let rows = USERS.range(..).after_key(request.after.clone()).rows(access.view, LIST_PAGE_MAX)?;
    let users = rows.into_iter().map(|(name, record)| info(name, record));

    let mut budget = PageBudget::new(u32::MAX);
    Ok(users.take_while(|user| budget.take(user.groups.iter().map(String::len).sum())).collect())
}
