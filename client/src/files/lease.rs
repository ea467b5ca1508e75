//! Answers reads of metadata from a cache that [read leases](dfs_core::read_lease) keep coherent.
//!
//! [`LeaseCache`] has the rules. This module sends the requests: reads that miss the cache, the
//! client's other requests (`envelope`), and the start, renewals and end of each epoch (`epoch`).
//! All reads show the changes that the holder has deferred (`queue`).

mod change;
mod envelope;
mod epoch;
mod queue;

pub(crate) use change::{ChangeDescription, TreeChange};
pub(crate) use envelope::{Enclosure, RunningRequest};
pub(crate) use queue::SubqueuePosition;
pub use queue::{ChangeObserver, ChangeQueue, DeferredChange, LostChange, QueueSlot};

use crate::files::error::{ClientError, Subject};
use crate::files::tree::Tree;
use dfs_core::id::{HolderId, InodeId, MountId};
use dfs_core::limit::{KERNEL_LOAN_PAUSE, LISTED_RECALLS_MAX};
use dfs_core::name::{FileName, NameBytes};
use dfs_core::read_lease::{CacheMiss, KernelLoan, LeaseCache, LoanId};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    EntryPage, FileInfo, FilePath, FileTarget, FoundEntry, GroupPage, HolderHeader, LeaseAnswer,
    LeaseQuery, ListEntry, ListLevel, OpenedEntry, ReadLeased, Recall, Recalls,
    SNAPSHOTS_DIRECTORY,
};
use dfs_transport::lock::Mutex;
use dfs_transport::world::World;
use epoch::HolderPhase;
use futures_util::future::BoxFuture;
use queue::SharedQueue;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// How long a read waits for another read's listing of its directory, before it asks for itself.
const SHARED_LISTING_WAIT_MAX: Duration = Duration::from_secs(1);

const WRONG_ANSWER: ClientError = ClientError::InvalidReply("it answers a different kind of query");

/// Reads metadata under leases. See [`Client::with_leases`](crate::Client::with_leases).
///
/// An answer from the cache is as current as one from the leader. Clones share the cache.
#[derive(Clone, Debug)]
pub struct LeaseHolder {
    tree: Tree,
    state: Arc<HolderState>,
}

/// The state that a holder's reads, changes and renewals share.
#[derive(Debug)]
pub(crate) struct HolderState {
    world: World,
    mount: MountId,
    cache: Mutex<LeaseCache>,
    phase: watch::Sender<HolderPhase>,
    /// When the cache was last asked.
    used_at: Mutex<Instant>,
    /// The directories that a request is listing. Each channel closes when its request ends.
    listings: Mutex<BTreeMap<InodeId, watch::Receiver<()>>>,
    recalls: watch::Sender<()>,
    recent_recalls: Mutex<RecentRecalls>,
    confirmed_loans: Notify,
    recall_hook: OnceLock<RecallHook>,
    /// True once an epoch has shown that the cluster understands envelopes.
    uses_envelopes: AtomicBool,
    queue: SharedQueue,
}

/// See [`LeaseHolder::on_recalls`].
struct RecallHook(Box<RecallFn>);

type RecallFn = dyn Fn(&Recalls) + Send + Sync;

impl fmt::Debug for RecallHook {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RecallHook")
    }
}

/// Hints about dropped leases, for caches that otherwise expire by time.
#[derive(Debug, Default)]
struct RecentRecalls {
    leases: BTreeSet<InodeId>,
    last_at: Option<Instant>,
    /// When a recall last had to wait for names in the kernel.
    delayed_at: Option<Instant>,
}

impl HolderState {
    pub(crate) fn new(world: &World, cache_bytes: usize) -> HolderState {
        let phase = if cache_bytes == 0 { HolderPhase::Stopped } else { HolderPhase::Idle };

        HolderState {
            world: world.clone(),
            mount: MountId(world.entropy.number()),
            cache: Mutex::new(LeaseCache::new(cache_bytes)),
            phase: watch::Sender::new(phase),
            used_at: Mutex::new(Instant::now()),
            listings: Mutex::default(),
            recalls: watch::Sender::new(()),
            recent_recalls: Mutex::default(),
            confirmed_loans: Notify::new(),
            recall_hook: OnceLock::new(),
            uses_envelopes: AtomicBool::new(false),
            queue: SharedQueue::new(),
        }
    }

