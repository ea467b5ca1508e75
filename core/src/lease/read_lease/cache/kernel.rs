//! Tracks the names that the kernel may use without asking.
//!
//! A mount cannot take such names back: Linux blocks their invalidation while a creation in the
//! directory waits, so two mounts that recall each other would deadlock. They expire instead.

use crate::lease::read_lease::kind::{Lease, LeaseKind};
use crate::limit::{KERNEL_LEASE_MAX, KERNEL_NAME_TIME, KERNEL_TIMER_SLACK};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Identifies a [`KernelLease`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KernelLeaseId(u64);

/// The permission to let the kernel cache the names in one reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KernelLease {
    /// The id with which the kernel lease is confirmed.
    pub id: KernelLeaseId,
    /// How long the kernel may use the names, and the attributes of files.
    pub validity: Duration,
}

/// Expired kernel leases are removed once in this many kernel leases.
const LEASES_PER_SWEEP: u64 = 256;

/// The kernel leases that may not have expired, and the read leases on which they rely.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct KernelLeases {
    ends: BTreeMap<KernelLeaseId, Duration>,
    current: BTreeSet<(Lease, KernelLeaseId)>,
    /// The read leases that were recalled, each with the number of the last earlier recall.
    recalled: BTreeMap<(Lease, KernelLeaseId), u64>,
    count: u64,
}

impl KernelLeases {
    /// Adds names under `lease` to a reply's kernel lease, or to a new one.
    pub fn grant(
        &mut self,
        lease: Lease,
        reply: Option<KernelLease>,
        now: Duration,
    ) -> KernelLease {
        let reply = reply.unwrap_or_else(|| self.begin_reply(now));

        // The kernel starts its timers only when the calling thread runs again, which can be late.
        self.ends.insert(reply.id, now + KERNEL_LEASE_MAX);
        self.current.insert((lease, reply.id));
        reply
    }

    fn begin_reply(&mut self, now: Duration) -> KernelLease {
        self.count += 1;
        if self.count.is_multiple_of(LEASES_PER_SWEEP) {
            self.ends.retain(|_, end| now < *end);
            self.current.retain(|(_, id)| self.ends.contains_key(id));
            self.recalled.retain(|(_, id), _| self.ends.contains_key(id));
        }
        KernelLease { id: KernelLeaseId(self.count), validity: KERNEL_NAME_TIME }
    }

    pub fn confirm(&mut self, id: KernelLeaseId, now: Duration) {
        if let Some(end) = self.ends.get_mut(&id) {
            *end = (now + KERNEL_NAME_TIME + KERNEL_TIMER_SLACK).min(*end);
        }
    }

    /// Returns true if the kernel may use names under one of these read leases.
    pub fn relies_on(&self, leases: RangeInclusive<Lease>, now: Duration) -> bool {
        let recalled = self.recalled.range(keys_of(&leases)).map(|(key, _)| key);
        let mut keys = self.current.range(keys_of(&leases)).chain(recalled);
        keys.any(|(_, id)| now < self.ends[id])
    }

    /// Notes the recall of a read lease, which follows recall number `previous`.
    pub fn recall(&mut self, lease: Lease, previous: u64) {
        let keys = self.current.extract_if(keys_of(&(lease..=lease)), |_| true);
        self.recalled.extend(keys.map(|key| (key, previous)));
    }

    pub fn recall_all(&mut self, previous: u64) {
        self.recalled
            .extend(std::mem::take(&mut self.current).into_iter().map(|key| (key, previous)));
    }

    /// Returns the time until the kernel uses no name under a recalled lease of this kind.
    pub fn recall_wait(&self, kind: LeaseKind, now: Duration) -> Duration {
        let ends = self.recalled_of(kind).map(|(end, _)| end);
        ends.max().map_or(Duration::ZERO, |end| end.saturating_sub(now))
    }

    /// Returns the recall up to which the kernel uses no recalled name of a directory.
    pub fn last_expired(&self, now: Duration) -> u64 {
        let in_use = self.recalled_of(LeaseKind::Name).filter(|(end, _)| now < *end);
        in_use.map(|(_, previous)| previous).min().unwrap_or(u64::MAX)
    }

    /// Returns the end and the last earlier recall of each kernel lease under a recalled lease.
    fn recalled_of(&self, kind: LeaseKind) -> impl Iterator<Item = (Duration, u64)> {
        let recalled = self.recalled.range(keys_of(&kind.all()));
        recalled.map(|((_, id), previous)| (self.ends[id], *previous))
    }
}

fn keys_of(leases: &RangeInclusive<Lease>) -> RangeInclusive<(Lease, KernelLeaseId)> {
    (*leases.start(), KernelLeaseId(0))..=(*leases.end(), KernelLeaseId(u64::MAX))
}
