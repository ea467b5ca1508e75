//! Lists and purges what is in the trash, by its names.

use crate::id::{CommitNumber, InodeId};
use crate::limit::{FREED_VERSIONS_PER_ENTRY_MAX, LIST_PAGE_MAX, NAME_BYTES_MAX, PURGE_PASSED_MAX};
use crate::meta::inode::requester::Requester;
use crate::meta::inode::trash::RemovalGrace;
use crate::meta::inode::{account, description, inodes, mark, trash, usage};
use crate::meta::record::{
    ChargeRecord, InodePlace, InodeRecord, OldVersion, Retention, TrashItem, TrashKey, TrashOrigin, TrashRecord,
    VersionId, VersionRecord,
};
use crate::meta::state::{CHARGES, EXCESS_TRASH, INODES, OLD_VERSIONS, REMOVED, TRASH, TRASH_BELOW, Transaction};
use crate::meta::table::{MetadataError, PageBudget, RowScan, StateError, StateReader};
use crate::model::{ListEntry, Purge, Purged, Right};
use crate::name::NameBytes;
use crate::refusal::Refusal;
use crate::time::{ClusterTime, whole_milliseconds};
use crate::wire::metadata::{DeletedFile, DeletedPage, ListDeleted};
use std::cmp::Reverse;

/// Returns true if an inode has a name, or can get one again.
pub fn can_link(record: &InodeRecord, grace: &RemovalGrace) -> bool {
    !matches!(record.place, InodePlace::Trash(key) if key.retention == Retention::Purged || grace.is_over(key))
}

/// The items of the trash whose names have a prefix, in the order of their names.
struct RemovedNames<'p> {
    rows: RowScan<(NameBytes, Reverse<u64>), ClusterTime>,
    prefix: &'p [u8],
    whole_name: bool,
}