    fn now(&self) -> Duration {
        self.world.wall_clock.since_boot()
    }

    /// Calls `action` with the cache and the current time.
    fn with_cache<T>(&self, action: impl FnOnce(&mut LeaseCache, Duration) -> T) -> T {
        let mut cache = self.cache.lock();
        action(&mut cache, self.now())
    }

    /// Like [`HolderState::with_cache`], for a read that makes the leases worth keeping.
    fn read_cache<T>(&self, read: impl FnOnce(&mut LeaseCache, Duration) -> T) -> T {
        *self.used_at.lock() = Instant::now();
        self.with_cache(read)
    }

    /// Carries out the recalls in a reply to holder `id`, and notifies the subscribers.
    fn handle_recalls(&self, id: HolderId, recalls: &Recalls) {
        let Some(recalls) = self.cache.lock().unseen_recalls(id, recalls) else { return };

        // Tell the cache last, because any request may then acknowledge the recalls.
        self.queue.handle_recalls(&recalls);
        if let Some(RecallHook(hook)) = self.recall_hook.get() {
            hook(&recalls);
        }
        self.cache.lock().handle_recalls(id, &recalls);
        let kernel_wait = self.with_cache(|cache, now| cache.kernel_wait(now));

        let mut recent_recalls = self.recent_recalls.lock();
        if let Recalls::Listed { recalls, .. } = &recalls {
            let lease_of = |recall: &Recall| match recall {
                Recall::Lease(lease) => Some(*lease),
                Recall::Delegation(_) | Recall::Claim(_) => None,
            };
            let leases: Vec<InodeId> = recalls.iter().filter_map(lease_of).collect();
            if leases.is_empty() {
                return;
            }
            if recent_recalls.leases.len() < LISTED_RECALLS_MAX {
                recent_recalls.leases.extend(leases);
            }
        }
        recent_recalls.last_at = Some(Instant::now());
        if !kernel_wait.is_zero() {
            recent_recalls.delayed_at = recent_recalls.last_at;
        }
        self.recalls.send_replace(());
    }

    /// Ends the epoch and returns true if a refusal shows that the cluster has no leases.
    ///
    /// That happens after a recovery from a backup of an earlier format level.
    fn end_if_unsupported(&self, header: Option<HolderHeader>, refusal: &Refusal) -> bool {
        let is_unsupported =
            matches!(refusal, Refusal::UnknownMethod | Refusal::LevelTooLow { .. });
        if is_unsupported {
            self.uses_envelopes.store(false, Ordering::SeqCst);
            if let Some(header) = header {
                self.handle_recalls(header.id, &Recalls::Ended);
            }
        }
        is_unsupported
    }

    /// If `query` lists a directory, lets other misses there wait until the result is dropped.
    fn announce_listing(&self, query: &LeaseQuery) -> Option<watch::Sender<()>> {
        let (LeaseQuery::Page { directory, .. }
        | LeaseQuery::Name { directory, listing: Some(_), .. }) = query
        else {
            return None;
        };

        let (sender, receiver) = watch::channel(());
        let mut listings = self.listings.lock();
        listings.retain(|_, listing| listing.has_changed().is_ok());
        listings.insert(*directory, receiver);
        Some(sender)
    }

    /// Waits for a running listing of a leased directory. Returns false if there is none.
    async fn wait_for_listing(&self, directory: InodeId) -> bool {
        let listing = self.listings.lock().get(&directory).cloned();
        let Some(mut listing) = listing.filter(|listing| listing.has_changed().is_ok()) else {
            return false;
        };

        // The listing of a directory that gets no lease helps no other read.
        let is_leased = self.with_cache(|cache, now| cache.find(directory, now).is_ok());
        is_leased && timeout(SHARED_LISTING_WAIT_MAX, listing.changed()).await.is_ok()
    }
}

impl LeaseHolder {
    pub(crate) fn new(tree: Tree, state: Arc<HolderState>) -> LeaseHolder {
        LeaseHolder { tree, state }
    }

