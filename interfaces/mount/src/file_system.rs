//! The file system's API: one method for each kernel request, in terms of inode numbers and
//! handles.

mod content;
mod direct_write;
mod lock;
mod root;

pub(crate) use content::has_drafts_below;

use crate::entry_name::EntryName;
use crate::error::MountError;
use crate::inode::Inode;
use crate::interface::{
    AttributeRequest, Attributes, Caller, Entry, FileKind, HandleNumber, InodeNumber, KernelCache,
    Opened, SpaceUse, WriteOrigin,
};
use crate::kernel::OpenFile;
use crate::names::OpenDirectory;
use crate::settings::MountSettings;
use crate::state::permissions::ROOT_USER;
use crate::state::{Author, ShowMode};
use crate::volume::{Supervision, Volume};
use crate::writing::{Durability, Requester, StoreCause};
use bytes::Bytes;
use dfs_client::mount_point::MountStatus;
use dfs_client::{Client, Right, SubqueueId, World};
use dfs_core::model::{EntryKind, IfExists};
use dfs_core::wire::metadata::{
    ActorInfo, AttributeChange, CAPABILITY_ATTRIBUTE, ExtendedChange, FileAttributes, FileOwner,
    FileType, is_acl, is_privileged_attribute,
};
use dfs_supervision::supervisor::GaveUp;
use futures_util::FutureExt;
use root::RootAttributes;
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::Instant;

