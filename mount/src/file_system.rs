//! The requests of a kernel, in terms of inode numbers and handles.

use crate::error::{MountError, errno};
use crate::inode::Inode;
use crate::interface::{
    AttributeRequest, Attributes, Entry, FileKind, HandleNumber, InodeNumber, KernelCache, NewTime, Opened, SpaceUse,
    WriteOrigin,
};
use crate::limit::CACHE_TIME;
use crate::volume::{OpenDirectory, OpenFile, Volume};
use crate::{MountSettings, MountStatus};
use bytes::Bytes;
use dfs_client::{Client, World};
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{AttributeChange, ExtendedChange, FileAttributes, FileOwner};
use dfs_transport::world::OwnedTask;
use rustix::io::Errno;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// A cluster as a file system. Clones refer to the same one.
///
/// The caller does what Linux does before it asks a file system: it resolves paths, looks up a name before it creates, removes
/// or renames it, and checks permissions and types. After `ESTALE`, it looks up the path again.
///
/// All functions must run on one thread. They fail with the error numbers of their system calls, and with `EIO` if the cluster
/// does not respond. To interrupt one, drop its future.
#[derive(Clone)]
pub struct FileSystem {
    volume: Arc<Volume>,
    _trimming: Arc<OwnedTask<()>>,
}

/// The next entries of an open directory.
pub struct DirectoryPage {
    volume: Arc<Volume>,
    directory: OwnedMutexGuard<OpenDirectory>,
    offset: u64,
}

impl DirectoryPage {
    /// Calls `add` with the offset of the next entry, a name and its entry, until it returns true because it had no room. Does
    /// not call it at the end of the directory. The entries `.` and `..` need not be forgotten.
    pub fn fill(self, add: impl FnMut(u64, &str, &Entry) -> bool) {
        self.volume.list(&self.directory, self.offset, add);
    }
}

impl FileSystem {
    /// Starts a file system on the cluster of `client`.
    ///
    /// # Errors
    /// The cluster does not respond, or lacks the directory to mount.
    pub async fn start(world: &World, client: Client, settings: MountSettings) -> Result<FileSystem, MountError> {
        let volume = Volume::new(world, client, settings).await?;
        let trimming = world.scope.spawn(Arc::clone(&volume).trim()).owned();
        Ok(FileSystem { volume, _trimming: Arc::new(trimming) })
    }

    /// Sets the caches that must be told about changes. Later calls do nothing.
    pub fn connect(&self, cache: Arc<dyn KernelCache>) {
        self.volume.kernel.get_or_init(|| cache);
    }

    /// Returns the user of this process, who owns what has no owner.
    #[must_use]
    pub fn owner(&self) -> FileOwner {
        self.volume.owner
    }

    /// Returns what is not stored yet.
    #[must_use]
    pub fn status(&self) -> MountStatus {
        self.volume.status()
    }

    /// Stores the changes of all files, and refuses further ones. Returns for how many files that has failed.
    pub async fn store_all(&self) -> usize {
        self.volume.store_all().await
    }

    /// Returns the size of the cluster.
    pub async fn space(&self) -> Result<SpaceUse, Errno> {
        let cluster = self.volume.client.admin().status().await.map_err(errno)?;
        let (total_bytes, free_bytes) = (cluster.usable.total_bytes, cluster.usable.free_bytes);
        Ok(SpaceUse { total_bytes, free_bytes, files: cluster.files })
    }

    /// Finds a name in a directory.
    pub async fn look_up(&self, directory: InodeNumber, name: &str) -> Result<Entry, Errno> {
        Ok(self.entry(&self.volume.look_up(&self.volume.inode(directory)?, name).await?))
    }

    /// Gives back this many entries of an inode.
    pub fn forget(&self, inode: InodeNumber, entries: u64) {
        self.volume.inodes.lock().forget(inode, entries);
    }

    /// Returns the attributes of an inode. The kernel may use them for [`CACHE_TIME`].
    pub async fn attributes(&self, inode: InodeNumber) -> Result<Attributes, Errno> {
        Ok(self.volume.attributes(&*self.updated(inode).await?))
    }

    /// Changes attributes or the size, and returns the new attributes.
    pub async fn set_attributes(&self, inode: InodeNumber, request: AttributeRequest) -> Result<Attributes, Errno> {
        let AttributeRequest { mode, user, group, size, modified, handle } = request;
        let (volume, inode) = (&self.volume, self.volume.inode(inode)?);
        let file = handle.filter(|_| size.is_some()).map(|handle| volume.files.get(handle)).transpose()?;
        let old = volume.attributes(&inode).owner;
        let owner =
            user.or(group).map(|_| FileOwner { user: user.unwrap_or(old.user), group: group.unwrap_or(old.group) });
        let modified = modified.map(|time| match time {
            NewTime::At(time) => time,
            NewTime::Now => volume.now(),
        });
        let change = AttributeChange { modified, mode: mode.map(Into::into), owner };
        volume.set_attributes(&inode, change, size, file.as_deref()).await?;
        Ok(volume.attributes(&inode))
    }

