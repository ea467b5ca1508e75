//! Leases: the sessions of clients, what a mount may cache, and which changes it may defer.
//!
//! Each kind has a table on the leader. Read leases and delegations also have the logic of the
//! mount that holds them.

pub mod delegation;
pub mod read_lease;
pub mod session;
