//! Steps that upgrade the cluster to a simulated next release.

use super::{Nodes, Stage};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::upgrade::Upgrade;
use dfs_core::format::{FormatLevel, LevelRange};

impl Stage<'_> {
    /// Runs a mix of old and new builds for some rounds, then upgrades all nodes and finalizes.
    pub async fn upgrade(&self, mixed_rounds: u64) {
        let upgrade = async {
            let mut cluster = self.cluster();
            let mut upgrade =
                Upgrade::start(self.users[1], cluster.fork_random(), mixed_rounds).await?;
            // The loop has one extra round, in which all nodes get the new build.
            for _ in 0..=mixed_rounds {
                upgrade.replace_builds(&mut cluster).await?;
                upgrade.try_level().await?;
                upgrade.check(&cluster).await?;
            }
            Ok(())
        };

        self.step("upgrade all nodes", upgrade).await;
    }

    /// Requires that the old build refuses to run on a node after the upgrade is finalized.
    ///
    /// Stops the node with a fault, and starts the old build, which must exit with a message that
    /// names both format levels. Then starts the new build again.
    pub async fn expect_old_build_ends(&self, kind: FaultKind, node: Nodes) {
        let check = async |cluster: &mut TestCluster, node| {
            cluster.inject(Fault::new(kind, node)).await?;

            // The old build lacks the trial format level, which stands for the next release.
            let member = cluster.cluster.member_mut(node)?;
            member.build.levels = LevelRange::default();
            let reason = member.run_until_it_ends().await?;
            member.build.levels = LevelRange::WITH_TRIAL;

            let expected_texts = [
                LevelRange::default().to_string(),
                format!(" {}", FormatLevel::TRIAL),
                "newer release".to_owned(),
            ];
            if !expected_texts.iter().all(|text| reason.contains(text)) {
                return Err(format!("{node} exited for another reason: {reason}").into());
            }

            cluster.recover(node).await
        };

        self.change("start the old build on", node, check).await;
    }
}
