//! Identifies the build of the simulator. Only the same build reproduces a failed run reliably.

use std::sync::OnceLock;

/// The version stamp that `main` passes in at startup.
pub static STAMP: OnceLock<&str> = OnceLock::new();

/// Returns the version and the git commit, such as `0.4.0+8d6aba2c31`.
///
/// Returns only the version if the build has no stamp or was made outside a git work tree.
pub fn version() -> &'static str {
    STAMP.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}
