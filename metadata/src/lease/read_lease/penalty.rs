//! Withholds leases where they would slow writers down: on busy inodes, and from slow holders.

use super::LeaseOwner;
use dfs_core::lease::read_lease::{Lease, LeaseKind};
use dfs_core::limit::{
    BUSY_LEASE_TIME, DELAY_MEMORY_FACTOR, LEASE_BAN_TIME, MOUNT_DELAY_MAX, QUIET_LEASE_TIME,
    USER_DELAY_MAX,
};
use dfs_core::types::id::MountId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// The leases that changes have recalled recently.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct BusyLeases(BTreeMap<Lease, RecentRecall>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RecentRecall {
    forgotten_at: Duration,
    is_repeated: bool,
    changed_at: Duration,
}

impl BusyLeases {
    pub fn handle_recall(&mut self, lease: Lease, now: Duration) {
        let is_repeated = self.0.get(&lease).is_some_and(|recall| now < recall.forgotten_at);
        let forgotten_at = now + BUSY_LEASE_TIME;
        self.0.insert(lease, RecentRecall { forgotten_at, is_repeated, changed_at: now });
    }

    /// Records a change under a lease that needed no new recall.
    pub fn handle_change(&mut self, lease: Lease, now: Duration) {
        if let Some(recall) = self.0.get_mut(&lease).filter(|recall| recall.is_repeated) {
            recall.changed_at = now;
        }
    }

    /// Returns true if a lease must not be granted.
    ///
    /// Each path through a directory without a lease costs a request, so that ends with the changes.
    pub fn withholds(&self, lease: Lease, now: Duration) -> bool {
        let is_quiet = lease.kind == LeaseKind::Content
            && self.0.get(&lease).is_some_and(|recall| now >= recall.changed_at + QUIET_LEASE_TIME);
        self.contains(lease, now) && !is_quiet
    }

    pub fn contains(&self, lease: Lease, now: Duration) -> bool {
        self.0.get(&lease).is_some_and(|recall| recall.is_repeated && now < recall.forgotten_at)
    }

    pub fn prune(&mut self, now: Duration) {
        self.0.retain(|_, recall| now < recall.forgotten_at);
    }
}

/// The recent delays of each user's recalls.
///
/// Many machines may share a user. So a mount that dies counts only against itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Penalties(BTreeMap<String, UserDelays>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct UserDelays {
    total: DelayAccount,
    mounts: BTreeMap<MountId, DelayAccount>,
}

/// A leaky bucket of the time during which late recalls were pending.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct DelayAccount {
    /// The end of the latest delay.
    counted_until: Duration,
    empty_at: Duration,
    banned_until: Duration,
}

impl DelayAccount {
    /// Adds the part of `delay` that follows all earlier ones, so that no time counts twice.
    fn charge(&mut self, Range { start, end }: Range<Duration>, limit: Duration) {
        let delay = end.saturating_sub(start.max(self.counted_until));
        if delay.is_zero() {
            return;
        }

        self.counted_until = end;
        self.empty_at = self.empty_at.max(end) + delay * DELAY_MEMORY_FACTOR;
        if self.empty_at - end >= limit * DELAY_MEMORY_FACTOR {
            self.banned_until = end + LEASE_BAN_TIME;
        }
    }

    fn is_banned(&self, now: Duration) -> bool {
        now < self.banned_until
    }

    fn is_relevant(&self, now: Duration) -> bool {
        now < self.empty_at || self.is_banned(now)
    }
}

impl Penalties {
    /// Charges a mount for a time during which others waited for it.
    pub fn charge_mount(&mut self, user: &str, mount: MountId, delay: Range<Duration>) {
        let mounts = &mut self.0.entry(user.to_owned()).or_default().mounts;
        mounts.entry(mount).or_default().charge(delay, MOUNT_DELAY_MAX);
    }

    /// Charges a user for the delay of a mount that was still alive at its end.
    pub fn charge_user(&mut self, user: &str, delay: Range<Duration>) {
        self.0.entry(user.to_owned()).or_default().total.charge(delay, USER_DELAY_MAX);
    }

    pub fn is_banned(&self, user: &str, mount: MountId, now: Duration) -> bool {
        let Some(delays) = self.0.get(user) else { return false };
        delays.total.is_banned(now)
            || delays.mounts.get(&mount).is_some_and(|account| account.is_banned(now))
    }

    pub fn bans(&self, now: Duration) -> BTreeSet<LeaseOwner> {
        let mut owners = BTreeSet::new();
        for (user, delays) in &self.0 {
            let mounts = delays.mounts.iter().map(|(mount, account)| (Some(*mount), account));
            for (mount, account) in mounts.chain([(None, &delays.total)]) {
                if account.is_banned(now) {
                    owners.insert(LeaseOwner { user: user.clone(), mount });
                }
            }
        }
        owners
    }

    pub fn prune(&mut self, now: Duration) {
        self.0.retain(|_, delays| {
            delays.mounts.retain(|_, account| account.is_relevant(now));
            delays.total.is_relevant(now) || !delays.mounts.is_empty()
        });
    }
}
