//! Answers requests about usage and quotas from the sums. Only the search for wasteful files reads below a directory.

use super::{path, replication};
use crate::id::InodeId;
use crate::limit::LIST_PAGE_MAX;
use crate::meta::inode::quota::ApplyingQuota;
use crate::meta::inode::usage::{self, QuotaUsage};
use crate::meta::inode::{account, description, inodes, mark, quota};
use crate::meta::record::{Amount, Charges, EntryTarget, InodeRecord, MarkedDirectories, saturated};
use crate::meta::state::{ACCOUNTS, ENTRIES, QUOTAS, SUBDIRECTORIES};
use crate::meta::table::{MetadataError, PageBudget, StateError, StateReader};
use crate::model::EventPlace;
use crate::name::NameBytes;
use crate::wire::metadata::{
    ListQuotas, ListUsage, QuotaAmount, QuotaInfo, QuotaPage, ShowUsage, TargetUsage, UnnamedUsage, Usage, UsagePage,
};
use std::collections::{BTreeSet, BinaryHeap};

/// Maximum number of entries that [`wasteful_files`] reads.
const WASTE_SEARCH_ENTRIES_MAX: usize = 20_000;
/// Maximum number of files that it returns.
const WASTEFUL_FILES_MAX: usize = 3;

/// What applies to writes to a file or below a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteLimits {
    /// The quotas, nearest first.
    pub quotas: Vec<QuotaInfo>,
    /// The number of copies of new chunks.
    pub copies: u8,
}

/// Returns the usage of a directory or file, and the quotas that apply to it.
///
/// # Errors
/// [`NotFound`](crate::refusal::Refusal::NotFound) if there is no such directory or file.
pub fn show_usage(view: &dyn StateReader, request: &ShowUsage) -> Result<TargetUsage, MetadataError> {
    let (id, _, record) = path::resolve(view, None, &request.target)?;
    Ok(TargetUsage { usage: of_inode(view, id, &record)?, quotas: quotas_above(view, id, &record)? })
}

/// Returns one page of the directories in a directory, with their usage.
///
/// # Errors
/// [`DirectoryGone`](crate::refusal::Refusal::DirectoryGone) if there is no such directory.
pub fn list_usage(view: &dyn StateReader, request: &ListUsage) -> Result<UsagePage, MetadataError> {
    let ListUsage { directory, after } = *request;
    path::check_start(view, directory)?;
    let (mut page, mut room) = (UsagePage { directories: Vec::new(), more: false }, PageBudget::new(u32::MAX));
    let rows = SUBDIRECTORIES.range((directory, InodeId(0))..=(directory, InodeId(u64::MAX)));
    let mut rows = rows.after_key(after.map(|after| (directory, after))).scan();
    while let Some((key @ (_, id), ())) = rows.next(view)? {
        let record = inodes::referred(view, id)?;
        let name = record.first_link().ok_or_else(|| SUBDIRECTORIES.damaged(key))?.component.clone();
        if !room.take(name.len()) {
            page.more = true;
            break;
        }
        page.directories.push((name, of_inode(view, id, &record)?));
    }
    Ok(page)
}

/// Returns one page of the quotas of the directories in the tree for which `is_shown` returns true.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn list_quotas(
    view: &dyn StateReader,
    request: &ListQuotas,
    is_shown: impl Fn(InodeId) -> Result<bool, StateError>,
) -> Result<QuotaPage, StateError> {
    let mut ids = BTreeSet::from_iter(QUOTAS.range(..).after_key(request.after).keys(view, LIST_PAGE_MAX)?);
    ids.extend(ACCOUNTS.range(..).after_key(request.after).keys(view, LIST_PAGE_MAX)?);
    let (mut quotas, mut room, mut last) = (Vec::new(), PageBudget::new(u32::MAX), None);
    for &directory in ids.iter().take(LIST_PAGE_MAX) {
        if account::is_linked(view, directory)? && is_shown(directory)? {
            let mut infos = Vec::new();
            for applying in quota::of_marked(view, &MarkedDirectories(vec![directory]))? {
                // The quota of a user is listed once, with its oldest directory.
                let all = applying.user.as_ref().map(|user| account::directories(view, user)).transpose()?;
                let mut earlier = all.into_iter().flatten().take_while(|other| *other != directory);
                if !earlier.try_fold(false, |found, other| account::is_linked(view, other).map(|it| found || it))? {
                    infos.push(describe(view, applying)?);
                }
            }
            if !infos.iter().all(|info| room.take(info.directory.len())) {
                return Ok(QuotaPage { quotas, next: last });
            }
            quotas.extend(infos);
        }
        last = Some(directory);
    }
    Ok(QuotaPage { quotas, next: last.filter(|_| ids.len() >= LIST_PAGE_MAX) })
}

