//! Tracks the names that the kernel may use without asking.
//!
//! A mount cannot take such names back: Linux blocks their invalidation while a creation in the
//! directory waits, so two mounts that recall each other would deadlock. They expire instead.

use crate::limit::{KERNEL_LEASE_MAX, KERNEL_NAME_TIME, KERNEL_TIMER_SLACK};
use crate::types::id::InodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// Identifies a [`KernelLease`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KernelLeaseId {
    directory: InodeId,
    number: u64,
}

/// The permission to let the kernel cache the names in one reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KernelLease {
    /// The id with which the kernel lease is confirmed.
    pub id: KernelLeaseId,
    /// How long the kernel may use the names and their attributes.
    pub validity: Duration,
}

/// Expired kernel leases are removed once in this many kernel leases.
const LEASES_PER_SWEEP: u64 = 256;

/// The kernel leases that may not have expired, each with its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct KernelLeases {
    current: BTreeMap<KernelLeaseId, Duration>,
    /// The kernel leases under leases that were recalled.
    recalled: BTreeMap<KernelLeaseId, Duration>,
    count: u64,
}

impl KernelLeases {
    pub fn lease_to_kernel(&mut self, directory: InodeId, now: Duration) -> KernelLease {
        self.count += 1;
        if self.count.is_multiple_of(LEASES_PER_SWEEP) {
            self.current.retain(|_, end| now < *end);
            self.recalled.retain(|_, end| now < *end);
        }

        // The kernel starts its timers only when the listing thread runs again, which can be late.
        let id = KernelLeaseId { directory, number: self.count };
        self.current.insert(id, now + KERNEL_LEASE_MAX);
        KernelLease { id, validity: KERNEL_NAME_TIME }
    }

    pub fn confirm(&mut self, id: KernelLeaseId, now: Duration) {
        if let Some(end) = self.current.get_mut(&id).or(self.recalled.get_mut(&id)) {
            *end = (now + KERNEL_NAME_TIME + KERNEL_TIMER_SLACK).min(*end);
        }
    }

    pub fn is_cached_by_kernel(&self, directory: InodeId, now: Duration) -> bool {
        let mut kernel_leases =
            self.current.range(ids_in(directory)).chain(self.recalled.range(ids_in(directory)));
        kernel_leases.any(|(_, end)| now < *end)
    }

    pub fn has_any(&self, now: Duration) -> bool {
        self.current.values().chain(self.recalled.values()).any(|end| now < *end)
    }

    pub fn recall(&mut self, directory: InodeId) {
        self.recalled.extend(self.current.extract_if(ids_in(directory), |_, _| true));
    }

    pub fn recall_all(&mut self) {
        self.recalled.append(&mut self.current);
    }

    /// Returns the time until all kernel leases under recalled leases have ended.
    pub fn recall_wait(&self, now: Duration) -> Duration {
        self.recalled.values().max().map_or(Duration::ZERO, |end| end.saturating_sub(now))
    }
}

fn ids_in(directory: InodeId) -> std::ops::RangeInclusive<KernelLeaseId> {
    KernelLeaseId { directory, number: 0 }..=KernelLeaseId { directory, number: u64::MAX }
}
