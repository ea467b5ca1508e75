//! Tests of the client against a fake cluster on loopback, with and without faults.

mod committing;
mod edited;
mod fake;
mod finding;
mod first_page;
mod hedging;
mod leader;
mod leaves;
mod local_copy;
mod metadata;
mod ranges;
mod reading;
mod restoring;
mod resuming;
mod storage;
mod writing;
