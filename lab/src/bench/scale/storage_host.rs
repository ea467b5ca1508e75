//! The process that runs all storage nodes of one host, each on a [`SyntheticStore`].

use super::failed;
use super::testbed::read_settings;
use dfs_client::failure::Failure;
use dfs_core::build::Build;
use dfs_core::encoding;
use dfs_core::id::{ClusterId, NodeId, NodeName};
use dfs_core::synthetic::SyntheticCluster;
use dfs_machine::node::{end_with, environment};
use dfs_nodes::settings::{LogFilter, LogFormat};
use dfs_nodes::{SyntheticStore, logging};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;

const PLAN_FILE: &str = "host-plan";

/// The benchmark's instructions for its storage hosts.
#[derive(Serialize, Deserialize)]
pub(super) struct HostPlan {
    pub size: SyntheticCluster,
    pub cluster: ClusterId,
    /// True if the nodes compare their disks with the metadata when they start.
    pub checks_disks: bool,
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

    /// Runs one storage node until it fails.
    async fn run_node(&self, directory: &Path, id: NodeId, build: Build) -> Result<(), Failure> {
        let settings = read_settings(directory, NodeName::storage(id))?;
        let mut environment = environment::open(&settings, build)?;

        let store = SyntheticStore::new(self.size, id);
        environment.disk = store.disk(environment.disk);
        environment.stores = store.index().map_err(failed)?;
        store
            .create(&*environment.disk, self.checks_disks.then_some(self.cluster))
            .map_err(failed)?;

        let node = dfs_nodes::start(settings, environment).await.map_err(failed)?;
        Err(failed(node.ended().await))
    }
}

/// Runs the storage nodes of `host` in the cluster at `directory`, until the benchmark exits.
///
/// # Errors
/// A node failed, or this process is not a child of the benchmark.
pub async fn run(directory: &Path, host: u64, build: Build) -> Result<(), Failure> {
    let plan = HostPlan::read(directory)?;
    end_with(plan.parent)?;
    logging::start(format!("h{host}"), &LogFilter::default(), LogFormat::Text, None)?;

    let nodes = plan.size.nodes().filter(|node| plan.size.host(*node) == host);
    try_join_all(nodes.map(|node| plan.run_node(directory, node, build))).await.map(drop)
}
