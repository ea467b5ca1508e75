//! Operator commands for blob references: listing, changing replication, and abandoning.

pub mod blobs;
pub mod copies;
pub mod give_up;
pub mod listing;
