//! Scenarios about notifications and alerts.

use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, Isolate, PowerCut, Stop};
use crate::scenario::stage::Nodes::{Leader, Metadata, Storage};
use crate::scenario::stage::notification::{
    add_receiver, expect_events, expect_message, set_receiver_down,
};

const PUT: &str = "ObjectCreated:Put";
const DELETE: &str = "ObjectRemoved:Delete";

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("events-under-elections", 3, 1, events_under_elections)
            .shows("Events arrive in order despite elections and a receiver that is down (A301)."),
        scripted("events-after-recovery", 1, 1, events_after_recovery)
            .shows("After a recovery, a receiver hears of the gap and of new changes (A301)."),
        scripted("alerts-arrive-once", 3, 4, alerts_arrive_once)
            .shows("A dead node and the loss of the leader are reported once, in a minute (A302)."),
    ]
}

/// Uses up every second upload, which the simulator makes a symbolic link. Links have no events.
async fn upload_link(stage: &Stage<'_>, name: &str) {
    stage.upload(name, kib(1)).await;
}

async fn events_under_elections(stage: &Stage<'_>) {
    add_receiver(stage).await;

    let faults = [Crash, Isolate, PowerCut, Crash];
    for (round, fault) in faults.into_iter().enumerate() {
        let name = format!("file-{round}");
        set_receiver_down(stage, round % 2 == 0);
        stage.upload(&name, kib(1)).await;
        upload_link(stage, &format!("first-link-{round}")).await;
        stage.overwrite(&name, kib(2)).await;
        upload_link(stage, &format!("second-link-{round}")).await;

        let former_leader = stage.inject(fault, Leader).await;
        stage.expect_other_leader(former_leader).await;
        stage.rename(&name, &format!("moved-{round}")).await;
        stage.recover(former_leader).await;
        stage.until_healthy().await;
    }

    for round in 0..faults.len() {
        expect_events(stage, &format!("file-{round}"), &[PUT, PUT, DELETE]).await;
        expect_events(stage, &format!("moved-{round}"), &[PUT]).await;
        expect_events(stage, &format!("first-link-{round}"), &[]).await;
    }
}

async fn events_after_recovery(stage: &Stage<'_>) {
    add_receiver(stage).await;
    stage.upload("before", kib(1)).await;
    expect_events(stage, "before", &[PUT]).await;
    upload_link(stage, "link").await;

    stage.inject(Stop, Metadata(1)).await;
    stage.recover_metadata(Metadata(1)).await;
    stage.recover(Metadata(1)).await;
    stage.upload("after", kib(1)).await;
    expect_events(stage, "after", &[PUT]).await;
    expect_message(stage, "dfs:Gap").await;
}

async fn alerts_arrive_once(stage: &Stage<'_>) {
    let soon = &stage.within(seconds(60));
    add_receiver(stage).await;
    stage.upload("file", kib(1)).await;

    stage.inject(Crash, Storage(1)).await;
    expect_message(soon, "storage-1 is").await;
    let former_leader = stage.inject(Crash, Leader).await;
    expect_message(soon, "not replicating").await;
    stage.recover(Storage(1)).await;
    expect_message(soon, "resolved: storage_nodes_degraded storage-1").await;

    let next_leader = stage.inject(Crash, Leader).await;
    expect_message(soon, "finds no leader").await;
    stage.wait(seconds(60)).await;
    stage.recover(next_leader).await;
    stage.recover(former_leader).await;
    expect_message(soon, "has a leader again").await;

    for text in ["storage-1 is", "finds no leader"] {
        expect_message(stage, text).await;
    }
}
