//! Stops the metadata nodes that `maintenance` releases, and writes a file without them.

use crate::check::history::Outcome;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::NodeName;
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::workload::checked_user::{CheckedUser, UploadMode};
use crate::world::random::Random;
use dfs_client::{ClientError, FileName};
use dfs_core::types::id::NodeId;
use dfs_core::types::time::ClusterTime;
use futures_util::future::try_join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Name of the guarantee that writes succeed during a maintenance that was allowed.
pub const WRITES_OUTLAST_MAINTENANCE: &str = "writes-outlast-maintenance";

/// The length of a maintenance. It outlasts the write.
const MAINTENANCE: Duration = Duration::from_secs(3_600);
/// Maximum time for the write. It covers an election, and the leases of mounts.
const WRITTEN_WITHIN: Duration = Duration::from_secs(20);

/// Requests the maintenance of two metadata nodes at once, often just after a follower's fault.
pub async fn reboot_metadata_nodes(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    random: &mut Random,
) -> Verdict {
    let mut members = judge.user.client().admin().nodes().await?.metadata;
    if members.len() < 3 {
        return Ok(());
    }

    members.sort_by_key(|member| member.leads);
    let follower = members.remove(random.index(members.len() - 1));
    let faults = [None, Some(FaultKind::HungSync), Some(FaultKind::Crash)];
    if let Some(kind) = faults[random.index(faults.len())] {
        cluster.inject(Fault::new(kind, NodeName::metadata(follower.address.node))).await?;
    }

    let nodes: Vec<NodeId> = members.iter().rev().take(2).map(|node| node.address.node).collect();
    let name = FileName::new(format!("claims/{}", random.number()))?;
    write_during_maintenance(cluster, judge, &nodes, &name).await?;

    cluster.recover_all().await?;
    cluster.until_loads_are_reported(judge.user).await?;
    cluster.until_healthy(judge.user).await.map(drop)
}

/// Requests a maintenance for each of these metadata nodes at once, and returns how many began.
///
/// Stops the released nodes, writes the file `name`, and starts them again.
pub async fn write_during_maintenance(
    cluster: &mut TestCluster,
    judge: CheckedUser<'_>,
    nodes: &[NodeId],
    name: &FileName,
) -> Result<usize, AnyError> {
    let admin = judge.user.client().admin();
    let request = async |node: &NodeId| {
        let members = BTreeSet::from([*node]);
        match admin.begin_joint_maintenance(&[], &members, MAINTENANCE).await {
            Err(ClientError::NodeIndispensable { .. }) => Ok(None),
            result => result.map(|()| Some(*node)),
        }
    };
    let released: Vec<NodeId> =
        try_join_all(nodes.iter().map(request)).await?.into_iter().flatten().collect();
    if released.is_empty() {
        judge.shared.tally.operation("maintenance", "refused");
        return Ok(0);
    }

    for node in &released {
        cluster.inject(Fault::new(FaultKind::Stop, NodeName::metadata(*node))).await?;
    }

    let start = Instant::now();
    let upload = judge.upload(name, 0, UploadMode::Plain).await?;
    if upload.outcome != Outcome::Done || start.elapsed() > WRITTEN_WITHIN {
        let detail = format!(
            "`maintenance` released the metadata nodes {released:?}, but a write took {:?}: {}",
            start.elapsed(),
            upload.message
        );
        return Err(Failure::liveness(WRITES_OUTLAST_MAINTENANCE, detail).into());
    }
    judge.shared.tally.operation("maintenance", "done");
    judge.shared.tally.checked(WRITES_OUTLAST_MAINTENANCE, 1);

    for node in &released {
        cluster.recover(NodeName::metadata(*node)).await?;
    }
    admin.excuse_members(released.iter().copied(), ClusterTime(0)).await?;
    Ok(released.len())
}
