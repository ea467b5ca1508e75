//! Explains the state of a file, a chunk or a storage node, and says what to do.

mod chunk;
mod file;
mod node;
mod receipt;

pub use chunk::chunk;
pub use file::file;
pub use node::node;

/// Maximum length of each list in a report: replica changes, events, and other file versions.
const HISTORY_MAX: usize = 8;
