//! Snapshot files: the whole metadata state at one log index, with checksums.
//!
//! A file is a sequence of frames. Each frame has a length and a CRC32C (both 32-bit
//! little-endian), a kind, and a payload. The first frame contains the secret of the metadata
//! nodes. Backups begin after it. Then follow the header with the [`StatePosition`], and pages of
//! key-value pairs, ordered by key. The last frame contains the number of pairs, so a file without
//! it is incomplete. All functions block the thread.

use super::backup::sealed;
use super::codec::{self, CodecError, LogIdForm, StoredMembershipForm};
use super::types::{LogId, SnapshotMeta, StoredMembership};
use super::wire::KnownPage;
use crate::disk::{Disk, DiskFile};
use crate::key_value::{KeyValueError, Pages, Pair, Pairs};
use dfs_core::model::encryption::EncryptionKey;
use dfs_core::types::checksum::{Digest, crc32c, crc32c_append};
use dfs_core::types::position::LogPosition;
use dfs_metadata::{self as meta, SECRET_KEY, StateError, StateReader};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::{self, IoSlice};
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

/// The first key of the Raft engine's own data. A snapshot contains only smaller keys.
pub(super) const OWN_KEYS: [u8; 1] = [0xF0];

pub(super) const FRAME_HEADER_BYTES: usize = 9;
/// Maximum payload of a frame, in bytes.
///
/// Frames with key-value pairs are much smaller, unless a single pair is large.
pub(super) const FRAME_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// Size in bytes at which a page of key-value pairs is complete. Each page is written as one frame.
const PAGE_BYTES_MAX: usize = 256 * 1024;
/// The usual size of a page, in bytes.
const PAGE_BYTES_MEAN: usize = 64 * 1024;
/// A snapshot file is synced after this many bytes. One large fsync would delay those of the log.
const SYNC_BYTES: u64 = 8 * 1024 * 1024;
/// Bytes of a snapshot that one step of a paced job writes or checks.
pub(super) const STEP_BYTES: u64 = 1024 * 1024;

// The kinds of frames.
const SECRET: u8 = b'S';
pub(super) const HEADER: u8 = b'H';
pub(super) const PAGE: u8 = b'P';
/// A page in the backup of an encrypted cluster.
pub(super) const SEALED_PAGE: u8 = b'p';
pub(super) const END: u8 = b'E';

/// A part of a snapshot or backup file that has its own checksum.
pub(super) struct Frame {
    pub kind: u8,
    pub payload: Vec<u8>,
    /// The file offset after this frame, where the next one starts.
    pub end: u64,
}

/// The position of a metadata state in the Raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StatePosition {
    /// The id of the last applied log entry.
    pub last: Option<LogId>,
    /// The cluster's members, as of the last applied log entry.
    pub membership: StoredMembership,
    /// The total size of all applied log entries since the start of the cluster, in bytes.
    pub log_bytes: u64,
    /// A running digest of all applied changes, which nodes compare to detect diverged states.
    pub digest: u64,
    /// The index of the log entry that last raised the format level, if any.
    pub raised_at: Option<u64>,
}

impl StatePosition {
    /// Converts the position to openraft's type, which has only the last log entry and the members.
    pub(super) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last, last_membership: self.membership.clone() }
    }
}

#[derive(Serialize, Deserialize)]
struct SnapshotHeader {
    last: Option<LogIdForm>,
    membership: StoredMembershipForm,
    log_bytes: u64,
    digest: u64,
    raised_at: Option<u64>,
}

impl codec::Stored for SnapshotHeader {
    const VERSION: u8 = 2;
}

/// An open snapshot file. The file stays readable when a newer snapshot replaces it.
#[derive(Clone)]
pub(super) struct SnapshotFile {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) length: u64,
    /// The offset of the header, after the secret. Zero if the file has no secret.
    pub(super) header: u64,
    /// The wrapping key, if this is an encrypted backup. All its pages must then be sealed.
    pub(super) key: Option<EncryptionKey>,
}

impl fmt::Debug for SnapshotFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SnapshotFile({} bytes)", self.length)
    }
}

/// Writes a snapshot file frame by frame.
pub(super) struct SnapshotWriter {
    file: Arc<dyn DiskFile>,
    offset: u64,
    /// The offset of the header frame.
    header: u64,
    /// The number of key-value pairs written so far.
    pairs: u64,
    /// The pairs of a state that do not fill a page yet.
    pending: Pairs,
    pending_bytes: usize,
}

