//! Writes one chunk into its own region of a segment.
//!
//! The writer copies payload into a buffer, one piece of the record at a time. The write worker, a
//! thread that runs jobs in order, writes one piece while the next one arrives. The last piece has
//! the record's trailer, and is written by the flush.
//!
//! In an encrypted store, each block is encrypted in its buffer as soon as it is complete. A piece
//! has only whole blocks, so no plain byte reaches the disk.
//!
//! A writer that is dropped before it is finished frees the space of its region. After a crash, the
//! region has a header without a trailer, and recovery skips it.

use super::flush::{FinishedRecord, Region, WriteWorkers};
use super::index::Location;
use super::piece::Piece;
use super::record::{Header, Layout, PAGE_BYTES, State, StoredChecksum, Trailer};
use super::sealed::RecordSealer;
use super::tail::Tail;
use super::write_claims::WriteClaim;
use super::{BeginWrite, StoreError, WritePurpose};
use bytes::Bytes;
use dfs_core::limit::{BLOCK_BYTES, DISK_PIECE_BYTES};
use dfs_core::types::checksum::ChunkSums;
use dfs_transport::lock::MutexGuard;
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;
use tokio::time::Instant;

const _: () = assert!(DISK_PIECE_BYTES.is_multiple_of(BLOCK_BYTES as usize));

/// Writes one chunk to the chunk store. Dropping the writer before [`ChunkWriter::finish`] abandons
/// the write.
#[must_use = "dropping a writer abandons the write"]
pub struct ChunkWriter {
    workers: Arc<WriteWorkers>,
    claim: WriteClaim,
    region: Region,
    header: Header,
    /// Present in an encrypted store.
    sealer: Option<Box<RecordSealer>>,
    /// The damaged record of the same chunk that the new record replaces, if there is one.
    replaces: Option<Location>,
    /// The piece that is being filled.
    piece: Option<Piece>,
    /// Number of payload bytes received so far.
    received: u32,
    /// Receives the result of the current write job.
    pending_write: Option<oneshot::Receiver<Result<(), StoreError>>>,
    /// The error that made this writer unusable. All later calls return it.
    failure: Option<StoreError>,
}

impl ChunkWriter {
    /// Returns a writer for a chunk, or the chunk's checksum if it is already stored.
    ///
    /// If the stored record is damaged, the writer replaces it, and accepts only the same content.
    /// Blocks the thread.
    pub(super) fn begin(
        workers: &Arc<WriteWorkers>,
        claim: WriteClaim,
        length: u32,
        purpose: WritePurpose,
        now: Instant,
    ) -> Result<BeginWrite, StoreError> {
        let stored = &workers.stored;
        let key = claim.key();
        // This guard lets the hang detector notice if the call gets stuck on the disk.
        let _unfinished = workers.starting_writes.enter();

        // We already hold the exclusive claim to this key, so any earlier writer has finished and
        // its record is in the index.
        let old_location =
            stored.index.get(&key).map_err(|error| stored.health.fail(&error, "read the index"))?;
        if let Some(location) = old_location {
            let checksum = stored.checksum(key, &location)?;
            let is_repair = stored.damaged.contains(&key, &location)
                && location.layout.payload_length == length;
            if !is_repair && let Some(checksum) = checksum {
                return Ok(BeginWrite::Held { checksum, length: location.layout.payload_length });
            }
        }

        ChunkWriter::reserve(workers, claim, length, old_location, purpose, now)
            .map(BeginWrite::Write)
    }

    /// Reserves a region of a segment, and returns a writer for it.
    ///
    /// If `replaces` is set, the new record replaces that record, and must have the same content.
    /// Blocks the thread.
    pub(super) fn reserve(
        workers: &Arc<WriteWorkers>,
        claim: WriteClaim,
        length: u32,
        replaces: Option<Location>,
        purpose: WritePurpose,
        now: Instant,
    ) -> Result<ChunkWriter, StoreError> {
        let stored = &workers.stored;
        let tail = stored.allocator.tail.lock();
        stored.allocator.space.refresh(now, &*stored.disk, tail.unused_bytes());
        ChunkWriter::reserve_in(workers, tail, claim, length, replaces, purpose)
    }

