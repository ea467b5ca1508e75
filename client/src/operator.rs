//! Shared code of the operator tools: changes, reports, diagnoses, advice, names and local files.
//!
//! This is the top layer of the crate. It turns the values and errors of `files` and `admin` into
//! sentences and JSON, and is the only layer that names the commands of `dfs-cli`.
//!
//! Deliberately absent: printing, and exit codes.

pub mod audience;
pub mod diagnosis;
pub mod failure;
pub mod home;
pub mod input;
pub mod left_behind;
pub mod local_file;
pub mod mount_point;
pub mod naming;
pub mod operation;
pub mod rate_limit;
pub mod report;
pub mod s3;
mod summary;
mod volume;
pub mod why;
