//! The decisions of the file system as pure functions, without I/O.
//!
//! This crate has the ids, units, limits, names, checksums and messages of the system, the metadata
//! state machine, and the rules that place chunks, judge the health of nodes and repair lost
//! copies. Functions receive the time and random numbers as arguments, and return what the caller
//! has to do.
//!
//! Excluded: tokio, `async`, clocks, random numbers of the operating system, files and sockets. The
//! crate has no dependency that provides them.

// The checker of the metadata tables names this crate as the simulator does.
#[cfg(test)]
extern crate self as dfs_core;

pub mod backoff;
pub mod backup;
pub mod build;
pub mod capacity;
pub mod checksum;
pub mod delegation;
pub mod descent;
pub mod disk_errors;
pub mod disk_scan;
pub mod encoding;
pub mod erasure;
pub mod format;
pub mod health;
pub mod host;
pub mod id;
pub mod job;
pub mod leader;
pub mod lease;
pub mod limit;
pub mod liveness;
pub mod location;
pub mod maintenance;
pub mod mask;
pub mod merge;
pub mod meta;
pub mod mirror;
pub mod model;
pub mod name;
pub mod placement;
pub mod position;
pub mod prepared;
pub mod quorum;
pub mod range;
pub mod read_lease;
pub mod recent_writes;
pub mod refusal;
pub mod repair;
pub mod resume;
pub mod scan;
pub mod settings;
pub mod slowness;
pub mod survival;
pub mod task;
pub mod time;
pub mod token;
pub mod traffic;
pub mod unit;
pub mod wire;
