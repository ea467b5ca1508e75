//! The holder's side of read leases: when cached metadata may be stored and used.
//!
//! An answer from the cache is as good as the leader's answer to a request that took no time.

mod content;
mod directory_names;
mod kernel;
mod names;
mod prefetch;

pub use kernel::{KernelLease, KernelLeaseId};

use super::journal::{Journal, JournalMark};
use super::kind::{Lease, LeaseKind};
use crate::limit::{INTENT_ITEMS_MAX, KERNEL_LEASE_MAX, READ_LEASE_TERM};
use crate::types::id::{HolderId, InodeId, RequestId, Revision};
use crate::types::name::{FileName, NameBytes};
use crate::wire::metadata::{
    CachedItem, DirectoryName, EntryPage, FileInfo, FileTarget, FoundEntry, HolderHeader,
    LeaseFacts, LeaseGrants, LeaseQuery, LeaseRenewal, LeasedName, ListEntry, ListedRange, Recalls,
    Right, WriteIntent,
};
use content::CacheContent;
use kernel::KernelLeases;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The cache cannot answer a read. The leader must answer this query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CacheMiss(pub LeaseQuery);

/// A read that is about to be sent to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadTicket {
    /// The header for the request.
    pub header: HolderHeader,
    mark: JournalMark,
}

/// A change that the holder has begun. It must be finished or abandoned.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OwnChange {
    /// The header for the request.
    pub header: HolderHeader,
    /// The write intent for the request.
    pub intent: WriteIntent,
    mark: JournalMark,
}

/// The holder's registration with one leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Epoch {
    id: HolderId,
    valid_until: Duration,
    /// The number of the last recall whose lease was dropped.
    received: u64,
    /// The number of the last recall whose names of files have also expired in the kernel.
    acknowledged: u64,
}

/// The metadata that a holder has cached under its leases, in bounded memory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseCache {
    epoch: Option<Epoch>,
    content: CacheContent,
    kernel_leases: KernelLeases,
    journal: Journal<CachedItem>,
    /// The announced items of the running changes, by the numbers of their write intents.
    running_changes: BTreeMap<u64, Vec<CachedItem>>,
    /// The cached revisions that running changes have dropped, and that nothing else has affected.
    changing_files: BTreeMap<InodeId, Revision>,
    last_change: u64,
    /// The highest number of a change that failed, or whose outcome is unknown.
    last_abandoned_change: u64,
}

impl LeaseCache {
    /// Creates an empty cache that uses about `bytes_max` of memory at most.
    #[must_use]
    pub fn new(bytes_max: usize) -> LeaseCache {
        LeaseCache {
            epoch: None,
            content: CacheContent::new(bytes_max),
            kernel_leases: KernelLeases::default(),
            journal: Journal::default(),
            running_changes: BTreeMap::new(),
            changing_files: BTreeMap::new(),
            last_change: 0,
            last_abandoned_change: 0,
        }
    }

