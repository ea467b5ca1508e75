//! Reports the machine's nodes, its failed disks and its shutdown to the metadata leader.
//!
//! A disk is tested only while its node is down, silent or refusing chunks, so healthy disks are
//! not disturbed.

use crate::device;
use crate::directory::{MachineDirectory, RECOVERY_KEY};
use crate::file::{MachineFile, MachineNode};
use crate::probe::DiskCondition;
use dfs_client::{Client, advice};
use dfs_core::limit::{DESCRIBED_NODES_MAX, DISK_TEXT_BYTES_MAX, HOST_REPORT_INTERVAL_MS};
use dfs_core::model::{DiskDescription, DiskFault, HostDescription, HostedNode};
use dfs_core::types::id::{NodeName, Role};
use dfs_core::wire::metadata::{ReportHost, ReportLocatedHost};
use dfs_nodes::settings::{GatewaySettings, MetricsListen, NodeSettings};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// A disk that does not respond within this time counts as hung.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two tests of a disk.
const TEST_PAUSE: Duration = Duration::from_secs(20);
/// The pause after a hung test. It is long, because each one leaves a stuck process behind.
const HANG_PAUSE: Duration = Duration::from_secs(3600);
/// How long a shutdown waits for the leader.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest test of a disk.
struct DiskTest {
    fault: Option<DiskFault>,
    /// When the disk should be tested again.
    next_due: Instant,
}

/// Reports this host's state to the leader, and tests the disks of its unhealthy nodes.
pub struct Reporter {
    directory: MachineDirectory,
    file: MachineFile,
    /// The fixed part of each node's description. Each report adds the devices and faults.
    nodes: Vec<HostedNode>,
    /// The latest disk test of each node that is down, silent or refusing chunks.
    tests: BTreeMap<NodeName, DiskTest>,
}

impl Reporter {
    /// Creates a reporter, and prepares the fixed part of each node's description.
    pub fn new(directory: &MachineDirectory, file: MachineFile) -> Reporter {
        let describe = |node: &MachineNode| {
            // Describe a disk only if its path is absolute and valid in a report. A metadata node's
            // path is usually relative to the machine's directory.
            let is_member = node.name.role == Role::Metadata && node.home.is_none();
            let data = if is_member { directory.data_of(node) } else { node.data.clone() };
            let path = data.as_deref().filter(|data| data.is_absolute());
            let path =
                path.and_then(|path| path.to_str()).filter(|path| DiskDescription::is_text(path));
            HostedNode {
                name: node.name,
                address: file.address_of(node),
                metrics: metrics_address(directory, &file, node),
                disk: path.map(|path| DiskDescription {
                    directory: path.to_owned(),
                    device: String::new(),
                    fault: None,
                }),
            }
        };

        let nodes = file.nodes.iter().take(DESCRIBED_NODES_MAX).map(describe).collect();
        Reporter { directory: directory.clone(), file, nodes, tests: BTreeMap::new() }
    }

    /// Reports this host's state to the leader regularly, and whenever `down_nodes` changes.
    ///
    /// Between reports, tests the disks of unhealthy nodes. Never returns.
    pub async fn run(
        &mut self,
        client: &Client,
        mut down_nodes: watch::Receiver<BTreeSet<NodeName>>,
    ) {
        loop {
            let mut troubled_nodes = down_nodes.borrow_and_update().clone();
            let is_serving = |node: &&MachineNode| !troubled_nodes.contains(&node.name);
            let gateways = self
                .file
                .nodes_of(Role::Gateway)
                .filter(is_serving)
                .map(|node| node.name.id)
                .collect();

            // A failure is not logged here: other parts of the service log why the cluster cannot
            // be reached.
            let report = self.with_location(ReportHost { description: self.describe(), gateways });
            let reply = client.joining().report_host(&report).await;
            match reply {
                // The leader replies with the storage nodes that are silent or refuse chunks.
                Ok(nodes) => troubled_nodes.extend(nodes.into_iter().map(NodeName::storage)),
                // Without a reply, assume that the same nodes are still in trouble.
                Err(_) => troubled_nodes.extend(self.tests.keys()),
            }

            // Report a changed test result without waiting.
            let has_changed = self.test_disks(&troubled_nodes).await;
            if !has_changed {
                let _ =
                    timeout(Duration::from_millis(HOST_REPORT_INTERVAL_MS), down_nodes.changed())
                        .await;
            }
        }
    }

    /// Reports that the machine is shutting down, so that repair waits for it to return.
    pub async fn announce_shutdown(&self, client: &Client) {
        let description = HostDescription { is_stopping: true, ..self.describe() };
        let report = self.with_location(ReportHost { description, gateways: Vec::new() });

        if !matches!(
            timeout(ANNOUNCE_TIMEOUT, client.joining().report_host(&report)).await,
            Ok(Ok(_))
        ) {
            tracing::info!("could not reach a leader to announce the shutdown");
        }
    }

