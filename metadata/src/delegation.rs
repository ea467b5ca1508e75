//! The replicated part of [delegations](dfs_core::lease::delegation): grants, exclusion and revocation.
//!
//! A delegated directory includes its names, its attributes, and the files that have their only
//! name in it. Recalls and their deadlines are absent, because only the leader knows them.
//!
//! A [journal](dfs_core::journal) is a delegation of one file. It is replayed instead of revoked.

pub mod check;
pub mod exclusion;
pub mod grant;
mod index;
pub mod journal;
pub mod lifetime;
pub mod query;
pub mod replay;
mod revocation;
mod write_set;
