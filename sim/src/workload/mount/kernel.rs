//! Turns system calls into the requests that Linux sends to a FUSE file system, for one process. A [`Program`] shares the
//! caches with other processes.
//!
//! Source: `fs/namei.c` and `fs/fuse/` of Linux 6, with `default_permissions` and `FUSE_AUTO_INVAL_DATA`, and without a write-back
//! cache. Deliberately absent: permissions, symbolic links and mappings.

mod program;

pub use program::{LockCall, Program};

use super::cache::{Caches, PAGE_BYTES, SharedCaches, pages_of};
use super::call::{Access, Call, Descriptor, Reply, components, split};
use bytes::Bytes;
use dfs_core::wire::metadata::FileOwner;
use dfs_mount::{AttributeRequest, Errno, FileSystem, HandleNumber, InodeNumber, Opened, WriteOrigin};
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Maximum size of a read or write request, in bytes.
pub const REQUEST_BYTES: u64 = 256 * 1024;
/// Number of entries that fit into one reply. It is small, so that listings need several.
const ENTRIES_PER_REPLY: usize = 3;
/// The time in which a mount stores what was written, also if a node dies meanwhile.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The programs run as root, so that permissions never matter.
const OWNER: FileOwner = FileOwner { user: 0, group: 0 };

pub struct Kernel {
    files: FileSystem,
    caches: Arc<SharedCaches>,
    process: u32,
    /// The owner of the files that the process creates.
    creator: FileOwner,
    working_directory: InodeNumber,
    open: BTreeMap<Descriptor, OpenFile>,
    /// The handles of closed files. They are released late, so that `close` cannot rely on it.
    closed: Vec<HandleNumber>,
}

#[derive(Clone, Copy)]
struct OpenFile {
    inode: InodeNumber,
    opened: Opened,
    access: Access,
}

/// Whether a cached name may be used.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lookup {
    Cached,
    Fresh,
}

impl Kernel {
    pub fn new(files: FileSystem) -> Kernel {
        let caches = Arc::new(SharedCaches::default());
        files.connect(caches.clone());
        Kernel {
            files,
            caches,
            process: 0,
            creator: OWNER,
            working_directory: InodeNumber::ROOT,
            open: BTreeMap::new(),
            closed: Vec::new(),
        }
    }

    pub fn files(&self) -> &FileSystem {
        &self.files
    }

    pub async fn execute(&mut self, call: &Call) -> Result<Reply, Errno> {
        for handle in std::mem::take(&mut self.closed) {
            self.files.release(handle).await?;
        }
        match call {
            Call::MakeDirectory(path) => self.retry(async |lookup| self.make_directory(path, lookup).await).await?,
            Call::RemoveDirectory(path) => self.retry(async |lookup| self.remove(path, true, lookup).await).await?,
            Call::Unlink(path) => self.retry(async |lookup| self.remove(path, false, lookup).await).await?,
            Call::Rename(from, to) => self.retry(async |lookup| self.rename(from, to, lookup).await).await?,
            Call::Exchange(from, to) => self.retry(async |lookup| self.exchange(from, to, lookup).await).await?,
            Call::Link(from, to) => self.retry(async |lookup| self.link(from, to, lookup).await).await?,
            Call::Identify(path) => {
                let file = self.open(path, Access::READ).await?;
                return self.close(file).await.map(|()| Reply::Inode(file.inode.0));
            }
            Call::ChangeDirectory(path) => {
                self.working_directory = self.retry(async |lookup| self.walk(path, lookup).await).await?
            }
            Call::List(path) => {
                return self.retry(async |lookup| self.list(path, lookup).await).await.map(Reply::Names);
            }
            Call::ReadFile(path) => {
                let file = self.open(path, Access::READ).await?;
                let read = self.read(file, 0..u64::MAX).await;
                return self.close(file).await.and(read).map(Reply::Bytes);
            }
            Call::WriteFile(path, bytes) => self.write_file(path, Access::REWRITE, bytes).await?,
            Call::AppendFile(path, bytes) => self.write_file(path, Access::APPEND, bytes).await?,
            Call::Open(descriptor, path, access) => {
                let file = self.open(path, *access).await?;
                self.open.insert(*descriptor, file);
            }
            Call::Read(descriptor, range) => {
                return self.read(self.file(descriptor)?, range.clone()).await.map(Reply::Bytes);
            }
            Call::Write(descriptor, offset, bytes) => self.write(self.file(descriptor)?, *offset, bytes).await?,
            Call::Truncate(descriptor, size) => self.truncate(self.file(descriptor)?, *size).await?,
            Call::PunchHole(descriptor, range) => {
                let file = self.file(descriptor)?;
                self.files.punch_hole(file.opened.handle, range.clone()).await?;
                self.caches().inode(file.inode).overwrite(range.start, &vec![0; range.clone().count()]);
            }
            Call::Sync(descriptor) => self.files.synchronise(self.file(descriptor)?.opened.handle).await?,
            Call::Close(descriptor) => {
                let file = self.open.remove(descriptor).ok_or(Errno::BADF)?;
                self.close(file).await?;
            }
            Call::DropCaches => self.drop_caches(),
            Call::Idle => sleep(IDLE_TIME).await,
            Call::Kill => return Err(Errno::NOSYS),
        }
        Ok(Reply::Done)
    }

