//! What S3 does with objects besides storing them: listing, deleting, tagging and locking.

pub mod change;
pub mod deletion;
pub mod listing;
