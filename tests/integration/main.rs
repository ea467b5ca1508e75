//! Tests the normal use of every feature, with real processes, disks and sockets.
//!
//! `cargo test` runs these tests. The target `extended` covers more faults, edge cases
//! and limits.
//!
//! `docs/reference/guarantees.md` lists the guarantees. Doc comments cite them by number, such as
//! A15.

mod bandwidth;
mod classes;
mod copies;
mod dashboard;
mod documents;
mod downloads;
mod encryption;
mod failures;
mod files;
mod holes;
mod machines;
mod metadata;
mod metrics;
mod mirror;
mod mount;
mod names;
mod operation;
mod placement;
mod quotas;
mod recovery;
mod repair;
mod retiring;
mod rights;
mod s3;
mod security;
mod status;
mod sync;
mod trees;
mod upgrade;
mod uploads;
mod verify;
