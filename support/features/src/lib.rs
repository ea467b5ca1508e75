//! Makes all Cargo commands share one build. This crate has no code.
//!
//! Cargo selects a library's features from the packages that a command builds. So
//! `cargo test -p dfs-core` would compile serde with fewer features than `cargo test --workspace`,
//! and then compile everything above it again. This crate depends on each library that turns on a
//! feature of a shared one.
//!
//! The programs depend on this crate. For the other crates it is a dev-dependency, so their code
//! does not wait for it and their users do not get it. The test `all_commands_share_one_build`
//! fails if a library or a crate is missing.
