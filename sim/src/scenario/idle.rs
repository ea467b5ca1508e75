//! A scenario without user operations.
//!
//! The leader and its term must stay the same, every storage node must stay alive, and no actor may
//! fail. Heartbeats and keep-alives may only use a limited number of packets, which requires that
//! unused connections close.

use super::alive_tasks;
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::{Cluster, ClusterError, ClusterShape, Shutdown, User};
use crate::world::SimWorld;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::ClusterSummary;
use std::time::Duration;
use tokio::time::sleep;

const METADATA_NODES: u64 = 3;
const STORAGE_NODES: u64 = 5;

/// Virtual time without user operations, unless `--hours` specifies it.
const IDLE: Duration = Duration::from_secs(60 * 60);

/// Maximum number of packets per second in an idle cluster.
///
/// This allows three packets for each of the 20 heartbeats that the leader sends to its followers,
/// and the keep-alives of one connection per storage node.
const PACKETS_PER_SECOND_MAX: u64 = 85;

/// Checks that an idle cluster sends few packets, and keeps its leader and all its nodes.
pub(super) async fn play(world: &mut SimWorld) -> Verdict {
    let tasks_before = alive_tasks();
    let (mut cluster, users) =
        Cluster::prepare(world, ClusterShape::of(METADATA_NODES, STORAGE_NODES, 1))?;
    cluster.start().await?;
    cluster.initialise(0, ClusterSettings::default()).await?;

    let first_status = wait_until_all_nodes_are_up(&cluster, &users[0]).await?;
    world.trace().record("whole", format_args!("{}", describe_leader(&first_status)));

    let packets_before = world.network().statistics().sent;
    let idle_time = world.length().unwrap_or(IDLE);
    sleep(idle_time).await;
    cluster.check()?;

    let packets = world.network().statistics().sent - packets_before;
    if packets > PACKETS_PER_SECOND_MAX * idle_time.as_secs().max(1) {
        return Err(Failure::liveness(
            "an idle cluster is quiet",
            format!("{packets} packets in {idle_time:?}"),
        )
        .into());
    }

    let last_status = users[0].client().admin().status().await?;
    world.trace().record("status", format_args!("{}", describe_leader(&last_status)));
    if (last_status.leader, last_status.term) != (first_status.leader, first_status.term) {
        let change = format!(
            "{} at first, {} at the end",
            describe_leader(&first_status),
            describe_leader(&last_status)
        );
        return Err(Failure::liveness("an idle cluster keeps its leader", change).into());
    }

    if !are_all_nodes_up(&last_status) {
        let detail = format!(
            "{} metadata nodes respond, {} storage nodes are alive",
            last_status.metadata_responding, last_status.storage_alive
        );
        return Err(Failure::liveness("an idle cluster stays whole", detail).into());
    }

    cluster.shut_down(users, tasks_before, Shutdown::PowerCut).await
}

fn describe_leader(status: &ClusterSummary) -> String {
    format!("{} leads in term {}", NodeName::metadata(status.leader.node), status.term)
}

/// Waits until all metadata nodes respond to the leader and all storage nodes are alive.
async fn wait_until_all_nodes_are_up(
    cluster: &Cluster,
    user: &User,
) -> Result<ClusterSummary, ClusterError> {
    let healthy_status =
        async || user.client().admin().status().await.ok().filter(are_all_nodes_up);
    cluster.wait_for("a cluster that is whole", healthy_status).await
}

/// True if all metadata nodes respond and all storage nodes are alive.
fn are_all_nodes_up(status: &ClusterSummary) -> bool {
    u64::from(status.metadata_responding) == METADATA_NODES
        && u64::from(status.storage_alive) == STORAGE_NODES
}
