//! Scans a segment file record by record.
//!
//! A valid header contains the record's length, so the scan can continue after the record even if
//! the rest of the record is damaged. Where there is no valid header, the scan searches every page
//! for the next one. Pages that the disk cannot read are skipped. Damage therefore never hides the
//! records that follow. The scan needs no key, even for encrypted records.

use super::index::Location;
use super::record::{
    HEADER_BYTES, Header, Owner, PAGE_BYTES, Position, RecordKey, State, StoredChecksum,
    TRAILER_BYTES_MAX, TrailerSummary, ZERO_PAGE,
};
use crate::disk::{DiskFile, try_read, unreadable};
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::types::checksum::crc32c;
use std::io;
use std::ops::Range;

/// Number of bytes that are read from the segment file at once.
const WINDOW_BYTES: usize = 1024 * 1024;
const _: () = assert!(WINDOW_BYTES.is_multiple_of(BLOCK_BYTES as usize));
/// The longest unreadable range that the scan skips, in bytes.
///
/// A longer range means that the whole disk has failed, rather than a few sectors.
const SKIPPED_BYTES_MAX: u64 = 1024 * 1024;

/// The next item in a segment file, as [`Scan::step`] returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanItem {
    /// A complete and valid record: its key and its location.
    Record(RecordKey, Location),
    /// A record that cannot be used, with its header.
    Broken(Header, Defect),
    /// A record that the store has marked as invalid. It must be ignored.
    Dead(Header),
    /// The end of the segment.
    End {
        /// Offset in bytes after which the segment contains only zeros.
        used: u64,
    },
}

/// Why a record with a valid header cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Its write never finished.
    Unfinished,
    /// Its trailer or its payload is damaged.
    Damaged,
    /// The disk cannot read its trailer or its payload.
    Unreadable,
}

/// The next item in a segment file with its exact condition, as [`Scan::examine`] returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExaminedItem {
    /// A record with a valid header.
    Region(Header, Condition),
    /// The end of the segment.
    End {
        /// Offset in bytes after which the segment contains only zeros.
        used: u64,
    },
}

/// Whether a record with a valid header is complete and undamaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The record is complete, and its payload matches its CRCs. Contains the chunk's checksum.
    Whole(StoredChecksum),
    /// The record is complete, but its payload does not match its CRCs. Contains the chunk's
    /// checksum from the trailer.
    Damaged(StoredChecksum),
    /// The record has no valid trailer: its write never finished, or the trailer is damaged.
    NoTrailer,
    /// The disk cannot read the trailer or the payload.
    Unreadable,
    /// The store has marked the record as invalid.
    Dead,
}

/// A scan of one segment file.
pub struct Scan<'s> {
    file: &'s dyn DiskFile,
    owner: Owner,
    /// The position that the scan has reached.
    at: Position,
    /// Length of the file in bytes.
    length: u64,
    /// Offset after which the scan has found only zeros so far.
    used: u64,
    /// Ranges outside of records that contain only zeros.
    zeros: Vec<Range<u64>>,
    /// Ranges outside of records that the disk cannot read.
    skipped: Vec<Range<u64>>,
    /// Ranges outside of records that contain non-zero bytes.
    strays: Vec<Range<u64>>,
    /// Up to this offset, the scan reads one page at a time, because a larger read has failed.
    single_pages_until: u64,
    buffer: Vec<u8>,
}

