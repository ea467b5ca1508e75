//! Writes one chunk into its own region of a segment.
//!
//! The writer copies payload into a buffer, one piece of the record at a time. The writes lane, a thread that runs jobs in
//! order, writes one piece while the next one arrives. The last piece has the record's trailer, and is written by the flush.
//!
//! A writer that is dropped before it is sealed frees the space of its region. After a crash, the region has a header without a
//! trailer, and recovery skips it.

use super::StoreError;
use super::flush::Sealed;
use super::index::Location;
use super::record::{Header, Trailer};
use super::segment::Segment;
use super::shared::SharedStore;
use super::write_claims::WriteClaim;
use crate::disk::buffer::DiskBuffer;
use crate::disk::is_unreadable;
use bytes::Bytes;
use dfs_core::checksum::ChunkSums;
use dfs_core::limit::{BLOCK_RUN_BYTES, DISK_PIECE_BYTES};
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// Writes one chunk to the chunk store. Dropping the writer before [`ChunkWriter::seal`] abandons the write.
#[must_use = "dropping a writer abandons the write"]
pub struct ChunkWriter {
    shared: Arc<SharedStore>,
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
    pub(super) fn new(
        shared: Arc<SharedStore>,
        claim: WriteClaim,
        segment: Arc<Segment>,
        header: Header,
        replaces: Option<Location>,
    ) -> ChunkWriter {
        let (offset, length) = (header.position.offset, header.layout.record_length);
        ChunkWriter {
            region: Region { shared: shared.clone(), segment, offset, length, is_abandoned: true },
            shared,
            claim,
            header,
            replaces,
            piece: None,
            received: 0,
            posted: None,
            failure: None,
        }
    }