    /// Describes an inode, like [`Tree::find_with_rights`]. The entry's name is not meaningful.
    pub async fn find(&self, id: InodeId) -> Result<FoundEntry, ClientError> {
        if let Some(reply) = self.cached(id) {
            return Ok(reply);
        }

        let target = FileTarget::Inode(id);
        match self.ask(LeaseQuery::Inode(id), Subject::File(&target)).await? {
            Some(LeaseAnswer::Entry(reply)) => {
                let OpenedEntry { entry, rights, is_sealed, is_read_only, .. } = *reply;
                Ok(FoundEntry { entry, rights, is_sealed, is_read_only })
            }
            Some(LeaseAnswer::Page(_)) => Err(WRONG_ANSWER),
            None => self.tree.find_with_rights(target).await,
        }
    }

    /// Looks up a name, like [`Tree::open`]. An answer from the cache has no chunk locations.
    pub async fn open(&self, path: FilePath) -> Result<OpenedEntry, ClientError> {
        let name = path.name.as_bytes();
        if name.contains(&b'/') || name == SNAPSHOTS_DIRECTORY.as_bytes() {
            return self.tree.open(FileTarget::Path(path)).await;
        }
        if let Some(reply) = self.cached_name(path.start, &path.name) {
            return Ok(without_locations(reply));
        }

        self.state.wait_for_listing(path.start).await;
        let query =
            match self.state.read_cache(|cache, now| cache.look_up(path.start, &path.name, now)) {
                Ok(reply) => return Ok(without_locations(reply)),
                Err(CacheMiss(query)) => query,
            };

        let target = FileTarget::Path(path);
        match self.ask(query, Subject::File(&target)).await? {
            Some(LeaseAnswer::Entry(reply)) => Ok(*reply),
            Some(LeaseAnswer::Page(_)) => Err(WRONG_ANSWER),
            None => self.tree.open(target).await,
        }
    }

    /// Returns up to `limit` entries of a directory, like [`Tree::list_level_page`].
    pub async fn list(
        &self,
        directory: InodeId,
        mut after: Option<NameBytes>,
        limit: u32,
    ) -> Result<EntryPage, ClientError> {
        loop {
            let changes = self.state.queue.read_overlay(|overlay| overlay.listing(directory));
            let stored_page = if changes.is_complete() {
                EntryPage::default()
            } else {
                self.list_stored(directory, after.clone(), limit).await?
            };

            // Go on if deferred changes have removed the whole page.
            let last_text = stored_page.entries.last().map(ListEntry::text);
            let page = changes.merge(stored_page, &after.unwrap_or_default(), limit);
            if !page.entries.is_empty() || !page.more || last_text.is_none() {
                return Ok(page);
            }
            after = last_text;
        }
    }

    /// Like [`LeaseHolder::list`], without the deferred changes.
    async fn list_stored(
        &self,
        directory: InodeId,
        after: Option<NameBytes>,
        limit: u32,
    ) -> Result<EntryPage, ClientError> {
        let cursor = after.clone().unwrap_or_default();
        let list_cached =
            || self.state.read_cache(|cache, now| cache.list(directory, &cursor, limit, now));

        let mut outcome = list_cached();
        if outcome.is_err() && self.state.wait_for_listing(directory).await {
            outcome = list_cached();
        }
        let query = match outcome {
            Ok(page) => return Ok(page),
            Err(CacheMiss(query)) => query,
        };

        match self.ask(query, Subject::Cluster).await? {
            Some(LeaseAnswer::Page(page)) => Ok(page),
            Some(LeaseAnswer::Entry(_)) => Err(WRONG_ANSWER),
            None => {
                let request =
                    ListLevel { start: directory, prefix: NameBytes::default(), after, limit };
                self.tree.list_level_page(&request).await
            }
        }
    }

    /// Describes an inode if a valid lease covers it. The entry's name is not meaningful.
    #[must_use]
    pub fn cached(&self, id: InodeId) -> Option<FoundEntry> {
        let prediction = self.state.queue.read_overlay(|overlay| overlay.find(id));
        prediction.or_else(|| self.state.read_cache(|cache, now| cache.find(id, now).ok()))
    }

    /// Looks up a name if a valid lease covers it. A miss does not count towards a listing.
    #[must_use]
    pub fn cached_name(&self, directory: InodeId, name: &FileName) -> Option<FoundEntry> {
        let prediction = self.state.queue.read_overlay(|overlay| overlay.look_up(directory, name));
        prediction.or_else(|| self.state.read_cache(|cache, now| cache.peek(directory, name, now)))
    }

