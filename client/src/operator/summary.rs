//! Human-readable summaries of checks and long-running jobs.

mod class;
mod deletion;
mod metadata_check;
mod node_report;
mod removal;
mod replication;
mod restoration;
mod verification;
