//! The trash, which keeps removed names and old versions for a while.
//!
//! It lets running downloads finish, and lets users restore deleted files. Repair maintains an
//! item's replicas until the item expires.

use super::{description, excess_trash};
use crate::cluster::query;
use crate::record::{
    Amount, Charges, Counters, EntryTarget, Link, Retention, TrashItem, TrashKey, TrashOrigin,
    TrashRecord,
};
use crate::state::{CLUSTER, REMOVED, TRASH, TRASH_BELOW, Transaction};
use crate::table::{StateError, StateReader};
use dfs_core::limit::{
    DELETE_GRACE_MIN_MS, DISPLACED_KEPT_MS, FREED_VERSIONS_PER_ENTRY_MAX, PURGE_DELAY_MS,
};
use dfs_core::model::RemovalReason;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::ClusterTime;
use std::cmp::Reverse;
use std::time::Duration;

/// Returns `record` with the path and the parents of `link`, so that users can restore it there.
pub fn with_origin(
    tx: &Transaction<'_>,
    mut record: TrashRecord,
    link: &Link,
    reason: RemovalReason,
) -> Result<TrashRecord, StateError> {
    let (name, parents) = description::name_and_parents(&tx.state, link)?;

    let operation = tx.request.operation;
    record.origin = Some(TrashOrigin { name, reason, operation, at: tx.request.received });
    record.parents = parents;
    record.by = Some(tx.request.initiator()).into();
    Ok(record)
}

/// Adds an item to the trash, with the current time as its removal time.
pub fn add(tx: &mut Transaction<'_>, retention: Retention, record: &TrashRecord) -> TrashKey {
    let key = TrashKey { retention, at: tx.counters.time, number: tx.counters.next_trash };
    tx.counters.next_trash += 1;
    put(tx, key, record);
    key
}

/// Writes a trash item under `key`, indexes it, and adds it to its directories' usage.
pub fn put(tx: &mut Transaction<'_>, key: TrashKey, record: &TrashRecord) {
    if let Some(oldest_removal) = tx.counters.first_in_trash.get_mut(key.retention as usize) {
        *oldest_removal = key.at.min(*oldest_removal);
    }

    tx.put(TRASH, key, record);
    // Index the item by path, if users can list it.
    for index_key in record.listed_as(key) {
        tx.put(REMOVED, index_key, &key.at);
    }

    tx.usage.charge(&record.marked, charges(key, record));
    // Index the item by directory too, so that a directory's trash can be purged.
    if can_purge(key) {
        for directory in &record.marked.0 {
            tx.put(TRASH_BELOW, (*directory, key.number), &key);
        }
    }
}

/// Returns a lower bound on the keys of the items with this retention.
pub fn oldest_key(counters: &Counters, retention: Retention) -> TrashKey {
    TrashKey { retention, at: counters.first_in_trash[retention as usize], number: 0 }
}

/// Returns one batch of the keys with the retention of `first`, from `first` on.
pub fn keys_from(view: &dyn StateReader, first: TrashKey) -> Result<Vec<TrashKey>, StateError> {
    let last = TrashKey { at: ClusterTime(u64::MAX), number: u64::MAX, ..first };
    TRASH.range(first..=last).keys(view, FREED_VERSIONS_PER_ENTRY_MAX)
}

/// Removes an item from the trash and returns it.
///
/// The caller must update or delete the inode, version or change that the item refers to.
pub fn take(tx: &mut Transaction<'_>, key: TrashKey) -> Result<TrashRecord, StateError> {
    let record = TRASH.referred(&tx.state, key)?;

    tx.delete(TRASH, key);
    for index_key in record.listed_as(key) {
        tx.delete(REMOVED, index_key);
    }

    tx.usage.charge(&record.marked, -charges(key, &record));
    if can_purge(key) {
        excess_trash::record_change(tx, key, &record.marked, -Amount::file(record.stored_bytes))?;
        for directory in &record.marked.0 {
            tx.delete(TRASH_BELOW, (*directory, key.number));
        }
    }
    Ok(record)
}

