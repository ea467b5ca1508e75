//! Work that no client asks for: freeing space, and the recovery of the metadata.

pub mod lifecycle;
pub mod reclaim;
pub mod recovery;
