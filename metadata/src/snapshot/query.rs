//! Decides who may take, change, list and compare snapshots.
//!
//! [`past`](super::past) answers queries for the files in them.

use super::{catalog, diff, root};
use crate::access::{Access, Permit};
use crate::inode::past_view::{PastView, Snapshot};
use crate::inode::quota;
use crate::state::{PAST_BYTES, ROOTS, SNAPSHOTS};
use crate::table::{MetadataError, PageBudget};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    ChangeSnapshot, FileTarget, Right, SNAPSHOTTERS, SnapshotAction, SnapshotAuthor, SnapshotInfo,
    SnapshotRefusal,
};
use dfs_core::wire::metadata::{
    DiffPage, DiffSnapshots, ListRoots, ListSnapshots, RootInfo, RootPage,
};

/// Requires `manage` on the directory, and membership in the snapshotters group.
pub fn may_take_snapshots(
    access: &Access<'_>,
    directory: &FileTarget,
) -> Result<Permit, MetadataError> {
    let permit = access.require(directory, Right::Manage)?;
    let is_snapshotter =
        access.requester.is_privileged || access.requester.groups.contains(SNAPSHOTTERS);
    if is_snapshotter { Ok(permit) } else { Err(SnapshotRefusal::NotSnapshotter.into()) }
}

/// Checks that the caller may delete, hold or release a snapshot.
///
/// The command itself checks that a user deletes only its own snapshots.
pub fn may_change_snapshot(
    access: &Access<'_>,
    request: &ChangeSnapshot,
) -> Result<Permit, MetadataError> {
    // A mirror needs only `list` to delete the snapshots that it took itself.
    if request.action == SnapshotAction::Delete && was_taken_by_own_mirror(access, request)? {
        return access.require(&request.directory, Right::List);
    }

    let permit = may_take_snapshots(access, &request.directory)?;
    match request.action {
        SnapshotAction::Delete => {}
        SnapshotAction::Hold | SnapshotAction::Release => access.require_admin()?,
    }
    Ok(permit)
}

/// Returns true if the caller's own mirror took the snapshot.
fn was_taken_by_own_mirror(
    access: &Access<'_>,
    request: &ChangeSnapshot,
) -> Result<bool, MetadataError> {
    let root = match root::directory(access.view, &request.directory) {
        Err(MetadataError::Refused(_)) => return Ok(false),
        root => root?,
    };

    let author = SnapshotAuthor::Mirror(access.requester.user.clone());
    Ok(catalog::find(access.view, root, &request.name)?.is_some_and(|info| info.author == author))
}

/// Returns one page of the directories with snapshots ("roots") that the caller can see.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn list_roots(access: &Access<'_>, request: &ListRoots) -> Result<RootPage, MetadataError> {
    let mut rows = ROOTS.range(..).after_key(request.after).scan();
    let grant_paths = access.grant_paths()?;

    let mut page = RootPage::default();
    let mut budget = PageBudget::new(u32::MAX);
    let mut last_inode = None;
    while let Some((inode, record)) = rows.next(access.view)? {
        let may_list = access.requester.in_directory(access.view, inode)?.has(Right::List);
        let is_visible = may_list || grant_paths.contains(inode);
        let directory =
            if is_visible { Some(quota::directory_name(access.view, inode)?) } else { None };

        // Hidden roots also use up the budget, which bounds the work for one page.
        if !budget.take(directory.as_ref().map_or(0, |name| name.len())) {
            page.next = last_inode;
            break;
        }

        let kept_bytes = PAST_BYTES.get(access.view, inode)?.unwrap_or(0);
        if let Some(directory) = directory {
            page.roots.push(RootInfo {
                inode,
                directory,
                schedule: record.schedule,
                kept_bytes: if may_list { kept_bytes } else { 0 },
                has_mirror: may_list && record.mirror.is_some(),
            });
        }
        last_inode = Some(inode);
    }
    Ok(page)
}

/// Returns one page of a directory's snapshots.
///
/// Their sizes are zero unless the caller may list the directory.
///
/// # Errors
/// The caller has no right on the directory, and none below it.
pub fn list_snapshots(
    access: &Access<'_>,
    request: &ListSnapshots,
) -> Result<Vec<SnapshotInfo>, MetadataError> {
    let permit = access.check_visible(&request.directory)?.ok_or(Refusal::NotFound)?;
    let record = ROOTS
        .get(access.view, root::directory(access.view, &request.directory)?)?
        .unwrap_or_default();

    let mut page = Vec::new();
    let mut budget = PageBudget::new(u32::MAX);
    for number in record.snapshots.into_iter().filter(|number| Some(*number) > request.after) {
        let info = SNAPSHOTS.referred(access.view, number)?;
        if !budget.take(2 * info.name.len()) {
            break;
        }
        page.push(if permit.rights.has(Right::ListHistory) {
            info
        } else {
            SnapshotInfo { files: 0, bytes: 0, data_bytes: 0, ..info }
        });
    }
    Ok(page)
}

/// Returns one page of the differences between two states of a directory.
///
/// # Errors
/// The caller may not list the directory, or a snapshot does not exist.
pub fn diff_snapshots(
    access: &Access<'_>,
    request: &DiffSnapshots,
) -> Result<DiffPage, MetadataError> {
    access.require(&request.directory, Right::List.broad())?;
    let root = root::directory(access.view, &request.directory)?;

    // A grant that the directory gained in a mirror round does not cover its older snapshots.
    for name in std::iter::once(&request.from).chain(&request.to) {
        if let Some(info) = catalog::find(access.view, root, name)? {
            let past = PastView::new(access.view, Snapshot { root, number: info.number });
            if !access.requester.in_directory(&past, root)?.has(Right::ListHistory) {
                return Err(access.deny(root, b"", Right::List));
            }
        }
    }
    diff::page(access.view, root, request)
}
