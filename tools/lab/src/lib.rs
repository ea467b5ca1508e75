//! Local clusters of real processes, and what runs on them: the demo, injected faults, and
//! benchmarks.
//!
//! The caller handles arguments, output and exit codes. Progress messages go to its
//! [`Notes`](dfs_machine::Notes).

pub mod bench;
pub mod chaos;
pub mod demo;
pub mod launcher;
mod s3_connection;
#[cfg(test)]
#[path = "../../../client/tests/sample/replies.rs"]
mod sample;
mod table;

pub use table::LayOut;
