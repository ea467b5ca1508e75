//! The replicated part of [delegations](dfs_core::lease::delegation): grants, exclusion and revocation.
//!
//! A delegated directory includes its names, its attributes, and the files that have their only
//! name in it. Recalls and their deadlines are absent, because only the leader knows them.

pub mod check;
pub mod exclusion;
pub mod grant;
mod index;
pub mod lifetime;
pub mod query;
mod revocation;
mod write_set;
