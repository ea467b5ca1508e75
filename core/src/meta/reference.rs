//! What operators do with the references of bytes: list them, change their copies, and give them up.

pub mod blobs;
pub mod copies;
pub mod give_up;
pub mod listing;
