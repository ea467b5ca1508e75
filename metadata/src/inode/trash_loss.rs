//! Remembers where the trash has lost items, so that a restore can report that it is incomplete.
//!
//! An item is *lost* when it expires or is purged. A row for each would escape the quotas and keep
//! purged names, so only totals are kept: for each operation, and for each directory's tree. They
//! are in a hash table of fixed size. A full slot merges its oldest entry into a total that counts
//! for every subject without an entry. So a lookup can report a loss too many, but never too few.
//!
//! Format level 4 records nothing.

use crate::record::{LossSlot, LostSpan, Retention, TrashKey, TrashOrigin, TrashRecord};
use crate::state::{TRASH_LOSSES, Transaction};
use crate::table::{StateError, StateReader};
use dfs_core::format::{FormatLevel, encoding};
use dfs_core::model::RemovalReason;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::OperationId;
use dfs_core::types::time::{Timestamp, whole_milliseconds};
use dfs_core::wire::metadata::{LostItem, TrashLosses};
use serde::Serialize;
use std::time::Duration;

/// Maximum number of entries in a slot. Operations have 65,536 slots, and so have directories.
const SLOT_ENTRIES_MAX: usize = 8;
/// How long before one of its items an operation may have begun, if its entry was merged.
const OPERATION_LENGTH_MAX: Duration = Duration::from_hours(1);

/// The kinds of items that are counted apart, because only some restores undo replacements.
#[derive(Clone, Copy, Serialize)]
enum ItemKind {
    Deleted,
    Replaced,
}

impl ItemKind {
    const ALL: [ItemKind; 2] = [ItemKind::Deleted, ItemKind::Replaced];

    fn of(origin: &TrashOrigin) -> ItemKind {
        if origin.reason == RemovalReason::Deleted { ItemKind::Deleted } else { ItemKind::Replaced }
    }
}

/// What an entry counts the lost items of. Paths are empty or end with a slash.
#[derive(Clone, Copy, Serialize)]
enum Subject<'a> {
    /// The deletions of an operation.
    Operation(OperationId),
    /// The items below a path.
    Tree(&'a [u8], ItemKind),
    /// The items that may have been in any directory below a path.
    EachDirectory(&'a [u8], ItemKind),
}

impl Subject<'_> {
    /// Returns the subject's slot, and the hash that identifies it there.
    fn position(self) -> (u32, u64) {
        let Digest([a, b, rest @ ..]) = Digest::of(&encoding::encode(&self));
        // Keep operations apart, so that a stream of single deletions displaces no directory.
        let half = u8::from(matches!(self, Subject::Operation(_)));
        let hash = u64::from_be_bytes(*rest.first_chunk().expect("a digest has 32 bytes"));
        (u32::from_be_bytes([0, half, a, b]), hash)
    }

    /// Returns the subject's entry, and the total of the entries that its slot has merged.
    fn read(self, view: &dyn StateReader) -> Result<SlotLookup, StateError> {
        let (number, hash) = self.position();
        let slot = TRASH_LOSSES.get(view, number)?.unwrap_or_default();
        Ok(SlotLookup { entry: slot.entries.get(&hash).copied(), merged: slot.merged })
    }

    fn add(self, tx: &mut Transaction<'_>, span: LostSpan) -> Result<(), StateError> {
        let (number, hash) = self.position();
        let old = TRASH_LOSSES.get(&tx.state, number)?.unwrap_or_default();
        let LossSlot { mut entries, mut merged } = old.clone();

        entries.insert(hash, span.join(entries.get(&hash).copied().or(merged)));
        if entries.len() > SLOT_ENTRIES_MAX
            && let Some((&hash, &oldest)) = entries.iter().min_by_key(|(_, span)| span.last)
        {
            entries.remove(&hash);
            merged = Some(oldest.join(merged));
        }

        let new = LossSlot { entries, merged };
        if new != old {
            tx.put(TRASH_LOSSES, number, &new);
        }
        Ok(())
    }
}

struct SlotLookup {
    entry: Option<LostSpan>,
    merged: Option<LostSpan>,
}

/// Records that users can no longer restore an item. Ignores one that they never could.
pub fn record(
    tx: &mut Transaction<'_>,
    key: TrashKey,
    item: &TrashRecord,
) -> Result<(), StateError> {
    let Some(origin) = &item.origin else { return Ok(()) };
    if tx.state.level < FormatLevel::RELEASE_0_5 || key.retention != Retention::Grace {
        return Ok(());
    }

    let span = span_of(key, origin);
    if origin.reason == RemovalReason::Deleted {
        Subject::Operation(origin.operation).add(tx, span)?;
    }
    for (name, _) in item.listed_as(key) {
        for path in paths_on(&name) {
            Subject::Tree(path, ItemKind::of(origin)).add(tx, span)?;
        }
    }
    Ok(())
}

