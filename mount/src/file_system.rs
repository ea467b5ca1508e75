//! The requests of a kernel, in terms of inode numbers and handles.

mod content;
mod lock;

use crate::error::{MountError, errno};
use crate::inode::Inode;
use crate::interface::{
    AttributeRequest, Attributes, Caller, Entry, FileKind, HandleNumber, InodeNumber, KernelCache, NewTime, Opened,
    SpaceUse, WriteOrigin,
};
use crate::limit::CACHE_TIME;
use crate::names::EntryName;
use crate::operation::OperationTable;
use crate::state::{AttributeUpdate, Author};
use crate::volume::{OpenDirectory, OpenFile, Volume};
use crate::{MountSettings, MountSource, MountStatus};
use bytes::Bytes;
use dfs_client::{Client, Right, SessionId, World};
use dfs_core::id::OperationId;
use dfs_core::wire::metadata::{
    AttributeChange, DEFAULT_ACL, ExtendedChange, FileAttributes, FileMode, FileOwner, FileType, is_acl,
};
use dfs_transport::world::{OwnedTask, TaskFailure};
use parking_lot::Mutex;
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::Instant;

/// A cluster as a file system. Clones refer to the same one.
///
/// The caller does what Linux does before it asks a file system: it resolves paths, looks up a name before it creates, removes
/// or renames it, and checks permissions and types. After `ESTALE`, it looks up the path again.
///
/// Calls may interleave at their await points, but must not run in parallel.
/// They fail with the error numbers of their system calls, and with `EIO` if the cluster
/// does not respond. To interrupt one, drop its future.
#[derive(Clone)]
pub struct FileSystem {
    volume: Arc<Volume>,
    operations: Arc<Mutex<OperationTable>>,
    caller: Caller,
    _loops: Arc<[OwnedTask<()>]>,
}

/// The next entries of an open directory.
pub struct DirectoryPage {
    volume: Arc<Volume>,
    directory: OwnedMutexGuard<OpenDirectory>,
}

impl DirectoryPage {
    /// Calls `add` with the offset of the next entry, a name and its entry, until it returns true because it had no room. Does
    /// not call it at the end of the directory. The entries `.` and `..` need not be forgotten.
    pub fn fill(self, add: impl FnMut(u64, &OsStr, &Entry) -> bool) {
        self.volume.list(&self.directory, add);
    }
}

impl FileSystem {
    /// Starts a file system on the cluster of `client`.
    ///
    /// The file system acts as the owner of `world`'s scope. So it fails with any task that was spawned through that
    /// scope, which should include the client's tasks.
    ///
    /// # Errors
    /// The cluster does not respond, or lacks the directory to mount.
    pub async fn start(world: &World, client: Client, settings: MountSettings) -> Result<FileSystem, MountError> {
        let volume = Volume::new(world, client, settings).await?;
        let loops = volume.start_loops();
        Ok(FileSystem { volume, operations: Arc::default(), caller: Caller::default(), _loops: loops.into() })
    }

    /// Returns the same file system, for the requests of this program.
    #[must_use]
    pub fn called_by(&self, caller: Caller) -> FileSystem {
        FileSystem { caller, ..self.clone() }
    }

    /// Returns the program on whose behalf requests are made.
    pub(crate) fn caller(&self) -> Caller {
        self.caller
    }

    /// Sets the caches that must be told about changes. Later calls do nothing.
    pub fn connect(&self, cache: Arc<dyn KernelCache>) {
        self.volume.connect_kernel(cache);
    }

    /// Returns the user of this process, who owns what has no owner.
    #[must_use]
    pub fn owner(&self) -> FileOwner {
        self.volume.owner()
    }

    /// Returns what is not stored yet.
    #[must_use]
    pub fn status(&self) -> MountStatus {
        self.volume.status()
    }

    /// Returns what is mounted, once the cluster has responded.
    #[must_use]
    pub fn source(&self) -> Option<MountSource> {
        self.volume.mount_source()
    }

    /// Returns true if a commit that no program waits for may still take effect.
    #[must_use]
    pub fn is_storing(&self) -> bool {
        self.volume.is_storing()
    }

    /// Returns how often changes were dropped because they could not be stored.
    #[must_use]
    pub fn losses(&self) -> u64 {
        self.volume.losses()
    }

    /// Waits until a background task fails and cannot be restarted. The caller must then call [`FileSystem::stop`].
    pub async fn failed(&self) -> TaskFailure {
        self.volume.world().scope.failed().await
    }

