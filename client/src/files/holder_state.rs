//! The state that a holder of read leases shares with all of its client's requests.
//!
//! Every request can change it: `envelope` drops the affected cache entries, and applies the
//! recalls in the reply. `queue` has the deferred changes.
//!
//! Deliberately absent: requests. [`LeaseHolder`](crate::LeaseHolder) sends them.

mod change;
mod envelope;
pub(super) mod queue;

pub(crate) use change::{ChangeDescription, TreeChange};
pub(crate) use envelope::{Enclosure, RunningRequest};
pub use queue::{ChangeObserver, DeferredChange, LostChange};

use dfs_core::lease::read_lease::{LeaseCache, LeaseKind};
use dfs_core::types::id::{HolderId, InodeId, MountId};
use dfs_core::wire::metadata::{LeaseQuery, Recall, Recalls};
use dfs_transport::lock::Mutex;
use dfs_transport::world::World;
use queue::{QueueState, SharedQueue};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// How long a read waits for another read's listing of its directory, before it asks for itself.
const SHARED_LISTING_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long reads wait for the start of an epoch, before they go on without leases.
const START_WAIT_MAX: Duration = Duration::from_secs(1);

/// The state that a holder's reads, changes and renewals share.
#[derive(Debug)]
pub(crate) struct HolderState {
    pub(super) world: World,
    pub(super) mount: MountId,
    pub(super) cache: Mutex<LeaseCache>,
    pub(super) phase: watch::Sender<HolderPhase>,
    /// When the cache was last asked.
    pub(super) used_at: Mutex<Instant>,
    /// The directories that a request is listing. Each channel closes when its request ends.
    listings: Mutex<BTreeMap<InodeId, watch::Receiver<()>>>,
    pub(super) recalls: watch::Sender<()>,
    pub(super) recent_recalls: Mutex<RecentRecalls>,
    pub(super) confirmed_kernel_leases: Notify,
    pub(super) recall_hooks: Mutex<Vec<RecallHook>>,
    /// True once an epoch has shown that the cluster understands envelopes.
    pub(super) uses_envelopes: AtomicBool,
    pub(super) queue: SharedQueue,
    /// The newest position of the metadata that a reply of this epoch's leader has shown.
    pub(super) seen_changes: AtomicU64,
}

/// See [`LeaseHolder::on_recalls`](crate::LeaseHolder::on_recalls).
pub(super) struct RecallHook(pub(super) Box<RecallFn>);

type RecallFn = dyn Fn(&Recalls) + Send + Sync;

impl fmt::Debug for RecallHook {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RecallHook")
    }
}

/// Hints about dropped leases, for caches that otherwise expire by time.
#[derive(Debug, Default)]
pub(super) struct RecentRecalls {
    pub(super) last_at: Option<Instant>,
    /// When a recall last had to wait for names in the kernel.
    pub(super) delayed_at: Option<Instant>,
}

