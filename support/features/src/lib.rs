//! Makes all Cargo commands share one build. This crate has no code of its own.
//!
//! Cargo selects a library's features from the packages that a command builds. So
//! `cargo test -p dfs-core` would compile serde with fewer features than `cargo test --workspace`,
//! and then compile everything above it again. This crate depends on each library that turns on a
//! feature of a shared one.
//!
//! The programs depend on this crate. For the other crates it is a dev-dependency, so their code
//! does not wait for it and their users do not get it. The test `all_commands_share_one_build`
//! fails if a library or a crate is missing.

// Cargo reports a dependency that no code names.
#[cfg(not(fuzzing))]
use {
    axum as _, clap as _, clap_complete as _, derive_more as _, fjall as _, fuser as _,
    futures_util as _, globset as _, hyper as _, hyper_util as _, jsonwebtoken as _, nix as _,
    openraft as _, postcard as _, ppv_lite86 as _, quick_cache as _, quinn as _, ractor as _,
    rand_chacha as _, rcgen as _, regex_syntax as _, rustix as _, s3s as _, schemars as _,
    serde_json as _, strum as _, tokio as _, tokio_rustls as _, tracing_subscriber as _,
};
