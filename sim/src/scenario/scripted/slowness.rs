//! Scenarios about slow links, overloaded CPUs, and suspended clients.

use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, Pause, SlowSync};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, Holder, NonHolder, Storage, User};
use crate::scenario::stage::packets::set_link;
use crate::scenario::stage::repair_cost::expect_resent_at_most;
use crate::world::network::Link;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("narrow-uploads", 3, 4, narrow_uploads)
            .shows(
                "Uploads over 1 Mbit/s fill the link, send nothing twice, and let other requests \
                 pass (22).",
            )
            .large_chunks(),
        scripted("narrow-downloads", 3, 3, narrow_downloads)
            .shows("Downloads over 1 Mbit/s fill the link, and read little twice (26).")
            .large_chunks(),
        scripted("narrow-small-files", 3, 4, narrow_small_files)
            .shows("Many small files and a long listing pass a slow link (22, 26)."),
        scripted("narrow-replication", 3, 3, narrow_replication)
            .shows("An upload waits for storage nodes that have slow links (22).")
            .large_chunks(),
        scripted("overloaded-replicas", 3, 3, overloaded_replicas)
            .shows("Replicas that are only busy are not dropped and sent again (22).")
            .large_chunks(),
        scripted("narrow-repair", 3, 4, narrow_repair)
            .shows("Repair finishes replicas that take minutes on a slow link (23).")
            .large_chunks(),
        scripted("distant-members", 3, 3, distant_members)
            .shows("An idle leader keeps a majority whose round trips take 100 ms."),
        scripted("full-datagrams", 1, 3, full_datagrams)
            .shows("A new connection uses the MTU of its route at once (22).")
            .large_chunks(),
        scripted("starved-node", 3, 4, starved_node)
            .shows("A storage node with a tenth of a CPU stays in use (22).")
            .large_chunks(),
        scripted("starved-machine", 3, 4, starved_machine)
            .shows(
                "No chunk is placed again if the client and all storage nodes get a tenth of a \
                 CPU (22).",
            )
            .large_chunks(),
        scripted("client-stands-still", 3, 4, client_stands_still).shows(
            "A client that was suspended finishes its operations, and does not blame the cluster \
             (20, 22).",
        ),
    ]
}

/// Checks that uploads over 1 Mbit/s finish in time, and do not hold up other requests.
async fn narrow_uploads(stage: &Stage<'_>) {
    stage.narrow_link(User(1), 1_000).await;

    // Together, the uploads need 88 s on this link.
    let small = stage.upload_many("up/small", 6, mib(1)).spawn();
    let large = stage.upload("up/large", mib(4)).spawn();

    // Other requests must still get through quickly.
    for _ in 0..4 {
        stage.wait(seconds(10)).await;
        stage.within(seconds(3)).expect_missing("other").await;
    }

    small.within(seconds(60)).await;
    large.within(seconds(40)).await;
    stage.expect_failover_percent_at_most("up", 0).await;
}

/// Checks that one download, and then two concurrent ones, make full use of a 1 Mbit/s link.
async fn narrow_downloads(stage: &Stage<'_>) {
    stage.upload("a", mib(5)).await;
    stage.expect_copies("a", 3).await;
    stage.narrow_link(User(1), 1_000).await;

    // One download of the file needs 44 s on this link.
    stage.read("a").within(seconds(55)).await;
    stage.read_flood("a", 2).within(seconds(110)).await;
}

/// Checks that a large listing and 32 concurrent small transfers finish in time over 1 Mbit/s.
async fn narrow_small_files(stage: &Stage<'_>) {
    // Use long names, so that the listing is large.
    let long_suffix = format!("/{:x<240}", "").repeat(3);
    let names: Vec<String> =
        (0..160).map(|number| format!("long/{number:03}{long_suffix}")).collect();
    for name in &names {
        stage.upload(name, 0).await;
    }

    stage.narrow_link(User(1), 1_000).await;
    stage
        .within(seconds(5))
        .expect_listed("long/", &names.iter().map(String::as_str).collect::<Vec<_>>())
        .await;

    stage.upload_flood("small", 32, kib(60)).within(seconds(25)).await;
    stage.expect_failover_percent_at_most("small", 0).await;

    // The downloads need 16 s. Reads that queue on the link look stuck. The client may repeat one
    // at a time, but reading all three replicas would take 48 s.
    stage.read_flood("small/0", 32).within(seconds(30)).await;
}

