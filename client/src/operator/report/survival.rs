//! The report about the failures that data survives.

use dfs_core::placement::survival::{Survival, Tolerance};
use schemars::JsonSchema;
use serde::Serialize;

/// How many failures of one kind the data survives at least, according to where it is now.
///
/// Nodes that are offline or in maintenance are already subtracted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SurvivedFailures {
    /// Number of disks that can fail at once.
    pub disks: u32,
    /// Number of hosts that can fail at once.
    pub hosts: u32,
    /// Number of racks that can fail at once.
    pub racks: u32,
    /// Number of zones that can fail at once.
    pub zones: u32,
}

impl SurvivedFailures {
    /// Returns `None` if there is no data, or if it is not known what it survives.
    #[must_use]
    pub fn of(survival: Survival) -> Option<SurvivedFailures> {
        let Tolerance { disks, hosts, racks, zones } = survival.tolerance()?;
        Some(SurvivedFailures { disks, hosts, racks, zones })
    }
}

/// Says what `subject`, such as "coded data", survives. Returns `None` if there is no such data.
#[must_use]
pub fn survival_text(subject: &str, survival: Survival) -> Option<String> {
    match survival {
        Survival::Unknown => {
            Some(format!("what {subject} survives is unknown until its locations are checked"))
        }
        Survival::NoData => None,
        Survival::Tolerates(tolerance) => Some(format!("{subject} {tolerance}")),
    }
}
