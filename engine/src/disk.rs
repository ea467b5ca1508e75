//! The interface to a node's data directory.
//!
//! All methods block the thread, so call them on a worker thread, never on a task of the async
//! runtime. Paths are relative to the data directory, with `/` between components. Written data is
//! durable only after [`DiskFile::sync_data`]. A new, renamed or removed name is durable only after
//! [`Disk::sync_directory`].

pub mod buffer;
pub mod class;
pub mod directory;
pub mod known_files;
pub mod metered;

use dfs_core::placement::class::DiskClass;
use rustix::io::Errno;
use std::io;
use std::sync::Arc;

/// Number of attempts that [`try_read`] makes before it reports a range as unreadable.
const READS_MAX: usize = 3;

/// What [`Disk::open_with`] does if the file does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfMissing {
    /// Creates an empty file.
    Create,
    /// Fails with [`io::ErrorKind::NotFound`].
    Fail,
}

/// Access to a node's data directory, on a real or a simulated disk.
pub trait Disk: Send + Sync + 'static {
    /// Opens a file for reading and writing.
    fn open_with(&self, path: &str, if_missing: IfMissing) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens an existing file. Fails with [`io::ErrorKind::NotFound`] if there is none.
    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.open_with(path, IfMissing::Fail)
    }

    /// Opens a file, and creates it if it does not exist.
    fn open_or_create(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.open_with(path, IfMissing::Create)
    }

    /// Renames a file. An existing file with the new name is replaced.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &str) -> io::Result<()>;

    /// Creates a directory and its parents, unless they exist.
    fn create_directory(&self, path: &str) -> io::Result<()>;

    /// Returns the names of all files and directories in a directory, sorted.
    fn list(&self, path: &str) -> io::Result<Vec<String>>;

    /// Makes created, renamed and removed names in a directory durable (fsync).
    ///
    /// The path `""` is the data directory itself.
    fn sync_directory(&self, path: &str) -> io::Result<()>;

    /// Returns the size and the free space of the file system.
    fn space(&self) -> io::Result<DiskSpace>;

    /// Returns an id of the file system, or `None` if it is unknown.
    ///
    /// Two directories have the same id only if they share a file system on the same machine. Does
    /// not block.
    fn file_system(&self) -> Option<u64> {
        None
    }

    /// Returns whether the directory is on an HDD.
    fn class(&self) -> DiskClass {
        DiskClass::Ssd
    }

    /// Returns true if the file system never overwrites a block in place, like Btrfs and ZFS.
    ///
    /// Preparing blocks for later writes is useless there. Does not block.
    fn is_copy_on_write(&self) -> bool {
        false
    }

    /// Locks the data directory for this process until the returned value is dropped.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if another process has locked the directory.
    fn lock(&self) -> io::Result<DiskLock>;
}

