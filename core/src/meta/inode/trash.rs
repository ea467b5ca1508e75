//! The trash keeps removed names and old versions for a while. So running downloads can finish, and users can restore what they
//! have deleted. Until an item expires, repair keeps its copies.

use super::description;
use crate::limit::{DISPLACED_KEPT_MS, PURGE_DELAY_MS};
use crate::meta::cluster::query;
use crate::meta::record::{Amount, Charges, EntryTarget, Link, Retention, TrashItem, TrashKey, TrashRecord};
use crate::meta::state::{CLUSTER, REMOVED, TRASH, TRASH_BELOW, Transaction};
use crate::meta::table::{StateError, StateReader};
use crate::name::NameBytes;
use crate::time::ClusterTime;
use std::cmp::Reverse;
use std::ops::Range;
use std::time::Duration;

/// Adds an item, which is removed now.
pub fn add(tx: &mut Transaction<'_>, retention: Retention, record: &TrashRecord) -> TrashKey {
    let key = TrashKey { retention, at: tx.counters.time, number: tx.counters.next_trash };
    tx.counters.next_trash += 1;
    put(tx, key, record);
    key
}

/// Writes an item under a key of the caller's choice.
pub fn put(tx: &mut Transaction<'_>, key: TrashKey, record: &TrashRecord) {
    let first = &mut tx.counters.first_in_trash[key.retention as usize];
    *first = key.at.min(*first);
    tx.put(TRASH, key, record);
    record.listed_as(key).into_iter().for_each(|name| tx.put(REMOVED, name, &key.at));
    tx.usage.charge(&record.marked, charges(key, record));
    if can_purge(key) {
        record.marked.0.iter().for_each(|directory| tx.put(TRASH_BELOW, (*directory, key.number), &key));
    }
}

/// Removes an item and returns it. The caller changes or removes what the item has kept.
pub fn take(tx: &mut Transaction<'_>, key: TrashKey) -> Result<TrashRecord, StateError> {
    let record = TRASH.referred(&tx.state, key)?;
    tx.delete(TRASH, key);
    record.listed_as(key).into_iter().for_each(|name| tx.delete(REMOVED, name));
    tx.usage.charge(&record.marked, -charges(key, &record));
    if can_purge(key) {
        record.marked.0.iter().for_each(|directory| tx.delete(TRASH_BELOW, (*directory, key.number)));
    }
    Ok(record)
}

/// Sets the stored bytes that an item keeps. Does nothing while the item is taken.
pub fn set_bytes(tx: &mut Transaction<'_>, key: TrashKey, stored_bytes: u64) -> Result<(), StateError> {
    let Some(old) = TRASH.get(&tx.state, key)?.filter(|old| old.stored_bytes != stored_bytes) else { return Ok(()) };
    let before = charges(key, &old);
    let new = TrashRecord { stored_bytes, ..old };
    tx.usage.charge(&new.marked, charges(key, &new) - before);
    tx.put(TRASH, key, &new);
    Ok(())
}

fn can_purge(key: TrashKey) -> bool {
    matches!(key.retention, Retention::Grace | Retention::Brief)
}

/// Returns what an item charges to each of its marked directories.
fn charges(key: TrashKey, record: &TrashRecord) -> Charges {
    let (amount, none) = (Amount::file(record.stored_bytes), Charges::default());
    if can_purge(key) { Charges { trash: amount, ..none } } else { Charges { purged: amount, ..none } }
}

/// The time for which the trash keeps its items, and the current time.
#[derive(Clone, Debug)]
pub struct RemovalGrace {
    now: ClusterTime,
    skipped: Vec<Range<ClusterTime>>,
    length: Duration,
}

impl RemovalGrace {
    /// Reads the settings of the cluster. `now` is the current cluster time.
    pub fn read(view: &dyn StateReader, now: ClusterTime) -> Result<RemovalGrace, StateError> {
        let cluster = CLUSTER.get(view, ())?;
        let (skipped, settings) = cluster.map(|cluster| (cluster.skipped_time, cluster.settings)).unwrap_or_default();
        Ok(RemovalGrace { now, skipped, length: Duration::from_millis(settings.delete_grace_ms) })
    }

    /// Returns the time since an item was removed, without the time that recoveries have skipped since.
    pub fn age(&self, removed: ClusterTime) -> Duration {
        let skipped = self.skipped.iter().filter(|skipped| removed <= skipped.start);
        let skipped: Duration = skipped.map(|skipped| skipped.end.since(skipped.start)).sum();
        self.now.since(removed).saturating_sub(skipped)
    }

    /// Returns for how much longer an item can be read. Zero if that is no longer possible.
    pub fn left(&self, key: TrashKey) -> Duration {
        let length = match key.retention {
            Retention::Grace => self.length,
            Retention::Brief => Duration::from_millis(DISPLACED_KEPT_MS),
            Retention::Purged => Duration::from_millis(PURGE_DELAY_MS),
            Retention::Expired => Duration::ZERO,
        };
        length.saturating_sub(self.age(key.at))
    }

    /// Returns true if an item can no longer be read.
    pub fn is_over(&self, key: TrashKey) -> bool {
        self.left(key).is_zero()
    }
}

/// Returns true if an item can no longer be read at the time of the state. `now` is that time if the state does not have it yet.
pub fn has_expired(view: &dyn StateReader, now: Option<ClusterTime>, key: TrashKey) -> Result<bool, StateError> {
    Ok(RemovalGrace::read(view, now.map_or_else(|| query::time(view), Ok)?)?.is_over(key))
}

/// Number of the latest removals of a name among which a restored one is looked for.
const REMOVALS_SEARCHED: usize = 16;

/// Returns the item of the trash that says that a file had this name.
pub fn removal_of(tx: &Transaction<'_>, link: &Link, file: EntryTarget) -> Result<Option<TrashKey>, StateError> {
    let name = NameBytes::from(&description::whole_name(&tx.state, link)?);
    let removals = REMOVED.range((name.clone(), Reverse(u64::MAX))..=(name, Reverse(0)));
    for ((_, Reverse(number)), at) in removals.rows(&tx.state, REMOVALS_SEARCHED)? {
        let key = TrashKey { retention: Retention::Grace, at, number };
        if TRASH.referred(&tx.state, key)?.item == TrashItem::Entry(file) {
            return Ok(Some(key));
        }
    }
    Ok(None)
}
