//! Answers reads of metadata from a cache that [read leases](dfs_core::lease::read_lease) keep coherent.
//!
//! [`LeaseCache`] has the rules. This module sends the requests: reads that miss the cache, and
//! the start, renewals and end of each epoch (`epoch`). Its state is in `holder_state`.
//! All reads show the changes that the holder has deferred (`queue`).

mod epoch;
mod journal;
mod queue;

pub use journal::JournalWriter;
pub(crate) use queue::SubqueuePosition;
pub use queue::{ChangeQueue, QueueSlot};

use crate::files::error::{ClientError, Subject};
use crate::files::holder_state::{HolderPhase, HolderState, RecallHook};
use crate::files::tree::Tree;
use dfs_core::lease::read_lease::{CacheMiss, KernelLease, KernelLeaseId, LeaseCache};
use dfs_core::limit::{KERNEL_LEASE_MAX, KERNEL_LEASE_PAUSE};
use dfs_core::types::id::{HolderId, InodeId, Revision};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{
    DirectoryName, EntryPage, FileInfo, FilePath, FileTarget, FoundEntry, GroupPage, LeaseAnswer,
    LeaseQuery, ListEntry, ListLevel, OpenedEntry, ReadLeased, Recalls, SNAPSHOTS_DIRECTORY,
};
use futures_util::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

const WRONG_ANSWER: ClientError = ClientError::InvalidReply("it answers a different kind of query");

/// Reads metadata under leases. See [`Client::with_leases`](crate::Client::with_leases).
///
/// An answer from the cache is as current as one from the leader. Clones share the cache.
#[derive(Clone, Debug)]
pub struct LeaseHolder {
    tree: Tree,
    state: Arc<HolderState>,
}

impl LeaseHolder {
    pub(crate) fn new(tree: Tree, state: Arc<HolderState>) -> LeaseHolder {
        LeaseHolder { tree, state }
    }

    /// Describes an inode, like [`Tree::find_with_rights`]. The entry's name is not meaningful.
    pub async fn find(&self, id: InodeId) -> Result<FoundEntry, ClientError> {
        self.find_by(id, LeaseQuery::Inode(id)).await
    }

    /// Like [`LeaseHolder::find`], but a miss asks for a lease on this inode alone.
    pub async fn find_alone(&self, id: InodeId) -> Result<FoundEntry, ClientError> {
        self.find_by(id, LeaseQuery::Alone(id)).await
    }

    async fn find_by(&self, id: InodeId, query: LeaseQuery) -> Result<FoundEntry, ClientError> {
        if let Some(reply) = self.cached(id) {
            return Ok(reply);
        }

        let target = FileTarget::Inode(id);
        match self.ask(query, Subject::File(&target)).await? {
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

    /// Returns true if no other client can change a directory without a recall.
    ///
    /// That must hold for as long as the kernel may cache a reply.
    #[must_use]
    pub fn protects(&self, directory: InodeId) -> bool {
        let is_leased = self.state.cache.lock().has_lease(directory);
        let is_deferred =
            || self.state.queue.read_overlay(|overlay| overlay.find(directory).is_some());
        self.outlasts_kernel() && (is_leased || is_deferred())
    }

    /// Returns true if the leases stay valid for as long as the kernel may cache a reply.
    #[must_use]
    pub fn outlasts_kernel(&self) -> bool {
        self.state.with_cache(|cache, now| cache.valid_epoch(now + KERNEL_LEASE_MAX).is_some())
    }

    /// Returns true if a lease shows a file at `revision`, apart from our own running change.
    #[must_use]
    pub fn is_changing_alone(&self, revision: Revision) -> bool {
        self.state.read_cache(|cache, now| cache.is_changing_alone(revision, now))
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

    /// Allows the kernel to cache the names in one reply to a listing. See [`LeaseCache::lease_to_kernel`].
    ///
    /// Declines for a while after a kernel lease has delayed a recall. Otherwise a program that lists and
    /// changes one directory after another, like `cp -al`, would wait in each of them.
    #[must_use]
    pub fn lease_to_kernel(
        &self,
        directory: InodeId,
        reply: Option<KernelLease>,
    ) -> Option<KernelLease> {
        let delayed_at = self.state.recent_recalls.lock().delayed_at;
        if delayed_at.is_some_and(|time| time.elapsed() < KERNEL_LEASE_PAUSE) {
            return None;
        }

        self.state.with_cache(|cache, now| cache.lease_to_kernel(directory, reply, now))
    }

    /// Allows the kernel to cache a directory's name. See [`LeaseCache::lease_name_to_kernel`].
    #[must_use]
    pub fn lease_name_to_kernel(
        &self,
        name: DirectoryName,
        reply: Option<KernelLease>,
    ) -> Option<KernelLease> {
        self.state.with_cache(|cache, now| cache.lease_name_to_kernel(name, reply, now))
    }

    /// Returns the stored directory that has this name, if a valid name lease covers it.
    ///
    /// The result ignores a deferred removal.
    #[must_use]
    pub fn subdirectory(&self, parent: InodeId, name: &FileName) -> Option<InodeId> {
        self.state.read_cache(|cache, now| cache.subdirectory(parent, name, now))
    }

    /// Returns true if a directory's lease covers a listed file, which has not changed since.
    #[must_use]
    pub fn covers(&self, directory: InodeId, file: &FileInfo) -> bool {
        let is_queued = self.state.queue.read_overlay(|overlay| overlay.contains(file.inode));
        !is_queued && self.state.cache.lock().covers(directory, file)
    }

    /// Records that the kernel has received the names of a kernel lease, which shortens their recall.
    pub fn confirm_kernel_lease(&self, kernel_lease: KernelLeaseId) {
        self.state.with_cache(|cache, now| cache.confirm_kernel_lease(kernel_lease, now));
        self.state.confirmed_kernel_leases.notify_waiters();
    }

    /// Returns a receiver that is notified after leases were dropped, but not when they expire.
    #[must_use]
    pub fn recalls(&self) -> watch::Receiver<()> {
        self.state.recalls.subscribe()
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
    pub fn on_recalls(&self, hook: Box<dyn Fn(&Recalls) + Send + Sync>) {
        self.state.recall_hooks.lock().push(RecallHook(hook));
    }

    /// Ends the running epoch, because its term may have passed unnoticed. A miss starts the next.
    pub fn drop_leases(&self) {
        if let HolderPhase::Registered(id) = self.state.phase() {
            self.state.handle_recalls(id, &Recalls::Ended);
        }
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
            let reply = self.tree.client.leader.ask(&request, subject).await?;
            self.state.cache.lock().finish_read(ticket, &request.query, reply.grants);
            Ok(Some(reply.answer))
        })
    }
}

fn without_locations(reply: FoundEntry) -> OpenedEntry {
    let FoundEntry { entry, rights, is_sealed, is_read_only } = reply;
    OpenedEntry { entry, rights, is_sealed, is_read_only, locations: GroupPage::default() }
}
