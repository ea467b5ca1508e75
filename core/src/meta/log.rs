//! The entries and commands of the Raft log.

pub mod command;
pub mod entry;
