//! Finds out from the disks which failures would make data unreadable.
//!
//! The checks use this to choose the worst failure, and the files that it affects most. It shares
//! no code with the margin calculation in `dfs_core`.

use crate::check::history::Outcome;
use crate::check::verdict::{AnyError, Failure};
use crate::cluster::SETTLE_TIMEOUT;
use crate::cluster::inspect::{
    FIRST_PARITY_CHUNK, InspectionDepth, NewestState, read_intact_records,
};
use crate::cluster::test_cluster::{Disks, TestCluster};
use crate::workload::checked_user::{CheckedUser, OpenBy};
use dfs_core::types::id::{BlobNumber, ChunkId, ChunkIndex, NodeId};
use dfs_engine::chunk_store::inspect::RecordKey;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

// The stripe layout, repeated here so that the checks do not depend on the production code.
pub const CHUNKS_PER_GROUP: u32 = 16;
pub const DATA_SHARDS: u32 = 4;
pub const PARITY_SHARDS: u32 = 2;

/// Number of files that are read after a failure.
const FILES_READ: usize = 3;

/// Where the data of all files and snapshots is at one moment.
pub struct DataLayout {
    chunks: Vec<DataChunk>,
    /// The disks with an intact replica of each chunk, including parity chunks.
    holders: BTreeMap<RecordKey, Disks>,
    /// The blobs for which the metadata still counts a damaged or missing replica.
    pub damaged_blobs: BTreeSet<BlobNumber>,
}

struct DataChunk {
    key: RecordKey,
    /// The other shards of the chunk's stripe. Empty if it has no parity.
    other_shards: Vec<RecordKey>,
    /// True if the chunk relies on its parity instead of further replicas.
    is_coded: bool,
}

