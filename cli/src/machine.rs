//! A machine of a cluster: its directory, its disks and its ports. `init`, `join`, `disks` and `leave` change them, and `serve` runs
//! what they describe. See ADR 0049.

pub mod directory;
pub mod disk;
pub mod enrolment;
pub mod file;
pub mod label;
pub mod lock;
pub mod network;
pub mod original;
pub mod privileges;
pub mod probe;
pub mod recovery_key;
pub mod space;