    fn caches(&self) -> MutexGuard<'_, Caches> {
        self.caches.0.lock()
    }

    fn file(&self, descriptor: &Descriptor) -> Result<OpenFile, Errno> {
        self.open.get(descriptor).copied().ok_or(Errno::BADF)
    }

    /// Repeats a call once with fresh names if it meets a stale inode.
    async fn retry<T>(&self, call: impl AsyncFn(Lookup) -> Result<T, Errno>) -> Result<T, Errno> {
        match call(Lookup::Cached).await {
            Err(Errno::STALE) => call(Lookup::Fresh).await,
            result => result,
        }
    }

    async fn walk(&self, path: &str, lookup: Lookup) -> Result<InodeNumber, Errno> {
        let mut inode = if path.starts_with('/') { InodeNumber::ROOT } else { self.working_directory };
        for name in components(path) {
            inode = self.find(inode, name, lookup).await?.ok_or(Errno::NOENT)?;
        }
        Ok(inode)
    }

    async fn find(&self, directory: InodeNumber, name: &str, lookup: Lookup) -> Result<Option<InodeNumber>, Errno> {
        // The check of permissions needs the attributes.
        self.size(directory).await?;
        let cached = self.caches().find(directory, name);
        if cached.is_some() && lookup == Lookup::Cached {
            return Ok(cached);
        }
        self.caches().names.remove(&(directory, name.to_owned()));
        let asked = self.caches().version;
        match self.files.look_up(directory, name.as_ref()).await {
            Ok(entry) => Ok(Some(self.caches().enter_found(directory, name, &entry, asked))),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the size of an inode. Asks for its attributes if they are too old.
    async fn size(&self, inode: InodeNumber) -> Result<u64, Errno> {
        if !self.caches().inode(inode).is_valid() {
            let asked = self.caches().version;
            let attributes = self.files.attributes(inode).await?;
            self.caches().update(&attributes, attributes.valid, asked);
        }
        Ok(self.caches().inode(inode).size)
    }

    async fn make_directory(&self, path: &str, lookup: Lookup) -> Result<(), Errno> {
        let (directory, name) = (self.walk(split(path).0, lookup).await?, split(path).1);
        if self.find(directory, name, Lookup::Fresh).await?.is_some() {
            return Err(Errno::EXIST);
        }
        let entry = self.files.make_directory(directory, name.as_ref(), 0o755, OWNER).await?;
        self.caches().enter(directory, name, &entry);
        Ok(())
    }

    async fn remove(&self, path: &str, is_directory: bool, lookup: Lookup) -> Result<(), Errno> {
        let (directory, name) = (self.walk(split(path).0, lookup).await?, split(path).1);
        self.find(directory, name, lookup).await?.ok_or(Errno::NOENT)?;
        self.files.remove(directory, name.into(), is_directory).await?;
        self.caches().names.remove(&(directory, name.to_owned()));
        Ok(())
    }

    async fn rename(&self, from: &str, to: &str, lookup: Lookup) -> Result<(), Errno> {
        let old = (self.walk(split(from).0, lookup).await?, split(from).1.to_owned());
        let new = (self.walk(split(to).0, lookup).await?, split(to).1.to_owned());
        let moved = self.find(old.0, &old.1, lookup).await?.ok_or(Errno::NOENT)?;
        if self.find(new.0, &new.1, Lookup::Fresh).await? == Some(moved) {
            // Linux does nothing here, even if the old name is outdated.
            return Ok(());
        }
        self.files.rename((old.0, (&old.1).into()), (new.0, (&new.1).into()), true).await?;
        let names = &mut self.caches().names;
        names.remove(&new);
        if let Some(moved) = names.remove(&old) {
            names.insert(new, moved);
        }
        Ok(())
    }

    async fn exchange(&self, first: &str, second: &str, lookup: Lookup) -> Result<(), Errno> {
        let first = (self.walk(split(first).0, lookup).await?, split(first).1.to_owned());
        let second = (self.walk(split(second).0, lookup).await?, split(second).1.to_owned());
        let moved = self.find(first.0, &first.1, lookup).await?.ok_or(Errno::NOENT)?;
        if self.find(second.0, &second.1, lookup).await?.ok_or(Errno::NOENT)? != moved {
            self.files.exchange((first.0, (&first.1).into()), (second.0, (&second.1).into())).await?;
            let names = &mut self.caches().names;
            let swapped = [(names.remove(&second), first.clone()), (names.remove(&first), second)];
            names.extend(swapped.into_iter().filter_map(|(cached, name)| Some((name, cached?))));
        }
        Ok(())
    }

    async fn link(&self, from: &str, to: &str, lookup: Lookup) -> Result<(), Errno> {
        let inode = self.walk(from, lookup).await?;
        let (directory, name) = (self.walk(split(to).0, lookup).await?, split(to).1);
        if self.find(directory, name, Lookup::Fresh).await?.is_some() {
            return Err(Errno::EXIST);
        }
        let entry = self.files.link(inode, directory, name.as_ref()).await?;
        self.caches().enter(directory, name, &entry);
        Ok(())
    }

    async fn list(&self, path: &str, lookup: Lookup) -> Result<BTreeSet<String>, Errno> {
        let directory = self.walk(path, lookup).await?;
        let handle = self.files.open_directory(directory).await?;
        let listed = self.read_entries(directory, handle).await;
        self.files.release_directory(handle);
        listed
    }

    async fn read_entries(&self, directory: InodeNumber, handle: HandleNumber) -> Result<BTreeSet<String>, Errno> {
        let (mut names, mut offset) = (BTreeSet::new(), 0);
        loop {
            let mut entries = Vec::new();
            self.files.read_directory(handle, offset).await?.fill(|next, name, entry| {
                let is_full = entries.len() == ENTRIES_PER_REPLY;
                entries.extend((!is_full).then(|| (next, name.to_string_lossy().into_owned(), *entry)));
                is_full
            });
            let Some((next, ..)) = entries.last() else { return Ok(names) };
            offset = *next;
            for (_, name, entry) in entries.into_iter().filter(|(_, name, _)| !matches!(&**name, "." | "..")) {
                self.caches().enter(directory, &name, &entry);
                // No other call fails like this, so the model reports it.
                names.insert(name).then_some(()).ok_or(Errno::NOTUNIQ)?;
            }
        }
    }

    async fn open(&self, path: &str, access: Access) -> Result<OpenFile, Errno> {
        self.retry(async |lookup| {
            let (directory, name) = (self.walk(split(path).0, lookup).await?, split(path).1);
            let is_exclusive = access.has(libc::O_EXCL);
            let (inode, opened) =
                match self.find(directory, name, if is_exclusive { Lookup::Fresh } else { lookup }).await? {
                    Some(_) if is_exclusive => return Err(Errno::EXIST),
                    Some(inode) => {
                        self.size(inode).await?;
                        (inode, self.files.open(inode, access.0).await?)
                    }
                    None if access.has(libc::O_CREAT) => {
                        let (entry, opened) =
                            self.files.create(directory, name.as_ref(), 0o644, self.creator, access.0).await?;
                        (self.caches().enter(directory, name, &entry), opened)
                    }
                    None => return Err(Errno::NOENT),
                };
            if !opened.keeps_cache {
                self.caches().inode(inode).pages.clear();
            }
            if access.has(libc::O_TRUNC) {
                let mut caches = self.caches();
                let cached = caches.inode(inode);
                (cached.size, cached.valid_until, cached.pages) = (0, None, BTreeMap::new());
            }
            Ok(OpenFile { inode, opened, access })
        })
        .await
    }

    async fn close(&mut self, file: OpenFile) -> Result<(), Errno> {
        self.closed.push(file.opened.handle);
        self.files.flush(file.opened.handle, self.process.into()).await
    }

    async fn read(&self, file: OpenFile, range: Range<u64>) -> Result<Bytes, Errno> {
        self.size(file.inode).await?;
        let mut bytes = Vec::new();
        loop {
            let position = range.start + bytes.len() as u64;
            let end = range.end.min(self.caches().inode(file.inode).size);
            if position >= end {
                return Ok(bytes.into());
            }
            let (number, start) = (position / PAGE_BYTES, position / PAGE_BYTES * PAGE_BYTES);
            if let Some(page) = self.caches().inode(file.inode).pages.get(&number) {
                bytes.extend(&page[(position - start) as usize..(end - start).min(PAGE_BYTES) as usize]);
                continue;
            }
            let asked = start..(pages_of(&(position..end)).end * PAGE_BYTES).min(start + REQUEST_BYTES);
            let read = self.files.read(file.opened.handle, asked.clone().into()).await?;
            let mut caches = self.caches();
            let cached = caches.inode(file.inode);
            cached.fill(number, &read);
            if start + (read.len() as u64) < asked.end {
                cached.size = cached.size.min(start + read.len() as u64);
            }
        }
    }

    /// Writes as a program does: it repeats the call for the rest after a short count.
    async fn write(&self, file: OpenFile, offset: u64, bytes: &[u8]) -> Result<(), Errno> {
        let mut written = 0;
        while written < bytes.len() {
            written += self.write_once(file, offset + written as u64, &bytes[written..]).await?;
        }
        Ok(())
    }

    /// One write(2). Like Linux, splits it into requests, and turns the error of a later one into a short count.
    async fn write_once(&self, file: OpenFile, mut offset: u64, bytes: &[u8]) -> Result<usize, Errno> {
        if file.access.has(libc::O_APPEND) {
            if !file.opened.is_direct {
                self.size(file.inode).await?;
            }
            offset = self.caches().inode(file.inode).size;
        }
        let mut written = 0;
        for part in bytes.chunks(REQUEST_BYTES as usize) {
            let range = offset..offset + part.len() as u64;
            if !file.opened.is_direct {
                self.caches().inode(file.inode).overwrite(offset, part);
            }
            let origin = WriteOrigin::Call(file.access.0);
            let result = self.files.write(file.opened.handle, offset, part.to_vec().into(), origin).await;
            let mut caches = self.caches();
            let cached = caches.inode(file.inode);
            if let Err(error) = result {
                cached.pages.retain(|number, _| !pages_of(&range).contains(number));
                return if written == 0 { Err(error) } else { Ok(written) };
            }
            (offset, written) = (range.end, written + part.len());
            (cached.size, cached.valid_until) = (cached.size.max(offset), None);
        }
        Ok(written)
    }

    async fn write_file(&mut self, path: &str, access: Access, bytes: &[u8]) -> Result<(), Errno> {
        let file = self.open(path, access).await?;
        let written = self.write(file, 0, bytes).await;
        written.and(self.close(file).await)
    }

    async fn truncate(&self, file: OpenFile, size: u64) -> Result<(), Errno> {
        let request = AttributeRequest { size: Some(size), handle: Some(file.opened.handle), ..Default::default() };
        self.set_attributes(file, request).await
    }

    async fn set_attributes(&self, file: OpenFile, request: AttributeRequest) -> Result<(), Errno> {
        let attributes = self.files.set_attributes(file.inode, request).await?;
        self.caches().inode(file.inode).set_attributes(&attributes, attributes.valid);
        Ok(())
    }

    fn drop_caches(&self) {
        let used: BTreeSet<InodeNumber> =
            self.open.values().map(|file| file.inode).chain([InodeNumber::ROOT, self.working_directory]).collect();
        let unused: Vec<_> = {
            let mut caches = self.caches();
            caches.names.clear();
            caches.inodes.extract_if(.., |number, _| !used.contains(number)).collect()
        };
        unused.into_iter().for_each(|(number, inode)| self.files.forget(number, inode.entries));
    }
}
