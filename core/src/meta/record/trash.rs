//! The records of the trash: names that were removed, and versions and extents that files no longer have.

use super::{ChangeId, EntryTarget, MarkedDirectories, VersionId};
use crate::id::OperationId;
use crate::meta::table::Key;
use crate::model::RemovalReason;
use crate::name::{FileName, NameBytes};
use crate::time::ClusterTime;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// For how long the trash keeps an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Retention {
    /// For the grace period of the cluster. Users can list and restore it.
    Grace,
    /// For [`DISPLACED_KEPT_MS`](crate::limit::DISPLACED_KEPT_MS), so that readers can finish.
    Brief,
    /// For [`PURGE_DELAY_MS`](crate::limit::PURGE_DELAY_MS), because a user has purged it.
    Purged,
    /// Not at all. The item has expired, and has too many extents for one log entry to remove.
    Expired,
}

impl Retention {
    /// All retentions, in the order of their keys.
    pub const ALL: [Retention; 4] = [Retention::Grace, Retention::Brief, Retention::Purged, Retention::Expired];
}

/// The position of an item in the trash. Items with the same retention expire in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TrashKey {
    /// For how long it is kept.
    pub retention: Retention,
    /// When it was removed, in cluster time.
    pub at: ClusterTime,
    /// Counts all items that were ever in the trash.
    pub number: u64,
}

/// An item of the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashRecord {
    /// What is kept.
    pub item: TrashItem,
    /// Where it was; absent if it never had a name, or was only displaced by an edit or a merge.
    pub origin: Option<TrashOrigin>,
    /// The marked directories that were above it. Empty for a [`TrashItem::Change`], which belongs to its file.
    pub marked: MarkedDirectories,
    /// The stored bytes that are freed with it, and are charged to these directories until then.
    pub stored_bytes: u64,
}

/// What an item of the trash keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrashItem {
    /// A name of this inode. The inode goes with the item of its last name.
    Entry(EntryTarget),
    /// An old version.
    Version(VersionId),
    /// The revision before a change in place, with the extents that the change has displaced.
    Change(ChangeId),
}

/// Where an item of the trash was, and what has removed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashOrigin {
    /// The whole name, because its directory may be removed too.
    pub name: FileName,
    /// Whether it was deleted, replaced or overwritten.
    pub reason: RemovalReason,
    /// The command, or the process in a mount, that has removed it.
    pub operation: OperationId,
}

impl TrashRecord {
    /// Returns an item without an origin and without bytes.
    pub fn new(item: TrashItem, marked: MarkedDirectories) -> TrashRecord {
        TrashRecord { item, origin: None, marked, stored_bytes: 0 }
    }

    /// Returns the key of this item in the index of removed names, if users can list it.
    pub fn listed_as(&self, key: TrashKey) -> Option<(NameBytes, Reverse<u64>)> {
        let name = &self.origin.as_ref().filter(|_| key.retention == Retention::Grace)?.name;
        let is_directory = matches!(self.item, TrashItem::Entry(EntryTarget::Directory(_)));
        Some((if is_directory { name.prefix() } else { name.into() }, Reverse(key.number)))
    }
}

impl Key for TrashKey {
    fn write(&self, key: &mut Vec<u8>) {
        (self.retention as u64, self.at, self.number).write(key);
    }

    fn read(key: &mut &[u8]) -> Option<TrashKey> {
        let (retention, at, number) = <(u32, ClusterTime, u64)>::read(key)?;
        Some(TrashKey { retention: *Retention::ALL.get(retention as usize)?, at, number })
    }
}
