//! Commands that prepare and run a node on this machine.

pub mod certs;
pub mod run;
