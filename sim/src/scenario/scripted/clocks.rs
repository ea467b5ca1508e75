//! Scenarios about wall clocks that are wrong, and about pauses of all nodes.

use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, Pause};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Follower, Leader};
use crate::scenario::stage::clock::{
    add_expiring_objects, expect_change_outlasts_pause, expect_clocks_disagree,
    expect_correct_time, expect_date_passed, expect_nothing_expired, expect_scheduled_snapshots,
    expect_wrong_clock_fault, schedule_snapshots, set_clock_error,
};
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
    expect_correct_time(stage).await;

    // The client uses a time from before the pause, and is then paused too.
    stage.upload("before-again", kib(1)).await;
    pause(Duration::ZERO).await;
    expect_change_outlasts_pause(stage, PAUSE_TIME, resume()).await;
    expect_correct_time(stage).await;
    stage.until_healthy().await;
}

async fn only_clock_is_wrong(stage: &Stage<'_>) {
    let schedule = SnapshotSchedule { hourly: 1, monthly: 2, ..SnapshotSchedule::default() };
    schedule_snapshots(stage, schedule).await;
    expect_scheduled_snapshots(stage, 1).await;
    let objects = add_expiring_objects(stage).await;

    // By the clock, each of these snapshots is the first of a month.
    for days in [-TWENTY_YEARS, TWENTY_YEARS, 0] {
        set_clock_error(stage, AllMetadata, days).await;
        stage.wait(SNAPSHOT_TIME).await;
    }

    expect_scheduled_snapshots(stage, 4).await;
    expect_date_passed(stage, &objects).await;
}

async fn one_clock_is_wrong(stage: &Stage<'_>) {
    let objects = add_expiring_objects(stage).await;
    let leader = set_clock_error(stage, Leader, TWO_MONTHS).await;
    stage.wait(PASS_TIME).await;
    expect_nothing_expired(stage, &objects).await;
    expect_clocks_disagree(stage, true).await;
    set_clock_error(stage, leader, 0).await;
    expect_clocks_disagree(stage, false).await;

    let follower = set_clock_error(stage, Follower, -TWO_MONTHS).await;
    expect_clocks_disagree(stage, true).await;
    set_clock_error(stage, follower, 0).await;
    expect_clocks_disagree(stage, false).await;

    // A bare majority with one slow clock keeps the time.
    let stopped = stage.inject(Crash, Follower).await;
    let leader = set_clock_error(stage, Leader, -TWO_MONTHS).await;
    stage.wait(seconds(70)).await;
    expect_correct_time(stage).await;
    set_clock_error(stage, leader, 0).await;
    stage.recover(stopped).await;
    stage.until_healthy().await;

    // A node whose clock is years ahead rejects the certificates of others, even after a restart.
    for (nodes, days) in [(Follower, -TWENTY_YEARS), (Leader, TWENTY_YEARS)] {
        let node = set_clock_error(stage, nodes, days).await;
        stage.wait(seconds(15)).await;
        stage.inject(Crash, node).await;
        stage.recover(node).await;
        stage.upload(&format!("at{days}"), kib(1)).await;
        if days > 0 {
            expect_wrong_clock_fault(stage).await;
        }

        set_clock_error(stage, node, 0).await;
        stage.until_healthy().await;
    }
    expect_nothing_expired(stage, &objects).await;

    // The date comes when most clocks say so. A new leader begins a lifecycle pass at once.
    set_clock_error(stage, AllMetadata, TWO_MONTHS).await;
    let leader = stage.inject(Crash, Leader).await;
    stage.wait(PASS_TIME).await;
    stage.recover(leader).await;
    expect_date_passed(stage, &objects).await;
}