/// Why the kernel asks for attributes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AttributeUse {
    Stat,
    Read,
}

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
    caller: Caller,
    root: Arc<RootAttributes>,
    supervision: Arc<Supervision>,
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
        self.volume.listings.list(&mut self.directory, self.thread, add);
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
        let supervision = Supervision::start(&volume).await?;
        Ok(FileSystem {
            root: Arc::new(RootAttributes::new(&volume)),
            volume,
            caller: Caller::default(),
            supervision: Arc::new(supervision),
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
        self.volume.kernel.connect_kernel(cache);
    }

    /// Returns the mount's status, including the number of files with unstored changes.
    #[must_use]
    pub fn status(&self) -> MountStatus {
        self.volume.writing.losses.status()
    }

    /// Returns true if a background write-back or the queue may still commit changes.
    #[must_use]
    pub fn is_storing(&self) -> bool {
        self.volume.writing.losses.is_storing()
    }

    /// Returns how often changes were dropped because they could not be stored.
    #[must_use]
    pub fn losses(&self) -> u64 {
        self.volume.writing.losses.loss_count()
    }

    /// Waits until a background task fails and cannot be restarted.
    ///
    /// The caller must then call [`FileSystem::stop`].
    pub async fn failed(&self) -> GaveUp {
        self.supervision.failed().await
    }

    /// Returns true once a background task has failed and cannot be restarted.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.failed().now_or_never().is_some()
    }

    /// Returns the background loops of the mount and of its client, with their restarts.
    #[must_use]
    pub fn loops(&self) -> Vec<ActorInfo> {
        self.supervision.loops()
    }

    /// Writes back the changes of all files, refuses further ones, and ends the session.
    ///
    /// # Errors
    /// A background task has failed, or some changes could not be stored. The log names their
    /// files.
    pub async fn stop(&self) -> Result<(), MountError> {
        self.supervision.stop().await
    }

    /// Drops the changes that [`FileSystem::stop`] still waits for, and saves their files
    /// on the local disk.
    pub async fn abandon(&self) {
        self.volume.abandon().await;
    }

    /// Returns total and free space for statfs(2), from the enclosing quota or the whole cluster.
    pub async fn space(&self, inode: InodeNumber) -> Result<SpaceUse, Errno> {
        self.volume.writing.space.space(&*self.inode(inode).await?).await
    }

    /// Looks up a name in a directory.
    ///
    /// To support NFS file handles, `.` finds any inode by its number, and `..` finds a directory's
    /// parent.
    pub async fn look_up(&self, directory: InodeNumber, name: &OsStr) -> Result<Entry, Errno> {
        let inode = match name.as_encoded_bytes() {
            b"." => self.volume.names.find_by_handle(directory).await?,
            b".." => {
                let child = self.inode(directory).await?;
                self.volume.reading.update_attributes(&child).await?;
                self.volume.names.find_parent(&child).await?
            }
            _ => {
                let request = self.volume.names.begin_lookup(directory, name);
                let parent = self.inode(directory).await?;

                // During a series of file creations, prefetch the free space at the same time.
                let creation = parent.state.lock().edit().take_creation_run();
                let prefetch = self.volume.writing.space.prepare_creation(&parent, creation);
                let inode =
                    self.volume.names.look_up(&parent, name, self.caller.thread, prefetch).await?;
                self.volume.names.remember_if_listable(&inode);
                let keeps_pages =
                    can_void_reply(&inode) && self.volume.kernel.drop_written_pages(&inode).await;
                self.volume.reading.update_found(&inode, self.caller.thread).await?;

                drop(request);
                let name = EntryName::new(parent.id, name);
                let entry = if keeps_pages {
                    self.volume.names.entry_with_old_mtime(&inode)
                } else {
                    self.volume.names.entry_in(directory, &name, &inode, self.caller.thread)
                };
                self.volume.kernel.handle_reply(&inode, entry.attributes_valid, self.caller.thread);

                // An unreadable file can still be found.
                let _ = self.volume.reading.announce_growth(&inode, entry.attributes.size).await;
                return Ok(entry);
            }
        };

        self.volume.reading.update_found(&inode, self.caller.thread).await?;
        Ok(self.announced_entry(&inode).await)
    }

    /// Returns an entry for a reply, once the kernel can safely take its size.
    async fn announced_entry(&self, inode: &Arc<Inode>) -> Entry {
        let entry = self.volume.names.entry(inode);
        self.volume.kernel.handle_reply(inode, entry.attributes_valid, self.caller.thread);

        // An unreadable file can still be found.
        let _ = Box::pin(self.volume.reading.announce_growth(inode, entry.attributes.size)).await;
        entry
    }

    /// Drops `entries` of the kernel's references to an inode. Each [`Entry`] gave it one.
    pub fn forget(&self, inode: InodeNumber, entries: u64) {
        self.volume.names.forget(inode, entries);
    }

    /// Returns an inode's attributes, after refreshing them and the kernel's page cache if needed.
    pub async fn attributes(&self, inode: InodeNumber) -> Result<Attributes, Errno> {
        self.volume.names.handle_attribute_request(self.caller.thread);
        let inode = self.volume.names.inode(inode, self.caller).await?;
        let attributes = self.current_attributes(&inode, AttributeUse::Stat).await?;

        // `stat` works on an unreadable file.
        let _ = self.volume.reading.announce_growth(&inode, attributes.size).await;
        Ok(attributes)
    }

    async fn current_attributes(
        &self,
        inode: &Arc<Inode>,
        purpose: AttributeUse,
    ) -> Result<Attributes, Errno> {
        let request = inode.state.lock().kernel().begin_request();
        let since = self.volume.names.begin_attribute_request(inode);
        self.root.update(inode, since).await?;
        let kernel = &self.volume.kernel;
        let may_keep_pages = purpose == AttributeUse::Read || can_void_reply(inode);
        let keeps_pages = may_keep_pages && kernel.drop_written_pages(inode).await;
        kernel.drop_unnoticed_stale_pages(inode).await;

        drop(request);
        inode.state.lock().kernel_mut().handle_asked(self.caller.thread, Instant::now());
        let names = &self.volume.names;
        let mut attributes = match purpose {
            AttributeUse::Read if keeps_pages => names.show(inode, ShowMode::OldMtime),
            AttributeUse::Read if kernel.protect(inode) => names.show(inode, ShowMode::Protected),
            AttributeUse::Stat if keeps_pages && can_void_reply(inode) => {
                kernel.drop_attributes(inode.number());
                names.show(inode, ShowMode::Voided)
            }
            _ => names.finish_attribute_request(inode),
        };
        if self.root.is_unconfirmed(attributes.number) {
            attributes.valid = Duration::ZERO;
        }
        kernel.handle_reply(inode, attributes.valid, self.caller.thread);
        Ok(attributes)
    }

    /// Returns an open file's attributes, which the kernel requests before a read.
    ///
    /// Fails with `EIO` if a cluster recovery rolled the file back while `handle` was open, or if
    /// `handle` has lost a lock or changes.
    pub async fn attributes_of_open(
        &self,
        inode: InodeNumber,
        handle: HandleNumber,
    ) -> Result<Attributes, Errno> {
        let inode = self.volume.names.inode(inode, self.caller).await?;
        let attributes = self.current_attributes(&inode, AttributeUse::Read).await?;

        // Run the check only if the handle is known and belongs to this inode.
        if let Ok(file) = self.volume.kernel.file(handle)
            && file.inode.number() == inode.number()
        {
            file.check_revision(self.volume.context.client.history())?;
            self.volume.locks.check_reader(&file, handle).await?;
        }

        // Only a direct read relies on the new size. Any other read meets the error itself.
        let result = self.volume.reading.announce_growth(&inode, attributes.size).await;
        if inode.state.lock().handles().has_direct_reader() {
            result?;
        }
        Ok(attributes)
    }

    /// Returns true if all files appear as the mount's user's, and only grants control access.
    ///
    /// The caller then need not check owners and modes.
    #[must_use]
    pub fn is_personal(&self) -> bool {
        self.volume.context.settings.is_personal
    }

    /// Fails with `EACCES` unless the user has the permissions in `mask`: access(2).
    pub async fn check_access(&self, inode: InodeNumber, mask: i32) -> Result<(), Errno> {
        let inode = self.inode(inode).await?;
        let Attributes { kind, mode, .. } = self.volume.names.attributes(&inode);

        // Keep `cd` out of a removed directory whose name the kernel has cached.
        if kind == FileKind::Directory
            && self.volume.reading.update_attributes(&inode).await == Err(Errno::STALE)
        {
            return Err(Errno::STALE);
        }

        if mask & libc::W_OK != 0 {
            self.volume.names.require(&inode, Right::Write.into()).await?;
        }

        // Skip the read check for a directory, because the user may have rights only on a
        // subdirectory.
        if mask & libc::R_OK != 0 && kind != FileKind::Directory {
            self.volume.names.require(&inode, Right::Read.into()).await?;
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
            let is_other_user = request.user.is_some_and(|id| id != volume.context.owner().user);
            let is_other_group = request.group.is_some_and(|id| id != volume.context.owner().group);
            if is_other_user || is_other_group {
                return Err(Errno::PERM);
            }
            request.user = None;
            request.group = None;
        }

        // Only `ftruncate` needs its handle.
        let file = match request.handle {
            Some(handle) if request.size.is_some() => Some(volume.kernel.file(handle)?),
            _ => None,
        };
        let update = self.volume.writing.plan_attribute_update(&inode, request, self.caller);
        let user = (!request.is_open_to_writers()).then_some(self.caller.user);

        // A truncation is a write, so it ends the process's group of removals for `undelete`.
        if request.size.is_some() {
            self.volume.writing.end_operation(self.caller);
        }
        let requester = self.requester()?;

        // truncate(2) has no handle, so make the checks that `open` would have made.
        if request.size.is_some() && file.is_none() {
            volume.reading.confirm(&inode).await?;
            volume.names.require(&inode, Right::Write.into()).await?;
            if inode.is_write_once() {
                return Err(Errno::PERM);
            }
        }

        let is_admitted = match file.as_deref().zip(request.size) {
            Some((file, size)) => {
                Box::pin(direct_write::admit_truncation(self, file, size)).await?
            }
            None => true,
        };
        if is_admitted {
            volume
                .writing
                .set_attributes(&inode, update, request.size, file.as_deref(), user, requester)
                .await?;
        }

        // The reply may show another machine's appends. During a truncation, the kernel holds back
        // the writes that an invalidation would wait for.
        let attributes = volume.names.attributes(&inode);
        inode.state.lock().kernel_mut().retract_announcement();
        volume.kernel.handle_reply(&inode, attributes.valid, self.caller.thread);
        if request.size.is_none() {
            let _ = Box::pin(volume.reading.announce_growth(&inode, attributes.size)).await;
        } else {
            inode.state.lock().handle_kernel_truncation(attributes.size);
        }
        Ok(attributes)
    }

    /// Returns true if an inode is a file whose cached mode has the set-group-ID bit.
    pub(crate) async fn is_set_group_id_file(&self, number: InodeNumber) -> bool {
        let inode = self.volume.names.inode(number, self.caller).await;
        inode.is_ok_and(|inode| inode.state.lock().shown().has_set_group_id())
    }

    /// Returns the value of an extended attribute.
    pub async fn extended(&self, inode: InodeNumber, name: &str) -> Result<Vec<u8>, Errno> {
        check_namespace(self, name)?;

        // The kernel asks for capabilities before writes, which must not wait for the cluster.
        let inode = if name == CAPABILITY_ATTRIBUTE {
            self.volume.names.inode(inode, self.caller).await?
        } else {
            self.fresh_inode(inode).await?
        };
        // Only these attributes need the permission to read.
        if name.starts_with("user.") {
            self.volume.names.check_user(&inode, self.caller.user)?;
        }

        // After `ENODATA`, `ls -l` would look up every further file again for its label.
        let absence = if name == "security.selinux" { Errno::NOTSUP } else { Errno::NODATA };
        let state = inode.state.lock();
        let shown = state.shown();
        let attribute = shown.extended().find(|(stored_name, _)| *stored_name == name);
        attribute.map(|(_, value)| value.clone()).ok_or(absence)
    }

    /// Returns the names of the extended attributes. Only root sees `trusted.*`: xattr(7).
    pub async fn extended_names(&self, inode: InodeNumber) -> Result<Vec<String>, Errno> {
        let inode = self.fresh_inode(inode).await?;
        let state = inode.state.lock();
        Ok(state
            .shown()
            .extended()
            .map(|(name, _)| name.clone())
            .filter(|name| check_namespace(self, name).is_ok())
            .filter(|name| self.caller.user == ROOT_USER || !name.starts_with("trusted."))
            .collect())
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
        check_namespace(self, &change.name)?;

        // The kernel also lets the root of a user namespace set capabilities. It removes them on
        // behalf of any writer, so leave removals to its check.
        let needs_root = is_privileged_attribute(&change.name) && change.value.is_some();
        if needs_root && self.caller.user != ROOT_USER {
            return Err(Errno::PERM);
        }

        // Linux ignores `XATTR_CREATE` and `XATTR_REPLACE` for access control lists.
        let must_exist = if is_acl(&change.name) { None } else { must_exist };
        self.volume
            .writing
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
        self.volume.names.check_reserved_name(&parent, name)?;
        let inherited_bits = u32::from(self.volume.names.attributes(&parent).mode) & libc::S_ISGID;
        // `FileType` has no variant for directories, so `Regular` is a placeholder.
        let attributes = self.volume.writing.begin_creation(
            self.caller,
            &parent,
            FileType::Regular,
            mode | inherited_bits,
            owner,
        );

        let inode = self
            .volume
            .writing
            .make_directory(&parent, name, attributes, self.requester()?)
            .await
            .inspect_err(|error| {
                self.volume.writing.losses.handle_failure(self.subqueue(), *error)
            })?;
        self.volume.reading.handle_name_won(Some(inode.id)).await;
        let name = EntryName::new(parent.id, name);
        Ok(self.volume.names.entry_in(directory, &name, &inode, self.caller.thread))
    }

    /// Creates and stores an empty file, a named pipe, a socket or a device: mknod(2).
    ///
    /// `mode` includes the file type.
    pub async fn make_node(
        &self,
        directory: InodeNumber,
        name: &OsStr,
        file_type: FileType,
        mode: u32,
        owner: FileOwner,
    ) -> Result<Entry, Errno> {
        let directory = self.mutable(directory).await?;
        let attributes =
            self.volume.writing.begin_creation(self.caller, &directory, file_type, mode, owner);
        let file = self.create_file(&directory, name, attributes, libc::O_EXCL).await?;

        self.volume
            .writing
            .store_created(&file, self.volume.writing.deferred.close_durability())
            .await?;
        self.volume.reading.handle_name_won(Some(file.inode.id)).await;
        Ok(self.volume.names.entry(&file.inode))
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
        let attributes = self.volume.writing.begin_creation(
            self.caller,
            &directory,
            FileType::Symlink,
            0o777,
            owner,
        );

        // A symbolic link is a file whose content is the target.
        let link = self.create_file(&directory, name, attributes, libc::O_EXCL).await?;
        let offset = 0;
        let open_flags = 0;
        let origin = WriteOrigin::Call(open_flags);
        self.volume.writing.write(&link, offset, target.into(), origin, Author::default()).await?;

        self.volume
            .writing
            .store_created(&link, self.volume.writing.deferred.close_durability())
            .await?;
        self.volume.reading.handle_name_won(Some(link.inode.id)).await;
        Ok(self.volume.names.entry(&link.inode))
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
        self.volume.names.check_reserved_name(&directory, name)?;
        // Treat a snapshot as another file system, which hard links cannot reach.
        inode.check_mutable().or(Err(Errno::XDEV))?;

        let volume = Arc::clone(&self.volume);
        let name = name.to_owned();
        let requester = self.requester()?;
        // Creating a name ends the process's group of removals that `undelete` undoes together.
        self.volume.writing.end_operation(self.caller);

        let linked_inode = self
            .change_names(
                async move { volume.writing.link(&inode, &directory, &name, requester).await },
            )
            .await?;
        self.volume.reading.handle_name_won(Some(linked_inode.id)).await;
        Ok(self.announced_entry(&linked_inode).await)
    }

    /// Returns the target of a symbolic link.
    pub async fn read_link(&self, inode: InodeNumber) -> Result<Bytes, Errno> {
        self.volume.reading.read_link(&*self.inode(inode).await?).await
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
        let requester = Requester {
            operation: Some(self.volume.writing.operation(self.caller)),
            ..self.unadmitted_requester()?
        };

        let removed_name = EntryName::new(directory.id, &name);
        volume.writing.store_before_removal(&removed_name, self.caller.process).await?;
        self.change_names(
            async move { volume.writing.remove(&directory, &name, kind, requester).await },
        )
        .await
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
        self.volume.names.check_reserved_name(&new_parent, &new_name)?;
        // A rename can replace a file, so tag it with the id that groups removals for `undelete`.
        let requester = Requester {
            operation: Some(self.volume.writing.operation(self.caller)),
            ..self.requester()?
        };

        let removed_name = EntryName::new(old_parent.id, &old_name);
        volume.writing.store_before_removal(&removed_name, self.caller.process).await?;

        let _move = self.volume.names.begin_move(old_directory, new_directory).await;
        self.change_names(async move {
            let replaces = if_exists == IfExists::Replace;
            let renaming = volume.writing.rename(
                &old_parent,
                &old_name,
                &new_parent,
                &new_name,
                replaces,
                requester,
            );
            renaming.await?;
            volume.reading.handle_name_won(None).await;
            Ok(())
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
        volume.writing.store_before_removal(&first, self.caller.process).await?;

        let _move = self.volume.names.begin_move(first_directory, second_directory).await;
        self.change_names(async move {
            volume.writing.exchange(first, second, requester).await?;
            volume.reading.handle_name_won(None).await;
            Ok(())
        })
        .await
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
        let attributes = self.volume.writing.begin_creation(
            self.caller,
            &directory,
            FileType::Regular,
            mode,
            owner,
        );
        let file = self.create_file(&directory, name, attributes, flags).await?;
        file.inode.state.lock().edit().begin_file(file.writer);
        let creator = Caller { user: owner.user, group: owner.group, ..self.caller };
        self.volume.names.record_opener(&file.inode, creator, flags | libc::O_CREAT);

        // Store or queue the name now. Otherwise another machine could give it to a file of its own,
        // which would then get this handle's writes. A draft is never written in place, and with
        // `O_EXCL` a placeholder already holds its name.
        let writing = &self.volume.writing;
        let is_exclusive = flags & libc::O_EXCL != 0;
        let durability =
            if flags & libc::O_DSYNC == 0 { Durability::Queued } else { Durability::Stored };
        match (file.inode.is_draft(), is_exclusive) {
            (true, true) => {}
            (true, false) => writing.check_creation(&directory, &file.inode).await?,
            (false, true) => writing.store_exclusive(&file, durability).await?,
            (false, false) => writing.store_created(&file, durability).await?,
        }

        if is_exclusive {
            self.volume.reading.handle_name_won(Some(file.inode.id)).await;
        } else if flags & libc::O_TRUNC != 0 && file.inode.size() > 0 {
            // Another machine took the name after the lookup, so this call has opened its file.
            let author = writing.begin_change(self.caller, self.requester()?.session);
            let lock = writing.losses.lock_inode(&file.inode).await;
            let attributes = AttributeChange::default();
            Box::pin(writing.truncate(&file.inode, lock, 0, attributes, author)).await?;
        }

        self.volume.reading.handle_flags(&file.inode, flags).await;

        // A validity of zero keeps the kernel from caching the new file's attributes.
        let entry =
            Entry { attributes_valid: Duration::ZERO, ..self.volume.names.entry(&file.inode) };
        Ok((entry, self.volume.kernel.register_handle(file, self.caller)))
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
        let attributes = self.volume.writing.begin_creation(
            self.caller,
            &parent,
            FileType::Regular,
            mode,
            owner,
        );

        let file = self
            .volume
            .writing
            .create_nameless(&parent, attributes, flags, self.subqueue())
            .await?;
        file.inode.state.lock().edit().begin_file(file.writer);
        Ok((
            self.volume.names.entry(&file.inode),
            self.volume.kernel.register_handle(file, self.caller),
        ))
    }

    /// Opens a file with these flags of open(2).
    ///
    /// The handle sees every change that any client stored before this call.
    pub async fn open(&self, inode: InodeNumber, flags: i32) -> Result<Opened, Errno> {
        // `O_TRUNC` changes the file, so it needs an author: the caller's lock session, and whether
        // set-ID bits are cleared.
        let truncates = flags & libc::O_TRUNC != 0;
        let author = if truncates {
            self.volume.writing.begin_change(self.caller, self.requester()?.session)
        } else {
            Author::default()
        };

        let inode = self.inode(inode).await?;
        let is_size_shown =
            self.volume.names.check_size_shown(&inode, flags, self.caller.thread)?;

        let is_locked = || self.volume.locks.has_lockers(&inode);
        let file = self.volume.reading.open(&inode, flags, self.caller, author, is_locked).await?;
        self.volume.reading.handle_flags(&inode, flags).await;
        if truncates {
            inode.state.lock().handle_kernel_truncation(0);
        }
        if !is_size_shown && inode.size() > 0 {
            // An unreadable file can still be opened.
            let _ = Box::pin(self.volume.reading.raise_kernel_size(&inode, inode.size())).await;
        }
        if truncates && flags & libc::O_DSYNC != 0 && !file.inode.is_versioned() {
            self.volume.writing.store_durably(&file, StoreCause::Open).await?;
        }
        Ok(self.volume.kernel.register_handle(file, self.caller))
    }

    /// Opens a directory.
    pub async fn open_directory(&self, inode: InodeNumber) -> Result<HandleNumber, Errno> {
        if self.root.is_unconfirmed(inode) {
            self.inode(inode).await?;
        }
        self.volume.writing.handle_listing(self.caller);
        self.volume.listings.open_directory(inode, self.caller).await
    }

    /// Makes the names in a directory, and the writes below it, durable and visible: fsync(2).
    pub async fn synchronise_directory(&self, inode: InodeNumber) -> Result<(), Errno> {
        let directory = self.inode(inode).await?;
        let outcome = self.volume.writing.synchronise_directory(&directory).await;
        self.volume
            .writing
            .deferred
            .synchronise_subqueue(self.subqueue(), directory.id, outcome)
            .await
    }

    /// Returns a directory's entries after `offset`.
    ///
    /// `offset` is zero, or a position from any listing of this directory.
    pub async fn read_directory(
        &self,
        handle: HandleNumber,
        offset: u64,
    ) -> Result<DirectoryPage, Errno> {
        let mut directory = self.volume.listings.directory(handle)?.lock_owned().await;
        self.volume.listings.seek(&mut directory, offset, self.caller).await?;
        Ok(DirectoryPage {
            volume: Arc::clone(&self.volume),
            directory,
            thread: self.caller.thread,
        })
    }

    /// Drops the handle of a directory.
    pub fn release_directory(&self, handle: HandleNumber) {
        self.volume.listings.release_directory(handle);
    }

    /// Runs a link, removal or rename in its own task, which survives an interrupted caller.
    async fn change_names<T: Send + 'static>(
        &self,
        change: impl Future<Output = Result<T, Errno>> + Send + 'static,
    ) -> Result<T, Errno> {
        // If the caller holds locks and is interrupted, the guard delays their release until the
        // change has ended.
        let (sender, receiver) = watch::channel(());
        let _guard = self
            .volume
            .locks
            .session_of(self.caller.process)?
            .map(|_| self.volume.locks.await_change(receiver));
        let name_change = self.volume.kernel.begin_name_change();
        let change = async move {
            // Dropping the sender tells the guard that the change has ended.
            let _guards = (sender, name_change);
            change.await
        };

        let outcome = self.volume.context.run_to_end(change).await;
        outcome
            .inspect_err(|error| self.volume.writing.losses.handle_failure(self.subqueue(), *error))
    }

    /// Returns the subqueue that orders the caller's changes.
    fn subqueue(&self) -> SubqueueId {
        self.volume.writing.deferred.subqueue_of(self.caller)
    }

    /// Describes the caller of a change. Fails if it has lost a lock or deferred changes.
    fn requester(&self) -> Result<Requester, Errno> {
        self.volume.writing.losses.admit_change(self.subqueue())?;
        self.unadmitted_requester()
    }

    /// Describes the caller of a change, even if its subqueue is stopped.
    fn unadmitted_requester(&self) -> Result<Requester, Errno> {
        Ok(Requester {
            subqueue: self.subqueue(),
            process: self.caller.process,
            uid: self.volume.context.uid_of(self.caller),
            session: self.volume.locks.session_of(self.caller.process)?,
            operation: None,
        })
    }

    /// Returns the inode that the kernel knows by `number`, on behalf of the calling thread.
    async fn inode(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        let inode = self.volume.names.inode(number, self.caller).await?;
        self.root.confirm(&inode, self.caller).await?;
        Ok(inode)
    }

    /// Returns an inode that is about to be changed. Fails with `EROFS` if it is in a snapshot.
    async fn mutable(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        let inode = self.inode(number).await?;
        inode.check_mutable()?;
        Ok(inode)
    }

    /// Returns an inode with fresh attributes, for reading its extended attributes.
    async fn fresh_inode(&self, number: InodeNumber) -> Result<Arc<Inode>, Errno> {
        let inode = self.volume.names.inode(number, self.caller).await?;
        self.root.update(&inode, None).await?;
        Ok(inode)
    }

    /// Creates a file. If the caller holds locks, the first commit fails once they are lost.
    async fn create_file(
        &self,
        directory: &Inode,
        name: &OsStr,
        attributes: FileAttributes,
        flags: i32,
    ) -> Result<OpenFile, Errno> {
        self.volume.names.check_reserved_name(directory, name)?;

        let requester = self.requester()?;
        let file =
            self.volume.writing.create(directory, name, attributes, flags, requester).await?;
        let session = requester.session;
        let author = Author {
            session,
            uid: requester.uid,
            process: self.caller.process,
            clears_set_id: false,
        };
        file.inode.state.lock().edit().handle_author(author);
        Ok(file)
    }
}

/// Fails with `EOPNOTSUPP` unless the mount has extended attributes with such a name.
///
/// Only a shared mount has `security.*` and `trusted.*`.
fn check_namespace(files: &FileSystem, name: &str) -> Result<(), Errno> {
    let is_supported = name.starts_with("user.")
        || is_acl(name)
        || (is_privileged_attribute(name) && !files.is_personal());
    is_supported.ok_or(Errno::NOTSUP)
}

fn can_void_reply(inode: &Inode) -> bool {
    inode.state.lock().shown().can_void_reply()
}
