//! Limits the memory that uploads and downloads use for chunks.
//!
//! A [`TransferMemory`] has reserved bytes that it can always use. If it has joined a
//! [`MemoryPool`], it borrows more for each chunk, up to its current share. A transfer waits only
//! for its own chunks, never for the pool, so an idle transfer cannot block another one.

use dfs_core::limit::{BLOCK_BYTES, CLIENT_IN_FLIGHT_BYTES};
use dfs_core::types::unit::ChunkSize;
use dfs_transport::lock::Mutex;
use dfs_transport::world::Killed;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Memory that is divided evenly among the running streams, and also serves other buffers.
#[derive(Debug)]
pub struct MemoryPool {
    /// One permit for each free byte.
    free: Arc<Semaphore>,
    bytes: usize,
    streams: AtomicUsize,
}

/// A limit on the memory that several transfers use together.
///
/// The default is 64 MiB. Clones share the same limit.
#[derive(Clone, Debug)]
pub struct TransferMemory(Arc<Account>);

/// The state that the clones of a [`TransferMemory`] share.
#[derive(Debug, Default)]
struct Account {
    reserved_bytes: usize,
    usage: Mutex<Usage>,
    /// Orders the waiting requests. The first one in line holds the lock.
    queue: tokio::sync::Mutex<()>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct Usage {
    /// The size of the chunks in memory.
    bytes: usize,
    membership: Option<Membership>,
}

/// Counts one stream of a pool until it is dropped.
#[derive(Debug)]
struct Membership {
    pool: Arc<MemoryPool>,
    /// The bytes that the stream can always use. They need not come from the pool.
    reserved: OwnedSemaphorePermit,
    borrowed: OwnedSemaphorePermit,
}

/// Bytes that count against a [`TransferMemory`] until they are dropped.
#[derive(Debug)]
struct UsedBytes {
    memory: TransferMemory,
    bytes: usize,
}

/// The memory limit of one transfer. Memory is granted first come, first served.
#[derive(Clone, Debug)]
pub(crate) struct MemoryBudget {
    own: Arc<Semaphore>,
    /// The total number of permits in `own`, one for each block of 64 KiB.
    blocks: u32,
    /// A second limit, which this transfer shares with others.
    shared: Option<TransferMemory>,
}

/// Memory that is reserved in a [`MemoryBudget`]. Dropping the permit frees the memory.
#[derive(Debug)]
pub(crate) struct MemoryPermit {
    _own: OwnedSemaphorePermit,
    _shared: Option<UsedBytes>,
}

impl MemoryPool {
    /// Creates a pool of `bytes` bytes.
    #[must_use]
    pub fn new(bytes: usize) -> Arc<MemoryPool> {
        Arc::new(MemoryPool { free: Arc::new(Semaphore::new(bytes)), bytes, streams: 0.into() })
    }

