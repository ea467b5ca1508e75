//! The system calls with which everyday programs walk, read and write trees.
//!
//! There are no retries after `ESTALE`, except in `open`, so nobody else may move directories.

use super::{Access, Kernel, Lookup, OpenFile};
use bytes::Bytes;
use dfs_core::model::EntryKind;
use dfs_core::wire::metadata::{LockKind, LockMode};
use dfs_mount::{AttributeRequest, Caller, Errno, InodeNumber, LockRequest, WriteOrigin};
use std::collections::BTreeSet;
use std::ops::Range;

/// A thread with a working directory. All threads of a mount share the kernel's caches.
pub struct Thread(Kernel);

/// A file that a [`Thread`] has opened.
pub struct ThreadFile<'t> {
    kernel: &'t Kernel,
    file: OpenFile,
}

impl Kernel {
    /// Starts a thread in the working directory. `id` must not be zero.
    pub fn thread(&self, id: u32) -> Thread {
        let caller = Caller { process: id, thread: id, ..Caller::default() };
        Thread(Kernel {
            creator: self.creator,
            working_directory: self.working_directory,
            ..Kernel::for_caller(&self.files, self.caches.clone(), caller)
        })
    }
}

impl Thread {
    /// Starts the worker thread with this index, in the same working directory.
    pub fn worker(&self, index: usize) -> Thread {
        self.0.thread(self.0.process + 1 + index as u32)
    }

    /// Returns this thread with another start for relative paths, as for openat(2).
    pub async fn at(&self, path: &str) -> Result<Thread, Errno> {
        let mut thread = self.0.thread(self.0.process);
        thread.0.working_directory = self.resolve(path).await?;
        Ok(thread)
    }

    /// Executes lstat(2), and returns the size in bytes.
    pub async fn stat(&self, path: &str) -> Result<u64, Errno> {
        Box::pin(self.0.size_at(path, Lookup::Cached)).await
    }

    /// Executes statfs(2) on the working directory.
    pub async fn stat_file_system(&self) -> Result<(), Errno> {
        self.0.files.space(self.0.working_directory).await.map(drop)
    }

    /// Executes lgetxattr(2). Returns `None` if the attribute is absent or not supported.
    pub async fn extended(&self, path: &str, name: &str) -> Result<Option<Vec<u8>>, Errno> {
        match self.0.files.extended(self.resolve(path).await?, name).await {
            Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns a directory's names, after the `fstat` of opendir(3).
    pub async fn list(&self, path: &str) -> Result<BTreeSet<String>, Errno> {
        self.stat(path).await?;
        self.0.list(path, Lookup::Cached).await
    }

    /// Executes readlink(2). The target stays in the page cache, as with `FUSE_CACHE_SYMLINKS`.
    pub async fn read_link(&self, path: &str) -> Result<Bytes, Errno> {
        let inode = self.resolve(path).await?;
        let size = self.0.size(inode).await? as usize;
        if let Some(page) = self.0.caches().inode(inode).pages.get(&0) {
            return Ok(Bytes::copy_from_slice(&page[..size]));
        }

        let target = self.0.files.read_link(inode).await?;
        self.0.caches().inode(inode).fill(0, &target);
        Ok(target)
    }

    pub async fn open(&self, path: &str, access: Access) -> Result<ThreadFile<'_>, Errno> {
        let file = Box::pin(self.0.open(path, access)).await?;
        Ok(ThreadFile { kernel: &self.0, file })
    }

    pub async fn read_file(&self, path: &str) -> Result<Bytes, Errno> {
        let file = self.open(path, Access::READ).await?;
        let result = file.read(0..u64::MAX).await;
        file.close().await.and(result)
    }

    pub async fn write_file(&self, path: &str, bytes: &[u8]) -> Result<(), Errno> {
        let file = self.open(path, Access::REWRITE).await?;
        let result = file.write(0, bytes).await;
        result.and(file.close().await)
    }

    pub async fn set_attributes(&self, path: &str, request: AttributeRequest) -> Result<(), Errno> {
        let inode = self.resolve(path).await?;
        let attributes = self.0.files.set_attributes(inode, request).await?;
        self.0.caches().inode(inode).set_attributes(&attributes, attributes.valid);
        Ok(())
    }

    pub async fn make_directory(&self, path: &str) -> Result<(), Errno> {
        self.0.make_directory(path, Lookup::Cached).await
    }

    pub async fn remove(&self, path: &str, kind: EntryKind) -> Result<(), Errno> {
        self.0.remove(path, kind, Lookup::Cached).await
    }

    pub async fn unlink(&self, path: &str) -> Result<(), Errno> {
        Box::pin(self.remove(path, EntryKind::File)).await
    }

    pub async fn rename(&self, from: &str, to: &str) -> Result<(), Errno> {
        self.0.rename(from, to, Lookup::Cached).await
    }

    pub async fn link(&self, from: &str, to: &str) -> Result<(), Errno> {
        Box::pin(self.0.link(from, to, Lookup::Cached)).await
    }

    /// Executes fsync(2) on a directory.
    pub async fn sync_directory(&self, path: &str) -> Result<(), Errno> {
        let inode = self.resolve(path).await?;
        Box::pin(self.0.files.synchronise_directory(inode)).await
    }

    async fn resolve(&self, path: &str) -> Result<InodeNumber, Errno> {
        Box::pin(self.0.walk(path, Lookup::Cached)).await
    }
}

impl ThreadFile<'_> {
    pub async fn read(&self, range: Range<u64>) -> Result<Bytes, Errno> {
        Box::pin(self.kernel.read(self.file, range)).await
    }

