//! The feature `drains`: a disk is draining or in maintenance during the faults of each round.
//!
//! Half of the drained disks are then wiped, so any data that still depended on them is missed.

use super::coding;
use super::feature::Feature;
use super::participant::{Participant, Run};
use crate::check::verdict::Verdict;
use crate::cluster::{NodeName, operator};
use async_trait::async_trait;
use dfs_client::ClientError;
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::NodeMode;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Drains {
    /// The change that is in force during the current round.
    change: Option<ModeChange>,
}

/// A storage node, and the mode that it was given.
struct ModeChange {
    node: NodeName,
    mode: NodeMode,
}

#[async_trait(?Send)]
impl Participant for Drains {
    async fn before_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        let admin = run.client().admin();
        let node = run.plan.storage_node(&mut run.random);
        let duration = Duration::from_secs(run.random.within(1..=120));
        let until = admin.status().await?.cluster_time.plus(duration);

        if run.random.chance(700_000) {
            match admin.set_node_mode(node.id, NodeMode::Draining).await {
                // The cluster needs this node's failure domain. Fall back to maintenance.
                Err(ClientError::Refused(Refusal::DomainNeeded(_))) => {}
                result => {
                    run.record_action("drain");
                    self.change = Some(ModeChange { node, mode: NodeMode::Draining });
                    return Ok(result?);
                }
            }
        }

        run.record_action("maintenance");
        let mode = NodeMode::Maintenance { until };
        self.change = Some(ModeChange { node, mode });
        Ok(admin.set_node_mode(node.id, mode).await?)
    }

    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        let ModeChange { node, mode } = self.change.take().ok_or("no mode was changed")?;
        let admin = run.client().admin();

        // Take the cluster at its word if it calls a drain done that should not be able to finish.
        let can_replace = mode == NodeMode::Draining
            && (can_drain(run, node)
                || admin.drain_progress(node.id, Instant::now()).await?.is_done());
        if can_replace && run.random.chance(500_000) {
            operator::until_drained(run.judge, node).await?;
            coding::check_spread_without(run, node)?;
            operator::replace_drained(&mut run.cluster, run.judge, node).await?;
        } else {
            admin.set_node_mode(node.id, NodeMode::Active).await?;
        }

        if run.random.chance(200_000) {
            run.record_action("drain-during-upload");
            let count = run.random.within(1..=3);
            let mut nodes: Vec<_> =
                (0..count).map(|_| run.plan.storage_node(&mut run.random)).collect();
            nodes.retain(|node| can_drain(run, *node));
            operator::replace_during_upload(&mut run.cluster, run.judge, &nodes, run.round).await?;
        }
        Ok(())
    }
}

/// Returns true if the other disks can certainly hold all data of `node`.
fn can_drain(run: &Run<'_>, node: NodeName) -> bool {
    !run.has(Feature::Coding) || coding::holds_stripes(run, Some(node))
}
