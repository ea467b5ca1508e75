//! The process that runs all storage nodes of one host, each on a [`SyntheticStore`].

use super::{DiskCheck, read_settings};
use crate::failed;
use crate::synthetic::{SyntheticCluster, SyntheticStore};
use dfs_client::failure::Failure;
use dfs_core::format::build::Build;
use dfs_core::format::encoding;
use dfs_core::types::id::{ClusterId, NodeId, NodeName};
use dfs_machine::node::{end_with, environment};
use dfs_nodes::settings::{LogFilter, LogFormat};
use dfs_nodes::{Node, logging};
use futures_util::future::select_all;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

const PLAN_FILE: &str = "host-plan";
/// The UDP payload of Ethernet. Probing for more costs much CPU time on each new connection.
const UDP_PAYLOAD_BYTES: u16 = 1472;
/// The pause between two checks whether a node has registered.
const READY_POLL: Duration = Duration::from_millis(100);

/// The benchmark's instructions for its storage hosts.
#[derive(Serialize, Deserialize)]
pub(super) struct HostPlan {
    pub size: SyntheticCluster,
    pub cluster: ClusterId,
    pub disk_check: DiskCheck,
    /// The benchmark's process id.
    pub parent: i32,
}

impl HostPlan {
    pub fn write(&self, directory: &Path) -> Result<(), Failure> {
        let path = directory.join(PLAN_FILE);
        fs::write(&path, encoding::encode(self))
            .map_err(|cause| Failure::local_file("write", &path, &cause))
    }

    fn read(directory: &Path) -> Result<HostPlan, Failure> {
        let path = directory.join(PLAN_FILE);
        let bytes = fs::read(&path).map_err(|cause| Failure::local_file("read", &path, &cause))?;
        encoding::decode(&bytes).map_err(failed)
    }

    /// Starts one storage node, and waits until it has registered.
    async fn start_node(
        &self,
        directory: &Path,
        id: NodeId,
        build: Build,
    ) -> Result<Node, Failure> {
        let mut settings = read_settings(directory, NodeName::storage(id))?;
        settings.max_udp_payload = UDP_PAYLOAD_BYTES;
        settings.large_packets = false;
        settings.threads = Some(1);
        let mut environment = environment::open(&settings, build)?;

        let store = SyntheticStore::new(self.size, id);
        environment.disk = store.disk(environment.disk);
        environment.stores = store.index().map_err(failed)?;
        let cluster = (self.disk_check == DiskCheck::Run).then_some(self.cluster);
        store.create(&*environment.disk, cluster).map_err(failed)?;

        let node = dfs_nodes::start(settings, environment).await.map_err(failed)?;
        while !node.is_ready() {
            tokio::select! {
                reason = node.ended() => return Err(failed(reason)),
                () = sleep(READY_POLL) => {}
            }
        }
        Ok(node)
    }
}

/// Runs the storage nodes of `host` in the cluster at `directory`, until the benchmark exits.
///
/// # Errors
/// A node failed, or this process is not a child of the benchmark.
pub async fn run(directory: &Path, host: u64, build: Build) -> Result<(), Failure> {
    let plan = HostPlan::read(directory)?;
    end_with(plan.parent)?;
    logging::start(format!("h{host}"), &LogFilter::default(), LogFormat::Text)?;

    // Start one node at a time, so that their handshakes do not time out on a busy machine.
    let mut nodes = Vec::new();
    for id in plan.size.nodes().filter(|id| plan.size.host(*id) == host) {
        nodes.push(plan.start_node(directory, id, build).await?);
    }

    let (reason, _, _) = select_all(nodes.iter().map(|node| Box::pin(node.ended()))).await;
    Err(failed(reason))
}
