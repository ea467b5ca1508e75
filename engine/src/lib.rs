//! A node's storage engines: the chunk store and the Raft engine.
//!
//! The crate also defines the interfaces to the disk and to key-value stores, with their production
//! implementations.
//!
//! Only this crate uses openraft and fjall. It does not depend on actors, so it can be tested and
//! simulated without them.

// The conformance tests name this crate as the simulator does.
#[cfg(test)]
extern crate self as dfs_engine;

pub mod audit;
mod batcher;
pub mod chunk_store;
pub mod directory_level;
pub mod disk;
pub mod histogram;
pub mod key_value;
pub mod raft;
pub mod report_outbox;
pub mod revocation_file;
mod watched_jobs;
