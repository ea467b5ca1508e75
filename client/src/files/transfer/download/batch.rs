//! Fetches many ranges of chunks with few requests (docs/internals/data-path.md).
//!
//! Short ranges are located together, and go to each storage node as one request: a *batch*. Long
//! ranges take the [ordinary path](super::fetch), with a request each.
//!
//! A batch is only a shortcut. Whatever it does not deliver takes the ordinary path too, which
//! retries, decodes and salvages. If a batch is late, that path races against it.

use super::cache::{BlockCache, LocationCache, ReadCache};
use super::fetch::{fetch_part, read_patience};
use super::locations::{Location, STRIPE};
use super::plan::{BlobRead, FetchedBytes};
use super::race::{Arrival, ExtraRead, Race, RaceStep};
use super::replica::{PartRead, ReadProgress, read_parts};
use super::target::{IfUnreadable, ReadTarget, is_fault_of_node};
use crate::files::connection::ClientContext;
use crate::files::connection::hedging::ReadTiming;
use crate::files::error::ClientError;
use crate::files::transfer::memory::MemoryBudget;
use bytes::Bytes;
use dfs_core::limit::{BLOCK_BYTES, READS_PER_REQUEST_MAX, TRANSFER_TIME_AIM_MS};
use dfs_core::types::id::NodeId;
use dfs_core::wire::metadata::FileBlob;
use futures_util::future::{try_join, try_join_all};
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

/// Reads of at least this many bytes are not batched.
const BATCHED_BYTES_MAX: u32 = 1024 * 1024;
/// Number of reads from one list that take the ordinary path at the same time.
const PARALLEL_READS: usize = 16;
/// The extra time that a batch gets while it keeps arriving. It covers seeks and a slow link.
///
/// The budget for hedges cannot protect a slow link, because a hedge's single reads refill it.
const EXTRA_TIME: Duration = Duration::from_millis(2 * TRANSFER_TIME_AIM_MS);

/// Fetches ranges of a file's chunks. The caller must have reserved memory for them.
pub(super) struct Fetcher<'a> {
    pub(super) client: &'a ClientContext,
    pub(super) locations: &'a LocationCache,
    /// The memory for hedged reads.
    pub(super) budget: &'a MemoryBudget,
    pub(super) if_unreadable: &'a IfUnreadable,
    /// The cache for the blocks of short reads. Downloads have none.
    pub(super) blocks: Option<&'a BlockCache>,
    /// Returns other blobs with one group that are worth locating, the likeliest first.
    pub(super) neighbours: &'a (dyn Fn() -> Vec<FileBlob> + Sync),
}

/// A read, and the replicas that can serve it.
struct LocatedRead<'r> {
    read: &'r BlobRead,
    location: Location,
}