    /// Tries to create a writer for a chunk without blocking the thread.
    ///
    /// This works only if the index's cache shows that the chunk is new, and reserving its region
    /// needs no disk access. Otherwise the outer `Err` returns the claim, for use with the blocking
    /// [`ChunkWriter::begin`].
    pub(super) fn try_begin(
        workers: &Arc<WriteWorkers>,
        claim: WriteClaim,
        length: u32,
        purpose: WritePurpose,
        now: Instant,
    ) -> Result<Result<ChunkWriter, StoreError>, WriteClaim> {
        let stored = &workers.stored;
        let is_known_new = stored.index.get_cached(&claim.key()) == Some(None);
        let is_ready = is_known_new && stored.allocator.space.is_fresh(now);

        let Some(tail) = stored.allocator.tail.try_lock() else { return Err(claim) };
        let layout = Layout::new(length, stored.data_key() != Ok(None));
        if !is_ready || !tail.has_space(stored.allocator.segment_bytes, layout.record_length) {
            return Err(claim);
        }

        let replaces = None;
        Ok(ChunkWriter::reserve_in(workers, tail, claim, length, replaces, purpose))
    }

    /// Reserves a region at the end of the last segment (`tail`), and returns a writer for it.
    ///
    /// `replaces` is the old record that the new one replaces. Blocks the thread if the segment
    /// file has to grow.
    fn reserve_in(
        workers: &Arc<WriteWorkers>,
        mut tail: MutexGuard<'_, Tail>,
        mut claim: WriteClaim,
        length: u32,
        replaces: Option<Location>,
        purpose: WritePurpose,
    ) -> Result<ChunkWriter, StoreError> {
        let stored = &workers.stored;
        let key = claim.key();
        let data_key = stored.data_key()?;
        let layout = Layout::new(length, data_key.is_some());
        stored.allocator.space.take(layout.record_length, purpose).ok_or(StoreError::Full)?;

        // Preallocate only half of the space that uploads have left, and so none of the reserve.
        let allocator = &stored.allocator;
        let ahead_bytes_max = allocator.space.for_chunks().available_bytes / 2;
        let ahead_bytes_max = ahead_bytes_max - ahead_bytes_max % PAGE_BYTES;

        // Claim the region before unlocking the tail, so that no checkpoint can move past it.
        let (segment, position) = tail
            .reserve(
                &stored.segments,
                allocator.segment_bytes,
                layout.record_length,
                ahead_bytes_max,
            )
            .map_err(|error| StoreError::of_write(&error))?;
        claim.add_region(position);
        drop(tail);

        let sequence = workers.next_sequence.fetch_add(1, Ordering::Relaxed);
        let header =
            Header { state: State::Live, owner: stored.owner, key, layout, position, sequence };
        Ok(ChunkWriter {
            region: Region::new(workers.clone(), segment, &header),
            workers: workers.clone(),
            claim,
            header,
            sealer: data_key.map(|key| Box::new(RecordSealer::new(&key, &header, &stored.entropy))),
            replaces,
            piece: None,
            received: 0,
            pending_write: None,
            failure: None,
        })
    }

