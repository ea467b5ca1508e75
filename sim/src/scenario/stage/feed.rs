//! Steps of the readers of the feed.

use super::{Stage, require};
use crate::workload::feed::FeedUsers;
use crate::workload::tenants::TENANTS;
use dfs_core::settings::{SettingChange, SettingKey};
use std::time::Duration;
use tokio::time::Instant;

/// Starts the readers. The last tenant is the colleague.
pub async fn start_readers<'s>(stage: &Stage<'s>) -> FeedUsers<'s> {
    let random = stage.cluster().fork_random();
    let (name, machine) = (TENANTS[TENANTS.len() - 1], stage.users[stage.users.len() - 1].user);
    let start = async {
        stage.observer().users().add(name, None).await?;
        FeedUsers::start(stage.users[1], (name, machine.client()), random).await
    };
    stage.step("start the readers", start).await
}

/// Changes the tree for `time`, while the readers follow.
pub async fn write_and_follow(stage: &Stage<'_>, users: &mut FeedUsers<'_>, time: Duration) {
    let end = Instant::now() + time;
    stage.step("write and follow", users.run(40, || Instant::now() >= end)).await;
}

/// Changes the tree while the readers are away, and lets the cluster drop these events.
pub async fn outrun_readers(stage: &Stage<'_>, users: &mut FeedUsers<'_>) {
    let outrun = async {
        let change = SettingChange { key: SettingKey::FeedKeptMs, value: 10_000 };
        stage.observer().admin().change_settings(vec![change]).await?;
        users.write(40).await
    };
    stage.step("write while nobody reads", outrun).await;
    stage.wait(Duration::from_secs(25)).await;
}

/// Checks the readers' copies, and the number of gaps so far.
pub async fn check_readers(stage: &Stage<'_>, users: &mut FeedUsers<'_>, gaps: u64) {
    let check = async {
        users.check().await?;
        require(users.gaps() == gaps, || format!("{} gaps were reported", users.gaps()))
    };
    stage.step("check the readers", check).await;
}