/// Checks that an upload waits for storage nodes with 1 Mbit/s links, instead of replacing them.
async fn narrow_replication(stage: &Stage<'_>) {
    stage.narrow_link(AllStorage, 1_000).await;
    // No file may fail over, that is, switch to other storage nodes during its upload.
    stage.upload("up/a", mib(4)).within(seconds(60)).await;
    stage.expect_failover_percent_at_most("up", 0).await;
}

/// Checks that many uploads, each of which gets a small share of every node, send little twice.
async fn overloaded_replicas(stage: &Stage<'_>) {
    stage.narrow_link(AllStorage, 80_000).await;
    stage.upload_flood("up", 8, mib(4)).await;
    expect_resent_at_most(stage, 0).await;
}

/// Checks that repair completes although its only possible target has a very slow link.
async fn narrow_repair(stage: &Stage<'_>) {
    // At 250 kbit/s, a chunk of 1 MiB takes as long as a chunk of the default size takes at 1
    // Mbit/s.
    stage.upload("a", mib(4)).await;
    stage.expect_copies("a", 3).await;

    stage.narrow_link(NonHolder("a"), 250).await;
    let dead_node = stage.inject(Crash, Holder("a", 0, 0)).await;

    // The node is dead after 30 s, and the replicas need 140 s on the link.
    stage.wait(seconds(170)).await;
    stage.within(seconds(30)).expect_repaired("a", 3, dead_node).await;
}

/// Checks that heartbeats alone keep a leader in contact with members that are 100 ms away.
async fn distant_members(stage: &Stage<'_>) {
    stage.narrow_link(AllMetadata, 100_000).await;

    for name in ["a", "b", "c"] {
        stage.wait(seconds(15)).await;
        stage.within(seconds(2)).until_healthy().await;
        stage.upload(name, kib(1)).within(seconds(2)).await;
    }
}

/// Checks that a client's first upload already uses datagrams that fill an Ethernet frame.
async fn full_datagrams(stage: &Stage<'_>) {
    stage.upload("a", kib(500)).await;
    stage.expect_datagrams(1440).await;
}

/// Checks that uploads keep using a storage node that runs only a tenth of the time.
async fn starved_node(stage: &Stage<'_>) {
    // Turn off packet loss. The starved node sends only one keep-alive per period, so losing one
    // would rightly get the node replaced.
    set_link(stage, Storage(1), Link::default()).await;
    stage.starve(Storage(1), milliseconds(500)).await;

    stage.upload_many("up", 4, mib(4)).await;
    stage.expect_failover_percent_at_most("up", 0).await;
}

/// Checks that no chunk needs a new placement if the client and all storage nodes run only a tenth
/// of the time.
async fn starved_machine(stage: &Stage<'_>) {
    for (node, period_ms) in
        [(Storage(1), 310), (Storage(2), 370), (Storage(3), 430), (Storage(4), 490), (User(1), 410)]
    {
        stage.starve(node, milliseconds(period_ms)).await;
    }

    stage.upload_many("up", 3, mib(3)).await;
    stage.expect_failover_percent_at_most("up", 0).await;
    stage.read("up/0").await;
}

/// Checks that a suspended client finishes its transfers afterwards, on the same storage nodes.
async fn client_stands_still(stage: &Stage<'_>) {
    stage.upload("old", mib(2)).await;
    stage.inject(SlowSync, AllMetadata).await;

    // Stagger the uploads, so that the suspension hits them in different phases.
    let mut operations = Vec::new();
    for number in 0..6 {
        operations.push(stage.upload(&format!("up/{number}"), kib(300)).spawn());
        stage.wait(milliseconds(250)).await;
    }
    operations.push(stage.read("old").spawn());
    stage.wait(milliseconds(20)).await;

    // Suspend the client twice. It loses its connections the first time, and is suspended again
    // before it has reconnected.
    for _ in 0..2 {
        stage.inject(Pause, User(1)).await;
        stage.wait(seconds(35)).await;
        stage.recover(User(1)).await;
        stage.wait(milliseconds(30)).await;
    }

    stage.recover_all().await;
    for operation in operations {
        operation.within(seconds(10)).await;
    }
    stage.expect_failover_percent_at_most("up", 0).await;
}
