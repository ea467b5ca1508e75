//! The values that describe a commit: its bytes, its tries, and what it does to an existing file.
//!
//! Deliberately absent: requests. [`FileWriter`](crate::FileWriter) sends the commits.

mod replace;
mod staged;
mod tries;

pub use replace::{Preserve, Replace};
pub use staged::{ContentCache, StagedUpload};
pub use tries::CommitTries;
