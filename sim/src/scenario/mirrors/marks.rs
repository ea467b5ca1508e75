//! Renames and deletes directories that have grants and quotas at a mirror's target.

use super::site::{Direction, ROOT, Site};
use super::tree::{self, name};
use super::{EQUALS_SOURCE, run_round};
use crate::check::verdict::{Failure, Verdict};
use dfs_client::{Promotion, RoundLimits, SourceVersions};
use dfs_core::wire::metadata::{MoveName, Principal, Quota, Right};

/// The quota of the directory whose file is called `marked`.
const QUOTA: Quota = Quota { bytes: Some(1000), files: None };

/// Checks that grants and quotas stay with their files in a round, a resync and a rollback.
///
/// The target is promoted at the end.
pub async fn check(direction: &Direction<'_>) -> Verdict {
    let Direction { source, target, .. } = *direction;
    let service_machine = 1;
    let round = || run_round(direction, service_machine, RoundLimits::default());

    for file in ["one/team/marked", "two/team/other", "gone/marked"] {
        tree::put(source.admin(), file, vec![1; 10].into()).await?;
    }
    round().await?;
    for directory in ["one/team", "gone"] {
        let staff = Principal::Group("staff".to_owned());
        target.admin().grants().grant(name(directory), staff, Right::Read.broad()).await?;
        target.admin().tree().set_quota(name(directory), QUOTA).await?;
    }

    swap(source).await?;
    round().await?;
    require_marked(target, "two/team").await?;

    swap(source).await?;
    target.mirrors().resync(None, SourceVersions::Refuse).await?;
    round().await?;
    require_marked(target, "one/team").await?;

    // The next round makes all its changes, but cannot complete above the quota.
    swap(source).await?;
    source.admin().tree().delete(name("gone/marked"), None).await?;
    tree::put(source.admin(), "two/team/large", vec![2; 1500].into()).await?;
    if round().await.is_ok() || target.admin().tree().find(name("gone")).await?.is_some() {
        return Err(format!("the round in {ROOT} did not stop at its end").into());
    }

    target.mirrors().promote(Promotion::Forced).await?;
    require_marked(target, "one/team").await?;
    require_marked(target, "gone").await
}

/// Swaps the directories `one` and `two`.
async fn swap(site: &Site) -> Verdict {
    for (from, to) in [("one", "spare"), ("two", "one"), ("spare", "two")] {
        let request = MoveName {
            from: name(from).into(),
            to: name(to).into(),
            replaces: false,
            expected: None,
        };
        site.admin().tree().rename(request).await?;
    }
    Ok(())
}

async fn require_marked(site: &Site, directory: &str) -> Verdict {
    let tree = site.admin().tree();
    tree.stat(name(&format!("{directory}/marked"))).await?;

    let usage = tree.usage(name(directory)).await?.usage;
    let grants = site.admin().grants().on(name(directory)).await?;
    if usage.quota == QUOTA && grants.iter().any(|grant| grant.directory == usage.inode) {
        return Ok(());
    }
    Err(Failure::correctness(EQUALS_SOURCE, format!("{directory} lost its grant or quota")).into())
}
