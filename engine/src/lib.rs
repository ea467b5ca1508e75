//! What a node stores: the chunk store, the Raft engine, and the interfaces to disk and key-value store with their
//! production implementations.
//!
//! Only this crate uses openraft and fjall. It knows no actors, so it can be tested and simulated without them.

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
