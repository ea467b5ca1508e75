//! The program's output: text for people, JSON for programs, progress displays and logs.

pub mod json;
pub mod keyboard;
pub mod leaderless;
pub mod node_report;
pub mod omission;
pub mod output;
pub mod progress;
pub mod table;
pub mod terminal;
pub mod transfer;