    /// Returns up to `limit` cached files of a directory after the name `after`. They may be stale.
    #[must_use]
    pub fn cached_files(&self, directory: InodeId, after: &[u8], limit: usize) -> Vec<FileInfo> {
        let mut files = self.state.cache.lock().cached_files(directory, after, limit);
        self.state.queue.read_overlay(|overlay| files.retain(|file| !overlay.contains(file.inode)));
        files
    }

    /// Allows the kernel to cache the names in one reply to a listing. See [`LeaseCache::lend`].
    ///
    /// Declines for a while after a loan has delayed a recall. Otherwise a program that lists and
    /// changes one directory after another, like `cp -al`, would wait in each of them.
    #[must_use]
    pub fn lend(&self, directory: InodeId) -> Option<KernelLoan> {
        let delayed_at = self.state.recent_recalls.lock().delayed_at;
        if delayed_at.is_some_and(|time| time.elapsed() < KERNEL_LOAN_PAUSE) {
            return None;
        }

        self.state.with_cache(|cache, now| cache.lend(directory, now))
    }

    /// Returns true if a directory's lease covers a listed file, which has not changed since.
    #[must_use]
    pub fn covers(&self, directory: InodeId, file: &FileInfo) -> bool {
        let is_queued = self.state.queue.read_overlay(|overlay| overlay.contains(file.inode));
        !is_queued && self.state.cache.lock().covers(directory, file)
    }

    /// Records that the kernel has received the names of a loan, which shortens their recall.
    pub fn confirm_loan(&self, loan: LoanId) {
        self.state.with_cache(|cache, now| cache.confirm_loan(loan, now));
        self.state.confirmed_loans.notify_waiters();
    }

    /// Returns a receiver that is notified after leases were dropped, but not when they expire.
    #[must_use]
    pub fn recalls(&self) -> watch::Receiver<()> {
        self.state.recalls.subscribe()
    }

    /// Returns the leases that were recalled since the last call, or some if there are many.
    #[must_use]
    pub fn take_recalled(&self) -> BTreeSet<InodeId> {
        std::mem::take(&mut self.state.recent_recalls.lock().leases)
    }

    /// Returns when any lease was last recalled.
    #[must_use]
    pub fn last_recall(&self) -> Option<Instant> {
        self.state.recent_recalls.lock().last_at
    }

    /// Returns the running epoch, if its term is valid now.
    #[must_use]
    pub fn valid_epoch(&self) -> Option<HolderId> {
        self.state.with_cache(|cache, now| cache.valid_epoch(now))
    }

    /// Calls `hook` with all recalls before they are acknowledged, possibly more than once.
    ///
    /// # Panics
    /// If the holder has a hook already.
    pub fn on_recalls(&self, hook: Box<dyn Fn(&Recalls) + Send + Sync>) {
        self.state.recall_hook.set(RecallHook(hook)).expect("a holder has one hook");
    }

    /// Returns true if an epoch is running, so that reads can get leases.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.state.with_cache(LeaseCache::header).is_some()
    }

    /// Sends a query to the leader, and caches the facts in its reply.
    ///
    /// Returns `None` if no epoch is running. The caller must then send a plain request.
    fn ask<'a>(
        &'a self,
        query: LeaseQuery,
        subject: Subject<'a>,
    ) -> BoxFuture<'a, Result<Option<LeaseAnswer>, ClientError>> {
        Box::pin(async move {
            self.state.request_epoch().await;
            let Some(ticket) = self.state.with_cache(LeaseCache::begin_read) else {
                return Ok(None);
            };

            let _listing = self.state.announce_listing(&query);
            let request = ReadLeased { holder: ticket.header, query };
            match self.tree.client.leader.ask(&request, subject).await {
                Ok(reply) => {
                    self.state.cache.lock().finish_read(ticket, &request.query, reply.facts);
                    Ok(Some(reply.answer))
                }
                Err(ClientError::Refused(refusal))
                    if self.state.end_if_unsupported(Some(ticket.header), &refusal) =>
                {
                    Ok(None)
                }
                Err(error) => Err(error),
            }
        })
    }
}

fn without_locations(reply: FoundEntry) -> OpenedEntry {
    let FoundEntry { entry, rights, is_sealed, is_read_only } = reply;
    OpenedEntry { entry, rights, is_sealed, is_read_only, locations: GroupPage::default() }
}