/// Returns the quota of the root, if it has one.
///
/// # Errors
/// The state cannot be read.
pub fn root_quota(view: &dyn StateReader) -> Result<Option<QuotaInfo>, StateError> {
    QUOTAS
        .get(view, InodeId::ROOT)?
        .map(|quota| describe(view, ApplyingQuota { directory: InodeId::ROOT, quota, user: None }))
        .transpose()
}

/// Returns the files below a quota that keep the most unused bytes stored, the worst first. It follows the sums, and reads a bounded
/// number of entries, so it can miss files in very large directories.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn wasteful_files(view: &dyn StateReader, quota: &QuotaInfo) -> Result<Vec<EventPlace>, StateError> {
    let tops = quota.user.as_ref().map_or(Ok(vec![quota.inode]), |user| account::directories(view, user))?;
    let mut directories: BinaryHeap<_> = tops.into_iter().map(|top| (i128::MAX, top)).collect();
    let (mut files, mut left) = (BTreeSet::new(), WASTE_SEARCH_ENTRIES_MAX);
    while let Some((_, directory)) = directories.pop().filter(|_| left > 0) {
        let entries =
            ENTRIES.range((directory, NameBytes::default())..(InodeId(directory.0 + 1), NameBytes::default()));
        for (_, target) in entries.rows(view, left)? {
            left -= 1;
            match target {
                EntryTarget::File(id) => files.extend([(inodes::referred(view, id)?.unused_bytes(), id)]),
                EntryTarget::Directory(id) => {
                    directories
                        .extend(Some((*usage::of_tree(view, id)?.unused_bytes, id)).filter(|(bytes, _)| *bytes > 0));
                }
            }
        }
    }
    let worst = files.into_iter().rev().take_while(|(bytes, _)| *bytes > 0).take(WASTEFUL_FILES_MAX);
    let place =
        |(_, id)| Ok(EventPlace::new(id, description::name_of(view, id, &inodes::referred(view, id)?)?.as_bytes()));
    worst.map(place).collect()
}

/// Returns what applies to writes to a file or below a directory, or `None` if it does not exist.
///
/// # Errors
/// Fails if the state cannot be read.
pub fn write_limits(view: &dyn StateReader, id: InodeId) -> Result<Option<WriteLimits>, MetadataError> {
    let Some(record) = inodes::get(view, id)? else { return Ok(None) };
    let copies = replication::of_inode(view, id, &record)?.copies;
    Ok(Some(WriteLimits { quotas: quotas_above(view, id, &record)?, copies }))
}

fn of_inode(view: &dyn StateReader, inode: InodeId, record: &InodeRecord) -> Result<Usage, StateError> {
    let sums = if record.directory().is_some() { usage::of_tree(view, inode)? } else { usage::of_inode(record) };
    let [files, directories, bytes, stored_bytes] =
        [sums.files, sums.directories, sums.bytes, sums.stored_bytes].map(saturated);
    let charges = record.is_marked().then(|| usage::charges(view, inode)).transpose()?;
    let unnamed = charges.map(|Charges { reserved, held, trash, purged }| UnnamedUsage {
        kept_bytes: saturated(held.bytes),
        reserved_bytes: saturated(reserved.bytes),
        trash_bytes: saturated((trash + purged).bytes),
    });
    let quota = QUOTAS.get(view, inode)?.unwrap_or_default();
    Ok(Usage { inode, files, directories, bytes, stored_bytes, quota, unnamed: unnamed.into() })
}

fn quotas_above(view: &dyn StateReader, id: InodeId, record: &InodeRecord) -> Result<Vec<QuotaInfo>, StateError> {
    let (mut quotas, mut room) = (Vec::new(), PageBudget::new(u32::MAX));
    for applying in quota::of_marked(view, &mark::of_inode(view, id, record)?)? {
        let info = describe(view, applying)?;
        if !room.take(info.directory.len()) {
            break;
        }
        quotas.push(info);
    }
    Ok(quotas)
}

fn describe(view: &dyn StateReader, applying: ApplyingQuota) -> Result<QuotaInfo, StateError> {
    let QuotaUsage { used, reserved, unused_bytes } = applying.usage(view)?;
    let ApplyingQuota { directory: inode, quota, user } = applying;
    let (directory, charges) = (quota::directory_name(view, inode)?, usage::charges(view, inode)?);
    let shown = |Amount { bytes, files }| QuotaAmount { bytes: saturated(bytes), files: saturated(files) };
    let [used, reserved, trash] = [used, reserved, charges.trash + charges.purged].map(shown);
    let (user, unused_bytes) = (user.into(), saturated(unused_bytes).into());
    Ok(QuotaInfo { inode, directory, quota, used, reserved, trash, user, unused_bytes })
}