impl DataLayout {
    /// Checks the invariants, and finds the replicas that are both intact and in the metadata.
    ///
    /// Leaves out files with a single replica, which are not meant to survive any loss.
    pub async fn read(
        cluster: &mut TestCluster,
        judge: CheckedUser<'_>,
    ) -> Result<DataLayout, AnyError> {
        // After a power cut, the metadata nodes first have to apply their logs again.
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            cluster.check_invariants(&judge.shared.oracle, InspectionDepth::Changes)?;
            match cluster.newest_state() {
                Some(state) => return Ok(DataLayout::of(state, intact_replicas(cluster)?)),
                None if Instant::now() < deadline => sleep(Duration::from_secs(1)).await,
                None => return Err("no metadata node has the newest state".into()),
            }
        }
    }

    fn of(state: &NewestState, mut holders: BTreeMap<RecordKey, Disks>) -> DataLayout {
        let tables = &state.tables;
        let is_protected = |blob: BlobNumber| {
            tables.blobs.get(&blob).is_some_and(|record| record.copies() > 1)
                && (tables.has_named_user(blob) || tables.is_in_snapshot(blob))
        };

        let mut chunks = Vec::new();
        let mut damaged_blobs = BTreeSet::new();
        for record in state.chunks.values().filter(|record| is_protected(record.chunk.blob.number))
        {
            let key = RecordKey { chunk: record.chunk, epoch: record.epoch };
            let disks = holders.entry(key).or_default();
            disks.retain(|disk| record.holders.contains(disk));
            if disks.len() < record.holders.len() {
                damaged_blobs.insert(key.chunk.blob.number);
            }

            if key.chunk.index.0 < FIRST_PARITY_CHUNK {
                let other_shards = other_shards(state, key.chunk);
                let is_coded = state.is_coded(key.chunk);
                chunks.push(DataChunk { key, other_shards, is_coded });
            }
        }

        DataLayout { chunks, holders, damaged_blobs }
    }

    /// Reads the disks again, and counts every intact replica, even if the metadata lacks it.
    pub fn rescan(&mut self, cluster: &TestCluster) -> Result<(), Failure> {
        self.holders = intact_replicas(cluster)?;
        Ok(())
    }

    /// Leaves these blobs out of all further results.
    pub fn ignore(&mut self, blobs: &BTreeSet<BlobNumber>) {
        self.chunks.retain(|chunk| !blobs.contains(&chunk.key.chunk.blob.number));
    }

    /// Leaves all replicated data out of further results.
    pub fn keep_only_coded(&mut self) {
        self.chunks.retain(|chunk| chunk.is_coded);
    }

    /// Returns a chunk that can be neither read nor decoded without `lost_disks`.
    pub fn lost_chunk(&self, lost_disks: &Disks) -> Option<ChunkId> {
        let is_lost = |chunk: &&DataChunk| self.critical_disks(chunk, lost_disks).is_empty();
        self.chunks.iter().find(is_lost).map(|chunk| chunk.key.chunk)
    }

    /// Returns a small set of disks whose loss, on top of `lost_disks`, would lose a chunk.
    pub fn weakest_point(&self, lost_disks: &Disks) -> Disks {
        let sets = self.chunks.iter().map(|chunk| self.critical_disks(chunk, lost_disks));
        sets.min_by_key(Disks::len).unwrap_or_default()
    }

    /// Reads the files that `lost_disks` affect most, and describes the first read that fails.
    ///
    /// # Errors
    /// A read returns wrong bytes, or does not end.
    pub async fn find_unreadable_file(
        &self,
        judge: CheckedUser<'_>,
        lost_disks: &Disks,
    ) -> Result<Option<String>, AnyError> {
        let files = judge.shared.oracle.acknowledged_files();
        let mut files_by_blob: BTreeMap<_, _> =
            files.iter().filter_map(|file| Some((file.blob?, file))).collect();

        // Among equally endangered chunks, prefer coded ones, and then the newest.
        let mut chunks: Vec<&DataChunk> = self.chunks.iter().rev().collect();
        chunks.sort_by_cached_key(|chunk| {
            (self.critical_disks(chunk, lost_disks).len(), !chunk.is_coded)
        });
        let affected_files =
            chunks.iter().filter_map(|chunk| files_by_blob.remove(&chunk.key.chunk.blob.number));

        for file in affected_files.take(FILES_READ) {
            let result = judge.read(&file.name, OpenBy::Name).await?;
            if result.outcome != Outcome::Found(file.content) {
                return Ok(Some(format!("{} cannot be read: {}", file.name, result.message)));
            }
        }
        Ok(None)
    }

    /// Returns the remaining holders of a chunk, and of the two rarest other shards of its stripe.
    ///
    /// The chunk is lost if all of them fail.
    fn critical_disks(&self, chunk: &DataChunk, lost_disks: &Disks) -> Disks {
        let remaining_holders = |key: &RecordKey| -> Vec<NodeId> {
            let holders = self.holders.get(key).into_iter().flatten();
            holders.copied().filter(|disk| !lost_disks.contains(disk)).collect()
        };

        let mut shards: Vec<_> = chunk.other_shards.iter().map(remaining_holders).collect();
        shards.sort_by_key(Vec::len);
        shards.truncate(PARITY_SHARDS as usize);
        shards.into_iter().flatten().chain(remaining_holders(&chunk.key)).collect()
    }
}

/// Returns the other shards of a data chunk's stripe, or none if it has no parity.
fn other_shards(state: &NewestState, chunk: ChunkId) -> Vec<RecordKey> {
    if state.stage(chunk).is_none() {
        return Vec::new();
    }

    let group_start = chunk.index.0 / CHUNKS_PER_GROUP * CHUNKS_PER_GROUP;
    let stripe = chunk.index.0 % CHUNKS_PER_GROUP / DATA_SHARDS;
    let first_data = group_start + stripe * DATA_SHARDS;
    let first_parity = FIRST_PARITY_CHUNK + group_start + stripe * PARITY_SHARDS;

    (first_data..first_data + DATA_SHARDS)
        .chain(first_parity..first_parity + PARITY_SHARDS)
        .filter(|index| *index != chunk.index.0)
        .filter_map(|index| state.chunks.get(&ChunkId { index: ChunkIndex(index), ..chunk }))
        .map(|shard| RecordKey { chunk: shard.chunk, epoch: shard.epoch })
        .collect()
}

/// Returns the disks that have an intact replica of each chunk.
fn intact_replicas(cluster: &TestCluster) -> Result<BTreeMap<RecordKey, Disks>, Failure> {
    let mut holders = BTreeMap::<RecordKey, Disks>::new();
    for member in &cluster.cluster.storage {
        // Read a copy, because the durable view of a disk hides flipped bits and bad sectors.
        let disk = member.machine().disk().durable_copy();
        for key in read_intact_records(&*disk.mount())?.into_keys() {
            holders.entry(key).or_default().insert(member.id());
        }
    }
    Ok(holders)
}
