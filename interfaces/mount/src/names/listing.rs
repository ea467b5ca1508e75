//! Lists directories with attributes. An open directory has one page of entries in memory.
//!
//! A listing starts with `.` and `..`. It then merges the cluster's entries with this mount's new
//! files, in sorted order. See [`crate::names::position`].

use super::position::{AFTER_DOT, AFTER_DOT_DOT, RecentPositions};
use super::{Names, position};
use crate::context::Context;
use crate::entry_name::EntryName;
use crate::inode::Inode;
use crate::interface::{Caller, Entry, FileKind, HandleNumber, InodeNumber};
use crate::kernel::{HandleTable, Kernel};
use crate::limit::LISTED_ENTRIES_MAX;
use crate::settings::NumberWidth;
use dfs_client::{NameBytes, Revision};
use dfs_core::lease::read_lease::{KernelLease, KernelLeaseId};
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::types::id::CommitNumber;
use dfs_core::wire::metadata::ListEntry;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The open directories.
pub struct Listings {
    context: Arc<Context>,
    kernel: Arc<Kernel>,
    names: Arc<Names>,
    directories: HandleTable<tokio::sync::Mutex<OpenDirectory>>,
    positions: Mutex<RecentPositions>,
}

/// The state of one directory handle.
pub struct OpenDirectory {
    /// The number that the kernel opened. `inode` has another one if it is a successor.
    number: InodeNumber,
    inode: Arc<Inode>,
    /// The sorted names of the files that were not yet committed when the listing began.
    new_files: Vec<OsString>,
    page: Vec<ListedName>,
    /// The position before the page's first entry, or `None` before the first read.
    start: Option<u64>,
    /// The index in `page` at which the current reply starts.
    next: usize,
    /// When the page was requested.
    asked_at: Instant,
    /// The name after which the next page begins, or `None` at the end of the directory.
    after: Option<NameBytes>,
    /// The kernel lease in the last reply, until the next request shows that it has arrived.
    kernel_lease: Option<KernelLeaseId>,
}

struct ListedName {
    /// The position after this entry.
    position: u64,
    name: OsString,
    /// The cluster's entry. It is `None` for `.`, `..` and new files.
    entry: Option<ListEntry>,
}

/// One page of a directory's entries in the cluster.
struct StoredPage {
    entries: Vec<ListEntry>,
    /// The name after which the next page begins, or `None` if this is the last page.
    next_after: Option<NameBytes>,
}

impl OpenDirectory {
    /// Moves to a position in the current page. Returns false if it is not in the page.
    fn move_to(&mut self, position: u64) -> bool {
        // Search from the current entry onwards first, because most listings only move forwards.
        let mut indexes = (self.next..self.page.len()).chain(0..self.next);

        if let Some(index) = indexes.find(|index| self.page[*index].position == position) {
            self.next = index + 1;
        } else if self.start == Some(position) {
            self.next = 0;
        } else {
            return false;
        }
        true
    }

    /// Merges the cluster's page of entries after `after` with the uncommitted files in its range.
    ///
    /// Returns the entries in order, each with its sort key: its name, plus a slash for a
    /// directory.
    fn merge_new_files(
        &self,
        page: StoredPage,
        after: &NameBytes,
        width: NumberWidth,
    ) -> Vec<(NameBytes, ListedName)> {
        let mut names = Vec::new();
        let mut add = |text: NameBytes, name: OsString, entry: Option<ListEntry>| {
            let position = position::after(&text, width);
            names.push((text, ListedName { position, name, entry }));
        };

        // Skip the new files that were stored since the listing began, so that they do not appear
        // twice.
        for entry in page.entries {
            let name = EntryName::listed(self.inode.id, &entry).name;
            if self.new_files.binary_search(&name).is_err() {
                add(entry.text(), name, Some(entry));
            }
        }

        for name in &self.new_files {
            let text = NameBytes::from(name.as_os_str());
            let is_in_page =
                text > *after && page.next_after.as_ref().is_none_or(|last| text <= *last);
            if is_in_page {
                add(text, name.clone(), None);
            }
        }

        names.sort_by(|(first, _), (second, _)| first.cmp(second));
        names
    }
}

