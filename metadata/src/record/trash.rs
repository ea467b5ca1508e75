//! The records of the trash: removed names, and replaced versions and extents.

use super::{ChangeId, EntryTarget, MarkedDirectories, VersionId};
use crate::table::Key;
use dfs_core::format::{Added, FormatLevel};
use dfs_core::model::{Initiator, RemovalReason, TrashParent};
use dfs_core::types::id::{InodeId, OperationId};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::time::{ClusterTime, Timestamp, WallTime};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use strum::VariantArray;

/// How long the trash keeps an item.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, VariantArray,
)]
pub enum Retention {
    /// Kept for the cluster's grace period. Users can list and restore the item.
    Grace,
    /// Kept for [`DISPLACED_KEPT_MS`](dfs_core::limit::DISPLACED_KEPT_MS), so that readers can finish.
    Brief,
    /// Kept for [`PURGE_DELAY_MS`](dfs_core::limit::PURGE_DELAY_MS), because a user purged the item.
    Purged,
    /// The item has already expired, but has too many extents for one log entry to remove.
    Expired,
    /// The old version's time is over, but S3 serves it until its file is finished.
    Served,
}

impl Retention {
    /// All retentions, in the order of their keys.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();
    /// The retentions that end by themselves, in the order of their keys.
    pub const EXPIRING: [Self; 4] = *Self::VARIANTS.first_chunk().unwrap();
}

/// The position of an item in the trash. Items with the same retention expire in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TrashKey {
    /// How long the item is kept.
    pub retention: Retention,
    /// When the item was removed, in cluster time.
    pub at: ClusterTime,
    /// The item's sequence number, which is never reused.
    pub number: u64,
}

/// An item in the trash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashRecord {
    /// The name, version or change that is kept.
    pub item: TrashItem,
    /// The item's former location; absent if it never had a name, or was only displaced by an edit
    /// or a merge.
    pub origin: Option<TrashOrigin>,
    /// The item's former ancestors with grants, quotas and so on. Empty for a
    /// [`TrashItem::Change`], which belongs to its file.
    pub marked: MarkedDirectories,
    /// The stored bytes that deleting the item frees. Until then, they are charged to `marked`.
    pub stored_bytes: u64,
    /// The directories on the path in `origin`, from the top down, or empty if they are unknown.
    pub parents: Vec<TrashParent>,
    /// The item's present place, if a directory took it along and `origin` had to stay.
    pub moved: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<TrashPlace>>,
    /// Who removed the item, if it has an origin.
    pub by: Added<{ FormatLevel::RELEASE_0_5.0 }, Option<Initiator>>,
}

/// A path at which a trash item is listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashPlace {
    /// The full path.
    pub name: FileName,
    /// The directories on that path, from the top down, or empty if they are unknown.
    pub parents: Vec<TrashParent>,
}

/// A directory's move, which the items that were removed below it have yet to follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashMove {
    /// The directory that was moved.
    pub directory: InodeId,
    /// Its old path, with a trailing slash.
    pub from: NameBytes,
    /// Its new place.
    pub to: TrashPlace,
    /// True if the items keep their origins, and get the new paths as second names.
    pub keeps_origin: bool,
    /// The last row of the index of removed names that has been handled.
    pub after: Option<Vec<u8>>,
}

/// A slot of the hash table of the items that the trash has lost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossSlot {
    /// The lost items of operations or directories, by their hashes.
    pub entries: BTreeMap<u64, LostSpan>,
    /// The total of the entries that did not fit. They end before all that are left.
    pub merged: Option<LostSpan>,
}

/// The bounds of some trash items that have expired or were purged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostSpan {
    /// The lowest item number.
    pub first: u64,
    /// The highest item number.
    pub last: u64,
    /// When that last item was removed.
    pub at: Timestamp,
}

impl LostSpan {
    /// Returns the bounds of these items and the `other` ones.
    #[must_use]
    pub fn join(self, other: Option<LostSpan>) -> LostSpan {
        let other = other.unwrap_or(self);
        let later = if other.last > self.last { other } else { self };
        LostSpan { first: self.first.min(other.first), ..later }
    }
}

/// The content of a trash item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrashItem {
    /// A removed name of this inode. The inode is deleted together with the item for its last name.
    Entry(EntryTarget),
    /// An old version.
    Version(VersionId),
    /// The revision before an in-place change, with the extents that the change overwrote.
    Change(ChangeId),
}

/// A trash item's former path, and the operation that removed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrashOrigin {
    /// The full path. It is stored because the parent directory may be removed too.
    ///
    /// It follows a directory that is moved, unless that sets [`TrashRecord::moved`].
    pub name: FileName,
    /// Whether the item was deleted, replaced or overwritten.
    pub reason: RemovalReason,
    /// The command, or the process in a mount, that removed the item.
    pub operation: OperationId,
    /// When the item was removed, by the wall clock. It has no effect on the item's expiry.
    pub at: WallTime,
}

impl TrashRecord {
    /// Returns an item without an origin and without bytes.
    pub fn new(item: TrashItem, marked: MarkedDirectories) -> TrashRecord {
        let moved = None.into();
        let by = None.into();
        TrashRecord { item, origin: None, marked, stored_bytes: 0, parents: Vec::new(), moved, by }
    }

    /// Returns the path and the parents of the item's origin.
    pub fn origin_place(&self) -> Option<TrashPlace> {
        Some(TrashPlace { name: self.origin.as_ref()?.name.clone(), parents: self.parents.clone() })
    }

    /// Returns the item's place after all moves of its directories.
    pub fn current_place(&self) -> Option<TrashPlace> {
        self.moved.0.clone().or_else(|| self.origin_place())
    }

    /// Returns one of the item's paths as it is listed: with a trailing slash for a directory.
    pub fn listed_name(&self, name: &FileName) -> NameBytes {
        let is_directory = matches!(self.item, TrashItem::Entry(EntryTarget::Directory(_)));
        if is_directory { name.prefix() } else { name.into() }
    }

    /// Returns the keys of this item in the index of removed names, if users can list it.
    pub fn listed_as(&self, key: TrashKey) -> Vec<(NameBytes, Reverse<u64>)> {
        let origin = self.origin.iter().map(|origin| &origin.name);
        let names = origin.chain(self.moved.iter().map(|place| &place.name));
        let names = names.filter(|_| key.retention == Retention::Grace);
        names.map(|name| (self.listed_name(name), Reverse(key.number))).collect()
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
