//! The leader's tables of sessions, read leases and delegations. They exist only in its memory.
//!
//! [`dfs_core::lease`] has the rules of the protocol, and the logic of the mounts.

mod delegation;
mod pacing;
mod read_lease;
mod session;
#[cfg(test)]
mod tests;

pub use delegation::{Contender, DelegationStatistics, DelegationTable};
pub use pacing::{StartLimiter, renewal_wait};
pub use read_lease::{Barrier, LeaseCounts, LeaseOwner, ReadLeaseTable};
pub use session::{CHECK_INTERVAL, LeaseTable};
