//! A data directory that counts and times its operations, and remembers its files.

use super::directory::LOCK_PATH;
use super::known_files::{KnownFile, KnownFiles, LostFile};
use super::{Disk, DiskFile, DiskLock, DiskSpace, IfMissing};
use crate::histogram::Histogram;
use dfs_core::placement::class::DiskClass;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The IO statistics of a data directory.
///
/// Key-value stores are not included, because they have their own histogram.
#[derive(Debug, Default)]
pub struct DiskMeter {
    /// Total bytes read from files.
    pub read_bytes: AtomicU64,
    /// Total bytes written to files.
    pub written_bytes: AtomicU64,
    /// Durations of reads from files.
    pub reads: Histogram,
    /// Durations of writes to files.
    pub writes: Histogram,
    /// Durations of fsyncs of files and directories.
    pub syncs: Histogram,
}

/// A data directory that counts and times its operations.
pub struct MeteredDisk {
    disk: Arc<dyn Disk>,
    files: KnownFiles,
    /// The counts and durations of all operations since [`MeteredDisk::new`].
    pub meter: Arc<DiskMeter>,
}

impl MeteredDisk {
    /// Creates a data directory that passes all operations to `disk` and measures them.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> MeteredDisk {
        MeteredDisk { disk, files: KnownFiles::default(), meter: Arc::default() }
    }

    /// Looks for a file that another program has deleted, replaced or truncated. Blocks the thread.
    ///
    /// `round` counts the calls. On a large disk, the closed files take turns.
    #[must_use]
    pub fn find_lost_file(&self, round: usize) -> Option<LostFile> {
        self.files.find_lost(&*self.disk, round)
    }
}

impl Disk for MeteredDisk {
    fn open_with(&self, path: &str, if_missing: IfMissing) -> io::Result<Arc<dyn DiskFile>> {
        let (file, known) = self.files.open(&*self.disk, path, if_missing)?;
        Ok(Arc::new(MeteredFile { file, known, meter: self.meter.clone() }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.files.change(&*self.disk, from, Some(to))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.files.change(&*self.disk, path, None)
    }

    fn create_directory(&self, path: &str) -> io::Result<()> {
        self.disk.create_directory(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn sync_directory(&self, path: &str) -> io::Result<()> {
        self.meter.syncs.time(|| self.disk.sync_directory(path))
    }

    fn space(&self) -> io::Result<DiskSpace> {
        self.disk.space()
    }

    fn file_system(&self) -> Option<u64> {
        self.disk.file_system()
    }

    fn class(&self) -> DiskClass {
        self.disk.class()
    }

    fn is_copy_on_write(&self) -> bool {
        self.disk.is_copy_on_write()
    }

    fn lock(&self) -> io::Result<DiskLock> {
        // Keep the lock's file open, so that even an idle node notices a replaced directory.
        let lock = self.disk.lock()?;
        Ok(DiskLock::new((lock, self.open(LOCK_PATH).ok())))
    }
}

struct MeteredFile {
    file: Arc<dyn DiskFile>,
    known: KnownFile,
    meter: Arc<DiskMeter>,
}

impl MeteredFile {
    /// Records that the file has at least `length` bytes.
    fn expect_length(&self, length: u64) {
        let mut expected = self.known.lock();
        expected.length = expected.length.max(length);
    }
}

// The lint ensures that methods with a default are forwarded to the wrapped file too.
#[deny(clippy::missing_trait_methods)]
impl DiskFile for MeteredFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.meter.reads.time(|| self.file.read_at(offset, buffer))?;
        self.meter.read_bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }

    fn read_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.meter.reads.time(|| self.file.read_once(offset, buffer))?;
        self.meter.read_bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }

    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let is_read = self.file.read_cached(offset, buffer);
        self.meter
            .read_bytes
            .fetch_add(if is_read { buffer.len() as u64 } else { 0 }, Ordering::Relaxed);
        is_read
    }

    fn write_at(&self, offset: u64, pieces: &[io::IoSlice<'_>]) -> io::Result<()> {
        self.meter.writes.time(|| self.file.write_at(offset, pieces))?;
        let bytes: usize = pieces.iter().map(|piece| piece.len()).sum();
        self.meter.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);

        // An empty write does not extend the file.
        if bytes > 0 {
            self.expect_length(offset + bytes as u64);
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.meter.syncs.time(|| self.file.sync_data())
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.file.allocate(offset, length).inspect(|()| self.expect_length(offset + length))
    }

    fn deallocate(&self, offset: u64, length: u64) -> io::Result<bool> {
        self.file.deallocate(offset, length)
    }

    fn drop_cached(&self, offset: u64, length: u64) {
        self.file.drop_cached(offset, length);
    }

    fn id(&self) -> io::Result<u128> {
        self.file.id()
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        let mut expected = self.known.lock();
        expected.length = expected.length.min(length);
        self.file.set_length(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::directory::DirectoryDisk;

    #[test]
    fn reads_writes_and_syncs_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        let disk = MeteredDisk::new(Arc::new(DirectoryDisk::open(directory.path()).unwrap()));
        let file = disk.open_or_create("file").unwrap();

        file.write_at(0, &[io::IoSlice::new(b"abc"), io::IoSlice::new(b"de")]).unwrap();
        file.sync_data().unwrap();
        disk.sync_directory("").unwrap();
        assert_eq!(file.read_at(1, &mut [0; 64]).unwrap(), 4, "up to the end of the file");

        let meter = &disk.meter;
        let bytes =
            (meter.written_bytes.load(Ordering::Relaxed), meter.read_bytes.load(Ordering::Relaxed));
        assert_eq!(bytes, (5, 4));
        let counts = [&meter.writes, &meter.reads, &meter.syncs]
            .map(|histogram| histogram.distribution().count());
        assert_eq!(counts, [1, 1, 2]);
    }
}
