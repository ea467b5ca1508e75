//! Identifies the build of the simulator. Only the same build reproduces a failed run reliably.

use std::sync::OnceLock;

/// The version that `main` was stamped with.
pub static STAMP: OnceLock<&str> = OnceLock::new();

/// Returns the version and the git commit, such as `0.1.0+8d6aba2c31`. Without a stamp or a git work tree, only the version.
pub fn version() -> &'static str {
    STAMP.get().copied().unwrap_or(env!("CARGO_PKG_VERSION"))
}
