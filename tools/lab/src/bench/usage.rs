//! The resources that the client and the nodes use: CPU time, sent bytes, fsyncs and Raft log
//! entries.

use dfs_client::{Client, ClusterNodes, NodeReport};
use dfs_core::types::id::{NodeId, NodeName, Role};
use dfs_core::wire::metadata::{NodeWork, ProcessUsage};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// A sample of the resource counters of all processes.
pub struct Usage {
    /// The counters of each process, or `None` if it did not respond.
    processes: BTreeMap<NodeName, Option<Counters>>,
    /// Context switches on this machine since it started.
    context_switches: Option<u64>,
}

#[derive(Clone, Copy)]
struct Counters {
    uptime_ms: u64,
    process: Option<ProcessUsage>,
    work: NodeWork,
}

/// One value each for the client, the metadata nodes and the storage nodes. A value is absent if
/// one of the processes did not report or was restarted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct ByRole<T> {
    /// The value for the client.
    pub client: Option<T>,
    /// The value for the metadata nodes; null if one of them did not report or was restarted.
    pub metadata: Option<T>,
    /// The value for the storage nodes; null if one of them did not report or was restarted.
    pub storage: Option<T>,
}

impl<T> ByRole<T> {
    pub fn map<U>(self, function: impl Fn(T) -> U) -> ByRole<U> {
        let ByRole { client, metadata, storage } = self;
        ByRole {
            client: client.map(&function),
            metadata: metadata.map(&function),
            storage: storage.map(&function),
        }
    }
}

impl ByRole<u64> {
    /// Returns the sum of all roles.
    pub fn total(self) -> Option<u64> {
        Some(self.client? + self.metadata? + self.storage?)
    }

    fn plus(self, other: ByRole<u64>) -> ByRole<u64> {
        ByRole {
            client: sum(self.client, other.client),
            metadata: sum(self.metadata, other.metadata),
            storage: sum(self.storage, other.storage),
        }
    }
}

/// The resources that were used between two samples of [`Usage`].
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Costs {
    /// CPU time in milliseconds.
    pub cpu_ms: ByRole<u64>,
    /// Bytes of UDP payload that the processes have sent.
    pub sent_bytes: ByRole<u64>,
    /// Number of fsyncs, and of durable commits to key-value stores.
    pub syncs: ByRole<u64>,
    /// Number of new entries in the Raft log.
    pub log_entries: Option<u64>,
    /// Context switches of all processes on the machine of the client.
    pub context_switches: Option<u64>,
}

impl Costs {
    pub fn plus(self, other: Costs) -> Costs {
        Costs {
            cpu_ms: self.cpu_ms.plus(other.cpu_ms),
            sent_bytes: self.sent_bytes.plus(other.sent_bytes),
            syncs: self.syncs.plus(other.syncs),
            context_switches: sum(self.context_switches, other.context_switches),
            log_entries: sum(self.log_entries, other.log_entries),
        }
    }
}

impl Usage {
    /// Samples the counters of all nodes and of this client process.
    pub async fn now(client: &Client, nodes: &ClusterNodes) -> Usage {
        let work = NodeWork { sent_bytes: client.sent_bytes(), ..NodeWork::default() };
        Usage::of(&client.admin().node_reports(nodes).await, dfs_nodes::process_usage(), work)
    }

    /// Combines the nodes' reports with this process's counters, `own` and `own_work`.
    pub fn of(reports: &[NodeReport], own: Option<ProcessUsage>, own_work: NodeWork) -> Usage {
        let node = |report: &NodeReport| {
            let node = report.description.as_ref().ok();
            let counters = node.map(|node| Counters {
                uptime_ms: node.uptime_ms,
                process: node.process,
                work: node.work,
            });
            (report.name, counters)
        };

        // Record this process as a pseudo-node. Its uptime is constant, so it never seems
        // restarted.
        let client = NodeName { role: Role::Client, id: NodeId(0) };
        let own = Counters { uptime_ms: 0, process: own, work: own_work };
        Usage {
            processes: reports.iter().map(node).chain([(client, Some(own))]).collect(),
            context_switches: context_switches(),
        }
    }

    /// Returns the resources that all processes have used since the sample `before`.
    pub fn since(&self, before: &Usage) -> Costs {
        // Sums the growth of one counter over each role's processes. A restart resets a process's
        // counters, so their growth is unknown.
        let increase_by_role = |counter: fn(&Counters) -> Option<u64>| {
            let process_increase = |name: &NodeName, now: &Counters| {
                let earlier = before.processes.get(name)?.as_ref()?;
                let has_restarted = now.uptime_ms < earlier.uptime_ms;
                if has_restarted { None } else { increase(counter(earlier), counter(now)) }
            };
            self.by_role(process_increase, |total, next| total + next)
        };

        // The highest Raft log index of any node.
        let log_index = |usage: &Usage| {
            usage.processes.values().flatten().filter_map(|node| node.work.log_index).max()
        };

        Costs {
            cpu_ms: increase_by_role(|counters| Some(counters.process?.cpu_ms)),
            sent_bytes: increase_by_role(|counters| Some(counters.work.sent_bytes)),
            syncs: increase_by_role(|counters| Some(counters.work.syncs)),
            context_switches: increase(before.context_switches, self.context_switches),
            log_entries: increase(log_index(before), log_index(self)),
        }
    }

    /// Returns, for each role, the highest memory usage of any single process, in bytes.
    pub fn memory_peaks(&self) -> ByRole<u64> {
        self.by_role(|_, now| Some(now.process?.resident_peak_bytes), u64::max)
    }

    /// Computes `value` for each process, and combines the values of each role with `join`.
    ///
    /// A role has no result if one of its processes has no value.
    fn by_role(
        &self,
        value: impl Fn(&NodeName, &Counters) -> Option<u64>,
        join: impl Fn(u64, u64) -> u64,
    ) -> ByRole<u64> {
        let for_role = |role| {
            let mut processes = self.processes.iter().filter(|(name, _)| name.role == role);
            processes.try_fold(0, |total, (name, counters)| {
                Some(join(total, value(name, counters.as_ref()?)?))
            })
        };
        ByRole {
            client: for_role(Role::Client),
            metadata: for_role(Role::Metadata),
            storage: for_role(Role::Storage),
        }
    }
}

/// Adds two values, if both are known.
pub fn sum(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    Some(one? + other?)
}

/// Returns how much a counter grew. Returns `None` if it shrank or a sample is missing.
pub fn increase(before: Option<u64>, after: Option<u64>) -> Option<u64> {
    after?.checked_sub(before?)
}

/// Returns the number of context switches on this machine since it booted.
fn context_switches() -> Option<u64> {
    std::fs::read_to_string("/proc/stat")
        .ok()?
        .lines()
        .find_map(|line| line.strip_prefix("ctxt "))?
        .parse()
        .ok()
}
