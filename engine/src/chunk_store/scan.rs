//! Scans a segment file record by record.
//!
//! A valid header contains the record's length, so the scan can continue after the record even if the rest of the
//! record is damaged. Where there is no valid header, the scan searches every page for the next one. Pages that the disk
//! cannot read are skipped. Damage therefore never hides the records that follow.

use super::index::Location;
use super::record::{
    HEADER_BYTES, Header, Owner, PAGE_BYTES, Position, RecordKey, State, TRAILER_BYTES_MAX, Trailer, ZERO_PAGE,
};
use crate::disk::{DiskFile, try_read, unreadable};
use dfs_core::checksum::{Digest, crc32c};
use dfs_core::limit::BLOCK_BYTES;
use std::io;
use std::ops::Range;

/// Number of bytes that are read from the segment file at once.
const WINDOW_BYTES: usize = 1024 * 1024;
const _: () = assert!(WINDOW_BYTES.is_multiple_of(BLOCK_BYTES as usize));
/// Maximum length of an unreadable part of a segment file that the scan skips, in bytes. If more cannot be read, the whole
/// disk has failed, and not a sector.
const SKIPPED_BYTES_MAX: u64 = 1024 * 1024;

/// What the next part of a segment file contains. Returned by [`Scan::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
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

/// What the next part of a segment file contains, with details about damaged records. Returned by [`Scan::examine`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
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
    Whole(Digest),
    /// The record is complete, but its payload does not match its CRCs. Contains the chunk's checksum from the trailer.
    Damaged(Digest),
    /// The record has no valid trailer: its write never finished, or the trailer is damaged.
    Unsealed,
    /// The disk cannot read the trailer or the payload.
    Unreadable,
    /// The store has marked the record as invalid.
    Dead,
}