    /// Returns true once a background task has failed and cannot be restarted.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.volume.has_failed()
    }

    /// Stores the changes of all files, refuses further ones, and ends the session.
    ///
    /// # Errors
    /// A background task has failed, or some changes could not be stored. The log names their files.
    pub async fn stop(&self) -> Result<(), MountError> {
        self.volume.stop().await
    }

    /// Returns the size of the nearest quota above an inode, or else of the cluster: statfs(2).
    pub async fn space(&self, inode: InodeNumber) -> Result<SpaceUse, Errno> {
        self.volume.space(&*self.inode(inode).await?).await
    }

    /// Finds a name in a directory. For a file handle, `.` finds any inode by its number, and `..` the parent of a directory.
    pub async fn look_up(&self, directory: InodeNumber, name: &OsStr) -> Result<Entry, Errno> {
        let inode = match name.as_encoded_bytes() {
            b"." => self.volume.find_by_handle(directory).await?,
            b".." => self.volume.find_parent(&self.inode(directory).await?).await?,
            _ => self.volume.look_up(&*self.inode(directory).await?, name, self.caller.thread).await?,
        };
        self.volume.update_found(&inode).await?;
        Ok(self.entry(&inode))
    }

    /// Gives back this many entries of an inode.
    pub fn forget(&self, inode: InodeNumber, entries: u64) {
        self.volume.forget(inode, entries);
    }

    /// Returns the attributes of an inode.
    pub async fn attributes(&self, inode: InodeNumber) -> Result<Attributes, Errno> {
        let inode = self.inode(inode).await?;
        let _request = inode.state.lock().kernel().begin_request();
        self.volume.update_attributes(&inode).await?;
        self.volume.drop_hidden_pages(&inode).await;
        Ok(self.volume.attributes(&inode))
    }

    /// Like [`FileSystem::attributes`], before a read through a handle.
    pub async fn attributes_of_open(&self, inode: InodeNumber, handle: HandleNumber) -> Result<Attributes, Errno> {
        let attributes = self.attributes(inode).await?;
        let file = self.volume.file(handle).ok().filter(|file| file.inode.number() == inode);
        file.map_or(Ok(()), |file| self.volume.check_revision(&file)).map(|()| attributes)
    }

    /// Returns true if the caller need not check permissions. See [`MountSettings::is_personal`].
    #[must_use]
    pub fn is_personal(&self) -> bool {
        self.volume.settings().is_personal
    }

    /// Fails with `EACCES` unless the grants allow what a mode of access(2) asks for.
    pub async fn check_access(&self, inode: InodeNumber, wanted: i32) -> Result<(), Errno> {
        let inode = self.inode(inode).await?;
        let Attributes { kind, mode, .. } = self.volume.attributes(&inode);
        if wanted & libc::W_OK != 0 {
            self.volume.require(&inode, Right::Write.into()).await?;
        }
        // A directory without rights may still lead to one with a grant.
        if wanted & libc::R_OK != 0 && kind != FileKind::Directory {
            self.volume.require(&inode, Right::Read.into()).await?;
        }
        if wanted & libc::X_OK != 0 && kind != FileKind::Directory && mode & 0o111 == 0 {
            Err(Errno::ACCESS)
        } else {
            Ok(())
        }
    }

    /// Changes attributes or the size, and returns the new attributes.
    pub async fn set_attributes(&self, inode: InodeNumber, request: AttributeRequest) -> Result<Attributes, Errno> {
        let AttributeRequest { mode, user, group, size, modified, accessed, handle } = request;
        let volume = &self.volume;
        let inode = self.mutable(inode).await?;
        let is_other =
            user.is_some_and(|id| id != volume.owner().user) || group.is_some_and(|id| id != volume.owner().group);
        if self.is_personal() && is_other {
            return Err(Errno::PERM);
        }
        let [user, group] = [user, group].map(|id| id.filter(|_| !self.is_personal()));
        let file = handle.filter(|_| size.is_some()).map(|handle| volume.file(handle)).transpose()?;
        let now = volume.now();
        let [modified, accessed] = [modified, accessed].map(|time| match time? {
            NewTime::At(time) => Some(time),
            NewTime::Now => Some(now),
        });
        let (has_set_id, is_file) = {
            let state = inode.state.lock();
            (state.has_set_id(), !state.is_directory())
        };
        let is_unprivileged_change = self.caller.clears_set_id && (has_set_id || size.is_some());
        let clears_set_id = is_file && mode.is_none() && (is_unprivileged_change || user.or(group).is_some());
        let mode = mode.map(FileMode::from);
        // Set-ID bits count only with a stored owner.
        let needs_owner = is_file && mode.is_some_and(|mode| mode != mode.without_set_id());
        let change = AttributeChange { modified, accessed, mode, owner: None, clears_set_id };
        let update = AttributeUpdate { change, user, group, needs_owner };
        if size.is_some() {
            self.end_operation();
        }
        volume.set_attributes(&inode, update, size, file.as_deref(), self.session()?).await?;
        Ok(volume.attributes(&inode))
    }

    /// Returns the value of an extended attribute.
    pub async fn extended(&self, inode: InodeNumber, name: &str) -> Result<Vec<u8>, Errno> {
        check_namespace(name)?;
        self.updated(inode).await?.state.lock().attributes().extended_value(name).ok_or(Errno::NODATA)
    }

    /// Returns the names of the extended attributes.
    pub async fn extended_names(&self, inode: InodeNumber) -> Result<Vec<String>, Errno> {
        let inode = self.updated(inode).await?;
        let state = inode.state.lock();
        Ok(state.attributes().extended_names().filter(|name| check_namespace(name).is_ok()).cloned().collect())
    }

    /// Sets or removes an extended attribute. `must_exist` says whether it must exist before, or must not.
    pub async fn set_extended(
        &self,
        inode: InodeNumber,
        change: ExtendedChange,
        must_exist: Option<bool>,
    ) -> Result<(), Errno> {
        check_namespace(&change.name)?;
        let must_exist = must_exist.filter(|_| !is_acl(&change.name));
        self.volume.set_extended(&self.mutable(inode).await?, change, must_exist, self.session()?).await
    }

    /// Creates a directory.
    pub async fn make_directory(
        &self,
        directory: InodeNumber,
        name: &OsStr,
        mode: u32,
        owner: FileOwner,
    ) -> Result<Entry, Errno> {
        let directory = self.mutable(directory).await?;
        let inherited = u32::from(self.volume.attributes(&directory).mode) & libc::S_ISGID;
        let attributes = self.begin_creation(&directory, FileType::Regular, mode | inherited, owner);
        Ok(self.entry(&self.volume.make_directory(&directory, name, attributes, &self.tree()?).await?))
    }

    /// Creates and stores an empty file, a named pipe, a socket or a device: mknod(2). `mode` includes the type.
    pub async fn make_node(
        &self,
        directory: InodeNumber,
        name: &OsStr,
        mode: u32,
        device: u64,
        owner: FileOwner,
    ) -> Result<Entry, Errno> {
        let file_type = match mode & libc::S_IFMT {
            0 | libc::S_IFREG => FileType::Regular,
            libc::S_IFIFO => FileType::Fifo,
            libc::S_IFSOCK => FileType::Socket,
            libc::S_IFCHR => FileType::CharacterDevice(device),
            libc::S_IFBLK => FileType::BlockDevice(device),
            _ => return Err(Errno::INVAL),
        };
        let directory = self.mutable(directory).await?;
        let attributes = self.begin_creation(&directory, file_type, mode, owner);
        let file = self.create_file(&directory, name, attributes, libc::O_EXCL).await?;
        self.volume.synchronise(&file).await.map(|()| self.entry(&file.inode))
    }

    /// Creates and stores a symbolic link.
    pub async fn make_link(
        &self,
        directory: InodeNumber,
        name: &OsStr,
        target: Vec<u8>,
        owner: FileOwner,
    ) -> Result<Entry, Errno> {
        let directory = self.mutable(directory).await?;
        let attributes = self.begin_creation(&directory, FileType::Symlink, 0o777, owner);
        let link = self.create_file(&directory, name, attributes, libc::O_EXCL).await?;
        self.volume.write(&link, 0, target.into(), WriteOrigin::Call(0), Author::default()).await?;
        self.volume.synchronise(&link).await.map(|()| self.entry(&link.inode))
    }

    /// Gives a file another name: link(2). The file is stored first.
    pub async fn link(&self, inode: InodeNumber, directory: InodeNumber, name: &OsStr) -> Result<Entry, Errno> {
        let inode = self.inode(inode).await?;
        let directory = self.mutable(directory).await?;
        inode.check_mutable().or(Err(Errno::XDEV))?;
        let volume = Arc::clone(&self.volume);
        let name = name.to_owned();
        let tree = self.tree()?;
        self.end_operation();
        Ok(self.entry(&self.change_names(async move { volume.link(&inode, &directory, &name, &tree).await }).await?))
    }

    /// Returns the target of a symbolic link.
    pub async fn read_link(&self, inode: InodeNumber) -> Result<Bytes, Errno> {
        self.volume.read_link(&*self.inode(inode).await?).await
    }

    /// Removes a name: that of an empty directory if `is_directory`, and otherwise that of a file or link. Fails with `ESTALE` if
    /// the name has another inode than at its lookup.
    pub async fn remove(&self, directory: InodeNumber, name: OsString, is_directory: bool) -> Result<(), Errno> {
        let volume = Arc::clone(&self.volume);
        let directory = self.mutable(directory).await?;
        let tree = self.tree()?.in_operation(self.operation());
        let id = directory.id;
        self.change_names(async move { volume.remove(&directory, &name, is_directory, &tree).await }).await?;
        if !is_directory {
            self.volume.handle_removal(self.caller.thread, id);
        }
        Ok(())
    }

    /// Moves a name. Unless `replaces`, fails if the new one exists. Fails with `ESTALE` if the old name has another inode than
    /// at its lookup.
    pub async fn rename(
        &self,
        from: (InodeNumber, OsString),
        to: (InodeNumber, OsString),
        replaces: bool,
    ) -> Result<(), Errno> {
        let volume = Arc::clone(&self.volume);
        let old = self.mutable(from.0).await?;
        let new = self.mutable(to.0).await?;
        let tree = self.tree()?.in_operation(self.operation());
        self.change_names(async move { volume.rename(&old, &from.1, &new, &to.1, replaces, &tree).await }).await
    }

    /// Swaps two names: `RENAME_EXCHANGE`. Fails with `ESTALE` if one has another inode than at its lookup.
    pub async fn exchange(&self, first: (InodeNumber, OsString), second: (InodeNumber, OsString)) -> Result<(), Errno> {
        let first = EntryName::new(self.mutable(first.0).await?.id, first.1);
        let second = EntryName::new(self.mutable(second.0).await?.id, second.1);
        let volume = Arc::clone(&self.volume);
        let tree = self.tree()?;
        self.change_names(async move { volume.exchange([first, second], &tree).await }).await
    }

    /// Creates a file, and opens it with these flags of open(2).
    pub async fn create(
        &self,
        directory: InodeNumber,
        name: &OsStr,
        mode: u32,
        owner: FileOwner,
        flags: i32,
    ) -> Result<(Entry, Opened), Errno> {
        let directory = self.mutable(directory).await?;
        let attributes = self.begin_creation(&directory, FileType::Regular, mode, owner);
        let file = self.create_file(&directory, name, attributes, flags).await?;
        // In a bucket with versioning, the empty file would be a version.
        let is_deferred = self.volume.settings().defers_exclusive_creates || file.inode.is_sealed();
        if flags & libc::O_EXCL != 0 && !is_deferred {
            self.volume.synchronise(&file).await?;
        } else {
            self.volume.check_creation(&directory, &file.inode).await?;
        }
        Ok((Entry { attributes_valid: Duration::ZERO, ..self.entry(&file.inode) }, self.opened(file)))
    }

    /// Creates a file without a name, and opens it with these flags of open(2): `O_TMPFILE`.
    pub async fn create_nameless(
        &self,
        directory: InodeNumber,
        mode: u32,
        owner: FileOwner,
        flags: i32,
    ) -> Result<(Entry, Opened), Errno> {
        let parent = self.mutable(directory).await?;
        let attributes = self.begin_creation(&parent, FileType::Regular, mode, owner);
        let file = self.volume.create_nameless(&parent, attributes, flags).await?;
        Ok((self.entry(&file.inode), self.opened(file)))
    }

    /// Opens a file with these flags of open(2). It has everything that any client has stored in it until now.
    pub async fn open(&self, inode: InodeNumber, flags: i32) -> Result<Opened, Errno> {
        let truncates = flags & libc::O_TRUNC != 0;
        let author = if truncates { self.begin_change(self.session()?) } else { Author::default() };
        let file = self.volume.open(&self.inode(inode).await?, flags, author).await?;
        Ok(self.opened(file))
    }

    /// Opens a directory.
    pub async fn open_directory(&self, inode: InodeNumber) -> Result<HandleNumber, Errno> {
        self.operations.lock().handle_listing(self.caller.process, Instant::now());
        Ok(self.volume.open_directory(self.inode(inode).await?, self.caller.thread))
    }

    /// Makes the names in a directory durable and visible: fsync(2).
    pub async fn synchronise_directory(&self, inode: InodeNumber) -> Result<(), Errno> {
        self.volume.synchronise_directory(&*self.inode(inode).await?).await
    }

    /// Returns the entries of a directory after `offset`: zero, or a position from any listing of this directory.
    pub async fn read_directory(&self, handle: HandleNumber, offset: u64) -> Result<DirectoryPage, Errno> {
        let mut directory = self.volume.directory(handle)?.lock_owned().await;
        self.volume.seek(&mut directory, offset).await?;
        Ok(DirectoryPage { volume: Arc::clone(&self.volume), directory })
    }

    /// Drops the handle of a directory.
    pub fn release_directory(&self, handle: HandleNumber) {
        self.volume.release_directory(handle);
    }

    /// Runs a change in a task that goes on after an interruption, so that the mount learns its result.
    async fn run_to_end<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Errno>> + Send + 'static,
    ) -> Result<T, Errno> {
        self.volume.world().scope.spawn_request(change).await.map_err(errno)?
    }

    /// Like [`FileSystem::run_to_end`], for a change that names the inodes that it expects.
    async fn change_names<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Errno>> + Send + 'static,
    ) -> Result<T, Errno> {
        self.volume.drop_guess(self.caller.thread);
        let (running, ended) = watch::channel(());
        let _awaited = self.session()?.map(|_| self.volume.await_change(ended));
        let change = async move {
            let _running = running;
            change.await
        };
        self.run_to_end(change).await
    }

    async fn inode(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        self.volume.inode(number, self.caller.thread).await
    }

    /// Like [`FileSystem::inode`], for a request that changes the inode or its entries.
    async fn mutable(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        let inode = self.inode(number).await?;
        inode.check_mutable().map(|()| inode)
    }

    async fn updated(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        // The kernel asks for access control lists while it resolves a path. Thread 0 has no guesses, so a guessed name
        // stays unchecked until the next request.
        let inode = self.volume.inode(number, 0).await?;
        self.volume.update_attributes(&inode).await?;
        Ok(inode)
    }

    /// Returns the operation that the caller's next removal belongs to.
    fn operation(&self) -> OperationId {
        let new = || OperationId(self.volume.world().entropy.number());
        self.operations.lock().join(self.caller.process, Instant::now(), new)
    }

    fn end_operation(&self) {
        self.operations.lock().end(self.caller.process);
    }

    /// Returns the author of a change of bytes by the caller.
    fn begin_change(&self, session: Option<SessionId>) -> Author {
        self.end_operation();
        Author { session, clears_set_id: self.caller.clears_set_id }
    }

    async fn create_file(
        &self,
        directory: &Inode,
        name: &OsStr,
        attributes: FileAttributes,
        flags: i32,
    ) -> Result<OpenFile, Errno> {
        let session = self.session()?;
        let file = self.volume.create(directory, name, attributes, flags).await?;
        file.inode.state.lock().depend_on(session);
        Ok(file)
    }

    /// Returns the attributes of a new inode. A set-group-ID directory passes on its group: inode(7).
    fn begin_creation(&self, directory: &Inode, file_type: FileType, mode: u32, owner: FileOwner) -> FileAttributes {
        self.end_operation();
        let parent = self.volume.attributes(directory);
        let group = if u32::from(parent.mode) & libc::S_ISGID == 0 { owner.group } else { parent.owner.group };
        let umask = if directory.state.lock().attributes().has_extended(DEFAULT_ACL) { 0 } else { self.caller.umask };
        // For a personal mount the cluster chooses the owner, as it does for the command line.
        let mode = Some((mode & !umask).into());
        let owner = (!self.is_personal()).then_some(FileOwner { group, ..owner });
        FileAttributes { file_type, modified: self.volume.now(), accessed: None, mode, owner }
    }

    /// The kernel must not cache the name of a file. So each `open` has a lookup, which is its only request to the cluster.
    fn entry(&self, inode: &Arc<Inode>) -> Entry {
        self.volume.remember(inode);
        let attributes = self.volume.attributes(inode);
        let name_valid = if attributes.kind == FileKind::Directory { CACHE_TIME } else { Duration::ZERO };
        Entry { attributes, attributes_valid: attributes.valid, name_valid }
    }

    fn opened(&self, mut file: OpenFile) -> Opened {
        // Finding the process of each `open` would cost too much. Those that pass on locks, such as shells, have one thread.
        file.opener = if self.caller.process == 0 { self.caller.thread } else { self.caller.process };
        let keeps_cache = file.inode.state.lock().kernel().can_keep_pages();
        Opened { keeps_cache, is_direct: file.is_direct, handle: self.volume.add_handle(file) }
    }
}

/// Other namespaces of extended attributes would let one client give privileges on the machines of others.
fn check_namespace(name: &str) -> Result<(), Errno> {
    if name.starts_with("user.") || is_acl(name) { Ok(()) } else { Err(Errno::NOTSUP) }
}
