//! Lists directories with attributes. An open directory has one page of entries in memory.
//!
//! After `.` and `..`, the files that the cluster does not know yet are sorted among those of the cluster. See [`crate::position`].

use super::Volume;
use crate::inode::Inode;
use crate::interface::{Entry, FileKind, HandleNumber};
use crate::limit::{CACHE_TIME, LISTED_ENTRIES_MAX};
use crate::names::EntryName;
use crate::position;
use crate::walk::Walk;
use dfs_client::NameBytes;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::wire::metadata::ListEntry;
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub struct OpenDirectory {
    inode: Arc<Inode>,
    walk: Option<Arc<Walk>>,
    /// The new files when the listing began, sorted. The cluster may have them by now.
    new_files: Vec<OsString>,
    page: Vec<ListedName>,
    /// The position before the page. Absent until there is one.
    start: Option<u64>,
    /// The index of the first entry of the current reply.
    next: usize,
    /// When the page was requested.
    asked: Instant,
    /// The text after which the next page begins. Absent at the end.
    after: Option<NameBytes>,
}

struct ListedName {
    /// The position after it.
    position: u64,
    name: OsString,
    /// What the cluster has listed.
    entry: Option<ListEntry>,
}

impl OpenDirectory {
    /// Continues at a position, and returns false if the page does not have it.
    fn move_to(&mut self, position: u64) -> bool {
        // Search from the current entry onwards first, so that equal hashes cannot make a listing repeat itself.
        let mut indexes = (self.next..self.page.len()).chain(0..self.next);
        let found = indexes.find(|index| self.page[*index].position == position).map(|index| index + 1);
        found.or((self.start == Some(position)).then_some(0)).inspect(|next| self.next = *next).is_some()
    }
}

impl Volume {
    pub fn open_directory(&self, inode: Arc<Inode>, thread: u32) -> HandleNumber {
        let directory = OpenDirectory {
            inode,
            walk: Walk::begin(thread),
            new_files: Vec::new(),
            page: Vec::new(),
            start: None,
            next: 0,
            asked: Instant::now(),
            after: None,
        };
        self.directories.insert(directory.into())
    }

    /// Returns a handle's open directory, or fails with `EBADF`.
    pub fn directory(&self, handle: HandleNumber) -> Result<Arc<tokio::sync::Mutex<OpenDirectory>>, Errno> {
        self.directories.get(handle)
    }

    pub fn release_directory(&self, handle: HandleNumber) {
        self.directories.remove(handle);
    }

    /// Gets the page with the entry after a position, or an empty one if there are no more.
    pub async fn seek(&self, directory: &mut OpenDirectory, position: u64) -> Result<(), Errno> {
        if position == 0 || !directory.move_to(position) {
            directory.inode = self.follow(Arc::clone(&directory.inode)).await?;
            let after = if position <= 2 { NameBytes::default() } else { self.find_text(directory, position).await? };
            let dots = [(1, "."), (2, "..")].into_iter().filter(|(after, _)| *after > position);
            directory.page =
                dots.map(|(position, name)| ListedName { position, name: name.into(), entry: None }).collect();
            directory.new_files = self.live.new_files(directory.inode.id);
            (directory.start, directory.next, directory.after) = (Some(position), 0, Some(after));
        }
        // An empty reply would end the listing.
        while self.entries(directory).next().is_none() {
            let Some(after) = directory.after.clone() else { break };
            let asked = Instant::now();
            let (entries, last) = self.list_after(&directory.inode, &after).await?;
            let is_within = |text: &NameBytes| *text > after && last.as_ref().is_none_or(|last| text <= last);
            let new = directory.new_files.iter().map(|name| (NameBytes::from(name.as_os_str()), name.clone(), None));
            let stored =
                entries.into_iter().map(|it| (it.text(), EntryName::listed(directory.inode.id, &it).name, Some(it)));
            let mut all =
                Vec::from_iter(stored.filter(|(_, name, _)| directory.new_files.binary_search(name).is_err()));
            all.extend(new.filter(|(text, ..)| is_within(text)));
            all.sort_by(|first, second| first.0.cmp(&second.0));
            let listed = |(text, name, entry): (NameBytes, _, _)| {
                let position = position::after(&text);
                ((position, text), ListedName { position, name, entry })
            };
            let (texts, page) = all.into_iter().map(listed).unzip();
            self.positions.lock().insert(directory.inode.id, texts);
            (directory.page, directory.next, directory.start) = (page, 0, Some(position));
            (directory.after, directory.asked) = (last, asked);
        }
        Ok(())
    }

