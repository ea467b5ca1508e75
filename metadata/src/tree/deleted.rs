//! Lists and purges trash items by name.

use super::path;
use crate::cluster::{event, query, upgrade};
use crate::inode::excess_trash::{self, TrashStep};
use crate::inode::requester::Requester;
use crate::inode::trash::RemovalGrace;
use crate::inode::trash_loss::{self, LossReport};
use crate::inode::{
    account, description, inodes, mark, quota, trash, trash_move, unfinished, usage,
};
use crate::record::{
    InodePlace, InodeRecord, MarkedDirectories, OldVersion, Retention, TrashItem, TrashKey,
    TrashOrigin, TrashPlace, TrashRecord, VersionId, VersionRecord,
};
use crate::state::{EXCESS_TRASH, INODES, OLD_VERSIONS, PURGE_EVENTS, REMOVED, TRASH, Transaction};
use crate::table::{MetadataError, PageBudget, ReadScope, RowScan, StateError, StateReader};
use dfs_core::format::{FormatLevel, encoding};
use dfs_core::limit::{
    FREED_VERSIONS_PER_ENTRY_MAX, LIST_PAGE_MAX, NAME_BYTES_MAX, PURGE_DELAY_MS, PURGE_PASSED_MAX,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{Decision, Event, EventPlace, ListEntry, Purge, Purged, Right};
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::{ClusterTime, Timestamp, whole_milliseconds};
use dfs_core::wire::metadata::{DeletedFile, DeletedPage, ListDeleted};
use std::cmp::Reverse;
use std::time::Duration;

/// The longest encoding of an item's parent: a variable-length id, and a flag.
const ENCODED_PARENT_BYTES_MAX: usize = 11;
/// The suffix of a purge's cursor if the requests since the first row have found nothing to do.
const IDLE_SUFFIX: &[u8] = &[0];

/// Returns true if an inode can get a new name, because it is neither purged nor expired.
pub fn can_link(record: &InodeRecord, grace: &RemovalGrace) -> bool {
    match record.place {
        InodePlace::Trash(key) => key.retention != Retention::Purged && !grace.is_over(key),
        _ => true,
    }
}

/// A scan of the trash items whose names start with a prefix, in name order.
struct RemovedNames<'p> {
    rows: RowScan<(NameBytes, Reverse<u64>), ClusterTime>,
    prefix: &'p [u8],
    /// True if a name must equal the prefix.
    whole_name: bool,
}

impl<'p> RemovedNames<'p> {
    /// Starts at the first name with `prefix`, or after the cursor `after`.
    fn new(prefix: &'p [u8], whole_name: bool, after: Option<&[u8]>) -> RemovedNames<'p> {
        RemovedNames {
            rows: REMOVED.range((prefix.into(), Reverse(u64::MAX))..).after(after).scan(),
            prefix,
            whole_name,
        }
    }

    /// Returns the prefix up to its last slash.
    fn parent_path(&self) -> &'p [u8] {
        let slash = self.prefix.iter().rposition(|byte| *byte == b'/');
        &self.prefix[..slash.map_or(0, |slash| slash + 1)]
    }

    /// Makes the request wait for deferred removals and for moves that would add a matching item.
    fn await_changes(&self, view: &dyn StateReader) -> Result<(), MetadataError> {
        // A removed directory's own item comes from its parent, which this lookup reads.
        match path::directory_at(view, InodeId::ROOT, self.parent_path())? {
            Some(directory) if self.whole_name => view.note_summary(directory),
            Some(directory) => view.note_scope(ReadScope::Tree(directory)),
            None => {}
        }

        if trash_move::is_pending(view, self.prefix)? {
            return Err(Refusal::TrashMoving.into());
        }
        Ok(())
    }

