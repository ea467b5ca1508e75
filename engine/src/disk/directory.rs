//! The production [`Disk`]: a directory of the operating system.
//!
//! Only the owner of the directory can access its files. Paths that would leave the directory are
//! refused. The lock is an advisory lock on the file `LOCK`. The kernel releases the lock when the
//! process exits.
//!
//! Large writes of whole pages from a [`DiskBuffer`](super::buffer::DiskBuffer) bypass the page
//! cache (direct IO) where the file system supports it, which takes much less CPU time. Large reads
//! of bytes that are needed only once also use direct IO. Copy-on-write file systems get none.

use super::buffer::{DIRECT_ALIGNMENT, DIRECT_BYTES_MIN};
use super::{Disk, DiskFile, DiskLock, DiskSpace, IfMissing, is_unreadable, read_full};
use dfs_core::placement::class::DiskClass;
use dfs_core::types::checksum::Digest;
use rustix::fs::{Advice, FallocateFlags, FlockOperation, Mode, OFlags, StatVfs};
use rustix::io::{Errno, ReadWriteFlags};
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

pub(super) const LOCK_PATH: &str = "LOCK";
/// A file system with fewer free inodes counts as full, because it could refuse the next file.
const FREE_INODES_MIN: u64 = 32;
/// Maximum number of buffers that one write system call accepts (IOV_MAX of Linux).
const PIECES_MAX: usize = 1024;
/// The types that statfs(2) reports for Btrfs and ZFS.
const COPY_ON_WRITE_TYPES: [u32; 2] = [0x9123_683E, 0x2FC1_2FC1];

/// A data directory in the file system of the operating system.
#[derive(Debug)]
pub struct DirectoryDisk {
    root: PathBuf,
    /// An open handle to `root`, through which new files are created.
    ///
    /// After an unmount, the path would lead to the system disk instead.
    root_handle: File,
    file_system: Option<u64>,
    is_copy_on_write: bool,
}

impl DirectoryDisk {
    /// Opens a data directory. Creates the directory and its parents if they do not exist.
    ///
    /// # Errors
    /// The errors of the operating system.
    pub fn open(path: &Path) -> io::Result<DirectoryDisk> {
        make_directory(path)?;
        // The field's width depends on the platform, but all types have 32 bits.
        let file_system_type = rustix::fs::statfs(path)?.f_type as u32;

        Ok(DirectoryDisk {
            root: path.to_owned(),
            root_handle: File::open(path)?,
            file_system: file_system(path),
            is_copy_on_write: COPY_ON_WRITE_TYPES.contains(&file_system_type),
        })
    }

