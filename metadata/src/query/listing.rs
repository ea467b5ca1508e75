//! Lists files, the trash and open uploads for a caller.
//!
//! A listing is checked once, at its directory. If the caller lacks `list` there, it sees only the
//! directories that lead to its grants, and the contents below those grants. A listing never reads
//! hidden names, so neither its pages nor its timing reveal them.

use super::past;
use crate::access::{Access, Permit, directory_of};
use crate::commit::open_upload;
use crate::state::REMOVED;
use crate::table::{MetadataError, PageBudget};
use crate::tree::{deleted, level, listing};
use dfs_core::model::{NameMatch, Right};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::Timestamp;
use dfs_core::wire::metadata::{
    DeletedPage, EntryPage, ListDeleted, ListFiles, ListLevel, ListUploads, TrashLosses, UploadList,
};
use std::cmp::Reverse;

/// Returns one page of the files and directories in one directory.
///
/// # Errors
/// The caller may not list the directory, and has no grant below it.
pub fn list_level(access: &Access<'_>, request: &ListLevel) -> Result<EntryPage, MetadataError> {
    if let Some(path) =
        past::snapshot_path(access, request.start, &request.prefix, NameMatch::Prefix)?
    {
        return past::list_level_in_snapshots(access, &path, request.after.as_ref(), request.limit);
    }

    let path = directory_of(&request.prefix);
    if access.rights_at(request.start, path)?.has(Right::List) {
        return level::list_level(access.view, request);
    }

    // Without `list`, show only the subdirectories that lead to the caller's grants.
    let walk = access.descend(request.start, path)?;
    let grant_paths = access.grant_paths()?;
    let subdirectories = walk.directory.map_or_default(|directory| grant_paths.through(directory));
    if subdirectories.is_empty() {
        return Err(access.deny(request.start, path, Right::List));
    }

    let mut page = EntryPage::default();
    let mut budget = PageBudget::new(request.limit);
    for (component, id) in subdirectories {
        let name = NameBytes::concat(&[path, &component]);
        let is_on_earlier_page = request.after.as_ref().is_some_and(|after| name <= *after);
        if !name.starts_with(&request.prefix) || is_on_earlier_page {
            continue;
        }

        let mut entry = listing::entry_at(access.view, &name, id)?;
        Permit::by_name(walk.rights | access.requester.granted_on(access.view, id)?)
            .conceal(&mut entry);
        page.more = !budget.take(entry.bytes());
        if page.more {
            break;
        }
        page.entries.push(entry);
    }
    Ok(page)
}

/// Returns one page of the files below a prefix.
///
/// # Errors
/// The caller may not list the directory of the prefix, and has no grant below it.
pub fn list(access: &Access<'_>, request: &ListFiles) -> Result<EntryPage, MetadataError> {
    if let Some(path) =
        past::snapshot_path(access, InodeId::ROOT, &request.prefix, NameMatch::Prefix)?
    {
        return past::list_in_snapshots(access, &path, request);
    }

    // Return the first non-empty page among the subtrees that the caller may list.
    let mut prefixes = access.listable(&request.prefix)?.into_iter();
    while let Some(prefix) = prefixes.next() {
        // Drop the cursor when entering a new subtree, so that its first page includes the
        // directory itself.
        let after =
            request.after.clone().filter(|after| prefix == request.prefix || *after >= prefix);
        let page = listing::list(access.view, &ListFiles { prefix, after, limit: request.limit })?;
        if !page.entries.is_empty() || page.more {
            return Ok(EntryPage { more: page.more || prefixes.len() > 0, ..page });
        }
    }
    Ok(EntryPage::default())
}

/// Returns one page of the trash items that can be restored at `now`.
///
/// # Errors
/// The caller may not list the prefix's directory, and has no grant below it.
pub fn list_deleted(
    access: &Access<'_>,
    now: Timestamp,
    request: &ListDeleted,
) -> Result<DeletedPage, MetadataError> {
    // With `whole_name`, the request is for one exact path, so subtrees below it do not match.
    let prefixes = access.listable_with(&request.prefix, Right::ListHistory)?.into_iter();
    let mut prefixes = prefixes.filter(|prefix| !request.whole_name || *prefix == request.prefix);

    // Return the first non-empty page among the subtrees that the caller may list. It also has the
    // losses of the empty ones.
    let mut losses = Some(TrashLosses::default());
    while let Some(prefix) = prefixes.next() {
        let subtree_request = ListDeleted { prefix, ..request.clone() };
        let page = deleted::list_deleted(access.view, &access.requester, now, &subtree_request)?;
        losses = losses.zip(page.losses.0).map(|(earlier, later)| earlier.join(later));
        if !page.files.is_empty() || page.next.is_some() {
            // At the end of this subtree, point the cursor at the start of the next one.
            let next =
                page.next.or_else(|| Some(REMOVED.encode(&(prefixes.next()?, Reverse(u64::MAX)))));
            return Ok(DeletedPage { files: page.files, next, losses: losses.into() });
        }
    }
    Ok(DeletedPage { losses: losses.into(), ..DeletedPage::default() })
}

/// Returns one page of the open uploads.
///
/// # Errors
/// The caller may not list the prefix's directory, and has no grant below it.
pub fn list_uploads(
    access: &Access<'_>,
    request: &ListUploads,
) -> Result<UploadList, MetadataError> {
    // Return the first non-empty page among the subtrees that the caller may list.
    let mut prefixes = access.listable(&request.prefix)?.into_iter();
    while let Some(prefix) = prefixes.next() {
        let page = open_upload::list_uploads(
            access.view,
            &access.requester,
            &ListUploads { prefix, ..request.clone() },
        )?;
        if !page.uploads.is_empty() || page.more {
            return Ok(UploadList { more: page.more || prefixes.len() > 0, ..page });
        }
    }
    Ok(UploadList { uploads: Vec::new(), more: false })
}