    /// Returns the item's place with the listed `name`, unless `requester` finds it at another.
    ///
    /// An exact name always finds an origin, because a lookup by id returns that name.
    fn place(
        &self,
        view: &dyn StateReader,
        requester: &Requester,
        item: &TrashRecord,
        name: &NameBytes,
    ) -> Result<Option<TrashPlace>, StateError> {
        let is_moved = trash_move::is_seen_as_moved(view, requester, item)?;
        let moved = item.moved.0.clone().filter(|_| is_moved);
        let origin = item.origin_place().filter(|_| !is_moved || self.whole_name);
        Ok(moved.into_iter().chain(origin).find(|place| item.listed_name(&place.name) == *name))
    }

    /// Returns the name and trash key of the next matching item.
    fn next(
        &mut self,
        view: &dyn StateReader,
    ) -> Result<Option<(NameBytes, TrashKey)>, StateError> {
        let Some(((name, Reverse(number)), at)) = self.rows.next(view)? else { return Ok(None) };

        let is_match =
            if self.whole_name { &name[..] == self.prefix } else { name.starts_with(self.prefix) };
        if !is_match {
            return Ok(None);
        }

        Ok(Some((name, TrashKey { retention: Retention::Grace, at, number })))
    }
}

/// Returns one page of the trash items that can be restored at the cluster time `now`.
///
/// Skips the items that `requester` may not see. A page never ends at such an item, because the
/// cursor would reveal its name.
pub fn list_deleted(
    view: &dyn StateReader,
    requester: &Requester,
    now: Timestamp,
    request: &ListDeleted,
) -> Result<DeletedPage, MetadataError> {
    let mut page = DeletedPage::default();
    if request.prefix.len() > NAME_BYTES_MAX + 1 {
        return Ok(page);
    }

    let grace = RemovalGrace::read(view, now.cluster)?;
    let mut budget = PageBudget::new(request.limit);
    let mut unrestorable_rows = 0;
    let mut cursor = None;
    let mut names =
        RemovedNames::new(&request.prefix, request.whole_name, request.after.as_deref());
    names.await_changes(view)?;
    let mut losses = LossReport::read(view, names.parent_path(), now)?;

    while let Some((name, key)) = names.next(view)? {
        // Earlier removals of the same name have expired too.
        if request.whole_name && grace.is_over(key) {
            break;
        }
        let item = TRASH.referred(view, key)?;
        if !requester.sees(view, &item)? {
            continue;
        }

        let origin = item.origin.as_ref().ok_or_else(|| TRASH.damaged(key))?;
        let mut file = None;
        if let Some(place) = names.place(view, requester, &item, &name)? {
            file = restorable(view, key, &item, place, &grace, now)?;
            match file {
                Some(_) => losses.check_operation(view, key, origin)?,
                None => losses.add_lost(key, origin),
            }
        }

        let has_space = if let Some(file) = &file {
            let parent_bytes = file.parents.len() * ENCODED_PARENT_BYTES_MAX;
            budget.take(
                file.entry.bytes()
                    + parent_bytes
                    + file.by.iter().map(encoding::size).sum::<usize>(),
            )
        } else {
            // Limit the number of skipped rows, so that one page never takes long.
            unrestorable_rows += 1;
            unrestorable_rows <= LIST_PAGE_MAX
        };
        if !has_space {
            page.next = cursor;
            break;
        }

        page.files.extend(file);
        cursor = Some(REMOVED.encode(&(name, Reverse(key.number))));
    }

    let is_recorded = upgrade::format_level(view)? >= FormatLevel::RELEASE_0_5;
    *page.losses = is_recorded.then(|| losses.finish());
    Ok(page)
}

