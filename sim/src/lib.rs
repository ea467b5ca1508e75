//! The simulator runs a whole cluster in one thread, driven by a seed. Time is virtual: it jumps ahead whenever all
//! tasks wait.
//!
//! The simulator implements the interfaces that production nodes run on (`World`, `Disk`, `KeyValueStores`) and injects
//! faults into them. The same seed gives the same trace, down to the bytes of every packet.
//!
//! This library contains no production behaviour. It does not seed the operating system's randomness either: only the
//! executable does that.

#![cfg(simulator)]

mod build;
mod checked_user;
mod clock;
mod cluster;
pub mod command;
mod content;
pub mod disk;
mod erasure;
mod fault;
mod final_checks;
mod held_upload;
mod history;
mod inspect;
mod invariant;
mod keepers;
pub mod key_value;
mod life;
mod linearizability;
mod machines;
mod matrix;
mod mirrors;
mod mount;
mod network;
mod objects;
pub mod offload;
mod operator;
mod oracle;
mod planned_commit;
mod process;
pub mod random;
mod report;
mod runner;
pub mod scenario;
mod sleeper;
mod snapshots;
mod stage;
pub mod story;
mod swarm;
pub mod sweep;
mod task_panic;
mod tenants;
mod test_cluster;
mod trace;
mod upgrade;
mod verdict;
mod work_gate;
mod world;

pub use machines::panics::SERVICE_TASKS;
pub use mirrors::panics::MIRROR_TASKS;
