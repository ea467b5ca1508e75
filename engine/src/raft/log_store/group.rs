//! A group of records: the unit that one write and one fdatasync add to a segment of the Raft log.
//!
//! A group starts at a sector boundary with a header. The payload follows, and then padding up to
//! the next boundary. The header contains the group's own position, so that copies of old headers
//! in other places are not mistaken for groups. It also contains the checksum of the previous
//! group, so that a missing group is detected.
//!
//! No sector of a complete group is all zeros: payload with long runs of zeros is masked, and the
//! padding is not zero. A zero sector inside a group therefore proves that the write of the group
//! never finished.

use dfs_core::types::checksum::crc32c;
use std::collections::BTreeSet;

/// Size of a sector in bytes. A disk writes each sector completely or not at all.
pub(super) const SECTOR_BYTES: usize = 512;
const HEADER_BYTES: usize = 48;
const MAGIC: [u8; 4] = *b"DFSL";
const PADDING: u8 = 0xFF;

/// The part of a group's header that ties the group to its place in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupHeader {
    /// The random number that identifies the log.
    pub log: u64,
    /// The number of the segment that contains the group.
    pub segment: u64,
    /// The offset of the group in its segment, in bytes.
    pub offset: u64,
    /// The checksum of the previous group's payload, or 0 for the first group.
    pub previous: u32,
}

/// A group's complete header, as read from a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredHeader {
    pub header: GroupHeader,
    /// The payload's length in bytes.
    length: u32,
    /// The CRC32C of the masked payload.
    checksum: u32,
    /// Every four bytes of the payload are XORed with this value on disk.
    mask: u32,
}

impl StoredHeader {
    /// Returns the size of the whole group in bytes.
    pub(super) fn group_bytes(&self) -> usize {
        group_bytes(self.length as usize)
    }
}

/// The result of reading a group at an offset of a log segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReadOutcome {
    /// A complete group. `checksum` covers its payload, and `end` is the offset after the group.
    Group { header: GroupHeader, payload: Vec<u8>, checksum: u32, end: usize },
    /// Nothing was written at this offset, or the write never finished.
    Unwritten,
    /// The data at this offset was written completely, but is damaged now.
    Damaged,
}

/// Returns the size in bytes of a group with `payload` bytes of payload.
pub(super) fn group_bytes(payload: usize) -> usize {
    (HEADER_BYTES + payload).next_multiple_of(SECTOR_BYTES)
}

/// Encodes a group of records. Returns the bytes to write, and the checksum of the payload.
pub(super) fn encode(header: &GroupHeader, payload: &[u8]) -> (Vec<u8>, u32) {
    // XOR the payload with a mask so that no sector is all zeros, which would look like a torn
    // write.
    let mask = mask_for(payload);
    let mut group = vec![0; HEADER_BYTES];
    group.reserve_exact(group_bytes(payload.len()) - HEADER_BYTES);
    group.extend_from_slice(payload);
    apply_mask(&mut group[HEADER_BYTES..], mask);

    let checksum = crc32c(&group[HEADER_BYTES..]);
    let length = u32::try_from(payload.len()).expect("a group is far smaller than 4 GiB");
    group[..4].copy_from_slice(&MAGIC);
    group[8..16].copy_from_slice(&header.log.to_le_bytes());
    group[16..24].copy_from_slice(&header.segment.to_le_bytes());
    group[24..32].copy_from_slice(&header.offset.to_le_bytes());
    group[32..36].copy_from_slice(&header.previous.to_le_bytes());
    group[36..40].copy_from_slice(&length.to_le_bytes());
    group[40..44].copy_from_slice(&checksum.to_le_bytes());
    group[44..48].copy_from_slice(&mask.to_le_bytes());

    // The header's own checksum covers all fields after it.
    let header_checksum = crc32c(&group[8..HEADER_BYTES]);
    group[4..8].copy_from_slice(&header_checksum.to_le_bytes());

    group.resize(group_bytes(payload.len()), PADDING);
    (group, checksum)
}

/// Decodes the header of a group. Returns `None` if `bytes` do not start with a valid header.
pub(super) fn decode_header(bytes: &[u8]) -> Option<StoredHeader> {
    let header: &[u8; HEADER_BYTES] = bytes.first_chunk()?;
    let u32_at = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().expect("four bytes"));
    let u64_at =
        |at: usize| u64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes"));

    // The magic is followed by a CRC of the rest of the header.
    if header[..4] != MAGIC || u32_at(4) != crc32c(&header[8..]) {
        return None;
    }

    Some(StoredHeader {
        header: GroupHeader {
            log: u64_at(8),
            segment: u64_at(16),
            offset: u64_at(24),
            previous: u32_at(32),
        },
        length: u32_at(36),
        checksum: u32_at(40),
        mask: u32_at(44),
    })
}

/// Decodes the group of log records at `offset`, a sector boundary in the bytes of `segment`.
pub(super) fn read(segment: &[u8], offset: usize) -> ReadOutcome {
    let rest = &segment[offset..];
    let Some(stored_header) = decode_header(rest) else {
        let first_sector = &rest[..rest.len().min(SECTOR_BYTES)];
        return if is_zero(first_sector) { ReadOutcome::Unwritten } else { ReadOutcome::Damaged };
    };

    let length = stored_header.length as usize;
    let Some(group) = rest.get(..group_bytes(length)) else { return ReadOutcome::Damaged };
    let payload = &group[HEADER_BYTES..HEADER_BYTES + length];
    if crc32c(payload) == stored_header.checksum {
        let mut payload = payload.to_vec();
        apply_mask(&mut payload, stored_header.mask);
        return ReadOutcome::Group {
            header: stored_header.header,
            payload,
            checksum: stored_header.checksum,
            end: offset + group.len(),
        };
    }

    // The checksum is wrong. A completely written group never contains an all-zero sector, so such
    // a sector means a torn write rather than later damage.
    if group.chunks(SECTOR_BYTES).any(is_zero) {
        ReadOutcome::Unwritten
    } else {
        ReadOutcome::Damaged
    }
}

