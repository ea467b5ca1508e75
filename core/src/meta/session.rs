//! Sessions, and their claims on files: locks, and holds of files without a name.

pub mod claim;
pub mod expired;
pub mod lifetime;
