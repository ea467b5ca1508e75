//! The file system's API: one method for each kernel request, in terms of inode numbers and
//! handles.

mod content;
mod lock;

use crate::MountSettings;
use crate::error::{MountError, errno};
use crate::inode::Inode;
use crate::interface::{
    AttributeRequest, Attributes, Caller, Entry, FileKind, HandleNumber, InodeNumber, KernelCache,
    NewTime, Opened, SpaceUse, WriteOrigin,
};
use crate::limit::CACHE_TIME;
use crate::names::EntryName;
use crate::operation::OperationTable;
use crate::permissions::ROOT_USER;
use crate::state::{AttributeUpdate, Author};
use crate::volume::{Durability, OpenDirectory, OpenFile, Requester, Volume};
use bytes::Bytes;
use dfs_client::mount_point::{MountSource, MountStatus};
use dfs_client::{Client, Right, SessionId, SubqueueId, World};
use dfs_core::model::{EntryKind, IfExists};
use dfs_core::types::id::OperationId;
use dfs_core::wire::metadata::{
    AttributeChange, CAPABILITY_ATTRIBUTE, DEFAULT_ACL, ExtendedChange, FileAttributes, FileMode,
    FileOwner, FileType, SNAPSHOTS_DIRECTORY, is_acl, is_privileged_attribute,
};
use dfs_transport::world::{OwnedTask, TaskFailure};
use futures_util::FutureExt;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::Instant;

/// A file system that is backed by a cluster. Clones share their state.
///
/// The caller must act like Linux's VFS. It resolves paths, checks permissions and file types, and
/// looks up a name before it creates, removes or renames it. After `ESTALE`, it resolves the path
/// again.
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
    thread: u32,
}

impl DirectoryPage {
    /// Passes each entry to `add`, until `add` returns true because its buffer is full.
    ///
    /// `add` receives the offset of the next entry, the name and the entry. At the end of the
    /// directory it is not called. The entries `.` and `..` need no [`FileSystem::forget`].
    pub fn fill(mut self, add: impl FnMut(u64, &OsStr, &Entry) -> bool) {
        self.volume.list(&mut self.directory, self.thread, add);
    }
}

impl FileSystem {
    /// Starts a file system on the cluster of `client`.
    ///
    /// The file system owns `world`'s scope, so it fails if any task in that scope fails. The
    /// client's tasks should run in the same scope.
    ///
    /// # Errors
    /// The cluster does not respond, or lacks the directory to mount.
    pub async fn start(
        world: &World,
        client: Client,
        settings: MountSettings,
    ) -> Result<FileSystem, MountError> {
        let volume = Volume::new(world, client, settings).await?;
        let loops = volume.start_loops();
        Ok(FileSystem {
            volume,
            operations: Arc::default(),
            caller: Caller::default(),
            _loops: loops.into(),
        })
    }

    /// Returns a clone that makes its requests on behalf of `caller`.
    #[must_use]
    pub fn called_by(&self, caller: Caller) -> FileSystem {
        FileSystem { caller, ..self.clone() }
    }

    /// Returns the program on whose behalf requests are made.
    pub(crate) fn caller(&self) -> Caller {
        self.caller
    }

    /// Sets the kernel cache to invalidate when files change. Later calls do nothing.
    pub fn connect(&self, cache: Arc<dyn KernelCache>) {
        self.volume.connect_kernel(cache);
    }

    /// Returns the user who runs the mount. Files without an owner appear as this user's.
    #[must_use]
    pub fn owner(&self) -> FileOwner {
        self.volume.owner()
    }

    /// Returns the mount's status, including the number of files with unstored changes.
    #[must_use]
    pub fn status(&self) -> MountStatus {
        self.volume.status()
    }

    /// Returns the mounted cluster and directory, or `None` until the cluster has responded.
    #[must_use]
    pub fn source(&self) -> Option<MountSource> {
        self.volume.mount_source()
    }

    /// Returns true if a background write-back or the queue may still commit changes.
    #[must_use]
    pub fn is_storing(&self) -> bool {
        self.volume.is_storing()
    }

    /// Returns how often changes were dropped because they could not be stored.
    #[must_use]
    pub fn losses(&self) -> u64 {
        self.volume.losses()
    }

    /// Waits until a background task fails and cannot be restarted.
    ///
    /// The caller must then call [`FileSystem::stop`].
    pub async fn failed(&self) -> TaskFailure {
        self.volume.world().scope.failed().await
    }

