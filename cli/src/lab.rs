//! The lab: local clusters, and the commands that demonstrate, break, measure and simulate them.

pub mod bench;
pub mod chaos;
pub mod cluster;
pub mod demo;
pub mod launcher;
pub mod sim;
