//! The feature `zones`: hosts get their zones after data was stored, and later change them.
//!
//! The replicas move during the faults of the next round.

use super::baseline::change_layout;
use super::participant::{Participant, Run};
use crate::check::verdict::Verdict;
use crate::cluster::operator;
use crate::workload::checked_user::{CHUNK_BYTES, UploadMode};
use async_trait::async_trait;
use dfs_client::FileName;

/// Number of zones. Three are the fewest that can hold a stripe.
const ZONES: u64 = 3;

pub(super) struct Zones;

#[async_trait(?Send)]
impl Participant for Zones {
    async fn after_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        // Add a file that may need more replicas than there are zones.
        let name = FileName::new(format!("zoned/{}", run.round))?;
        let replicas = u8::try_from(run.random.within(3..=(run.plan.shape.storage - 1).min(5)))?;
        run.judge.upload(&name, 2 * u64::from(CHUNK_BYTES), UploadMode::Plain).await?;
        run.client().tree().set_replication(name, Some(replicas)).await?;

        change_layout(run, async |run| move_hosts(run).await).await
    }

    async fn finish(self: Box<Self>, run: &mut Run<'_>) -> Verdict {
        operator::until_balanced(run.judge).await
    }
}

/// Moves one host to a random zone, or spreads all hosts evenly over the zones.
async fn move_hosts(run: &mut Run<'_>) -> Verdict {
    run.record_action("change-zones");

    if run.random.chance(600_000) {
        let node = run.plan.storage_node(&mut run.random);
        let zone = run.random.within(1..=ZONES);
        return operator::move_to_zone(&mut run.cluster, run.judge, node, zone).await;
    }

    for (host, zone) in run.plan.hosts.iter().zip((1..=ZONES).cycle()) {
        operator::move_to_zone(&mut run.cluster, run.judge, host[0], zone).await?;
    }
    Ok(())
}
