//! One page of a simulated file.

use crate::world::random::Random;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Size of a page in bytes. A disk allocates space in whole pages.
pub(super) const PAGE_BYTES: u64 = 4096;

/// Size of a sector in bytes. A power cut never leaves a sector half written.
const SECTOR_BYTES: usize = 512;

/// A page that was never written. All its bytes are zero.
pub(super) static ZEROES: FilePage = FilePage { bytes: [0; PAGE_BYTES as usize], flipped: BTreeSet::new() };

/// The bytes of a page, and the bits that have flipped since they were written.
#[derive(Clone)]
pub(super) struct FilePage {
    bytes: [u8; PAGE_BYTES as usize],
    /// Flipped bits, each as the position of its byte in the page and its position in the byte.
    flipped: BTreeSet<(usize, u8)>,
}

impl FilePage {
    pub fn bytes(&self) -> &[u8; PAGE_BYTES as usize] {
        &self.bytes
    }

    /// Writes `bytes` at offset `at` of the page. Flipped bits in this range are correct again.
    pub fn write(&mut self, at: usize, bytes: &[u8]) {
        self.bytes[at..at + bytes.len()].copy_from_slice(bytes);
        self.flipped.retain(|(byte, _)| !(at..at + bytes.len()).contains(byte));
    }

    /// Sets all bytes from offset `at` to the end of the page to zero.
    pub fn clear_from(&mut self, at: usize) {
        self.write(at, &ZEROES.bytes[at..]);
    }

    /// Returns the flipped bits, each as the position of its byte in the page and its position in the byte.
    pub fn flipped_bits(&self) -> impl Iterator<Item = (usize, u8)> {
        self.flipped.iter().copied()
    }

    /// Flips one bit of the page. Flipping the same bit again restores it.
    pub fn flip(&mut self, byte: usize, bit: u8) {
        self.bytes[byte] ^= 1 << bit;
        if !self.flipped.remove(&(byte, bit)) {
            self.flipped.insert((byte, bit));
        }
    }

    /// Returns the page as it was written, without flipped bits.
    pub fn as_written(&self) -> Cow<'_, [u8]> {
        let mut bytes = Cow::Borrowed(&self.bytes[..]);
        for (byte, bit) in self.flipped_bits() {
            bytes.to_mut()[byte] ^= 1 << bit;
        }
        bytes
    }

    /// Returns the result of an interrupted write of `new` to this page: each sector has either the old or the new
    /// content.
    pub fn torn(&self, new: &FilePage, random: &mut Random) -> FilePage {
        let mut mixed = self.clone();
        for start in (0..self.bytes.len()).step_by(SECTOR_BYTES) {
            if random.chance(500_000) {
                let sector = start..start + SECTOR_BYTES;
                mixed.write(start, &new.bytes[sector.clone()]);
                mixed.flipped.extend(new.flipped_bits().filter(|(byte, _)| sector.contains(byte)));
            }
        }
        mixed
    }
}
