//! The library for files: connections, names, uploads, downloads, sessions, snapshots and objects.
//!
//! This is the crate's lowest layer, and imports no other layer. Its errors are types that say what
//! went wrong.
//!
//! Deliberately absent: administration, and advice that names a command.

pub(crate) mod bucket;
pub(crate) mod client;
pub mod cluster;
pub(crate) mod context;
pub(crate) mod download;
pub(crate) mod error;
pub(crate) mod facts;
pub(crate) mod flow;
pub(crate) mod hedging;
pub(crate) mod leader;
pub(crate) mod leader_share;
pub(crate) mod lease;
pub(crate) mod listing;
pub(crate) mod memory;
pub(crate) mod object;
pub(crate) mod peer_health;
pub(crate) mod prepared;
pub(crate) mod progress;
pub(crate) mod removal;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod snapshot;
pub(crate) mod snapshot_pin;
pub(crate) mod snapshot_usage;
pub(crate) mod source;
pub(crate) mod sparse;
pub(crate) mod threads;
pub(crate) mod tree;
pub(crate) mod upkeep;
pub(crate) mod upload;
pub(crate) mod usage;
pub(crate) mod waiter;
pub(crate) mod writer;