    /// Returns the value of an extended attribute.
    pub async fn extended(&self, inode: InodeNumber, name: &str) -> Result<Vec<u8>, Errno> {
        check_namespace(name)?;
        self.updated(inode).await?.state.lock().extended.0.get(name).cloned().ok_or(Errno::NODATA)
    }

    /// Returns the names of the extended attributes.
    pub async fn extended_names(&self, inode: InodeNumber) -> Result<Vec<String>, Errno> {
        let inode = self.updated(inode).await?;
        Ok(inode.state.lock().extended.0.keys().filter(|name| check_namespace(name).is_ok()).cloned().collect())
    }

    /// Sets or removes an extended attribute. `must_exist` says whether it must exist before, or must not.
    pub async fn set_extended(
        &self,
        inode: InodeNumber,
        change: ExtendedChange,
        must_exist: Option<bool>,
    ) -> Result<(), Errno> {
        check_namespace(&change.name)?;
        self.volume.set_extended(&self.volume.inode(inode)?, change, must_exist).await
    }

    /// Creates a directory.
    pub async fn make_directory(
        &self,
        directory: InodeNumber,
        name: &str,
        mode: u32,
        owner: FileOwner,
    ) -> Result<Entry, Errno> {
        let attributes = self.new_attributes(mode, owner);
        Ok(self.entry(&self.volume.make_directory(&self.volume.inode(directory)?, name, attributes).await?))
    }

    /// Creates and stores an empty file. `mode` includes the type, and other types than regular files are refused.
    pub async fn make_node(
        &self,
        directory: InodeNumber,
        name: &str,
        mode: u32,
        owner: FileOwner,
    ) -> Result<Entry, Errno> {
        if mode & libc::S_IFMT != libc::S_IFREG {
            return Err(Errno::PERM);
        }
        let attributes = self.new_attributes(mode, owner);
        let file = self.volume.create(&self.volume.inode(directory)?, name, attributes, libc::O_EXCL)?;
        self.volume.synchronise(&file).await.map(|()| self.entry(&file.inode))
    }

    /// Creates and stores a symbolic link.
    pub async fn make_link(
        &self,
        directory: InodeNumber,
        name: &str,
        target: Vec<u8>,
        owner: FileOwner,
    ) -> Result<Entry, Errno> {
        let attributes = FileAttributes { mode: None, is_link: true, ..self.new_attributes(0, owner) };
        let link = self.volume.create(&self.volume.inode(directory)?, name, attributes, libc::O_EXCL)?;
        self.volume.write(&link, 0, target, false).await?;
        self.volume.synchronise(&link).await.map(|()| self.entry(&link.inode))
    }

    /// Returns the target of a symbolic link.
    pub async fn read_link(&self, inode: InodeNumber) -> Result<Bytes, Errno> {
        self.volume.read_link(&*self.volume.inode(inode)?).await
    }

    /// Removes a name: that of an empty directory if `is_directory`, and otherwise that of a file or link.
    pub async fn remove(&self, directory: InodeNumber, name: String, is_directory: bool) -> Result<(), Errno> {
        let (volume, directory) = (Arc::clone(&self.volume), self.volume.inode(directory)?);
        self.run_to_end(async move { volume.remove(&directory, &name, is_directory).await }).await
    }

    /// Moves a name. Unless `replaces`, fails if the new one exists.
    pub async fn rename(
        &self,
        from: (InodeNumber, String),
        to: (InodeNumber, String),
        replaces: bool,
    ) -> Result<(), Errno> {
        let (volume, old, new) = (Arc::clone(&self.volume), self.volume.inode(from.0)?, self.volume.inode(to.0)?);
        self.run_to_end(async move { volume.rename((&old, &from.1), (&new, &to.1), replaces).await }).await
    }

    /// Creates a file, and opens it with these flags of open(2).
    pub async fn create(
        &self,
        directory: InodeNumber,
        name: &str,
        mode: u32,
        owner: FileOwner,
        flags: i32,
    ) -> Result<(Entry, Opened), Errno> {
        let file = self.volume.create(&self.volume.inode(directory)?, name, self.new_attributes(mode, owner), flags)?;
        if flags & libc::O_EXCL != 0 && self.volume.settings.has_lock_files {
            self.volume.synchronise(&file).await?;
        }
        Ok((Entry { attributes_valid: Duration::ZERO, ..self.entry(&file.inode) }, self.opened(file)))
    }

    /// Opens a file with these flags of open(2). It has everything that any client has stored in it until now.
    pub async fn open(&self, inode: InodeNumber, flags: i32) -> Result<Opened, Errno> {
        Ok(self.opened(self.volume.open(&self.volume.inode(inode)?, flags).await?))
    }

