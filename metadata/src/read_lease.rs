//! The metadata's part in [read leases](dfs_core::lease::read_lease).
//!
//! A read finds *candidates* for leases. A log entry *invalidates* such leases,
//! and *hides* its rows until the holders know. A reply waits if its *read set* has a hidden row.
//! All three are derived from rows, so no command or query needs code for leases. A read set also
//! shows with which [delegations](dfs_core::lease::delegation) a read *conflicts*.
//!
//! Only the leader runs this code, and none of it changes the state.

pub mod candidate;
pub mod change;
pub mod conflict;
pub mod invalidation;
pub mod read_set;
mod row_kind;
mod scope;
