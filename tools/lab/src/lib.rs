//! Local clusters of real processes, and what runs on them: the demo, injected faults, and
//! benchmarks.
//!
//! The caller handles arguments, output and exit codes. Progress messages go to its
//! [`Notes`](dfs_machine::Notes).

pub mod bench;
pub mod certificate;
pub mod chaos;
pub mod client_file;
pub mod demo;
pub mod launcher;
pub mod s3;
mod table;

pub use table::LayOut;