    /// Adds the next bytes of the chunk. Waits if earlier bytes are still being written to the disk.
    ///
    /// # Errors
    /// [`StoreError::WrongLength`] if the chunk gets more bytes than were announced, or an error of the disk. The
    /// writer is unusable afterwards.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.write_and_inspect(&bytes, |_| {}).await
    }

    /// Like [`write`](Self::write), but also passes all payload to `inspect`, in order. It gets [`BLOCK_RUN_BYTES`] at a time until the
    /// chunk ends, because their checksums are the fastest to compute.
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
            let pending = self.received as usize % BLOCK_RUN_BYTES;
            let (part, rest) = bytes.split_at(bytes.len().min(BLOCK_RUN_BYTES - pending));
            let start = piece.filled - pending;
            piece.add(part);
            self.received += part.len() as u32;
            if piece.filled - start == BLOCK_RUN_BYTES || self.received == length {
                inspect(&piece.buffer[start..piece.filled]);
            }
            if let Some(full) = self.piece.take_if(|piece| piece.filled == piece.buffer.len()) {
                self.post(full).await?;
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Passes a piece to the writes lane, once the previous one is written.
    async fn post(&mut self, piece: Piece) -> Result<(), StoreError> {
        // If this call is cancelled, the piece is lost.
        self.failure = Some(StoreError::Stopping);
        self.settle().await?;
        let permit = self.shared.unless_hanging(self.shared.write_permits.clone().acquire_owned()).await?;
        let permit = permit.map_err(|_| StoreError::Stopping)?;
        self.failure = None;
        let (shared, segment) = (self.shared.clone(), self.region.segment.clone());
        let (result, posted) = oneshot::channel();
        self.posted = Some(posted);
        self.shared.writes.post(
            move || {
                let _permit = permit;
                shared.write(&segment, piece.offset, &[IoSlice::new(&piece.buffer)])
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
        let ChunkWriter { shared, claim, region, header, replaces, .. } = self;
        let (done, outcome) = oneshot::channel();
        shared.enqueue(Sealed { region, claim, last, header, replaces, checksum, done });
        shared.unless_hanging(outcome).await?.unwrap_or(Err(StoreError::Stopping))
    }

    fn check(&mut self) -> Result<(), StoreError> {
        self.failure.map_or(Ok(()), Err)?;
        self.shared.check()
    }

    fn broken(&mut self, error: StoreError) -> StoreError {
        self.failure = Some(error);
        error
    }

    /// Waits for the current write job, if there is one.
    async fn settle(&mut self) -> Result<(), StoreError> {
        let Some(posted) = &mut self.posted else { return Ok(()) };
        let outcome = self.shared.unless_hanging(posted).await;
        let outcome = outcome.and_then(|outcome| outcome.unwrap_or(Err(StoreError::Stopping)));
        self.posted = None;
        outcome.map_err(|error| self.broken(error))
    }
}

/// Whole pages of a record, with up to [`DISK_PIECE_BYTES`] of payload. The first piece also has the header, the last one the
/// trailer.
pub struct Piece {
    /// Offset in the segment file, in bytes.
    pub offset: u64,
    pub buffer: DiskBuffer,
    filled: usize,
}

impl Piece {
    /// Begins the piece whose payload starts at byte `from` of the chunk.
    fn new(header: &Header, from: u32) -> Piece {
        let layout = header.layout;
        let payload = u64::from(layout.payload_offset + from);
        let start = if from == 0 { 0 } else { payload };
        let is_last = (layout.payload_length - from) as usize <= DISK_PIECE_BYTES;
        let end = if is_last { layout.record_length } else { payload + DISK_PIECE_BYTES as u64 };
        let buffer = DiskBuffer::new((end - start) as usize);
        let mut piece = Piece { offset: header.position.offset + start, buffer, filled: 0 };
        if from == 0 {
            piece.add(&header.encode());
            piece.pad_to(layout.payload_offset as usize);
        }
        piece
    }

    fn add(&mut self, bytes: &[u8]) {
        self.buffer[self.filled..][..bytes.len()].copy_from_slice(bytes);
        self.filled += bytes.len();
    }

    fn pad_to(&mut self, end: usize) {
        self.buffer[self.filled..end].fill(0);
        self.filled = end;
    }
}

/// The region of a segment that is reserved for a record. If the record is abandoned, frees the space of the region.
pub struct Region {
    shared: Arc<SharedStore>,
    pub segment: Arc<Segment>,
    /// Offset of the region in the segment file, in bytes.
    offset: u64,
    /// Length of the region in bytes.
    length: u64,
    is_abandoned: bool,
}

impl Region {
    /// Keeps the region, because it contains a complete record.
    pub fn keep(&mut self) {
        self.is_abandoned = false;
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        if !self.is_abandoned {
            return;
        }
        // The next checkpoint lets a restart skip the region, like a region with a record.
        self.shared.unsaved_bytes.fetch_add(self.length, Ordering::AcqRel);
        let (shared, segment) = (self.shared.clone(), self.segment.clone());
        let range = self.offset..self.offset + self.length;
        // The writes lane may still have writes of the record. The flushes lane can wait for the disk: file systems
        // write what is cached of a range before they free it.
        self.shared.writes.post(
            || (),
            move |()| {
                let freeing = shared.clone();
                shared.flushes.post(move || freeing.free_region(&segment, range), drop);
            },
        );
    }
}

impl SharedStore {
    /// Writes pieces of records one after the other, starting at `offset`. Blocks the thread.
    pub fn write(&self, segment: &Segment, offset: u64, pieces: &[IoSlice<'_>]) -> Result<(), StoreError> {
        if self.writes_closed.load(Ordering::Acquire) {
            return Err(StoreError::Stopping);
        }
        segment.file.write_at(offset, pieces).map_err(|error| {
            if is_unreadable(&error) {
                return self.fail(&error, "write a chunk");
            }
            tracing::warn!(%error, segment = segment.number, "a chunk could not be written");
            StoreError::of_write(&error)
        })
    }
}