/// Updates a trash item's size and its directories' usage. Does nothing if the item is gone.
pub fn set_bytes(
    tx: &mut Transaction<'_>,
    key: TrashKey,
    stored_bytes: u64,
) -> Result<(), StateError> {
    let Some(old) = TRASH.get(&tx.state, key)? else { return Ok(()) };
    if old.stored_bytes == stored_bytes {
        return Ok(());
    }

    let old_charges = charges(key, &old);
    let new = TrashRecord { stored_bytes, ..old };
    let difference = charges(key, &new) - old_charges;
    tx.usage.charge(&new.marked, difference);
    excess_trash::record_change(tx, key, &new.marked, difference.trash)?;
    tx.put(TRASH, key, &new);
    Ok(())
}

/// Returns true unless the trash item is already purged or is being removed.
fn can_purge(key: TrashKey) -> bool {
    matches!(key.retention, Retention::Grace | Retention::Brief)
}

/// Returns the usage that a trash item adds to the directories that it was deleted from.
fn charges(key: TrashKey, record: &TrashRecord) -> Charges {
    let amount = Amount::file(record.stored_bytes);
    let none = Charges::default();
    if can_purge(key) {
        Charges { trash: amount, ..none }
    } else if key.retention == Retention::Served {
        Charges { held: amount, ..none }
    } else {
        Charges { purged: amount, ..none }
    }
}

/// Computes the age and the expiry of trash items at one point in cluster time.
#[derive(Clone, Debug)]
pub struct RemovalGrace {
    now: ClusterTime,
    /// The cluster's grace period for deleted files.
    length: Duration,
}

impl RemovalGrace {
    /// Reads the grace period from the cluster's settings. `now` is the current cluster time.
    pub fn read(view: &dyn StateReader, now: ClusterTime) -> Result<RemovalGrace, StateError> {
        let settings = CLUSTER.get(view, ())?.map_or_default(|cluster| cluster.settings);
        Ok(RemovalGrace { now, length: Duration::from_millis(settings.delete_grace_ms) })
    }

    /// Returns the cluster time since `removed_at`.
    pub fn age(&self, removed_at: ClusterTime) -> Duration {
        self.now.since(removed_at)
    }

    /// Returns the time until an item expires, or zero if it has expired.
    pub fn left(&self, key: TrashKey) -> Duration {
        let length = match key.retention {
            Retention::Grace => self.length,
            Retention::Brief => Duration::from_millis(DISPLACED_KEPT_MS),
            Retention::Purged => Duration::from_millis(PURGE_DELAY_MS),
            Retention::Expired => Duration::ZERO,
            Retention::Served => Duration::MAX,
        };
        length.saturating_sub(self.age(key.at))
    }

    /// Returns the time until a lack of space may free an item early, or zero if it may now.
    pub fn protected_for(&self, key: TrashKey) -> Duration {
        Duration::from_millis(DELETE_GRACE_MIN_MS).saturating_sub(self.age(key.at))
    }

    /// Returns true if an item has expired.
    pub fn is_over(&self, key: TrashKey) -> bool {
        self.left(key).is_zero()
    }
}

/// Returns true if an item has expired at `now`, which defaults to the stored cluster time.
///
/// A transaction passes its own time, because it has not stored that time yet.
pub fn has_expired(
    view: &dyn StateReader,
    now: Option<ClusterTime>,
    key: TrashKey,
) -> Result<bool, StateError> {
    let now = match now {
        Some(now) => now,
        None => query::time(view)?,
    };
    Ok(RemovalGrace::read(view, now)?.is_over(key))
}

/// How many of a name's most recent removals [`removal_of`] searches.
const REMOVALS_SEARCHED: usize = 16;

/// Finds the trash item that was created when `file` lost the name `link`.
pub fn removal_of(
    tx: &Transaction<'_>,
    link: &Link,
    file: EntryTarget,
) -> Result<Option<TrashKey>, StateError> {
    let name = NameBytes::from(&description::whole_name(&tx.state, link)?);
    let mut newest = u64::MAX;

    // Read one row at a time. The first one usually matches, and many tombstones may follow it.
    for _ in 0..REMOVALS_SEARCHED {
        let removals = REMOVED.range((name.clone(), Reverse(newest))..=(name.clone(), Reverse(0)));
        let Some(((_, Reverse(number)), at)) = removals.rows(&tx.state, 1)?.pop() else { break };
        newest = number.saturating_sub(1);

        let key = TrashKey { retention: Retention::Grace, at, number };
        if TRASH.referred(&tx.state, key)?.item == TrashItem::Entry(file) {
            return Ok(Some(key));
        }
    }
    Ok(None)
}
