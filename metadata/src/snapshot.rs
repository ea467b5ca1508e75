//! Takes, deletes, schedules and compares snapshots.
//!
//! [`past`](super::inode::past) saves the rows that snapshots need.

pub mod allowance;
pub mod catalog;
pub mod checkpoint;
pub mod deletion;
pub mod diff;
pub mod query;
pub mod root;
pub mod schedule;
