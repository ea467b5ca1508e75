//! Injected bit flips: stored bits that change without a write.
//!
//! Every read sees a flipped bit, even after a crash, until the byte is written again and synced.

use super::SimDisk;
use super::file_content::FileContent;
use super::page::{PAGE_BYTES, ZEROES};
use crate::world::random::Random;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FlippedBit {
    pub path: String,
    /// Offset of the affected byte in the file.
    pub offset: u64,
    /// Position of the flipped bit in its byte. 0 is the lowest bit.
    pub bit: u8,
}

impl SimDisk {
    /// Flips one bit of a file. Flipping the same bit again restores it.
    ///
    /// Fails if the file has no byte at `offset`.
    pub fn flip_bit(&self, path: &str, offset: u64, bit: u8) -> io::Result<()> {
        let content = self.state().names.file(path)?;
        content.lock().flip_bit(offset, bit % 8)
    }

    /// Flips up to `count` random bits in the files whose paths start with `prefix`, and returns
    /// them.
    ///
    /// Only affects pages that are synced and have not changed since then. Pages of zeroes are left
    /// out, because they hold no data.
    pub fn flip_random_bits(
        &self,
        prefix: &str,
        random: &mut Random,
        count: u32,
    ) -> Vec<FlippedBit> {
        let state = self.state();
        let files: Vec<_> =
            state.names.files().filter(|(path, _)| path.starts_with(prefix)).collect();

        // Collect the candidates, as pairs of file index and page number.
        let mut pages: Vec<(usize, u64)> = Vec::new();
        for (file_index, (_, file)) in files.iter().enumerate() {
            pages
                .extend(file.lock().settled_pages().into_iter().map(|number| (file_index, number)));
        }

        let mut flips = Vec::new();
        while flips.len() < count as usize && !pages.is_empty() {
            let candidate = random.index(pages.len());
            let (file_index, number) = pages[candidate];
            let (path, file) = files[file_index];
            let mut file = file.lock();
            if file.is_zero(number) {
                pages.swap_remove(candidate);
                continue;
            }

            let page_length = (file.settled_length() - number * PAGE_BYTES).min(PAGE_BYTES);
            let offset = number * PAGE_BYTES + random.within(0..=page_length - 1);
            let bit = random.within(0..=7) as u8;
            if file.flipped_bits().contains(&(offset, bit)) {
                // Do not flip the bit again, which would restore it. Drop the page, so that the
                // loop ends even if all bits are flipped.
                pages.swap_remove(candidate);
            } else if file.flip_bit(offset, bit).is_ok() {
                flips.push(FlippedBit { path: path.to_owned(), offset, bit });
            }
        }
        flips
    }
}

impl FileContent {
    /// Flips a bit in both the written and the synced content.
    fn flip_bit(&mut self, offset: u64, bit: u8) -> io::Result<()> {
        if offset >= self.length() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        let number = offset / PAGE_BYTES;
        let page_offset = (offset % PAGE_BYTES) as usize;
        let was_settled = self.is_settled(number);
        self.written.get_or_insert(number).flip(page_offset, bit);

        // An unchanged page must remain shared between the written and the synced content, because
        // `is_settled` compares pointers.
        match self.written.get(number) {
            Some(page) if was_settled => self.synced.insert(number, page.clone()),
            _ => self.synced.get_or_insert(number).flip(page_offset, bit),
        }
        Ok(())
    }

    /// Returns the written and synced content's flipped bits, as file offset and bit position.
    fn flipped_bits(&self) -> BTreeSet<(u64, u8)> {
        let mut bits = BTreeSet::new();
        for (number, page) in self.written.iter().chain(self.synced.iter()) {
            for (byte, bit) in page.flipped_bits() {
                bits.insert((number * PAGE_BYTES + byte as u64, bit));
            }
        }
        bits
    }

    /// Returns the pages that are synced, have not changed since then, and survive a power cut.
    pub(super) fn settled_pages(&self) -> Vec<u64> {
        let end = self.settled_length().div_ceil(PAGE_BYTES);
        self.written
            .range(0..end)
            .map(|(number, _)| number)
            .filter(|number| self.is_settled(*number))
            .collect()
    }

    /// Returns true if a page has not changed since its last sync.
    fn is_settled(&self, number: u64) -> bool {
        match (self.written.get(number), self.synced.get(number)) {
            (Some(written), Some(synced)) => Arc::ptr_eq(written, synced),
            (written, synced) => written.is_none() && synced.is_none(),
        }
    }

