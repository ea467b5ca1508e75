//! Starts, renews and ends a holder's epochs. An epoch is its registration with one leader.
//!
//! Renewals use the control connection, so chunk transfers cannot delay them. The leader sends
//! keep-alives while a renewal waits, so its death is noticed as fast as by any other request.

use super::LeaseHolder;
use crate::files::connection::leader::LeaderClient;
use crate::files::error::{ErrorKind, Subject};
use crate::files::holder_state::HolderPhase;
use dfs_core::lease::read_lease::{LeaseCache, LeaseKind};
use dfs_core::limit::backoff::Backoff;
use dfs_core::limit::{LEADER_BACKOFF, LEASE_RENEWAL_WAIT, READ_LEASE_TERM};
use dfs_core::types::id::HolderId;
use dfs_core::wire::metadata::{EndLeases, Recalls, RenewLeases, StartLeases};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// The pause after a start that failed or was declined.
const START_BACKOFF: Backoff = Backoff::new(1_000, 20_000);
/// The minimum time between two starts, each of which costs the cluster a log entry.
const START_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A holder returns its leases if its cache was not asked for this long.
const IDLE_TIME_MAX: Duration = Duration::from_secs(600);

impl LeaseHolder {
    /// Starts epochs on demand, and renews their leases. Nothing is cached unless this runs.
    ///
    /// It can be called again after a panic.
    pub async fn run(self) -> ! {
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

            // A recovery can set the position back. The grant of a journal brings the new one.
            state.seen_changes.store(0, Ordering::Relaxed);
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
            state.wait_for_kernel(LeaseKind::Content).await;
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
                if holder.expired < holder.acknowledged {
                    // A rename waits for these names, so report their expiry at once.
                    let expiry = state.wait_for_kernel(LeaseKind::Name);
                    let _ = timeout_at(next_idle_renewal, expiry).await;
                } else {
                    sleep_until(next_idle_renewal).await;
                }
            }
        }
    }

    /// Drops all leases, and tells the leader. If that fails, they expire there.
    async fn end_epoch(&self, id: HolderId, leader: &LeaderClient) {
        self.state.handle_recalls(id, &Recalls::Ended);
        self.state.wait_for_kernel(LeaseKind::Content).await;
        self.state.wait_for_kernel(LeaseKind::Name).await;

        let request = EndLeases { holder: id };
        let _ = timeout(READ_LEASE_TERM, leader.ask(&request, Subject::Cluster)).await;
    }
}
