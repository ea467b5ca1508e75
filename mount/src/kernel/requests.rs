//! Receives the requests of the kernel on the thread of `fuser`, and calls the [`FileSystem`] for each.

use super::reply::XattrValue;
use super::tasks::KernelRequests;
use super::{lock, process};
use crate::limit::REQUEST_BYTES_MAX;
use crate::mount_point::{FAILED_STATUS, SOURCE_ATTRIBUTE, STATUS_ATTRIBUTE, TASKS_ATTRIBUTE, describe_tasks};
use crate::{AttributeRequest, Attributes, Caller, FileSystem, HandleNumber, InodeNumber, NewTime, WriteOrigin};
use dfs_client::SpanKind;
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::ACCESS_ACL;
use dfs_core::wire::metadata::{ExtendedChange, FileOwner, LockKind};
use fuser::{
    AccessFlags, BsdFileFlags, CopyFileRangeFlags, FileHandle, Filesystem, INodeNo, InitFlags, KernelConfig, LockOwner,
    OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry,
    ReplyLock, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request, RequestId, TimeOrNow, WriteFlags,
};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::time::SystemTime;

fn inode(number: INodeNo) -> InodeNumber {
    InodeNumber(number.0)
}

fn open(handle: FileHandle) -> HandleNumber {
    HandleNumber(handle.0)
}

fn file_owner(owner: Owner) -> FileOwner {
    FileOwner { user: owner.uid, group: owner.gid }
}

fn attribute_name(name: &OsStr) -> Result<String, Errno> {
    name.to_str().map(str::to_owned).ok_or(Errno::NOTSUP)
}

