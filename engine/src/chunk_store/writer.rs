//! Writes one chunk into its own region of a segment.
//!
//! The writer copies payload into a buffer, one piece of the record at a time. The writes worker, a thread that runs jobs in
//! order, writes one piece while the next one arrives. The last piece has the record's trailer, and is written by the flush.
//!
//! A writer that is dropped before it is sealed frees the space of its region. After a crash, the region has a header without a
//! trailer, and recovery skips it.

use super::flush::{Region, Sealed, WriteWorkers};
use super::index::Location;
use super::piece::Piece;
use super::record::{Header, Layout, State, Trailer};
use super::tail::Tail;
use super::write_claims::WriteClaim;
use super::{BeginWrite, StoreError};
use bytes::Bytes;
use dfs_core::checksum::{ChunkSums, PAIR_BYTES};
use dfs_transport::lock::MutexGuard;
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;
use tokio::time::Instant;

const _: () = assert!(dfs_core::limit::DISK_PIECE_BYTES.is_multiple_of(PAIR_BYTES));

/// Writes one chunk to the chunk store. Dropping the writer before [`ChunkWriter::seal`] abandons the write.
#[must_use = "dropping a writer abandons the write"]
pub struct ChunkWriter {
    workers: Arc<WriteWorkers>,
    claim: WriteClaim,
    region: Region,
    header: Header,
    /// The damaged record of the same chunk that the new record replaces, if there is one.
    replaces: Option<Location>,
    /// The piece that is being filled.
    piece: Option<Piece>,
    /// Number of payload bytes so far.
    received: u32,
    /// Receives the result of the current write job.
    posted: Option<oneshot::Receiver<Result<(), StoreError>>>,
    failure: Option<StoreError>,
}

impl ChunkWriter {
    /// Returns a writer with its own region of a segment, or the chunk's checksum if the chunk is already stored. If
    /// the stored record is damaged, the writer replaces it, and accepts only the same content. Blocks the thread.
    pub(super) fn begin(
        workers: &Arc<WriteWorkers>,
        claim: WriteClaim,
        length: u32,
        now: Instant,
    ) -> Result<BeginWrite, StoreError> {
        let stored = &workers.stored;
        let (key, _unfinished) = (claim.key(), workers.beginnings.enter());
        // The claim was made before this lookup, so the index has the record of any earlier writer.
        let present = stored.index.get(&key).map_err(|error| stored.health.fail(&error, "read the index"))?;
        if let Some(held) = present
            && !(stored.damaged.contains(&key, &held) && held.layout.payload_length == length)
        {
            return Ok(BeginWrite::Held { checksum: held.checksum, length: held.layout.payload_length });
        }
        ChunkWriter::reserve(workers, claim, length, present, false, now).map(BeginWrite::Write)
    }

    /// Returns a writer with its own region of a segment. Its record replaces the record `present`, which must have the
    /// same content. `moves` is true if this record only moves to another place. Blocks the thread.
    pub(super) fn reserve(
        workers: &Arc<WriteWorkers>,
        claim: WriteClaim,
        length: u32,
        present: Option<Location>,
        moves: bool,
        now: Instant,
    ) -> Result<ChunkWriter, StoreError> {
        let stored = &workers.stored;
        let tail = stored.allocator.tail.lock();
        stored.allocator.space.refresh(now, &*stored.disk, tail.unused_bytes());
        ChunkWriter::reserve_in(workers, tail, claim, length, present, moves)
    }

    /// Like [`ChunkWriter::begin`], but does not block. Gives the claim back unless the chunk is new and gets its region without
    /// access to the disk.
    pub(super) fn try_begin(
        workers: &Arc<WriteWorkers>,
        claim: WriteClaim,
        length: u32,
        now: Instant,
    ) -> Result<Result<ChunkWriter, StoreError>, WriteClaim> {
        let stored = &workers.stored;
        let is_ready = stored.index.get_cached(&claim.key()) == Some(None) && stored.allocator.space.is_fresh(now);
        match stored.allocator.tail.try_lock() {
            Some(tail)
                if is_ready && tail.has_space(stored.allocator.segment_bytes, Layout::of(length).record_length) =>
            {
                Ok(ChunkWriter::reserve_in(workers, tail, claim, length, None, false))
            }
            _ => Err(claim),
        }
    }

    /// Like [`ChunkWriter::reserve`], with the locked tail. Blocks the thread if the tail has to grow.
    fn reserve_in(
        workers: &Arc<WriteWorkers>,
        mut tail: MutexGuard<'_, Tail>,
        mut claim: WriteClaim,
        length: u32,
        present: Option<Location>,
        moves: bool,
    ) -> Result<ChunkWriter, StoreError> {
        let stored = &workers.stored;
        let (key, layout) = (claim.key(), Layout::of(length));
        if !stored.allocator.space.take(layout.record_length, moves) {
            return Err(StoreError::Full);
        }
        let (segment, position) = tail
            .reserve(&stored.segments, stored.allocator.segment_bytes, layout.record_length)
            .map_err(|error| StoreError::of_write(&error))?;
        claim.add_region(position);
        drop(tail);
        let sequence = workers.next_sequence.fetch_add(1, Ordering::Relaxed);
        let header = Header { state: State::Live, owner: stored.owner, key, layout, position, sequence };
        Ok(ChunkWriter {
            region: Region::new(workers.clone(), segment, &header),
            workers: workers.clone(),
            claim,
            header,
            replaces: present,
            piece: None,
            received: 0,
            posted: None,
            failure: None,
        })
    }