/// An open file in a node's data directory.
pub trait DiskFile: Send + Sync + 'static {
    /// Fills `buffer` with the bytes at `offset`, and returns how many were read.
    ///
    /// The count is below `buffer.len()` only at the end of the file. Implementations retry short
    /// reads with [`read_full`].
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Fills `buffer` with the bytes at `offset`, and returns how many were read.
    ///
    /// May bypass the page cache, so use it for bytes that are not needed again soon.
    fn read_once(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_at(offset, buffer)
    }

    /// Fills `buffer` from the page cache. Returns false if the bytes at `offset` are not cached.
    ///
    /// This call does not wait for missing bytes. But Linux starts to read them, which can block on
    /// a busy disk, so use it only for recent data.
    fn read_cached(&self, _offset: u64, _buffer: &mut [u8]) -> bool {
        false
    }

    /// Writes all pieces one after the other, starting at `offset`.
    fn write_at(&self, offset: u64, pieces: &[io::IoSlice<'_>]) -> io::Result<()>;

    /// Makes all earlier writes durable (fdatasync). After a failure, the caller must never rely on
    /// this file again.
    fn sync_data(&self) -> io::Result<()>;

    /// Reserves disk space for a range, and extends the file if necessary.
    ///
    /// If the file system supports reservations, later writes to the range cannot fail for lack of
    /// space.
    fn allocate(&self, offset: u64, length: u64) -> io::Result<()>;

    /// Frees the disk space of a range, which then reads as zeros.
    ///
    /// The file's length stays the same. Returns false and does nothing if the file system cannot
    /// free parts of a file.
    fn deallocate(&self, offset: u64, length: u64) -> io::Result<bool>;

    /// Tries to evict a range from the page cache, so that the next read comes from the disk.
    fn drop_cached(&self, _offset: u64, _length: u64) {}

    /// Returns a number that is the same for two open handles if they refer to the same file.
    ///
    /// Compare it only between handles that are open at the same time.
    fn id(&self) -> io::Result<u128> {
        Ok(0)
    }

    /// Returns the length of the file in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Truncates or extends the file to `length` bytes.
    fn set_length(&self, length: u64) -> io::Result<()>;
}

/// Calls `read` until `buffer` is full or the file ends, and returns the number of bytes read.
///
/// `read` may return fewer bytes than requested, or be interrupted.
///
/// # Errors
/// The errors of `read`, except for interruptions.
pub fn read_full(
    offset: u64,
    buffer: &mut [u8],
    mut read: impl FnMut(u64, &mut [u8]) -> io::Result<usize>,
) -> io::Result<usize> {
    let mut bytes_read = 0;
    while bytes_read < buffer.len() {
        match read(offset + bytes_read as u64, &mut buffer[bytes_read..]) {
            Ok(0) => break,
            Ok(count) => bytes_read += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(bytes_read)
}

/// Reads into `buffer` at `offset`, retrying a few times after a disk error (`EIO`).
///
/// Returns the number of bytes read, or `None` if the range stays unreadable.
///
/// # Errors
/// Any error other than `EIO`.
pub fn try_read(file: &dyn DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<Option<usize>> {
    for _ in 0..READS_MAX {
        match file.read_at(offset, buffer) {
            Err(error) if is_unreadable(&error) => {}
            result => return result.map(Some),
        }
    }
    Ok(None)
}

/// Returns true if `error` is `EIO`: the disk cannot read or write a part of a file.
#[must_use]
pub fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::IO.raw_os_error())
}

/// Returns `EIO`, the error that a disk reports for an unreadable range.
#[must_use]
pub fn unreadable() -> io::Error {
    Errno::IO.into()
}

/// The size and the free space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Size of the file system in bytes.
    pub capacity_bytes: u64,
    /// Free bytes of the file system that an unprivileged process can use.
    pub available_bytes: u64,
}

/// A lock on a data directory. Dropping this value releases the lock.
pub struct DiskLock(#[allow(dead_code, reason = "held for its destructor")] Box<dyn Send + Sync>);

impl DiskLock {
    /// Creates a lock from a `guard` that releases the lock when it is dropped.
    pub fn new(guard: impl Send + Sync + 'static) -> DiskLock {
        DiskLock(Box::new(guard))
    }
}

/// Turns the error that a file or directory does not exist into `None`.
pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_interrupted_reads_are_retried_until_the_end() {
        let content: Vec<u8> = (0..100).collect();
        // This reader returns at most 7 bytes per call, and every third call is interrupted.
        let mut calls = 0;
        let mut read = |offset: u64, buffer: &mut [u8]| {
            calls += 1;
            if calls % 3 == 0 {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let rest = &content[content.len().min(offset as usize)..];
            let count = rest.len().min(buffer.len()).min(7);
            buffer[..count].copy_from_slice(&rest[..count]);
            Ok(count)
        };

        // The content has 100 bytes, so reads at offsets 10, 70 and 100 get 50, 30 and 0 of them.
        let mut buffer = [0; 50];
        assert_eq!(read_full(10, &mut buffer, &mut read).unwrap(), 50);
        assert_eq!(buffer, content[10..60]);
        assert_eq!(read_full(70, &mut buffer, &mut read).unwrap(), 30);
        assert_eq!(buffer[..30], content[70..]);
        assert_eq!(read_full(100, &mut buffer, &mut read).unwrap(), 0);

        let result = read_full(0, &mut buffer, |_, _| Err(io::ErrorKind::PermissionDenied.into()));
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    }
}
