//! Moves bytes to and from storage nodes, with bounded memory.
//!
//! Deliberately absent: names and commits. An upload ends with bytes that belong to no file yet.

pub(crate) mod download;
mod holes;
pub(crate) mod memory;
pub(crate) mod progress;
pub(crate) mod upload;
