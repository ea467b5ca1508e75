//! Stamps a program with its version and git commit.
//!
//! This is a macro, so that a new commit recompiles only the `main` that calls it. A build script
//! would recompile the whole package.

mod commit;

use proc_macro::TokenStream;
use std::path::Path;

/// Expands to the version and the git commit, such as `"0.4.0+8d6aba2c31"`.
///
/// Outside a git work tree, it expands to the version alone.
#[proc_macro]
pub fn version(_input: TokenStream) -> TokenStream {
    let package = std::env::var("CARGO_MANIFEST_DIR").expect("Cargo sets the directory");
    let mut version = std::env::var("CARGO_PKG_VERSION").expect("Cargo sets the version");

    // Only the root of the workspace has a lock file.
    let root = Path::new(&package).ancestors().find(|path| path.join("Cargo.lock").exists());
    let head = root.map_or_default(commit::commit);
    if let Some(commit) = head.commit {
        version = format!("{version}+{commit}");
    }

    // Include the git files as unused constants, so that Cargo recompiles the caller after a
    // commit. They do not end up in the binary.
    let includes: String = head
        .read
        .iter()
        .map(|file| format!("const _: &[u8] = include_bytes!({file:?});"))
        .collect();

    format!("{{ {includes} {version:?} }}").parse().expect("the expansion is valid Rust")
}
