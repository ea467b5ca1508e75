//! Takes, deletes, schedules and compares snapshots, and gives roots their roles in mirrors. [`past`](super::inode::past) keeps their rows.

pub mod catalog;
pub mod deletion;
pub mod diff;
pub mod role;
pub mod root;
pub mod round;
pub mod schedule;
