//! Changes the groups of users.

use super::{console, user};
use crate::cluster::{origin, privilege};
use crate::state::{Transaction, USERS};
use crate::table::MetadataError;
use dfs_core::limit::{CHANGED_MEMBERS_MAX, USER_GROUPS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ADMINISTRATORS, ANONYMOUS, CredentialId, EVERYONE, GroupMembership, Privilege, SetMembership,
};

/// Adds users to a group, or removes them. Returns the users whose membership changed.
pub fn set_membership(
    tx: &mut Transaction<'_>,
    request: &SetMembership,
) -> Result<Vec<String>, MetadataError> {
    let SetMembership { group, users, is_member } = request;
    user::check_name(group)?;
    if users.len() > CHANGED_MEMBERS_MAX {
        return Err(Refusal::TooLarge.into());
    } else if [EVERYONE, ANONYMOUS].contains(&group.as_str()) {
        return Err(Refusal::BuiltInGroup.into());
    }

    let mut changed_users = Vec::new();
    for user in users {
        let mut record = user::existing(&tx.state, user)?;
        // From now on, the user's provider does not decide about this membership.
        if record.binding.as_mut().is_some_and(|binding| binding.groups.remove(group)) {
            tx.put(USERS, user.clone(), &record);
        }

        let is_changed = if *is_member {
            record.groups.insert(group.clone())
        } else {
            record.groups.remove(group)
        };
        if is_changed {
            if record.groups.len() > USER_GROUPS_MAX {
                return Err(Refusal::TooManyGroups { user: user.clone() }.into());
            }
            tx.put(USERS, user.clone(), &record);
            changed_users.push(user.clone());

            let membership = GroupMembership { user: user.clone(), group: group.clone() };
            record_membership(tx, membership, *is_member)?;
        }
    }

    Ok(changed_users)
}

/// Records who added a group's member, or lists its removal so that a recovery cannot undo it.
fn record_membership(
    tx: &mut Transaction<'_>,
    membership: GroupMembership,
    is_member: bool,
) -> Result<(), MetadataError> {
    let credential = CredentialId::Membership(membership.clone());
    if is_member {
        origin::set_to_caller(tx, credential)?;
        privilege::give(tx, Privilege::Membership(membership))
    } else {
        if membership.group == ADMINISTRATORS {
            console::end_sessions(tx, &membership.user)?;
        }
        origin::delete(tx, credential);
        privilege::withdraw(tx, Privilege::Membership(membership))
    }
}
