//! The results of checks and long jobs, in sentences.

mod metadata_check;
mod node_report;
mod removal;
mod replication;
mod restoration;
mod verification;