impl<'s> Scan<'s> {
    /// Creates a scan that starts at `from`, the start or the end of a record.
    pub fn new(file: &'s dyn DiskFile, owner: Owner, from: Position) -> io::Result<Scan<'s>> {
        let length = file.length()?;
        Ok(Scan {
            file,
            owner,
            at: from,
            length,
            used: from.offset.min(length),
            zeros: Vec::new(),
            skipped: Vec::new(),
            strays: Vec::new(),
            single_pages_until: 0,
            buffer: vec![0; WINDOW_BYTES],
        })
    }

    /// Returns the next record, even if it is damaged, or [`ScanItem::End`] after the last record.
    /// Blocks the thread.
    ///
    /// # Errors
    /// More than a few sectors of the file cannot be read. [`Scan::position`] returns where.
    pub fn step(&mut self) -> io::Result<ScanItem> {
        Ok(match self.examine()? {
            ExaminedItem::Region(header, Condition::Whole(checksum)) => {
                let Header { position, layout, sequence, .. } = header;
                ScanItem::Record(header.key, Location { position, layout, sequence, checksum })
            }
            ExaminedItem::Region(header, Condition::Damaged(_)) => {
                ScanItem::Broken(header, Defect::Damaged)
            }
            ExaminedItem::Region(header, Condition::NoTrailer) => {
                ScanItem::Broken(header, self.defect_of_trailer(&header)?)
            }
            ExaminedItem::Region(header, Condition::Unreadable) => {
                ScanItem::Broken(header, Defect::Unreadable)
            }
            ExaminedItem::Region(header, Condition::Dead) => ScanItem::Dead(header),
            ExaminedItem::End { used } => ScanItem::End { used },
        })
    }

    /// Returns the next record with a valid header, or [`ExaminedItem::End`] after the last record.
    /// Blocks the thread.
    ///
    /// # Errors
    /// More than a few sectors of the file cannot be read. [`Scan::position`] returns where.
    pub fn examine(&mut self) -> io::Result<ExaminedItem> {
        let header = match self.read_header()? {
            Some(header) => header,
            None => match self.search()? {
                Some(header) => header,
                None => return Ok(ExaminedItem::End { used: self.used }),
            },
        };

        let condition =
            if header.state == State::Live { self.check(&header)? } else { Condition::Dead };
        self.at.offset += header.layout.record_length;
        // `used` is the end of the data found so far. The file may end in the middle of a record.
        self.used = self.at.offset.min(self.length);
        Ok(ExaminedItem::Region(header, condition))
    }

    /// Returns the ranges outside of records in which the scan has found only zeros.
    pub fn zeros(&self) -> &[Range<u64>] {
        &self.zeros
    }

    /// Returns the ranges outside of records that the disk cannot read. They may contain records.
    pub fn skipped(&self) -> &[Range<u64>] {
        &self.skipped
    }

    /// Returns the trailers found between records. They belong to records whose header is damaged
    /// or unreadable.
    ///
    /// A user's payload can imitate a trailer, because trailers do not contain the secret number of
    /// the store.
    pub fn stray_trailers(&mut self) -> io::Result<Vec<TrailerSummary>> {
        let mut trailers = Vec::new();
        for range in std::mem::take(&mut self.strays) {
            let mut offset = range.start;
            while offset < range.end {
                let window = WINDOW_BYTES.min((range.end - offset) as usize);
                let bytes_read =
                    try_read(self.file, offset, &mut self.buffer[..window])?.unwrap_or(0);
                trailers.extend(TrailerSummary::find_all(&self.buffer[..bytes_read]));

                // Overlap the windows, so that a trailer on a boundary is not missed.
                let is_last = offset + window as u64 == range.end;
                let step = if is_last { window } else { window - TRAILER_BYTES_MAX };
                offset += step as u64;
            }
        }
        Ok(trailers)
    }

    /// Returns the position that the scan has reached.
    pub fn position(&self) -> Position {
        self.at
    }

    /// Returns the header at the current position if there is a valid one. Skips the page if the
    /// disk cannot read it.
    fn read_header(&mut self) -> io::Result<Option<Header>> {
        match try_read(self.file, self.at.offset, &mut self.buffer[..HEADER_BYTES])? {
            Some(bytes_read) => decode_header(&self.buffer[..bytes_read], &self.owner, self.at),
            None => self.skip_page().map(|()| None),
        }
    }

    /// Skips an unreadable page. Fails if too many consecutive pages are unreadable.
    fn skip_page(&mut self) -> io::Result<()> {
        let start = self.at.offset;
        let is_at_limit =
            |range: &Range<u64>| range.end == start && range.end - range.start >= SKIPPED_BYTES_MAX;
        if self.skipped.last().is_some_and(is_at_limit) {
            return Err(unreadable());
        }

        add_page(&mut self.skipped, start);
        self.at.offset += PAGE_BYTES;
        // The page may contain data, so count it as used. Recovery truncates the file at `used`.
        self.used = self.at.offset.min(self.length);
        Ok(())
    }

    /// Advances to the next page that starts with a valid header, and returns that header.
    ///
    /// Records each page that it passes as all zeros, stray data or unreadable. Returns `None` at
    /// the end of the file.
    fn search(&mut self) -> io::Result<Option<Header>> {
        while self.at.offset < self.length {
            let mut window = WINDOW_BYTES;
            if self.at.offset < self.single_pages_until {
                window = PAGE_BYTES as usize;
                let page_start = self.at;
                // Try the header alone first. It can be readable even if the rest of the page is
                // not.
                if let Some(header) = self.read_header()? {
                    return Ok(Some(header));
                }
                if self.at != page_start {
                    // `read_header` skipped the page as unreadable.
                    continue;
                }
            }

            let Some(bytes_read) = try_read(self.file, self.at.offset, &mut self.buffer[..window])?
            else {
                if window == WINDOW_BYTES {
                    // Retry this window page by page, to find the unreadable pages.
                    self.single_pages_until = self.at.offset + WINDOW_BYTES as u64;
                } else {
                    self.skip_page()?;
                }
                continue;
            };
            if bytes_read == 0 {
                break;
            }

            for page in self.buffer[..bytes_read].chunks(PAGE_BYTES as usize) {
                if let Some(header) = decode_header(page, &self.owner, self.at)? {
                    return Ok(Some(header));
                }

                let start = self.at.offset;
                self.at.offset += PAGE_BYTES;
                if page == &ZERO_PAGE[..page.len()] {
                    add_page(&mut self.zeros, start);
                } else {
                    add_page(&mut self.strays, start);
                    self.used = self.at.offset.min(self.length);
                }
            }
        }

        Ok(None)
    }

    /// Determines why a record has no valid trailer. A trailer of all zeros was never written.
    fn defect_of_trailer(&self, header: &Header) -> io::Result<Defect> {
        let mut bytes = vec![0; header.layout.trailer_bytes()];
        let trailer_offset = header.position.offset + header.layout.trailer_offset();

        Ok(match try_read(self.file, trailer_offset, &mut bytes)? {
            None => Defect::Unreadable,
            Some(_) if bytes.iter().all(|byte| *byte == 0) => Defect::Unfinished,
            Some(_) => Defect::Damaged,
        })
    }

    /// Reads the trailer and the payload of a record, and verifies the CRC of each block.
    ///
    /// The record is `Whole` if all CRCs match, and `NoTrailer` if it has no valid trailer.
    fn check(&mut self, header: &Header) -> io::Result<Condition> {
        let layout = &header.layout;
        let mut bytes = vec![0; layout.trailer_bytes()];
        let trailer_offset = header.position.offset + layout.trailer_offset();
        let Some(bytes_read) = try_read(self.file, trailer_offset, &mut bytes)? else {
            return Ok(Condition::Unreadable);
        };
        let trailer = TrailerSummary::decode(&bytes[..bytes_read], layout)
            .filter(|trailer| trailer.key == header.key && trailer.sequence == header.sequence);
        let Some(trailer) = trailer else { return Ok(Condition::NoTrailer) };

        let mut crcs = trailer.crcs.iter();
        let mut remaining_bytes = layout.payload_length as usize;
        let mut offset = header.position.offset + u64::from(layout.payload_offset);
        while remaining_bytes > 0 {
            let window = &mut self.buffer[..remaining_bytes.min(WINDOW_BYTES)];
            let Some(bytes_read) = try_read(self.file, offset, window)? else {
                return Ok(Condition::Unreadable);
            };
            if bytes_read < window.len() {
                return Ok(Condition::Damaged(trailer.checksum));
            }

            let is_intact = window
                .chunks(BLOCK_BYTES as usize)
                .all(|block| Some(&crc32c(block)) == crcs.next());
            if !is_intact {
                return Ok(Condition::Damaged(trailer.checksum));
            }

            remaining_bytes -= window.len();
            offset += window.len() as u64;
        }

        Ok(Condition::Whole(trailer.checksum))
    }
}

/// Decodes a record header. Returns `None` if `bytes` does not start with a valid one.
///
/// An unknown format version is an error, because the store would otherwise treat the record as
/// garbage and overwrite it.
fn decode_header(bytes: &[u8], owner: &Owner, position: Position) -> io::Result<Option<Header>> {
    let Some(version) = Header::unknown_version(bytes, owner) else {
        return Ok(Header::decode(bytes, owner, position));
    };
    let text = format!("a chunk record has version {version}, which this build does not support");
    Err(io::Error::new(io::ErrorKind::Unsupported, text))
}

/// Appends the page at offset `start` to `ranges`, extending the last range if it is adjacent.
fn add_page(ranges: &mut Vec<Range<u64>>, start: u64) {
    match ranges.last_mut() {
        Some(range) if range.end == start => range.end += PAGE_BYTES,
        _ => ranges.push(start..start + PAGE_BYTES),
    }
}