/// Describes a trash item, or returns `None` if it cannot be restored.
///
/// That happens when it has expired, or the file was purged under another of its names.
fn restorable(
    view: &dyn StateReader,
    key: TrashKey,
    item: &TrashRecord,
    TrashPlace { name, parents }: TrashPlace,
    grace: &RemovalGrace,
    now: Timestamp,
) -> Result<Option<DeletedFile>, StateError> {
    if grace.is_over(key) {
        return Ok(None);
    }
    let &TrashOrigin { reason, operation, at, .. } =
        item.origin.as_ref().ok_or_else(|| TRASH.damaged(key))?;

    let (written_at, entry) = match item.item {
        TrashItem::Entry(target) => {
            match inodes::get(view, target.inode())?.filter(|record| can_link(record, grace)) {
                Some(record) => (
                    record.version().map(VersionRecord::written_at),
                    description::entry(view, target.inode(), name, record),
                ),
                None => return Ok(None),
            }
        }
        TrashItem::Version(VersionId { inode, created }) => {
            let old = OLD_VERSIONS.referred(view, (inode, created))?;
            (
                Some(old.version.written_at()),
                ListEntry::File(description::of_old_version(inode, name, old)),
            )
        }
        // In-place edits are never listed by name.
        TrashItem::Change(_) => return Err(TRASH.damaged(key).into()),
    };

    // These ages include outages, because `undelete` compares them with a time of day.
    let removed_ms = whole_milliseconds(now.since(Timestamp { cluster: key.at, wall: at }));
    let left_ms = whole_milliseconds(grace.left(key));
    let written_ms = written_at.map(|time| whole_milliseconds(now.since(time)));
    let certain_ms = certain_time(view, key, &item.marked, grace)?.map(whole_milliseconds);
    Ok(Some(DeletedFile {
        entry,
        operation,
        number: key.number,
        reason,
        removed_ms,
        left_ms,
        certain_ms: certain_ms.filter(|certain_ms| *certain_ms < left_ms),
        written_ms,
        parents,
        by: item.by.clone(),
    }))
}

/// Returns for how long an item stays for certain, if it is at risk of being freed early.
///
/// `marked` are its former ancestors. Their quotas are a risk once their trash is half full.
fn certain_time(
    view: &dyn StateReader,
    key: TrashKey,
    marked: &MarkedDirectories,
    grace: &RemovalGrace,
) -> Result<Option<Duration>, StateError> {
    for &directory in &marked.0 {
        let trash = usage::charges(view, directory)?.trash;
        if usage::has_excess_trash(account::lowest_limits(view, directory)?, trash + trash) {
            return Ok(Some(Duration::ZERO));
        }
    }

    Ok(query::counters(view)?.trash.is_at_risk.then(|| grace.protected_for(key)))
}

/// Ends the grace period of one batch of the trash items that match the request.
pub fn purge(tx: &mut Transaction<'_>, request: &Purge) -> Result<Purged, MetadataError> {
    if request.prefix.len() > NAME_BYTES_MAX + 1 {
        return Err(Refusal::Malformed.into());
    }

    let PurgeBatch { items, is_full, has_more, resume_after } = select_for_purge(tx, request)?;
    let mut purged = Purged { more: has_more, ..Purged::default() };
    let mut budget = FREED_VERSIONS_PER_ENTRY_MAX;
    let mut cursor = None;

    for (name, key) in items {
        if budget == 0 {
            return Ok(Purged { more: true, next: cursor, ..purged });
        }
        purge_item(tx, key, &mut purged, &mut budget)?;
        cursor = Some(REMOVED.encode(&(name, Reverse(key.number))));
    }

    Ok(Purged { next: cursor.filter(|_| is_full).or(resume_after), ..purged })
}

/// The trash items that one request purges.
struct PurgeBatch {
    items: Vec<(NameBytes, TrashKey)>,
    /// True if further items follow these.
    is_full: bool,
    /// True if the client must repeat the request.
    has_more: bool,
    /// The cursor, if the search has stopped among items that have moved to other paths.
    resume_after: Option<Vec<u8>>,
}