/// Makes the losses of a moved directory count at its new path too. Both paths end with a slash.
pub fn follow_move(tx: &mut Transaction<'_>, from: &[u8], to: &[u8]) -> Result<(), StateError> {
    for kind in ItemKind::ALL {
        let Some(span) = latest_below(&tx.state, from, kind)? else { continue };
        if latest_inherited(&tx.state, to, kind)?.is_some_and(|known| known.last >= span.last) {
            continue;
        }

        Subject::EachDirectory(to, kind).add(tx, span)?;
        for path in paths_on(to) {
            Subject::Tree(path, kind).add(tx, span)?;
        }
    }
    Ok(())
}

/// Records that any removal so far may have lost items, when the cluster leaves format level 4.
pub fn assume_earlier_losses(tx: &mut Transaction<'_>) -> Result<(), StateError> {
    let Some(last) = tx.counters.next_trash.checked_sub(1) else { return Ok(()) };
    let at = Timestamp { cluster: tx.counters.time, wall: tx.request.received };

    for kind in ItemKind::ALL {
        Subject::EachDirectory(b"", kind).add(tx, LostSpan { first: 0, last, at })?;
    }
    Ok(())
}

/// Collects the losses that one page of a listing reports.
pub struct LossReport {
    now: Timestamp,
    /// The recorded deletions that were lost in the listed directory.
    deletions: Option<LostSpan>,
    losses: TrashLosses,
}

impl LossReport {
    /// Starts with the recorded losses below `path`, which is empty or ends with a slash.
    pub fn read(
        view: &dyn StateReader,
        path: &[u8],
        now: Timestamp,
    ) -> Result<LossReport, StateError> {
        let deletions = latest_below(view, path, ItemKind::Deleted)?;
        let replacements = latest_below(view, path, ItemKind::Replaced)?;

        let losses = TrashLosses {
            deleted: deletions.map(|span| last_item(span, now)),
            replaced: replacements.map(|span| last_item(span, now)),
            ..TrashLosses::default()
        };
        Ok(LossReport { now, deletions, losses })
    }

    /// Adds an item that is still in the trash, but cannot be restored any more.
    pub fn add_lost(&mut self, key: TrashKey, origin: &TrashOrigin) {
        let item = Some(last_item(span_of(key, origin), self.now));
        match ItemKind::of(origin) {
            ItemKind::Deleted => {
                self.losses.deleted = self.losses.deleted.max(item);
                self.losses.operations.insert(origin.operation);
            }
            ItemKind::Replaced => self.losses.replaced = self.losses.replaced.max(item),
        }
    }

    /// Adds the operation of a listed item, if it may have lost others in the listed directory.
    pub fn check_operation(
        &mut self,
        view: &dyn StateReader,
        key: TrashKey,
        origin: &TrashOrigin,
    ) -> Result<(), StateError> {
        let Some(deletions) = self.deletions else { return Ok(()) };
        if origin.reason != RemovalReason::Deleted
            || self.losses.operations.contains(&origin.operation)
        {
            return Ok(());
        }

        let is_near = |span: LostSpan| key.at.since(span.at.cluster) <= OPERATION_LENGTH_MAX;
        let is_partial = match Subject::Operation(origin.operation).read(view)? {
            SlotLookup { entry: Some(lost), .. } => deletions.last >= lost.first,
            SlotLookup { merged, .. } => merged.is_some_and(is_near) && is_near(deletions),
        };
        if is_partial {
            self.losses.operations.insert(origin.operation);
        }
        Ok(())
    }

    pub fn finish(self) -> TrashLosses {
        self.losses
    }
}

/// Returns the span with the latest item that may have been lost below `path`.
fn latest_below(
    view: &dyn StateReader,
    path: &[u8],
    kind: ItemKind,
) -> Result<Option<LostSpan>, StateError> {
    let SlotLookup { entry, merged } = Subject::Tree(path, kind).read(view)?;
    let inherited = latest_inherited(view, path, kind)?;
    Ok(entry.or(merged).map(|span| span.join(inherited)).or(inherited))
}

/// Like [`latest_below`], for only the items whose exact directory is unknown.
fn latest_inherited(
    view: &dyn StateReader,
    path: &[u8],
    kind: ItemKind,
) -> Result<Option<LostSpan>, StateError> {
    let mut latest = None;
    for path in paths_on(path) {
        let SlotLookup { entry, merged } = Subject::EachDirectory(path, kind).read(view)?;
        latest = entry.or(merged).map(|span| span.join(latest)).or(latest);
    }
    Ok(latest)
}

/// Returns the empty path, and each prefix of `name` that ends with a slash.
fn paths_on(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    (0..=name.len()).map(|end| &name[..end]).filter(|path| matches!(path, [] | [.., b'/']))
}

fn span_of(key: TrashKey, origin: &TrashOrigin) -> LostSpan {
    let at = Timestamp { cluster: key.at, wall: origin.at };
    LostSpan { first: key.number, last: key.number, at }
}

fn last_item(span: LostSpan, now: Timestamp) -> LostItem {
    LostItem { number: span.last, removed_ms: whole_milliseconds(now.since(span.at)) }
}