    /// Reserves `bytes` bytes if they are free now.
    pub fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.free).try_acquire_many_owned(bytes.try_into().ok()?).ok()
    }

    /// Reserves `bytes` bytes if an eighth of the pool stays free for [`MemoryPool::try_reserve`].
    pub fn try_reserve_spare(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.try_reserve_leaving(bytes, self.bytes / 8)
    }

    /// Reserves `bytes` bytes for a running stream, if a quarter of the pool stays free.
    ///
    /// A new stream needs that margin to start. Until it does, the others' shares do not shrink.
    pub fn try_borrow(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.try_reserve_leaving(bytes, self.bytes / 4)
    }

    fn try_reserve_leaving(&self, bytes: usize, free_bytes: usize) -> Option<OwnedSemaphorePermit> {
        if self.free.available_permits() < bytes + free_bytes {
            return None;
        }
        self.try_reserve(bytes)
    }

    /// Returns the bytes up to which each stream may borrow now.
    ///
    /// The streams divide half of the pool, so that a new one need not wait for the others.
    pub fn share_bytes(&self) -> usize {
        self.bytes / 2 / self.streams.load(Ordering::Relaxed).max(1)
    }

    /// Adds a stream, which can always use the `reserved` bytes: one for each permit.
    ///
    /// The stream counts until the result and all chunks under it are dropped.
    ///
    /// # Panics
    /// Never, because the pool's semaphore is never closed.
    pub fn join(self: &Arc<Self>, reserved: OwnedSemaphorePermit) -> TransferMemory {
        self.streams.fetch_add(1, Ordering::Relaxed);
        let memory = TransferMemory::new(reserved.num_permits());
        let borrowed = self.try_reserve(0).expect("the semaphore is never closed");
        memory.0.usage.lock().membership =
            Some(Membership { pool: Arc::clone(self), reserved, borrowed });
        memory
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.pool.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Default for TransferMemory {
    fn default() -> TransferMemory {
        TransferMemory::new(CLIENT_IN_FLIGHT_BYTES)
    }
}

impl TransferMemory {
    /// Creates a limit of `bytes` bytes. A chunk that is larger is transferred alone.
    #[must_use]
    pub fn new(bytes: usize) -> TransferMemory {
        TransferMemory(Arc::new(Account { reserved_bytes: bytes, ..Account::default() }))
    }

    /// Returns true if this stream has borrowed memory, and holds more than twice its share.
    #[must_use]
    pub fn exceeds_share(&self) -> bool {
        let usage = self.0.usage.lock();
        usage.membership.as_ref().is_some_and(|Membership { pool, .. }| {
            usage.bytes > self.0.reserved_bytes.max(2 * pool.share_bytes())
        })
    }

    /// Waits for `bytes` bytes of memory. A request above the limit waits until nothing is in use.
    async fn take(&self, bytes: usize) -> UsedBytes {
        let _first_in_line = self.0.queue.lock().await;
        loop {
            if let Some(used) = self.admit(bytes) {
                return used;
            }
            self.0.freed.notified().await;
        }
    }

    /// Takes `bytes` bytes if they are free now, and no other request waits.
    fn try_take(&self, bytes: usize) -> Option<UsedBytes> {
        self.0.queue.try_lock().ok().and_then(|_first_in_line| self.admit(bytes))
    }

    /// Takes `bytes` bytes if they fit or can be borrowed, or if nothing else is in use.
    fn admit(&self, bytes: usize) -> Option<UsedBytes> {
        let bytes = bytes.next_multiple_of(BLOCK_BYTES as usize);
        let mut usage = self.0.usage.lock();
        let total = usage.bytes + bytes;

        let fits = bytes == 0
            || total <= self.0.reserved_bytes
            || usage.membership.as_mut().is_some_and(|membership| membership.grow(total));
        if !fits && usage.bytes > 0 {
            return None;
        }

        usage.bytes = total;
        Some(UsedBytes { memory: self.clone(), bytes })
    }
}

impl Membership {
    /// Borrows up to a total of `bytes` bytes. Returns false if the share or the pool is too small.
    fn grow(&mut self, bytes: usize) -> bool {
        if bytes > self.pool.share_bytes() {
            return false;
        }
        let held_bytes = self.reserved.num_permits() + self.borrowed.num_permits();
        let loan = self.pool.try_borrow(bytes - held_bytes);
        loan.map(|loan| self.borrowed.merge(loan)).is_some()
    }
}

impl Drop for UsedBytes {
    fn drop(&mut self) {
        let account = &self.memory.0;
        let mut usage = account.usage.lock();
        usage.bytes -= self.bytes;

        // Return the borrowed bytes at once. The share may be smaller at the next chunk.
        let needed_bytes = usage.bytes.saturating_sub(account.reserved_bytes);
        if let Some(Membership { borrowed, .. }) = &mut usage.membership {
            drop(borrowed.split(borrowed.num_permits().saturating_sub(needed_bytes)));
        }
        drop(usage);
        account.freed.notify_one();
    }
}

impl MemoryBudget {
    /// Creates a budget for `chunks` chunks: at most 64 MiB, but always enough for one chunk.
    pub(crate) fn new(chunk_size: ChunkSize, chunks: usize) -> MemoryBudget {
        let mut budget = MemoryBudget { own: Arc::new(Semaphore::new(0)), blocks: 0, shared: None };
        budget.grow(chunk_size, chunks);
        budget
    }

    /// Raises the limit to `chunks` chunks: at most 64 MiB, but always enough for one chunk.
    pub(crate) fn grow(&mut self, chunk_size: ChunkSize, chunks: usize) {
        let chunk_bytes = chunk_size.bytes() as usize;
        let bytes = chunk_bytes.saturating_mul(chunks).min(CLIENT_IN_FLIGHT_BYTES).max(chunk_bytes);

        let extra_blocks = blocks(bytes).saturating_sub(self.blocks);
        self.own.add_permits(extra_blocks as usize);
        self.blocks += extra_blocks;
    }

    /// Adds a second limit, `memory`, which this transfer shares with others.
    pub(crate) fn within(self, memory: Option<&TransferMemory>) -> MemoryBudget {
        MemoryBudget { shared: memory.cloned(), ..self }
    }

    /// Waits until `bytes` bytes of memory are free, and reserves them.
    pub(crate) async fn take(&self, bytes: usize) -> Result<MemoryPermit, Killed> {
        let own =
            Arc::clone(&self.own).acquire_many_owned(blocks(bytes)).await.map_err(|_| Killed)?;
        let shared = match &self.shared {
            Some(shared) => Some(shared.take(bytes).await),
            None => None,
        };
        Ok(MemoryPermit { _own: own, _shared: shared })
    }

    /// Reserves `bytes` bytes of memory. Returns `None` if less is free now.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<MemoryPermit> {
        let own = Arc::clone(&self.own).try_acquire_many_owned(blocks(bytes)).ok()?;
        let shared = match &self.shared {
            Some(shared) => Some(shared.try_take(bytes)?),
            None => None,
        };
        Some(MemoryPermit { _own: own, _shared: shared })
    }
}

