//! The simulator runs a whole cluster in one thread, driven by a seed.
//!
//! Time is virtual: it jumps ahead whenever all tasks wait.
//!
//! The simulator implements the interfaces that production nodes run on (`World`, `Disk`,
//! `KeyValueStores`) and injects faults into them. The same seed gives the same trace, down to the
//! bytes of every packet.
//!
//! This library contains no production behaviour. It does not seed the operating system's
//! randomness either: only the executable does that.

#![cfg(simulator)]

mod check;
mod cluster;
pub mod command;
pub mod scenario;
mod workload;
pub mod world;

pub use scenario::machines::panics::SERVICE_TASKS;
pub use scenario::mirrors::panics::MIRROR_TASKS;
