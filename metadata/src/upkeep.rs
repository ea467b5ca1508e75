//! Maintenance that no client requests: expiry, space reclamation and metadata recovery.

pub mod early_freeing;
pub mod lifecycle;
pub mod reclaim;
pub mod recovery;
pub mod scan;
