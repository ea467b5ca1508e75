//! The caches of the simulated kernel: names, attributes and pages.
//!
//! The kernel caches everything for as long as the file system allows, which is the worst case for
//! consistency.

use dfs_core::types::range::FileSpan;
use dfs_core::types::time::FileTime;
use dfs_mount::{Attributes, Entry, InodeNumber, KernelCache};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub const PAGE_BYTES: u64 = 4096;

/// The caches behind a lock, so that the file system can invalidate them.
#[derive(Default)]
pub struct SharedCaches(pub Mutex<Caches>);

/// The kernel's caches for one mount.
#[derive(Default)]
pub struct Caches {
    pub inodes: BTreeMap<InodeNumber, CachedInode>,
    /// Maps a directory and a name to the name's inode and the time at which the entry expires.
    pub names: BTreeMap<(InodeNumber, String), (InodeNumber, Instant)>,
    /// Counts the updates and invalidations of attributes, like `attr_version` in Linux.
    pub version: u64,
}

/// The cached attributes and pages of one inode.
#[derive(Default)]
pub struct CachedInode {
    pub size: u64,
    modified: Option<FileTime>,
    /// The value of [`Caches::version`] when the attributes were last updated or invalidated.
    version: u64,
    /// When the cached attributes expire. `None` if they are invalid.
    pub valid_until: Option<Instant>,
    /// Whole pages by their numbers. Bytes beyond the end of the file are zero.
    pub pages: BTreeMap<u64, Vec<u8>>,
    /// The FUSE lookup count, which the kernel returns when it forgets the inode.
    pub entries: u64,
    /// Held while a process reads or writes the pages.
    pub page_lock: Arc<tokio::sync::Mutex<()>>,
    /// How often the file system has invalidated all pages.
    pub drops: u64,
}

impl Caches {
    /// Returns the cache of an inode, and creates an empty one if there is none.
    pub fn inode(&mut self, number: InodeNumber) -> &mut CachedInode {
        self.inodes.entry(number).or_default()
    }

    /// Caches attributes that were requested when [`Caches::version`] was `request_version`.
    ///
    /// Like Linux, ignores them if they were updated or invalidated after the request.
    pub fn update(&mut self, attributes: &Attributes, ttl: Duration, request_version: u64) {
        let inode = self.inodes.entry(attributes.number).or_default();
        if inode.version > request_version {
            return;
        }

        // Drop the pages if the modification time changed, as with `FUSE_AUTO_INVAL_DATA`.
        if inode.modified != Some(attributes.modified) {
            inode.pages.clear();
        }
        inode.set_attributes(attributes, ttl);

        self.version += 1;
        inode.version = self.version;
    }

    /// Caches an up-to-date directory entry, and returns its inode.
    pub fn enter(&mut self, directory: InodeNumber, name: &str, entry: &Entry) -> InodeNumber {
        self.enter_found(directory, name, entry, self.version)
    }

    /// Caches the reply to a lookup, increments the inode's lookup count, and returns the inode.
    ///
    /// `request_version` is [`Caches::version`] at the time of the request. The attributes are
    /// ignored if they were updated or invalidated since.
    pub fn enter_found(
        &mut self,
        directory: InodeNumber,
        name: &str,
        entry: &Entry,
        request_version: u64,
    ) -> InodeNumber {
        let number = entry.attributes.number;
        self.inode(number).entries += 1;
        self.update(&entry.attributes, entry.attributes_valid, request_version);
        self.names
            .insert((directory, name.to_owned()), (number, Instant::now() + entry.name_valid));
        number
    }

    /// Returns the cached inode of a name, unless the entry has expired.
    pub fn find(&self, directory: InodeNumber, name: &str) -> Option<InodeNumber> {
        let (number, valid_until) = self.names.get(&(directory, name.to_owned()))?;
        (Instant::now() < *valid_until).then_some(*number)
    }
}

impl CachedInode {
    /// Returns true if the cached attributes have not expired.
    pub fn is_valid(&self) -> bool {
        self.valid_until > Some(Instant::now())
    }

    /// Caches new attributes. Like Linux, drops the pages only if the size changed.
    pub fn set_attributes(&mut self, attributes: &Attributes, ttl: Duration) {
        if attributes.size != self.size {
            self.pages.clear();
        }

        self.modified = Some(attributes.modified);
        self.size = attributes.size;
        self.valid_until = Some(Instant::now() + ttl);
    }

    /// Caches bytes that were read, beginning at the start of `first_page`.
    pub fn fill(&mut self, first_page: u64, bytes: &[u8]) {
        for (number, part) in (first_page..).zip(bytes.chunks(PAGE_BYTES as usize)) {
            let mut page = part.to_vec();
            page.resize(PAGE_BYTES as usize, 0);
            self.pages.insert(number, page);
        }
    }

    /// Applies a write to the cached pages that it overlaps. Does not add pages.
    pub fn overwrite(&mut self, offset: u64, bytes: &[u8]) {
        let range = offset..offset + bytes.len() as u64;
        for (number, page) in self.pages.range_mut(pages_of(&range)) {
            let page_start = number * PAGE_BYTES;
            let from = range.start.max(page_start);
            let to = range.end.min(page_start + PAGE_BYTES);

            page[(from - page_start) as usize..(to - page_start) as usize]
                .copy_from_slice(&bytes[(from - offset) as usize..(to - offset) as usize]);
        }
    }
}

/// Returns the numbers of the pages that overlap a byte range.
pub fn pages_of(range: &Range<u64>) -> Range<u64> {
    range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)
}

impl KernelCache for SharedCaches {
    fn drop_attributes(&self, inode: InodeNumber) {
        let Caches { inodes, version, .. } = &mut *self.0.lock();
        *version += 1;

        if let Some(inode) = inodes.get_mut(&inode) {
            inode.valid_until = None;
            inode.version = *version;
        }
    }

    fn drop_content(&self, inode: InodeNumber) {
        self.drop_attributes(inode);
        if let Some(inode) = self.0.lock().inodes.get_mut(&inode) {
            inode.pages.clear();
            inode.drops += 1;
        }
    }

    fn drop_pages(&self, inode: InodeNumber, span: FileSpan) {
        self.drop_attributes(inode);
        if let Some(inode) = self.0.lock().inodes.get_mut(&inode) {
            inode.pages.retain(|number, _| !pages_of(&span.range()).contains(number));
        }
    }
}
