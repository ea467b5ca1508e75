//! One page of a simulated file.

use crate::world::random::Random;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Size of a page in bytes. A disk allocates space in whole pages.
pub(super) const PAGE_BYTES: u64 = 4096;

/// Size of a sector in bytes. A power cut never leaves a sector half written.
const SECTOR_BYTES: usize = 512;

/// A page that was never written. All its bytes are zero.
pub(super) static ZEROES: FilePage =
    FilePage { bytes: [0; PAGE_BYTES as usize], flipped: BTreeSet::new() };

/// The bytes of a page, and the bits that have flipped since they were written.
#[derive(Clone)]
pub(super) struct FilePage {
    bytes: [u8; PAGE_BYTES as usize],
    /// The flipped bits, as pairs of byte offset and bit position.
    flipped: BTreeSet<(usize, u8)>,
}

impl FilePage {
    pub fn bytes(&self) -> &[u8; PAGE_BYTES as usize] {
        &self.bytes
    }

    /// Writes `bytes` at `offset` in the page. This repairs any flipped bits in that range.
    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        self.bytes[offset..offset + bytes.len()].copy_from_slice(bytes);
        self.flipped.retain(|(byte, _)| !(offset..offset + bytes.len()).contains(byte));
    }

    /// Zeroes the page from `offset` to its end.
    pub fn clear_from(&mut self, offset: usize) {
        self.write(offset, &ZEROES.bytes[offset..]);
    }

    /// Returns the flipped bits, as pairs of byte offset and bit position.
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

    /// Returns this page after a torn write of `new`: each sector is either old or new.
    pub fn torn(&self, new: &FilePage, random: &mut Random) -> FilePage {
        let mut page = self.clone();
        for start in (0..self.bytes.len()).step_by(SECTOR_BYTES) {
            if random.chance(500_000) {
                let sector = start..start + SECTOR_BYTES;
                page.write(start, &new.bytes[sector.clone()]);
                page.flipped.extend(new.flipped_bits().filter(|(byte, _)| sector.contains(byte)));
            }
        }
        page
    }
}
