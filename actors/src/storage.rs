//! The actors of a storage node, and the chunk transfers, which bypass the actors' mailboxes.

pub mod backup_actor;
pub mod chunk_store_actor;
pub mod heartbeat;
pub mod journal_table;
pub mod replicator;
pub mod revocation_store;
pub mod scrub_actor;
pub mod storage_node;
pub mod stripe_memory;
pub mod transfer;
