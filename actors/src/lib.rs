//! The supervised actors of a node, and the engines that they use: the Raft engine and the chunk store.
//!
//! Only this crate uses ractor, openraft and fjall. `dfs-core` makes the decisions, and the actors carry them out.
//! Actor mailboxes carry requests and decisions. The bytes of files go through streams instead.

pub mod backup_actor;
pub mod chunk_store_actor;
pub mod engine;
pub mod event_log;
pub mod heartbeat;
pub mod listener;
pub mod meter;
pub mod metrics_endpoint;
pub mod namespace;
pub mod node_watcher;
pub mod raft_actor;
pub mod repair_scheduler;
pub mod replicator;
pub mod scrub_actor;
pub mod seat;
pub mod storage_node;
pub mod supervisor;
mod token_issuer;
pub mod transfer;
