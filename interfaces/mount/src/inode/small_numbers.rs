//! Maps inode numbers to 32 bits, for programs without large-file support.
//!
//! Numbers below 2³¹ stay as they are. Larger ones occur in snapshots, and after a recovery of the
//! metadata. They come in runs, so the mount maps whole blocks of them to the numbers from 2³¹ up,
//! in the order of their first use. No two inodes share a number.

use std::collections::BTreeMap;

/// The first number that is mapped, and the first result of the mapping.
const FIRST_MAPPED: u64 = 1 << 31;
/// The count of consecutive numbers that are mapped together.
const BLOCK_LENGTH: u64 = 1 << 12;
/// The count of blocks that fit below 2³². Their table takes about 20 MiB.
const BLOCKS_MAX: u64 = FIRST_MAPPED / BLOCK_LENGTH;
/// Marks a number that stays large because the table is full. No inode id has this bit.
const UNMAPPED_BIT: u64 = 1 << 62;

/// A reversible mapping of inode numbers, which lasts as long as the mount.
#[derive(Default)]
pub struct SmallNumbers {
    /// The mapped blocks of large numbers, in the order of their first use.
    blocks: Vec<u64>,
    /// The index of each block in `blocks`.
    indexes: BTreeMap<u64, u64>,
}

impl SmallNumbers {
    /// Returns the number to show to the kernel. It exceeds 32 bits only if the table is full.
    pub fn shorten(&mut self, number: u64) -> u64 {
        if number < FIRST_MAPPED {
            return number;
        }

        let block = number / BLOCK_LENGTH;
        let next_index = self.blocks.len() as u64;
        if next_index < BLOCKS_MAX && *self.indexes.entry(block).or_insert(next_index) == next_index
        {
            self.blocks.push(block);
        }

        match self.indexes.get(&block) {
            Some(index) => FIRST_MAPPED + index * BLOCK_LENGTH + number % BLOCK_LENGTH,
            None => number | UNMAPPED_BIT,
        }
    }

    /// Reverses [`SmallNumbers::shorten`]. Returns `None` for a number that it has not assigned.
    pub fn expand(&self, number: u64) -> Option<u64> {
        if number < FIRST_MAPPED || number & UNMAPPED_BIT != 0 {
            return Some(number & !UNMAPPED_BIT);
        }

        let index = usize::try_from((number - FIRST_MAPPED) / BLOCK_LENGTH).ok()?;
        Some(self.blocks.get(index)? * BLOCK_LENGTH + number % BLOCK_LENGTH)
    }

    /// Returns the first generation of the inode with this full number: a 32-bit hash of it.
    ///
    /// The next mount can give a small number to another inode. An NFS handle contains the
    /// generation, so it then becomes stale instead of naming that inode.
    pub fn generation(number: u64) -> u64 {
        // The multiplier of Fibonacci hashing: 2⁶⁴ divided by the golden ratio.
        const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
        if number < FIRST_MAPPED { 0 } else { number.wrapping_mul(MULTIPLIER) >> 32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_gets_a_small_one_that_leads_back_to_it() {
        let mut table = SmallNumbers::default();
        assert_eq!(table.shorten(7), 7);
        assert_eq!(table.expand(FIRST_MAPPED), None);

        let numbers = [7, (1 << 60) + 7, (1 << 60) + 8, FIRST_MAPPED + 7, (1 << 32) + 7];
        let small_numbers = numbers.map(|number| u32::try_from(table.shorten(number)).unwrap());
        assert_eq!(small_numbers.map(|number| table.expand(number.into())), numbers.map(Some));
    }

    #[test]
    fn a_full_table_reuses_no_number() {
        let mut table =
            SmallNumbers { blocks: vec![0; BLOCKS_MAX as usize], ..SmallNumbers::default() };
        let number = table.shorten(FIRST_MAPPED);
        assert_eq!(table.expand(number), Some(FIRST_MAPPED));
    }
}