impl Listings {
    pub fn new(context: &Arc<Context>, kernel: &Arc<Kernel>, names: &Arc<Names>) -> Arc<Listings> {
        Arc::new(Listings {
            context: Arc::clone(context),
            kernel: Arc::clone(kernel),
            names: Arc::clone(names),
            directories: HandleTable::new(),
            positions: Mutex::default(),
        })
    }

    /// Opens a directory. Fails with `ESTALE` if another machine has removed it.
    ///
    /// The kernel may have taken the name from its cache. It looks the name up again after `ESTALE`
    /// from this request, but not from a later read of the entries.
    pub async fn open_directory(
        &self,
        number: InodeNumber,
        caller: Caller,
    ) -> Result<HandleNumber, Errno> {
        let mut inode = self.names.inode(number, caller).await?;

        let has_name = number != InodeNumber::ROOT && !inode.state.lock().links().is_nameless();
        if has_name {
            self.names.refresh(&inode).await?;
            inode = self.names.follow(inode, caller).await?;

            let state = inode.state.lock();
            if state.links().is_gone() && !state.links().is_vanished_directory() {
                return Err(Errno::STALE);
            }
        }

        let directory = OpenDirectory {
            number,
            inode,
            new_files: Vec::new(),
            page: Vec::new(),
            start: None,
            next: 0,
            asked_at: Instant::now(),
            after: None,
            kernel_lease: None,
        };
        Ok(self.directories.insert(directory.into()))
    }

    /// Returns a handle's open directory, or fails with `EBADF`.
    pub fn directory(
        &self,
        handle: HandleNumber,
    ) -> Result<Arc<tokio::sync::Mutex<OpenDirectory>>, Errno> {
        self.directories.get(handle)
    }

    pub fn release_directory(&self, handle: HandleNumber) {
        if let Ok(directory) = self.directories.get(handle)
            && let Ok(mut directory) = directory.try_lock()
        {
            self.confirm_last_reply(&mut directory);
        }
        self.directories.remove(handle);
    }

    /// Records that the kernel has processed a handle's last reply, at its next request.
    fn confirm_last_reply(&self, directory: &mut OpenDirectory) {
        if let Some(kernel_lease) = directory.kernel_lease.take() {
            self.context.leases.confirm_kernel_lease(kernel_lease);
        }
    }

    /// Moves to a position, and loads the next entries unless the directory ends there.
    pub async fn seek(
        &self,
        directory: &mut OpenDirectory,
        position: u64,
        caller: Caller,
    ) -> Result<(), Errno> {
        self.confirm_last_reply(directory);

        if position == 0 || !directory.move_to(position) {
            // Switch to the directory's new inode if it vanished and was recreated.
            directory.inode = self.names.follow(Arc::clone(&directory.inode), caller).await?;
            self.restart_listing(directory, position).await?;
        }

        // If the directory is known to exist, send `.` and `..` with its first page. That saves the
        // kernel a request.
        let joins_dots = position == 0 && self.context.leases.cached(directory.inode.id).is_some();
        let mut dots = if joins_dots { std::mem::take(&mut directory.page) } else { Vec::new() };

        // Load pages until one has an entry, because the kernel takes an empty reply for the end of
        // the directory.
        while self.entries(directory).next().is_none() {
            let Some(after) = directory.after.clone() else { break };
            let asked_at = Instant::now();
            let stored_page = self.list_after(&directory.inode, &after).await?;
            let next_after = stored_page.next_after.clone();

            // Remember the name at each position, so that a later seek can resume there even if the
            // entry is removed.
            let mut texts = Vec::new();
            let mut page = std::mem::take(&mut dots);
            let mut used_positions = BTreeSet::from([position]);
            let width = self.context.settings.number_width;
            for (text, mut name) in directory.merge_new_files(stored_page, &after, width) {
                name.position = position::claim(name.position, &mut used_positions);
                texts.push((name.position, text));
                page.push(name);
            }
            self.positions.lock().insert(directory.inode.id, texts);

            directory.page = page;
            directory.next = 0;
            directory.start = Some(position);
            directory.after = next_after;
            directory.asked_at = asked_at;
        }

        Ok(())
    }

