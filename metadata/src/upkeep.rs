//! Maintenance that no client requests: expiry, space reclamation and metadata recovery.

pub mod early_freeing;
pub mod format_level;
pub mod lost_claim;
pub mod reclaim;
pub mod recovery;
pub mod revocation;
pub mod scan;
pub mod withdrawal;
