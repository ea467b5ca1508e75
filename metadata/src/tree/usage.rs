//! Answers usage and quota requests from the totals stored for each directory.
//!
//! Only the search for wasteful files reads below a directory.

use super::{path, replication};
use crate::inode::quota::ApplyingQuota;
use crate::inode::usage::{self, QuotaUsage};
use crate::inode::{account, description, inodes, mark, quota};
use crate::record::{Amount, Charges, EntryTarget, InodeRecord, MarkedDirectories, saturated};
use crate::state::{ACCOUNTS, ENTRIES, QUOTAS, SUBDIRECTORIES};
use crate::table::{MetadataError, PageBudget, ReadScope, StateError, StateReader};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::model::EventPlace;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{
    ListQuotas, ListUsage, QuotaAmount, QuotaInfo, QuotaPage, ShowUsage, TargetUsage, UnnamedUsage,
    Usage, UsagePage,
};
use std::collections::{BTreeSet, BinaryHeap};

/// Maximum number of entries that [`wasteful_files`] reads.
const WASTE_SEARCH_ENTRIES_MAX: usize = 20_000;
/// Maximum number of files that [`wasteful_files`] returns.
const WASTEFUL_FILES_MAX: usize = 3;

/// The quotas and replication factor for writes to a file or below a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteLimits {
    /// The quotas, nearest first.
    pub quotas: Vec<QuotaInfo>,
    /// The number of replicas of new chunks.
    pub copies: u8,
}

/// Returns the usage of a directory or file, and the quotas that apply to it.
///
/// # Errors
/// [`NotFound`](dfs_core::model::refusal::Refusal::NotFound) if there is no such directory or file.
pub fn show_usage(
    view: &dyn StateReader,
    request: &ShowUsage,
) -> Result<TargetUsage, MetadataError> {
    let (id, _, record) = path::resolve(view, None, &request.target)?;
    if record.directory().is_some() {
        view.note_scope(ReadScope::Tree(id));
    } else {
        view.note_summary(id);
    }

    let trash = usage::charges(view, id)?.trash;
    let trash = QuotaAmount { bytes: saturated(trash.bytes), files: saturated(trash.files) };

    Ok(TargetUsage {
        usage: of_inode(view, id, &record)?,
        quotas: quotas_above(view, id, &record)?,
        trash,
    })
}

/// Returns one page of the directories in a directory, with their usage.
///
/// # Errors
/// [`DirectoryGone`](dfs_core::model::refusal::Refusal::DirectoryGone) if there is no such directory.
pub fn list_usage(view: &dyn StateReader, request: &ListUsage) -> Result<UsagePage, MetadataError> {
    let ListUsage { directory, after } = *request;
    path::check_start(view, directory)?;
    view.note_scope(ReadScope::Tree(directory));

    let mut page = UsagePage { directories: Vec::new(), more: false };
    let mut budget = PageBudget::new(u32::MAX);
    let rows = SUBDIRECTORIES.range((directory, InodeId(0))..=(directory, InodeId(u64::MAX)));
    let mut rows = rows.after_key(after.map(|after| (directory, after))).scan();

    while let Some((key @ (_, id), ())) = rows.next(view)? {
        let record = inodes::referred(view, id)?;
        let name =
            record.first_link().ok_or_else(|| SUBDIRECTORIES.damaged(key))?.component.clone();
        if !budget.take(name.len()) {
            page.more = true;
            break;
        }
        page.directories.push((name, of_inode(view, id, &record)?));
    }

    Ok(page)
}

/// Returns one page of quotas, for the directories that `is_shown` accepts.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn list_quotas(
    view: &dyn StateReader,
    request: &ListQuotas,
    is_shown: impl Fn(InodeId) -> Result<bool, StateError>,
) -> Result<QuotaPage, StateError> {
    // A directory can have its own quota, count towards a user's quota, or both.
    let mut ids =
        BTreeSet::from_iter(QUOTAS.range(..).after_key(request.after).keys(view, LIST_PAGE_MAX)?);
    ids.extend(ACCOUNTS.range(..).after_key(request.after).keys(view, LIST_PAGE_MAX)?);

    let mut quotas = Vec::new();
    let mut budget = PageBudget::new(u32::MAX);
    let mut cursor = None;
    for &directory in ids.iter().take(LIST_PAGE_MAX) {
        if account::is_linked(view, directory)? && is_shown(directory)? {
            let infos = quotas_listed_at(view, directory)?;
            if !infos.iter().all(|info| budget.take(info.directory.len())) {
                return Ok(QuotaPage { quotas, next: cursor });
            }
            quotas.extend(infos);
        }
        cursor = Some(directory);
    }

    let has_more = ids.len() >= LIST_PAGE_MAX;
    Ok(QuotaPage { quotas, next: if has_more { cursor } else { None } })
}

/// Returns the quotas that a listing shows for one directory.
fn quotas_listed_at(
    view: &dyn StateReader,
    directory: InodeId,
) -> Result<Vec<QuotaInfo>, StateError> {
    let mut infos = Vec::new();

    for quota in quota::of_marked(view, &MarkedDirectories(vec![directory]))? {
        // List a user's quota only once, at the oldest of the user's directories.
        let mut has_older_directory = false;
        if let Some(user) = &quota.user {
            for older in account::directories(view, user)?
                .into_iter()
                .take_while(|other| *other != directory)
            {
                has_older_directory |= account::is_linked(view, older)?;
            }
        }

        if !has_older_directory {
            infos.push(describe(view, quota)?);
        }
    }

    Ok(infos)
}

