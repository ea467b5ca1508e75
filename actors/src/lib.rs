//! The supervised actors of a node.
//!
//! Only this crate uses ractor. `dfs-core` makes the decisions, the actors carry them out, and
//! `dfs-engine` stores the results. Actor mailboxes carry requests and decisions. File data goes
//! through streams instead.
//!
//! [`metadata`] and [`storage`] both depend on [`runtime`], but not on each other.

pub mod metadata;
pub mod runtime;
pub mod storage;
