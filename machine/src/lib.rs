//! A machine of a cluster: its directory, its disks, its ports, and the processes of its nodes.
//!
//! [`init`], [`join`], [`disks`], [`replace`] and [`leave`] change a machine, [`serve`] runs what
//! they describe, and [`doctor`] checks it. See docs/internals/machines.md.
//!
//! Deliberately absent: arguments, output and exit codes. Remarks for the user go to the [`Notes`]
//! of the caller.

pub mod address;
pub mod certificate;
pub mod client_file;
pub mod console;
mod device;
pub mod directory;
pub mod disk;
pub mod disks;
pub mod doctor;
pub mod drain;
mod encryption;
pub mod enrolment;
pub mod file;
pub mod format;
mod heartbeat;
pub mod init;
pub mod interrupt;
pub mod join;
pub mod label;
pub mod leave;
pub mod local;
pub mod lock;
pub mod mirror;
mod mount_point;
pub mod network;
pub mod node;
mod original;
pub mod privileges;
pub mod probe;
pub mod recovery;
pub mod recovery_key;
pub mod replace;
mod retirement;
pub mod route;
#[cfg(test)]
#[path = "../../client/tests/sample/replies.rs"]
mod sample;
pub mod serve;
pub mod space;
mod startable;
pub mod system;

use dfs_core::format::build::Build;
use std::fmt::Display;

/// Receives lines for the user while a command runs: its progress, and warnings.
#[derive(Clone, Copy, Debug)]
pub struct Notes(pub fn(&dyn Display));

impl Notes {
    /// Shows one line to the user.
    pub fn tell(self, text: impl Display) {
        self.0(&text);
    }
}

/// The version and the output channel of the program that calls this crate.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// The program's release, and the data format levels that it supports.
    pub build: Build,
    /// Shows progress messages and warnings to the user.
    pub notes: Notes,
}
