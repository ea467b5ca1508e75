//! Mirrors: the roles of source and target, rounds, and the record of the source's setup.
//!
//! A target's checkpoints are snapshots, and are in `snapshot`.

pub mod copy;
pub mod directory;
pub mod key;
pub mod object;
pub mod revoked_access;
pub mod role;
pub mod round;
pub mod setup;
pub mod setup_listing;
pub mod setup_query;
pub mod status;
pub mod writer;