    fn with_location(&self, report: ReportHost) -> ReportLocatedHost {
        ReportLocatedHost { report, zone: self.file.zone.clone(), rack: self.file.rack.clone() }
    }

    /// Describes the host, with the current devices and faults of its disks.
    fn describe(&self) -> HostDescription {
        let mut nodes = self.nodes.clone();
        for (name, disk) in
            nodes.iter_mut().filter_map(|node| Some((node.name, node.disk.as_mut()?)))
        {
            disk.device = report_text(&device::recorded(&self.directory, name));
            disk.fault = self.tests.get(&name).and_then(|test| test.fault.clone());
        }
        let has_recovery_key = self.directory.system.has(&self.directory.path(RECOVERY_KEY));
        HostDescription { nodes, is_stopping: false, has_recovery_key }
    }

    /// Runs the disk tests that are due for `troubled_nodes`, and drops the results of other nodes.
    ///
    /// Returns true if the host's description has changed.
    async fn test_disks(&mut self, troubled_nodes: &BTreeSet<NodeName>) -> bool {
        let old_description = self.describe();
        self.tests.retain(|node, _| troubled_nodes.contains(node));

        let is_due = |node: &&MachineNode| {
            troubled_nodes.contains(&node.name)
                && self.tests.get(&node.name).is_none_or(|test| test.next_due <= Instant::now())
        };
        // Skip nodes with a `home` directory, which belong to a local test cluster.
        let due_nodes: Vec<_> = self
            .file
            .nodes
            .iter()
            .filter(|node| node.data.is_some() && node.home.is_none())
            .filter(is_due)
            .collect();
        let test = |node: &&MachineNode| {
            let data = self.directory.data_of(node).unwrap_or_default();
            self.directory.system.probe(data, self.file.label_of(node), DISK_TIMEOUT)
        };

        for (node, condition) in due_nodes.iter().zip(join_all(due_nodes.iter().map(test)).await) {
            // `Silent` means that the test hung. Retry that rarely, because each hung test leaves a
            // stuck process behind.
            let pause =
                if matches!(condition, DiskCondition::Silent) { HANG_PAUSE } else { TEST_PAUSE };
            let fault = fault_of(condition);
            let previous_test = self.tests.insert(
                node.name,
                DiskTest { fault: fault.clone(), next_due: Instant::now() + pause },
            );

            let was_healthy = previous_test.is_none_or(|test| test.fault.is_none());
            if was_healthy && let Some(fault) = fault {
                tracing::error!(
                    "the disk of {} has failed: {fault}; {}",
                    node.name,
                    advice!("see {}", "disks replace --help")
                );
            }
        }

        self.describe() != old_description
    }
}

/// Converts the result of a disk test into the fault to report to the leader, if any.
///
/// A full disk, a permission error or a failure of the test itself does not count as a fault.
fn fault_of(condition: DiskCondition) -> Option<DiskFault> {
    match condition {
        DiskCondition::Fails(cause) => Some(DiskFault::Fails(report_text(&cause))),
        DiskCondition::Silent => Some(DiskFault::Hangs),
        DiskCondition::Unlabelled => Some(DiskFault::Missing),
        DiskCondition::OfOtherNode(other) => {
            Some(DiskFault::Fails(report_text(&format!("the disk of {other} is mounted there"))))
        }
        DiskCondition::Works { .. }
        | DiskCondition::OfEarlierRelease
        | DiskCondition::Refuses(_)
        | DiskCondition::Unknown(_) => None,
    }
}

/// Reduces `text` to printable ASCII, and to the length that a report allows.
fn report_text(text: &str) -> String {
    text.chars().filter(|letter| matches!(letter, ' '..='~')).take(DISK_TEXT_BYTES_MAX).collect()
}

/// Returns the address at which other machines can read a node's metrics.
///
/// Returns `None` if metrics are off, or listen only on loopback while the machine has another
/// address.
fn metrics_address(
    directory: &MachineDirectory,
    file: &MachineFile,
    node: &MachineNode,
) -> Option<SocketAddr> {
    let listen = match node.name.role {
        Role::Gateway => {
            directory.settings(file, node, GatewaySettings::load).ok()?.metrics_listen?
        }
        role => {
            match directory
                .settings(file, node, |sources| NodeSettings::load(role, sources))
                .ok()?
                .metrics_listen
            {
                MetricsListen::At(address) => address,
                MetricsListen::Loopback => (Ipv4Addr::LOCALHOST, node.port).into(),
                MetricsListen::Off => return None,
            }
        }
    };

    // A wildcard listener is reached through the machine's own address.
    let address =
        if listen.ip().is_unspecified() { (file.address, listen.port()).into() } else { listen };
    let is_reachable = !address.ip().is_loopback() || file.address.is_loopback();
    is_reachable.then_some(address)
}
