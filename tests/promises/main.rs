//! Tests what users can rely on, with real processes, disks and sockets.
//!
//! `docs/PROMISES.md` lists the promises to users. Doc comments name them by number, such as A15.

mod bandwidth;
mod chaos;
mod copies;
mod dashboard;
mod dependencies;
mod disks;
mod documents;
mod downloads;
mod failures;
mod files;
mod habits;
mod health;
mod heartbeats;
mod holes;
mod limits;
mod machines;
mod members;
mod metadata;
mod metrics;
mod mirror;
mod mount;
mod names;
mod operation;
mod permissions;
mod placement;
mod quotas;
mod recovery;
mod repair;
mod retiring;
mod rights;
mod s3;
mod security;
mod slow;
mod status;
mod stopping;
mod sync;
mod trees;
mod upgrade;
mod uploads;
mod verify;
