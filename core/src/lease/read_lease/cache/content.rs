//! Stores leased names and inodes compactly, and evicts the least recently used leases.
//!
//! The leader does not learn of an eviction. It recalls the lease when that is needed.

use super::directory_names::DirectoryNames;
use super::names::{CachedNames, NameState};
use super::prefetch::PrefetchCredit;
use crate::format::{FormatLevel, encoding};
use crate::limit::{
    DEPTH_MAX, LIST_PAGE_BYTES_MAX, MISSES_PER_PAGE, SMALL_DIRECTORY_ENTRIES, WALK_PAUSE_MAX,
};
use crate::types::id::InodeId;
use crate::types::name::FileName;
use crate::wire::metadata::{
    CachedItem, EntryPage, FileInfo, FileTarget, FoundEntry, LeaseGrants, LeaseQuery, LeasedName,
    ListEntry, ListingAhead, Rights, SNAPSHOTS_DIRECTORY,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The estimated memory of a lease, without its names and inodes.
const LEASE_OVERHEAD_BYTES: usize = 448;
/// The estimated memory of a cached inode, without its encoded entry.
const INODE_OVERHEAD_BYTES: usize = 88;
/// The estimated memory of a typical file with its name.
const TYPICAL_FILE_BYTES: u64 = 288;

/// Why an item enters the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fetch {
    /// The leader sent it ahead of any request.
    Prefetched,
    /// A program asked for it.
    Requested,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct CacheContent {
    leases: BTreeMap<InodeId, CachedLease>,
    /// Each inode here has a lease of its own, or a cached name in the directory that covers it.
    inodes: BTreeMap<InodeId, CachedInode>,
    pub directory_names: DirectoryNames,
    /// The memory of `leases` and `inodes`.
    bytes: usize,
    bytes_max: usize,
    /// A logical clock that advances with each cached reply.
    clock: u64,
    credit: PrefetchCredit,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct CachedLease {
    rights: Rights,
    is_sealed: bool,
    is_read_only: bool,
    names: CachedNames,
    /// The directory's parent. It is a hint for prefetching, like the next three fields.
    parent: Option<InodeId>,
    entry_count: u64,
    /// The number of unknown names that were looked up since the last listing.
    misses: u32,
    /// When this directory was last listed for a program, or its walk continued below it.
    walked_at: Option<Duration>,
    last_use: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct CachedInode {
    lease: InodeId,
    /// The encoded [`ListEntry`], which needs a third of the memory.
    entry: Box<[u8]>,
    /// True if the inode was prefetched, and no program has asked for it yet.
    is_unused: bool,
}

impl CachedLease {
    fn is_walked(&self, now: Duration) -> bool {
        self.walked_at.is_some_and(|time| now < time + WALK_PAUSE_MAX)
    }

    fn reply(&self, entry: Option<ListEntry>) -> FoundEntry {
        let CachedLease { rights, is_sealed, is_read_only, .. } = *self;
        FoundEntry { entry, rights, is_sealed, is_read_only }
    }
}

impl CachedInode {
    fn decode(&self) -> ListEntry {
        encoding::decode_at(FormatLevel::NEWEST, &self.entry)
            .expect("the cache has encoded the entry")
    }

    fn bytes(&self) -> usize {
        INODE_OVERHEAD_BYTES + self.entry.len()
    }
}

impl CacheContent {
    pub fn new(bytes_max: usize) -> CacheContent {
        CacheContent {
            leases: BTreeMap::new(),
            inodes: BTreeMap::new(),
            directory_names: DirectoryNames::default(),
            bytes: 0,
            bytes_max,
            clock: 0,
            credit: PrefetchCredit::new(),
        }
    }

    pub fn clear(&mut self) {
        *self = CacheContent::new(self.bytes_max);
    }

    pub fn bytes(&self) -> usize {
        self.bytes + self.directory_names.bytes()
    }

    pub fn has_lease(&self, inode: InodeId) -> bool {
        self.leases.contains_key(&inode)
    }

    /// Returns the lease that covers a target, if that is known.
    pub fn lease_of(&self, target: &FileTarget) -> Option<InodeId> {
        match target {
            FileTarget::Path(path) => Some(path.start),
            FileTarget::Inode(inode) => self.inodes.get(inode).map(|inode| inode.lease),
            FileTarget::Revision(_) => None,
        }
    }

    pub fn inode_named(&self, directory: InodeId, name: &FileName) -> Option<InodeId> {
        self.leases.get(&directory)?.names.get(name.as_bytes()).inode()
    }

    pub fn is_empty_directory(&self, directory: InodeId) -> bool {
        self.leases.get(&directory).is_some_and(|lease| {
            lease.names.listed_through().is_none() && lease.names.after(b"").next().is_none()
        })
    }

    pub fn covers(&self, directory: InodeId, file: &FileInfo) -> bool {
        let inode = self.inodes.get(&file.inode).filter(|inode| inode.lease == directory);
        matches!(inode.map(CachedInode::decode), Some(ListEntry::File(cached_file)) if cached_file == *file)
    }

    pub fn files(&self, directory: InodeId, after: &[u8]) -> impl Iterator<Item = FileInfo> {
        let names = self.leases.get(&directory).map(|lease| lease.names.after(after));
        names.into_iter().flatten().filter_map(|(text, state)| {
            let NameState::File(inode) = state else { return None };
            let ListEntry::File(file) = self.inodes.get(&inode)?.decode() else { return None };
            Some(FileInfo { name: FileName::new(text).ok()?, ..file })
        })
    }

    /// Returns the subdirectories among a directory's first cached names.
    pub fn subdirectories(&self, directory: InodeId) -> impl Iterator<Item = InodeId> {
        let names = self.leases.get(&directory).map(|lease| lease.names.after(b""));
        let first_names = names.into_iter().flatten().take(SMALL_DIRECTORY_ENTRIES as usize);

        first_names.filter_map(|(_, state)| match state {
            NameState::Directory(inode) => Some(inode),
            NameState::File(_) | NameState::Absent | NameState::Unknown => None,
        })
    }

    pub fn find(&mut self, id: InodeId) -> Option<FoundEntry> {
        let inode = self.inodes.get_mut(&id)?;
        let lease = self.leases.get_mut(&inode.lease)?;

        lease.last_use = self.clock;
        if std::mem::take(&mut inode.is_unused) {
            self.credit.handle_first_use();
        }
        Some(lease.reply(Some(inode.decode())))
    }

    pub fn look_up(&mut self, directory: InodeId, name: &FileName) -> Option<FoundEntry> {
        // No listing shows the virtual directory of snapshots, and no lease covers it.
        if name.as_bytes() == SNAPSHOTS_DIRECTORY.as_bytes() {
            return None;
        }

        let lease = self.leases.get_mut(&directory)?;
        lease.last_use = self.clock;
        match lease.names.get(name.as_bytes()) {
            NameState::Absent => Some(lease.reply(None)),
            // By name, a file has its directory's rights, even if it has a lease of its own.
            NameState::File(inode) => {
                let reply = lease.reply(None);
                Some(FoundEntry { entry: self.find_named(inode, name.clone())?.entry, ..reply })
            }
            state => self.find_named(state.inode()?, name.clone()),
        }
    }

    pub fn list(&mut self, directory: InodeId, after: &[u8], limit: u32) -> Option<EntryPage> {
        let lease = self.leases.get_mut(&directory)?;
        lease.last_use = self.clock;

        let names = &lease.names;
        let mut listed_names = names.after(after).take_while(|(text, _)| names.is_listed(text));
        let mut page_names = Vec::new();
        for (text, state) in listed_names.by_ref().take(limit as usize) {
            let name = FileName::new(text.trim_suffix(b"/")).ok()?;
            page_names.push((name, state.inode()?));
        }
        let more = listed_names.next().is_some() || names.listed_through().is_some();
        drop(listed_names);
        if more && page_names.is_empty() {
            return None;
        }

        let mut page = EntryPage { more, ..EntryPage::default() };
        let mut page_bytes = 0;
        for (name, inode) in page_names {
            if page_bytes >= LIST_PAGE_BYTES_MAX {
                page.more = true;
                break;
            }
            let entry = self.find_named(inode, name)?.entry?;
            page_bytes += entry.bytes();
            page.entries.push(entry);
        }
        Some(page)
    }

    fn find_named(&mut self, id: InodeId, name: FileName) -> Option<FoundEntry> {
        let mut reply = self.find(id)?;
        match reply.entry.as_mut()? {
            ListEntry::File(file) => file.name = name,
            ListEntry::Directory(directory) => directory.name = name,
        }
        Some(reply)
    }

    /// Counts a lookup that missed. Returns the entries that its request should list, if any.
    ///
    /// Such a listing continues a walk, because `git status` and `make` visit trees by name.
    pub fn plan_listing(
        &mut self,
        directory: InodeId,
        name: &FileName,
        now: Duration,
    ) -> Option<ListingAhead> {
        let parent = self.leases.get(&directory)?.parent.and_then(|id| self.leases.get(&id));
        let is_in_walk = parent.is_some_and(|parent| parent.is_walked(now));

        let lease = self.leases.get_mut(&directory)?;
        let after = lease.names.listed_through()?.clone();
        if lease.names.get(name.as_bytes()) != NameState::Unknown {
            return None;
        }

        lease.misses = lease.misses.saturating_add(1);
        let is_due = if lease.entry_count <= SMALL_DIRECTORY_ENTRIES {
            is_in_walk || lease.misses >= 2
        } else {
            lease.misses >= MISSES_PER_PAGE
        };
        let fits = lease.entry_count <= self.bytes_max as u64 / TYPICAL_FILE_BYTES;
        if !(is_due && fits && self.credit.allows_prefetch()) {
            return None;
        }

        lease.misses = 0;
        Some(ListingAhead { after, walk_root: self.follow_walk(directory, now) })
    }

    /// Notes a program's listing. Returns the top of its walk, if listing ahead is worthwhile.
    pub fn follow_walk(&mut self, directory: InodeId, now: Duration) -> Option<InodeId> {
        let mut lease = self.leases.get_mut(&directory)?;
        let mut root = None;

        // Limit the depth, because outdated parents could form a cycle.
        for _ in 0..DEPTH_MAX {
            lease.walked_at = Some(now);
            let Some(parent_id) = lease.parent else { break };
            let Some(parent) = self.leases.get_mut(&parent_id) else { break };
            if !parent.is_walked(now) {
                break;
            }
            root = Some(parent_id);
            lease = parent;
        }
        root.filter(|_| self.credit.allows_prefetch())
    }

    /// Caches the facts in a reply, except `stale_items`. `query` is absent for a change.
    pub fn insert(
        &mut self,
        grants: LeaseGrants,
        stale_items: &BTreeSet<CachedItem>,
        query: Option<&LeaseQuery>,
    ) {
        self.clock += 1;
        self.credit.handle_miss();

        for name in grants.names {
            let item = CachedItem::Name(name.parent, name.name.clone());
            if !stale_items.contains(&item) && !stale_items.contains(&CachedItem::Lease(name.inode))
            {
                self.directory_names.insert(name);
            }
        }

        for facts in grants.facts {
            let Some(id) = facts.subject.entry.as_ref().map(ListEntry::inode) else { continue };
            if stale_items.contains(&CachedItem::Lease(id)) {
                continue;
            }

            let is_prefetched = facts.listed.is_some()
                && query.is_some_and(|query| !matches!(query, LeaseQuery::Page { directory, .. } if *directory == id));
            self.insert_subject(facts.subject, stale_items);
            for name in facts.names {
                let fetch = if is_prefetched { Fetch::Prefetched } else { Fetch::Requested };
                self.insert_name(id, name, stale_items, fetch);
            }

            let is_own_name = |item: &CachedItem| matches!(item, CachedItem::Name(directory, _) if *directory == id);
            if let Some(range) = facts.listed
                && !stale_items.iter().any(is_own_name)
            {
                self.change_names(id, |names| names.handle_listed(range));
            }

            // A lookup in a directory without a lease is its first miss.
            if matches!(query, Some(LeaseQuery::Name { directory, .. }) if *directory == id) {
                self.leases.entry(id).and_modify(|lease| lease.misses = lease.misses.max(1));
            }
        }

        self.evict_if_full();
    }

    /// Adds or updates a lease, and caches the attributes of its inode.
    fn insert_subject(&mut self, subject: FoundEntry, stale_items: &BTreeSet<CachedItem>) {
        let Some(entry) = subject.entry else { return };
        let id = entry.inode();

        // An existing lease has the same rights, because their change would have recalled it.
        let lease = self.leases.entry(id).or_insert_with(|| {
            self.bytes += LEASE_OVERHEAD_BYTES;
            CachedLease {
                rights: subject.rights,
                is_sealed: subject.is_sealed,
                is_read_only: subject.is_read_only,
                names: CachedNames::new(),
                parent: None,
                entry_count: 0,
                misses: 0,
                walked_at: None,
                last_use: 0,
            }
        });
        lease.last_use = self.clock;
        if let ListEntry::Directory(directory) = &entry {
            lease.parent = Some(directory.parent).filter(|parent| *parent != id);
            lease.entry_count = directory.entries;
        }

        if !stale_items.contains(&CachedItem::Inode(id)) {
            self.insert_inode(id, &entry, Fetch::Requested);
        }
    }

    fn insert_name(
        &mut self,
        directory: InodeId,
        fact: LeasedName,
        stale_items: &BTreeSet<CachedItem>,
        fetch: Fetch,
    ) {
        let (name, state) = match &fact {
            LeasedName::File(file) => (&file.name, NameState::File(file.inode)),
            LeasedName::Link(name, inode) => (name, NameState::File(*inode)),
            LeasedName::Directory(name, inode) => (name, NameState::Directory(*inode)),
            LeasedName::Absent(name) => (name, NameState::Absent),
        };
        if stale_items.contains(&CachedItem::Name(directory, name.into())) {
            return;
        }
        self.set_name(directory, name.as_bytes(), state);

        if let LeasedName::File(file) = fact
            && !stale_items.contains(&CachedItem::Inode(file.inode))
        {
            self.insert_inode(directory, &ListEntry::File(*file), fetch);
        }
    }

    fn insert_inode(&mut self, lease: InodeId, entry: &ListEntry, fetch: Fetch) {
        if fetch == Fetch::Prefetched {
            self.credit.handle_prefetched();
        }

        let encoded_entry = encoding::encode_at(FormatLevel::NEWEST, entry).0.as_slice().into();
        let inode =
            CachedInode { lease, entry: encoded_entry, is_unused: fetch == Fetch::Prefetched };
        self.bytes += inode.bytes();
        self.bytes -= self.inodes.insert(entry.inode(), inode).map_or(0, |old| old.bytes());
    }

    pub fn remove(&mut self, item: &CachedItem) {
        match item {
            CachedItem::Name(directory, name) => {
                self.directory_names.remove_name(*directory, name.clone());
                self.set_name(*directory, name, NameState::Unknown);
            }
            CachedItem::Inode(id) => {
                self.bytes -= self.inodes.remove(id).map_or(0, |inode| inode.bytes());
            }
            CachedItem::Lease(id) => {
                let Some(lease) = self.leases.remove(id) else { return };
                self.bytes -= LEASE_OVERHEAD_BYTES + lease.names.bytes();

                let entries = lease.names.after(b"").filter_map(|(_, state)| state.inode());
                for inode in entries.chain([*id]) {
                    self.remove_if_covered(inode, *id);
                }
            }
        }
    }

    /// Sets a name's state, and drops the file that it no longer refers to.
    fn set_name(&mut self, directory: InodeId, name: &[u8], state: NameState) {
        let Some(lease) = self.leases.get(&directory) else { return };
        let old_state = lease.names.get(name);

        if let Some(inode) = old_state.inode().filter(|_| old_state != state) {
            self.remove_if_covered(inode, directory);
        }
        self.change_names(directory, |names| names.set(name, state));
    }

    fn change_names(&mut self, directory: InodeId, change: impl FnOnce(&mut CachedNames)) {
        let Some(lease) = self.leases.get_mut(&directory) else { return };
        self.bytes -= lease.names.bytes();
        change(&mut lease.names);
        self.bytes += lease.names.bytes();
    }

    fn remove_if_covered(&mut self, id: InodeId, lease: InodeId) {
        if self.inodes.get(&id).is_some_and(|inode| inode.lease == lease) {
            self.remove(&CachedItem::Inode(id));
        }
    }

    /// Above the limit, drops the least recently used leases until an eighth of the memory is free.
    pub fn evict_if_full(&mut self) {
        if self.bytes() <= self.bytes_max {
            return;
        }

        let mut leases: Vec<_> =
            self.leases.iter().map(|(id, lease)| (lease.last_use, *id)).collect();
        // A name without its directory's lease has no time of use, and goes first.
        let lone_names = self.directory_names.directories().filter(|id| !self.has_lease(*id));
        leases.extend(lone_names.map(|id| (0, id)));
        leases.sort_unstable();

        for (_, id) in leases {
            if self.bytes() <= self.bytes_max - self.bytes_max / 8 {
                break;
            }
            self.remove(&CachedItem::Lease(id));
            self.directory_names.remove(id);
        }
    }
}
