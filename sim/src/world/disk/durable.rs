//! A read-only view of a disk's durable data, which would survive any power cut.
//!
//! The view does not copy the disk, because the inspector reads often and a copy would take as much
//! memory as the disk holds. Flipped bits are not shown.

use super::SimDisk;
use super::file_content::FileContent;
use super::page::PAGE_BYTES;
use dfs_engine::disk::{Disk, DiskFile, DiskLock, DiskSpace, IfMissing};
use parking_lot::Mutex;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// A read-only view of a disk's durable data. The disk need not be mounted.
#[derive(Clone, Debug)]
pub struct DurableDisk(SimDisk);

/// A read-only view of a file's durable content, including data that is synced later.
#[derive(Clone)]
pub struct DurableFile(Arc<Mutex<FileContent>>);

/// A position in a file's journal of durable changes, for [`DurableFile::changes_since`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalPosition(usize);

impl SimDisk {
    /// Returns a read-only view of this disk's durable data.
    pub fn durable(&self) -> DurableDisk {
        DurableDisk(self.clone())
    }
}

impl DurableDisk {
    /// Opens a file. Fails unless its name is durable.
    pub fn file(&self, path: &str) -> io::Result<DurableFile> {
        self.0.state().names.durable_file(path).map(DurableFile)
    }
}

impl DurableFile {
    /// True if both are the same file, not just files with the same name.
    pub fn is_same_file(&self, other: &DurableFile) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Returns the byte ranges that may have changed since `position`, and the current position.
    pub fn changes_since(&self, position: JournalPosition) -> (Vec<Range<u64>>, JournalPosition) {
        let content = self.0.lock();
        let mut page_numbers = content.journal.get(position.0..).unwrap_or_default().to_vec();
        page_numbers.sort_unstable();
        page_numbers.dedup();

        let byte_range = |number: u64| number * PAGE_BYTES..(number + 1) * PAGE_BYTES;
        (page_numbers.into_iter().map(byte_range).collect(), JournalPosition(content.journal.len()))
    }

    /// Returns the end offset of the last page with durable data. All later bytes are zero.
    pub fn written_end(&self) -> u64 {
        self.0.lock().durable_end()
    }
}

impl DiskFile for DurableFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(self.0.lock().read_durable(offset, buffer))
    }

    fn write_at(&self, _: u64, _: &[io::IoSlice<'_>]) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn deallocate(&self, _: u64, _: u64) -> io::Result<bool> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    /// Returns the file's length without the preallocated space at its end, which can be large.
    fn length(&self) -> io::Result<u64> {
        Ok(self.written_end())
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

impl Disk for DurableDisk {
    fn open_with(&self, path: &str, _: IfMissing) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(self.file(path)?))
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn create_directory(&self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.0.state().names.durable_list(path)
    }

    fn sync_directory(&self, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn space(&self) -> io::Result<DiskSpace> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn lock(&self) -> io::Result<DiskLock> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{content, disk, write};
    use super::super::{Crash, Disk};
    use super::*;
    use crate::world::random::Seed;

    fn durable(disk: &SimDisk, path: &str) -> Vec<u8> {
        let view: Arc<dyn Disk> = Arc::new(disk.durable());
        content(&view, path).unwrap()
    }

    #[test]
    fn unsynced_data_is_not_shown() {
        let (disk, mount) = disk();
        mount.create_directory("a").unwrap();
        let file = mount.open_or_create("a/file").unwrap();
        write(&file, 0, &[1; 10]);
        file.sync_data().unwrap();
        mount.sync_directory("a").unwrap();
        // The file and `a` are synced, but the root's entry for `a` is not.
        assert!(disk.durable().file("a/file").is_err(), "its directory may go");
        assert!(disk.durable().list("a").is_err());

        mount.sync_directory("").unwrap();
        write(&file, 5, &[2; 10]);
        assert_eq!(durable(&disk, "a/file"), [1; 10]);
        assert_eq!(disk.durable().list("a").unwrap(), ["file"]);

        mount.open_or_create("a/other").unwrap();
        assert_eq!(disk.durable().list("a").unwrap(), ["file"]);

        file.sync_data().unwrap();
        assert_eq!(durable(&disk, "a/file")[4..], [1, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2]);
    }

    #[test]
    fn the_view_shows_what_a_durable_copy_has() {
        for seed in 0..50 {
            let (disk, mount) = disk();
            let mut random = Seed::new(seed).random();
            let file = mount.open_or_create("file").unwrap();
            mount.sync_directory("").unwrap();

            for byte in 1..20 {
                write(&file, random.within(0..=20_000), &[byte; 3000]);
                match random.within(0..=4) {
                    0 => file.sync_data().unwrap(),
                    1 => file.set_length(random.within(0..=20_000)).unwrap(),
                    _ => {}
                }

                let copy = content(&disk.durable_copy().mount(), "file").unwrap();
                let mut view = durable(&disk, "file");
                // The view omits the unwritten pages at the end of the file.
                view.resize(copy.len(), 0);
                assert!(view == copy);
            }

            let before = durable(&disk, "file");
            if disk.flip_bit("file", 0, 1).is_ok() {
                assert!(durable(&disk, "file") == before, "flipped bits are not shown");
            }
        }
    }

    /// `changes_since` reports each range that a sync or a power cut made durable, and only once.
    #[test]
    fn every_change_is_reported_once() {
        for crash in [None, Some(Crash::Power)] {
            for seed in 0..50 {
                let (disk, mount) = disk();
                let file = mount.open_or_create("file").unwrap();
                write(&file, 0, &[1; 50_000]);
                file.sync_data().unwrap();
                mount.sync_directory("").unwrap();

                let view = disk.durable().file("file").unwrap();
                let (_, position) = view.changes_since(JournalPosition::default());
                let before = durable(&disk, "file");
                assert_eq!(view.changes_since(position).0, []);

                write(&file, 5000, &[2; 10_000]);
                assert_eq!(view.changes_since(position).0, [], "it is not durable yet");

                match crash {
                    None => file.sync_data().unwrap(),
                    Some(crash) => disk.crash(crash, &mut Seed::new(seed).random()),
                }

                // Every changed byte must be in a reported range.
                let after = durable(&disk, "file");
                let (changes, position) = view.changes_since(position);
                let differs = |offset: &usize| before[*offset] != after[*offset];
                let is_reported =
                    |offset: usize| changes.iter().any(|bytes| bytes.contains(&(offset as u64)));
                assert!((0..before.len()).filter(differs).all(is_reported));
                assert!(view.is_same_file(&disk.durable().file("file").unwrap()));
                assert_eq!(view.changes_since(position).0, []);
            }
        }

        // A restore replaces the file, so an old view no longer follows it.
        let (disk, mount) = disk();
        mount.open_or_create("file").unwrap();
        mount.sync_directory("").unwrap();
        let view = disk.durable().file("file").unwrap();

        disk.restore(&disk.durable_copy());
        assert!(
            !view.is_same_file(&disk.durable().file("file").unwrap()),
            "another file is in its place"
        );
    }

    #[test]
    fn allocated_space_does_not_count_as_written() {
        let (disk, mount) = disk();
        let file = mount.open_or_create("file").unwrap();
        file.allocate(0, 512 * 1024).unwrap();
        write(&file, 5000, &[1]);
        file.sync_data().unwrap();
        mount.sync_directory("").unwrap();

        // The written byte is in the second page, which ends at 8192.
        assert_eq!(disk.durable().file("file").unwrap().written_end(), 8192);
    }
}
