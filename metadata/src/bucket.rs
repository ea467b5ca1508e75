//! S3 buckets: their creation, owners, settings and lifecycle rules.
//!
//! The rules that every change of a file must obey are lower, in `inode` and `tree`.

pub mod acceptance;
pub mod catalog;
pub mod lifecycle;
pub mod lost_lock;
pub mod mode;
pub mod setting;
