//! The caches of the simulated kernel: names, attributes and pages.
//!
//! Everything stays for as long as the file system allows, which is the hardest case for it.

use dfs_core::range::FileSpan;
use dfs_core::time::FileTime;
use dfs_mount::{Attributes, Entry, InodeNumber, KernelCache};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub const PAGE_BYTES: u64 = 4096;

#[derive(Default)]
pub struct SharedCaches(pub Mutex<Caches>);

#[derive(Default)]
pub struct Caches {
    pub inodes: BTreeMap<InodeNumber, CachedInode>,
    /// The inode of each name in a directory, and until when that is valid.
    pub names: BTreeMap<(InodeNumber, String), (InodeNumber, Instant)>,
    /// How often the file system has dropped attributes. Linux calls it `attr_version`.
    pub version: u64,
}

#[derive(Default)]
pub struct CachedInode {
    pub size: u64,
    modified: Option<FileTime>,
    /// [`Caches::version`] when the file system last dropped the attributes.
    dropped_at: u64,
    /// Until when the attributes are valid.
    pub valid_until: Option<Instant>,
    /// Whole pages by their numbers. Bytes beyond the end of the file are zero.
    pub pages: BTreeMap<u64, Vec<u8>>,
    /// The number of entries that the kernel has to give back.
    pub entries: u64,
    /// Held while a process reads or writes the pages.
    pub page_lock: Arc<tokio::sync::Mutex<()>>,
    /// How often the file system has dropped the pages.
    pub drops: u64,
}

impl Caches {
    pub fn inode(&mut self, number: InodeNumber) -> &mut CachedInode {
        self.inodes.entry(number).or_default()
    }

    /// Caches attributes that were requested at the version `asked`. Like Linux, ignores them if they were dropped since.
    pub fn update(&mut self, attributes: &Attributes, valid: Duration, asked: u64) {
        let inode = self.inode(attributes.number);
        if inode.dropped_at <= asked {
            // This is `FUSE_AUTO_INVAL_DATA`.
            if inode.modified != Some(attributes.modified) {
                inode.pages.clear();
            }
            inode.set_attributes(attributes, valid);
        }
    }

    pub fn enter(&mut self, directory: InodeNumber, name: &str, entry: &Entry) -> InodeNumber {
        self.enter_found(directory, name, entry, self.version)
    }

    /// Caches an entry that was requested at the version `asked`.
    pub fn enter_found(&mut self, directory: InodeNumber, name: &str, entry: &Entry, asked: u64) -> InodeNumber {
        let number = entry.attributes.number;
        self.inode(number).entries += 1;
        self.update(&entry.attributes, entry.attributes_valid, asked);
        self.names.insert((directory, name.to_owned()), (number, Instant::now() + entry.name_valid));
        number
    }

    pub fn find(&self, directory: InodeNumber, name: &str) -> Option<InodeNumber> {
        let (number, valid_until) = self.names.get(&(directory, name.to_owned()))?;
        (Instant::now() < *valid_until).then_some(*number)
    }
}

impl CachedInode {
    pub fn is_valid(&self) -> bool {
        self.valid_until > Some(Instant::now())
    }

    /// Caches the reply to a change of attributes. Like Linux, drops the pages only if the size has changed.
    pub fn set_attributes(&mut self, attributes: &Attributes, valid: Duration) {
        if attributes.size != self.size {
            self.pages.clear();
        }
        self.modified = Some(attributes.modified);
        (self.size, self.valid_until) = (attributes.size, Some(Instant::now() + valid));
    }

    /// Keeps bytes that were read from the start of the page `first`.
    pub fn fill(&mut self, first: u64, bytes: &[u8]) {
        for (number, part) in (first..).zip(bytes.chunks(PAGE_BYTES as usize)) {
            let mut page = part.to_vec();
            page.resize(PAGE_BYTES as usize, 0);
            self.pages.insert(number, page);
        }
    }

    /// Changes the pages that are cached.
    pub fn overwrite(&mut self, offset: u64, bytes: &[u8]) {
        let range = offset..offset + bytes.len() as u64;
        for (number, page) in self.pages.range_mut(pages_of(&range)) {
            let start = number * PAGE_BYTES;
            let (from, to) = (range.start.max(start), range.end.min(start + PAGE_BYTES));
            page[(from - start) as usize..(to - start) as usize]
                .copy_from_slice(&bytes[(from - offset) as usize..(to - offset) as usize]);
        }
    }
}

/// Returns the numbers of the pages that have these bytes.
pub fn pages_of(range: &Range<u64>) -> Range<u64> {
    range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)
}

impl KernelCache for SharedCaches {
    fn drop_attributes(&self, inode: InodeNumber) {
        let Caches { inodes, version, .. } = &mut *self.0.lock();
        *version += 1;
        if let Some(inode) = inodes.get_mut(&inode) {
            (inode.valid_until, inode.dropped_at) = (None, *version);
        }
    }

    fn drop_content(&self, inode: InodeNumber) {
        self.drop_attributes(inode);
        if let Some(inode) = self.0.lock().inodes.get_mut(&inode) {
            (inode.pages, inode.drops) = (BTreeMap::new(), inode.drops + 1);
        }
    }

    fn drop_pages(&self, inode: InodeNumber, span: FileSpan) {
        self.drop_attributes(inode);
        if let Some(inode) = self.0.lock().inodes.get_mut(&inode) {
            inode.pages.retain(|number, _| !pages_of(&span.range()).contains(number));
        }
    }
}
