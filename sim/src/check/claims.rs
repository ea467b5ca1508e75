//! Takes the tools at their word.
//!
//! If a tool says that a loss is survivable, the simulator inflicts that loss. If `df` says that
//! bytes fit, it writes them. If a message advises a command, it runs that command.
//!
//! Each check needs a cluster without active faults and with idle users. It undoes its own faults
//! and settings before it returns.

mod advice;
mod assessment;
mod maintenance;
mod space;
mod survival;

pub use advice::{ADVICE_IS_SAFE, follow_advice};
pub use assessment::QUICK_CHECKS_MISS_NOTHING;
pub use maintenance::{
    WRITES_OUTLAST_MAINTENANCE, reboot_metadata_nodes, write_during_maintenance,
};
pub use space::{FREE_SPACE_IS_REAL, REPAIR_LEAVES_SPACE, write_what_fits, write_without_a_host};
pub use survival::{CLAIMED_LOSSES_ARE_SURVIVED, inflict_survivable_loss};
