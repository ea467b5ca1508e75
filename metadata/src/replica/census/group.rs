//! Reads a data group together with its parity, and classifies its chunks.

use crate::record::{BlobRecord, BlobState, GroupRecord, NodeCopies};
use crate::state::GROUPS;
use crate::table::{StateError, StateReader};
use dfs_core::limit::CHUNKS_PER_GROUP;
use dfs_core::placement::class::DiskClass;
use dfs_core::placement::erasure::Holder;
use dfs_core::placement::location::Domains;
use dfs_core::placement::survival::ChunkClass;
use dfs_core::types::id::{ChunkIndex, GroupId};

/// All that the classes of a group's chunks depend on, apart from the failure domains.
pub struct CountedGroup {
    id: GroupId,
    blob: BlobRecord,
    pub data: GroupRecord,
    pub parity: Option<GroupRecord>,
}

/// Returns a blob's replication factor, or `None` if the census leaves the blob out.
///
/// Nothing repairs or frees an upload that a recovery closed, so it would lower the claims forever.
pub fn counted_replication(blob: Option<&BlobRecord>) -> Option<u8> {
    blob.filter(|blob| blob.state != BlobState::Abandoned).map(BlobRecord::copies)
}

impl CountedGroup {
    /// Reads a data group of `blob`. Returns `None` if it has no chunks that the census counts.
    pub fn read(
        view: &dyn StateReader,
        id: GroupId,
        blob: Option<&BlobRecord>,
    ) -> Result<Option<CountedGroup>, StateError> {
        let Some(blob) = blob.filter(|_| counted_replication(blob).is_some()) else {
            return Ok(None);
        };
        let Some(data) = GROUPS.get(view, id)?.filter(|data| !data.known().is_empty()) else {
            return Ok(None);
        };

        let (number, index) = id;
        let parity = match data.coding {
            Some(_) => GROUPS.get(view, (number, index.parity()))?,
            None => None,
        };
        Ok(Some(CountedGroup { id, blob: blob.clone(), data, parity }))
    }

    /// Returns the replicas of the parity chunks.
    pub fn parity_holders(&self) -> &[NodeCopies] {
        self.parity.as_ref().map_or_default(GroupRecord::holders)
    }

    /// Returns the class of disks that the group belongs on.
    pub fn disk_class(&self) -> DiskClass {
        self.blob.class()
    }

    /// Returns each holder of data or parity, with the size of its good replicas in bytes.
    ///
    /// Only a stored blob has a length. So any other blob counts only with its full groups, and a
    /// commit or a deletion changes the result only for the last group.
    pub fn held_bytes(&self) -> impl Iterator<Item = (&NodeCopies, u64)> {
        let (_, index) = self.id;
        let chunk_bytes = move |chunk: ChunkIndex| match self.data.coding {
            Some(coding) => coding.shape.chunk_length(chunk),
            None if self.blob.length().is_some() => self.blob.chunk_length(chunk),
            None if self.data.known().count() == CHUNKS_PER_GROUP => self.blob.chunk_size.bytes(),
            None => 0,
        };

        let data = self.data.holders().iter().map(move |holder| (holder, index));
        let parity = self.parity_holders().iter().map(move |holder| (holder, index.parity()));
        data.chain(parity).map(move |(holder, group)| {
            let lengths = holder.held.slots().map(|slot| chunk_bytes(group.chunk(slot)));
            (holder, lengths.map(u64::from).sum())
        })
    }

    /// Returns the class of each data chunk. A replica counts if `domains_of` knows its store.
    pub fn classes(&self, domains_of: impl Fn(&NodeCopies) -> Option<Domains>) -> Vec<ChunkClass> {
        let holders_of = |chunk: ChunkIndex| -> Vec<Holder> {
            let is_parity = chunk.group().is_parity();
            let stores = if is_parity { self.parity_holders() } else { self.data.holders() };
            stores
                .iter()
                .filter(|store| store.held.has(chunk.slot()))
                .filter_map(|store| Some(Holder { node: store.node, domains: domains_of(store)? }))
                .collect()
        };

        let (_, index) = self.id;
        let Some(coding) = self.data.coding else {
            let holders = self.data.known().slots().map(|slot| holders_of(index.chunk(slot)));
            return holders
                .map(|nodes| ChunkClass::of_replicas(nodes, self.blob.copies()))
                .collect();
        };

        let mut classes = Vec::new();
        for stripe in coding.shape.stripes(index) {
            let chunks = stripe.shards().map(|shard| stripe.chunk(shard));
            let shards: Vec<Vec<Holder>> = chunks.clone().map(holders_of).collect();

            for (shard, _) in chunks.enumerate().filter(|(_, chunk)| !chunk.group().is_parity()) {
                classes.push(ChunkClass::of_shard(&shards, shard, coding, self.blob.copies()));
            }
        }
        classes
    }
}