impl<'p> RemovedNames<'p> {
    fn new(prefix: &'p [u8], whole_name: bool, after: Option<&[u8]>) -> RemovedNames<'p> {
        RemovedNames {
            rows: REMOVED.range((prefix.into(), Reverse(u64::MAX))..).after(after).scan(),
            prefix,
            whole_name,
        }
    }

    fn next(&mut self, view: &dyn StateReader) -> Result<Option<(NameBytes, TrashKey)>, StateError> {
        let fits = |name: &[u8]| if self.whole_name { name == self.prefix } else { name.starts_with(self.prefix) };
        let row = self.rows.next(view)?.filter(|((name, _), _)| fits(name));
        Ok(row.map(|((name, Reverse(number)), at)| (name, TrashKey { retention: Retention::Grace, at, number })))
    }
}

/// Returns one page of what can be restored at the cluster time `now`, and what `requester` may see. A page never ends at
/// another item, because its position has the name.
pub fn list_deleted(
    view: &dyn StateReader,
    requester: &Requester,
    now: ClusterTime,
    request: &ListDeleted,
) -> Result<DeletedPage, StateError> {
    let mut page = DeletedPage { files: Vec::new(), next: None };
    if request.prefix.len() > NAME_BYTES_MAX + 1 {
        return Ok(page);
    }
    let grace = RemovalGrace::read(view, now)?;
    let mut room = PageBudget::new(request.limit);
    let (mut expired, mut last) = (0, None);
    let mut names = RemovedNames::new(&request.prefix, request.whole_name, request.after.as_deref());
    while let Some((name, key)) = names.next(view)? {
        // Earlier removals of the same name have expired too.
        if request.whole_name && grace.is_over(key) {
            break;
        }
        if !requester.is_privileged && !requester.sees(view, &TRASH.referred(view, key)?)? {
            continue;
        }
        let found = if grace.is_over(key) { None } else { restorable(view, key, &grace)? };
        let has_space = if let Some(found) = &found {
            room.take(found.entry.bytes())
        } else {
            // A page passes over a limited number of such rows, so that it never takes long.
            expired += 1;
            expired <= LIST_PAGE_MAX
        };
        if !has_space {
            page.next = last;
            break;
        }
        page.files.extend(found);
        last = Some(REMOVED.encode(&(name, Reverse(key.number))));
    }
    Ok(page)
}

/// Describes an item of the trash. Returns `None` for a name whose file has been purged under another name.
fn restorable(view: &dyn StateReader, key: TrashKey, grace: &RemovalGrace) -> Result<Option<DeletedFile>, StateError> {
    let TrashRecord { item, origin, .. } = TRASH.referred(view, key)?;
    let TrashOrigin { name, reason, operation } = origin.ok_or_else(|| TRASH.damaged(key))?;
    let (written, entry) = match item {
        TrashItem::Entry(target) => match inodes::get(view, target.inode())?.filter(|record| can_link(record, grace)) {
            Some(record) => (record.version().map(|it| it.stored_at), description::entry(target.inode(), name, record)),
            None => return Ok(None),
        },
        TrashItem::Version(VersionId { inode, created }) => {
            let old = OLD_VERSIONS.referred(view, (inode, created))?;
            (Some(old.version.stored_at), ListEntry::File(description::of_old_version(inode, name, old)))
        }
        TrashItem::Change(_) => return Err(TRASH.damaged(key).into()),
    };
    let (removed_ms, left_ms) = (whole_milliseconds(grace.age(key.at)), whole_milliseconds(grace.left(key)));
    let written_ms = written.map(|time| whole_milliseconds(grace.age(time))).into();
    Ok(Some(DeletedFile { entry, operation, number: key.number, reason, removed_ms, left_ms, written_ms }))
}

/// Ends the grace period of some of the items with these names. Passes over those that the caller may not manage, and
/// those that are too young for a user. Fails if only young ones are left.
pub fn purge(tx: &mut Transaction<'_>, request: &Purge) -> Result<Purged, MetadataError> {
    if request.prefix.len() > NAME_BYTES_MAX + 1 {
        return Err(Refusal::Malformed.into());
    }
    let (mut purged, mut room) = (Purged::default(), FREED_VERSIONS_PER_ENTRY_MAX);
    let (mut names, mut keys) = (RemovedNames::new(&request.prefix, request.whole_name, None), Vec::new());
    let (requester, mut passed) = (Requester::of(tx)?, 0);
    let (grace, after_ms) = (RemovalGrace::read(&tx.state, tx.counters.time)?, tx.cluster()?.settings.purge_after_ms);
    let mut young = 0;
    while young <= PURGE_PASSED_MAX
        && let Some((_, key)) = names.next(&tx.state)?
    {
        if !requester.is_privileged
            && !requester.below(&tx.state, &TRASH.referred(&tx.state, key)?.marked)?.has(Right::Manage)
        {
            passed += 1;
            if passed > PURGE_PASSED_MAX {
                return Err(requester.lacks(Right::Manage, request.prefix.clone()).into());
            }
            continue;
        }
        if !requester.is_privileged && whole_milliseconds(grace.age(key.at)) < after_ms {
            young += 1;
            continue;
        }
        purged.more = keys.len() == FREED_VERSIONS_PER_ENTRY_MAX;
        if purged.more {
            break;
        }
        keys.push(key);
    }
    if young > 0 && keys.is_empty() {
        return Err(Refusal::TooYoungToPurge { after_ms }.into());
    }
    // Make the client ask again, so that a later request fails for the items that are too young.
    purged.more |= young > 0;
    for key in keys {
        if room == 0 {
            return Ok(Purged { more: true, ..purged });
        }
        purge_item(tx, key, &mut purged, &mut room)?;
    }
    Ok(purged)
}

/// Purges some of the oldest items of directories that have more in the trash than their quota. Returns false if there are none.
pub fn purge_excess(tx: &mut Transaction<'_>) -> Result<bool, MetadataError> {
    let mut room = FREED_VERSIONS_PER_ENTRY_MAX;
    // Inner directories come first. Otherwise the flood of one would push the items of its neighbours out of their common quota.
    let mut by_depth = Vec::new();
    for directory in EXCESS_TRASH.range(..).keys(&tx.state, FREED_VERSIONS_PER_ENTRY_MAX)? {
        by_depth.push((Reverse(mark::above(&tx.state, directory)?.0.len()), directory));
    }
    by_depth.sort_unstable();
    for (_, directory) in by_depth {
        while room > 0 && purge_oldest(tx, directory, &mut room)? {
            room = room.saturating_sub(1);
        }
    }
    Ok(room < FREED_VERSIONS_PER_ENTRY_MAX)
}

/// Purges the oldest item of a directory. Returns false instead if its trash is within its quota.
fn purge_oldest(tx: &mut Transaction<'_>, directory: InodeId, room: &mut usize) -> Result<bool, MetadataError> {
    let record = CHARGES.referred(&tx.state, directory)?;
    let charges = record.charges + tx.usage.charges.get(&directory).copied().unwrap_or_default();
    if !usage::has_excess_trash(account::lowest_limits(&tx.state, directory)?, charges.trash) {
        return Ok(false);
    }
    let oldest = TRASH_BELOW.range((directory, record.first_trash)..=(directory, u64::MAX)).rows(&tx.state, 1)?.pop();
    let (_, key) = oldest.ok_or_else(|| CHARGES.damaged(directory))?;
    tx.put(CHARGES, directory, &ChargeRecord { first_trash: key.number, ..record });
    purge_item(tx, key, &mut Purged::default(), room).map(|()| true)
}

/// Purges an item. A file takes along its versions that are kept only for readers, which may use the same blobs. `room` is reduced by the number of
/// its old versions. Those beyond [`FREED_VERSIONS_PER_ENTRY_MAX`] expire at their usual time.
fn purge_item(
    tx: &mut Transaction<'_>,
    key: TrashKey,
    purged: &mut Purged,
    room: &mut usize,
) -> Result<(), MetadataError> {
    let (item, new) = (trash::take(tx, key)?, TrashKey { retention: Retention::Purged, ..key });
    let size = match item.item {
        TrashItem::Version(VersionId { inode, created }) => {
            let old = OldVersion { trash: new, ..OLD_VERSIONS.referred(&tx.state, (inode, created))? };
            tx.put(OLD_VERSIONS, (inode, created), &old);
            Some(old.version.removed_bytes()).filter(|_| item.origin.is_some())
        }
        TrashItem::Entry(target) => {
            let id = target.inode();
            let Some(record) = tx.get(INODES, id)?.filter(|record| record.place == InodePlace::Trash(key)) else {
                return Ok(());
            };
            let size = record.version().map(VersionRecord::removed_bytes);
            inodes::put(tx, id, &InodeRecord { place: InodePlace::Trash(new), ..record })?;
            let versions = OLD_VERSIONS.range((id, CommitNumber(0))..=(id, CommitNumber(u64::MAX)));
            let versions = versions.rows(&tx.state, FREED_VERSIONS_PER_ENTRY_MAX)?;
            *room = room.saturating_sub(versions.len());
            for (_, old) in versions.into_iter().filter(|(_, old)| old.trash.retention == Retention::Brief) {
                purge_item(tx, old.trash, purged, room)?;
            }
            size
        }
        TrashItem::Change(_) => return Err(TRASH.damaged(key).into()),
    };
    trash::put(tx, new, &item);
    purged.files += u64::from(size.is_some());
    purged.bytes = purged.bytes.saturating_add(size.unwrap_or(0));
    Ok(())
}
