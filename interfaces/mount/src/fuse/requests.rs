//! Receives the kernel's requests on `fuser`'s thread, and calls the [`FileSystem`] for each.

use super::reply::{Reply, XattrValue};
use super::tasks::{KernelRequests, caller_of};
use super::{lock, process, set_id, signal};
use crate::file_system::has_drafts_below;
use crate::fuse::lock::IfLocked;
use crate::fuse::mount_point::{TASKS_ATTRIBUTE, describe_tasks};
use crate::fuse::tasks::SetId;
use crate::limit::REQUEST_BYTES_MAX;
use crate::{
    AttributeRequest, Attributes, Caller, FileSystem, HandleNumber, InodeNumber, NewTime,
    WriteOrigin,
};
use dfs_client::SpanKind;
use dfs_client::mount_point::{FAILED_STATUS, SOURCE_ATTRIBUTE, STATUS_ATTRIBUTE};
use dfs_core::model::{EntryKind, IfExists};
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{ACCESS_ACL, ExtendedChange, FileOwner, FileType, LockKind};
use fuser::{
    AccessFlags, CopyFileRangeFlags, FallocateFlags, FileHandle, Filesystem, INodeNo, InitFlags,
    KernelConfig, LockOwner, LockType, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyCopyFileRange, ReplyCreate, ReplyData, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry,
    ReplyLock, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, Request,
    RequestId, SecurityContext, SetAttr, StatxMask, TimeOrNow, Whence, WriteFlags, XattrFlags,
};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The most background requests that the kernel may have in flight: read-ahead and direct I/O.
///
/// They are shared by all files, so a few guests' stalled queues of 128 must not use them up. Each
/// can be a write of 1 MiB that waits in a temporary file.
const BACKGROUND_REQUESTS_MAX: u16 = 1024;

fn inode(number: INodeNo) -> InodeNumber {
    InodeNumber(number.0)
}

fn handle_number(handle: FileHandle) -> HandleNumber {
    HandleNumber(handle.0)
}

fn file_owner(owner: Owner) -> FileOwner {
    FileOwner { user: owner.uid, group: owner.gid }
}

fn mode_bits(mode: Mode) -> u32 {
    mode.bits().into()
}

fn attribute_name(name: &OsStr) -> Result<String, Errno> {
    name.to_str().map(str::to_owned).ok_or(Errno::NOTSUP)
}

fn new_time(time: TimeOrNow) -> NewTime {
    match time {
        TimeOrNow::SpecificTime(time) => NewTime::At(time.into()),
        TimeOrNow::Now => NewTime::Now,
    }
}

impl KernelRequests {
    /// Returns the process of a request that may be queued, or else 0. `None` after a panic.
    fn submitter(&self, request: &Request, flags: OpenFlags) -> Option<u32> {
        if flags.0 & libc::O_DIRECT == 0 {
            return Some(0);
        }
        self.scope.run_request(|| self.processes.process_of(request.pid())).ok()
    }

    fn serve_attributes(
        &self,
        request: &Request,
        number: INodeNo,
        handle: Option<FileHandle>,
        reply: impl Reply<Attributes>,
    ) {
        self.serve(request, reply, async move |files| match handle {
            Some(handle) => files.attributes_of_open(inode(number), handle_number(handle)).await,
            None => files.attributes(inode(number)).await,
        });
    }
}

impl Filesystem for KernelRequests {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Without `FUSE_AUTO_INVAL_DATA`, the kernel would never revalidate its cached pages.
        let mut required_flags = InitFlags::FUSE_DO_READDIRPLUS
            | InitFlags::FUSE_ATOMIC_O_TRUNC
            | InitFlags::FUSE_AUTO_INVAL_DATA
            | InitFlags::FUSE_POSIX_LOCKS
            | InitFlags::FUSE_FLOCK_LOCKS;

        // Leave access control lists off in a personal (single-user) mount, where only the cluster
        // checks access. They would make the kernel enforce modes too.
        if !self.startup.settings.is_personal {
            required_flags |= InitFlags::FUSE_POSIX_ACL;
        }