/// Selects the next trash items to purge.
///
/// For an unprivileged caller, skips the items that it may not manage or that were removed too
/// recently. Fails if only such recent items remain. Always skips the old contents that S3 serves
/// in place of an unfinished file, because a purge would not free them.
fn select_for_purge(
    tx: &mut Transaction<'_>,
    request: &Purge,
) -> Result<PurgeBatch, MetadataError> {
    let mut names =
        RemovedNames::new(&request.prefix, request.whole_name, request.after.as_deref());
    names.await_changes(&tx.state)?;
    let requester = Requester::of(tx)?;
    let grace = RemovalGrace::read(&tx.state, tx.counters.time)?;
    let after_ms = tx.cluster()?.settings.purge_after_ms;

    // Count each kind of skipped items, to bound the work of one log entry.
    let mut items = Vec::new();
    let mut is_full = false;
    let mut forbidden_items = 0;
    let mut young_items = 0;
    let mut served_items = 0;
    let mut moved_items = 0;
    let mut resume_after = None;

    while young_items + served_items <= PURGE_PASSED_MAX
        && let Some((name, key)) = names.next(&tx.state)?
    {
        let item = TRASH.referred(&tx.state, key)?;
        if names.place(&tx.state, &requester, &item, &name)?.is_none() {
            moved_items += 1;
            if moved_items == PURGE_PASSED_MAX {
                resume_after = Some(REMOVED.encode(&(name, Reverse(key.number))));
                break;
            }
            continue;
        }

        if !requester.is_privileged
            && !requester.on_trash_item(&tx.state, &item)?.has(Right::Manage)
        {
            forbidden_items += 1;
            if forbidden_items > PURGE_PASSED_MAX {
                return Err(requester.lacks(Right::Manage, request.prefix.clone()).into());
            }
            continue;
        }

        if !requester.is_privileged && whole_milliseconds(grace.age(key.at)) < after_ms {
            young_items += 1;
            continue;
        }

        if let TrashItem::Version(id) = item.item
            && unfinished::is_served(&tx.state, id)?
        {
            served_items += 1;
            continue;
        }

        is_full = items.len() == FREED_VERSIONS_PER_ENTRY_MAX;
        if is_full {
            break;
        }
        items.push((name, key));
    }

    if young_items > 0 && items.is_empty() {
        return Err(Refusal::TooYoungToPurge { after_ms }.into());
    }

    // If items were too recent to purge, make the client ask again, so that a later request fails
    // and reports them. They may be before the cursor, so the last pass starts without one.
    let is_idle_cursor = |cursor: &[u8]| {
        tx.state.level >= FormatLevel::RELEASE_0_5
            && cursor.strip_suffix(IDLE_SUFFIX).is_some_and(|key| REMOVED.decode_key(key).is_ok())
    };
    let is_idle = items.is_empty() && request.after.as_deref().is_none_or(is_idle_cursor);
    let needs_another_pass = request.after.is_some() && !is_idle;
    let has_more = is_full || young_items > 0 || resume_after.is_some() || needs_another_pass;

    if is_idle && let Some(cursor) = &mut resume_after {
        cursor.extend(IDLE_SUFFIX);
    }
    Ok(PurgeBatch { items, is_full, has_more, resume_after })
}

/// Purges a batch of items of directories whose trash exceeds their quota.
///
/// Returns false if there was nothing to purge.
pub fn purge_excess(tx: &mut Transaction<'_>) -> Result<bool, MetadataError> {
    // Start with the innermost directories. Otherwise one directory with a lot of trash would push
    // its siblings' items out of the quota that they share.
    let mut by_depth = Vec::new();
    for directory in EXCESS_TRASH.range(..).keys(&tx.state, FREED_VERSIONS_PER_ENTRY_MAX)? {
        let depth = mark::above(&tx.state, directory)?.0.len();
        by_depth.push((Reverse(depth), directory));
    }
    by_depth.sort_unstable();

    let mut budget = FREED_VERSIONS_PER_ENTRY_MAX;
    for (_, directory) in by_depth {
        let mut purged = Purged::default();
        while budget > 0 {
            match excess_trash::step(tx, directory)? {
                TrashStep::Done => break,
                TrashStep::Sorted => {}
                TrashStep::Purge(key) => purge_item(tx, key, &mut purged, &mut budget)?,
            }
            budget = budget.saturating_sub(1);
        }

        if purged.files > 0 {
            report_purge(tx, directory, &purged)?;
        }
    }

    Ok(budget < FREED_VERSIONS_PER_ENTRY_MAX)
}