/// Returns true if all bytes are zero.
pub(super) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; SECTOR_BYTES] = [0; _];
    bytes.chunks(SECTOR_BYTES).all(|sector| ZEROS.starts_with(sector))
}

/// Chooses an XOR mask with which no sector of the payload is all zeros.
fn mask_for(payload: &[u8]) -> u32 {
    // Only sectors that contain nothing but payload matter, because the header and the padding are
    // never all zeros.
    let (sectors, _) =
        payload.get(SECTOR_BYTES - HEADER_BYTES..).unwrap_or_default().as_chunks::<SECTOR_BYTES>();

    // A sector that repeats one four-byte word would become zero with that word as the mask.
    let uniform_sectors = sectors.iter().filter(|sector| sector[4..] == sector[..SECTOR_BYTES - 4]);
    let bad_masks: BTreeSet<&[u8]> = uniform_sectors.map(|sector| &sector[..4]).collect();

    (0..u32::MAX)
        .find(|mask| !bad_masks.contains(&mask.to_le_bytes()[..]))
        .expect("a group is far smaller than 4 GiB")
}

/// XORs every four bytes of the payload with `mask`. A second call restores the payload.
fn apply_mask(payload: &mut [u8], mask: u32) {
    // Nearly all groups need no mask.
    if mask == 0 {
        return;
    }

    // Repeat the mask four times to process 16 bytes at once.
    let wide_mask = u128::from(mask) * 0x1_0000_0001_0000_0001_0000_0001;
    let (blocks, rest) = payload.as_chunks_mut();
    for block in blocks {
        *block = (u128::from_le_bytes(*block) ^ wide_mask).to_le_bytes();
    }
    for (byte, mask_byte) in rest.iter_mut().zip(wide_mask.to_le_bytes()) {
        *byte ^= mask_byte;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: GroupHeader = GroupHeader { log: 7, segment: 3, offset: 512, previous: 9 };

    #[test]
    fn the_mask_repeats_every_four_bytes() {
        for length in 0..50 {
            // Each byte 0x80 is XORed with the mask's bytes 1, 2, 3 and 4 in turn.
            let mut payload = vec![0x80; length];
            apply_mask(&mut payload, 0x0403_0201);
            assert_eq!(payload, [0x81, 0x82, 0x83, 0x84].repeat(13)[..length]);
        }
    }

    /// Builds a segment with one empty sector, a group with this payload, and two empty sectors.
    fn segment(payload: &[u8]) -> Vec<u8> {
        let mut segment = vec![0; 512];
        segment.extend(encode(&HEADER, payload).0);
        segment.resize(segment.len() + 1024, 0);
        segment
    }

    #[test]
    fn a_group_is_read_back_whatever_its_payload() {
        let mut mixed = vec![0; 2000];
        mixed.extend([1; 600]);
        mixed.extend([0xFF; 600]);
        // Users control parts of the payload, so test long runs of every byte and of small words.
        let runs = (0..=u8::MAX).flat_map(|byte| [byte; 2 * SECTOR_BYTES]).collect();
        let words = (0..9_u32).flat_map(|word| word.to_le_bytes().repeat(SECTOR_BYTES)).collect();

        // A payload of 464 bytes exactly fills the first sector, after the 48-byte header.
        for payload in [
            runs,
            words,
            Vec::new(),
            vec![5],
            vec![0; 464],
            vec![0; 465],
            vec![0; 5000],
            vec![0xFF; 5000],
            mixed,
        ] {
            // The group starts at byte 512 of the segment, and is followed by 1024 zeros.
            let segment = segment(&payload);
            let end = segment.len() - 1024;
            assert!(
                segment[512..end].chunks(SECTOR_BYTES).all(|sector| !is_zero(sector)),
                "{} bytes",
                payload.len()
            );

            let checksum = encode(&HEADER, &payload).1;
            assert_eq!(
                read(&segment, 512),
                ReadOutcome::Group { header: HEADER, payload, checksum, end }
            );
        }
    }

    /// A zeroed sector makes a group read as a torn write, and a flipped bit makes it read as
    /// damaged.
    #[test]
    fn a_group_with_a_missing_sector_was_never_finished_and_one_with_a_flipped_bit_is_damaged() {
        let payload: Vec<u8> = (0..3000_u32).flat_map(|number| number.to_le_bytes()).collect();
        // The group starts at byte 512 of the segment, and is followed by 1024 zeros.
        let intact = segment(&payload);
        let sectors = (intact.len() - 1024) / SECTOR_BYTES;

        for sector in 1..sectors {
            let mut torn = intact.clone();
            torn[sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES].fill(0);
            assert_eq!(read(&torn, 512), ReadOutcome::Unwritten, "sector {sector}");
        }

        for byte in 512..512 + HEADER_BYTES + payload.len() {
            let mut corrupted = intact.clone();
            corrupted[byte] ^= 4;
            assert_eq!(read(&corrupted, 512), ReadOutcome::Damaged, "byte {byte}");
        }
    }
}
