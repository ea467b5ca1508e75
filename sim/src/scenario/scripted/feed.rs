//! Scenarios about the feed of changes.

use super::{ScriptedScenario, Stage, scripted, seconds};
use crate::cluster::fault::FaultKind::Crash;
use crate::scenario::stage::Nodes::{Leader, Metadata};
use crate::scenario::stage::feed::{
    check_readers, outrun_readers, start_readers, write_and_follow,
};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("feed-survives-elections", 3, 1, survives_elections)
            .shows(
                "Readers miss no event in crashes, and see no name beyond their rights (250, 252).",
            )
            .with_tenants(),
        scripted("feed-outruns-reader", 1, 1, outruns_reader)
            .shows("A reader whose events were dropped is told of the gap (251).")
            .with_tenants(),
        scripted("feed-recovered", 1, 3, recovered)
            .shows("A reader is told that a recovery has undone what it has seen (251).")
            .with_tenants(),
    ]
}

async fn survives_elections(stage: &Stage<'_>) {
    let mut users = start_readers(stage).await;
    write_and_follow(stage, &mut users, seconds(2)).await;

    stage.inject(Crash, Leader).await;
    write_and_follow(stage, &mut users, seconds(3)).await;
    check_readers(stage, &mut users, 0).await;

    stage.recover_all().await;
    write_and_follow(stage, &mut users, seconds(1)).await;
    stage.blackout().await;
    stage.recover_all().await;
    write_and_follow(stage, &mut users, seconds(3)).await;
    check_readers(stage, &mut users, 0).await;
}

async fn outruns_reader(stage: &Stage<'_>) {
    let mut users = start_readers(stage).await;
    outrun_readers(stage, &mut users).await;
    check_readers(stage, &mut users, 1).await;

    write_and_follow(stage, &mut users, seconds(1)).await;
    check_readers(stage, &mut users, 1).await;
}

async fn recovered(stage: &Stage<'_>) {
    let mut users = start_readers(stage).await;
    let backup = stage.read_backup().await;
    write_and_follow(stage, &mut users, seconds(1)).await;
    check_readers(stage, &mut users, 0).await;

    stage.recover_backup(Metadata(1), &backup).await;
    check_readers(stage, &mut users, 1).await;
    write_and_follow(stage, &mut users, seconds(1)).await;
    check_readers(stage, &mut users, 1).await;
}
