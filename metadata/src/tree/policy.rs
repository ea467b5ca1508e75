//! Keeps the grants of a bucket policy at the paths that the policy names.
//!
//! A grant is stored on a directory, and would move with it. So a policy's grant is *detached* when
//! its directory loses its path, and *attached* to the next directory that has that path. Both
//! happen in the log entry that changes the names.

use super::path;
use crate::cluster::{origin, revocation};
use crate::inode::{description, grants, inodes, level_4, mark, past_file};
use crate::record::{DetachedGrant, EntryTarget, PolicyRights};
use crate::state::{BUCKET_SETTINGS, GRANTED_TO, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{FilePath, Principal, Revoked, Rights};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use std::collections::BTreeSet;

/// The directories of a tree on which the policy of its bucket has grants.
pub struct NamedDirectories {
    bucket: InodeId,
    directories: BTreeSet<InodeId>,
}

/// Returns the directories at or below `tree` that a policy names, or `None` if there are none.
pub fn named_in(
    view: &dyn StateReader,
    tree: EntryTarget,
) -> Result<Option<NamedDirectories>, StateError> {
    let EntryTarget::Directory(top) = tree else { return Ok(None) };
    if !mark::contains_marked(view, top, &inodes::referred(view, top)?)? {
        return Ok(None);
    }
    // A bucket itself never changes its path.
    let Some(bucket) = bucket_above(view, top)?.filter(|bucket| *bucket != top) else {
        return Ok(None);
    };

    let mut directories = BTreeSet::new();
    for PolicyRights { directory, .. } in
        BUCKET_SETTINGS.get(view, bucket)?.unwrap_or_default().granted
    {
        if inodes::get(view, directory)?.is_some()
            && path::find_above(view, directory, |id, _| (id == top).then_some(()))?.is_some()
        {
            directories.insert(directory);
        }
    }
    Ok((!directories.is_empty()).then_some(NamedDirectories { bucket, directories }))
}

/// Takes a policy's grants off a tree that is about to be moved or removed.
///
/// This changes the inodes of the directories that lose their last grant.
pub fn detach(tx: &mut Transaction<'_>, tree: EntryTarget) -> Result<(), MetadataError> {
    let Some(NamedDirectories { bucket, directories }) = named_in(&tx.state, tree)? else {
        return Ok(());
    };

    let mut record = BUCKET_SETTINGS.referred(&tx.state, bucket)?;
    for grant in record.granted.extract_if(.., |grant| directories.contains(&grant.directory)) {
        record.detached.extend(detached_form(&tx.state, &grant)?);
        withdraw(tx, &grant)?;
    }
    tx.put(BUCKET_SETTINGS, bucket, &record);
    Ok(())
}

/// Removes the rights that a policy added to a directory in the tree.
pub fn withdraw(tx: &mut Transaction<'_>, grant: &PolicyRights) -> Result<(), MetadataError> {
    let PolicyRights { directory, ref principal, added, .. } = *grant;
    let Some(current) = tx.get(GRANTED_TO, (principal.clone(), directory))? else { return Ok(()) };
    grants::set_as(tx, current.author, directory, principal, current.rights.revoke(added))
}

/// Describes a grant by its path. Leaves out the rights that somebody has revoked meanwhile.
fn detached_form(
    view: &dyn StateReader,
    grant: &PolicyRights,
) -> Result<Option<DetachedGrant>, StateError> {
    let PolicyRights { directory, ref principal, wanted, .. } = *grant;
    let Some(current) = GRANTED_TO.get(view, (principal.clone(), directory))? else {
        return Ok(None);
    };
    let rights = wanted & current.rights;
    let Some((_, origin)) = grants::by_origin(view, directory, principal, rights)?.pop() else {
        return Ok(None);
    };

    let (maker, made) = origin.map_or_default(|origin| (origin.maker, origin.made));
    let name = description::path_bytes_of(view, directory, &inodes::referred(view, directory)?)?;
    Ok(Some(DetachedGrant {
        path: NameBytes::concat(&[&name, b"/"]),
        principal: principal.clone(),
        rights,
        author: current.author,
        outlives_maker: revocation::has_maker_ended(view, &maker)?,
        maker,
        made,
    }))
}

/// Returns the caller's grant for a path that has no directory yet.
pub fn new_detached(
    tx: &Transaction<'_>,
    path: &FilePath,
    principal: Principal,
    rights: Rights,
) -> Result<DetachedGrant, MetadataError> {
    if !Principal::is_name(principal.name()) || !level_4::can_store(tx, rights) {
        return Err(Refusal::Malformed.into());
    }

    let start = past_file::prefix_of(&tx.state, path.start)?;
    Ok(DetachedGrant {
        path: NameBytes::concat(&[&start, &path.name.prefix()]),
        principal,
        rights,
        author: if tx.request.is_privileged { String::new() } else { tx.request.user.clone() },
        maker: origin::caller(tx)?,
        made: tx.request.received,
        outlives_maker: false,
    })
}

/// Notes that a directory gets a name in `parent`, for [`attach_all`].
pub fn note_new_directory(tx: &mut Transaction<'_>, parent: InodeId) -> Result<(), StateError> {
    tx.buckets_with_new_directories.extend(bucket_above(&tx.state, parent)?);
    Ok(())
}

/// Attaches each detached grant whose path has got a directory in this transaction.
///
/// Fails if that directory would have too many grants.
pub fn attach_all(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    for bucket in std::mem::take(&mut tx.buckets_with_new_directories) {
        let Some(mut record) = tx.get(BUCKET_SETTINGS, bucket)? else { continue };
        let detached_count = record.detached.len();

        for grant in std::mem::take(&mut record.detached) {
            match path::directory_at(&tx.state, InodeId::ROOT, &grant.path)? {
                None => record.detached.push(grant),
                Some(_) if has_lapsed(&tx.state, &grant)? => {}
                Some(directory) => record.granted.push(attach(tx, grant, directory)?),
            }
        }

        if record.detached.len() < detached_count {
            tx.put(BUCKET_SETTINGS, bucket, &record);
        }
    }
    Ok(())
}

/// Returns true if a grant's user was removed, or its maker revoked, while it was detached.
///
/// An administrator who cleans up after a stolen key cannot see a detached grant.
fn has_lapsed(view: &dyn StateReader, grant: &DetachedGrant) -> Result<bool, StateError> {
    if let Principal::User(name) = &grant.principal
        && revocation::is_revoked(view, &Revoked::User(name.clone()))?
    {
        return Ok(true);
    }
    Ok(!grant.outlives_maker && revocation::has_maker_ended(view, &grant.maker)?)
}

/// Adds a grant to a directory, on behalf of whoever set the policy.
fn attach(
    tx: &mut Transaction<'_>,
    grant: DetachedGrant,
    directory: InodeId,
) -> Result<PolicyRights, MetadataError> {
    let DetachedGrant { principal, rights, author, maker, made, .. } = grant;
    let old_rights = grants::on(&tx.state, directory)?.0.remove(&principal).unwrap_or_default();
    let added = rights.without(old_rights);

    grants::set_as(tx, author, directory, &principal, old_rights | rights)?;
    for id in grants::origin_ids(directory, &principal, added) {
        origin::set(tx, id, maker.clone(), made)?;
    }
    Ok(PolicyRights { directory, principal, wanted: rights, added })
}

/// Returns the bucket at or above a directory, if there is one.
pub fn bucket_above(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Option<InodeId>, StateError> {
    path::find_above(view, directory, |id, state| state.marks.is_bucket.then_some(id))
}
