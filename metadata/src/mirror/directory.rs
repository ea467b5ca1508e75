//! Lets a mirror's rounds move and delete marked directories, and find their originals.
//!
//! The mirror's user has no `manage`, so it cannot set a grant or a quota. See
//! docs/internals/mirrors.md.

use crate::access::Access;
use crate::bucket::{catalog, setting};
use crate::inode::{account, fence, grants, mark};
use crate::record::{EntryTarget, OriginalRecord};
use crate::state::{
    ACCOUNTS, BUCKET_SETTINGS, BUCKETS, GRANTS, ORIGINALS, QUOTAS, ROOTS, Transaction,
};
use crate::table::{MetadataError, PageBudget, StateError, StateReader};
use crate::tree::path::{self, NameLookup};
use crate::tree::{deleted_settings, policy};
use dfs_core::format::{FormatLevel, encoding};
use dfs_core::limit::{DIRECTORY_PAIRS_MAX, LIST_PAGE_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    BucketChange, ChangeBucket, DeletedSettings, DirectoryPair, FilePath, FileTarget,
    MirrorRefusal, RecordOriginals, RemoveBucket, Right, TargetRole,
};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{ListDeletedSettings, ListMarkedCopies, MarkedCopies, MarkedCopy};
use std::collections::BTreeSet;

/// Executes [`RecordOriginals`]. Each row is deleted with its directory.
pub fn record_originals(
    tx: &mut Transaction<'_>,
    request: &RecordOriginals,
) -> Result<(), MetadataError> {
    if request.pairs.len() > DIRECTORY_PAIRS_MAX {
        return Err(Refusal::TooLarge.into());
    }
    let TargetRole { source, added, .. } = target_role(&tx.state, request.root)?;

    for &DirectoryPair { original, copy } in &request.pairs {
        let is_in_round = match path::check_start(&tx.state, copy) {
            Ok(()) => {
                fence::is_round_in(tx, copy, copy)?
                    && mark::above(&tx.state, copy)?.0.contains(&request.root)
            }
            Err(MetadataError::Refused(_)) => false,
            Err(error) => return Err(error),
        };
        is_in_round.ok_or(MirrorRefusal::Superseded)?;

        if request.reuses_buckets {
            withdraw_grants(tx, request.root, copy)?;
        }
        tx.put(ORIGINALS, copy, &OriginalRecord { source, added, inode: original });
    }
    Ok(())
}

/// Ends the grants of a directory below the target `root`, and a bucket's policy, as its deletion
/// would. Format level 4 refuses a directory that is no bucket.
fn withdraw_grants(
    tx: &mut Transaction<'_>,
    root: InodeId,
    directory: InodeId,
) -> Result<(), MetadataError> {
    if directory == root {
        return Err(Refusal::Malformed.into());
    }

    // The policy of a bucket further up names paths, so its rights are meant for any directory.
    let mut settings = None;
    if tx.state.level < FormatLevel::RELEASE_0_5 || BUCKETS.contains(&tx.state, directory)? {
        let change = BucketChange::Policy(None);
        setting::change(tx, &ChangeBucket { bucket: directory, change })?;
    } else if let Some(bucket) = policy::bucket_above(&tx.state, directory)? {
        settings = tx.get(BUCKET_SETTINGS, bucket)?;
    }
    let old_grants = grants::on(&tx.state, directory)?.0;
    let withdrawn = match &settings {
        Some(record) => setting::acl(&tx.state, directory, record)?,
        None => old_grants.clone(),
    };

    // A resumed round repeats the request, which must not overwrite the record.
    if !withdrawn.is_empty() {
        deleted_settings::record(tx, directory)?;
        if withdrawn != old_grants {
            deleted_settings::supersede(tx, directory, |record| {
                record.grants.retain(|principal, _| withdrawn.contains_key(principal));
            })?;
        }
    }
    for (principal, rights) in &withdrawn {
        grants::set(tx, directory, principal, old_grants[principal].without(*rights))?;
    }
    Ok(())
}

