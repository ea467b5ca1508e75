//! Leases: what a mount may cache, and which changes it may defer.
//!
//! This is the logic of the mount that holds them. The leader's tables are in `dfs-metadata`.

pub mod delegation;
pub mod read_lease;

/// A client renews its session this many times during one lease.
pub const RENEWALS_PER_LEASE: u32 = 5;
