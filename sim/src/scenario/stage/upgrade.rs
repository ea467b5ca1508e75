//! Steps that upgrade the cluster to the imagined next release.

use super::{Nodes, Stage};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::upgrade::Upgrade;
use dfs_core::format::{FormatLevel, LevelRange};

impl Stage<'_> {
    /// Mixes both builds for some rounds, replaces all old ones, and finalizes.
    pub async fn upgrade(&self, mixed_rounds: u64) {
        let upgrade = async {
            let mut cluster = self.cluster();
            let mut upgrade = Upgrade::start(self.users[1], cluster.fork_random(), mixed_rounds).await?;
            for _ in 0..=mixed_rounds {
                upgrade.replace_builds(&mut cluster).await?;
                upgrade.try_level().await?;
                upgrade.check(&cluster).await?;
            }
            Ok(())
        };
        self.step("upgrade all nodes", upgrade).await;
    }

    /// Stops a node of a finalized cluster with a fault. Requires that the old build then ends, and names both levels. Then starts
    /// the new one again.
    pub async fn expect_old_build_ends(&self, kind: FaultKind, node: Nodes) {
        let ends = async |cluster: &mut TestCluster, node| {
            cluster.inject(Fault::new(kind, node)).await?;
            let member = cluster.cluster.member_mut(node)?;
            member.build.levels = LevelRange::default();
            let reason = member.run_until_it_ends().await?;
            member.build.levels = LevelRange::WITH_TRIAL;
            let texts =
                [LevelRange::default().to_string(), format!(" {}", FormatLevel::TRIAL), "newer release".to_owned()];
            if !texts.iter().all(|text| reason.contains(text)) {
                return Err(format!("{node} has ended for another reason: {reason}").into());
            }
            cluster.recover(node).await
        };
        self.change("start the old build on", node, ends).await;
    }
}