    /// Adds the next bytes of the chunk. Waits if earlier bytes are still being written to the disk.
    ///
    /// # Errors
    /// [`StoreError::WrongLength`] if the chunk gets more bytes than were announced, or an error of the disk. The
    /// writer is unusable afterwards.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.write_and_inspect(&bytes, |_| {}).await
    }

    /// Like [`write`](Self::write), but also passes all payload to `inspect`, in order. It gets two whole blocks at a time,
    /// because the checksums of many small pieces take longer to compute.
    ///
    /// # Errors
    /// Those of [`write`](Self::write).
    pub async fn write_and_inspect(
        &mut self,
        mut bytes: &[u8],
        mut inspect: impl FnMut(&[u8]),
    ) -> Result<(), StoreError> {
        self.check()?;
        let length = self.header.layout.payload_length;
        if bytes.len() > (length - self.received) as usize {
            return Err(self.broken(StoreError::WrongLength));
        }
        while !bytes.is_empty() {
            let piece = self.piece.get_or_insert_with(|| Piece::new(&self.header, self.received));
            let pending = self.received as usize % PAIR_BYTES;
            let (part, rest) = bytes.split_at(bytes.len().min(PAIR_BYTES - pending));
            let start = piece.filled - pending;
            piece.add(part);
            self.received += part.len() as u32;
            if piece.filled - start == PAIR_BYTES || self.received == length {
                inspect(&piece.buffer[start..piece.filled]);
            }
            if let Some(full) = self.piece.take_if(|piece| piece.filled == piece.buffer.len()) {
                self.post(full).await?;
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Passes a piece to the writes worker, once the previous one is written.
    async fn post(&mut self, piece: Piece) -> Result<(), StoreError> {
        // If this call is cancelled, the piece is lost.
        self.failure = Some(StoreError::Stopping);
        self.settle().await?;
        let permit =
            self.workers.stored.health.unless_hanging(self.workers.write_permits.clone().acquire_owned()).await?;
        let permit = permit.map_err(|_| StoreError::Stopping)?;
        self.failure = None;
        let (workers, segment) = (self.workers.clone(), self.region.segment.clone());
        let (result, posted) = oneshot::channel();
        self.posted = Some(posted);
        self.workers.writes.post(
            move || {
                let _permit = permit;
                workers.write(&segment, piece.offset, &[IoSlice::new(&piece.buffer)])
            },
            move |outcome| {
                let _ = result.send(outcome);
            },
        );
        Ok(())
    }

    /// Completes the chunk, and returns when the chunk is durable and readable. The caller must have verified that
    /// `sums` match the payload, because all later reads rely on these checksums.
    ///
    /// If the returned future is dropped, the chunk may still become durable.
    ///
    /// # Errors
    /// [`StoreError::WrongLength`] if the chunk got fewer bytes than were announced, [`StoreError::BadSums`] if the
    /// number of checksums does not match that length, [`StoreError::OtherBytes`] if the chunk replaces a damaged
    /// record that had other content, [`StoreError::Failed`] if the disk has failed.
    pub async fn seal(mut self, sums: &ChunkSums) -> Result<(), StoreError> {
        self.check()?;
        let length = self.header.layout.payload_length;
        let mut last = self.piece.take().filter(|_| self.received == length).ok_or(StoreError::WrongLength)?;
        if sums.length != length || sums.check_shape().is_err() {
            return Err(StoreError::BadSums);
        }
        let checksum = sums.checksum();
        if self.replaces.is_some_and(|damaged| damaged.checksum != checksum) {
            return Err(StoreError::OtherBytes);
        }
        let trailer = Trailer { key: self.header.key, sequence: self.header.sequence, sums: sums.clone(), checksum };
        self.settle().await?;
        last.add(&trailer.encode());
        last.pad_to(last.buffer.len());
        let ChunkWriter { workers, claim, region, header, replaces, .. } = self;
        let (done, outcome) = oneshot::channel();
        workers.enqueue(Sealed { region, claim, last, header, replaces, checksum, done });
        workers.stored.health.unless_hanging(outcome).await?.unwrap_or(Err(StoreError::Stopping))
    }

    fn check(&mut self) -> Result<(), StoreError> {
        self.failure.map_or(Ok(()), Err)?;
        self.workers.stored.health.check()
    }

    fn broken(&mut self, error: StoreError) -> StoreError {
        self.failure = Some(error);
        error
    }

    /// Waits for the current write job, if there is one.
    async fn settle(&mut self) -> Result<(), StoreError> {
        let Some(posted) = &mut self.posted else { return Ok(()) };
        let outcome = self.workers.stored.health.unless_hanging(posted).await;
        let outcome = outcome.and_then(|outcome| outcome.unwrap_or(Err(StoreError::Stopping)));
        self.posted = None;
        outcome.map_err(|error| self.broken(error))
    }
}
