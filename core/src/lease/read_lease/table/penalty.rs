//! Withholds leases where they would slow writers down: on busy inodes, and from slow holders.

use super::LeaseOwner;
use crate::limit::{
    BUSY_LEASE_TIME, DELAY_MEMORY_FACTOR, LEASE_BAN_TIME, MOUNT_DELAY_MAX, USER_DELAY_MAX,
};
use crate::types::id::{InodeId, MountId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The leases that changes have recalled recently.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct BusyLeases(BTreeMap<InodeId, RecentRecall>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RecentRecall {
    forgotten_at: Duration,
    is_repeated: bool,
}

impl BusyLeases {
    pub fn handle_recall(&mut self, lease: InodeId, now: Duration) {
        let is_repeated = self.0.get(&lease).is_some_and(|recall| now < recall.forgotten_at);
        self.0.insert(lease, RecentRecall { forgotten_at: now + BUSY_LEASE_TIME, is_repeated });
    }

    pub fn contains(&self, lease: InodeId, now: Duration) -> bool {
        self.0.get(&lease).is_some_and(|recall| recall.is_repeated && now < recall.forgotten_at)
    }

    pub fn prune(&mut self, now: Duration) {
        self.0.retain(|_, recall| now < recall.forgotten_at);
    }
}

/// A recall that a mount has not carried out promptly, and that is still pending.
pub(crate) struct LateRecall<'u> {
    pub user: &'u str,
    pub mount: MountId,
    /// When the wait began.
    pub since: Duration,
}

/// The recent delays of each user's recalls.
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
    fn charge(&mut self, since: Duration, now: Duration, limit: Duration) {
        let delay = now.saturating_sub(since.max(self.counted_until));
        self.counted_until = now;
        self.empty_at = self.empty_at.max(now) + delay * DELAY_MEMORY_FACTOR;

        if self.empty_at - now >= limit * DELAY_MEMORY_FACTOR {
            self.banned_until = now + LEASE_BAN_TIME;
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
    /// Charges mounts and their users for the waits so far. No time is counted twice.
    pub fn charge(&mut self, mut recalls: Vec<LateRecall<'_>>, now: Duration) {
        // Start with the longest wait, so that a shorter one of the same user cannot hide it.
        recalls.sort_by_key(|recall| recall.since);

        for LateRecall { user, mount, since } in recalls {
            let delays = self.0.entry(user.to_owned()).or_default();
            delays.total.charge(since, now, USER_DELAY_MAX);
            delays.mounts.entry(mount).or_default().charge(since, now, MOUNT_DELAY_MAX);
        }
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
