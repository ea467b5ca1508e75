//! The supervised actors of a node.
//!
//! Only this crate uses ractor. `dfs-core` makes the decisions, the actors carry them out, and `dfs-engine` stores the
//! results. Actor mailboxes carry requests and decisions. The bytes of files go through streams instead.
//!
//! [`metadata`] and [`storage`] both use [`runtime`], and never each other.

pub mod metadata;
pub mod runtime;
pub mod storage;
