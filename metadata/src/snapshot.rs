//! Takes, deletes, schedules and compares snapshots, and manages mirror roles.
//!
//! [`past`](super::inode::past) saves the rows that snapshots need.

mod allowance;
pub mod catalog;
pub mod checkpoint;
pub mod deletion;
pub mod diff;
pub mod mirror_copy;
pub mod role;
pub mod root;
pub mod round;
pub mod schedule;
pub mod setup;
