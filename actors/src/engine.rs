//! The code that the actors use and that does not depend on actors: the chunk store, the Raft engine, and the
//! interfaces to disk and key-value store with their production implementations.
//!
//! Nothing here imports ractor or an actor (`tests/promises/dependencies.rs` checks it).

mod batcher;
pub mod chunk_store;
pub mod disk;
pub mod key_value;
pub mod raft;
pub mod report_outbox;
