//! The commands that set up and run a machine of a cluster.

pub mod disks;
pub mod doctor;
pub mod init;
pub mod invite;
pub mod join;
pub mod leave;
mod retirement;
pub mod serve;