/// A scan of one segment file.
pub struct Scan<'s> {
    file: &'s dyn DiskFile,
    owner: Owner,
    at: Position,
    length: u64,
    /// Offset after which the scan has found only zeros so far.
    used: u64,
    /// Ranges outside of records that contain only zeros.
    zeros: Vec<Range<u64>>,
    /// Ranges outside of records that the disk cannot read.
    skipped: Vec<Range<u64>>,
    /// Ranges outside of records that contain other bytes than zeros.
    strays: Vec<Range<u64>>,
    /// Offset up to which the search reads single pages, because the disk could not read all of them at once.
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

    /// Returns the next record, even if it is damaged, or [`Found::End`] after the last record. Blocks the thread.
    ///
    /// # Errors
    /// More than a few sectors of the file cannot be read. [`Scan::position`] returns where.
    pub fn step(&mut self) -> io::Result<Found> {
        Ok(match self.examine()? {
            Seen::Region(header, Condition::Whole(checksum)) => {
                let Header { position, layout, sequence, .. } = header;
                Found::Record(header.key, Location { position, layout, sequence, checksum })
            }
            Seen::Region(header, Condition::Damaged(_)) => Found::Broken(header, Defect::Damaged),
            Seen::Region(header, Condition::Unsealed) => Found::Broken(header, self.defect_of_trailer(&header)?),
            Seen::Region(header, Condition::Unreadable) => Found::Broken(header, Defect::Unreadable),
            Seen::Region(header, Condition::Dead) => Found::Dead(header),
            Seen::End { used } => Found::End { used },
        })
    }

    /// Returns the next record with a valid header, or [`Seen::End`] after the last record. Blocks the thread.
    ///
    /// # Errors
    /// More than a few sectors of the file cannot be read. [`Scan::position`] returns where.
    pub fn examine(&mut self) -> io::Result<Seen> {
        let header = match self.read_header()? {
            Some(header) => header,
            None => match self.search()? {
                Some(header) => header,
                None => return Ok(Seen::End { used: self.used }),
            },
        };
        let condition = if header.state == State::Live { self.check(&header)? } else { Condition::Dead };
        self.at.offset += header.layout.record_length;
        self.used = self.at.offset.min(self.length);
        Ok(Seen::Region(header, condition))
    }

    /// Returns the ranges outside of records in which the scan has found only zeros.
    pub fn zeros(&self) -> &[Range<u64>] {
        &self.zeros
    }

    /// Returns the ranges outside of records that the disk cannot read. They may contain records.
    pub fn skipped(&self) -> &[Range<u64>] {
        &self.skipped
    }

    /// Returns the trailers that the scan has found outside of records. The headers of their records are damaged or cannot
    /// be read.
    ///
    /// A user's payload can imitate a trailer, because trailers do not contain the secret number of the store.
    pub fn stray_trailers(&mut self) -> io::Result<Vec<Trailer>> {
        let mut trailers = Vec::new();
        for Range { start: mut at, end } in std::mem::take(&mut self.strays) {
            while at < end {
                let window = WINDOW_BYTES.min((end - at) as usize);
                let filled = try_read(self.file, at, &mut self.buffer[..window])?.unwrap_or(0);
                trailers.extend(Trailer::find_all(&self.buffer[..filled]));
                // The windows overlap, because a trailer can be at their edge.
                at += if at + window as u64 == end { window } else { window - TRAILER_BYTES_MAX } as u64;
            }
        }
        Ok(trailers)
    }

    /// Returns the position that the scan has reached.
    pub fn position(&self) -> Position {
        self.at
    }

    /// Returns the header at the current position if there is a valid one. Skips the page if the disk cannot read it.
    fn read_header(&mut self) -> io::Result<Option<Header>> {
        match try_read(self.file, self.at.offset, &mut self.buffer[..HEADER_BYTES])? {
            Some(filled) => decode_header(&self.buffer[..filled], &self.owner, self.at),
            None => self.skip_page().map(|()| None),
        }
    }

    /// Moves to the next page, because the disk cannot read this one.
    fn skip_page(&mut self) -> io::Result<()> {
        let start = self.at.offset;
        let is_long = |range: &Range<u64>| range.end == start && range.end - range.start >= SKIPPED_BYTES_MAX;
        if self.skipped.last().is_some_and(is_long) {
            return Err(unreadable());
        }
        add_page(&mut self.skipped, start);
        self.at.offset += PAGE_BYTES;
        self.used = self.at.offset.min(self.length);
        Ok(())
    }

    /// Moves to the next page that starts with a valid header, and returns that header. Returns `None` at the end of
    /// the file.
    fn search(&mut self) -> io::Result<Option<Header>> {
        while self.at.offset < self.length {
            let mut window = WINDOW_BYTES;
            if self.at.offset < self.single_pages_until {
                window = PAGE_BYTES as usize;
                let at = self.at;
                // A page can have a readable header although the disk cannot read all of the page.
                if let Some(header) = self.read_header()? {
                    return Ok(Some(header));
                }
                if self.at != at {
                    continue;
                }
            }
            let Some(filled) = try_read(self.file, self.at.offset, &mut self.buffer[..window])? else {
                if window == WINDOW_BYTES {
                    self.single_pages_until = self.at.offset + WINDOW_BYTES as u64;
                } else {
                    self.skip_page()?;
                }
                continue;
            };
            if filled == 0 {
                break;
            }
            for page in self.buffer[..filled].chunks(PAGE_BYTES as usize) {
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

    /// Returns why a record has no valid trailer. If only zeros are in its place, no trailer was written.
    fn defect_of_trailer(&self, header: &Header) -> io::Result<Defect> {
        let mut bytes = vec![0; header.layout.trailer_bytes()];
        let at = header.position.offset + header.layout.trailer_offset();
        Ok(match try_read(self.file, at, &mut bytes)? {
            None => Defect::Unreadable,
            Some(_) if bytes.iter().all(|byte| *byte == 0) => Defect::Unfinished,
            Some(_) => Defect::Damaged,
        })
    }

    /// Reads the trailer and the payload of a record, and returns whether the record is complete and undamaged.
    fn check(&mut self, header: &Header) -> io::Result<Condition> {
        let layout = &header.layout;
        let mut bytes = vec![0; layout.trailer_bytes()];
        let trailer_at = header.position.offset + layout.trailer_offset();
        let Some(filled) = try_read(self.file, trailer_at, &mut bytes)? else { return Ok(Condition::Unreadable) };
        let trailer = Trailer::decode(&bytes[..filled], layout.payload_length)
            .filter(|trailer| trailer.key == header.key && trailer.sequence == header.sequence);
        let Some(trailer) = trailer else { return Ok(Condition::Unsealed) };
        let mut crcs = trailer.sums.crcs.iter();
        let mut rest = layout.payload_length as usize;
        let mut at = header.position.offset + u64::from(layout.payload_offset);
        while rest > 0 {
            let window = &mut self.buffer[..rest.min(WINDOW_BYTES)];
            let Some(filled) = try_read(self.file, at, window)? else { return Ok(Condition::Unreadable) };
            if filled < window.len() {
                return Ok(Condition::Damaged(trailer.checksum));
            }
            let good = window.chunks(BLOCK_BYTES as usize).all(|block| Some(&crc32c(block)) == crcs.next());
            if !good {
                return Ok(Condition::Damaged(trailer.checksum));
            }
            rest -= window.len();
            at += window.len() as u64;
        }
        Ok(Condition::Whole(trailer.checksum))
    }
}

/// Like [`Header::decode`], but an unknown version is an error. The store would otherwise take the record for garbage, and overwrite it.
fn decode_header(bytes: &[u8], owner: &Owner, at: Position) -> io::Result<Option<Header>> {
    let Some(version) = Header::unknown_version(bytes, owner) else { return Ok(Header::decode(bytes, owner, at)) };
    let text = format!("a chunk record has version {version}, which this build does not know");
    Err(io::Error::new(io::ErrorKind::Unsupported, text))
}

/// Adds the page at the offset `start` to sorted ranges of pages.
fn add_page(ranges: &mut Vec<Range<u64>>, start: u64) {
    match ranges.last_mut() {
        Some(range) if range.end == start => range.end += PAGE_BYTES,
        _ => ranges.push(start..start + PAGE_BYTES),
    }
}