/// Returns the quota of the root, if it has one.
///
/// # Errors
/// The state cannot be read.
pub fn root_quota(view: &dyn StateReader) -> Result<Option<QuotaInfo>, StateError> {
    let Some(quota) = QUOTAS.get(view, InodeId::ROOT)? else { return Ok(None) };
    describe(view, ApplyingQuota { directory: InodeId::ROOT, quota, user: None }).map(Some)
}

/// Returns the files under a quota whose blobs hold the most overwritten bytes, worst first.
///
/// The search reads a bounded number of entries, so it can miss files in very large directories.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn wasteful_files(
    view: &dyn StateReader,
    quota: &QuotaInfo,
) -> Result<Vec<EventPlace>, StateError> {
    let roots = match quota.user.as_ref() {
        Some(user) => account::directories(view, user)?,
        None => vec![quota.inode],
    };

    // Visit the directories with the most unused bytes first.
    let mut directories: BinaryHeap<_> = roots.into_iter().map(|root| (i128::MAX, root)).collect();
    let mut files = BTreeSet::new();
    let mut entry_budget = WASTE_SEARCH_ENTRIES_MAX;
    while entry_budget > 0
        && let Some((_, directory)) = directories.pop()
    {
        let entries = ENTRIES.range(
            (directory, NameBytes::default())..(InodeId(directory.0 + 1), NameBytes::default()),
        );
        for (_, target) in entries.rows(view, entry_budget)? {
            entry_budget -= 1;
            match target {
                EntryTarget::File(id) => {
                    files.insert((inodes::referred(view, id)?.unused_bytes(), id));
                }
                EntryTarget::Directory(id) => {
                    let unused_bytes = usage::of_tree(view, id)?.unused_bytes;
                    if unused_bytes > 0 {
                        directories.push((unused_bytes, id));
                    }
                }
            }
        }
    }

    let mut places = Vec::new();
    for (_, id) in
        files.into_iter().rev().take_while(|(bytes, _)| *bytes > 0).take(WASTEFUL_FILES_MAX)
    {
        let name = description::name_of(view, id, &inodes::referred(view, id)?)?;
        places.push(EventPlace::new(id, name.as_bytes()));
    }
    Ok(places)
}

/// Returns the write limits of a file or directory, or `None` if it does not exist.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn write_limits(
    view: &dyn StateReader,
    id: InodeId,
) -> Result<Option<WriteLimits>, MetadataError> {
    let Some(record) = inodes::get(view, id)? else { return Ok(None) };
    let copies = replication::of_inode(view, id, &record)?.copies;
    Ok(Some(WriteLimits { quotas: quotas_above(view, id, &record)?, copies }))
}

/// Returns the usage of a file, or of the whole tree below a directory.
fn of_inode(
    view: &dyn StateReader,
    inode: InodeId,
    record: &InodeRecord,
) -> Result<Usage, StateError> {
    let sums = if record.directory().is_some() {
        usage::of_tree(view, inode)?
    } else {
        usage::of_inode(record)
    };

    // Only buckets and directories with grants, a quota or snapshots track their uploads, nameless
    // files and trash.
    let charges = if record.is_marked() { Some(usage::charges(view, inode)?) } else { None };
    let unnamed = charges.map(|Charges { reserved, held, trash, purged }| UnnamedUsage {
        kept_bytes: saturated(held.bytes),
        reserved_bytes: saturated(reserved.bytes),
        trash_bytes: saturated((trash + purged).bytes),
    });

    let quota = QUOTAS.get(view, inode)?.unwrap_or_default();
    Ok(Usage {
        inode,
        files: saturated(sums.files),
        directories: saturated(sums.directories),
        bytes: saturated(sums.bytes),
        stored_bytes: saturated(sums.stored_bytes),
        quota,
        unnamed,
    })
}

/// Returns the quotas that apply to an inode, nearest first, up to one page.
fn quotas_above(
    view: &dyn StateReader,
    id: InodeId,
    record: &InodeRecord,
) -> Result<Vec<QuotaInfo>, StateError> {
    let mut quotas = Vec::new();
    let mut budget = PageBudget::new(u32::MAX);

    for quota in quota::of_marked(view, &mark::of_inode(view, id, record)?)? {
        let info = describe(view, quota)?;
        if !budget.take(info.directory.len()) {
            break;
        }
        quotas.push(info);
    }

    Ok(quotas)
}

/// Describes a quota and its current usage for a reply.
fn describe(
    view: &dyn StateReader,
    applying_quota: ApplyingQuota,
) -> Result<QuotaInfo, StateError> {
    let QuotaUsage { used, reserved, unused_bytes } = applying_quota.usage(view)?;
    let ApplyingQuota { directory: inode, quota, user } = applying_quota;
    let directory = quota::directory_name(view, inode)?;
    let charges = usage::charges(view, inode)?;

    let to_wire =
        |Amount { bytes, files }| QuotaAmount { bytes: saturated(bytes), files: saturated(files) };
    Ok(QuotaInfo {
        inode,
        directory,
        quota,
        used: to_wire(used),
        reserved: to_wire(reserved),
        trash: to_wire(charges.trash + charges.purged),
        user,
        unused_bytes: saturated(unused_bytes),
    })
}
