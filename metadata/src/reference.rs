//! Operator commands for blob references: listing, changing replication, and abandoning.

pub mod abandon;
pub mod blobs;
pub mod copies;
pub mod listing;
pub mod query;
