//! Supervision trees: the long-lived parts of a process run as actors, and a supervisor restarts
//! those that fail.
//!
//! Every server of this project uses the same [`supervisor`]. This crate contains no actor of any
//! particular server.

pub mod slot;
pub mod supervisor;