impl SnapshotWriter {
    /// Creates or overwrites the snapshot file at `path`, and writes its secret and header.
    ///
    /// `secret` is the metadata nodes' shared secret ([`SECRET_KEY`]). It has its own frame so that
    /// backups can omit it, and must not appear in the pages.
    pub(super) fn create(
        disk: &dyn Disk,
        path: &str,
        position: &StatePosition,
        secret: Option<Vec<u8>>,
    ) -> io::Result<SnapshotWriter> {
        let file = disk.open_or_create(path)?;
        file.set_length(0)?;

        let mut writer = SnapshotWriter {
            file,
            offset: 0,
            header: 0,
            pairs: 0,
            pending: Pairs::new(),
            pending_bytes: 0,
        };
        writer.frame(SECRET, &codec::encode(&secret))?;
        writer.header = writer.offset;

        let StatePosition { last, membership, log_bytes, digest, raised_at } = position;
        let last = last.map(LogIdForm::from);
        let header = SnapshotHeader {
            last,
            membership: membership.into(),
            log_bytes: *log_bytes,
            digest: *digest,
            raised_at: *raised_at,
        };
        writer.frame(HEADER, &codec::encode(&header))?;

        Ok(writer)
    }

    /// Appends a page of key-value pairs. Their keys must be greater than all earlier ones.
    pub(super) fn page(&mut self, pairs: &Pairs) -> io::Result<()> {
        self.pairs += pairs.len() as u64;
        self.frame(PAGE, &codec::encode(pairs))
    }

    /// Completes the snapshot file and makes it durable.
    pub(super) fn finish(mut self) -> io::Result<SnapshotFile> {
        self.frame(END, &codec::encode(&self.pairs))?;
        self.file.sync_data()?;
        Ok(SnapshotFile { file: self.file, length: self.offset, header: self.header, key: None })
    }

    /// Appends one frame to the file.
    fn frame(&mut self, kind: u8, payload: &[u8]) -> io::Result<()> {
        let header = frame_header(kind, payload)?;
        self.file.write_at(self.offset, &[IoSlice::new(&header), IoSlice::new(payload)])?;

        let start = self.offset;
        self.offset += (FRAME_HEADER_BYTES + payload.len()) as u64;
        write_back(&*self.file, start..self.offset)
    }

    /// Appends about [`STEP_BYTES`] of a state's pairs. Returns true after the last one.
    ///
    /// Omits the cluster's secret and the Raft engine's own keys, which are stored separately.
    pub(super) fn write_step(&mut self, state: &mut Pages) -> io::Result<bool> {
        let step_end = self.offset + STEP_BYTES;
        let is_state = |(key, _): &Pair| key[..] < OWN_KEYS[..] && *key != SECRET_KEY;

        for pairs in state {
            for (key, value) in pairs.map_err(io::Error::other)?.into_iter().filter(is_state) {
                // The keys decide where pages end, so that a change leaves the following pages as
                // they are, and a transfer can reuse them (content-defined chunking).
                let bytes = key.len() + value.len();
                let ends_page = crc32c(&key) as usize % PAGE_BYTES_MEAN < bytes;

                self.pending_bytes += bytes;
                self.pending.push((key, value));
                if ends_page || self.pending_bytes >= PAGE_BYTES_MAX {
                    self.write_pending()?;
                }
            }
            if self.offset >= step_end {
                return Ok(false);
            }
        }

        self.write_pending()?;
        Ok(true)
    }

    fn write_pending(&mut self) -> io::Result<()> {
        let pairs = std::mem::take(&mut self.pending);
        self.pending_bytes = 0;
        if pairs.is_empty() { Ok(()) } else { self.page(&pairs) }
    }
}

/// Syncs a growing file every [`SYNC_BYTES`], and evicts it from the page cache.
///
/// `appended` is the byte range that was written last.
pub(super) fn write_back(file: &dyn DiskFile, appended: Range<u64>) -> io::Result<()> {
    if appended.start / SYNC_BYTES < appended.end / SYNC_BYTES {
        file.sync_data()?;
        file.drop_cached(0, appended.end);
    }
    Ok(())
}

/// Reads a snapshot's pages in order, and checks that no pair is missing.
pub(super) struct PageReader {
    snapshot: SnapshotFile,
    pub position: PagePosition,
}

/// How far a [`PageReader`] has read.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct PagePosition {
    /// The offset of the next frame.
    offset: u64,
    /// The number of key-value pairs read so far.
    pairs: u64,
}

impl PageReader {
    /// Returns the next page, or `None` at the end of an intact file.
    pub(super) fn next_page(&mut self) -> io::Result<Option<Pairs>> {
        let Frame { kind, payload, end } = self.snapshot.frame_at(self.position.offset)?;
        match kind {
            PAGE | SEALED_PAGE => {
                let key = self.snapshot.key;
                let is_plain = kind == PAGE && key.is_none();
                let payload = if is_plain { payload } else { sealed::open(key, &payload)? };
                let pairs: Pairs = codec::decode(&payload)?;
                self.position.pairs += pairs.len() as u64;
                self.snapshot.evict_behind(self.position.offset..end);
                self.position.offset = end;
                Ok(Some(pairs))
            }
            // The last frame states the total number of pairs, and must end the file.
            END if codec::decode::<u64>(&payload)? == self.position.pairs
                && end == self.snapshot.length =>
            {
                Ok(None)
            }
            _ => Err(CodecError::Damaged.into()),
        }
    }

