//! The entries and commands of the Raft log.

mod audit;
mod authorization;
pub mod batch;
pub mod command;
pub mod decision;
mod destination;
pub mod digest;
pub mod entry;
mod level_4;
mod name_guard;
pub mod setting_edit;
mod touch;
