//! Reads the records of a data directory from its segment files, even if its chunk store is
//! running, damaged or stopped.
//!
//! This module is for consistency checks. It does not use the index, which is only a cache (see
//! [`indexed`]), and does not change or lock anything. Unlike recovery, it also compares payload
//! with its SHA-256 checksums. All functions block the thread.

pub use super::index::indexed;
pub use super::record::{Owner, Position, RecordKey};
pub use super::segment::path as segment_path;

use super::identity::Identity;
use super::record::Header;
use super::scan::{Condition, ExaminedItem, Scan};
use super::sealed::OpenTrailer;
use super::segment::{DIRECTORY, Segments};
use crate::disk::{Disk, DiskFile};
use dfs_core::model::encryption::{EncryptionKey, WrappedKey};
use dfs_core::types::checksum::{ChunkHasher, ChunkSums, Digest};
use dfs_core::types::id::ClusterIdentity;
use dfs_transport::cipher::DataKeyOwner;
use std::collections::BTreeMap;
use std::io;

/// Maximum number of payload bytes that are read from a segment file at once.
const WINDOW_BYTES: usize = 1024 * 1024;

/// The chunk store and the cluster that a data directory belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreOwner {
    /// The store's id and a secret random number. Every record repeats them to prove its origin.
    pub owner: Owner,
    /// The cluster that the chunk store belongs to, or `None` if the store has not joined one.
    pub cluster: Option<ClusterIdentity>,
    /// The wrapped data key, if the store is encrypted.
    pub wrapped_key: Option<WrappedKey>,
}

impl StoreOwner {
    /// Returns the data key, if the store is encrypted and `wrapping_key` is its cluster's.
    #[must_use]
    pub fn data_key(&self, wrapping_key: &EncryptionKey) -> Option<EncryptionKey> {
        let wrapped_key = self.wrapped_key?;
        let owner = DataKeyOwner {
            cluster: self.cluster?.id,
            node: wrapped_key.node,
            store: self.owner.store,
        };
        owner.unwrap_key(wrapping_key, wrapped_key)
    }
}

/// A record with a valid header, as found in a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    /// The chunk, and the epoch in which it was written. Each new assignment of storage nodes
    /// starts an epoch.
    pub key: RecordKey,
    /// Position at which the record starts.
    pub position: Position,
    /// Offset in the segment at which the record ends and the next one may start.
    pub end: u64,
    /// Length of the chunk in bytes.
    pub length: u32,
    /// Whether the record is complete and undamaged.
    pub condition: RecordCondition,
}

/// Whether a record with a valid header is complete and undamaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordCondition {
    /// The record is complete, and its payload matches its checksums. Contains the chunk's
    /// checksum.
    Whole(Digest),
    /// The record is complete, but its payload does not match its checksums. Contains the chunk's
    /// checksum from the trailer.
    Damaged(Digest),
    /// The record has no valid trailer: its write never finished, or the trailer is damaged.
    NoTrailer,
    /// The disk cannot read the trailer or the payload.
    Unreadable,
    /// The store has marked the record as invalid.
    Dead,
}

/// A cache of verified chunk checksums, which avoids hashing the same content twice.
///
/// Each entry has CRCs and SHA-256 digests that are known to describe the same bytes. Further
/// records with these checksums need only the CRC check.
#[derive(Debug, Default)]
pub struct VerifiedSums(BTreeMap<Digest, ChunkSums>);

impl StoredRecord {
    /// Returns the chunk's checksum if the record is complete and undamaged.
    #[must_use]
    pub fn whole(&self) -> Option<Digest> {
        match self.condition {
            RecordCondition::Whole(checksum) => Some(checksum),
            RecordCondition::Damaged(_)
            | RecordCondition::NoTrailer
            | RecordCondition::Unreadable
            | RecordCondition::Dead => None,
        }
    }
}

/// Returns the chunk store and the cluster that a data directory belongs to, or `None` if there is
/// no store yet.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the file `STORE` is damaged or has another format version.
pub fn owner(disk: &dyn Disk) -> io::Result<Option<StoreOwner>> {
    let Some(identity) = Identity::load(disk)? else { return Ok(None) };
    let cluster = identity.membership.map(|membership| membership.cluster);
    let wrapped_key = identity.membership.and_then(|membership| membership.key.wrapped_key());
    Ok(Some(StoreOwner { owner: identity.owner, cluster, wrapped_key }))
}

/// Returns the numbers of all segment files in a data directory, in ascending order.
///
/// # Errors
/// The directory cannot be read.
pub fn segments(disk: &dyn Disk) -> io::Result<Vec<u32>> {
    match disk.list(DIRECTORY) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
        Ok(_) => Segments::numbers(disk),
    }
}

