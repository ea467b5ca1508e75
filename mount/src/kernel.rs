//! Receives the requests of the kernel on the thread of `fuser`, and starts a task for each, which also replies.

use crate::error::errno;
use crate::inode::Inode;
use crate::limit::{REQUEST_BYTES_MAX, REQUESTS_BYTES_MAX};
use crate::mount_point::STATUS_ATTRIBUTE;
use crate::signal;
use crate::volume::Volume;
use dfs_core::range::FileSpan;
use dfs_core::wire::metadata::{AttributeChange, ExtendedChange, FileAttributes, FileOwner};
use fuser::{
    BsdFileFlags, Errno, FileHandle, Filesystem, FopenFlags, INodeNo, InitFlags, KernelConfig, LockOwner, OpenFlags,
    Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyLock,
    ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request, TimeOrNow, WriteFlags,
};
use reply::{Reply, XattrValue};
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

mod reply;

pub struct KernelRequests {
    volume: Arc<Volume>,
    runtime: Handle,
    /// Limits the bytes of the writes that are being served.
    writing: Arc<Semaphore>,
}

impl KernelRequests {
    pub fn new(volume: Arc<Volume>) -> KernelRequests {
        KernelRequests { volume, runtime: Handle::current(), writing: Arc::new(Semaphore::new(REQUESTS_BYTES_MAX)) }
    }

    /// Starts a task. Tasks start in the order of the requests.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let _runtime = self.runtime.enter();
        self.volume.world.scope.spawn(task);
    }

    /// Runs an operation until it ends or its program is interrupted, and replies.
    fn serve<R: Reply, F>(&self, request: &Request, reply: R, operation: impl FnOnce(Arc<Volume>) -> F)
    where
        F: Future<Output = Result<R::Value, Errno>> + Send + 'static,
    {
        self.serve_thread(request.pid(), reply, operation);
    }

    /// Like [`KernelRequests::serve`], but the operation goes on after an interruption, so that the mount learns its result.
    fn serve_to_end<F>(&self, request: &Request, reply: ReplyEmpty, operation: impl FnOnce(Arc<Volume>) -> F)
    where
        F: Future<Output = Result<(), Errno>> + Send + 'static,
    {
        let operation = operation(Arc::clone(&self.volume));
        self.serve(request, reply, async move |volume| volume.world.scope.spawn(operation).await.map_err(errno)?);
    }

    /// Like [`KernelRequests::serve`], for a program with this thread id. Nothing interrupts thread zero.
    fn serve_thread<R: Reply, F>(&self, thread: u32, reply: R, operation: impl FnOnce(Arc<Volume>) -> F)
    where
        F: Future<Output = Result<R::Value, Errno>> + Send + 'static,
    {
        let (volume, operation) = (Arc::clone(&self.volume), Box::pin(operation(Arc::clone(&self.volume))));
        self.spawn(async move {
            let outcome = tokio::select! {
                biased;
                outcome = operation => outcome,
                () = signal::pending(thread), if thread != 0 => Err(Errno::EINTR),
            };
            reply.send(&volume, outcome);
        });
    }

    fn new_attributes(&self, mode: u32, owner: Owner) -> FileAttributes {
        let owner = Some(FileOwner { user: owner.uid, group: owner.gid });
        FileAttributes { modified: self.volume.now(), mode: Some(mode.into()), is_link: false, owner }
    }
}

fn text(name: &OsStr) -> Result<String, Errno> {
    name.to_str().map(str::to_owned).ok_or(Errno::EILSEQ)
}

/// Other namespaces would let one client give privileges on the machines of others.
fn user_attribute(name: &OsStr) -> Result<String, Errno> {
    text(name).ok().filter(|name| name.starts_with("user.")).ok_or(Errno::ENOTSUP)
}

async fn updated(volume: &Volume, number: INodeNo) -> Result<Arc<Inode>, Errno> {
    let inode = volume.inode(number)?;
    volume.update_attributes(&inode).await?;
    Ok(inode)
}

