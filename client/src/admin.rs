//! Administration and long jobs: nodes, users and keys; mirrors, restores and verification.
//!
//! This layer builds on `files`, and adds methods such as [`Client::admin`](crate::Client::admin) to its types. It
//! returns values and typed errors.
//!
//! Deliberately absent: JSON reports, and advice that names a command.

pub(crate) mod access;
pub(crate) mod access_key;
pub(crate) mod cluster;
pub(crate) mod invitation;
pub(crate) mod joining;
pub(crate) mod mirror;
pub(crate) mod references;
pub(crate) mod restoring;
pub(crate) mod rollback;
pub mod secret_file;
pub(crate) mod verification;
