//! Scenarios about wall clocks that are wrong, and about pauses of all nodes.

use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, Pause};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Follower, Leader};
use dfs_core::model::SnapshotSchedule;
use std::time::Duration;

/// An error that passes the objects' date, but does not expire any certificate.
const TWO_MONTHS: i64 = 60;
const TWENTY_YEARS: i64 = 20 * 365;
/// Long enough for a new leader's first lifecycle pass.
const PASS_TIME: Duration = seconds(40);
/// Long enough for an hourly schedule to take a snapshot, if the clock shows another hour.
const SNAPSHOT_TIME: Duration = seconds(31 * 60);
/// Longer than the cluster keeps the results of requests.
const PAUSE_TIME: Duration = seconds(90 * 60);

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("only-clock-is-wrong", 1, 3, only_clock_is_wrong).shows(
            "The wrong clock of the only metadata node deletes no snapshot, and the schedule \
             continues (203).",
        ),
        scripted("one-clock-is-wrong", 3, 3, one_clock_is_wrong).shows(
            "A date comes only when most metadata nodes have reached it, and the status reports \
             a wrong clock (203).",
        ),
        scripted("all-nodes-pause", 3, 3, all_nodes_pause)
            .shows("After a pause of all nodes, new and interrupted changes work (20)."),
        scripted("only-metadata-node-pauses", 1, 3, all_nodes_pause)
            .shows("After a pause of all nodes, new and interrupted changes work (20)."),
    ]
}

async fn all_nodes_pause(stage: &Stage<'_>) {
    let pause = async |time: Duration| {
        stage.inject(Pause, AllMetadata).await;
        stage.inject(Pause, AllStorage).await;
        stage.wait(time).await;
    };
    let resume = async || {
        stage.undo(Pause, AllMetadata).await;
        stage.undo(Pause, AllStorage).await;
    };

    // The client asks for the time right after the pause.
    stage.upload("before", kib(1)).await;
    pause(PAUSE_TIME).await;
    resume().await;
    stage.upload("after", kib(1)).await;
    stage.expect_correct_time().await;

    // The client uses a time from before the pause, and is then paused too.
    stage.upload("before-again", kib(1)).await;
    pause(Duration::ZERO).await;
    stage.expect_change_outlasts_pause(PAUSE_TIME, resume()).await;
    stage.expect_correct_time().await;
    stage.until_healthy().await;
}

async fn only_clock_is_wrong(stage: &Stage<'_>) {
    let schedule = SnapshotSchedule { hourly: 1, monthly: 2, ..SnapshotSchedule::default() };
    stage.schedule_snapshots(schedule).await;
    stage.expect_scheduled_snapshots(1).await;
    let objects = stage.add_expiring_objects().await;

    // By the clock, each of these snapshots is the first of a month.
    for days in [-TWENTY_YEARS, TWENTY_YEARS, 0] {
        stage.set_clock_error(AllMetadata, days).await;
        stage.wait(SNAPSHOT_TIME).await;
    }

    stage.expect_scheduled_snapshots(4).await;
    stage.expect_date_passed(&objects).await;
}

async fn one_clock_is_wrong(stage: &Stage<'_>) {
    let objects = stage.add_expiring_objects().await;
    let leader = stage.set_clock_error(Leader, TWO_MONTHS).await;
    stage.wait(PASS_TIME).await;
    stage.expect_nothing_expired(&objects).await;
    stage.expect_clocks_disagree(true).await;
    stage.set_clock_error(leader, 0).await;
    stage.expect_clocks_disagree(false).await;

    let follower = stage.set_clock_error(Follower, -TWO_MONTHS).await;
    stage.expect_clocks_disagree(true).await;
    stage.set_clock_error(follower, 0).await;
    stage.expect_clocks_disagree(false).await;

    // A bare majority with one slow clock keeps the time.
    let stopped = stage.inject(Crash, Follower).await;
    let leader = stage.set_clock_error(Leader, -TWO_MONTHS).await;
    stage.wait(seconds(70)).await;
    stage.expect_correct_time().await;
    stage.set_clock_error(leader, 0).await;
    stage.recover(stopped).await;
    stage.until_healthy().await;

    // A node whose clock is years ahead rejects the certificates of others, even after a restart.
    for (nodes, days) in [(Follower, -TWENTY_YEARS), (Leader, TWENTY_YEARS)] {
        let node = stage.set_clock_error(nodes, days).await;
        stage.wait(seconds(15)).await;
        stage.inject(Crash, node).await;
        stage.recover(node).await;
        stage.upload(&format!("at{days}"), kib(1)).await;
        if days > 0 {
            stage.expect_wrong_clock_fault().await;
        }

        stage.set_clock_error(node, 0).await;
        stage.until_healthy().await;
    }
    stage.expect_nothing_expired(&objects).await;

    // The date comes when most clocks say so. A new leader begins a lifecycle pass at once.
    stage.set_clock_error(AllMetadata, TWO_MONTHS).await;
    let leader = stage.inject(Crash, Leader).await;
    stage.wait(PASS_TIME).await;
    stage.recover(leader).await;
    stage.expect_date_passed(&objects).await;
}
