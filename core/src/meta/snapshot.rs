//! Takes, deletes, schedules and compares snapshots. [`past`](super::inode::past) keeps their rows.

pub mod catalog;
pub mod deletion;
pub mod diff;
pub mod root;
pub mod schedule;
