//! Creates local files for the tests that transfer directories.

use std::path::Path;

/// Creates a directory that not even root can open, because its path is too long for a system call.
pub fn create_unreadable(root: &Path) {
    // Create the path in two halves, which are each short enough, and then move one into the other.
    let half = vec!["x".repeat(255); 9].join("/");
    for top in ["upper", "lower"] {
        std::fs::create_dir_all(root.join(top).join(&half)).unwrap();
    }

    std::fs::rename(root.join("lower"), root.join("upper").join(half).join("lower")).unwrap();
}
