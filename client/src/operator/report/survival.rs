//! The reports about the failures that the data and the service survive.

use dfs_core::health::{ServiceMargin, Stoppage};
use dfs_core::placement::location::DomainKind;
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

/// The failures after which the cluster still has a leader, and accepts writes.
///
/// Nodes that are offline are already subtracted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ServiceReport {
    /// Number of hosts that can fail at once.
    pub hosts: u32,
    /// Number of racks that can fail at once.
    pub racks: u32,
    /// Number of zones that can fail at once.
    pub zones: u32,
    /// The hosts without any one of which the metadata nodes have no majority.
    pub stops_without: Vec<String>,
    /// The other hosts without any one of which writes are refused.
    pub writes_stop_without: Vec<String>,
    /// Another host that runs the only S3 gateways.
    pub s3_stops_without: Vec<String>,
}

impl From<&ServiceMargin> for ServiceReport {
    fn from(margin: &ServiceMargin) -> ServiceReport {
        let hosts =
            |stoppage| margin.needed_hosts.get(&stoppage).into_iter().flatten().cloned().collect();

        ServiceReport {
            hosts: margin.spare(DomainKind::Host),
            racks: margin.spare(DomainKind::Rack),
            zones: margin.spare(DomainKind::Zone),
            stops_without: hosts(Stoppage::Everything),
            writes_stop_without: hosts(Stoppage::Writes),
            s3_stops_without: hosts(Stoppage::S3),
        }
    }
}
