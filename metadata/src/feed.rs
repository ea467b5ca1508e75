//! The feed of changes: what `apply` records below watched paths, and who may read it. See
//! docs/internals/feed.md.
//!
//! The queues themselves are in `cluster::feed`, because administrative events enter them too.

pub mod comparison;
mod event;
pub mod expiry;
pub mod moved;
pub mod reader;
pub mod watch;
pub mod writer;