    /// Discards the current page, and starts a new listing at a position.
    async fn restart_listing(
        &self,
        directory: &mut OpenDirectory,
        position: u64,
    ) -> Result<(), Errno> {
        let after = if position <= AFTER_DOT_DOT {
            NameBytes::default()
        } else {
            self.name_before_position(directory, position).await?
        };

        directory.page = Vec::new();
        for (dot_position, name) in [(AFTER_DOT, "."), (AFTER_DOT_DOT, "..")] {
            if dot_position > position {
                directory.page.push(ListedName {
                    position: dot_position,
                    name: name.into(),
                    entry: None,
                });
            }
        }

        directory.new_files = self.names.live.new_files(directory.inode.id);
        directory.start = Some(position);
        directory.next = 0;
        directory.after = Some(after);
        Ok(())
    }

    /// Requests the page of entries that follows the name `after`.
    ///
    /// The page size shrinks as more directories are open, to bound their total memory.
    async fn list_after(
        &self,
        directory: &Arc<Inode>,
        after: &NameBytes,
    ) -> Result<StoredPage, Errno> {
        let after = if after.is_empty() { None } else { Some(after.clone()) };
        let limit =
            (LISTED_ENTRIES_MAX / self.directories.count().max(1)).clamp(1, LIST_PAGE_MAX) as u32;

        let is_removable =
            directory.id != self.names.live.root() && !directory.id.is_in_snapshots();
        let page = match self.names.request_entries(directory.id, after, limit).await {
            // An implied directory that disappeared with its last file is listed as empty.
            Err(Errno::STALE | Errno::NOENT)
                if directory.state.lock().handle_missing(Instant::now()) =>
            {
                return Ok(StoredPage { entries: Vec::new(), next_after: None });
            }
            // Report a directory that was removed while it was open as Linux does. The C library
            // takes that for the end of the listing.
            Err(Errno::STALE) if is_removable => return Err(Errno::NOENT),
            page => page?,
        };
        self.names.check_page(directory, &page).await?;

        let next_after = if page.more { page.entries.last().map(ListEntry::text) } else { None };
        Ok(StoredPage { entries: page.entries, next_after })
    }

    /// Converts a directory position back to the name after which the listing resumes.
    ///
    /// If that entry is gone, returns an earlier name. The listing then repeats entries, but misses
    /// none.
    async fn name_before_position(
        &self,
        directory: &OpenDirectory,
        position: u64,
    ) -> Result<NameBytes, Errno> {
        if let Some(text) = self.positions.lock().text(directory.inode.id, position) {
            return Ok(text);
        }

        // The position contains the name's first bytes, which for a short name is all of it.
        let prefix = position::prefix(position);
        let width = self.context.settings.number_width;
        if position::after(&prefix, width) == position {
            return Ok(prefix);
        }

        // Search the entries with that prefix for the one with the right hash.
        let mut cursor = prefix.clone();
        loop {
            let page = self.list_after(&directory.inode, &cursor).await?;
            if let Some(text) = page
                .entries
                .iter()
                .map(ListEntry::text)
                .find(|text| position::after(text, width) == position)
            {
                return Ok(text);
            }

            match page.next_after {
                Some(text) if text.starts_with(&prefix) => cursor = text,
                _ => return Ok(prefix),
            }
        }
    }