    /// Returns the full path of a file. Fails if `path` could leave the data directory.
    fn path(&self, path: &str) -> io::Result<PathBuf> {
        let stays_inside =
            path.split('/').all(|part| !matches!(part, "" | "." | "..") && !part.contains('\0'));
        if !stays_inside {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "a path must stay inside the data directory",
            ));
        }
        Ok(self.root.join(path))
    }

    /// Opens or creates a file. The caller must have checked that `path` stays in the data
    /// directory.
    fn create(&self, path: &str) -> io::Result<File> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC;
        Ok(rustix::fs::openat(&self.root_handle, path, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    /// Returns the full path of a subdirectory, or of the data directory itself if `path` is empty.
    fn directory(&self, path: &str) -> io::Result<PathBuf> {
        if path.is_empty() { Ok(self.root.clone()) } else { self.path(path) }
    }
}

/// Derives a file system id from the directory's device number and the kernel's boot id.
///
/// The file system's own id would be the same on all machines that were cloned from one image.
fn file_system(path: &Path) -> Option<u64> {
    let boot_id = std::fs::read("/proc/sys/kernel/random/boot_id").ok()?;
    let device = std::fs::metadata(path).ok()?.dev();

    let digest = Digest::of(&[&boot_id[..], &device.to_le_bytes()].concat());
    digest.0.first_chunk().copied().map(u64::from_le_bytes)
}

/// Returns the size and the free space of a file system with these statistics.
fn disk_space(statistics: &StatVfs) -> DiskSpace {
    // Report no free space if the file system is almost out of inodes. `f_files`, the total number
    // of inodes, is zero on file systems that have no such limit.
    let lacks_inodes = statistics.f_files > 0 && statistics.f_favail < FREE_INODES_MIN;
    let free_blocks = if lacks_inodes { 0 } else { statistics.f_bavail };

    DiskSpace {
        capacity_bytes: statistics.f_blocks.saturating_mul(statistics.f_frsize),
        available_bytes: free_blocks.saturating_mul(statistics.f_frsize),
    }
}

fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Opens a file for reading only, such as one on a disk that is mounted read-only.
///
/// # Errors
/// The error of the operating system.
pub fn open_to_read(path: &Path) -> io::Result<Arc<dyn DiskFile>> {
    Ok(Arc::new(DirectoryFile::new(File::open(path)?)))
}

impl Disk for DirectoryDisk {
    fn open_with(&self, path: &str, if_missing: IfMissing) -> io::Result<Arc<dyn DiskFile>> {
        // This also validates the path, so it is needed even when the file is created.
        let full_path = self.path(path)?;
        let file = if if_missing == IfMissing::Create {
            self.create(path)?
        } else {
            OpenOptions::new().read(true).write(true).open(full_path)?
        };

        // Btrfs does not compress what is written with direct IO.
        let file = DirectoryFile::new(file);
        if self.is_copy_on_write {
            file.direct.get_or_init(|| None);
        }
        Ok(Arc::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        std::fs::rename(self.path(from)?, self.path(to)?)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        std::fs::remove_file(self.path(path)?)
    }

    fn create_directory(&self, path: &str) -> io::Result<()> {
        make_directory(&self.directory(path)?)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let entries = std::fs::read_dir(self.directory(path)?)?;
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }

    fn sync_directory(&self, path: &str) -> io::Result<()> {
        File::open(self.directory(path)?)?.sync_all()
    }

    fn space(&self) -> io::Result<DiskSpace> {
        Ok(disk_space(&rustix::fs::statvfs(&self.root)?))
    }

    fn file_system(&self) -> Option<u64> {
        self.file_system
    }

    fn class(&self) -> DiskClass {
        super::class::detect(&self.root)
    }

    fn is_copy_on_write(&self) -> bool {
        self.is_copy_on_write
    }

    fn lock(&self) -> io::Result<DiskLock> {
        let file = self.create(LOCK_PATH)?;
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        Ok(DiskLock::new(file))
    }
}

struct DirectoryFile {
    file: File,
    /// A second handle for direct IO, opened on first use. `None` if direct IO is not supported.
    direct: OnceLock<Option<File>>,
    /// True if reads update the access time, which may wait for the journal of the file system.
    updates_access_time: bool,
}

impl DirectoryFile {
    fn new(file: File) -> DirectoryFile {
        // Try to turn off access time updates. This fails unless the process owns the file.
        let updates_access_time = rustix::fs::fcntl_setfl(&file, OFlags::NOATIME).is_err();
        DirectoryFile { file, direct: OnceLock::new(), updates_access_time }
    }

    /// Returns the handle for direct IO, if the buffer is large enough and the access is aligned.
    fn direct(&self, offset: u64, bytes: &[u8]) -> Option<&File> {
        let is_aligned = [offset, bytes.len() as u64, bytes.as_ptr().addr() as u64]
            .into_iter()
            .all(|number| number.is_multiple_of(DIRECT_ALIGNMENT as u64));
        if bytes.len() < DIRECT_BYTES_MIN || !is_aligned {
            return None;
        }

        let open = || {
            let flags = OFlags::DIRECT
                | if self.updates_access_time { OFlags::empty() } else { OFlags::NOATIME };
            // Reopen the same file through /proc, to get a descriptor with its own flags.
            let path = format!("/proc/self/fd/{}", self.file.as_raw_fd());
            let direct = OpenOptions::new()
                .read(true)
                .write(true)
                .custom_flags(flags.bits().cast_signed())
                .open(path)
                .ok()?;

            // Turn off read-ahead, which could cache ranges that are being written with direct IO.
            rustix::fs::fadvise(&self.file, 0, None, Advice::Random).ok()?;
            Some(direct)
        };
        self.direct.get_or_init(open).as_ref()
    }
}

impl DiskFile for DirectoryFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        read_full(offset, buffer, |offset, buffer| self.file.read_at(buffer, offset))
    }

    fn read_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        match self.direct(offset, buffer).map(|direct| direct.read_at(buffer, offset)) {
            Some(Ok(count)) if count == buffer.len() => Ok(count),
            Some(Err(error)) if is_unreadable(&error) => Err(error),
            // Fall back to a buffered read: direct IO is not possible, the file ends here, or this
            // disk needs another alignment.
            _ => self.read_at(offset, buffer),
        }
    }

    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let length = buffer.len();
        let buffers = &mut [IoSliceMut::new(buffer)];
        // Read only if access time updates are off, because they can block on the file system's
        // journal.
        !self.updates_access_time
            && rustix::io::preadv2(&self.file, buffers, offset, ReadWriteFlags::NOWAIT)
                == Ok(length)
    }

    fn write_at(&self, mut offset: u64, pieces: &[IoSlice<'_>]) -> io::Result<()> {
        if let [piece] = pieces
            && let Some(direct) = self.direct(offset, piece)
        {
            match direct.write_all_at(piece, offset) {
                // This disk needs another alignment. Fall back to a buffered write.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
                result => return result,
            }
        }

        for pieces in pieces.chunks(PIECES_MAX) {
            offset = write_all_vectored_at(&self.file, offset, pieces)?;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        // Never retried: after an error, the kernel may have dropped the pages that it could not
        // write.
        Ok(rustix::fs::fdatasync(&self.file)?)
    }

    fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        // Do not attempt what cannot fit. ext4 would take all free blocks, fail, and keep them.
        let end = offset.saturating_add(length);
        let space = disk_space(&rustix::fs::fstatvfs(&self.file)?);
        if end.saturating_sub(self.length()?) > space.available_bytes {
            return Err(Errno::NOSPC.into());
        }

        loop {
            match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), offset, length) {
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => break,
                other => return Ok(other?),
            }
        }

        // This file system cannot reserve space, so later writes may still fail because the disk is
        // full.
        if self.length()? < end { self.set_length(end) } else { Ok(()) }
    }

    fn deallocate(&self, offset: u64, length: u64) -> io::Result<bool> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        loop {
            match rustix::fs::fallocate(&self.file, flags, offset, length) {
                Err(Errno::INTR) => {}
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => return Ok(false),
                other => return Ok(other.map(|()| true)?),
            }
        }
    }

    fn drop_cached(&self, offset: u64, length: u64) {
        // Eviction from the page cache is best effort, so ignore errors.
        let _ = rustix::fs::fadvise(&self.file, offset, NonZeroU64::new(length), Advice::DontNeed);
    }

    fn id(&self) -> io::Result<u128> {
        let metadata = self.file.metadata()?;
        Ok((u128::from(metadata.dev()) << 64) | u128::from(metadata.ino()))
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }
}

