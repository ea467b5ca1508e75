//! Keeps the decoded tables of the metadata state up to date, and answers questions about them.

use crate::check::consistency::tables::StateTables;
use dfs_core::types::id::{BlobNumber, CommitNumber, NodeId};
use dfs_engine::key_value::{KeyValueView, pages};
use dfs_metadata::inspect::{BlobState, ChangeId, InodePlace, InodeRecord, VersionId};
use dfs_metadata::{Pairs, StateError};
use std::cmp::Reverse;
use std::ops::Bound;
use std::sync::Arc;

/// Reads the tables of a metadata state repeatedly. It decodes only what has changed.
#[derive(Debug, Default)]
pub(super) struct TableReader {
    /// The raw key-value pairs from the previous read, in key order.
    pairs: Pairs,
    tables: Arc<StateTables>,
}

impl TableReader {
    /// Updates the tables from the key-value pairs that changed since the previous call.
    ///
    /// Drop the previous result first, or this call has to clone all tables.
    pub fn read(&mut self, store: &dyn KeyValueView) -> Result<Arc<StateTables>, StateError> {
        let tables = Arc::make_mut(&mut self.tables);
        let mut old_pairs = std::mem::take(&mut self.pairs).into_iter().peekable();

        // Walk the old and the new pairs together. Both are sorted by key.
        for page in pages(store, Bound::Unbounded, Bound::Unbounded) {
            for (key, value) in page? {
                // Old keys before this one were deleted. The last argument of `set` says whether
                // the row exists.
                while let Some((old_key, old_value)) =
                    old_pairs.next_if(|(old_key, _)| *old_key < key)
                {
                    tables.set(&old_key, &old_value, false)?;
                }

                // Decode the row only if it is new or has changed.
                let old_pair = old_pairs.next_if(|(old_key, _)| *old_key == key);
                if old_pair.is_none_or(|(_, old_value)| old_value != value) {
                    tables.set(&key, &value, true)?;
                }
                self.pairs.push((key, value));
            }
        }

        // The remaining old keys no longer exist.
        for (key, value) in old_pairs {
            tables.set(&key, &value, false)?;
        }
        Ok(self.tables.clone())
    }
}

impl StateTables {
    /// True if `node` must keep the blob, because a metadata recovery may have lost its file.
    pub fn is_quarantined(&self, node: NodeId, blob: BlobNumber) -> bool {
        match self.blobs.get(&blob) {
            Some(record) => record.state == BlobState::Abandoned,
            // Without a record, the blob may have been created after the recovered state. A
            // recovery skips those numbers.
            None => {
                self.awaits_discard(node)
                    && self.skipped.iter().any(|skipped| skipped.contains(&blob))
            }
        }
    }

    /// True if the metadata was recovered, and no discard has included `node` since.
    pub fn awaits_discard(&self, node: NodeId) -> bool {
        !self.skipped.is_empty() && self.nodes.get(&node).is_none_or(|node| !node.has_discarded())
    }

    /// Returns the ids of a version's recent edits, appends and merges.
    pub fn changes_of(
        &self,
        VersionId { inode, created }: VersionId,
    ) -> impl Iterator<Item = ChangeId> {
        // Scan the file's changes from the lowest key that this version can have.
        let first = ChangeId { inode, before: created, commit: Reverse(CommitNumber(u64::MAX)) };
        let rows = self.changes.range(first..).take_while(move |(id, _)| id.inode == inode);
        rows.filter(move |(_, change)| change.version == created).map(|(id, _)| *id)
    }

    /// True if a named file, an older object version or an upload part uses the blob.
    ///
    /// A version does not count if an administrator abandoned it, or if all its bytes from this
    /// blob were overwritten.
    pub fn has_named_user(&self, blob: BlobNumber) -> bool {
        self.users(blob).any(|VersionId { inode, created }| {
            let is_listed = |file: &&InodeRecord| {
                matches!(file.place, InodePlace::Linked { .. } | InodePlace::Kept(_))
            };
            let version = self.inodes.get(&inode).filter(is_listed).and_then(InodeRecord::version);
            version.is_some_and(|version| version.created == created)
                && self.shares.get(&(created, blob)).is_none_or(|share| share.current > 0)
                && !self.objects.abandoned.contains_key(&created)
        })
    }
}
