//! A simulated kernel that turns one process's system calls into FUSE requests.
//!
//! It sends the same requests as Linux. Use [`Program`] for several processes that share the
//! kernel's caches. A [`Preemption`] lets other clients act between the requests of one call.
//!
//! Source: `fs/namei.c` and `fs/fuse/` of Linux 6, with `default_permissions` and
//! `FUSE_AUTO_INVAL_DATA`, and without a write-back cache. Deliberately absent: permissions,
//! symbolic links and mappings.

mod program;
mod thread;

pub use program::{LockCall, Program};
pub use thread::Thread;

use super::cache::{CachedName, Caches, NameKey, PAGE_BYTES, SharedCaches, pages_of};
use super::call::{Access, Call, Descriptor, Reply, components, split};
use bytes::Bytes;
use dfs_core::model::{EntryKind, IfExists};
use dfs_core::wire::metadata::FileOwner;
use dfs_mount::{
    AttributeRequest, Attributes, Caller, Entry, Errno, FileSystem, HandleNumber, InodeNumber,
    Opened, WriteOrigin,
};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum size of a read or write request, in bytes.
pub const REQUEST_BYTES: u64 = 256 * 1024;
/// Number of directory entries per reply. It is small, so that a listing takes several replies.
const ENTRIES_PER_REPLY: usize = 3;
/// Enough time for an idle mount to write back its dirty data, even if a node dies meanwhile.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The programs run as root, so that permissions never matter.
const OWNER: FileOwner = FileOwner { user: 0, group: 0 };
/// The id of the thread that calls a new [`Kernel`]. No [`Program`] or [`Thread`] has it.
const FIRST_THREAD: u32 = 1 << 20;

/// The kernel as one process sees it: its open files, its working directory and the caches.
pub struct Kernel {
    files: FileSystem,
    caches: Arc<SharedCaches>,
    process: u32,
    /// The owner of the files that the process creates.
    creator: FileOwner,
    working_directory: InodeNumber,
    open: BTreeMap<Descriptor, OpenFile>,
    /// Handles of closed files. The next call releases them, so that the mount cannot rely on a
    /// prompt release after `close`.
    closed: Vec<HandleNumber>,
    preemption: Mutex<Option<Preemption>>,
}

/// A pause of a thread in the middle of a system call.
///
/// A thread can be preempted before each LOOKUP, and before it handles the reply to a LOOKUP or a
/// MKDIR. In the second case, the name's timeout begins after the pause.
#[derive(Clone, Copy, Debug)]
pub struct Preemption {
    /// The number of those points that the thread passes first.
    pub points_before: u64,
    pub time: Duration,
}

#[derive(Clone, Copy)]
struct OpenFile {
    inode: InodeNumber,
    opened: Opened,
    access: Access,
}

/// Whether a lookup may use the name cache.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lookup {
    Cached,
    Fresh,
}

impl Kernel {
    pub fn new(files: FileSystem) -> Kernel {
        let caches = Arc::new(SharedCaches::default());
        files.connect(caches.clone());
        Kernel::for_caller(&files, caches, Caller { thread: FIRST_THREAD, ..Caller::default() })
    }

    /// Returns the kernel as a new process sees it, which has no open files.
    fn for_caller(files: &FileSystem, caches: Arc<SharedCaches>, caller: Caller) -> Kernel {
        Kernel {
            files: files.called_by(caller),
            caches,
            process: caller.process,
            creator: OWNER,
            working_directory: InodeNumber::ROOT,
            open: BTreeMap::new(),
            closed: Vec::new(),
            preemption: Mutex::default(),
        }
    }

    pub fn files(&self) -> &FileSystem {
        &self.files
    }