        // `FUSE_HANDLE_KILLPRIV_V2` stops the kernel from asking for file capabilities before each
        // write. In return, the mount must clear set-ID bits itself. `FUSE_ASYNC_DIO` lets a queue of
        // direct requests arrive at once. In return, the mount must honour `O_DSYNC` itself.
        let optional_flags = InitFlags::FUSE_HANDLE_KILLPRIV_V2
            | InitFlags::FUSE_ASYNC_DIO
            | InitFlags::FUSE_PARALLEL_DIROPS
            | InitFlags::FUSE_CACHE_SYMLINKS
            | InitFlags::FUSE_EXPORT_SUPPORT
            | InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP
            | InitFlags::FUSE_DONT_MASK;

        let flags = required_flags | (optional_flags & config.capabilities());
        config.add_capabilities(flags).map_err(|_| io::ErrorKind::Unsupported)?;
        let can_map_direct_files = flags.contains(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP);
        self.startup.can_map_direct_files.store(can_map_direct_files, Ordering::Relaxed);

        let _ = config.set_max_write(REQUEST_BYTES_MAX as u32);
        let _ = config.set_max_background(BACKGROUND_REQUESTS_MAX);
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        self.serve(request, reply, async move |files| files.look_up(inode(parent), &name).await);
        // Busy-poll briefly, because another request often follows within microseconds.
        self.poller.poll();
    }

    fn forget(&self, _: &Request, number: INodeNo, lookups: u64) {
        let Some(files) = self.startup.files().cloned() else { return };
        self.spawn(async move { files.forget(inode(number), lookups) });
    }

    fn getattr(
        &self,
        request: &Request,
        number: INodeNo,
        handle: Option<FileHandle>,
        reply: ReplyAttr,
    ) {
        self.serve_attributes(request, number, handle, reply);
    }

    /// Linux sends this instead of `getattr` if the program also asks for the birth time.
    fn statx(
        &self,
        request: &Request,
        number: INodeNo,
        handle: Option<FileHandle>,
        _mask: StatxMask,
        reply: ReplyStatx,
    ) {
        self.serve_attributes(request, number, handle, reply);
    }

    fn access(&self, request: &Request, number: INodeNo, mask: AccessFlags, reply: ReplyEmpty) {
        self.serve(request, reply, async move |files| {
            files.check_access(inode(number), mask.bits()).await
        });
    }

    fn setattr(
        &self,
        request: &Request,
        number: INodeNo,
        SetAttr { mode, uid: user, gid: group, size, atime: accessed, mtime: modified, .. }: SetAttr,
        handle: Option<FileHandle>,
        clears_set_id: bool,
        reply: ReplyAttr,
    ) {
        let mode = mode.map(mode_bits);

        // Treat an empty request as "clear the set-ID bits". The kernel sends one for `fallocate`,
        // and for a `chown` without ids.
        let is_empty =
            mode.or(user).or(group).is_none() && size.is_none() && accessed.or(modified).is_none();

        let set_id = if clears_set_id || is_empty { SetId::Clear } else { SetId::Keep };
        self.serve_with_process(request, set_id, reply, async move |files| {
            set_id::before_change(&files, inode(number)).await?;

            let accessed = accessed.map(new_time);
            let modified = modified.map(new_time);

            let change = AttributeRequest {
                mode,
                user,
                group,
                size,
                modified,
                accessed,
                handle: handle.map(handle_number),
            };
            files.set_attributes(inode(number), change).await
        });
    }

    fn readlink(&self, request: &Request, number: INodeNo, reply: ReplyData) {
        self.serve(request, reply, async move |files| files.read_link(inode(number)).await);
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: fuser::FileType,
        mode: Mode,
        umask: Mode,
        device: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let file_type = match kind {
            fuser::FileType::RegularFile => FileType::Regular,
            fuser::FileType::NamedPipe => FileType::Fifo,
            fuser::FileType::Socket => FileType::Socket,
            fuser::FileType::CharDevice => FileType::CharacterDevice(device.into()),
            fuser::FileType::BlockDevice => FileType::BlockDevice(device.into()),
            fuser::FileType::Directory | fuser::FileType::Symlink => {
                return reply.error(fuser::Errno::EINVAL);
            }
        };

        let name = name.to_owned();
        self.serve_creation(request, mode_bits(umask), reply, async move |files| {
            files
                .make_node(inode(parent), &name, file_type, mode_bits(mode), file_owner(owner))
                .await
        });
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        self.serve_creation(request, mode_bits(umask), reply, async move |files| {
            files.make_directory(inode(parent), &name, mode_bits(mode), file_owner(owner)).await
        });
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.serve_with_process(request, SetId::Keep, reply, async move |files| {
            files.remove(inode(parent), name, EntryKind::File).await
        });
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.serve_with_process(request, SetId::Keep, reply, async move |files| {
            files.remove(inode(parent), name, EntryKind::Directory).await
        });
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        let target = target.as_os_str().as_encoded_bytes().to_vec();
        self.serve_with_process(request, SetId::Keep, reply, async move |files| {
            files.make_link(inode(parent), &name, target, file_owner(owner)).await
        });
    }

    fn link(
        &self,
        request: &Request,
        number: INodeNo,
        parent: INodeNo,
        name: &OsStr,
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        self.serve_with_process(request, SetId::Keep, reply, async move |files| {
            files.link(inode(number), inode(parent), &name).await
        });
    }

    fn rename(
        &self,
        request: &Request,
        old_parent: INodeNo,
        old_name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let old_name = old_name.to_owned();
        let new_name = new_name.to_owned();
        let replaces = flags.is_empty();

        self.serve_with_process(request, SetId::Keep, reply, async move |files| {
            if flags == RenameFlags::RENAME_EXCHANGE {
                files.exchange(inode(old_parent), old_name, inode(new_parent), new_name).await
            } else if replaces || flags == RenameFlags::RENAME_NOREPLACE {
                let if_exists = if replaces { IfExists::Replace } else { IfExists::Fail };
                files
                    .rename(inode(old_parent), old_name, inode(new_parent), new_name, if_exists)
                    .await
            } else {
                Err(Errno::INVAL)
            }
        });
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let name = name.to_owned();
        self.serve_creation(request, mode_bits(umask), reply, async move |files| {
            files.create(inode(parent), &name, mode_bits(mode), file_owner(owner), flags.0).await
        });
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        self.serve_creation(request, mode_bits(umask), reply, async move |files| {
            files.create_nameless(inode(parent), mode_bits(mode), file_owner(owner), flags.0).await
        });
    }

    fn open(
        &self,
        request: &Request,
        number: INodeNo,
        flags: OpenFlags,
        clears_set_id: bool,
        reply: ReplyOpen,
    ) {
        let open = move |files: FileSystem| async move {
            set_id::before_change(&files, inode(number)).await?;
            files.open(inode(number), flags.0).await
        };

        // Only a truncating `open` changes the file, and therefore needs the caller's process id.
        if flags.0 & libc::O_TRUNC == 0 {
            self.serve(request, reply, open);
        } else {
            let set_id = if clears_set_id { SetId::Clear } else { SetId::Keep };
            self.serve_with_process(request, set_id, reply, open);
        }
    }

    fn read(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u32,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let span = FileSpan { offset, length: length.into() };
        let Some(submitter) = self.submitter(request, flags) else { return };
        self.serve(request, reply, async move |files| {
            signal::until_exit(submitter, files.read(handle_number(handle), span, flags.0)).await
        });
    }

    fn write(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        bytes: &[u8],
        kind: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        // Attribute memory-mapped writes to thread 0 (unknown), so that no signal interrupts them.
        let is_from_mapping = kind.contains(WriteFlags::FUSE_WRITE_CACHE);
        let thread = if is_from_mapping { 0 } else { request.pid() };
        let origin =
            if is_from_mapping { WriteOrigin::Mapping } else { WriteOrigin::Call(flags.0) };

        let length = bytes.len() as u32;
        // If one of these steps fails or panics, return. The dropped reply then sends `EIO`.
        let Some(files) = self.startup.files() else { return };
        let Ok(bytes) = self.scope.run_request(|| files.receive(bytes)) else { return };
        let Ok(process) = self.scope.run_request(|| self.processes.process_of(request.pid()))
        else {
            return;
        };

        let may_be_queued = flags.0 & libc::O_DIRECT != 0 && !is_from_mapping;
        let submitter = if may_be_queued { process } else { 0 };

        let clears_set_id = kind.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID);
        let caller = Caller { process, thread, clears_set_id, ..caller_of(request) };
        self.serve_thread(thread, reply, async move |files| {
            let files = files.called_by(caller);
            let steps = async {
                set_id::before_change(&files, inode(number)).await?;
                files.write(handle_number(handle), offset, bytes, origin).await
            };
            let write = files.run_write(handle_number(handle), origin, steps);
            signal::until_exit(submitter, write).await.map(|()| length)
        });
    }

    fn fallocate(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        const PUNCH_HOLE: i32 = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;

        // The kernel has asked to clear the bits that it knows. Another machine may have set more.
        let set_id = if request.uid() == Some(0) { SetId::Keep } else { SetId::Clear };
        self.serve_with_process(request, set_id, reply, async move |files| match mode.bits() {
            // Only this mount knows of the allocation. After `EOPNOTSUPP`, the C library would write
            // a byte into each block, which reserves nothing.
            0 => {
                files.allocate(handle_number(handle), offset..offset + length).await?;
                files.extend(handle_number(handle), offset + length).await
            }
            libc::FALLOC_FL_KEEP_SIZE => {
                files.allocate(handle_number(handle), offset..offset + length).await
            }
            PUNCH_HOLE => files.punch_hole(handle_number(handle), offset..offset + length).await,
            _ => Err(Errno::OPNOTSUPP),
        });
    }

    fn copy_file_range(
        &self,
        request: &Request,
        _: INodeNo,
        source: FileHandle,
        offset: u64,
        _: INodeNo,
        target: FileHandle,
        target_offset: u64,
        length: u64,
        _: CopyFileRangeFlags,
        reply: ReplyCopyFileRange,
    ) {
        let set_id = if request.uid() == Some(0) { SetId::Keep } else { SetId::Clear };
        self.serve_with_process(request, set_id, reply, async move |files| {
            files
                .copy_range(
                    handle_number(source),
                    FileSpan { offset, length },
                    handle_number(target),
                    target_offset,
                )
                .await
        });
    }

    fn lseek(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        whence: Whence,
        reply: ReplyLseek,
    ) {
        let kind = match whence {
            Whence::Data => SpanKind::Data,
            Whence::Hole => SpanKind::Hole,
        };
        self.serve(request, reply, async move |files| {
            files.find_next(handle_number(handle), offset, kind).await
        });
    }

    fn flush(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        reply: ReplyEmpty,
    ) {
        self.serve(request, reply, async move |files| {
            files.flush(handle_number(handle), owner.0).await
        });
    }

    fn fsync(&self, request: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        self.serve(request, reply, async move |files| {
            files.synchronise(handle_number(handle)).await
        });
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        // Use thread 0 (unknown), so that no signal interrupts the release.
        self.serve_thread(0, reply, async move |files| files.release(handle_number(handle)).await);
    }

    fn opendir(&self, request: &Request, number: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        // Opening a directory needs the caller's process id, because a listing can start a new
        // group of removals for `undelete`.
        self.serve_with_process(request, SetId::Keep, reply, async move |files| {
            files.open_directory(inode(number)).await
        });
    }

    fn readdirplus(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: ReplyDirectoryPlus,
    ) {
        self.serve(request, reply, async move |files| {
            files.read_directory(handle_number(handle), offset).await
        });
    }

    fn fsyncdir(
        &self,
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.serve(request, reply, async move |files| {
            files.synchronise_directory(inode(number)).await?;
            if has_drafts_below(&files, inode(number)).await?
                && process::is_sync_command(files.caller().thread)
            {
                tracing::warn!(
                    "`sync` failed with EBUSY: a file in a bucket with versioning is still being \
                     written; `sync FILE` stores it as a version"
                );
                return Err(Errno::BUSY);
            }
            Ok(())
        });
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        // Use thread 0 (unknown), so that no signal interrupts the release.
        self.serve_thread(0, reply, async move |files| {
            files.release_directory(handle_number(handle));
            Ok(())
        });
    }

    fn statfs(&self, request: &Request, number: INodeNo, reply: ReplyStatfs) {
        let startup = Arc::clone(&self.startup);
        self.serve(request, reply, async move |files| {
            if process::is_unmounting_or_remounting(files.caller().thread, &startup.worker).await {
                return Err(Errno::IO);
            }
            files.space(inode(number)).await
        });
    }

    fn setxattr(
        &self,
        request: &Request,
        number: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let change =
            attribute_name(name).map(|name| ExtendedChange { name, value: Some(value.to_vec()) });
        let must_exist = (!flags.is_empty()).then(|| flags.contains(XattrFlags::XATTR_REPLACE));

        // Setting an access control list clears the set-group-ID bit unless the caller is in the
        // file's group, as chmod(2) does. The kernel leaves that to the file system, and says
        // when only from Linux 5.13 on.
        let sets_acl = name == ACCESS_ACL;

        self.serve_with_process(request, SetId::Keep, reply, async move |files| {
            if sets_acl {
                set_id::clear_foreign_bit(&files, inode(number)).await?;
            }

            files.set_extended(inode(number), change?, must_exist).await
        });
    }

    fn removexattr(&self, request: &Request, number: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        // A change without a value removes the attribute.
        let change = attribute_name(name).map(|name| ExtendedChange { name, value: None });
        let must_exist = Some(true);

        self.serve_with_process(request, SetId::Keep, reply, async move |files| {
            files.set_extended(inode(number), change?, must_exist).await
        });
    }

    fn getxattr(
        &self,
        request: &Request,
        number: INodeNo,
        name: &OsStr,
        buffer_size: u32,
        reply: ReplyXattr,
    ) {
        // The mount serves the `system.dfs.*` attributes itself.
        let is_owner = || {
            request
                .uid()
                .is_some_and(|user| user == 0 || user == rustix::process::geteuid().as_raw())
        };
        if name == STATUS_ATTRIBUTE && is_owner() {
            return self.serve_state(reply, move |startup| {
                if startup.files().is_some_and(FileSystem::has_failed) {
                    return Err(FAILED_STATUS);
                }
                Ok(XattrValue { bytes: startup.status().encode(), buffer_size })
            });
        }

        if name == TASKS_ATTRIBUTE && is_owner() {
            let panics = self.scope.task_statistics().request_panics;
            return self.serve_state(reply, move |startup| {
                let loops = startup.files().map_or_default(FileSystem::loops);
                Ok(XattrValue { bytes: describe_tasks(panics, &loops).into_bytes(), buffer_size })
            });
        }

        if name == SOURCE_ATTRIBUTE {
            return self.serve_state(reply, move |startup| {
                let source = startup.source().ok_or(Errno::NODATA)?;
                Ok(XattrValue { bytes: source.encode(), buffer_size })
            });
        }

        let name = attribute_name(name);
        self.serve(request, reply, async move |files| {
            Ok(XattrValue { bytes: files.extended(inode(number), &name?).await?, buffer_size })
        });
        // Busy-poll briefly, because another request often follows within microseconds.
        self.poller.poll();
    }

    fn listxattr(&self, request: &Request, number: INodeNo, buffer_size: u32, reply: ReplyXattr) {
        self.serve(request, reply, async move |files| {
            let names = files.extended_names(inode(number)).await?.into_iter();
            Ok(XattrValue {
                bytes: names.flat_map(|name| (name + "\0").into_bytes()).collect(),
                buffer_size,
            })
        });
    }

    fn getlk(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        mode: LockType,
        reply: ReplyLock,
    ) {
        let lock = lock::request(LockKind::Record, owner, first..=last, mode, IfLocked::Fail);
        self.serve(request, reply, async move |files| {
            files.find_conflict(handle_number(handle), lock).await
        });
    }

    fn setlk(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        mode: LockType,
        _: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let if_locked = if waits { IfLocked::Wait } else { IfLocked::Fail };
        let lock = lock::request(LockKind::Record, owner, first..=last, mode, if_locked);
        self.serve_lock(request, handle_number(handle), lock, reply);
    }

    fn flock(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        mode: LockType,
        _: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        let if_locked = if waits { IfLocked::Wait } else { IfLocked::Fail };
        let lock = lock::request(LockKind::Flock, owner, lock::WHOLE_FILE, mode, if_locked);
        self.serve_lock(request, handle_number(handle), lock, reply);
    }

    fn interrupt(&self, _: &Request, request: RequestId) -> Result<(), fuser::Errno> {
        self.interrupts.interrupt(request);
        Ok(())
    }
}
