//! The changes that one log entry makes while it is applied.

use super::error::{MetadataError, StateError};
use super::group::GroupRecord;
use super::group_index::GroupEntries;
use super::record::{ClusterRecord, Counters, NodeRecord};
use super::table::{Key, Record, Table};
use super::tables::{CLUSTER, COUNTERS, GROUPS, NODES, UNUSED};
use super::view::{Changes, StateOverlay, StateReader};
use crate::id::{DirectoryId, FileId, GroupIndex, Incarnation, NodeId};
use crate::refusal::Refusal;
use crate::repair::GroupId;
use crate::time::ClusterTime;

/// A transaction on the metadata state: the state with uncommitted changes, and the counters.
#[derive(Clone)]
pub struct Transaction<'v> {
    /// The state with all changes except those of the counters.
    pub state: StateOverlay<'v>,
    /// The counters with the changes of this transaction.
    pub counters: Counters,
    /// The counters before the transaction.
    stored: Counters,
}

impl<'v> Transaction<'v> {
    /// Starts a transaction on the metadata state.
    pub fn open(view: &'v dyn StateReader) -> Result<Transaction<'v>, StateError> {
        let stored: Counters = COUNTERS.get(view, ())?.unwrap_or_default();
        Ok(Transaction { state: StateOverlay::new(view), counters: stored.clone(), stored })
    }

    /// Advances cluster time to `time`. Cluster time never goes back.
    pub fn advance(&mut self, time: ClusterTime) {
        self.counters.time = self.counters.time.max(time);
    }

    /// Returns the record with this key, if there is one.
    pub fn get<K: Key, V: Record>(&self, table: Table<K, V>, key: K) -> Result<Option<V>, MetadataError> {
        Ok(table.get(&self.state, key)?)
    }

    pub fn put<K: Key, V: Record>(&mut self, table: Table<K, V>, key: K, record: &V) {
        table.put(&mut self.state, key, record);
    }

    pub fn delete<K: Key, V: Record>(&mut self, table: Table<K, V>, key: K) {
        table.delete(&mut self.state, key);
    }

    /// Writes the record of a group of chunks, and updates the indexes of groups. No group may be written without
    /// such an update. `replication` is the number of copies that each chunk of the file should have.
    pub fn put_group(
        &mut self,
        file: FileId,
        index: GroupIndex,
        group: &GroupRecord,
        replication: u8,
    ) -> Result<(), MetadataError> {
        self.index_group((file, index), Some(group), (replication, replication))?;
        self.put(GROUPS, (file, index), group);
        Ok(())
    }

    /// Deletes the record and the index entries of a group of chunks. Groups must be deleted with this function only.
    /// `replication` is the number of copies that each chunk of the file should have.
    pub fn delete_group(&mut self, file: FileId, index: GroupIndex, replication: u8) -> Result<(), MetadataError> {
        self.index_group((file, index), None, (replication, replication))?;
        self.delete(GROUPS, (file, index));
        Ok(())
    }

    /// Replaces the index entries of a group with those of its new record.
    /// The pair has the replication of the group before and after the change.
    pub fn index_group(
        &mut self,
        place: GroupId,
        group: Option<&GroupRecord>,
        (before, after): (u8, u8),
    ) -> Result<(), MetadataError> {
        let known = self.get(GROUPS, place)?;
        let (old, new) = (GroupEntries::of(place, known.as_ref(), before), GroupEntries::of(place, group, after));
        old.replace_by(&new, &mut self.state);
        Ok(())
    }

    /// Returns the id and the settings of the cluster. Fails if the cluster is not initialised.
    pub fn cluster(&self) -> Result<ClusterRecord, MetadataError> {
        self.get(CLUSTER, ())?.ok_or(Refusal::Unavailable.into())
    }

    /// Returns the record of a storage node, or `None` if the node has never registered.
    pub fn node(&self, node: NodeId) -> Result<Option<NodeRecord>, MetadataError> {
        self.get(NODES, node)
    }

    /// Returns the record of the node that sends a report. Fails if a newer process of this node has registered.
    pub fn reporter(&self, node: NodeId, incarnation: Incarnation) -> Result<NodeRecord, MetadataError> {
        let latest = self.node(node)?.filter(|known| known.incarnation == incarnation);
        latest.ok_or(Refusal::StaleIncarnation.into())
    }

    /// Records that a file version has no name any more. Its space can be freed later.
    pub fn release(&mut self, file: FileId) {
        self.put(UNUSED, (self.counters.time, file), &());
    }

    /// Returns an unused id for a new file version.
    pub fn draw_file(&mut self) -> FileId {
        let file = self.counters.next_file;
        self.counters.next_file = FileId(file.0 + 1);
        file
    }

    /// Returns an unused id for a new directory.
    pub fn draw_directory(&mut self) -> DirectoryId {
        let directory = self.counters.next_directory;
        self.counters.next_directory = DirectoryId(directory.0 + 1);
        directory
    }

    /// Returns true if this transaction has made other changes than `earlier`, a clone of it.
    pub fn differs_from(&self, earlier: &Transaction<'_>) -> Result<bool, StateError> {
        Ok(self.counters != earlier.counters || self.state.differs_from(&earlier.state)?)
    }

    /// Returns all changes of the transaction, in key order.
    pub fn into_changes(mut self) -> Changes {
        if self.counters != self.stored {
            COUNTERS.put(&mut self.state, (), &self.counters);
        }
        self.state.into_changes()
    }
}
