//! The metadata's part in [read leases](crate::lease::read_lease).
//!
//! A read *offers* leases on what it has found. A log entry *invalidates* what such offers said,
//! and *hides* its rows until the holders know. A reply waits if its *footprint* has a hidden row.
//! All three are derived from rows, so no command or query needs code for leases. A footprint also
//! shows with which [delegations](crate::lease::delegation) a read *conflicts*.
//!
//! Only the leader runs this code, and none of it changes the state.

pub mod change;
pub mod conflict;
pub mod footprint;
pub mod invalidation;
pub mod offer;
mod row_kind;
mod scope;
