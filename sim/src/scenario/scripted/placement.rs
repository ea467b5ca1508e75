//! Scenarios about failure domains, rebalancing, and changes of the replication factor.

use super::space::minutes;
use super::{ScriptedScenario, Stage, kib, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, PowerCut};
use crate::scenario::stage::Nodes::{Holder, Leader, Storage};
use dfs_core::settings::SettingKey::{DrainAfterErrors, RebalanceMibPerS, RebalanceMinMib};
use dfs_core::wire::metadata::NodeMode::{Active, Draining};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("zones", 1, 6, zones)
            .shows("Uploads and repair put the replicas of a chunk into different zones (95)."),
        scripted("zone-changed", 3, 5, zone_changed).shows(
            "Replicas move to a node that is now in a zone of its own, even across an election \
             (95).",
        ),
        scripted("rebalanced", 1, 4, rebalanced)
            .shows("An empty node gets its share within the budget, and then nothing moves (50)."),
        scripted("replication-changed", 1, 5, replication_changed).shows(
            "A file's replication can be raised and lowered, but shared chunks keep the highest \
             one (96).",
        ),
        scripted("failing-disk", 1, 4, failing_disk)
            .shows("A node whose disk damages more and more chunks is drained (97)."),
        scripted("events", 3, 4, events).shows(
            "The event log reports a node's death and the repair, even after an election (98).",
        ),
    ]
}

/// Puts six nodes into three zones, and checks that each zone keeps one replica of every chunk.
async fn zones(stage: &Stage<'_>) {
    stage.change_settings(&[(RebalanceMibPerS, 0)]).await;
    for node in 1..=6 {
        stage.move_to_zone(Storage(node), node.div_ceil(2)).await;
    }

    // Each of the 40 files is one chunk. Consecutive pairs of nodes form a zone.
    stage.upload_many("a", 40, 100).await;
    stage
        .expect_chunks("each zone has all", |chunk_counts| {
            chunk_counts.chunks(2).all(|zone| zone[0] + zone[1] == 40)
        })
        .await;

    // Node 2 is the only other node in this zone, so it must take over all replicas of node 1.
    stage.inject(Crash, Storage(1)).await;
    stage.expect_chunk_count(Storage(2), 40).await;
}

/// Moves node 5 to a zone of its own, and checks that it gets one replica of each of 40 chunks.
async fn zone_changed(stage: &Stage<'_>) {
    stage.upload_many("a", 40, 100).await;
    // Wait until late replicas are reported. The move restarts the node, which would lose its
    // pending reports.
    stage.wait(seconds(10)).await;

    let new_zone = 1;
    stage.move_to_zone(Storage(5), new_zone).await;
    stage.expect_chunk_count(Storage(5), 40).await;

    // After an election, node 5 (index 4) must keep its replicas, and each chunk must have three.
    stage.inject(PowerCut, Leader).await;
    stage
        .expect_chunks("the old copies are gone", |chunks| {
            chunks[4] == 40 && chunks.iter().sum::<u64>() == 120
        })
        .await;
    stage
        .expect_status_for(minutes(1), "nothing moves twice", |status| {
            status.repair.balance.moves == 0
        })
        .await;
}

/// Checks that rebalancing fills an empty fourth node at a limited rate, and then stops.
async fn rebalanced(stage: &Stage<'_>) {
    stage.change_settings(&[(RebalanceMinMib, 0), (RebalanceMibPerS, 1)]).await;

    // Keep node 4 empty during the upload.
    stage.set_mode(Storage(4), Draining).await;
    stage.upload("a", mib(16)).await;
    stage.wait(minutes(1)).await;

    // At 1 MiB/s, node 4 cannot receive its whole share of 12 MiB in the first five seconds.
    stage.set_mode(Storage(4), Active).await;
    stage
        .expect_status_for(seconds(5), "the budget holds", |status| {
            status.repair.balance.bytes < mib(9)
        })
        .await;
    stage.until_balanced().await;

    // The file has 256 chunks with three replicas each, so an even share is 768 / 4 = 192.
    stage
        .expect_chunks("all have about a quarter", |chunks| {
            chunks.iter().sum::<u64>() == 768
                && chunks.iter().all(|chunks| (175..=200).contains(chunks))
        })
        .await;
    stage
        .expect_status_for(minutes(2), "no more moves than needed", |status| {
            status.repair.balance.moves <= 192
        })
        .await;
    stage.read_back("a").await;
}

/// Raises and lowers the replication of a five-chunk file, and counts the stored replicas.
async fn replication_changed(stage: &Stage<'_>) {
    let expect_replication = async |replicas: u64| {
        stage
            .expect_chunks("all copies are stored", |chunks| {
                chunks.iter().sum::<u64>() == 5 * replicas
            })
            .await
    };

    stage.upload("a", kib(300)).await;
    stage.set_replication("a", 5).await;
    expect_replication(5).await;

    // The copy shares the chunks, and still needs five replicas of them.
    stage.copy("a", "b").await;
    stage.set_replication("a", 3).await;
    stage.wait(minutes(1)).await;
    expect_replication(5).await;

    stage.set_replication("b", 4).await;
    expect_replication(4).await;
    stage.read_back("a").await;
}

/// Checks that a node is drained after three disk errors, and that an operator can cancel this.
async fn failing_disk(stage: &Stage<'_>) {
    stage.change_settings(&[(DrainAfterErrors, 3)]).await;
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    // The node is already active. This step only resolves the holder to a fixed node.
    let node = stage.set_mode(Holder("a", 0, 0), Active).await;
    stage.wait(seconds(5)).await;
    for chunk in 0..3 {
        stage.flip_bit("a", chunk, node).await;
    }
    stage.expect_damaged("a", 3).await;

    stage.expect_events(&["started draining after 3 disk errors"]).await;
    stage.until_drained(node).await;

    stage.set_mode(node, Active).await;
    stage
        .expect_status_for(minutes(1), "the drain stays cancelled", |status| {
            status.storage_troubled.is_empty()
        })
        .await;
}

/// Checks that the events of a node's death and of the repair of five chunks survive an election.
async fn events(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    let node = stage.inject(Crash, Holder("a", 0, 0)).await;
    stage.expect_repaired("a", 3, node).await;
    stage.wait(seconds(5)).await;

    stage.inject(PowerCut, Leader).await;
    stage
        .expect_events(&[
            "joined",
            "was marked suspect",
            "was marked dead: no heartbeat",
            "found 5 missing copies",
            "creating 5 copies",
            "became the leader",
        ])
        .await;
}
