//! Keeps users from gaining rights on a name that others use.
//!
//! This could happen by creating a bucket with that name, or through a grant above a new user's
//! home.

use crate::cluster::revocation;
use crate::inode::{description, fence, grants, inodes, mark};
use crate::record::EntryTarget;
use crate::state::{GRANTED_TO, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use crate::tree::former_name;
use crate::tree::path::{self, NameLookup};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{AddUser, BucketRefusal, CreateBucket, Principal, Revoked, SharedHome};
use dfs_core::types::id::InodeId;

/// Refuses a new bucket whose name is reserved. Not called for administrators.
pub fn check_bucket(
    view: &dyn StateReader,
    create: &CreateBucket,
    user: &str,
) -> Result<(), MetadataError> {
    // A reservation matters only if the request would create a new directory under that name.
    let is_new = !create.adopts
        && matches!(path::look(view, &create.name.directory().into())?, NameLookup::Free(_));
    if is_new && !former_name::is_free_for(view, &create.name, user)? {
        return Err(BucketRefusal::NameReserved.into());
    }
    Ok(())
}

/// Refuses a new user if someone else has a grant on or above its home directory.
///
/// Grants on the root do not count: they are meant to cover everything, for example for backups.
/// Neither do an administrator's grants above the home, such as that for a login server.
pub fn check_home(
    tx: &Transaction<'_>,
    AddUser { name, home, .. }: &AddUser,
) -> Result<(), MetadataError> {
    let Some(home) = home else { return Ok(()) };
    let path = home.directory.clone().into();
    let view = &tx.state;
    let existing_home = match path::look(view, &path)? {
        NameLookup::Found(_, EntryTarget::Directory(id)) => Some(id),
        NameLookup::Found(_, EntryTarget::File(_))
        | NameLookup::Free(_)
        | NameLookup::BelowFile => None,
    };
    let deepest_directory = match existing_home {
        Some(id) => id,
        None => path::last_directory(view, &path)?,
    };

    for id in mark::above(view, deepest_directory)?.0.into_iter().filter(|id| *id != InodeId::ROOT)
    {
        let trusts_administrators = Some(id) != existing_home;

        for principal in grants::on(view, id)?.0.into_keys() {
            if trusts_administrators && is_by_administrator(view, id, &principal)? {
                continue;
            }
            if fence::is_mirror_grant(view, id, &principal)? {
                continue;
            }
            if is_foreign(view, id, &principal, name)? {
                let directory = description::path_bytes_of(view, id, &inodes::referred(view, id)?)?;
                return Err(Refusal::HomeShared(SharedHome { directory, principal }.into()).into());
            }
        }
    }
    Ok(())
}

/// Returns true if the grant to `holder` would expose the home of `user` to others.
///
/// A user's grant does, unless that user is `user` or was removed. A group's grant does, unless an
/// administrator made it.
fn is_foreign(
    view: &dyn StateReader,
    directory: InodeId,
    holder: &Principal,
    user: &str,
) -> Result<bool, StateError> {
    Ok(match holder {
        Principal::User(other) => {
            other != user && !revocation::is_revoked(view, &Revoked::User(other.clone()))?
        }
        Principal::Group(_) => !is_by_administrator(view, directory, holder)?,
    })
}

/// Returns true if an administrator made the last change to the grant to `holder`.
fn is_by_administrator(
    view: &dyn StateReader,
    directory: InodeId,
    holder: &Principal,
) -> Result<bool, StateError> {
    Ok(GRANTED_TO.referred(view, (holder.clone(), directory))?.author.is_empty())
}