impl Fetcher<'_> {
    /// Returns the verified bytes of `reads`, which must begin at different positions.
    ///
    /// # Errors
    /// A chunk is unreadable, or [`ClientError::NotFound`] if the file no longer uses a blob.
    pub(super) async fn fetch_all(&self, reads: &[BlobRead]) -> Result<FetchedBytes, ClientError> {
        if let [read] = reads {
            return Ok([(read.start(), self.fetch_one(read).await?)].into());
        }

        let (short_reads, long_reads): (Vec<_>, Vec<_>) =
            reads.iter().partition(|read| self.is_batched(read.target));
        let fetches = try_join(self.fetch_each(&long_reads), self.fetch_batched(&short_reads));
        let (mut fetched, batched) = Box::pin(fetches).await?;
        fetched.extend(batched);
        Ok(fetched)
    }

    /// Returns true if a read may be part of a batch.
    fn is_batched(&self, target: ReadTarget) -> bool {
        match self.blocks {
            None => target.part.length < BATCHED_BYTES_MAX,
            // Any part of a large blob may be cached, but a small one is cached from its start.
            Some(blocks) => {
                target.index.0 == 0
                    && u64::from(target.chunk_length) <= ReadCache::SMALL_BYTES_MAX
                    && !blocks.expects_blob(self.client.history(), target.blob)
            }
        }
    }

    /// Reads one range on the ordinary path, unless it is cached.
    pub(super) async fn fetch_one(&self, read: &BlobRead) -> Result<Bytes, ClientError> {
        let Fetcher { client, budget, if_unreadable, .. } = *self;
        let fetch = |target| async move {
            let blobs = Vec::from_iter(read.first_group_only());
            self.locations.locate_together(client, blobs, self.neighbours).await?;
            let locations = self.locations.locate(client, read).await?;
            fetch_part(client, target, &locations, budget, if_unreadable).await
        };

        match self.blocks {
            Some(blocks) => blocks.read(client.history(), read.target, fetch).await,
            None => fetch(read.target).await,
        }
    }

    /// Reads ranges on the ordinary path, some at a time.
    async fn fetch_each(&self, reads: &[&BlobRead]) -> Result<FetchedBytes, ClientError> {
        let mut fetched = FetchedBytes::new();

        for reads in reads.chunks(PARALLEL_READS) {
            let fetches: Vec<_> = reads.iter().map(|read| Box::pin(self.fetch_one(read))).collect();
            for (read, bytes) in reads.iter().zip(try_join_all(fetches).await?) {
                // Copy a short range, because it may be a slice of a whole decoded block.
                let is_short = bytes.len() < BLOCK_BYTES as usize;
                let bytes = if is_short { Bytes::copy_from_slice(&bytes) } else { bytes };
                fetched.insert(read.start(), bytes);
            }
        }
        Ok(fetched)
    }

    /// Locates short ranges, and reads them in a batch from each storage node.
    async fn fetch_batched(&self, reads: &[&BlobRead]) -> Result<FetchedBytes, ClientError> {
        let all_locations = self.locations.locate_all(self.client, reads, self.neighbours).await?;
        let ranks = self.client.peer_health.ranks();
        let offline_nodes = self.if_unreadable.offline_nodes();

        let mut by_node = BTreeMap::<NodeId, Vec<LocatedRead<'_>>>::new();
        for (&read, locations) in reads.iter().zip(all_locations) {
            let mut location = locations.find_readable(self.client, read.target.index, &ranks)?;
            location.exclude(&offline_nodes);
            let node = location.replicas.first().map_or(STRIPE, |replica| replica.node);
            by_node.entry(node).or_default().push(LocatedRead { read, location });
        }

        let mut fetches = Vec::new();
        for (node, reads) in &by_node {
            for batch in reads.chunks(READS_PER_REQUEST_MAX) {
                fetches.push(self.fetch_batch(*node, batch));
            }
        }
        Ok(try_join_all(fetches).await?.into_iter().flatten().collect())
    }

    /// Reads ranges whose first replica is on `node`, and then those that the node did not deliver.
    async fn fetch_batch(
        &self,
        node: NodeId,
        batch: &[LocatedRead<'_>],
    ) -> Result<FetchedBytes, ClientError> {
        let client = self.client;
        let reads: Vec<&BlobRead> = batch.iter().map(|located| located.read).collect();
        if node == STRIPE || reads.len() == 1 {
            return self.fetch_each(&reads).await;
        }

        let bytes = reads.iter().map(|read| read.moved_bytes()).sum();
        let mut admission = client.receiving.admit(bytes).await;
        if let Some(pacer) = &client.receiving.pacer {
            pacer.pace(bytes.into()).await;
        }

        let stopwatch = client.world.scope.stopwatch();
        let progress = Arc::new(ReadProgress::new(stopwatch.clone()));
        let parts: Vec<PartRead<'_>> = batch.iter().map(LocatedRead::at_first_replica).collect();
        let hedge = async {
            wait_until_late(client, &parts, bytes, &progress).await;
            // Free the transfer slot for the single reads, and make them try other nodes first.
            admission = None;
            client.peer_health.record_overtaken(node);
            self.fetch_each(&reads).await
        };
        let outcome = tokio::select! {
            biased;
            outcome = read_parts(client, &parts, Arc::clone(&progress)) => outcome,
            fetched = hedge => return fetched,
        };

        if let Some(admission) = admission.filter(|_| outcome.is_ok()) {
            admission.succeed(stopwatch.elapsed());
        }
        let results = match outcome {
            Ok((results, timing)) => {
                // Record no throughput, because seeks would make the node look slow.
                let timing = ReadTiming { bytes: 0, ..timing };
                client.peer_health.record_read(node, &timing);
                client.hedging.record_read(&timing);
                results
            }
            Err(failure) => {
                if is_fault_of_node(&failure) {
                    client.peer_health.record_failure(node);
                }
                return self.fetch_each(&reads).await;
            }
        };

        let mut fetched = FetchedBytes::new();
        let mut failed_reads = Vec::new();
        for (read, result) in reads.into_iter().zip(results) {
            let Ok(bytes) = result else {
                failed_reads.push(read);
                continue;
            };
            if let Some(blocks) = self.blocks
                && bytes.len() == read.target.chunk_length as usize
            {
                blocks.insert_blob(client.history(), read.target.blob, &bytes);
            }
            fetched.insert(read.start(), bytes);
        }

        fetched.extend(self.fetch_each(&failed_reads).await?);
        Ok(fetched)
    }
}

impl LocatedRead<'_> {
    fn at_first_replica(&self) -> PartRead<'_> {
        let LocatedRead { read, location } = self;
        PartRead { target: read.target, location, replica: location.replicas[0] }
    }
}

/// Waits until a batch of `bytes` bytes stalls like a single read, or takes far longer than one.
///
/// A batch is never late if none of its chunks has a second replica.
async fn wait_until_late(
    client: &ClientContext,
    parts: &[PartRead<'_>],
    bytes: u32,
    progress: &ReadProgress,
) {
    let Some(part) = parts.iter().find(|part| part.location.replicas.len() > 1) else {
        return pending().await;
    };

    let (mut patience, stall_max) = read_patience(client, part.location, bytes);
    patience.total += EXTRA_TIME;
    let mut race = Race::new(&part.location.replicas, patience, stall_max);
    let stopwatch = progress.stopwatch();

    loop {
        let may_add =
            |reason, _: &[NodeId], _| reason == ExtraRead::Rescue || client.hedging.spend();
        match race.next_step(stopwatch.now(), may_add) {
            RaceStep::Start(replica) if replica == part.replica => {}
            RaceStep::Start(_) | RaceStep::AllFailed => return,
            RaceStep::Wait(Some(time)) => stopwatch.sleep_until(time).await,
            RaceStep::Wait(None) => pending().await,
        }

        let arrival = if progress.has_arrived() { Arrival::Complete } else { Arrival::Partial };
        race.handle_progress(part.replica.node, progress.last_progress(), arrival);
    }
}
