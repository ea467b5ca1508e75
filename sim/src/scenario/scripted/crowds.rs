//! Scenarios in which nodes get more requests at once than they accept.

use super::{ScriptedScenario, Stage, kib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::HungSync;
use crate::scenario::stage::Nodes::AllStorage;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("many-at-once", 3, 3, many_at_once).shows(
            "One user sends far more requests than nodes accept at once: all succeed, and others \
             are served.",
        ),
        scripted("writer-waits-its-turn", 3, 3, writer_waits_its_turn)
            .shows(
                "Two users take all permits of the storage nodes: a third user waits, and \
                 abandons no node.",
            )
            .users_who_know(&[&[1, 2, 3]]),
    ]
}

/// One user floods the cluster with requests. All succeed, and a second user is still served.
async fn many_at_once(stage: &Stage<'_>) {
    stage.upload("warm", kib(60)).await;

    // During 400 concurrent uploads, each of user 2's eight uploads must finish within 4 s.
    let uploads = stage.upload_flood("flood", 400, kib(60)).spawn();
    stage.wait(milliseconds(100)).await;
    let time_limit = seconds(4);
    stage.by_user(2).upload_one_by_one("calm", 8, kib(60), time_limit, time_limit).await;
    uploads.within(seconds(60)).await;

    // At most 3% of the uploads may have switched nodes: clients must not mistake a busy node for a
    // hung one.
    stage.expect_failover_percent_at_most("flood", 3).await;
    stage.upload_one_by_one("after", 4, kib(60), seconds(1), seconds(1)).await;

    // User 2 must also be served during 500 concurrent reads.
    let reads = stage.read_flood("warm", 500).spawn();
    stage.wait(milliseconds(100)).await;
    stage.by_user(2).within(seconds(3)).read_back("flood/7").await;
    reads.within(seconds(60)).await;
}

/// A writer waits for storage nodes that are at their request limit, instead of abandoning them.
async fn writer_waits_its_turn(stage: &Stage<'_>) {
    stage.upload("warm", kib(60)).await;

    // Hang the disks, so that 80 uploads from each of two users occupy all request slots.
    stage.inject(HungSync, AllStorage).await;
    let floods = [1, 2]
        .map(|user| stage.by_user(user).upload_flood(&format!("flood-{user}"), 80, kib(1)).spawn());
    stage.wait(milliseconds(500)).await;

    // The third user must wait instead of switching nodes. Only keep-alives tell it that the nodes
    // are alive: it has no other transfer, and both of its chunks stall at the same time.
    let upload = stage.by_user(3).upload("calm/a", kib(128)).spawn();
    stage.wait(seconds(2)).await;
    stage.recover(AllStorage).await;

    upload.await;
    for flood in floods {
        flood.await;
    }
    stage.expect_failover_percent_at_most("calm", 0).await;
}
