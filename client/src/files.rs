//! The library for files: connections, names, uploads, downloads, sessions, snapshots and objects.
//!
//! This is the crate's lowest layer, and imports no other layer. Its errors are types that say what
//! went wrong.
//!
//! Each module imports only from those before it: `settings`, `cluster`, `error`, `source`,
//! `commit`, `holder_state`, `connection`, `transfer`, `tree`, `lease_holder`, `session`, `change`,
//! `object`, `client`.
//!
//! Deliberately absent: administration, and advice, except for the few refusals in `error`.

pub(crate) mod change;
pub(crate) mod client;
pub mod cluster;
pub(crate) mod commit;
pub(crate) mod connection;
pub(crate) mod error;
pub(crate) mod holder_state;
pub(crate) mod lease_holder;
pub(crate) mod level_4;
pub(crate) mod object;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod source;
pub(crate) mod transfer;
pub(crate) mod tree;