impl Filesystem for KernelRequests {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let locks = InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS;
        // Without `FUSE_AUTO_INVAL_DATA`, the kernel would serve cached pages for ever without asking.
        let needed =
            InitFlags::FUSE_DO_READDIRPLUS | InitFlags::FUSE_ATOMIC_O_TRUNC | InitFlags::FUSE_AUTO_INVAL_DATA | locks;
        // Files never have capabilities, so the kernel need not ask for them before each write. It then leaves the clearing of
        // set-ID bits to the file system.
        let useful =
            InitFlags::FUSE_HANDLE_KILLPRIV_V2 | InitFlags::FUSE_PARALLEL_DIROPS | InitFlags::FUSE_CACHE_SYMLINKS;
        let useful = useful | InitFlags::FUSE_EXPORT_SUPPORT | InitFlags::FUSE_DONT_MASK;
        // A kernel that enforces access control lists also enforces modes.
        let needed = if self.files.is_personal() { needed } else { needed | InitFlags::FUSE_POSIX_ACL };
        config.add_capabilities(needed | useful & config.capabilities()).map_err(|_| io::ErrorKind::Unsupported)?;
        let _ = (config.set_max_write(REQUEST_BYTES_MAX as u32), config.set_max_background(64));
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        self.serve(request, reply, async move |files| files.look_up(inode(parent), &name).await);
        self.poller.poll();
    }

    fn forget(&self, _: &Request, number: INodeNo, lookups: u64) {
        let files = self.files.clone();
        self.spawn(async move { files.forget(inode(number), lookups) });
    }

    fn getattr(&self, request: &Request, number: INodeNo, handle: Option<FileHandle>, reply: ReplyAttr) {
        self.serve(request, reply, async move |files| match handle {
            Some(handle) => files.attributes_of_open(inode(number), open(handle)).await,
            None => files.attributes(inode(number)).await,
        });
    }

    fn access(&self, request: &Request, number: INodeNo, wanted: AccessFlags, reply: ReplyEmpty) {
        self.serve(request, reply, async move |files| files.check_access(inode(number), wanted.bits()).await);
    }

    fn setattr(
        &self,
        request: &Request,
        number: INodeNo,
        mode: Option<u32>,
        user: Option<u32>,
        group: Option<u32>,
        size: Option<u64>,
        accessed: Option<TimeOrNow>,
        modified: Option<TimeOrNow>,
        _: Option<SystemTime>,
        handle: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        clears_set_id: bool,
        reply: ReplyAttr,
    ) {
        // An empty request is the only sign that `fallocate` or a `chown` without ids must clear the bits.
        let is_empty = mode.or(user).or(group).is_none() && size.is_none() && accessed.or(modified).is_none();
        self.change(request, clears_set_id || is_empty, reply, async move |files| {
            let [accessed, modified] = [accessed, modified].map(|time| match time? {
                TimeOrNow::SpecificTime(time) => Some(NewTime::At(time.into())),
                TimeOrNow::Now => Some(NewTime::Now),
            });
            let change = AttributeRequest { mode, user, group, size, modified, accessed, handle: handle.map(open) };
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
        mode: u32,
        umask: u32,
        device: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        self.make(request, umask, reply, async move |files| {
            files.make_node(inode(parent), &name, mode, device.into(), file_owner(owner)).await
        });
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        self.make(request, umask, reply, async move |files| {
            files.make_directory(inode(parent), &name, mode, file_owner(owner)).await
        });
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.change(request, false, reply, async move |files| files.remove(inode(parent), name, false).await);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = name.to_owned();
        self.change(request, false, reply, async move |files| files.remove(inode(parent), name, true).await);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let (name, target) = (name.to_owned(), target.as_os_str().as_encoded_bytes().to_vec());
        self.change(request, false, reply, async move |files| {
            files.make_link(inode(parent), &name, target, file_owner(owner)).await
        });
    }

    fn link(&self, request: &Request, number: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        self.change(request, false, reply, async move |files| files.link(inode(number), inode(parent), &name).await);
    }

    fn rename(
        &self,
        request: &Request,
        from: INodeNo,
        old: &OsStr,
        to: INodeNo,
        new: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let (from, to) = ((inode(from), old.to_owned()), (inode(to), new.to_owned()));
        self.change(request, false, reply, async move |files| match flags {
            RenameFlags::RENAME_EXCHANGE => files.exchange(from, to).await,
            _ if RenameFlags::RENAME_NOREPLACE.contains(flags) => files.rename(from, to, flags.is_empty()).await,
            _ => Err(Errno::INVAL),
        });
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        flags: i32,
        _: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        let name = name.to_owned();
        self.make(request, umask, reply, async move |files| {
            files.create(inode(parent), &name, mode, file_owner(owner), flags).await
        });
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: u32,
        umask: u32,
        flags: i32,
        _: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        self.make(request, umask, reply, async move |files| {
            files.create_nameless(inode(parent), mode, file_owner(owner), flags).await
        });
    }

    fn open(&self, request: &Request, number: INodeNo, flags: OpenFlags, clears_set_id: bool, reply: ReplyOpen) {
        let open = move |files: FileSystem| async move { files.open(inode(number), flags.0).await };
        match flags.0 & libc::O_TRUNC {
            0 => self.serve(request, reply, open),
            _ => self.change(request, clears_set_id, reply, open),
        }
    }

    fn read(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let span = FileSpan { offset, length: length.into() };
        self.serve(request, reply, async move |files| files.read(open(handle), span).await);
    }

    fn write(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        bytes: &[u8],
        kind: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let (thread, origin) = match kind.contains(WriteFlags::FUSE_WRITE_CACHE) {
            true => (0, WriteOrigin::Mapping),
            false => (request.pid(), WriteOrigin::Call(flags.0)),
        };
        let length = bytes.len() as u32;
        let Ok(bytes) = self.scope.run_request(|| self.files.receive(bytes)) else { return };
        let Ok(process) = self.scope.run_request(|| self.processes.process_of(request.pid())) else { return };

        let clears_set_id = kind.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID);
        let caller = Caller { process, thread, clears_set_id, umask: 0 };
        self.serve_thread(thread, reply, async move |files| {
            files.called_by(caller).write(open(handle), offset, bytes, origin).await.map(|()| length)
        });
    }

    fn fallocate(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        const PUNCH_HOLE: i32 = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
        self.change(request, false, reply, async move |files| match mode {
            // After a refusal, the C library would write a byte into each block.
            0 => files.extend(open(handle), offset + length).await,
            PUNCH_HOLE => files.punch_hole(open(handle), offset..offset + length).await,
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
        to: u64,
        length: u64,
        _: CopyFileRangeFlags,
        reply: ReplyWrite,
    ) {
        self.change(request, false, reply, async move |files| {
            files.copy_range(open(source), FileSpan { offset, length }, open(target), to).await
        });
    }

    fn lseek(&self, request: &Request, _: INodeNo, handle: FileHandle, offset: i64, whence: i32, reply: ReplyLseek) {
        // The kernel handles the other values itself.
        let kind = if whence == libc::SEEK_DATA { SpanKind::Data } else { SpanKind::Hole };
        self.serve(request, reply, async move |files| {
            files.find_next(open(handle), offset.cast_unsigned(), kind).await
        });
    }

    fn flush(&self, request: &Request, _: INodeNo, handle: FileHandle, owner: LockOwner, reply: ReplyEmpty) {
        self.serve(request, reply, async move |files| files.flush(open(handle), owner.0).await);
    }

    fn fsync(&self, request: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        self.serve(request, reply, async move |files| files.synchronise(open(handle)).await);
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
        self.serve_thread(0, reply, async move |files| files.release(open(handle)).await);
    }

    fn opendir(&self, request: &Request, number: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        self.change(request, false, reply, async move |files| files.open_directory(inode(number)).await);
    }

    fn readdirplus(&self, request: &Request, _: INodeNo, handle: FileHandle, offset: u64, reply: ReplyDirectoryPlus) {
        self.serve(request, reply, async move |files| files.read_directory(open(handle), offset).await);
    }

    fn fsyncdir(&self, request: &Request, number: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.serve(request, reply, async move |files| files.synchronise_directory(inode(number)).await);
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.serve_thread(0, reply, async move |files| {
            files.release_directory(open(handle));
            Ok(())
        });
    }

    fn statfs(&self, request: &Request, number: INodeNo, reply: ReplyStatfs) {
        self.serve(request, reply, async move |files| files.space(inode(number)).await);
    }

    fn setxattr(
        &self,
        request: &Request,
        number: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: i32,
        _: u32,
        reply: ReplyEmpty,
    ) {
        let change = attribute_name(name).map(|name| ExtendedChange { name, value: Some(value.to_vec()) });
        let must_exist = (flags != 0).then_some(flags & libc::XATTR_REPLACE != 0);
        let is_unprivileged = name == ACCESS_ACL && request.uid() != Some(0) && !self.files.is_personal();
        let read_groups = || Vec::from_iter(process::groups(request.pid()).into_iter().chain(request.gid()));
        let Ok(groups) = self.scope.run_request(|| is_unprivileged.then(read_groups)) else { return };

        self.change(request, false, reply, async move |files| {
            // As with chmod(2), only a member of the group keeps the set-group-ID bit. The kernel leaves that to the file system.
            if let Some(groups) = groups {
                let Attributes { mode, owner, .. } = files.attributes(inode(number)).await?;
                if u32::from(mode) & libc::S_ISGID != 0 && !groups.contains(&owner.group) {
                    let mode = Some(u32::from(mode) & !libc::S_ISGID);
                    files
                        .set_attributes(inode(number), AttributeRequest { mode, ..AttributeRequest::default() })
                        .await?;
                }
            }
            files.set_extended(inode(number), change?, must_exist).await
        });
    }

    fn removexattr(&self, request: &Request, number: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let change = attribute_name(name).map(|name| ExtendedChange { name, value: None });
        self.change(request, false, reply, async move |files| {
            files.set_extended(inode(number), change?, Some(true)).await
        });
    }

    fn getxattr(&self, request: &Request, number: INodeNo, name: &OsStr, room: u32, reply: ReplyXattr) {
        let is_owner = request.uid().is_some_and(|user| user == 0 || user == self.files.owner().user);
        if name == STATUS_ATTRIBUTE && is_owner {
            return self.serve(request, reply, async move |files| match files.has_failed() {
                true => Err(FAILED_STATUS),
                false => Ok(XattrValue { bytes: files.status().encode(), room }),
            });
        } else if name == TASKS_ATTRIBUTE && is_owner {
            let statistics = self.scope.task_statistics();
            return self.serve(request, reply, async move |_| {
                Ok(XattrValue { bytes: describe_tasks(&statistics).into_bytes(), room })
            });
        } else if name == SOURCE_ATTRIBUTE {
            return self.serve(request, reply, async move |files| {
                Ok(XattrValue { bytes: files.source().ok_or(Errno::NODATA)?.encode(), room })
            });
        }
        let name = attribute_name(name);
        self.serve(request, reply, async move |files| {
            Ok(XattrValue { bytes: files.extended(inode(number), &name?).await?, room })
        });
        self.poller.poll();
    }

    fn listxattr(&self, request: &Request, number: INodeNo, room: u32, reply: ReplyXattr) {
        self.serve(request, reply, async move |files| {
            let names = files.extended_names(inode(number)).await?.into_iter();
            Ok(XattrValue { bytes: names.flat_map(|name| (name + "\0").into_bytes()).collect(), room })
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
        mode: i32,
        _: u32,
        reply: ReplyLock,
    ) {
        let lock = lock::request(LockKind::Record, owner, first..=last, mode, false);
        self.serve(request, reply, async move |files| files.find_conflict(open(handle), lock).await);
    }

    fn setlk(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        first: u64,
        last: u64,
        mode: i32,
        _: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        self.serve_lock(
            request,
            open(handle),
            lock::request(LockKind::Record, owner, first..=last, mode, waits),
            reply,
        );
    }

    fn flock(
        &self,
        request: &Request,
        _: INodeNo,
        handle: FileHandle,
        owner: LockOwner,
        mode: i32,
        _: u32,
        waits: bool,
        reply: ReplyEmpty,
    ) {
        self.serve_lock(
            request,
            open(handle),
            lock::request(LockKind::Flock, owner, lock::WHOLE_FILE, mode, waits),
            reply,
        );
    }

    fn interrupt(&self, _: &Request, request: RequestId) -> Result<(), fuser::Errno> {
        self.interrupts.interrupt(request);
        Ok(())
    }
}