    /// Passes the page's entries to `add`, until it returns true because its buffer is full.
    ///
    /// `add` receives the position after the entry, the name and the entry. The reply must be sent
    /// at once, because it may lease names to the kernel.
    pub fn list(
        &self,
        directory: &mut OpenDirectory,
        thread: u32,
        mut add: impl FnMut(u64, &OsStr, &Entry) -> bool,
    ) {
        let parent = &directory.inode;
        let now = Instant::now();
        // Cached names would let other programs enter a successor without the mount's check.
        let can_cache_names = parent.number() == directory.number;
        let lease = self.context.leases.cached(parent.id).filter(|_| can_cache_names);
        let mut kernel_lease: Option<KernelLease> = None;

        for ListedName { position, name, entry } in self.entries(directory) {
            let entry = entry.as_ref();
            let entry_name = EntryName::new(parent.id, name);

            // An entry that the lease still covers is current, however old the page is.
            let leased_file = match entry {
                Some(ListEntry::File(file)) if lease.is_some() => {
                    Some(file).filter(|file| self.context.leases.covers(parent.id, file))
                }
                _ => None,
            };
            let asked_at = if leased_file.is_some() { now } else { directory.asked_at };
            let inode = match (name.as_bytes(), entry) {
                (b"." | b"..", _) => Some(Arc::clone(parent)),
                (_, None) => self.names.live.named(&entry_name),
                (_, entry) => self.names.live.enter(&entry_name, entry, asked_at),
            };
            let Some(inode) = inode else { continue };

            // If the kernel ignores these attributes, only a lookup can correct the ones it keeps.
            let has_old_attributes =
                inode.state.lock().shown().has_outdated_attributes_since(directory.asked_at);
            let needs_lookup = has_old_attributes || self.kernel.may_get_old_reply(&inode);

            let mut attributes = self.names.attributes(&inode);
            // Leave it to `stat` to raise the size of a file that is being read.
            if let Some(size) = inode.state.lock().outgrown_kernel_size(attributes.size) {
                attributes.size = size;
                attributes.valid = Duration::ZERO;
            }
            // For `..`, correct only the inode number. The kernel ignores its other attributes.
            if name == ".." && parent.id != self.names.live.root() {
                attributes.number = self.names.live.number(self.names.live.parent_of(parent));
            }

            let mut name_valid = Duration::ZERO;
            if can_cache_names && entry.is_some() && attributes.kind == FileKind::Directory {
                name_valid =
                    self.names.lease_directory_name(&entry_name, &inode, &mut kernel_lease);
            }

            // Lease it a leased file's name. No lookup then brings the rights for an `open`.
            if let Some((file, lease)) = leased_file.zip(lease.as_ref()) {
                let mut state = inode.state.lock();
                state.adopt_access(lease);
                if inode.id == file.inode
                    && state.shown().can_be_leased(file.revision())
                    && !needs_lookup
                    && let Some(granted) =
                        self.context.leases.lease_to_kernel(parent.id, kernel_lease)
                {
                    kernel_lease = Some(granted);
                    name_valid = granted.validity;
                    state.handle_kernel_lease(now);
                    self.names.live.cached_names.lock().insert(inode.id, entry_name.clone(), now);
                }
            }

            let kernel_entry = Entry {
                attributes,
                attributes_valid: name_valid.min(attributes.valid),
                name_valid,
            };
            let is_full = add(*position, name, &kernel_entry);
            if is_full {
                break;
            }

            // Count the kernel's new reference to the inode.
            if !matches!(name.as_bytes(), b"." | b"..") {
                self.names.remember(&inode);
                self.names.live.handle_new_entry(&entry_name, &inode);
            }
        }

        if let Some(KernelLease { id, .. }) = kernel_lease {
            directory.kernel_lease = Some(id);
            self.names.handle_kernel_lease(thread, id);
        }
    }

    /// Returns the page's remaining entries, except names that were removed since the request.
    fn entries<'d>(&self, directory: &'d OpenDirectory) -> impl Iterator<Item = &'d ListedName> {
        let OpenDirectory { inode, page, next, asked_at, .. } = directory;

        page[*next..].iter().filter(|item| {
            let name = EntryName::new(inode.id, &item.name);
            match &item.entry {
                Some(entry) => !self.names.live.is_obsolete(&name, entry, *asked_at),
                // Items without a cluster entry are `.`, `..` and uncommitted files. Keep such a
                // file only if it still has its name.
                None => item.position <= AFTER_DOT_DOT || self.names.live.named(&name).is_some(),
            }
        })
    }

    /// Sends a keep-alive for each snapshot that is mounted or has an open handle, so that a mirror
    /// keeps its checkpoint.
    ///
    /// Lookups and listings do that too. But a program sends none while it reads a large file,
    /// reads from caches, or waits for its output.
    pub async fn keep_snapshots(&self) {
        for inode in self.open_snapshots().into_values() {
            self.context.client.tree().keep_snapshot(inode).await;
        }
    }

    /// Returns one inode of each snapshot that is in use.
    fn open_snapshots(&self) -> BTreeMap<CommitNumber, Revision> {
        let mut ids = vec![self.names.live.root()];
        ids.extend(self.kernel.open_files().iter().map(|file| file.inode.id));
        for handle in self.directories.all() {
            // Skip a locked directory: it is being listed, which counts as a read.
            if let Ok(directory) = handle.try_lock() {
                ids.push(directory.inode.id);
            }
        }

        ids.into_iter()
            .filter_map(|id| self.names.live.in_snapshot(id).ok().flatten())
            .map(|revision| (revision.commit, revision))
            .collect()
    }
}