    /// Returns the estimated memory of the cached metadata, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.content.bytes()
    }

    /// Begins an epoch, after the reply to a `StartLeases` that was first sent at `sent_at`.
    pub fn handle_started(&mut self, id: HolderId, sent_at: Duration) {
        self.end();
        let valid_until = sent_at + READ_LEASE_TERM;
        self.epoch = Some(Epoch { id, valid_until, received: 0, acknowledged: 0 });
    }

    /// Ends the epoch.
    ///
    /// Send `EndLeases` only after [`LeaseCache::kernel_wait`], for both kinds.
    pub fn end(&mut self) {
        self.drop_all(0);
        self.epoch = None;
    }

    /// Returns the header for a request, or `None` between two epochs.
    pub fn header(&mut self, now: Duration) -> Option<HolderHeader> {
        let epoch = self.epoch.as_mut()?;
        if self.kernel_leases.recall_wait(LeaseKind::Content, now).is_zero() {
            epoch.acknowledged = epoch.received;
        }

        Some(HolderHeader {
            id: epoch.id,
            acknowledged: epoch.acknowledged,
            expired: epoch.acknowledged.min(self.kernel_leases.last_expired(now)),
            abandoned: self.last_abandoned_change,
        })
    }

    /// Returns how much longer the kernel may use names under dropped leases of one kind.
    ///
    /// Recalls of content are acknowledged only afterwards, and [`LeaseCache::confirm_kernel_lease`]
    /// shortens that wait. The names of directories delay only [`HolderHeader::expired`].
    #[must_use]
    pub fn kernel_wait(&self, kind: LeaseKind, now: Duration) -> Duration {
        self.kernel_leases.recall_wait(kind, now)
    }

    /// Applies the reply to a renewal of holder `id` that was first sent at `sent_at`.
    pub fn handle_renewal(&mut self, id: HolderId, sent_at: Duration, renewal: &LeaseRenewal) {
        self.handle_recalls(id, &renewal.recalls);

        if let Some(epoch) = self.epoch.as_mut().filter(|epoch| epoch.id == id) {
            epoch.valid_until = epoch.valid_until.max(sent_at + renewal.term.min(READ_LEASE_TERM));
        }
    }

    /// Returns the running epoch, if its term is valid.
    #[must_use]
    pub fn valid_epoch(&self, now: Duration) -> Option<HolderId> {
        self.epoch.as_ref().filter(|epoch| now < epoch.valid_until).map(|epoch| epoch.id)
    }

    /// Returns the recalls in a reply to holder `id` that no other reply has delivered.
    #[must_use]
    pub fn unseen_recalls(&self, id: HolderId, recalls: &Recalls) -> Option<Recalls> {
        let epoch = self.epoch.as_ref().filter(|epoch| epoch.id == id)?;

        match recalls {
            Recalls::Listed { last, .. } | Recalls::All { last } if *last <= epoch.received => None,
            Recalls::Listed { last, recalls } => {
                let new_count = usize::try_from(last - epoch.received).unwrap_or(usize::MAX);
                let recalls = recalls[recalls.len().saturating_sub(new_count)..].to_vec();
                Some(Recalls::Listed { last: *last, recalls })
            }
            Recalls::All { .. } | Recalls::Ended => Some(recalls.clone()),
        }
    }

    /// Drops the leases that any reply to holder `id` recalls. Replies may arrive out of order.
    pub fn handle_recalls(&mut self, id: HolderId, recalls: &Recalls) {
        let Some(recalls) = self.unseen_recalls(id, recalls) else { return };
        let Some(epoch) = &mut self.epoch else { return };
        let previous = epoch.received;
        self.changing_files.clear();

        match recalls {
            Recalls::Listed { last, recalls } => {
                epoch.received = last;
                for lease in recalls.into_iter().filter_map(Lease::of) {
                    let item = CachedItem::Lease(lease.inode);
                    match lease.kind {
                        LeaseKind::Content => self.content.remove(&item),
                        LeaseKind::Name => self.content.directory_names.remove(lease.inode),
                    }
                    self.journal.push(item);
                    self.kernel_leases.recall(lease, previous);
                }
            }
            Recalls::All { last } => {
                epoch.received = last;
                self.drop_all(previous);
            }
            Recalls::Ended => self.end(),
        }
    }

    /// Returns true if anything is cached under the inode's own lease, whose term may have ended.
    #[must_use]
    pub fn has_lease(&self, inode: InodeId) -> bool {
        self.content.has_lease(inode)
    }

    /// Returns the directory of a cached file with one name.
    #[must_use]
    pub fn directory_of(&self, file: InodeId) -> Option<InodeId> {
        self.content.lease_of(&FileTarget::Inode(file)).filter(|lease| *lease != file)
    }

    /// Returns the leased subdirectories among a directory's first names. They may be stale.
    pub fn leased_subdirectories(&self, directory: InodeId) -> impl Iterator<Item = InodeId> {
        self.content.subdirectories(directory).filter(|id| self.content.has_lease(*id))
    }

    /// Returns true if the kernel may still use names from a listing of the directory.
    #[must_use]
    pub fn is_cached_by_kernel(&self, directory: InodeId, now: Duration) -> bool {
        let lease = LeaseKind::Content.on(directory);
        self.kernel_leases.relies_on(lease..=lease, now)
    }

    /// Describes an inode. The name in the result is not meaningful.
    ///
    /// # Errors
    /// The inode is not cached under a valid lease.
    pub fn find(&mut self, inode: InodeId, now: Duration) -> Result<FoundEntry, CacheMiss> {
        let entry = self.valid_content(now).and_then(|content| content.find(inode));
        entry.ok_or(CacheMiss(LeaseQuery::Inode(inode)))
    }

    /// Looks up a single component in a directory.
    ///
    /// # Errors
    /// The name or its inode is not cached under a valid lease.
    pub fn look_up(
        &mut self,
        directory: InodeId,
        name: &FileName,
        now: Duration,
    ) -> Result<FoundEntry, CacheMiss> {
        self.peek(directory, name, now).ok_or_else(|| {
            let listing = self.content.plan_listing(directory, name, now);
            CacheMiss(LeaseQuery::Name { directory, name: name.clone(), listing })
        })
    }

    /// Like [`LeaseCache::look_up`], but a miss does not count towards listing the directory.
    pub fn peek(
        &mut self,
        directory: InodeId,
        name: &FileName,
        now: Duration,
    ) -> Option<FoundEntry> {
        self.valid_content(now)?.look_up(directory, name)
    }

    /// Returns the directory that has this name, if a valid name lease covers it.
    pub fn subdirectory(
        &mut self,
        parent: InodeId,
        name: &FileName,
        now: Duration,
    ) -> Option<InodeId> {
        self.valid_content(now)?.directory_names.get(parent, name.into())
    }

    /// Lists up to `limit` entries of a directory after the text `after`, which may be empty.
    ///
    /// # Errors
    /// The next names or their inodes are not cached under valid leases.
    pub fn list(
        &mut self,
        directory: InodeId,
        after: &NameBytes,
        limit: u32,
        now: Duration,
    ) -> Result<EntryPage, CacheMiss> {
        let walk_root = self.content.follow_walk(directory, now);
        let page =
            self.valid_content(now).and_then(|content| content.list(directory, after, limit));
        page.ok_or_else(|| {
            CacheMiss(LeaseQuery::Page { directory, after: after.clone(), limit, walk_root })
        })
    }

    /// Returns up to `limit` cached files of a directory after the name `after`, to read ahead.
    ///
    /// They may be stale, and others may be missing.
    #[must_use]
    pub fn cached_files(&self, directory: InodeId, after: &[u8], limit: usize) -> Vec<FileInfo> {
        self.content.files(directory, after).take(limit).collect()
    }

    /// Notes that a read is about to be sent. Returns `None` between two epochs.
    pub fn begin_read(&mut self, now: Duration) -> Option<ReadTicket> {
        Some(ReadTicket { header: self.header(now)?, mark: self.journal.mark() })
    }

    /// Caches the facts in the reply to `query`, except those that may have changed meanwhile.
    pub fn finish_read(&mut self, ticket: ReadTicket, query: &LeaseQuery, grants: LeaseGrants) {
        if let Some(stale_items) = self.stale_since(ticket.mark) {
            self.content.insert(grants, &stale_items, Some(query));
        }
    }

    /// Drops the items that a change of `targets` affects. Returns `None` between two epochs.
    ///
    /// A missing target only costs time: the leader recalls what was not announced.
    ///
    /// The change does not wait for the kernel leases of the announced items. The caller must keep
    /// its kernel from using them, also if the change is abandoned.
    pub fn begin_change(
        &mut self,
        request: RequestId,
        targets: &[FileTarget],
        now: Duration,
    ) -> Option<OwnChange> {
        let cached_entry = match targets {
            [FileTarget::Inode(inode)] => self.find(*inode, now).ok(),
            _ => None,
        };
        let items = self.intent_items(targets, now);
        let change = self.begin_batch(request, items, now)?;

        if let Some(ListEntry::File(file)) = cached_entry.and_then(|reply| reply.entry) {
            self.changing_files.insert(file.inode, file.revision());
        }
        Some(change)
    }

    /// Returns true if a file is at `revision`, apart from one running change by this holder.
    ///
    /// The leader exempts only that change from recalling the file's lease.
    #[must_use]
    pub fn is_changing_alone(&self, revision: Revision, now: Duration) -> bool {
        self.valid_epoch(now).is_some()
            && self.changing_files.get(&revision.inode) == Some(&revision)
    }

    /// Like [`LeaseCache::begin_change`], for changes whose items are known.
    pub fn begin_batch(
        &mut self,
        request: RequestId,
        mut items: Vec<CachedItem>,
        now: Duration,
    ) -> Option<OwnChange> {
        let header = self.header(now)?;
        items.sort_unstable();
        items.dedup();
        items.truncate(INTENT_ITEMS_MAX);

        for item in &items {
            self.invalidate(item.clone());
        }

        // A name that becomes unknown in a listed directory takes memory.
        self.content.evict_if_full();

        self.last_change += 1;
        self.running_changes.insert(self.last_change, items.clone());
        let intent = WriteIntent { number: self.last_change, request, items };
        Some(OwnChange { header, intent, mark: self.journal.mark() })
    }

    /// Applies the reply to a change that has succeeded. Handle the reply's recalls first.
    pub fn finish_change(&mut self, change: OwnChange, grants: LeaseGrants) {
        self.running_changes.remove(&change.intent.number);
        if let Some(stale_items) = self.stale_since(change.mark) {
            self.content.insert(grants, &stale_items, None);
        }
        self.outdate_running_reads(change);
    }

    /// Like [`LeaseCache::finish_change`], for a batch that may have been applied only in part.
    ///
    /// A delayed attempt may still apply the other changes, so their items are not cached.
    pub fn finish_batch(
        &mut self,
        batch: OwnChange,
        mut grants: LeaseGrants,
        unapplied_items: Vec<CachedItem>,
    ) {
        if !unapplied_items.is_empty() {
            self.last_abandoned_change = self.last_abandoned_change.max(batch.intent.number);
        }
        for unapplied_item in unapplied_items {
            self.journal.push(unapplied_item);
        }

        grants.facts.iter_mut().for_each(recognize_listing);
        self.finish_change(batch, grants);
    }

    /// Ends a change that was refused, failed or was cancelled. A delayed attempt may still apply.
    pub fn abandon_change(&mut self, change: OwnChange) {
        self.running_changes.remove(&change.intent.number);
        self.last_abandoned_change = self.last_abandoned_change.max(change.intent.number);
        self.outdate_running_reads(change);
    }

    /// Allows the kernel to cache the files in one reply to a listing, if the term is long enough.
    ///
    /// It applies only to files that the cache [covers](LeaseCache::covers) at the same moment.
    /// `reply` is the kernel lease that the reply already has.
    pub fn lease_to_kernel(
        &mut self,
        directory: InodeId,
        reply: Option<KernelLease>,
        now: Duration,
    ) -> Option<KernelLease> {
        let is_leased = self.valid_content(now + KERNEL_LEASE_MAX)?.has_lease(directory);
        is_leased.then(|| self.kernel_leases.grant(LeaseKind::Content.on(directory), reply, now))
    }

    /// Like [`LeaseCache::lease_to_kernel`], for a directory's name in any reply.
    pub fn lease_name_to_kernel(
        &mut self,
        DirectoryName { inode, parent, name }: DirectoryName,
        reply: Option<KernelLease>,
        now: Duration,
    ) -> Option<KernelLease> {
        let names = &self.valid_content(now + KERNEL_LEASE_MAX)?.directory_names;
        let is_leased = names.get(parent, name) == Some(inode);
        is_leased.then(|| self.kernel_leases.grant(LeaseKind::Name.on(inode), reply, now))
    }

    /// Returns true if a directory's lease covers a listed file, which has not changed since.
    #[must_use]
    pub fn covers(&self, directory: InodeId, file: &FileInfo) -> bool {
        self.content.covers(directory, file)
    }

    /// Records that the kernel has received the names of a kernel lease, and so has started their timers.
    pub fn confirm_kernel_lease(&mut self, kernel_lease: KernelLeaseId, now: Duration) {
        self.kernel_leases.confirm(kernel_lease, now);
    }

    fn valid_content(&mut self, now: Duration) -> Option<&mut CacheContent> {
        (now < self.epoch.as_ref()?.valid_until).then_some(&mut self.content)
    }

    /// Returns the items that a reply to a request from `mark` must not cache; `None` means all.
    fn stale_since(&self, mark: JournalMark) -> Option<BTreeSet<CachedItem>> {
        let mut items = self.journal.since(mark)?;
        items.extend(self.running_changes.values().flatten().cloned());
        Some(items)
    }

    /// Keeps the requests that were sent during a change from caching its items.
    fn outdate_running_reads(&mut self, change: OwnChange) {
        for item in change.intent.items {
            self.outdate(item);
        }
    }

    fn invalidate(&mut self, item: CachedItem) {
        self.content.remove(&item);
        self.outdate(item);
    }

    /// Records that a change by this holder affects `item`.
    fn outdate(&mut self, item: CachedItem) {
        match &item {
            CachedItem::Inode(inode) => _ = self.changing_files.remove(inode),
            // Any file may lose its lease without a recall.
            CachedItem::Name(..) | CachedItem::Lease(_) => self.changing_files.clear(),
        }
        self.journal.push(item);
    }

    /// Drops all leases, after recall number `previous`.
    fn drop_all(&mut self, previous: u64) {
        self.content.clear();
        self.changing_files.clear();
        self.journal.invalidate_all();
        self.kernel_leases.recall_all(previous);
    }

    /// Returns the cached items that a change of `targets` is expected to affect.
    #[must_use]
    pub fn intent_items(&self, targets: &[FileTarget], now: Duration) -> Vec<CachedItem> {
        // A rename or a link can put a file under another lease, whose recall would not wait for a
        // kernel lease under the old one. Leave such a target out, so that the change itself waits for it.
        let is_cached_by_kernel = |target: &FileTarget| match self.content.lease_of(target) {
            Some(lease) => self.is_cached_by_kernel(lease, now),
            None => self.kernel_leases.relies_on(LeaseKind::Content.all(), now),
        };
        let is_within_directory = match targets {
            [FileTarget::Path(from), FileTarget::Path(to)] => from.start == to.start,
            _ => targets.len() == 1,
        };

        let mut items = BTreeSet::new();
        for target in
            targets.iter().filter(|target| is_within_directory || !is_cached_by_kernel(target))
        {
            match target {
                FileTarget::Inode(inode) => items.extend([CachedItem::Inode(*inode)]),
                FileTarget::Revision(_) => {}
                FileTarget::Path(path) => {
                    items.insert(CachedItem::Name(path.start, (&path.name).into()));
                    items.insert(CachedItem::Inode(path.start));

                    let Some(inode) = self.content.inode_named(path.start, &path.name) else {
                        continue;
                    };
                    items.insert(CachedItem::Inode(inode));

                    // The inode's own lease can end without a recall, unless the kernel relies on it.
                    if !self.is_cached_by_kernel(inode, now)
                        || self.content.is_empty_directory(inode)
                    {
                        items.insert(CachedItem::Lease(inode));
                    }
                }
            }
        }
        items.into_iter().collect()
    }
}

/// Marks facts as a whole listing if they name all entries, as after a batch that fills a new
/// directory.
fn recognize_listing(facts: &mut LeaseFacts) {
    let Some(ListEntry::Directory(directory)) = &facts.subject.entry else { return };
    let entries = facts.names.iter().filter(|name| !matches!(name, LeasedName::Absent(_)));

    if facts.subject.rights.has(Right::List) && entries.count() as u64 == directory.entries {
        facts.listed = Some(ListedRange { after: NameBytes::default(), through: None });
    }
}