/// Records an event about the files that a directory's quota has purged.
fn report_purge(
    tx: &mut Transaction<'_>,
    directory: InodeId,
    purged: &Purged,
) -> Result<(), StateError> {
    let name = quota::directory_name(&tx.state, directory)?;
    let prefix = if name.is_empty() { name } else { NameBytes::concat(&[&name, b"/"]) };
    let decision = Decision::Purged {
        by: "a quota".to_owned(),
        place: EventPlace::new(directory, &prefix),
        is_prefix: true,
        files: purged.files,
        bytes: purged.bytes,
    };

    let event = Event { at: tx.request.received, decision };
    let earlier = PURGE_EVENTS.get(&tx.state, directory)?;
    let number = event::add_daily(tx, earlier, &event)?;
    tx.put(PURGE_EVENTS, directory, &number);
    Ok(())
}

/// Purges one trash item, and counts it in `purged`.
///
/// Purging a file also purges the old versions that are kept only for readers, because they may use
/// the same blobs. The number of old versions is subtracted from `budget`. Versions beyond
/// [`FREED_VERSIONS_PER_ENTRY_MAX`] expire at their usual time.
pub fn purge_item(
    tx: &mut Transaction<'_>,
    key: TrashKey,
    purged: &mut Purged,
    budget: &mut usize,
) -> Result<(), MetadataError> {
    // Take the item out, and put it back below with the short retention of purged items.
    let item = trash::take(tx, key)?;
    trash_loss::record(tx, key, &item)?;

    // Treat all items that are due at once as equally old. Each batch then sorts after the
    // tombstones of the earlier ones.
    let now = tx.counters.time;
    let is_due = whole_milliseconds(now.since(key.at)) > PURGE_DELAY_MS;
    let at = if is_due { ClusterTime(now.0 - PURGE_DELAY_MS) } else { key.at };
    let purged_key = TrashKey { retention: Retention::Purged, at, ..key };

    let size = match item.item {
        TrashItem::Version(VersionId { inode, created }) => {
            let old = OldVersion {
                trash: purged_key,
                ..OLD_VERSIONS.referred(&tx.state, (inode, created))?
            };
            tx.put(OLD_VERSIONS, (inode, created), &old);

            // Count only versions that users can see in the trash.
            if item.origin.is_some() { Some(old.version.removed_bytes()) } else { None }
        }
        TrashItem::Entry(target) => {
            // If the inode has another name, or a later removal moved it to the trash, purge only
            // this name.
            let id = target.inode();
            let Some(record) =
                tx.get(INODES, id)?.filter(|record| record.place == InodePlace::Trash(key))
            else {
                return Ok(());
            };

            let size = record.version().map(VersionRecord::removed_bytes);
            inodes::put(tx, id, &InodeRecord { place: InodePlace::Trash(purged_key), ..record })?;

            let versions = OLD_VERSIONS.range((id, CommitNumber(0))..=(id, CommitNumber(u64::MAX)));
            let versions = versions.rows(&tx.state, FREED_VERSIONS_PER_ENTRY_MAX)?;
            *budget = budget.saturating_sub(versions.len());
            for (_, old) in
                versions.into_iter().filter(|(_, old)| old.trash.retention == Retention::Brief)
            {
                purge_item(tx, old.trash, purged, budget)?;
            }

            size
        }
        TrashItem::Change(_) => return Err(TRASH.damaged(key).into()),
    };

    trash::put(tx, purged_key, &item);
    purged.files += u64::from(size.is_some());
    purged.bytes = purged.bytes.saturating_add(size.unwrap_or(0));
    Ok(())
}