/// Converts bytes into blocks of 64 KiB, rounded up. The semaphores count these blocks.
fn blocks(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(BLOCK_BYTES as usize)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A budget is the chunk size times the number of chunks, between one chunk and 64 MiB.
    #[test]
    fn the_bound_holds_for_any_chunk_size_and_leaves_space_for_one() {
        let limit_bytes = |chunk: u64, chunks| {
            MemoryBudget::new(ChunkSize::try_from(chunk).unwrap(), chunks).own.available_permits()
                * BLOCK_BYTES as usize
        };

        assert_eq!(limit_bytes(4 << 20, 8), 32 << 20);
        assert_eq!(limit_bytes(64 << 20, 8), CLIENT_IN_FLIGHT_BYTES);
        assert_eq!(limit_bytes(64 << 20, 0), 64 << 20);
        assert_eq!(limit_bytes(64 << 10, 8), 512 << 10);
    }

    #[test]
    fn transfers_with_shared_memory_stay_within_it_together() {
        // Three transfers, each with a budget of two 16 MiB chunks, share 64 MiB.
        let memory = TransferMemory::default();
        let size = ChunkSize::try_from(16_u64 << 20).unwrap();
        let transfers: Vec<MemoryBudget> =
            (0..3).map(|_| MemoryBudget::new(size, 2).within(Some(&memory))).collect();

        let mut permits: Vec<MemoryPermit> = Vec::new();
        for transfer in &transfers {
            permits.extend((0..4).map_while(|_| transfer.try_take(16 << 20)));
        }

        // The first two transfers each got memory for two chunks. Nothing is left for the third.
        assert_eq!(permits.len() * (16 << 20), CLIENT_IN_FLIGHT_BYTES);
        assert!(transfers[2].try_take(1).is_none());

        // Freeing one chunk's memory lets the third transfer proceed.
        permits.pop();
        assert!(transfers[2].try_take(16 << 20).is_some());
    }

    const MIB: usize = 1 << 20;

    /// Adds a stream that has reserved 1 MiB.
    fn join(pool: &Arc<MemoryPool>) -> TransferMemory {
        pool.join(pool.try_reserve(MIB).unwrap())
    }

    /// Takes chunks of 1 MiB for as long as the stream gets them.
    fn fill(stream: &TransferMemory) -> Vec<UsedBytes> {
        std::iter::from_fn(|| stream.try_take(MIB)).collect()
    }

    #[test]
    fn shares_follow_as_streams_come_and_go() {
        let pool = MemoryPool::new(48 * MIB);
        let first = join(&pool);
        let mut chunks = fill(&first);
        assert_eq!(chunks.len(), 24);

        // Seven more streams can start at once. The first gets nothing until it is below its share.
        let others: Vec<_> = (0..7).map(|_| join(&pool)).collect();
        assert!(first.exceeds_share());
        chunks.truncate(3);
        assert!(fill(&first).is_empty() && !first.exceeds_share());

        let other_chunks: Vec<_> = others.iter().map(fill).collect();
        assert!(other_chunks.iter().all(|chunks| chunks.len() == 3));

        drop((others, other_chunks));
        assert_eq!(fill(&first).len(), 21);
        drop((first, chunks));
        assert_eq!(pool.free.available_permits(), 48 * MIB);
    }

    #[test]
    fn busy_streams_leave_enough_memory_to_start_another() {
        let pool = MemoryPool::new(48 * MIB);
        let _dirty_bytes = pool.try_reserve_spare(16 * MIB).unwrap();
        let _chunks = fill(&join(&pool));

        // A mount's writer needs one chunk and one queued write.
        assert!(pool.try_reserve_spare(5 * MIB).is_some());
    }

    #[test]
    fn a_stream_with_a_reservation_from_elsewhere_borrows_too() {
        let pool = MemoryPool::new(48 * MIB);
        let stream = pool.join(MemoryPool::new(MIB).try_reserve(MIB).unwrap());
        assert_eq!(fill(&stream).len(), 24);
        assert_eq!(pool.free.available_permits(), 48 * MIB);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_of_an_exhausted_pool_waits_only_for_its_own_chunks() {
        let pool = MemoryPool::new(48 * MIB);
        let stream = join(&pool);
        let _rest = pool.try_reserve(47 * MIB).unwrap();

        let chunk = stream.take(MIB).await;
        assert!(stream.try_take(1).is_none());
        assert!(stream.try_take(0).is_some());

        // Even a chunk that is larger than the reservation gets its turn.
        let next = async { tokio::join!(stream.take(2 * MIB), async { drop(chunk) }) };
        assert!(tokio::time::timeout(std::time::Duration::from_secs(1), next).await.is_ok());
    }
}