    /// Returns true once a background task has failed and cannot be restarted.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.volume.has_failed()
    }

    /// Writes back the changes of all files, refuses further ones, and ends the session.
    ///
    /// # Errors
    /// A background task has failed, or some changes could not be stored. The log names their
    /// files.
    pub async fn stop(&self) -> Result<(), MountError> {
        self.volume.stop().await
    }

    /// Returns total and free space for statfs(2), from the enclosing quota or the whole cluster.
    pub async fn space(&self, inode: InodeNumber) -> Result<SpaceUse, Errno> {
        self.volume.space(&*self.inode(inode).await?).await
    }

    /// Looks up a name in a directory.
    ///
    /// To support NFS file handles, `.` finds any inode by its number, and `..` finds a directory's
    /// parent.
    pub async fn look_up(&self, directory: InodeNumber, name: &OsStr) -> Result<Entry, Errno> {
        let began_at = Instant::now();
        let inode = match name.as_encoded_bytes() {
            b"." => self.volume.find_by_handle(directory).await?,
            b".." => self.volume.find_parent(&self.inode(directory).await?).await?,
            _ => {
                let request = self.volume.begin_lookup(directory, name);
                let parent = self.inode(directory).await?;
                let inode = self.volume.look_up(&parent, name, self.caller.thread).await?;
                self.volume.update_found(&inode, began_at).await?;

                drop(request);
                return Ok(self.entry_in(directory, &parent, &inode));
            }
        };

        self.volume.update_found(&inode, began_at).await?;
        Ok(self.entry(&inode))
    }

    /// Drops `entries` of the kernel's references to an inode. Each [`Entry`] gave it one.
    pub fn forget(&self, inode: InodeNumber, entries: u64) {
        self.volume.forget(inode, entries);
    }

    /// Returns an inode's attributes, after refreshing them and the kernel's page cache if needed.
    pub async fn attributes(&self, inode: InodeNumber) -> Result<Attributes, Errno> {
        let inode = self.inode(inode).await?;

        let request = inode.state.lock().kernel().begin_request();
        self.volume.update_attributes(&inode).await?;
        self.volume.drop_unnoticed_stale_pages(&inode).await;

        drop(request);
        Ok(self.volume.attributes(&inode))
    }

    /// Returns an open file's attributes, which the kernel requests before a read.
    ///
    /// Fails with `EIO` if a cluster recovery rolled the file back while `handle` was open.
    pub async fn attributes_of_open(
        &self,
        inode: InodeNumber,
        handle: HandleNumber,
    ) -> Result<Attributes, Errno> {
        let attributes = self.attributes(inode).await?;

        // Run the check only if the handle is known and belongs to this inode.
        if let Ok(file) = self.volume.file(handle)
            && file.inode.number() == inode
        {
            self.volume.check_revision(&file)?;
        }
        Ok(attributes)
    }

    /// Returns true if all files appear as the mount's user's, and only grants control access.
    ///
    /// The caller then need not check owners and modes.
    #[must_use]
    pub fn is_personal(&self) -> bool {
        self.volume.settings().is_personal
    }

    /// Fails with `EACCES` unless the user has the permissions in `mask`: access(2).
    pub async fn check_access(&self, inode: InodeNumber, mask: i32) -> Result<(), Errno> {
        let inode = self.inode(inode).await?;
        let Attributes { kind, mode, .. } = self.volume.attributes(&inode);

        // Keep `cd` out of a removed directory whose name the kernel has cached.
        if kind == FileKind::Directory
            && self.volume.update_attributes(&inode).await == Err(Errno::STALE)
        {
            return Err(Errno::STALE);
        }

        if mask & libc::W_OK != 0 {
            self.volume.require(&inode, Right::Write.into()).await?;
        }

        // Skip the read check for a directory, because the user may have rights only on a
        // subdirectory.
        if mask & libc::R_OK != 0 && kind != FileKind::Directory {
            self.volume.require(&inode, Right::Read.into()).await?;
        }

        let is_executable = kind == FileKind::Directory || mode & 0o111 != 0;
        if mask & libc::X_OK != 0 && !is_executable {
            return Err(Errno::ACCESS);
        }
        Ok(())
    }

    /// Changes attributes or the size, and returns the new attributes.
    pub async fn set_attributes(
        &self,
        inode: InodeNumber,
        mut request: AttributeRequest,
    ) -> Result<Attributes, Errno> {
        let volume = &self.volume;
        let inode = self.mutable(inode).await?;

        // A personal mount shows all files as its user's. Ignore a `chown` to that user, and refuse
        // any other.
        if self.is_personal() {
            let is_other_user = request.user.is_some_and(|id| id != volume.owner().user);
            let is_other_group = request.group.is_some_and(|id| id != volume.owner().group);
            if is_other_user || is_other_group {
                return Err(Errno::PERM);
            }
            request.user = None;
            request.group = None;
        }

        // Only `ftruncate` needs its handle.
        let file = match request.handle {
            Some(handle) if request.size.is_some() => Some(volume.file(handle)?),
            _ => None,
        };
        let update = self.plan_attribute_update(&inode, request);
        let user = (!request.is_open_to_writers()).then_some(self.caller.user);

        // A truncation is a write, so it ends the process's group of removals for `undelete`.
        if request.size.is_some() {
            self.end_operation();
        }
        volume
            .set_attributes(&inode, update, request.size, file.as_deref(), user, self.requester()?)
            .await?;
        Ok(volume.attributes(&inode))
    }

    /// Returns true if an inode is a file whose cached mode has the set-group-ID bit.
    pub(crate) async fn is_set_group_id_file(&self, number: InodeNumber) -> bool {
        let inode = self.volume.unverified_inode(number, self.caller).await;
        inode.is_ok_and(|inode| inode.state.lock().has_set_group_id())
    }

    /// Converts the kernel's `setattr` request to an update, which may also clear the set-ID bits.
    fn plan_attribute_update(&self, inode: &Inode, request: AttributeRequest) -> AttributeUpdate {
        let AttributeRequest { mode, user, group, size, modified, accessed, .. } = request;

        let now = self.volume.now();
        let resolve = |time: NewTime| match time {
            NewTime::At(time) => time,
            NewTime::Now => now,
        };
        let modified = modified.map(resolve);
        let accessed = accessed.map(resolve);

        let state = inode.state.lock();
        let has_set_id = state.has_set_id();
        let is_file = !state.is_directory();
        drop(state);

        // As on a local file system, a change of owner or an unprivileged modification clears a
        // file's set-ID bits, unless the request sets the mode itself.
        let is_unprivileged_change = self.caller.clears_set_id && (has_set_id || size.is_some());
        let changes_owner = user.is_some() || group.is_some();
        let clears_set_id = is_file && mode.is_none() && (is_unprivileged_change || changes_owner);

        // Store an owner together with set-ID bits, because mounts ignore them on a file without an
        // owner.
        let mode = mode.map(FileMode::from);
        let needs_owner = is_file && mode.is_some_and(|mode| mode != mode.without_set_id());

        let change = AttributeChange { modified, accessed, mode, owner: None, clears_set_id };
        AttributeUpdate { change, user, group, needs_owner }
    }

    /// Returns the value of an extended attribute.
    pub async fn extended(&self, inode: InodeNumber, name: &str) -> Result<Vec<u8>, Errno> {
        self.check_namespace(name)?;

        // The kernel asks for capabilities before writes, which must not wait for the cluster.
        let inode = if name == CAPABILITY_ATTRIBUTE {
            self.volume.unverified_inode(inode, self.caller).await?
        } else {
            self.fresh_inode(inode).await?
        };
        // Only these attributes need the permission to read.
        if name.starts_with("user.") {
            self.volume.check_user(&inode, self.caller.user)?;
        }

        // After `ENODATA`, `ls -l` would look up every further file again for its label.
        let absence = if name == "security.selinux" { Errno::NOTSUP } else { Errno::NODATA };
        let state = inode.state.lock();
        let attribute = state.shown_extended().find(|(stored_name, _)| *stored_name == name);
        attribute.map(|(_, value)| value.clone()).ok_or(absence)
    }

    /// Returns the names of the extended attributes. Only root sees `trusted.*`: xattr(7).
    pub async fn extended_names(&self, inode: InodeNumber) -> Result<Vec<String>, Errno> {
        let inode = self.fresh_inode(inode).await?;
        let state = inode.state.lock();
        Ok(state
            .shown_extended()
            .map(|(name, _)| name.clone())
            .filter(|name| self.check_namespace(name).is_ok())
            .filter(|name| self.caller.user == ROOT_USER || !name.starts_with("trusted."))
            .collect())
    }

    /// Fails with `EOPNOTSUPP` unless the mount has extended attributes with such a name.
    ///
    /// Only a shared mount has `security.*` and `trusted.*`.
    fn check_namespace(&self, name: &str) -> Result<(), Errno> {
        let is_supported = name.starts_with("user.")
            || is_acl(name)
            || (is_privileged_attribute(name) && !self.is_personal());
        if is_supported { Ok(()) } else { Err(Errno::NOTSUP) }
    }

    /// Sets or removes an extended attribute.
    ///
    /// `must_exist` is `Some(true)` if the attribute must already exist, and `Some(false)` if it
    /// must not.
    pub async fn set_extended(
        &self,
        inode: InodeNumber,
        change: ExtendedChange,
        must_exist: Option<bool>,
    ) -> Result<(), Errno> {
        self.check_namespace(&change.name)?;

        // The kernel also lets the root of a user namespace set capabilities. It removes them on
        // behalf of any writer, so leave removals to its check.
        let needs_root = is_privileged_attribute(&change.name) && change.value.is_some();
        if needs_root && self.caller.user != ROOT_USER {
            return Err(Errno::PERM);
        }

        // Linux ignores `XATTR_CREATE` and `XATTR_REPLACE` for access control lists.
        let must_exist = if is_acl(&change.name) { None } else { must_exist };
        self.volume
            .set_extended(
                &self.mutable(inode).await?,
                change,
                must_exist,
                self.caller.user,
                self.requester()?,
            )
            .await
    }

    /// Creates a directory, which inherits its parent's set-group-ID bit.
    pub async fn make_directory(
        &self,
        directory: InodeNumber,
        name: &OsStr,
        mode: u32,
        owner: FileOwner,
    ) -> Result<Entry, Errno> {
        let parent = self.mutable(directory).await?;
        self.check_new_name(&parent, name)?;
        let inherited_bits = u32::from(self.volume.attributes(&parent).mode) & libc::S_ISGID;
        // `FileType` has no variant for directories, so `Regular` is a placeholder.
        let attributes =
            self.begin_creation(&parent, FileType::Regular, mode | inherited_bits, owner);

        let inode =
            self.volume.make_directory(&parent, name, attributes, self.requester()?).await?;
        self.volume.handle_name_won(&inode).await;
        Ok(self.entry_in(directory, &parent, &inode))
    }

    /// Creates and stores an empty file, a named pipe, a socket or a device: mknod(2).
    ///
    /// `mode` includes the file type.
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

        self.volume.store_created(&file, self.volume.close_durability()).await?;
        self.volume.handle_name_won(&file.inode).await;
        Ok(self.entry(&file.inode))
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

        // A symbolic link is a file whose content is the target.
        let link = self.create_file(&directory, name, attributes, libc::O_EXCL).await?;
        let offset = 0;
        let open_flags = 0;
        let origin = WriteOrigin::Call(open_flags);
        self.volume.write(&link, offset, target.into(), origin, Author::default()).await?;

        self.volume.store_created(&link, self.volume.close_durability()).await?;
        self.volume.handle_name_won(&link.inode).await;
        Ok(self.entry(&link.inode))
    }

    /// Gives a file another name: link(2). The file is stored first.
    pub async fn link(
        &self,
        inode: InodeNumber,
        directory: InodeNumber,
        name: &OsStr,
    ) -> Result<Entry, Errno> {
        let inode = self.inode(inode).await?;
        let directory = self.mutable(directory).await?;
        self.check_new_name(&directory, name)?;
        // Treat a snapshot as another file system, which hard links cannot reach.
        inode.check_mutable().or(Err(Errno::XDEV))?;

        let volume = Arc::clone(&self.volume);
        let name = name.to_owned();
        let requester = self.requester()?;
        // Creating a name ends the process's group of removals that `undelete` undoes together.
        self.end_operation();

        let linked_inode = self
            .change_names(async move { volume.link(&inode, &directory, &name, requester).await })
            .await?;
        self.volume.handle_name_won(&linked_inode).await;
        Ok(self.entry(&linked_inode))
    }

    /// Returns the target of a symbolic link.
    pub async fn read_link(&self, inode: InodeNumber) -> Result<Bytes, Errno> {
        self.volume.read_link(&*self.inode(inode).await?).await
    }

    /// Removes a name: rmdir(2) if `kind` is `Directory`, and otherwise unlink(2).
    ///
    /// Fails with `ESTALE` if the name no longer refers to the inode that its lookup returned.
    pub async fn remove(
        &self,
        directory: InodeNumber,
        name: OsString,
        kind: EntryKind,
    ) -> Result<(), Errno> {
        let volume = Arc::clone(&self.volume);
        let directory = self.mutable(directory).await?;
        // Tag the request with an operation id, so that `undelete` can undo the process's removals
        // together.
        let requester = Requester { operation: Some(self.operation()), ..self.requester()? };
        let directory_id = directory.id;

        self.change_names(async move { volume.remove(&directory, &name, kind, requester).await })
            .await?;
        if kind == EntryKind::File {
            self.volume.handle_removal(self.caller.thread, directory_id);
        }
        Ok(())
    }

    /// Moves a name: rename(2).
    ///
    /// Fails if the new name exists and `if_exists` is `Fail`. Fails with `ESTALE` if the old name
    /// no longer refers to the inode that its lookup returned.
    pub async fn rename(
        &self,
        old_directory: InodeNumber,
        old_name: OsString,
        new_directory: InodeNumber,
        new_name: OsString,
        if_exists: IfExists,
    ) -> Result<(), Errno> {
        let volume = Arc::clone(&self.volume);
        let old_parent = self.mutable(old_directory).await?;
        let new_parent = self.mutable(new_directory).await?;
        self.check_new_name(&new_parent, &new_name)?;
        // A rename can replace a file, so tag it with the id that groups removals for `undelete`.
        let requester = Requester { operation: Some(self.operation()), ..self.requester()? };

        self.change_names(async move {
            volume
                .rename(
                    &old_parent,
                    &old_name,
                    &new_parent,
                    &new_name,
                    if_exists == IfExists::Replace,
                    requester,
                )
                .await
        })
        .await
    }

    /// Swaps two names: `RENAME_EXCHANGE`.
    ///
    /// Fails with `ESTALE` if either name no longer refers to the inode that its lookup returned.
    pub async fn exchange(
        &self,
        first_directory: InodeNumber,
        first_name: OsString,
        second_directory: InodeNumber,
        second_name: OsString,
    ) -> Result<(), Errno> {
        let first = EntryName::new(self.mutable(first_directory).await?.id, first_name);
        let second = EntryName::new(self.mutable(second_directory).await?.id, second_name);

        let volume = Arc::clone(&self.volume);
        let requester = self.requester()?;
        self.change_names(async move { volume.exchange(first, second, requester).await }).await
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
        let creator = Caller { user: owner.user, group: owner.group, ..self.caller };
        self.volume.record_opener(&file.inode, creator, flags | libc::O_CREAT);

        // Store an `O_EXCL` file at once, so that the cluster or the delegation decides who created
        // it first. In a versioned bucket, wait: the empty file would become a version.
        let durability =
            if flags & libc::O_DSYNC == 0 { Durability::Queued } else { Durability::Stored };
        if flags & libc::O_EXCL != 0 && !file.inode.is_sealed() {
            self.volume.store_created(&file, durability).await?;
            self.volume.handle_name_won(&file.inode).await;
            // The creation may have been lost meanwhile, with no handle by which to fence it.
            file.check()?;
        } else if self.volume.may_defer_names(directory.id) {
            // Queue the name now, so that the user's later changes do not pass it.
            self.volume.store_created(&file, durability).await?;
        } else {
            self.volume.check_creation(&directory, &file.inode).await?;
        }

        // A validity of zero keeps the kernel from caching the new file's attributes.
        let entry = Entry { attributes_valid: Duration::ZERO, ..self.entry(&file.inode) };
        Ok((entry, self.register_handle(file)))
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

        let file = self.volume.create_nameless(&parent, attributes, flags, self.subqueue()).await?;
        Ok((self.entry(&file.inode), self.register_handle(file)))
    }

    /// Opens a file with these flags of open(2).
    ///
    /// The handle sees every change that any client stored before this call.
    pub async fn open(&self, inode: InodeNumber, flags: i32) -> Result<Opened, Errno> {
        // `O_TRUNC` changes the file, so it needs an author: the caller's lock session, and whether
        // set-ID bits are cleared.
        let truncates = flags & libc::O_TRUNC != 0;
        let author = if truncates {
            self.begin_change(self.requester()?.session)
        } else {
            Author::default()
        };

        let file = self.volume.open(&self.inode(inode).await?, flags, self.caller, author).await?;
        if truncates && flags & libc::O_DSYNC != 0 && !file.inode.is_versioned() {
            self.volume.synchronise(&file).await?;
        }
        Ok(self.register_handle(file))
    }

    /// Opens a directory.
    pub async fn open_directory(&self, inode: InodeNumber) -> Result<HandleNumber, Errno> {
        // Record the listing in the table that groups a process's removals for `undelete`.
        self.operations.lock().handle_listing(self.caller.process, Instant::now());
        self.volume.open_directory(inode, self.caller).await
    }

    /// Makes the names in a directory durable and visible: fsync(2).
    pub async fn synchronise_directory(&self, inode: InodeNumber) -> Result<(), Errno> {
        let directory = self.inode(inode).await?;
        let outcome = self.volume.synchronise_directory(&directory).await;
        self.volume.synchronise_subqueue(self.subqueue(), directory.id, outcome).await
    }

    /// Returns a directory's entries after `offset`.
    ///
    /// `offset` is zero, or a position from any listing of this directory.
    pub async fn read_directory(
        &self,
        handle: HandleNumber,
        offset: u64,
    ) -> Result<DirectoryPage, Errno> {
        let mut directory = self.volume.directory(handle)?.lock_owned().await;
        self.volume.seek(&mut directory, offset, self.caller).await?;
        Ok(DirectoryPage {
            volume: Arc::clone(&self.volume),
            directory,
            thread: self.caller.thread,
        })
    }

    /// Drops the handle of a directory.
    pub fn release_directory(&self, handle: HandleNumber) {
        self.volume.release_directory(handle);
    }

    /// Runs a change in its own task, which continues if the caller is interrupted.
    ///
    /// The mount therefore always learns the result.
    async fn run_to_end<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Errno>> + Send + 'static,
    ) -> Result<T, Errno> {
        // A change that does not wait needs no task, and so no switch to another thread.
        let mut change = Box::pin(change);
        if let Some(outcome) = change.as_mut().now_or_never() {
            return outcome;
        }
        self.volume.world().scope.spawn_request(change).await.map_err(errno)?
    }

    /// Runs a link, removal or rename in its own task, which survives an interrupted caller.
    async fn change_names<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Errno>> + Send + 'static,
    ) -> Result<T, Errno> {
        // Discard the thread's guess, a name that was resolved from a cached listing. It needs no
        // verification, because the cluster checks that the request affects the expected inodes.
        self.volume.drop_guess(self.caller.thread);

        // If the caller holds locks and is interrupted, the guard delays their release until the
        // change has ended.
        let (sender, receiver) = watch::channel(());
        let _guard = self.session()?.map(|_| self.volume.await_change(receiver));
        let change = async move {
            // Dropping the sender tells the guard that the change has ended.
            let _sender = sender;
            change.await
        };

        self.run_to_end(change).await
    }

    /// Returns the subqueue that orders the caller's changes.
    fn subqueue(&self) -> SubqueueId {
        self.volume.subqueue_of(self.caller)
    }

    /// Describes the caller of a change. Fails if it has lost a lock or deferred changes.
    fn requester(&self) -> Result<Requester, Errno> {
        self.volume.admit_change(self.subqueue())?;
        Ok(Requester { subqueue: self.subqueue(), session: self.session()?, operation: None })
    }

    /// Returns the inode that the kernel knows by `number`, on behalf of the calling thread.
    async fn inode(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        self.volume.inode(number, self.caller).await
    }

    /// Returns an inode that is about to be changed. Fails with `EROFS` if it is in a snapshot.
    async fn mutable(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        let inode = self.inode(number).await?;
        inode.check_mutable()?;
        Ok(inode)
    }

    /// Returns an inode with fresh attributes, for reading its extended attributes.
    async fn fresh_inode(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        // The kernel reads access control lists while it is still resolving the path. So leave a
        // name from a cached listing for the caller's next request to verify.
        let inode = self.volume.unverified_inode(number, self.caller).await?;
        self.volume.update_attributes(&inode).await?;
        Ok(inode)
    }

    /// Returns the id that groups the calling process's removals, so that `undelete` undoes them
    /// together.
    fn operation(&self) -> OperationId {
        let new_id = || OperationId(self.volume.world().entropy.number());
        self.operations.lock().join(self.caller.process, Instant::now(), new_id)
    }

    /// Ends the calling process's group of removals, so that `undelete` treats later ones
    /// separately.
    fn end_operation(&self) {
        self.operations.lock().end(self.caller.process);
    }

    /// Prepares a change to a file's content, and returns the caller's details for it.
    ///
    /// Like any write, it ends the process's group of removals that `undelete` undoes together.
    fn begin_change(&self, session: Option<SessionId>) -> Author {
        self.end_operation();
        Author { session, clears_set_id: self.caller.clears_set_id }
    }

    /// Fails with `EROFS` if the mount keeps this name free for the snapshots of its root.
    fn check_new_name(&self, directory: &Inode, name: &OsStr) -> Result<(), Errno> {
        let is_reserved = self.volume.settings().reserves_snapshots_name
            && directory.number() == InodeNumber::ROOT
            && name == SNAPSHOTS_DIRECTORY;
        if is_reserved { Err(Errno::ROFS) } else { Ok(()) }
    }

    /// Creates a file. If the caller holds locks, the first commit fails once they are lost.
    async fn create_file(
        &self,
        directory: &Inode,
        name: &OsStr,
        attributes: FileAttributes,
        flags: i32,
    ) -> Result<OpenFile, Errno> {
        self.check_new_name(directory, name)?;

        let session = self.requester()?.session;
        let file = self.volume.create(directory, name, attributes, flags, self.subqueue()).await?;
        file.inode.state.lock().depend_on(session);
        Ok(file)
    }

    /// Returns the attributes for a new inode in `directory`.
    ///
    /// Also ends the process's group of removals that `undelete` undoes together.
    fn begin_creation(
        &self,
        directory: &Inode,
        file_type: FileType,
        mode: u32,
        owner: FileOwner,
    ) -> FileAttributes {
        self.end_operation();

        // A set-group-ID directory passes on its group: inode(7).
        let parent = self.volume.attributes(directory);
        let group = if u32::from(parent.mode) & libc::S_ISGID == 0 {
            owner.group
        } else {
            parent.owner.group
        };

        // A default access control list overrides the umask: acl(5).
        let umask = if directory.state.lock().attributes().has_extended(DEFAULT_ACL) {
            0
        } else {
            self.caller.umask
        };
        let mode = Some((mode & !umask).into());

        // In a personal (single-user) mount, the cluster chooses the owner, as it does for
        // command-line uploads.
        let owner = if self.is_personal() { None } else { Some(FileOwner { group, ..owner }) };
        FileAttributes { file_type, modified: self.volume.now(), accessed: None, mode, owner }
    }

    /// Returns an inode's entry for a reply, and counts the kernel's new reference to it.
    fn entry(&self, inode: &Arc<Inode>) -> Entry {
        self.volume.remember(inode);
        let attributes = self.volume.attributes(inode);

        // Let the kernel cache only the names of directories. Each `open` of a file then starts
        // with a lookup, and needs no other request to the cluster.
        let name_valid =
            if attributes.kind == FileKind::Directory { CACHE_TIME } else { Duration::ZERO };
        Entry { attributes, attributes_valid: attributes.valid, name_valid }
    }

    /// Returns the entry for a name in `parent`, which the kernel knows as `directory`.
    ///
    /// If `parent` is the successor of a vanished directory, the kernel must not cache the name.
    /// Other programs could use it without the mount's check.
    fn entry_in(&self, directory: InodeNumber, parent: &Inode, inode: &Arc<Inode>) -> Entry {
        let entry = self.entry(inode);
        if parent.number() == directory {
            entry
        } else {
            Entry { name_valid: Duration::ZERO, ..entry }
        }
    }

    /// Assigns a handle to an open file, and returns the reply for the kernel.
    fn register_handle(&self, mut file: OpenFile) -> Opened {
        // Record who opened the file, to trace inherited locks. If the process id is unknown (0),
        // use the thread id, because a lookup on each `open` is too slow. The two are equal in
        // single-threaded programs, such as the shells that pass on locks.
        file.opener =
            if self.caller.process == 0 { self.caller.thread } else { self.caller.process };

        let keeps_cache = file.inode.state.lock().kernel().can_keep_pages();
        Opened { keeps_cache, is_direct: file.is_direct, handle: self.volume.add_handle(file) }
    }
}