/// Writes all `pieces` in order at `offset`, and returns the offset after the last one.
///
/// There must be at most [`PIECES_MAX`] pieces.
fn write_all_vectored_at(file: &File, mut offset: u64, pieces: &[IoSlice<'_>]) -> io::Result<u64> {
    let mut rest = pieces.to_vec();
    let mut rest = rest.as_mut_slice();
    // Skip leading empty pieces, because a write of zero bytes is treated as a full disk.
    IoSlice::advance_slices(&mut rest, 0);

    while !rest.is_empty() {
        match rustix::io::pwritev(file, rest, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => {
                offset += count as u64;
                IoSlice::advance_slices(&mut rest, count);
            }
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }

    Ok(offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> (tempfile::TempDir, DirectoryDisk) {
        let directory = tempfile::tempdir().unwrap();
        let disk = DirectoryDisk::open(&directory.path().join("data")).unwrap();
        (directory, disk)
    }

    /// After an unmount (simulated by a rename), no files are created in the empty mount point.
    #[test]
    fn nothing_is_created_in_a_directory_that_has_taken_the_place_of_the_disk() {
        let (directory, disk) = disk();
        std::fs::rename(&disk.root, directory.path().join("unmounted")).unwrap();
        std::fs::create_dir(&disk.root).unwrap();

        // Both calls create a file, which must end up in the original directory.
        disk.open_or_create("file").unwrap();
        disk.lock().unwrap();
        assert_eq!(std::fs::read_dir(&disk.root).unwrap().count(), 0);
    }

    #[test]
    fn pieces_of_any_number_and_size_are_written_in_order() {
        let (_directory, disk) = disk();
        let file = disk.open_or_create("file").unwrap();
        // Use more pieces than one system call accepts, with 0 to 6 bytes each.
        let pieces: Vec<Vec<u8>> = (0..3000_usize).map(|i| vec![i as u8; i % 7]).collect();
        let slices: Vec<_> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();

        // Write them at offset 5. The two empty writes must change nothing.
        file.write_at(5, &slices).unwrap();
        file.write_at(0, &[]).unwrap();
        file.write_at(0, &[IoSlice::new(&[])]).unwrap();

        let expected = [vec![0; 5], pieces.concat()].concat();
        let mut buffer = vec![0; expected.len() + 10];
        assert_eq!(file.read_at(0, &mut buffer).unwrap(), expected.len());
        assert_eq!(&buffer[..expected.len()], expected);
        file.sync_data().unwrap();
    }

    #[test]
    fn large_writes_bypass_the_page_cache_and_are_read_back() {
        let (_directory, disk) = disk();
        let file = disk.open_or_create("file").unwrap();
        let page = DIRECT_ALIGNMENT;
        let mut content = super::super::buffer::DiskBuffer::new(DIRECT_BYTES_MIN + 5 * page);
        for (byte, i) in content.iter_mut().zip(0u32..) {
            *byte = (i / 7) as u8;
        }

        // Reads a range both through the page cache and with direct IO, and checks that they agree.
        let read = |offset: usize, length: usize| {
            let mut bytes = vec![0; length];
            assert_eq!(file.read_at(offset as u64, &mut bytes).unwrap(), length);
            let mut uncached_bytes = super::super::buffer::DiskBuffer::new(length);
            assert!(
                file.read_once(offset as u64, &mut uncached_bytes).unwrap() == length
                    && *uncached_bytes == bytes
            );
            bytes
        };

        // The last range is already in the page cache when it is written with direct IO.
        for (offset, length) in
            [(0, content.len()), (page, content.len() - page), (page, DIRECT_BYTES_MIN)]
        {
            file.write_at(offset as u64, &[IoSlice::new(&content[..length])]).unwrap();
            assert!(read(offset, length) == content[..length]);
        }

        // The page after the last write still has the bytes of the second write.
        assert!(read(page + DIRECT_BYTES_MIN, page) == content[DIRECT_BYTES_MIN..][..page]);
        assert_eq!(file.length().unwrap(), content.len() as u64);
    }

    #[test]
    fn an_allocation_that_cannot_fit_takes_no_space() {
        let (_directory, disk) = disk();
        let file = disk.open_or_create("file").unwrap();

        let error = file.allocate(0, 2 * disk.space().unwrap().capacity_bytes).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(file.length().unwrap(), 0);
    }

    #[test]
    fn allocated_space_is_part_of_the_file() {
        let (_directory, disk) = disk();
        let file = disk.open_or_create("file").unwrap();

        file.allocate(0, 100_000).unwrap();
        assert_eq!(file.length().unwrap(), 100_000);
        // Allocating a smaller range does not shrink the file.
        file.allocate(0, 10).unwrap();
        assert_eq!(file.length().unwrap(), 100_000);

        file.set_length(7).unwrap();
        assert_eq!(file.length().unwrap(), 7);

        let space = disk.space().unwrap();
        assert!(space.available_bytes > 0 && space.available_bytes <= space.capacity_bytes);
    }

    /// Punches a hole into the middle MiB of a 3 MiB file of sevens.
    #[test]
    fn deallocated_space_is_free_and_contains_zeros() {
        use std::os::unix::fs::MetadataExt;
        let (directory, disk) = disk();
        let file = disk.open_or_create("file").unwrap();
        file.write_at(0, &[IoSlice::new(&[7; 3 << 20])]).unwrap();
        file.sync_data().unwrap();

        let allocated =
            || std::fs::metadata(directory.path().join("data/file")).unwrap().blocks() * 512;
        let before = allocated();
        file.deallocate(1 << 20, 1 << 20).unwrap();
        let mut bytes = vec![1; 3 << 20];
        assert_eq!(file.read_at(0, &mut bytes).unwrap(), 3 << 20);

        // Check the hole only if space was freed, because some file systems cannot punch holes.
        if allocated() < before {
            let expected = [[7; 1 << 20], [0; 1 << 20], [7; 1 << 20]].concat();
            assert!(bytes == expected && before - allocated() >= 1 << 20);
            // Punching a hole far beyond the end succeeds, and does not extend the file.
            assert!(file.deallocate(1 << 40, 4096).unwrap(), "nothing is there");
            assert_eq!(file.length().unwrap(), 3 << 20);
        }
    }

    #[test]
    fn paths_do_not_leave_the_directory() {
        let (_directory, disk) = disk();
        for path in ["", "/etc/passwd", "..", "a/../../b", "./a", "a//b", "a/", "a\0b"] {
            let error = disk.open_or_create(path).err().expect("refused");
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{path:?}");
        }
        assert_eq!(disk.list("").unwrap(), Vec::<String>::new());
    }

    #[test]
    fn names_are_listed_in_order() {
        let (_directory, disk) = disk();
        disk.create_directory("inner/most").unwrap();
        // Creating an existing directory succeeds.
        disk.create_directory("inner/most").unwrap();
        for name in ["inner/b", "inner/a"] {
            disk.open_or_create(name).unwrap();
        }

        disk.rename("inner/b", "inner/c").unwrap();
        disk.remove("inner/a").unwrap();
        disk.sync_directory("inner").unwrap();
        disk.sync_directory("").unwrap();

        assert_eq!(disk.list("inner").unwrap(), ["c", "most"]);
        assert_eq!(disk.open("inner/a").err().unwrap().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn only_the_owner_can_access_files() {
        use std::os::unix::fs::PermissionsExt;
        let (_directory, disk) = disk();
        disk.open_or_create("file").unwrap();
        disk.create_directory("inner").unwrap();

        let mode = |path: &str| {
            std::fs::metadata(disk.root.join(path)).unwrap().permissions().mode() & 0o777
        };
        assert_eq!((mode("file"), mode("inner")), (0o600, 0o700));
    }

    #[test]
    fn a_directory_can_be_locked_once() {
        let (_directory, disk) = disk();
        let lock = disk.lock().unwrap();
        assert_eq!(disk.lock().err().unwrap().kind(), io::ErrorKind::WouldBlock);

        drop(lock);
        disk.lock().unwrap();
    }
}
