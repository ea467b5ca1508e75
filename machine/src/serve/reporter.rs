//! Tells the metadata leader which nodes the machine runs, which of its disks have failed, and that it shuts down.
//!
//! A disk is tested only while its node is in trouble, so the others are not disturbed.

use crate::device;
use crate::directory::MachineDirectory;
use crate::file::{MachineFile, MachineNode};
use crate::probe::DiskCondition;
use dfs_client::Client;
use dfs_core::id::{NodeName, Role};
use dfs_core::limit::{DESCRIBED_NODES_MAX, DISK_TEXT_BYTES_MAX, HOST_REPORT_INTERVAL_MS};
use dfs_core::model::{DiskDescription, DiskFault, HostDescription, HostedNode};
use dfs_core::wire::metadata::ReportHost;
use dfs_nodes::settings::{GatewaySettings, MetricsListen, NodeSettings};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// A disk that has not responded after this time hangs.
const DISK_WITHIN: Duration = Duration::from_secs(10);
/// The pause between two tests of a disk.
const TEST_PAUSE: Duration = Duration::from_secs(20);
/// The pause after a test that hangs. Each leaves a process behind until the disk responds.
const HANG_PAUSE: Duration = Duration::from_secs(3600);
/// How long a shutdown waits for the leader.
const ANNOUNCE_WITHIN: Duration = Duration::from_secs(2);

pub struct Reporter {
    directory: MachineDirectory,
    file: MachineFile,
    /// The nodes without their faults and devices.
    nodes: Vec<HostedNode>,
    /// The last test of each disk in trouble, and when the next is due.
    tests: BTreeMap<NodeName, (Option<DiskFault>, Instant)>,
}

impl Reporter {
    pub fn new(directory: &MachineDirectory, file: MachineFile) -> Reporter {
        let describe = |node: &MachineNode| {
            let path = node.data.as_deref().filter(|data| node.name.role == Role::Storage && data.is_absolute());
            let path = path.and_then(|path| path.to_str()).filter(|path| DiskDescription::is_text(path));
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

    /// Reports regularly, and when the set of nodes that are `down` changes. Never returns.
    pub async fn run(&mut self, client: &Client, mut down: watch::Receiver<BTreeSet<NodeName>>) {
        loop {
            let mut troubled = down.borrow_and_update().clone();
            let is_serving = |node: &&MachineNode| !troubled.contains(&node.name);
            let gateways = self.file.nodes_of(Role::Gateway).filter(is_serving).map(|node| node.name.id).collect();
            // A failure is not logged here: other parts of the service log why the cluster cannot be reached.
            let reply = client.joining().report_host(&ReportHost { description: self.describe(false), gateways }).await;
            match reply {
                Ok(nodes) => troubled.extend(nodes.into_iter().map(NodeName::storage)),
                Err(_) => troubled.extend(self.tests.keys()),
            }
            if !self.test_disks(&troubled).await {
                let _ = timeout(Duration::from_millis(HOST_REPORT_INTERVAL_MS), down.changed()).await;
            }
        }
    }

    /// Says that the machine shuts down, so that repair waits for it.
    pub async fn announce_shutdown(&self, client: &Client) {
        let report = ReportHost { description: self.describe(true), gateways: Vec::new() };
        if !matches!(timeout(ANNOUNCE_WITHIN, client.joining().report_host(&report)).await, Ok(Ok(_))) {
            tracing::info!("no leader was reached to announce the shutdown");
        }
    }

    fn describe(&self, is_stopping: bool) -> HostDescription {
        let mut nodes = self.nodes.clone();
        for (name, disk) in nodes.iter_mut().filter_map(|node| Some((node.name, node.disk.as_mut()?))) {
            disk.device = shortened(&device::recorded(&self.directory, name));
            disk.fault = self.tests.get(&name).and_then(|(fault, _)| fault.clone());
        }
        HostDescription { nodes, is_stopping }
    }

    /// Tests those disks of `troubled` nodes that are due, and forgets the tests of others. Returns true if a result has changed.
    async fn test_disks(&mut self, troubled: &BTreeSet<NodeName>) -> bool {
        let before = self.describe(false);
        self.tests.retain(|node, _| troubled.contains(node));
        let is_due = |node: &&MachineNode| {
            troubled.contains(&node.name) && self.tests.get(&node.name).is_none_or(|(_, due)| *due <= Instant::now())
        };
        let due: Vec<_> = self.file.nodes_of(Role::Storage).filter(|node| node.home.is_none()).filter(is_due).collect();
        let test = |node: &&MachineNode| {
            let data = self.directory.data_of(node).unwrap_or_default();
            self.directory.system.probe(data, self.file.label_of(node), DISK_WITHIN)
        };
        for (node, condition) in due.iter().zip(join_all(due.iter().map(test)).await) {
            let (fault, pause) = match condition {
                DiskCondition::Fails(cause) => (Some(DiskFault::Fails(shortened(&cause))), TEST_PAUSE),
                DiskCondition::Silent => (Some(DiskFault::Hangs), HANG_PAUSE),
                DiskCondition::Unlabelled => (Some(DiskFault::Missing), TEST_PAUSE),
                DiskCondition::OfOtherNode(other) => {
                    (Some(DiskFault::Fails(shortened(&format!("the disk of {other} is mounted there")))), TEST_PAUSE)
                }
                DiskCondition::Works { .. } | DiskCondition::Refuses(_) | DiskCondition::Unknown(_) => {
                    (None, TEST_PAUSE)
                }
            };
            let earlier = self.tests.insert(node.name, (fault.clone(), Instant::now() + pause));
            if let Some(fault) = fault.filter(|_| earlier.is_none_or(|(earlier, _)| earlier.is_none())) {
                tracing::error!("the disk of {} has failed: {fault}; see `dfs-cli disks replace --help`", node.name);
            }
        }
        self.describe(false) != before
    }
}

fn shortened(text: &str) -> String {
    text.chars().filter(|letter| matches!(letter, ' '..='~')).take(DISK_TEXT_BYTES_MAX).collect()
}

/// Returns the address of a node's metrics. Returns `None` if they are off, or only on loopback while the machine has another address.
fn metrics_address(directory: &MachineDirectory, file: &MachineFile, node: &MachineNode) -> Option<SocketAddr> {
    let listen = match node.name.role {
        Role::Gateway => directory.settings((file, node), GatewaySettings::load).ok()?.metrics_listen?,
        role => {
            match directory.settings((file, node), |sources| NodeSettings::load(role, sources)).ok()?.metrics_listen {
                MetricsListen::At(address) => address,
                MetricsListen::Loopback => (Ipv4Addr::LOCALHOST, node.port).into(),
                MetricsListen::Off => return None,
            }
        }
    };
    let address = if listen.ip().is_unspecified() { (file.address, listen.port()).into() } else { listen };
    Some(address).filter(|address| !address.ip().is_loopback() || file.address.is_loopback())
}