    /// Checks about [`STEP_BYTES`] of the file. Returns true at its end.
    pub(super) fn verify_step(&mut self) -> io::Result<bool> {
        let step_end = self.position.offset + STEP_BYTES;
        while self.position.offset < step_end {
            if self.next_page()?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl SnapshotFile {
    /// Opens the snapshot file at `path` without checking its content.
    pub(super) fn open(disk: &dyn Disk, path: &str) -> io::Result<SnapshotFile> {
        SnapshotFile::of(disk.open(path)?)
    }

    /// Wraps an open file and locates its header, without checking the content.
    pub(super) fn of(file: Arc<dyn DiskFile>) -> io::Result<SnapshotFile> {
        let length = file.length()?;
        let mut snapshot = SnapshotFile { file, length, header: 0, key: None };

        match snapshot.frame_at(0) {
            // The header follows the frame with the metadata nodes' shared secret.
            Ok(Frame { kind: SECRET, end, .. }) => snapshot.header = end,
            Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
            // The file does not start with the secret's frame, so it comes from a backup or is
            // damaged. Reading the header detects damage later.
            Ok(_) | Err(_) => {}
        }

        Ok(snapshot)
    }

    /// Reads the state's log position from the snapshot's header.
    pub(super) fn position(&self) -> io::Result<StatePosition> {
        let Frame { kind, payload, .. } = self.frame_at(self.header)?;
        if kind != HEADER {
            return Err(CodecError::Damaged.into());
        }

        let SnapshotHeader { last, membership, log_bytes, digest, raised_at } =
            codec::decode(&payload)?;
        Ok(StatePosition {
            last: last.map(LogId::from),
            membership: membership.try_into()?,
            log_bytes,
            digest,
            raised_at,
        })
    }

    /// Reads the metadata nodes' shared secret, which is stored before the header.
    ///
    /// Returns `None` if `header`, the header's offset, is 0. Such a snapshot comes from a backup,
    /// which omits the secret.
    pub(super) fn secret(&self) -> io::Result<Option<Vec<u8>>> {
        if self.header == 0 { Ok(None) } else { Ok(codec::decode(&self.frame_at(0)?.payload)?) }
    }

    /// Calls `visit` with each page of key-value pairs, and checks that no pair is missing.
    ///
    /// The pages do not contain the secret.
    pub(super) fn pages(&self, mut visit: impl FnMut(Pairs) -> io::Result<()>) -> io::Result<()> {
        let mut reader = self.reader()?;
        while let Some(pairs) = reader.next_page()? {
            visit(pairs)?;
        }
        Ok(())
    }

    /// Checks the frames before the first page, and returns a reader of the pages.
    pub(super) fn reader(&self) -> io::Result<PageReader> {
        self.secret()?;
        let offset = self.frame_at(self.header)?.end;
        Ok(PageReader { snapshot: self.clone(), position: PagePosition { offset, pairs: 0 } })
    }

    /// Evicts the file from the page cache behind a sequential reader, which has just read `range`.
    fn evict_behind(&self, range: Range<u64>) {
        let part = range.start / SYNC_BYTES;
        if part < range.end / SYNC_BYTES {
            self.file.drop_cached(part * SYNC_BYTES, SYNC_BYTES);
        }
    }

    /// Reads and checks the whole file, and returns the log id and the members in its header.
    pub(super) fn verify(&self) -> io::Result<SnapshotMeta> {
        let position = self.position()?;
        self.pages(|_| Ok(()))?;
        Ok(position.meta())
    }

    /// Returns true if the state in the snapshot has all log entries up to `position`.
    pub(super) fn has_position(&self, position: LogPosition) -> io::Result<bool> {
        meta::has_position(self, position).map_err(io::Error::other)
    }

    /// Reads up to `bytes_max` bytes at `offset`, without interpreting them.
    pub(super) fn read_part(&self, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        let remaining_bytes =
            usize::try_from(self.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; remaining_bytes.min(bytes_max)];
        self.read_exactly(offset, &mut bytes)?;
        Ok(bytes)
    }

    /// Returns verified, encoded frames from `offset` on, until they total `bytes_min` or the file
    /// ends.
    pub(super) fn read_frames(&self, offset: u64, bytes_min: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut offset = offset;
        while bytes.len() < bytes_min && offset < self.length {
            let Frame { kind, payload, end } = self.frame_at(offset)?;
            bytes.extend(frame_header(kind, &payload)?);
            bytes.extend(payload);
            self.evict_behind(offset..end);
            offset = end;
        }

        Ok(bytes)
    }

    /// Returns the verified, encoded frame at `offset`, and its description if it is a page.
    pub(super) fn read_described_frame(
        &self,
        offset: u64,
    ) -> io::Result<(Vec<u8>, Option<KnownPage>)> {
        let Frame { kind, payload, end } = self.frame_at(offset)?;
        self.evict_behind(offset..end);

        let pairs = if kind == PAGE { codec::decode(&payload)? } else { Pairs::new() };
        let describe =
            |(first_key, _)| KnownPage { first_key, digest: Digest::of(&payload), offset };
        Ok((encode_frame(kind, &payload)?, pairs.into_iter().next().map(describe)))
    }

    /// Reads the frame at `offset`, and verifies its checksum.
    pub(super) fn frame_at(&self, offset: u64) -> io::Result<Frame> {
        let mut header = [0; FRAME_HEADER_BYTES];
        self.read_exactly(offset, &mut header)?;
        let [l0, l1, l2, l3, c0, c1, c2, c3, kind] = header;
        let length = u32::from_le_bytes([l0, l1, l2, l3]);
        let stored_checksum = u32::from_le_bytes([c0, c1, c2, c3]);

        let start = offset + FRAME_HEADER_BYTES as u64;
        let end = start + u64::from(length);
        if length > FRAME_BYTES_MAX || end > self.length {
            return Err(CodecError::Damaged.into());
        }

        let mut payload = vec![0; length as usize];
        self.read_exactly(start, &mut payload)?;
        if checksum(kind, &payload) != stored_checksum {
            return Err(CodecError::Damaged.into());
        }

        Ok(Frame { kind, payload, end })
    }

    /// Fills `buffer` from `offset`. A short read means that the file is damaged.
    fn read_exactly(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let bytes_read = self.file.read_at(offset, buffer)?;
        (bytes_read == buffer.len()).ok_or(CodecError::Damaged.into())
    }
}

/// Reads records directly from a snapshot. This is slow: each call reads all smaller keys.
impl StateReader for SnapshotFile {
    /// Looks up `key` by scanning for at most one pair, because a snapshot file has no index.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.scan(Bound::Included(key), Bound::Included(key), 1)?.pop().map(|(_, value)| value))
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, StateError> {
        let mut matches = Pairs::new();
        let is_in_range =
            |(key, _): &Pair| RangeBounds::<[u8]>::contains(&(start, end), key.as_slice());

        let is_beyond = |(key, _): &Pair| {
            !RangeBounds::<[u8]>::contains(&(Bound::Unbounded, end), key.as_slice())
        };

        let mut reader = self.reader().map_err(KeyValueError::Io)?;
        while let Some(pairs) = reader.next_page().map_err(KeyValueError::Io)? {
            let is_last_page = pairs.last().is_some_and(is_beyond);
            let remaining_count = limit - matches.len();
            matches.extend(pairs.into_iter().filter(is_in_range).take(remaining_count));
            if is_last_page || matches.len() == limit {
                break;
            }
        }

        Ok(matches)
    }
}

/// Encodes a frame: a part of a file with its own checksum.
pub(super) fn encode_frame(kind: u8, payload: &[u8]) -> io::Result<Vec<u8>> {
    Ok([&frame_header(kind, payload)?, payload].concat())
}

/// Returns the payload of the first frame in `bytes`, if that frame is intact and of this `kind`.
pub(super) fn decode_frame(kind: u8, bytes: &[u8]) -> Option<&[u8]> {
    let (header, rest) = bytes.split_first_chunk::<FRAME_HEADER_BYTES>()?;
    let payload = rest.get(..u32::from_le_bytes(*header.first_chunk()?) as usize)?;
    (frame_header(kind, payload).ok()? == *header).then_some(payload)
}

/// Encodes a frame's header: the payload's length, the checksum and the kind.
fn frame_header(kind: u8, payload: &[u8]) -> io::Result<[u8; FRAME_HEADER_BYTES]> {
    let length = u32::try_from(payload.len()).ok().filter(|length| *length <= FRAME_BYTES_MAX);
    let length = length.ok_or_else(|| io::Error::from(io::ErrorKind::FileTooLarge))?;

    let mut header = [0; FRAME_HEADER_BYTES];
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4..8].copy_from_slice(&checksum(kind, payload).to_le_bytes());
    header[8] = kind;
    Ok(header)
}

fn checksum(kind: u8, payload: &[u8]) -> u32 {
    crc32c_append(crc32c(&[kind]), payload)
}