impl Filesystem for KernelRequests {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let mut needed = InitFlags::FUSE_DO_READDIRPLUS | InitFlags::FUSE_ATOMIC_O_TRUNC;
        // Without these flags, the kernel keeps the locks itself.
        needed.set(InitFlags::FUSE_POSIX_LOCKS | InitFlags::FUSE_FLOCK_LOCKS, self.volume.settings.refuses_locks);
        // Files never have privileges, so the kernel need not ask for them before each write.
        let useful =
            InitFlags::FUSE_HANDLE_KILLPRIV_V2 | InitFlags::FUSE_PARALLEL_DIROPS | InitFlags::FUSE_CACHE_SYMLINKS;
        config.add_capabilities(needed | useful & config.capabilities()).map_err(|_| io::ErrorKind::Unsupported)?;
        let _ = (config.set_max_write(REQUEST_BYTES_MAX as u32), config.set_max_background(64));
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = text(name);
        self.serve(request, reply, async move |volume| volume.look_up(&volume.inode(parent)?, &name?).await);
    }

    fn forget(&self, _: &Request, number: INodeNo, lookups: u64) {
        let volume = Arc::clone(&self.volume);
        self.spawn(async move { volume.inodes.lock().forget(number, lookups) });
    }

    fn getattr(&self, request: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.serve(request, reply, async move |volume| updated(&volume, number).await);
    }

    fn setattr(
        &self,
        request: &Request,
        number: INodeNo,
        mode: Option<u32>,
        user: Option<u32>,
        group: Option<u32>,
        size: Option<u64>,
        _: Option<TimeOrNow>,
        modified: Option<TimeOrNow>,
        _: Option<SystemTime>,
        handle: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        _: bool,
        reply: ReplyAttr,
    ) {
        self.serve(request, reply, async move |volume| {
            let inode = volume.inode(number)?;
            let file = handle.filter(|_| size.is_some()).map(|handle| volume.files.get(handle)).transpose()?;
            let old = volume.attributes(&inode);
            let owner =
                user.or(group).map(|_| FileOwner { user: user.unwrap_or(old.uid), group: group.unwrap_or(old.gid) });
            let modified = modified.map(|time| match time {
                TimeOrNow::SpecificTime(time) => time.into(),
                TimeOrNow::Now => volume.now(),
            });
            let change = AttributeChange { modified, mode: mode.map(Into::into), owner };
            volume.set_attributes(&inode, change, size, file.as_deref()).await?;
            Ok(inode)
        });
    }

    fn readlink(&self, request: &Request, number: INodeNo, reply: ReplyData) {
        self.serve(request, reply, async move |volume| volume.read_link(&*volume.inode(number)?).await);
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        _: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        if mode & libc::S_IFMT != libc::S_IFREG {
            return reply.error(Errno::EPERM);
        }
        let (name, attributes) = (text(name), self.new_attributes(mode, owner));
        self.serve(request, reply, async move |volume| {
            let file = volume.create(&volume.inode(parent)?, &name?, attributes, libc::O_EXCL)?;
            volume.synchronise(&file).await.map(|()| Arc::clone(&file.inode))
        });
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let (name, attributes) = (text(name), self.new_attributes(mode, owner));
        self.serve(request, reply, async move |volume| {
            volume.make_directory(&volume.inode(parent)?, &name?, attributes).await
        });
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = text(name);
        self.serve_to_end(request, reply, async move |volume| {
            volume.remove(&*volume.inode(parent)?, &name?, false).await
        });
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let name = text(name);
        self.serve_to_end(request, reply, async move |volume| {
            volume.remove(&*volume.inode(parent)?, &name?, true).await
        });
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
        let (name, target) = (text(name), target.as_os_str().as_encoded_bytes().to_vec());
        let attributes = FileAttributes { mode: None, is_link: true, ..self.new_attributes(0, owner) };
        self.serve(request, reply, async move |volume| {
            let link = volume.create(&volume.inode(parent)?, &name?, attributes, libc::O_EXCL)?;
            volume.write(&link, 0, target, false).await?;
            volume.synchronise(&link).await.map(|()| Arc::clone(&link.inode))
        });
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
        if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
            return reply.error(Errno::EINVAL);
        }
        let (old, new) = (text(old), text(new));
        self.serve_to_end(request, reply, async move |volume| {
            volume.rename((&volume.inode(from)?, &old?), (&volume.inode(to)?, &new?), flags.is_empty()).await
        });
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        flags: i32,
        _: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        let (name, attributes) = (text(name), self.new_attributes(mode, owner));
        self.serve(request, reply, async move |volume| {
            let file = volume.create(&volume.inode(parent)?, &name?, attributes, flags)?;
            if flags & libc::O_EXCL != 0 && volume.settings.has_lock_files {
                volume.synchronise(&file).await?;
            }
            Ok(file)
        });
    }

    fn open(&self, request: &Request, number: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        self.serve(request, reply, async move |volume| {
            let file = volume.open(&volume.inode(number)?, flags.0).await?;
            Ok((file.flags(), volume.files.insert(file)))
        });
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
        self.serve(request, reply, async move |volume| volume.read(&*volume.files.get(handle)?, span).await);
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
        if bytes.is_empty() {
            return reply.written(0);
        }
        let (length, is_mapped) = (bytes.len() as u32, kind.contains(WriteFlags::FUSE_WRITE_CACHE));
        // While this thread waits, further requests stay in the kernel.
        let memory = self.runtime.block_on(Arc::clone(&self.writing).acquire_many_owned(length));
        let bytes = bytes.to_vec();
        self.serve_thread(if is_mapped { 0 } else { request.pid() }, reply, async move |volume| {
            let file = volume.files.get(handle)?;
            file.is_mapped.fetch_or(is_mapped, Ordering::Relaxed);
            volume.write(&file, offset, bytes, !is_mapped && flags.0 & libc::O_APPEND != 0).await?;
            drop(memory);
            // The kernel does this itself for writes through its cache.
            if file.is_direct && !is_mapped {
                if flags.0 & libc::O_DSYNC == 0 {
                    volume.update_cache(&file).await
                } else {
                    volume.synchronise(&file).await?
                }
            }
            Ok(length)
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
        self.serve(request, reply, async move |volume| {
            let (file, end) = (volume.files.get(handle)?, offset + length);
            match mode {
                // This reserves no space. After a refusal, the C library would write a byte into each block.
                0 => volume.extend(&file, end).await,
                PUNCH_HOLE => volume.punch_hole(&file, offset..end).await,
                _ => Err(Errno::EOPNOTSUPP),
            }
        });
    }

    fn flush(&self, request: &Request, _: INodeNo, handle: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        self.serve(request, reply, async move |volume| {
            let file = volume.files.get(handle)?;
            if file.is_writer { volume.synchronise(&file).await } else { Ok(()) }
        });
    }

    fn fsync(&self, request: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        self.serve(request, reply, async move |volume| volume.synchronise(&*volume.files.get(handle)?).await);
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
        self.serve_thread(0, reply, async move |volume| volume.release(handle).await);
    }

    fn opendir(&self, request: &Request, number: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        self.serve(request, reply, async move |volume| {
            Ok((FopenFlags::empty(), volume.open_directory(volume.inode(number)?)))
        });
    }

    fn readdirplus(&self, request: &Request, _: INodeNo, handle: FileHandle, offset: u64, reply: ReplyDirectoryPlus) {
        self.serve(request, reply, async move |volume| {
            let mut directory = volume.directories.get(handle)?.lock_owned().await;
            volume.seek(&mut directory, offset).await?;
            Ok((directory, offset))
        });
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.serve_thread(0, reply, async move |volume| {
            volume.directories.remove(handle);
            Ok(())
        });
    }

    fn statfs(&self, request: &Request, _: INodeNo, reply: ReplyStatfs) {
        self.serve(request, reply, async move |volume| volume.client.admin().status().await.map_err(errno));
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
        let change = user_attribute(name).map(|name| ExtendedChange { name, value: Some(value.to_vec()) });
        let must_exist = (flags != 0).then_some(flags & libc::XATTR_REPLACE != 0);
        self.serve(request, reply, async move |volume| {
            volume.set_extended(&volume.inode(number)?, change?, must_exist).await
        });
    }

    fn removexattr(&self, request: &Request, number: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let change = user_attribute(name).map(|name| ExtendedChange { name, value: None });
        self.serve(request, reply, async move |volume| {
            volume.set_extended(&volume.inode(number)?, change?, Some(true)).await
        });
    }

    fn getxattr(&self, request: &Request, number: INodeNo, name: &OsStr, room: u32, reply: ReplyXattr) {
        if name == STATUS_ATTRIBUTE && request.uid().is_some_and(|user| user == 0 || user == self.volume.owner.user) {
            return self
                .serve(request, reply, async move |volume| Ok(XattrValue { bytes: volume.status().encode(), room }));
        }
        let Ok(name) = user_attribute(name) else { return reply.error(Errno::ENOTSUP) };
        self.serve(request, reply, async move |volume| {
            let bytes = updated(&volume, number).await?.state.lock().extended.0.get(&name).cloned();
            Ok(XattrValue { bytes: bytes.ok_or(Errno::NO_XATTR)?, room })
        });
    }

    fn listxattr(&self, request: &Request, number: INodeNo, room: u32, reply: ReplyXattr) {
        self.serve(request, reply, async move |volume| {
            let names = updated(&volume, number).await?.state.lock().extended.0.clone().into_keys();
            let names = names.filter_map(|name| user_attribute(name.as_ref()).ok());
            Ok(XattrValue { bytes: names.flat_map(|name| (name + "\0").into_bytes()).collect(), room })
        });
    }

    fn getlk(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: LockOwner,
        _: u64,
        _: u64,
        _: i32,
        _: u32,
        reply: ReplyLock,
    ) {
        reply.error(Errno::ENOLCK);
    }

    fn setlk(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: LockOwner,
        _: u64,
        _: u64,
        _: i32,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        reply.error(Errno::ENOLCK);
    }
}