    /// Returns the next entries of the cluster, and the text of the last one if there are more.
    async fn list_after(
        &self,
        directory: &Inode,
        after: &NameBytes,
    ) -> Result<(Vec<ListEntry>, Option<NameBytes>), Errno> {
        let after = Some(after.clone()).filter(|after| !after.is_empty());
        let limit = (LISTED_ENTRIES_MAX / self.directories.count().max(1)).clamp(1, LIST_PAGE_MAX) as u32;
        let page = match self.request_entries(directory.id, after, limit).await {
            Err(Errno::STALE | Errno::NOENT) if directory.state.lock().handle_missing(Instant::now()) => {
                return Ok((Vec::new(), None));
            }
            page => page?,
        };
        let last = page.entries.last().filter(|_| page.more).map(ListEntry::text);
        Ok((page.entries, last))
    }

    /// Returns the text of the entry before a position. If that entry is gone, returns an earlier text: the listing then
    /// repeats entries, but misses none.
    async fn find_text(&self, directory: &OpenDirectory, position: u64) -> Result<NameBytes, Errno> {
        if let Some(text) = self.positions.lock().text(directory.inode.id, position) {
            return Ok(text);
        }
        let beginning = position::beginning(position);
        let mut after = Some(beginning.clone()).filter(|text| position::after(text) != position);
        while let Some(text) = after.filter(|text| text.starts_with(&beginning)) {
            let (entries, last) = self.list_after(&directory.inode, &text).await?;
            if let Some(text) = entries.iter().map(ListEntry::text).find(|text| position::after(text) == position) {
                return Ok(text);
            }
            after = last;
        }
        Ok(beginning)
    }

    /// Gives entries of the page to the kernel, until `add` returns true because it had no room. `add` gets the
    /// position after the entry, the name and the entry.
    pub fn list(&self, directory: &OpenDirectory, mut add: impl FnMut(u64, &OsStr, &Entry) -> bool) {
        let parent = &directory.inode;
        let now = Instant::now();
        let is_outdated = parent.state.lock().is_listing_outdated(directory.asked);
        for ListedName { position, name, entry } in self.entries(directory) {
            let entry = entry.as_ref();
            let named = EntryName::new(parent.id, name);
            let inode = match (name.as_bytes(), entry) {
                (b"." | b"..", _) => Some(Arc::clone(parent)),
                (_, None) => self.live.named(&named),
                (_, entry) => self.live.enter(&named, entry, directory.asked),
            };
            let Some(inode) = inode else { continue };
            let mut attributes = self.attributes(&inode);
            // The kernel uses only the number of this entry.
            if name == ".." && parent.id != self.live.root() {
                attributes.number = self.live.number(self.live.parent_of(parent));
            }
            let is_cached = !is_outdated && entry.is_some() && attributes.kind == FileKind::Directory;
            let left = (directory.asked + CACHE_TIME).saturating_duration_since(now);
            let name_valid = if is_cached { left } else { Duration::ZERO };
            if add(
                *position,
                name,
                &Entry { attributes, attributes_valid: name_valid.min(attributes.valid), name_valid },
            ) {
                return;
            }
            if let Some(walk) = &directory.walk {
                self.live.handle_listed(&named, walk);
            }
            if !matches!(name.as_bytes(), b"." | b"..") {
                self.inodes.lock().remember(&inode, 1);
            }
        }
    }

    /// Returns the next entries of the page. Leaves out those that are known to have gone since.
    fn entries<'d>(&self, directory: &'d OpenDirectory) -> impl Iterator<Item = &'d ListedName> {
        let OpenDirectory { inode, page, next, asked, .. } = directory;
        page[*next..].iter().filter(|listed| match (EntryName::new(inode.id, &listed.name), &listed.entry) {
            (name, Some(entry)) => !self.live.is_obsolete(&name, entry, *asked),
            (name, None) => listed.position <= 2 || self.live.named(&name).is_some(),
        })
    }
}
