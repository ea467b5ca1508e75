//! The results of checks and long jobs, in sentences.

mod removal;
mod restoration;
mod verification;