/// Where a holder is in the cycle of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HolderPhase {
    /// The next miss starts an epoch, and waits for it.
    Idle,
    /// The last start failed. The next miss asks for another one, but does not wait for it.
    Declined,
    /// A miss has asked for an epoch.
    Starting { reads_wait_until: Instant },
    /// The leader knows the holder by this id. The cache may have left the epoch already.
    Registered(HolderId),
    /// No further epoch starts.
    Stopped,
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
            confirmed_kernel_leases: Notify::new(),
            recall_hooks: Mutex::default(),
            uses_envelopes: AtomicBool::new(false),
            queue: SharedQueue::new(),
            seen_changes: AtomicU64::new(0),
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.world.wall_clock.since_boot()
    }

    /// Calls `action` with the cache and the current time.
    pub(super) fn with_cache<T>(&self, action: impl FnOnce(&mut LeaseCache, Duration) -> T) -> T {
        let mut cache = self.cache.lock();
        action(&mut cache, self.now())
    }

    /// Like [`HolderState::with_cache`], for a read that makes the leases worth keeping.
    pub(super) fn read_cache<T>(&self, read: impl FnOnce(&mut LeaseCache, Duration) -> T) -> T {
        *self.used_at.lock() = Instant::now();
        self.with_cache(read)
    }

    /// Carries out the recalls in a reply to holder `id`, and notifies the subscribers.
    pub(super) fn handle_recalls(&self, id: HolderId, recalls: &Recalls) {
        let Some(recalls) = self.cache.lock().unseen_recalls(id, recalls) else { return };

        // Tell the cache last, because any request may then acknowledge the recalls.
        self.queue.handle_recalls(&recalls);
        for RecallHook(hook) in self.recall_hooks.lock().iter() {
            hook(&recalls);
        }
        self.cache.lock().handle_recalls(id, &recalls);
        let kernel_wait = self.with_cache(|cache, now| cache.kernel_wait(LeaseKind::Content, now));

        if let Recalls::Listed { recalls, .. } = &recalls
            && !recalls.iter().any(|recall| matches!(recall, Recall::Lease(_)))
        {
            return;
        }

        let mut recent_recalls = self.recent_recalls.lock();
        recent_recalls.last_at = Some(Instant::now());
        if !kernel_wait.is_zero() {
            recent_recalls.delayed_at = recent_recalls.last_at;
        }
        self.recalls.send_replace(());
    }

    /// If `query` lists a directory, lets other misses there wait until the result is dropped.
    pub(super) fn announce_listing(&self, query: &LeaseQuery) -> Option<watch::Sender<()>> {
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
    pub(super) async fn wait_for_listing(&self, directory: InodeId) -> bool {
        let listing = self.listings.lock().get(&directory).cloned();
        let Some(mut listing) = listing.filter(|listing| listing.has_changed().is_ok()) else {
            return false;
        };

        // The listing of a directory that gets no lease helps no other read.
        let is_leased = self.with_cache(|cache, now| cache.find(directory, now).is_ok());
        is_leased && timeout(SHARED_LISTING_WAIT_MAX, listing.changed()).await.is_ok()
    }

    /// Asks for an epoch if none is running, and waits briefly if its start is likely to succeed.
    pub(super) async fn request_epoch(&self) {
        self.phase.send_if_modified(|phase| {
            let wait = match phase {
                HolderPhase::Idle => START_WAIT_MAX,
                HolderPhase::Declined => Duration::ZERO,
                _ => return false,
            };
            *phase = HolderPhase::Starting { reads_wait_until: Instant::now() + wait };
            true
        });

        if let HolderPhase::Starting { reads_wait_until } = self.phase()
            && Instant::now() < reads_wait_until
        {
            let start = self.wait_for_phase(|phase| !matches!(phase, HolderPhase::Starting { .. }));
            let _ = timeout_at(reads_wait_until, start).await;
        }
    }

    pub(super) fn phase(&self) -> HolderPhase {
        *self.phase.borrow()
    }

    /// Enters the next phase. Returns false, and does nothing, if the holder has stopped.
    pub(super) fn enter(&self, next_phase: HolderPhase) -> bool {
        self.phase.send_if_modified(|phase| {
            let is_running = *phase != HolderPhase::Stopped;
            if is_running {
                *phase = next_phase;
            }
            is_running
        })
    }

    pub(super) async fn wait_for_phase(&self, is_reached: fn(&HolderPhase) -> bool) {
        let _ = self.phase.subscribe().wait_for(is_reached).await;
    }

    /// Waits until the cache has left its epoch.
    pub(super) async fn wait_for_end(&self) {
        let mut recalls = self.recalls.subscribe();
        while self.with_cache(LeaseCache::header).is_some() {
            let _ = recalls.changed().await;
        }
    }

    /// Waits until the kernel can no longer use names under dropped leases of one kind.
    pub(super) async fn wait_for_kernel(&self, kind: LeaseKind) {
        loop {
            let confirmation = self.confirmed_kernel_leases.notified();
            let wait = self.with_cache(|cache, now| cache.kernel_wait(kind, now));
            if wait.is_zero() {
                return;
            }
            let _ = timeout(wait, confirmation).await;
        }
    }

    /// Returns true if more changes are likely to follow at once.
    pub(crate) fn is_in_burst(&self) -> bool {
        self.with_queue(|state, _| state.holder.is_in_burst())
    }

    /// Calls `action` with the queue and the current time, after ending an outdated delegation.
    pub(super) fn with_queue<T>(&self, action: impl FnOnce(&mut QueueState, Duration) -> T) -> T {
        let mut state = self.queue.state.lock();
        let was_active = state.holder.active().is_some();
        let now = self.now();
        let valid_epoch = self.cache.lock().valid_epoch(now);
        state.holder.advance(valid_epoch, now);

        let result = action(&mut state, now);
        if was_active && state.holder.active().is_none() {
            self.queue.work.notify_one();
        }
        result
    }
}
