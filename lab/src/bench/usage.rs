//! What operations cost the client and the nodes of a cluster: CPU time, sent bytes, fsyncs, Raft log entries.

use dfs_client::{Client, ClusterNodes, NodeReport};
use dfs_core::id::{NodeId, NodeName, Role};
use dfs_core::wire::metadata::{NodeWork, ProcessUsage};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// The counters of all processes at one time. `None` for those that did not respond.
pub struct Usage {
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

/// One value each for the client, the metadata nodes and the storage nodes. A value is absent if one of the processes
/// did not report or was restarted.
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
        ByRole { client: client.map(&function), metadata: metadata.map(&function), storage: storage.map(&function) }
    }
}

impl ByRole<u64> {
    /// Returns the sum of all roles.
    pub fn total(self) -> Option<u64> {
        Some(self.client? + self.metadata? + self.storage?)
    }

    fn plus(self, other: ByRole<u64>) -> ByRole<u64> {
        let sum = |one: Option<u64>, other: Option<u64>| Some(one? + other?);
        ByRole {
            client: sum(self.client, other.client),
            metadata: sum(self.metadata, other.metadata),
            storage: sum(self.storage, other.storage),
        }
    }
}

/// What some operations have cost.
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
            context_switches: self.context_switches.zip(other.context_switches).map(|(one, other)| one + other),
            log_entries: self.log_entries.zip(other.log_entries).map(|(one, other)| one + other),
        }
    }
}

impl Usage {
    /// Requests the counters of all nodes, and adds those of this client process.
    pub async fn now(client: &Client, nodes: &ClusterNodes) -> Usage {
        let work = NodeWork { sent_bytes: client.sent_bytes(), ..NodeWork::default() };
        Usage::of(&client.admin().node_reports(nodes).await, dfs_nodes::process_usage(), work)
    }

    pub fn of(reports: &[NodeReport], own: Option<ProcessUsage>, own_work: NodeWork) -> Usage {
        let node = |report: &NodeReport| {
            let node = report.description.as_ref().ok();
            let counters =
                node.map(|node| Counters { uptime_ms: node.uptime_ms, process: node.process, work: node.work });
            (report.name, counters)
        };
        let client = NodeName { role: Role::Client, id: NodeId(0) };
        let own = Counters { uptime_ms: 0, process: own, work: own_work };
        Usage {
            processes: reports.iter().map(node).chain([(client, Some(own))]).collect(),
            context_switches: context_switches(),
        }
    }

    /// Returns what all processes have used since `before`.
    pub fn since(&self, before: &Usage) -> Costs {
        let spent = |value: fn(&Counters) -> Option<u64>| {
            let since = |name: &NodeName, now: &Counters| {
                let earlier =
                    before.processes.get(name)?.as_ref().filter(|earlier| earlier.uptime_ms <= now.uptime_ms)?;
                value(now)?.checked_sub(value(earlier)?)
            };
            self.by_role(since, |sum, next| sum + next)
        };
        let log_index = |usage: &Usage| usage.processes.values().flatten().filter_map(|node| node.work.log_index).max();
        Costs {
            cpu_ms: spent(|counters| Some(counters.process?.cpu_ms)),
            sent_bytes: spent(|counters| Some(counters.work.sent_bytes)),
            syncs: spent(|counters| Some(counters.work.syncs)),
            context_switches: self
                .context_switches
                .zip(before.context_switches)
                .and_then(|(now, before)| now.checked_sub(before)),
            log_entries: log_index(self).zip(log_index(before)).and_then(|(now, before)| now.checked_sub(before)),
        }
    }

    /// Returns, for each role, the highest memory usage of any single process, in bytes.
    pub fn memory_peaks(&self) -> ByRole<u64> {
        self.by_role(|_, now| Some(now.process?.resident_peak_bytes), u64::max)
    }

    fn by_role(
        &self,
        value: impl Fn(&NodeName, &Counters) -> Option<u64>,
        join: impl Fn(u64, u64) -> u64,
    ) -> ByRole<u64> {
        let of = |role| {
            let mut processes = self.processes.iter().filter(|(name, _)| name.role == role);
            processes.try_fold(0, |joined, (name, now)| Some(join(joined, value(name, now.as_ref()?)?)))
        };
        ByRole { client: of(Role::Client), metadata: of(Role::Metadata), storage: of(Role::Storage) }
    }
}

fn context_switches() -> Option<u64> {
    std::fs::read_to_string("/proc/stat").ok()?.lines().find_map(|line| line.strip_prefix("ctxt "))?.parse().ok()
}