    /// Reads with `O_DIRECT`. Linux first asks for the attributes, unless it has valid ones.
    pub async fn read_directly(&self, range: Range<u64>) -> Result<Bytes, Errno> {
        Box::pin(self.kernel.refresh_open(self.file)).await?;
        self.read_uncached(range).await
    }

    /// Returns true if the next read needs no request for the attributes.
    pub fn has_valid_attributes(&self) -> bool {
        self.kernel.caches().inode(self.file.inode).is_valid()
    }

    pub async fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), Errno> {
        self.kernel.write(self.file, offset, bytes).await
    }

    pub async fn set_attributes(&self, request: AttributeRequest) -> Result<(), Errno> {
        self.kernel.set_attributes(self.file, request).await
    }

    /// Sends one read request to the mount, and bypasses the page cache.
    pub async fn read_uncached(&self, range: Range<u64>) -> Result<Bytes, Errno> {
        let OpenFile { opened, access, .. } = self.file;
        Box::pin(self.kernel.files.read(opened.handle, range.into(), access.0)).await
    }

    /// Writes back a dirty page of a shared mapping.
    pub async fn write_mapped(&self, offset: u64, page: &[u8]) -> Result<(), Errno> {
        let handle = self.file.opened.handle;
        let bytes = page.to_vec().into();
        Box::pin(self.kernel.files.write(handle, offset, bytes, WriteOrigin::Mapping)).await
    }

    /// Copies all of `source` with copy_file_range(2).
    pub async fn copy_from(&self, source: &ThreadFile<'_>) -> Result<(), Errno> {
        let size = source.stat().await?;
        let from = source.file.opened.handle;
        let to = self.file.opened.handle;

        let mut offset = 0;
        while offset < size {
            let copy = self.kernel.files.copy_range(from, (offset..size).into(), to, offset);
            offset += match Box::pin(copy).await {
                // Linux falls back to reading and writing.
                Err(Errno::OPNOTSUPP | Errno::XDEV) => {
                    return self.write(offset, &source.read(offset..size).await?).await;
                }
                Ok(0) => return Err(Errno::NODATA),
                result => u64::from(result?),
            };
            self.kernel.caches().inode(self.file.inode).valid_until = None;
        }
        Ok(())
    }

    /// Executes fstat(2), and returns the size in bytes.
    pub async fn stat(&self) -> Result<u64, Errno> {
        Box::pin(self.kernel.size(self.file.inode)).await
    }

    /// Executes fsync(2).
    pub async fn sync(&self) -> Result<(), Errno> {
        Box::pin(self.kernel.files.synchronise(self.file.opened.handle)).await
    }

    /// Takes a record lock without waiting, or releases it if `mode` is `None`.
    pub async fn lock(&self, mode: Option<LockMode>, range: Range<u64>) -> Result<(), Errno> {
        let owner = self.kernel.process.into();
        let request = LockRequest { kind: LockKind::Record, owner, mode, range, waits: false };
        Box::pin(self.kernel.files.lock(self.file.opened.handle, request)).await
    }

    /// Flushes the file, and releases its handle at once.
    pub async fn close(self) -> Result<(), Errno> {
        let files = &self.kernel.files;
        let handle = self.file.opened.handle;

        let result = Box::pin(files.flush(handle, self.kernel.process.into())).await;
        result.and(Box::pin(files.release(handle)).await)
    }
}
