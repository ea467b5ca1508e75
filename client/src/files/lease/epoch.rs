//! Starts, renews and ends a holder's epochs. An epoch is its registration with one leader.
//!
//! Renewals use the control connection, so chunk transfers cannot delay them. The leader sends
//! keep-alives while a renewal waits, so its death is noticed as fast as by any other request.

use super::{HolderState, LeaseHolder};
use crate::files::error::{ErrorKind, Subject};
use crate::files::leader::LeaderClient;
use dfs_core::backoff::Backoff;
use dfs_core::id::HolderId;
use dfs_core::limit::{LEADER_BACKOFF, LEASE_RENEWAL_WAIT, READ_LEASE_TERM};
use dfs_core::read_lease::LeaseCache;
use dfs_core::wire::metadata::{EndLeases, Recalls, RenewLeases, StartLeases};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// How long reads wait for the start of an epoch, before they go on without leases.
const START_WAIT_MAX: Duration = Duration::from_secs(1);
/// The pause after a start that failed or was declined.
const START_BACKOFF: Backoff = Backoff::new(1_000, 20_000);
/// The minimum time between two starts, each of which costs the cluster a log entry.
const START_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A holder returns its leases if its cache was not asked for this long.
const IDLE_TIME_MAX: Duration = Duration::from_secs(600);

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

    fn phase(&self) -> HolderPhase {
        *self.phase.borrow()
    }

    /// Enters the next phase. Returns false, and does nothing, if the holder has stopped.
    fn enter(&self, next_phase: HolderPhase) -> bool {
        self.phase.send_if_modified(|phase| {
            let is_running = *phase != HolderPhase::Stopped;
            if is_running {
                *phase = next_phase;
            }
            is_running
        })
    }

    async fn wait_for_phase(&self, is_reached: fn(&HolderPhase) -> bool) {
        let _ = self.phase.subscribe().wait_for(is_reached).await;
    }

    /// Waits until the cache has left its epoch.
    async fn wait_for_end(&self) {
        let mut recalls = self.recalls.subscribe();
        while self.with_cache(LeaseCache::header).is_some() {
            let _ = recalls.changed().await;
        }
    }

    /// Waits until the kernel can no longer use any name under a dropped lease.
    async fn wait_for_kernel(&self) {
        loop {
            let confirmation = self.confirmed_loans.notified();
            let wait = self.with_cache(|cache, now| cache.kernel_wait(now));
            if wait.is_zero() {
                return;
            }
            let _ = timeout(wait, confirmation).await;
        }
    }
}

impl LeaseHolder {
    /// Starts epochs on demand, and renews their leases. Nothing is cached unless this runs.
    ///
    /// It can be called again after a panic.
    pub async fn run(self) -> Infallible {
        let state = &self.state;
        let leader = &self.tree.client.leader;

        // A panic may have interrupted a recall, so do not continue its epoch.
        if let HolderPhase::Registered(id) = state.phase() {
            self.end_epoch(id, leader).await;
            state.enter(HolderPhase::Idle);
        }

        let mut failures = 0;
        loop {
            state.wait_for_phase(|phase| matches!(phase, HolderPhase::Starting { .. })).await;
            let next_start = Instant::now() + START_INTERVAL_MIN;
            let sent_at = state.now();
            let reply = leader.ask(&StartLeases { mount: state.mount }, Subject::Cluster).await;

            let Ok(Some(id)) = reply else {
                tracing::debug!(?reply, "the leader is not granting read leases");
                state.enter(HolderPhase::Declined);
                failures += 1;
                sleep(START_BACKOFF.after(failures, state.world.entropy.number())).await;
                continue;
            };
            failures = 0;

            // A renewal is always in flight, so it meets every short outage. Keep those failures
            // from making other requests avoid the leader.
            let epoch_leader = leader.with_own_search(READ_LEASE_TERM);
            state.uses_envelopes.store(true, Ordering::SeqCst);
            state.cache.lock().handle_started(id, sent_at);
            if state.enter(HolderPhase::Registered(id)) {
                tokio::select! {
                    biased;
                    () = state.wait_for_end() => {}
                    () = self.renew(&epoch_leader) => {}
                }
            }

            // Either search may have found a new leader first, which now waits for this holder.
            tokio::select! {
                biased;
                () = self.end_epoch(id, &epoch_leader) => {}
                () = self.end_epoch(id, leader) => {}
            }
            sleep_until(next_start).await;
            state.enter(HolderPhase::Idle);
        }
    }

    /// Returns all leases for good, so that no change waits for their expiry.
    pub async fn end(&self) {
        if let HolderPhase::Registered(id) = self.state.phase.send_replace(HolderPhase::Stopped) {
            self.end_epoch(id, &self.tree.client.leader).await;
        }
    }

    /// Renews the leases and acknowledges recalls, until the holder is idle or refused.
    async fn renew(&self, leader: &LeaderClient) {
        let state = &self.state;
        let mut failures = 0;

        while state.used_at.lock().elapsed() < IDLE_TIME_MAX {
            state.wait_for_kernel().await;
            let Some(holder) = state.with_cache(LeaseCache::header) else { return };
            let next_idle_renewal = Instant::now() + LEASE_RENEWAL_WAIT / 10;
            let sent_at = state.now();

            let renewal = match leader.ask(&RenewLeases { holder }, Subject::Cluster).await {
                Ok(renewal) => renewal,
                // Keep trying, because the next leader will wait for this holder.
                Err(error) if error.kind() == ErrorKind::Unavailable => {
                    failures += 1;
                    sleep(LEADER_BACKOFF.after(failures, state.world.entropy.number())).await;
                    continue;
                }
                Err(error) => {
                    tracing::debug!(%error, "could not renew the read leases");
                    return;
                }
            };
            failures = 0;
            state.handle_recalls(holder.id, &renewal.recalls);
            state.cache.lock().handle_renewal(holder.id, sent_at, &renewal);

            // Do not spin if the leader replies early without a new recall.
            if let Recalls::Listed { last, .. } | Recalls::All { last } = renewal.recalls
                && last <= holder.acknowledged
            {
                sleep_until(next_idle_renewal).await;
            }
        }
    }

    /// Drops all leases, and tells the leader. If that fails, they expire there.
    async fn end_epoch(&self, id: HolderId, leader: &LeaderClient) {
        self.state.handle_recalls(id, &Recalls::Ended);
        self.state.wait_for_kernel().await;

        let request = EndLeases { holder: id };
        let _ = timeout(READ_LEASE_TERM, leader.ask(&request, Subject::Cluster)).await;
    }
}
