//! Local clusters of real processes, and what runs on them: the demo, injected faults, and
//! benchmarks.
//!
//! Deliberately absent: arguments, output and exit codes. Progress goes to the
//! [`Notes`](dfs_machine::Notes) of the caller.

pub mod bench;
pub mod certificate;
pub mod chaos;
pub mod client_file;
pub mod demo;
pub mod launcher;
pub mod s3;
mod table;

pub use table::LayOut;
