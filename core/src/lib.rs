//! The types, the protocol and the clients' decisions, as pure functions without I/O.
//!
//! Functions receive the time and random numbers as arguments, and return what the caller has to
//! do. Each module imports only from those above it in this table.
//!
//! | Module | Contents |
//! |---|---|
//! | [`limit`] | All fixed limits, time-outs and retry delays |
//! | [`format`](mod@format) | The encoding, and the format levels that make upgrades possible |
//! | [`types`] | Ids, file names, units, times, byte ranges and checksums |
//! | [`settings`] | The settings of the whole cluster |
//! | [`placement`] | Failure domains, write quorums, erasure coding, usable space, and the choice of nodes |
//! | [`model`] | Files, users, buckets and the changes to them; refusals; access tokens |
//! | [`policy`] | The translation of S3 policies into grants and scopes |
//! | [`wire`] | The requests and replies between clients and nodes |
//! | [`health`] | Which nodes are alive or slow, and what is wrong with the cluster |
//! | [`operator`] | What a revocation ends, which backup a recovery takes, how long a conversion lasts |
//! | [`lease`] | What a mount may cache, and which changes it may defer |
//! | [`journal`] | The records of synced writes, and which ones a replay applies |
//! | [`transfer`] | Which bytes a resumed upload, a merge or a mirror sends |
//!
//! Excluded: tokio, `async`, clocks, random numbers of the operating system, files and sockets. The
//! crate has no dependency that provides them.

pub mod format;
pub mod health;
pub mod journal;
pub mod lease;
pub mod limit;
pub mod model;
pub mod operator;
pub mod placement;
pub mod policy;
pub mod settings;
pub mod transfer;
pub mod types;
pub mod wire;