    /// Executes one system call.
    pub async fn execute(&mut self, call: &Call) -> Result<Reply, Errno> {
        // Send the deferred releases of the files that earlier calls closed.
        for handle in std::mem::take(&mut self.closed) {
            self.files.release(handle).await?;
        }

        match call {
            Call::MakeDirectory(path) => {
                self.retry(async |lookup| self.make_directory(path, lookup).await).await?
            }
            Call::RemoveDirectory(path) => {
                self.retry(async |lookup| self.remove(path, EntryKind::Directory, lookup).await)
                    .await?
            }
            Call::Unlink(path) => {
                self.retry(async |lookup| self.remove(path, EntryKind::File, lookup).await).await?
            }
            Call::Rename(from, to) => {
                self.retry(async |lookup| self.rename(from, to, lookup).await).await?
            }
            Call::Exchange(from, to) => {
                self.retry(async |lookup| self.exchange(from, to, lookup).await).await?
            }
            Call::Link(from, to) => {
                self.retry(async |lookup| self.link(from, to, lookup).await).await?
            }
            Call::Identify(path) => {
                let file = self.open(path, Access::READ).await?;
                return self.close(file).await.map(|()| Reply::Inode(file.inode.0));
            }
            Call::ChangeDirectory(path) => {
                self.working_directory =
                    self.retry(async |lookup| self.walk(path, lookup).await).await?
            }
            Call::List(path) => {
                return self
                    .retry(async |lookup| self.list(path, lookup).await)
                    .await
                    .map(Reply::Names);
            }
            Call::ReadFile(path) => {
                let file = self.open(path, Access::READ).await?;
                let result = self.read(file, 0..u64::MAX).await;
                return self.close(file).await.and(result).map(Reply::Bytes);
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
            Call::Write(descriptor, offset, bytes) => {
                self.write(self.file(descriptor)?, *offset, bytes).await?
            }
            Call::Truncate(descriptor, size) => {
                self.truncate(self.file(descriptor)?, *size).await?
            }
            Call::PunchHole(descriptor, range) => {
                let file = self.file(descriptor)?;
                self.files.punch_hole(file.opened.handle, range.clone()).await?;
                self.caches()
                    .inode(file.inode)
                    .overwrite(range.start, &vec![0; range.clone().count()]);
            }
            Call::Sync(descriptor) => {
                self.files.synchronise(self.file(descriptor)?.opened.handle).await?
            }
            Call::Close(descriptor) => {
                let file = self.open.remove(descriptor).ok_or(Errno::BADF)?;
                self.close(file).await?;
            }
            Call::DropCaches => self.drop_caches(),
            Call::Idle => sleep(IDLE_TIME).await,
            // The caller handles a kill, by replacing this kernel.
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

    /// Runs `call` with cached names. If it hits a stale inode, retries once with fresh lookups.
    async fn retry<T>(&self, call: impl AsyncFn(Lookup) -> Result<T, Errno>) -> Result<T, Errno> {
        match call(Lookup::Cached).await {
            Err(Errno::STALE) => call(Lookup::Fresh).await,
            result => result,
        }
    }

    /// Resolves a path to its inode.
    async fn walk(&self, path: &str, lookup: Lookup) -> Result<InodeNumber, Errno> {
        let mut inode =
            if path.starts_with('/') { InodeNumber::ROOT } else { self.working_directory };
        for name in components(path) {
            inode = self.find(inode, name, lookup).await?.ok_or(Errno::NOENT)?;
        }
        Ok(inode)
    }

    /// Looks up one name in a directory. Returns `None` if the name does not exist.
    async fn find(
        &self,
        directory: InodeNumber,
        name: &str,
        lookup: Lookup,
    ) -> Result<Option<InodeNumber>, Errno> {
        // Refresh the directory's attributes, as Linux does to check permissions.
        self.size(directory).await?;

        let key = (directory, name.to_owned());
        let cached = self.caches().names.get(&key).copied();
        if let Some(cached) = cached {
            let is_trusted = lookup == Lookup::Cached && Instant::now() < cached.valid_until;
            if is_trusted || Box::pin(self.revalidate(&key, cached.inode)).await {
                return Ok(Some(cached.inode));
            }
        }

        // The cache version reveals an invalidation that overtakes the reply.
        let cache_version = self.caches().version;
        let removals = self.caches().inode(directory).removals;
        let entry = match self.look_up(directory, name).await {
            Err(Errno::NOENT) => return Ok(None),
            result => result?,
        };

        // Linux locks the directory, so its own removal or rename would have followed this lookup.
        // It may have been of this name, so do not trust the name again.
        let mut caches = self.caches();
        if caches.inode(directory).removals != removals {
            let inode = caches.enter_inode(&entry, cache_version);
            caches.names.entry(key).or_insert(CachedName { inode, valid_until: Instant::now() });
            return Ok(Some(inode));
        }
        Ok(Some(caches.enter_found(directory, name, &entry, cache_version)))
    }

    /// Checks that a cached name still refers to `inode`, and drops it otherwise.
    ///
    /// Like `fuse_dentry_revalidate`, it hides every error. A second lookup then follows.
    async fn revalidate(&self, key: &NameKey, inode: InodeNumber) -> bool {
        let (directory, name) = key;
        let cache_version = self.caches().version;
        let reply = self.look_up(*directory, name).await;

        // Another thread may have renamed or removed the entry meanwhile.
        let is_cached = self.caches().invalidate_name(key, inode);
        let Ok(entry) = reply else { return false };
        if entry.attributes.number != inode {
            self.files.forget(entry.attributes.number, 1);
            return false;
        }

        if is_cached {
            self.caches().enter_found(*directory, name, &entry, cache_version);
        } else {
            self.caches().enter_inode(&entry, cache_version);
        }
        true
    }

    /// Sends a LOOKUP request.
    async fn look_up(&self, directory: InodeNumber, name: &str) -> Result<Entry, Errno> {
        self.pass_preemption_point().await;
        let reply = self.files.look_up(directory, name.as_ref()).await;
        self.pass_preemption_point().await;
        reply
    }

    /// Pauses the thread if its [`Preemption`] is due.
    async fn pass_preemption_point(&self) {
        let Some(preemption) = self.preemption.lock().take() else { return };
        match preemption.points_before.checked_sub(1) {
            Some(points_before) => {
                *self.preemption.lock() = Some(Preemption { points_before, ..preemption });
            }
            None => sleep(preemption.time).await,
        }
    }

    /// Returns an inode's size, after refreshing its cached attributes if they have expired.
    async fn size(&self, inode: InodeNumber) -> Result<u64, Errno> {
        self.fetch_if_expired(inode).await?;
        Ok(self.caches().inode(inode).size)
    }

    /// Returns the size that stat(2) shows. Sends no request for cached names and attributes.
    async fn size_at(&self, path: &str, lookup: Lookup) -> Result<u64, Errno> {
        let inode = self.walk(path, lookup).await?;
        let uncached = self.fetch_if_expired(inode).await?;
        Ok(uncached.map_or_else(|| self.caches().inode(inode).size, |attributes| attributes.size))
    }

    /// Like [`Kernel::size_at`], for the link count.
    async fn links_at(&self, path: &str, lookup: Lookup) -> Result<u32, Errno> {
        let inode = self.walk(path, lookup).await?;
        let uncached = self.fetch_if_expired(inode).await?;
        Ok(uncached.map_or_else(|| self.caches().inode(inode).links, |attributes| attributes.links))
    }

    /// Requests an inode's attributes, unless the cached ones are valid.
    ///
    /// stat(2) shows the reply even if an invalidation keeps it out of the cache.
    async fn fetch_if_expired(&self, inode: InodeNumber) -> Result<Option<Attributes>, Errno> {
        if self.caches().inode(inode).is_valid() {
            return Ok(None);
        }

        let cache_version = self.caches().version;
        let attributes = self.files.attributes(inode).await?;
        self.caches().update(&attributes, attributes.valid, cache_version);
        Ok(Some(attributes))
    }

    /// Resolves the parent directory of `path`. Returns it with the path's last component.
    async fn walk_to_parent(&self, path: &str, lookup: Lookup) -> Result<NameKey, Errno> {
        let (parent, name) = split(path);
        Ok((self.walk(parent, lookup).await?, name.to_owned()))
    }

    async fn make_directory(&self, path: &str, lookup: Lookup) -> Result<(), Errno> {
        let (parent, name) = split(path);
        let directory = self.walk(parent, lookup).await?;
        // Bypass the cache, because another mount may have created or removed the name.
        if self.find(directory, name, Lookup::Fresh).await?.is_some() {
            return Err(Errno::EXIST);
        }

        let entry =
            self.files.make_directory(directory, name.as_ref(), 0o755, self.creator).await?;
        self.pass_preemption_point().await;
        self.caches().enter(directory, name, &entry);
        self.caches().inode(directory).valid_until = None;
        Ok(())
    }

    async fn remove(&self, path: &str, kind: EntryKind, lookup: Lookup) -> Result<(), Errno> {
        let (parent, name) = split(path);
        let directory = self.walk(parent, lookup).await?;
        self.find(directory, name, lookup).await?.ok_or(Errno::NOENT)?;

        self.files.remove(directory, name.into(), kind).await?;
        self.caches().remove_name(&(directory, name.to_owned()));
        Ok(())
    }

    /// Executes rename(2), and moves the cached name.
    async fn rename(&self, from: &str, to: &str, lookup: Lookup) -> Result<(), Errno> {
        // Each of these is a pair of a parent directory and a name.
        let old = self.walk_to_parent(from, lookup).await?;
        let new = self.walk_to_parent(to, lookup).await?;

        let inode = self.find(old.0, &old.1, lookup).await?.ok_or(Errno::NOENT)?;
        if self.find(new.0, &new.1, Lookup::Fresh).await? == Some(inode) {
            // A lookup cannot move a cached directory to another parent while a rename is running:
            // see `__d_unalias`.
            if self.caches().inode(inode).is_directory && old.0 != new.0 {
                return Err(Errno::STALE);
            }

            // Both names refer to the same inode. Linux then sends no request, even if the old name
            // is stale.
            return Ok(());
        }

        self.files
            .rename(old.0, (&old.1).into(), new.0, (&new.1).into(), IfExists::Replace)
            .await?;

        let mut caches = self.caches();
        caches.remove_name(&new);
        if let Some(cache_entry) = caches.remove_name(&old) {
            caches.insert_name(new, cache_entry);
        }
        Ok(())
    }

    /// Swaps two names, like renameat2(2) with `RENAME_EXCHANGE`.
    async fn exchange(&self, first: &str, second: &str, lookup: Lookup) -> Result<(), Errno> {
        // Each of these is a pair of a parent directory and a name.
        let first = self.walk_to_parent(first, lookup).await?;
        let second = self.walk_to_parent(second, lookup).await?;

        let first_inode = self.find(first.0, &first.1, lookup).await?.ok_or(Errno::NOENT)?;
        let second_inode = self.find(second.0, &second.1, lookup).await?.ok_or(Errno::NOENT)?;
        if first_inode == second_inode {
            return Ok(());
        }

        self.files.exchange(first.0, (&first.1).into(), second.0, (&second.1).into()).await?;

        // Swap the names in the cache too.
        let mut caches = self.caches();
        let second_entry = caches.remove_name(&second);
        let first_entry = caches.remove_name(&first);
        if let Some(entry) = second_entry {
            caches.insert_name(first, entry);
        }
        if let Some(entry) = first_entry {
            caches.insert_name(second, entry);
        }
        Ok(())
    }

    async fn link(&self, from: &str, to: &str, lookup: Lookup) -> Result<(), Errno> {
        let inode = self.walk(from, lookup).await?;
        let (parent, name) = split(to);
        let directory = self.walk(parent, lookup).await?;
        // Bypass the cache, because another mount may have created or removed the new name.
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

        let names = self.read_entries(directory, handle).await;
        self.files.release_directory(handle);
        names
    }

    /// Reads all names of an open directory, and caches their entries.
    async fn read_entries(
        &self,
        directory: InodeNumber,
        handle: HandleNumber,
    ) -> Result<BTreeSet<String>, Errno> {
        let mut names = BTreeSet::new();
        let mut offset = 0;

        loop {
            let mut entries = Vec::new();
            let cache_version = self.caches().version;
            // `next` is the offset after an entry. Returning true stops the listing: the reply is
            // full.
            self.files.read_directory(handle, offset).await?.fill(|next, name, entry| {
                let is_full = entries.len() == ENTRIES_PER_REPLY;
                if !is_full {
                    entries.push((next, name.to_string_lossy().into_owned(), *entry));
                }
                is_full
            });

            // An empty reply marks the end of the directory.
            let Some((next, ..)) = entries.last() else { return Ok(names) };
            offset = *next;

            for (_, name, entry) in
                entries.into_iter().filter(|(_, name, _)| !matches!(&**name, "." | ".."))
            {
                self.caches().enter_found(directory, &name, &entry, cache_version);
                if !names.insert(name) {
                    // Report a duplicate name with an error that the model never expects, so that
                    // the run fails.
                    return Err(Errno::NOTUNIQ);
                }
            }
        }
    }

    async fn open(&self, path: &str, access: Access) -> Result<OpenFile, Errno> {
        self.retry(async |lookup| self.try_open(path, access, lookup).await).await
    }

    /// Makes one attempt to open or create a file.
    async fn try_open(
        &self,
        path: &str,
        access: Access,
        lookup: Lookup,
    ) -> Result<OpenFile, Errno> {
        let (parent, name) = split(path);
        let directory = self.walk(parent, lookup).await?;
        let is_exclusive = access.has(libc::O_EXCL);
        let name_lookup = if is_exclusive { Lookup::Fresh } else { lookup };

        let (inode, opened) = match self.find(directory, name, name_lookup).await? {
            Some(_) if is_exclusive => return Err(Errno::EXIST),
            Some(inode) => {
                // Refresh the file's attributes first.
                self.size(inode).await?;
                (inode, self.files.open(inode, access.0).await?)
            }
            None if access.has(libc::O_CREAT) => {
                let (entry, opened) = self
                    .files
                    .create(directory, name.as_ref(), 0o644, self.creator, access.0)
                    .await?;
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
            cached.size = 0;
            cached.valid_until = None;
            cached.pages = BTreeMap::new();
        }

        Ok(OpenFile { inode, opened, access })
    }

    /// Flushes a file, and queues its handle to be released later.
    async fn close(&mut self, file: OpenFile) -> Result<(), Errno> {
        self.closed.push(file.opened.handle);
        self.files.flush(file.opened.handle, self.process.into()).await
    }

    /// Reads a range from the mount, whatever the cached size is. A short reply ends the read.
    async fn read_direct(&self, file: OpenFile, range: Range<u64>) -> Result<Bytes, Errno> {
        let mut bytes = Vec::new();
        for start in range.clone().step_by(REQUEST_BYTES as usize) {
            let span = (start..range.end.min(start + REQUEST_BYTES)).into();
            let reply = self.files.read(file.opened.handle, span, file.access.0).await?;
            bytes.extend_from_slice(&reply);
            if (reply.len() as u64) < REQUEST_BYTES {
                break;
            }
        }
        Ok(bytes.into())
    }

    /// Fetches expired attributes before a read, and drops the pages if the file has changed.
    async fn refresh_open(&self, file: OpenFile) -> Result<(), Errno> {
        if !self.caches().inode(file.inode).is_valid() {
            let cache_version = self.caches().version;
            let attributes = self.files.attributes_of_open(file.inode, file.opened.handle).await?;
            self.caches().update(&attributes, attributes.valid, cache_version);
        }
        Ok(())
    }

    /// Reads a range, through the page cache unless the handle is direct.
    async fn read(&self, file: OpenFile, range: Range<u64>) -> Result<Bytes, Errno> {
        if file.opened.is_direct {
            return Box::pin(self.read_direct(file, range)).await;
        }

        self.refresh_open(file).await?;

        let mut bytes = Vec::new();
        loop {
            let position = range.start + bytes.len() as u64;
            let end = range.end.min(self.caches().inode(file.inode).size);
            if position >= end {
                return Ok(bytes.into());
            }

            let page_number = position / PAGE_BYTES;
            let page_start = position / PAGE_BYTES * PAGE_BYTES;
            if let Some(page) = self.caches().inode(file.inode).pages.get(&page_number) {
                bytes.extend(
                    &page[(position - page_start) as usize
                        ..(end - page_start).min(PAGE_BYTES) as usize],
                );
                continue;
            }

            // The page is not cached. Fetch it together with the following pages of the range.
            let request_range = page_start
                ..(pages_of(&(position..end)).end * PAGE_BYTES).min(page_start + REQUEST_BYTES);
            let reply = self
                .files
                .read(file.opened.handle, request_range.clone().into(), file.access.0)
                .await?;

            let mut caches = self.caches();
            let cached = caches.inode(file.inode);
            cached.fill(page_number, &reply);
            // A short reply marks the end of the file.
            if page_start + (reply.len() as u64) < request_range.end {
                cached.size = cached.size.min(page_start + reply.len() as u64);
            }
        }
    }

    /// Writes all bytes as a program does: after a short write, it retries with the rest.
    async fn write(&self, file: OpenFile, offset: u64, bytes: &[u8]) -> Result<(), Errno> {
        let mut bytes_written = 0;
        while bytes_written < bytes.len() {
            bytes_written += self
                .write_once(file, offset + bytes_written as u64, &bytes[bytes_written..])
                .await?;
        }
        Ok(())
    }

    /// Executes one write(2), and returns the number of bytes written.
    ///
    /// Like Linux, it splits the write into requests. If any request but the first fails, the
    /// result is a short write.
    async fn write_once(
        &self,
        file: OpenFile,
        mut offset: u64,
        bytes: &[u8],
    ) -> Result<usize, Errno> {
        // Append at the cached size. Without direct I/O, refresh that size first.
        if file.access.has(libc::O_APPEND) {
            if !file.opened.is_direct {
                self.size(file.inode).await?;
            }
            offset = self.caches().inode(file.inode).size;
        }

        let mut bytes_written = 0;
        for part in bytes.chunks(REQUEST_BYTES as usize) {
            let range = offset..offset + part.len() as u64;
            if !file.opened.is_direct {
                self.caches().inode(file.inode).overwrite(offset, part);
            }

            let origin = WriteOrigin::Call(file.access.0);
            let result =
                self.files.write(file.opened.handle, offset, part.to_vec().into(), origin).await;

            let mut caches = self.caches();
            let cached = caches.inode(file.inode);
            if let Err(error) = result {
                // The cached pages may already contain the failed write, so drop them.
                cached.pages.retain(|number, _| !pages_of(&range).contains(number));
                return if bytes_written == 0 { Err(error) } else { Ok(bytes_written) };
            }

            offset = range.end;
            bytes_written += part.len();
            cached.size = cached.size.max(offset);
            cached.valid_until = None;
        }

        Ok(bytes_written)
    }

    async fn write_file(&mut self, path: &str, access: Access, bytes: &[u8]) -> Result<(), Errno> {
        let file = self.open(path, access).await?;
        let result = self.write(file, 0, bytes).await;
        // Close the file even if the write failed. The write's error takes precedence.
        result.and(self.close(file).await)
    }

    async fn truncate(&self, file: OpenFile, size: u64) -> Result<(), Errno> {
        let request = AttributeRequest {
            size: Some(size),
            handle: Some(file.opened.handle),
            ..Default::default()
        };
        self.set_attributes(file, request).await
    }

    async fn set_attributes(&self, file: OpenFile, request: AttributeRequest) -> Result<(), Errno> {
        let attributes = self.files.set_attributes(file.inode, request).await?;
        self.caches().inode(file.inode).set_attributes(&attributes, attributes.valid);
        Ok(())
    }

    /// Forgets every inode that is not in use, and drops its names.
    fn drop_caches(&self) {
        let used_inodes: BTreeSet<InodeNumber> = self
            .open
            .values()
            .map(|file| file.inode)
            .chain([InodeNumber::ROOT, self.working_directory])
            .collect();
        let unused_inodes: Vec<_> = {
            let mut caches = self.caches();
            caches.names.retain(|_, name| used_inodes.contains(&name.inode));
            caches.inodes.extract_if(.., |number, _| !used_inodes.contains(number)).collect()
        };

        for (number, inode) in unused_inodes {
            self.files.forget(number, inode.entries);
        }
    }
}
