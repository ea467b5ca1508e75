//! The caches of the simulated kernel: names, attributes and pages.
//!
//! The kernel caches everything for as long as the file system allows, which is the worst case for
//! consistency.

use dfs_core::types::range::FileSpan;
use dfs_core::types::time::FileTime;
use dfs_mount::{Attributes, Entry, FileKind, InodeNumber, KernelCache};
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
    pub names: BTreeMap<NameKey, CachedName>,
    /// Counts the updates and invalidations of attributes, like `attr_version` in Linux.
    pub version: u64,
}

/// A directory, and a name in it.
pub type NameKey = (InodeNumber, String);

/// A directory entry. After it has expired, the kernel revalidates it before each use.
#[derive(Clone, Copy)]
pub struct CachedName {
    pub inode: InodeNumber,
    pub valid_until: Instant,
}

/// The cached attributes and pages of one inode.
#[derive(Default)]
pub struct CachedInode {
    pub is_directory: bool,
    /// The name under which a directory was last cached.
    directory_name: Option<NameKey>,
    /// How often this kernel has removed or renamed one of a directory's entries.
    pub removals: u64,
    pub size: u64,
    pub links: u32,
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

    /// Caches the name and the inode in the reply to a lookup, and returns the inode.
    pub fn enter_found(
        &mut self,
        directory: InodeNumber,
        name: &str,
        entry: &Entry,
        request_version: u64,
    ) -> InodeNumber {
        let inode = self.enter_inode(entry, request_version);
        let valid_until = Instant::now() + entry.name_valid;
        self.insert_name((directory, name.to_owned()), CachedName { inode, valid_until });
        inode
    }

    /// Caches the inode in a reply, increments its lookup count, and returns it.
    ///
    /// `request_version` is [`Caches::version`] at the time of the request. The attributes are
    /// ignored if they were updated or invalidated since.
    pub fn enter_inode(&mut self, entry: &Entry, request_version: u64) -> InodeNumber {
        let number = entry.attributes.number;
        let inode = self.inode(number);
        inode.entries += 1;
        inode.is_directory = entry.attributes.kind == FileKind::Directory;

        self.update(&entry.attributes, entry.attributes_valid, request_version);
        number
    }

    /// Caches a name. A directory loses its former one, as in `d_splice_alias`.
    pub fn insert_name(&mut self, key: NameKey, name: CachedName) {
        let inode = self.inode(name.inode);
        if inode.is_directory
            && let Some(former_key) = inode.directory_name.replace(key.clone())
        {
            self.invalidate_name(&former_key, name.inode);
        }
        self.names.insert(key, name);
    }

    /// Drops a name if it still refers to `inode`. Returns true if it did.
    pub fn invalidate_name(&mut self, key: &NameKey, inode: InodeNumber) -> bool {
        let is_cached = self.names.get(key).is_some_and(|name| name.inode == inode);
        is_cached && self.names.remove(key).is_some()
    }

    /// Takes a name that this kernel has removed or renamed out of the cache.
    pub fn remove_name(&mut self, key: &NameKey) -> Option<CachedName> {
        self.inode(key.0).removals += 1;
        self.names.remove(key)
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
        self.links = attributes.links;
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
    fn can_map_direct_files(&self) -> bool {
        true
    }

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

    fn store_byte(&self, inode: InodeNumber, offset: u64, _: u8) {
        self.drop_content(inode);
        if let Some(inode) = self.0.lock().inodes.get_mut(&inode) {
            inode.size = inode.size.max(offset + 1);
        }
    }

    fn drop_pages(&self, inode: InodeNumber, span: FileSpan) {
        self.drop_attributes(inode);
        if let Some(inode) = self.0.lock().inodes.get_mut(&inode) {
            inode.pages.retain(|number, _| !pages_of(&span.range()).contains(number));
        }
    }
}
