//! Steps that set wall clocks wrong, and check what expires.

use super::{Nodes, Stage, eventually, require};
use crate::cluster::test_cluster::TestCluster;
use crate::workload::expiring_objects::ExpiringObjects;
use dfs_client::{FileName, WallTime};
use dfs_core::model::SnapshotSchedule;
use dfs_core::wire::metadata::MemberFault;
use dfs_core::wire::problem::Problem;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

/// The directory with the snapshot schedule.
const SCHEDULED: &str = "scheduled";

/// Sets the nodes' wall clocks this many days ahead of the correct time, or behind if negative.
pub async fn set_clock_error(stage: &Stage<'_>, nodes: Nodes, days: i64) -> Nodes {
    let set = async |cluster: &mut TestCluster, node| {
        cluster.machine(node)?.set_clock_error(days);
        Ok(())
    };
    stage.change(&format!("set a clock error of {days} days on"), nodes, set).await
}

/// Waits until `status` reports clocks that disagree, or until it no longer does.
pub async fn expect_clocks_disagree(stage: &Stage<'_>, disagree: bool) {
    let is_about_clocks = |problem: &Problem| matches!(problem, Problem::ClocksDisagree(..));
    stage
        .expect_status(&format!("clocks disagree: {disagree}"), |summary| {
            summary.problems.iter().any(is_about_clocks) == disagree
        })
        .await;
}

/// Waits until the cluster's wall-clock time is within an hour of the observer's.
pub async fn expect_correct_time(stage: &Stage<'_>) {
    let clock = &stage.users[1].user.world().wall_clock;
    stage
        .expect_status("the cluster has the correct time", |summary| {
            summary.wall_time.is_some_and(|time| time.distance(clock.now()).as_secs() < 3600)
        })
        .await;
}

/// Begins a change at the paused nodes, and suspends the client for `time`.
///
/// The change must succeed after `resume` has resumed the nodes.
pub async fn expect_change_outlasts_pause(stage: &Stage<'_>, time: Duration, resume: impl Future) {
    let user = stage.user.user;
    let mut change = pin!(async {
        let directory = FileName::new("interrupted")?;
        user.client().tree().make_directory(directory, WallTime(1)).await?;
        Ok(())
    });
    let begin = async {
        let result = timeout(Duration::from_millis(100), &mut change).await;
        require(result.is_err(), || "the paused nodes have replied".to_owned())
    };
    stage.step("begin a change", begin).await;

    user.set_suspended(true);
    stage.wait(time).await;
    resume.await;
    user.set_suspended(false);
    stage.step("the change succeeds", change).await;
}

/// Waits until `status` names a wrong clock as the reason why a metadata node is silent.
pub async fn expect_wrong_clock_fault(stage: &Stage<'_>) {
    stage
        .expect_status("a metadata node has a wrong clock", |summary| {
            summary.metadata_troubled.iter().any(|node| node.fault == Some(MemberFault::WrongClock))
        })
        .await;
}

/// Creates a directory with a snapshot schedule.
pub async fn schedule_snapshots(stage: &Stage<'_>, schedule: SnapshotSchedule) {
    let set = async {
        let directory = FileName::new(SCHEDULED)?;
        stage.observer().tree().make_directory(directory.clone(), WallTime(1)).await?;
        Ok(stage.observer().snapshots(Some(directory)).set_schedule(schedule).await?)
    };
    stage.step(format_args!("schedule snapshots: {schedule}"), set).await;
}

/// Waits until the directory of [`schedule_snapshots`] has `count` snapshots or more.
pub async fn expect_scheduled_snapshots(stage: &Stage<'_>, count: usize) {
    let has_enough = async || {
        let snapshots = stage.observer().snapshots(FileName::new(SCHEDULED).ok());
        (snapshots.list().await.ok()?.len() >= count).then_some(())
    };
    stage.step(format_args!("{count} scheduled snapshots"), eventually(has_enough)).await;
}

/// Stores objects that lifecycle rules delete in a month.
pub async fn add_expiring_objects<'s>(stage: &Stage<'s>) -> ExpiringObjects<'s> {
    stage.step("add objects that expire", ExpiringObjects::start(stage.users[1])).await
}

/// Checks that none of the objects has expired.
pub async fn expect_nothing_expired<'s>(stage: &Stage<'s>, objects: &ExpiringObjects<'s>) {
    stage.step("no object has expired by age", objects.check_age()).await;
    stage.step("no object has expired by date", objects.check_date()).await;
}

/// Checks that the object with a date has expired, but not the one with an age.
pub async fn expect_date_passed<'s>(stage: &Stage<'s>, objects: &ExpiringObjects<'s>) {
    let check = async {
        require(objects.has_date_passed().await?, || "the object still exists".to_owned())
    };
    stage.step("an object has expired by date", check).await;
    stage.step("no object has expired by age", objects.check_age()).await;
}