/// Returns all records in a data directory, ordered by position.
///
/// Includes incomplete and damaged records. `data_key` is `None` for a plain store.
///
/// # Errors
/// The disk cannot be read, or the file `STORE` is damaged.
pub fn records(
    disk: &dyn Disk,
    data_key: Option<EncryptionKey>,
    verified_sums: &mut VerifiedSums,
) -> io::Result<Vec<StoredRecord>> {
    let mut records = Vec::new();
    let Some(owner) = owner(disk)? else { return Ok(records) };

    for segment in segments(disk)? {
        let file = disk.open(&segment_path(segment))?;
        let mut reader =
            SegmentReader::new(&*file, owner.owner, data_key, Position { segment, offset: 0 })?;
        while let Some(record) = reader.next_record(verified_sums)? {
            records.push(record);
        }
    }

    Ok(records)
}

/// Reads the records of one segment file.
pub struct SegmentReader<'f> {
    file: &'f dyn DiskFile,
    scan: Scan<'f>,
    data_key: Option<EncryptionKey>,
}

impl<'f> SegmentReader<'f> {
    /// Creates a reader for the records that the store `owner` wrote.
    ///
    /// `from` must be the beginning of the segment or the end of one of its records.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn new(
        file: &'f dyn DiskFile,
        owner: Owner,
        data_key: Option<EncryptionKey>,
        from: Position,
    ) -> io::Result<SegmentReader<'f>> {
        Ok(SegmentReader { file, scan: Scan::new(file, owner, from)?, data_key })
    }

    /// Returns the next record, or `None` at the end of the segment.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn next_record(
        &mut self,
        verified_sums: &mut VerifiedSums,
    ) -> io::Result<Option<StoredRecord>> {
        let ExaminedItem::Region(header, condition) = self.scan.examine()? else { return Ok(None) };

        // The scan checks only CRCs. A record is intact (`Whole`) only if its SHA-256 matches too.
        let condition = match condition {
            Condition::Whole(checksum) | Condition::Damaged(checksum) => {
                let has_crcs = matches!(condition, Condition::Whole(_));
                match checksum.open(&header.key, header.layout.payload_length, self.data_key) {
                    Some(checksum)
                        if has_crcs && self.matches_sha256(&header, verified_sums)? =>
                    {
                        RecordCondition::Whole(checksum)
                    }
                    Some(checksum) => RecordCondition::Damaged(checksum),
                    None => RecordCondition::NoTrailer,
                }
            }
            Condition::NoTrailer => RecordCondition::NoTrailer,
            Condition::Unreadable => RecordCondition::Unreadable,
            Condition::Dead => RecordCondition::Dead,
        };

        let Header { key, position, layout, .. } = header;
        let end = position.offset + layout.record_length;
        Ok(Some(StoredRecord { key, position, end, length: layout.payload_length, condition }))
    }

    /// Returns true if the payload matches the SHA-256 checksums in the record's trailer.
    ///
    /// This detects payload that was corrupted before its CRCs were computed. The caller must have
    /// checked the CRCs.
    fn matches_sha256(
        &self,
        header: &Header,
        verified_sums: &mut VerifiedSums,
    ) -> io::Result<bool> {
        let layout = &header.layout;
        let mut trailer = vec![0; layout.trailer_bytes()];
        let bytes_read =
            self.file.read_at(header.position.offset + layout.trailer_offset(), &mut trailer)?;
        let Some(trailer) = OpenTrailer::decode(&trailer[..bytes_read], layout, self.data_key)
        else {
            return Ok(false);
        };

        // Skip the hashing if another record with the same checksums was already verified.
        let checksum = trailer.sums.checksum();
        let is_known = verified_sums.0.get(&checksum) == Some(&trailer.sums);
        if is_known && !layout.is_encrypted {
            return Ok(true);
        }

        let mut hasher = ChunkHasher::new();
        let mut window = vec![0; WINDOW_BYTES.min(layout.payload_length as usize)];
        for from in (0..layout.payload_length).step_by(WINDOW_BYTES) {
            let blocks = &mut window[..WINDOW_BYTES.min((layout.payload_length - from) as usize)];
            let offset = header.position.offset + u64::from(layout.payload_offset + from);
            let is_intact = self.file.read_at(offset, blocks)? == blocks.len()
                && trailer.open_blocks(from, blocks)
                && trailer.has_crcs(from, blocks);
            if !is_intact {
                return Ok(false);
            }
            if !is_known {
                hasher.update(blocks);
            }
        }

        let is_match = is_known || trailer.sums == hasher.finish();
        if is_match {
            verified_sums.0.insert(checksum, trailer.sums);
        }
        Ok(is_match)
    }
}

#[cfg(test)]
mod tests;
