//! Injected defects: pages that the disk cannot read any more.
//!
//! A defective sector affects a whole page, because operating systems read pages. The page stays
//! unreadable, even after a crash, until it is written again or its space is freed.

use super::SimDisk;
use super::file_content::FileContent;
use super::page::PAGE_BYTES;
use crate::world::random::Random;
use std::io;

/// How many pages at the end of the data [`SimDisk::break_random_page`] chooses from.
const LAST_PAGES: usize = 64;

impl SimDisk {
    /// Makes the page at `offset` of a file unreadable.
    pub fn break_page(&self, path: &str, offset: u64) -> io::Result<()> {
        let content = self.state().names.file(path)?;
        content.lock().unreadable.insert(offset / PAGE_BYTES);
        Ok(())
    }

    /// Makes a random synced page unreadable, near the end of the files under `prefix`.
    ///
    /// Returns the file's path and the page's offset. Does nothing if these files already have an
    /// unreadable page, or have no synced data.
    pub fn break_random_page(&self, prefix: &str, random: &mut Random) -> Option<(String, u64)> {
        let state = self.state();
        let mut pages = Vec::new();
        for (path, content) in state.names.files().filter(|(path, _)| path.starts_with(prefix)) {
            let content = content.lock();
            if !content.unreadable.is_empty() {
                return None;
            }
            let data_pages =
                content.settled_pages().into_iter().filter(|number| !content.is_zero(*number));
            pages.extend(data_pages.map(|number| (path, number)));
        }

        let last_pages = &pages[pages.len().saturating_sub(LAST_PAGES)..];
        let &(path, number) = random.pick(last_pages)?;
        state.names.file(path).ok()?.lock().unreadable.insert(number);
        Some((path.to_owned(), number * PAGE_BYTES))
    }
}

impl FileContent {
    /// Fails if the disk cannot read a page in this range of the file.
    pub fn check_readable(&self, offset: u64, length: u64) -> io::Result<()> {
        let end = offset.saturating_add(length).min(self.length());
        let pages = offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES);
        if !pages.is_empty() && self.unreadable.range(pages).next().is_some() {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::Crash;
    use super::super::tests::{disk, write};
    use super::*;
    use crate::world::random::Seed;

    fn can_read(disk: &SimDisk, offset: u64, length: usize) -> bool {
        disk.mount().open("file").unwrap().read_at(offset, &mut vec![0; length]).is_ok()
    }

    /// Creates a synced file with four pages, of which the third is zero.
    fn prepared_disk() -> SimDisk {
        let (disk, mount) = disk();
        let file = mount.open_or_create("file").unwrap();
        write(&file, 0, &[1; 8192]);
        write(&file, 12_288, &[1; 4096]);
        file.sync_data().unwrap();
        mount.sync_directory("").unwrap();
        disk
    }

    #[test]
    fn reads_of_an_unreadable_page_fail_until_it_is_written() {
        // Break the second of the file's four pages: bytes 4096 to 8191.
        let disk = prepared_disk();
        disk.break_page("file", 5000).unwrap();

        // `can_read` takes an offset and a length. The defect survives crashes and copies.
        for crash in [Crash::Process, Crash::Power] {
            assert!(can_read(&disk, 0, 4096) && can_read(&disk, 8192, 9000));
            assert!(!can_read(&disk, 0, 4097) && !can_read(&disk, 8191, 1));
            disk.crash(crash, &mut Seed::new(1).random());
        }
        assert!(!can_read(&disk.durable_copy(), 4096, 1) && !can_read(&disk.live_copy(), 4096, 1));

        // Overwriting the page repairs it, and so does punching it out.
        let file = disk.mount().open("file").unwrap();
        write(&file, 4096, &[2; 4096]);
        assert!(can_read(&disk, 0, 16_384));

        disk.break_page("file", 4096).unwrap();
        file.deallocate(4096, 4096).unwrap();
        assert!(can_read(&disk, 0, 16_384));
    }

    #[test]
    fn one_random_page_with_data_becomes_unreadable() {
        for seed in 0..20 {
            // The disk has one synced file, whose page at offset 8192 contains only zeroes.
            let disk = prepared_disk();
            let random = &mut Seed::new(seed).random();
            let (path, offset) = disk.break_random_page("fi", random).unwrap();
            assert!(path == "file" && offset != 8192 && !can_read(&disk, offset, 1));
            // A disk that already has an unreadable page gets no second one.
            assert_eq!(disk.break_random_page("", random), None);
        }

        assert_eq!(prepared_disk().break_random_page("other", &mut Seed::new(1).random()), None);
    }
}