    /// Returns the bytes of a range. There are fewer only at the end of the file.
    pub async fn read(&self, handle: HandleNumber, span: FileSpan) -> Result<Bytes, Errno> {
        self.volume.read(&*self.volume.files.get(handle)?, span).await
    }

    /// Writes all bytes. For an append, `offset` is the size that the kernel knows. `memory` is dropped when the bytes count
    /// against the limits of the file system.
    pub async fn write(
        &self,
        handle: HandleNumber,
        offset: u64,
        bytes: Vec<u8>,
        origin: WriteOrigin,
        memory: impl Send,
    ) -> Result<(), Errno> {
        if bytes.is_empty() {
            return Ok(());
        }
        let file = self.volume.files.get(handle)?;
        let has = |flag| matches!(origin, WriteOrigin::Call(flags) if flags & flag != 0);
        file.is_mapped.fetch_or(origin == WriteOrigin::Mapping, Ordering::Relaxed);
        self.volume.write(&file, offset, bytes, has(libc::O_APPEND)).await?;
        drop(memory);
        // The kernel does this itself for writes through its cache.
        if file.is_direct && origin != WriteOrigin::Mapping {
            if has(libc::O_DSYNC) {
                self.volume.synchronise(&file).await?
            } else {
                self.volume.update_cache(&file).await
            }
        }
        Ok(())
    }

    /// Makes a file at least `size` bytes long. This reserves no space.
    pub async fn extend(&self, handle: HandleNumber, size: u64) -> Result<(), Errno> {
        self.volume.extend(&*self.volume.files.get(handle)?, size).await
    }

    /// Sets a range to zero and frees its space. The size stays the same.
    pub async fn punch_hole(&self, handle: HandleNumber, range: Range<u64>) -> Result<(), Errno> {
        self.volume.punch_hole(&*self.volume.files.get(handle)?, range).await
    }

    /// Makes all changes of a file durable and visible, for fsync(2).
    pub async fn synchronise(&self, handle: HandleNumber) -> Result<(), Errno> {
        self.volume.synchronise(&*self.volume.files.get(handle)?).await
    }

    /// Like [`FileSystem::synchronise`] if the handle can change the file, for close(2).
    pub async fn flush(&self, handle: HandleNumber) -> Result<(), Errno> {
        let file = self.volume.files.get(handle)?;
        if file.is_writer { self.volume.synchronise(&file).await } else { Ok(()) }
    }

    /// Drops the handle of a file, some time after its last `close`. Must not be interrupted.
    pub async fn release(&self, handle: HandleNumber) -> Result<(), Errno> {
        self.volume.release(handle).await
    }

    /// Opens a directory.
    pub fn open_directory(&self, inode: InodeNumber) -> Result<HandleNumber, Errno> {
        Ok(self.volume.open_directory(self.volume.inode(inode)?))
    }

    /// Returns entries of a directory, from `offset` on. The first offset is zero.
    pub async fn read_directory(&self, handle: HandleNumber, offset: u64) -> Result<DirectoryPage, Errno> {
        let mut directory = self.volume.directories.get(handle)?.lock_owned().await;
        self.volume.seek(&mut directory, offset).await?;
        Ok(DirectoryPage { volume: Arc::clone(&self.volume), directory, offset })
    }

    /// Drops the handle of a directory.
    pub fn release_directory(&self, handle: HandleNumber) {
        self.volume.directories.remove(handle);
    }

    /// Runs a change in a task that goes on after an interruption, so that the mount learns its result.
    async fn run_to_end(&self, change: impl Future<Output = Result<(), Errno>> + Send + 'static) -> Result<(), Errno> {
        self.volume.world.scope.spawn(change).await.map_err(errno)?
    }

    async fn updated(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        let inode = self.volume.inode(number)?;
        self.volume.update_attributes(&inode).await?;
        Ok(inode)
    }

    fn new_attributes(&self, mode: u32, owner: FileOwner) -> FileAttributes {
        FileAttributes { modified: self.volume.now(), mode: Some(mode.into()), is_link: false, owner: Some(owner) }
    }

    /// The kernel must not cache the name of a file. So each `open` has a lookup, which is its only request to the cluster.
    fn entry(&self, inode: &Arc<Inode>) -> Entry {
        self.volume.inodes.lock().remember(inode);
        let attributes = self.volume.attributes(inode);
        let name_valid = if attributes.kind == FileKind::Directory { CACHE_TIME } else { Duration::ZERO };
        Entry { attributes, attributes_valid: CACHE_TIME, name_valid }
    }

    fn opened(&self, file: OpenFile) -> Opened {
        Opened { is_direct: file.is_direct, needs_flush: file.is_writer, handle: self.volume.files.insert(file) }
    }
}

/// Other namespaces of extended attributes would let one client give privileges on the machines of others.
fn check_namespace(name: &str) -> Result<(), Errno> {
    if name.starts_with("user.") { Ok(()) } else { Err(Errno::NOTSUP) }
}
