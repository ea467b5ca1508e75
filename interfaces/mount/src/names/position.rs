//! Positions in a directory, for telldir(3) and NFS cookies.
//!
//! They stay valid when names are added or removed, and across mounts.
//!
//! An entry's *text* is its name, with a trailing slash for a directory. Listings are sorted by
//! text. The position after an entry consists of the first three bytes of its text, followed by a
//! hash of the whole text. A 32-bit position has space only for a hash.

use crate::limit::RECENT_POSITIONS_BYTES_MAX;
use crate::settings::NumberWidth;
use dfs_client::{InodeId, NameBytes};
use dfs_core::types::checksum::Digest;
use std::collections::{BTreeSet, VecDeque};

/// The position after the entry `.`.
pub const AFTER_DOT: u64 = 1;
/// The position after the entry `..`. All other entries have higher positions.
pub const AFTER_DOT_DOT: u64 = 2;

/// The estimated memory overhead of a cached page or entry.
const OVERHEAD_BYTES: usize = 64;
/// The number of leading bytes of an entry's name that a directory position contains.
const PREFIX_BYTES: usize = 3;
/// The size of a position's hash. With the prefix it fills 63 bits: a positive `off_t`.
const HASH_BITS: u32 = 39;
/// The lowest 32-bit position of an entry.
const SMALL_POSITION_MIN: u64 = AFTER_DOT_DOT + 1;
/// The range of a 32-bit position's hash. The rest of a positive `i32` is left for collisions.
const SMALL_HASHES: u64 = (1 << 31) - (1 << 24);

/// Returns the directory position after an entry: its name's first bytes, followed by a hash.
///
/// `text` is the name, with a trailing slash for a directory. The result is above
/// [`AFTER_DOT_DOT`], because no name starts with a zero byte.
pub fn after(text: &[u8], width: NumberWidth) -> u64 {
    let prefix = (0..PREFIX_BYTES)
        .fold(0, |bytes, index| bytes << 8 | u64::from(text.get(index).copied().unwrap_or(0)));
    let hash = Digest::of(text).0[..8].iter().fold(0, |bytes, byte| bytes << 8 | u64::from(*byte));
    match width {
        NumberWidth::Bits32 => SMALL_POSITION_MIN + hash % SMALL_HASHES,
        NumberWidth::Bits64 => (prefix << HASH_BITS) | (hash >> (64 - HASH_BITS)),
    }
}

/// Returns the first position from `position` on that is not in `used_positions`, and adds it.
///
/// Equal positions within a page would make a listing repeat or skip the entries between them.
pub fn claim(mut position: u64, used_positions: &mut BTreeSet<u64>) -> u64 {
    while !used_positions.insert(position) {
        position += 1;
    }
    position
}

/// Extracts the name prefix from a directory position. All later entries sort after it.
///
/// The prefix of a 32-bit position is empty.
pub fn prefix(position: u64) -> NameBytes {
    let bytes = (position >> HASH_BITS).to_be_bytes();
    // Names that are shorter than the prefix are padded with zero bytes. Strip the padding.
    let padded_prefix = &bytes[bytes.len() - PREFIX_BYTES..];
    padded_prefix.split(|byte| *byte == 0).next().unwrap_or_default().into()
}

/// Maps the directory positions in recently listed pages back to entry names.
///
/// An NFS server reopens a directory for each request, and resumes at a position whose entry may
/// have been removed by then.
#[derive(Default)]
pub struct RecentPositions {
    /// The newest page comes first.
    pages: VecDeque<ListedPage>,
    bytes: usize,
}

struct ListedPage {
    directory: InodeId,
    /// The directory position and the name of each entry.
    entries: Vec<(u64, NameBytes)>,
}

impl ListedPage {
    fn memory_bytes(&self) -> usize {
        self.entries.iter().map(|(_, text)| text.len() + OVERHEAD_BYTES).sum::<usize>()
            + OVERHEAD_BYTES
    }
}

impl RecentPositions {
    /// Remembers a listed page's positions and names, and evicts the oldest pages if necessary.
    pub fn insert(&mut self, directory: InodeId, entries: Vec<(u64, NameBytes)>) {
        let page = ListedPage { directory, entries };
        self.bytes += page.memory_bytes();
        self.pages.push_front(page);

        while self.bytes > RECENT_POSITIONS_BYTES_MAX {
            self.bytes -= self.pages.pop_back().map_or(self.bytes, |oldest| oldest.memory_bytes());
        }
    }

    /// Returns the name of the entry before a directory position, if it was listed recently.
    pub fn text(&self, directory: InodeId, position: u64) -> Option<NameBytes> {
        let mut entries = self
            .pages
            .iter()
            .filter(|page| page.directory == directory)
            .flat_map(|page| &page.entries);
        entries
            .find(|(entry_position, _)| *entry_position == position)
            .map(|(_, text)| text.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use NumberWidth::{Bits32, Bits64};

    #[test]
    fn the_positions_of_a_page_differ_even_if_their_hashes_collide() {
        let mut used_positions = BTreeSet::from([7]);
        assert_eq!([7, 8, 5].map(|hash| claim(hash, &mut used_positions)), [8, 9, 5]);
    }

    /// A directory position fits a positive `off_t`, and preserves a name's first three bytes.
    #[test]
    fn a_position_is_a_positive_offset_that_tells_the_beginning_of_its_text() {
        for (text, start) in [
            (&b"\x01"[..], &b"\x01"[..]),
            (b"a/", b"a/"),
            (b"photos/", b"pho"),
            (b"\xff\xff\xff\xff", b"\xff\xff\xff"),
        ] {
            assert!((3..=i64::MAX.cast_unsigned()).contains(&after(text, Bits64)));
            assert!((3..1 << 31).contains(&after(text, Bits32)));
            assert!(prefix(after(text, Bits32)).is_empty());
            assert_eq!(prefix(after(text, Bits64)), NameBytes::from(start));
        }

        // NFS clients keep positions across an upgrade of the server. The SHA-256 of `abc` begins
        // with ba7816bf8f.
        assert_eq!(after(b"abc", Bits64), 0x61_6263 << 39 | 0xba_7816_bf8f >> 1);
    }

    #[test]
    fn only_the_last_pages_are_kept() {
        let mut recent = RecentPositions::default();
        // Overflow the cache with one-entry pages of directory 7.
        for position in 0..20_000 {
            recent.insert(InodeId(7), vec![(position, NameBytes::from(&[b'n'; 200][..]))]);
        }

        // The newest position is known. The oldest was evicted, and directory 8 was never listed.
        assert!(recent.text(InodeId(7), 19_999).is_some());
        assert!(recent.text(InodeId(7), 0).is_none() && recent.text(InodeId(8), 19_999).is_none());
    }
}
