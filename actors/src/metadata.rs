//! The actors of a metadata node. They never handle file data.

pub mod credential_watcher;
pub mod event_log;
pub mod key_gate;
pub mod lease_watcher;
pub mod lifecycle_actor;
pub mod namespace;
pub mod node_watcher;
pub mod notifier;
pub mod provider;
pub mod raft_actor;
pub mod repair_scheduler;
pub mod revocation_follower;
pub mod scan_store;
pub mod session_watcher;
pub mod snapshot_scheduler;
mod token_issuer;
