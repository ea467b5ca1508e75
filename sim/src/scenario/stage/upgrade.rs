//! Steps that upgrade the cluster from format level 4, or to a simulated next release.

use super::references::add_bucket;
use super::{BucketKind, Nodes, Stage, require};
use crate::check::verdict::Verdict;
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::upgrade::{Upgrade, replace_build};
use dfs_client::FileName;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::wire::metadata::{
    ANONYMOUS, BucketChange, BucketPolicy, PolicyGrant, Principal, Right,
};

/// A policy that lets anybody read the current objects below `site/web/`.
const POLICY: &str = r#"{"Statement": {"Effect": "Allow", "Principal": "*",
    "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/web/*"}}"#;

fn anonymous() -> Principal {
    Principal::Group(ANONYMOUS.to_owned())
}

fn staff() -> Principal {
    Principal::Group("staff".to_owned())
}

/// Stores a policy and a direct grant as release 0.4.0 does.
pub async fn make_broad_grants(stage: &Stage<'_>) {
    let bucket = add_bucket(stage, "site", BucketKind::Plain, 3).await;

    let share = async {
        let client = stage.observer();
        let rights = Right::Read.broad();
        let below = Some(FileName::new("web")?);
        let grants = vec![PolicyGrant { below, principal: anonymous(), rights }];
        let policy = BucketPolicy { text: POLICY.to_owned(), grants };

        client.buckets().change(bucket.directory, BucketChange::Policy(Some(policy))).await?;
        client.grants().grant(FileName::new("site")?, staff(), rights).await?;
        Ok(())
    };
    stage.step("make grants with broad rights", share).await;
}

/// Restarts each node with the levels of this source tree.
pub async fn install_this_build(stage: &Stage<'_>) {
    let install = async {
        let mut cluster = stage.cluster();
        for node in cluster.cluster.names() {
            replace_build(&mut cluster, node, LevelRange::default()).await?;
        }
        cluster.until_healthy(stage.users[1].user).await.map(drop)
    };
    stage.step("install this build", install).await;
}

/// Raises the level from 4. The leader then narrows the grants of [`make_broad_grants`].
pub async fn leave_level_4(stage: &Stage<'_>) {
    let raise = async {
        check_grants(stage, 1).await?;
        let has_risen = stage.observer().admin().raise_level(FormatLevel::RELEASE_0_5).await?;
        require(has_risen, || "the cluster was not at level 4".to_owned())
    };
    stage.step("leave format level 4", raise).await;
}

/// Waits until the leader has narrowed the grants of [`make_broad_grants`].
pub async fn expect_narrow_grants(stage: &Stage<'_>) {
    let check = async {
        stage.observer().admin().until_grants_narrowed().await?;
        check_grants(stage, 0).await
    };
    stage.step("expect narrow grants", check).await;
}

/// Requires that only the direct grant includes history, and that so many are still to narrow.
async fn check_grants(stage: &Stage<'_>, pending: usize) -> Verdict {
    let client = stage.observer();
    for (principal, rights) in [(anonymous(), Right::Read.into()), (staff(), Right::Read.broad())] {
        let grants = client.grants().of(&principal).await?;
        let is_expected = matches!(&grants[..], [grant] if grant.rights == rights);
        require(is_expected, || format!("{principal:?} has {grants:?}"))?;
    }

    let narrowed = client.admin().narrowed_grants().await?.unwrap_or_default();
    require(narrowed.len() == pending, || format!("the upgrade narrows {narrowed:?}"))
}

/// Runs a mix of old and new builds for some rounds, then upgrades all nodes and finalizes.
pub async fn upgrade(stage: &Stage<'_>, mixed_rounds: u64) {
    let upgrade = async {
        let mut cluster = stage.cluster();
        let mut upgrade =
            Upgrade::start(stage.users[1], cluster.fork_random(), mixed_rounds).await?;
        // The loop has one extra round, in which all nodes get the new build.
        for _ in 0..=mixed_rounds {
            upgrade.replace_builds(&mut cluster).await?;
            upgrade.try_level().await?;
            upgrade.check(&cluster).await?;
        }
        Ok(())
    };

    stage.step("upgrade all nodes", upgrade).await;
}

/// Requires that the old build refuses to run on a node after the upgrade is finalized.
///
/// Stops the node with a fault, and starts the old build, which must exit with a message that
/// names both format levels. Then starts the new build again.
pub async fn expect_old_build_ends(stage: &Stage<'_>, kind: FaultKind, node: Nodes) {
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

    stage.change("start the old build on", node, check).await;
}