    /// Adds the next bytes of the chunk. Waits if earlier bytes are still being written to the
    /// disk.
    ///
    /// # Errors
    /// [`StoreError::WrongLength`] if the chunk gets more bytes than were announced, or an error of
    /// the disk. The writer is unusable afterwards.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.write_and_inspect(&bytes, |_| {}).await
    }

    /// Appends `bytes` to the chunk, and passes the payload to `inspect` in order, for hashing.
    ///
    /// `inspect` gets one block at a time, which a hasher does not need to copy.
    ///
    /// # Errors
    /// [`StoreError::WrongLength`] if the chunk gets more bytes than were announced, or a disk
    /// error. The writer is unusable afterwards.
    pub async fn write_and_inspect(
        &mut self,
        mut bytes: &[u8],
        mut inspect: impl FnMut(&[u8]),
    ) -> Result<(), StoreError> {
        self.check()?;
        let length = self.header.layout.payload_length;
        if bytes.len() > (length - self.received) as usize {
            return Err(self.fail(StoreError::WrongLength));
        }

        let block_bytes = BLOCK_BYTES as usize;
        while !bytes.is_empty() {
            // Copy bytes up to the end of the current block.
            let piece = self.piece.get_or_insert_with(|| Piece::new(&self.header, self.received));
            let offset_in_block = self.received as usize % block_bytes;
            let (part, rest) = bytes.split_at(bytes.len().min(block_bytes - offset_in_block));
            let block_start = piece.filled - offset_in_block;
            piece.add(part);
            self.received += part.len() as u32;

            if piece.filled - block_start == block_bytes || self.received == length {
                let block = &mut piece.buffer[block_start..piece.filled];
                inspect(block);
                if let Some(sealer) = &mut self.sealer {
                    sealer.seal_block(block);
                }
            }

            if let Some(full_piece) = self.piece.take_if(|piece| piece.filled == piece.buffer.len())
            {
                self.post(full_piece).await?;
            }
            bytes = rest;
        }

        Ok(())
    }

    /// Hands a full `piece` of the record to the write worker.
    ///
    /// First waits for the previous write, and for a permit that limits the store's concurrent
    /// writes. Both waits fail if the disk hangs.
    async fn post(&mut self, piece: Piece) -> Result<(), StoreError> {
        // Mark the writer as failed while it waits, because cancelling this call loses the piece.
        self.failure = Some(StoreError::Stopping);
        self.wait_for_write().await?;
        let permit = self
            .workers
            .stored
            .health
            .unless_hanging(self.workers.write_permits.clone().acquire_owned())
            .await?;
        let permit = permit.map_err(|_| StoreError::Stopping)?;
        self.failure = None;

        let workers = self.workers.clone();
        let segment = self.region.segment.clone();
        let (sender, receiver) = oneshot::channel();
        self.pending_write = Some(receiver);
        self.workers.writes.post(
            move || {
                let _permit = permit;
                workers.write(&segment, piece.offset, &[IoSlice::new(&piece.buffer)])
            },
            move |outcome| {
                let _ = sender.send(outcome);
            },
        );
        Ok(())
    }

    /// Completes the chunk, and returns when it is durable and readable.
    ///
    /// The caller must have verified that `sums` match the payload, because all later reads rely on
    /// these checksums.
    ///
    /// If the returned future is dropped, the chunk may still become durable.
    ///
    /// # Errors
    /// [`StoreError::WrongLength`] if the chunk got fewer bytes than were announced,
    /// [`StoreError::BadSums`] if the number of checksums does not match that length,
    /// [`StoreError::OtherBytes`] if the chunk replaces a damaged record that had other content,
    /// [`StoreError::Failed`] if the disk has failed.
    pub async fn finish(mut self, sums: &ChunkSums) -> Result<(), StoreError> {
        self.check()?;

        let length = self.header.layout.payload_length;
        let mut last = self.piece.take().ok_or(StoreError::WrongLength)?;
        if self.received != length {
            return Err(StoreError::WrongLength);
        }
        if sums.length != length || sums.check_shape().is_err() {
            return Err(StoreError::BadSums);
        }
        let checksum = sums.checksum();
        if let Some(old_record) = &self.replaces
            && self
                .workers
                .stored
                .checksum(self.header.key, old_record)?
                .is_some_and(|old| old != checksum)
        {
            return Err(StoreError::OtherBytes);
        }

        let trailer = Trailer {
            key: self.header.key,
            sequence: self.header.sequence,
            sums: sums.clone(),
            checksum,
        };
        let (trailer, checksum) = match self.sealer.take() {
            Some(sealer) => sealer.finish(&trailer),
            None => (trailer.encode(), StoredChecksum::Plain(checksum)),
        };
        self.wait_for_write().await?;
        last.add(&trailer);
        last.pad_to(last.buffer.len());

        // The flush worker writes the last piece, and makes the record durable.
        let ChunkWriter { workers, claim, region, header, replaces, .. } = self;
        let (done, outcome) = oneshot::channel();
        workers.enqueue(FinishedRecord { region, claim, last, header, replaces, checksum, done });
        workers.stored.health.unless_hanging(outcome).await?.unwrap_or(Err(StoreError::Stopping))
    }

    /// Returns an error if this writer has failed, or the store accepts no more work.
    fn check(&mut self) -> Result<(), StoreError> {
        if let Some(error) = self.failure {
            return Err(error);
        }
        self.workers.stored.health.check()
    }

    /// Makes this writer unusable, and returns `error`.
    fn fail(&mut self, error: StoreError) -> StoreError {
        self.failure = Some(error);
        error
    }

    /// Waits for the pending write, if there is one. Fails if the write fails or the disk hangs.
    async fn wait_for_write(&mut self) -> Result<(), StoreError> {
        let Some(receiver) = &mut self.pending_write else { return Ok(()) };
        let outcome = self.workers.stored.health.unless_hanging(receiver).await;
        // A closed channel means that the worker dropped the job because the store is stopping.
        let outcome = outcome.and_then(|outcome| outcome.unwrap_or(Err(StoreError::Stopping)));

        self.pending_write = None;
        outcome.map_err(|error| self.fail(error))
    }
}