/// Turns the bucket at `path` into a plain directory, if a round is about to move or remove it.
///
/// A bucket cannot lose its name. Only the mirror of a whole file system has buckets below it.
pub fn release_bucket(tx: &mut Transaction<'_>, path: &FilePath) -> Result<(), MetadataError> {
    if tx.counters.mirrors > 0
        && fence::is_round_in(tx, InodeId::ROOT, InodeId::ROOT)?
        && let NameLookup::Found(_, EntryTarget::Directory(id)) = path::look(&tx.state, path)?
        && BUCKETS.contains(&tx.state, id)?
    {
        catalog::remove(tx, &RemoveBucket { bucket: id, keeps_files: true })?;
    }
    Ok(())
}

fn target_role(view: &dyn StateReader, root: InodeId) -> Result<TargetRole, MetadataError> {
    let record = ROOTS.get(view, root)?.unwrap_or_default();
    Ok(record.target().cloned().ok_or(MirrorRefusal::NotTarget)?)
}

/// Returns the cluster's next `limit` directories with grants, a quota or snapshots, by id.
fn next_marked(
    view: &dyn StateReader,
    after: Option<InodeId>,
    limit: usize,
) -> Result<Vec<InodeId>, StateError> {
    let mut directories = BTreeSet::new();
    if limit > 0 {
        directories.extend(GRANTS.range(..).after_key(after).keys(view, limit)?);
        directories.extend(QUOTAS.range(..).after_key(after).keys(view, limit)?);
        directories.extend(ACCOUNTS.range(..).after_key(after).keys(view, limit)?);
        directories.extend(ROOTS.range(..).after_key(after).keys(view, limit)?);
    }
    Ok(directories.into_iter().take(limit).collect())
}

/// Returns one page of a target's marked directories, with their originals.
///
/// # Errors
/// The directory is not a target, or the caller is neither its user nor an administrator.
pub fn list_marked_copies(
    access: &Access<'_>,
    ListMarkedCopies { root, after, limit }: ListMarkedCopies,
) -> Result<MarkedCopies, MetadataError> {
    access.require(&FileTarget::Inode(root), Right::List)?;
    let role = target_role(access.view, root)?;
    access.owns(&role.user).ok_or(MirrorRefusal::OtherUser)?;

    let original_of = |copy: InodeId| -> Result<Option<InodeId>, StateError> {
        let record = ORIGINALS.get(access.view, copy)?;
        Ok(record.filter(|record| record.belongs_to(&role)).map(|record| record.inode))
    };
    let mut page =
        MarkedCopies { root_original: original_of(root)?, copies: Vec::new(), next: None };
    let mut budget = PageBudget::new(u32::MAX);

    for inode in next_marked(access.view, after, LIST_PAGE_MAX.min(limit as usize))? {
        let is_below_root = inode != root
            && account::is_linked(access.view, inode)?
            && mark::above(access.view, inode)?.0.contains(&root);
        if is_below_root {
            let path = deleted_settings::path_below(access.view, root, inode)?;
            if !budget.take(path.len()) {
                break;
            }
            page.copies.push(MarkedCopy { inode, path, original: original_of(inode)? });
        }
        page.next = Some(inode);
    }
    Ok(page)
}

/// Returns one page of the deleted directories' settings whose paths are directories again.
///
/// # Errors
/// The caller is not an administrator.
pub fn list_deleted_settings(
    access: &Access<'_>,
    request: &ListDeletedSettings,
) -> Result<Vec<DeletedSettings>, MetadataError> {
    access.require_admin()?;
    let mut page = Vec::new();
    let mut budget = PageBudget::new(u32::MAX);

    for record in deleted_settings::all(access.view, request.root)? {
        let prefix = NameBytes::concat(&[&record.path, b"/"]);
        if request.after.as_ref().is_some_and(|after| record.path <= *after)
            || path::directory_at(access.view, request.root, &prefix)?.is_none()
        {
            continue;
        }

        if !budget.take(encoding::size(&record)) {
            break;
        }
        page.push(record);
    }
    Ok(page)
}