    pub(super) fn is_zero(&self, number: u64) -> bool {
        self.written.get(number).is_none_or(|page| page.bytes() == ZEROES.bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{content, disk, write};
    use super::super::{Crash, Disk};
    use super::*;
    use crate::world::random::Seed;

    /// Returns all flipped bits that a read can return now or after a power cut, sorted by
    /// position.
    fn flipped(disk: &SimDisk) -> Vec<FlippedBit> {
        let state = disk.state();
        let mut flips = Vec::new();
        for (path, file) in state.names.files() {
            let bits = file.lock().flipped_bits().into_iter();
            flips.extend(bits.map(|(offset, bit)| FlippedBit {
                path: path.to_owned(),
                offset,
                bit,
            }));
        }
        flips
    }

    /// Creates four files, each with a page of ones, a page of zeroes and a partial page of ones.
    ///
    /// `segments/1` and `other/1` are synced, `segments/2` is not, and `segments/3` has changed
    /// since its last sync.
    fn prepared_disk() -> (SimDisk, Arc<dyn Disk>) {
        let (disk, mount) = disk();
        for directory in ["segments", "other"] {
            mount.create_directory(directory).unwrap();
        }

        for path in ["segments/1", "other/1", "segments/2", "segments/3"] {
            let file = mount.open_or_create(path).unwrap();
            write(&file, 0, &[0xff; 4096]);
            write(&file, 4096, &[0; 4096]);
            write(&file, 8192, &[0xff; 10]);
            if path != "segments/2" {
                file.sync_data().unwrap();
            }
            if path == "segments/3" {
                write(&file, 0, &[0xaa; 8202]);
            }
        }

        for directory in ["", "segments", "other"] {
            mount.sync_directory(directory).unwrap();
        }
        (disk, mount)
    }

    #[test]
    fn random_flips_hit_synced_data_under_the_prefix() {
        // Under `segments/`, only file 1 is synced and unchanged. Its bytes 4096 to 8191 are zero.
        let (disk, mount) = prepared_disk();
        let before = content(&mount, "segments/1").unwrap();
        let mut flips = disk.flip_random_bits("segments/", &mut Seed::new(1).random(), 50);
        assert_eq!(flips.len(), 50);

        let mut expected = before.clone();
        for FlippedBit { path, offset, bit } in &flips {
            assert_eq!(path, "segments/1");
            expected[*offset as usize] ^= 1 << bit;
        }
        assert_eq!(content(&mount, "segments/1").unwrap(), expected);
        assert!(
            flips.iter().all(|flip| flip.offset < 4096 || flip.offset >= 8192),
            "zeroes are spared"
        );
        assert!(flips.iter().any(|flip| flip.offset >= 8192));

        flips.sort();
        assert_eq!(flipped(&disk), flips);

        disk.crash(Crash::Power, &mut Seed::new(1).random());
        assert_eq!(
            (content(&disk.mount(), "segments/1").unwrap(), flipped(&disk)),
            (expected, flips)
        );

        assert!(disk.flip_random_bits("nowhere", &mut Seed::new(1).random(), 1).is_empty());
        let flips_for_seed =
            |seed| prepared_disk().0.flip_random_bits("", &mut Seed::new(seed).random(), 20);
        assert_eq!(flips_for_seed(7), flips_for_seed(7));
    }

    #[test]
    fn a_flipped_bit_is_gone_once_its_byte_is_written_and_synced_or_its_file_removed() {
        let (disk, mount) = prepared_disk();
        let file = mount.open("segments/1").unwrap();
        // Flip bits in two synced files: at offsets 5 and 8193 of one, and offset 7 of the other.
        for offset in [5, 8193] {
            disk.flip_bit("segments/1", offset, 3).unwrap();
        }
        disk.flip_bit("other/1", 7, 0).unwrap();

        write(&file, 5, &[0xff]);
        assert_eq!(flipped(&disk).len(), 3, "a power cut may still bring it back");

        file.sync_data().unwrap();
        let offsets =
            |disk: &SimDisk| flipped(disk).iter().map(|flip| flip.offset).collect::<Vec<_>>();
        assert_eq!(offsets(&disk), [7, 8193]);

        // Truncate the file just before its second flipped byte.
        file.set_length(8193).unwrap();
        file.sync_data().unwrap();
        assert_eq!(offsets(&disk), [7]);

        mount.rename("other/1", "other/2").unwrap();
        assert_eq!(flipped(&disk)[0].path, "other/2");
        mount.remove("other/2").unwrap();
        assert!(flipped(&disk).is_empty());

        disk.flip_bit("segments/1", 0, 0).unwrap();
        disk.flip_bit("segments/1", 0, 0).unwrap();
        assert!(flipped(&disk).is_empty(), "flipped twice");
    }

    #[test]
    fn a_flipped_bit_that_was_overwritten_may_return_with_a_power_cut() {
        let outcomes: BTreeSet<_> = (0..100)
            .map(|seed| {
                // The file starts with synced 0xff bytes. Overwrite the flipped one without a sync.
                let (disk, mount) = prepared_disk();
                disk.flip_bit("segments/1", 5, 3).unwrap();
                write(&mount.open("segments/1").unwrap(), 0, &[0xff; 10]);

                disk.crash(Crash::Power, &mut Seed::new(seed).random());
                let bytes = content(&disk.mount(), "segments/1").unwrap();
                assert_eq!(bytes[5] == 0xff, flipped(&disk).is_empty());
                bytes[5]
            })
            .collect();

        // Both cases must occur: the overwrite survives, or the flipped bit returns.
        assert_eq!(outcomes.len(), 2);
    }

    #[test]
    fn a_flipped_bit_of_an_unsynced_page_survives_a_torn_write() {
        for seed in 0..100 {
            // This file has synced 0xff bytes, overwritten by unsynced 0xaa bytes.
            let (disk, _mount) = prepared_disk();
            disk.flip_bit("segments/3", 5, 3).unwrap();
            disk.crash(Crash::Power, &mut Seed::new(seed).random());
            let byte = content(&disk.mount(), "segments/3").unwrap()[5];
            // Whichever version of byte 5 survives, its bit 3 (value 8) is flipped.
            assert!([0xff ^ 8, 0xaa ^ 8].contains(&byte) && flipped(&disk).len() == 1, "{byte:#x}");
        }
    }

    #[test]
    fn flipping_ends_when_every_bit_is_flipped() {
        let (disk, mount) = disk();
        let file = mount.open_or_create("file").unwrap();
        write(&file, 0, &[1]);
        file.sync_data().unwrap();

        // Ask for 100 flips in a file that has only eight bits.
        let flips = disk.flip_random_bits("", &mut Seed::new(1).random(), 100);
        assert!(!flips.is_empty() && flips.len() <= 8);
    }
}
