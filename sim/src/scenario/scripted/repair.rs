//! Scenarios about lost and damaged replicas, and their repair.

use super::health::NOT_SUSPECTED;
use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{
    Crash, EmptyDisk, FailingReads, HungSync, Isolate, Pause, PowerCut, SlowDisk, Unplug,
};
use crate::scenario::stage::Nodes::{
    AllMetadata, AllStorage, Holder, Leader, Metadata, NonHolder, Storage,
};
use crate::scenario::stage::repair::expect_fewest_first;
use dfs_core::settings::SettingKey::HostRepairDelayMs;
use dfs_core::wire::metadata::Health;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("dead-node", 3, 5, dead_node).shows(
            "After a node dies, every chunk gets three verified replicas on other nodes (39).",
        ),
        scripted("two-dead-nodes", 3, 5, two_dead_nodes).shows(
            "After two nodes die, the last replica of a chunk is enough to restore both others \
             (39, 46).",
        ),
        scripted("fewest-first", 3, 5, fewest_first)
            .shows("Chunks with one replica left are repaired before chunks with two (46)."),
        scripted("degraded-heals", 3, 3, degraded_heals).shows(
            "Files that were uploaded while a node was down get all replicas after it returns \
             (23, 40).",
        ),
        scripted("forgotten-copies", 3, 3, forgotten_copies).shows(
            "Replicas are made even if the nodes that had them pending have restarted (40).",
        ),
        scripted("no-target", 3, 4, no_target)
            .shows("Missing replicas that no node can take are made once a node joins (45)."),
        scripted("lost-store", 3, 3, lost_store)
            .shows("The replicas of a node that returns with an empty disk are restored at once."),
        scripted("replaced-copy-returns", 1, 4, replaced_copy_returns).shows(
            "A replaced replica counts again at once if its node returns, and all other replicas \
             are lost.",
        ),
        scripted("rotten-source", 3, 5, rotten_source)
            .shows("A damaged replica is neither counted nor copied by repair (48).")
            .large_chunks(),
        scripted("rotten-beside-held", 3, 4, rotten_beside_held)
            .shows(
                "A damaged replica is not counted if the target of its repair has the chunk \
                 already (41, 48).",
            )
            .large_chunks(),
        scripted("rotten-in-place", 3, 3, rotten_in_place)
            .shows("A damaged replica is replaced on its own node if there is no other node (48).")
            .large_chunks(),
        scripted("rotten-and-read", 3, 3, rotten_and_read)
            .shows(
                "A node reports a replica that a reader finds damaged, and repair replaces it \
                 (28, 48).",
            )
            .large_chunks(),
        scripted("rotten-and-verified", 3, 3, rotten_and_verified)
            .shows(
                "A user verifies all replicas of a file, and repair replaces the damaged ones \
                 (87).",
            )
            .large_chunks(),
        scripted("rotten-at-the-start", 3, 3, rotten_at_the_start)
            .shows(
                "A node reports a replica that it finds damaged when it starts, and repair \
                 replaces it (41, 48).",
            )
            .large_chunks(),
        scripted("unreadable-when-verified", 3, 4, unreadable_when_verified)
            .shows("A replica that its disk cannot read is replaced when repair verifies it (48)."),
        scripted("unreadable-at-the-start", 3, 3, unreadable_at_the_start)
            .shows(
                "A node starts despite an unreadable sector in a chunk, and repair replaces the \
                 replica (48).",
            )
            .large_chunks(),
        scripted("unreadable-in-place", 3, 3, unreadable_in_place).shows(
            "A replica that its disk cannot read is replaced there, even after a restart (48, 87).",
        ),
        scripted("rotten-at-the-target", 3, 4, rotten_at_the_target)
            .shows("Repair replaces an old damaged replica on its target (41, 48).")
            .large_chunks(),
        scripted("unreadable-source", 3, 5, unreadable_source)
            .shows("Temporary read errors lose no replica: repair uses another source (48)."),
        scripted("source-dies", 3, 5, source_dies)
            .shows("Repair continues from other replicas if its source hangs (44)."),
        scripted("target-dies", 3, 6, target_dies).shows(
            "Nodes lose power while repair copies to them: only durable replicas are counted.",
        ),
        scripted("leader-dies-in-repair", 3, 5, leader_dies_in_repair)
            .shows("The next leader completes a repair during which the leader died (39)."),
        scripted("back-in-time", 3, 5, back_in_time).shows(
            "A dead node returns while its replicas are being replaced: none is lost (36, 41).",
        ),
        scripted("old-heartbeats", 3, 5, old_heartbeats)
            .shows("A re-elected leader ignores the heartbeats from its earlier term (37)."),
    ]
}

/// Checks that repair replaces a dead node's replicas, and makes no extra ones.
async fn dead_node(stage: &Stage<'_>) {
    stage.upload("a", mib(3)).await;
    stage.expect_copies("a", 3).await;

    // Kill the first holder of chunk 0. It is declared dead only after 30 s.
    let dead_node = stage.inject(PowerCut, Holder("a", 0, 0)).await;
    stage.wait(seconds(28)).await;
    stage.expect_copies_at_most("a", 3).await;
    stage.expect_repaired("a", 3, dead_node).await;

    // A minute later, each chunk must still have exactly three replicas.
    stage.wait(seconds(60)).await;
    stage.expect_repaired("a", 3, dead_node).await;
    stage.read_back("a").await;
}

/// Kills two of a file's three holders, and checks that repair restores both replicas.
async fn two_dead_nodes(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    // Kill the first two holders of chunk 0, and wait until they are about to be declared dead.
    stage.inject(PowerCut, Holder("a", 0, 0)).await;
    let dead_node = stage.inject(PowerCut, Holder("a", 0, 1)).await;
    stage.wait(seconds(28)).await;

    stage.expect_repaired("a", 3, dead_node).await;
    stage.read_back("a").await;
}

/// Kills two of five nodes, and checks that chunks with only one replica left are repaired first.
async fn fewest_first(stage: &Stage<'_>) {
    stage.upload_many("many", 240, 8000).await;
    stage.until_healthy().await;

    stage.inject(PowerCut, Storage(1)).await;
    stage.inject(PowerCut, Storage(2)).await;
    // Replace the leader too, so that the new one declares both nodes dead at the same time.
    stage.inject(PowerCut, Leader).await;

    // Slow down repair, so that its order can be observed.
    for id in 3..=5 {
        stage.inject(SlowDisk, Storage(id)).await;
        stage.narrow_link(Storage(id), 1_000).await;
    }
    stage.wait(seconds(20)).await;

    // `early_percent_max` is the tolerance for less urgent chunks that are repaired out of turn.
    let early_percent_max = 40;
    expect_fewest_first(stage, "many/", early_percent_max).await;
    stage.read_back("many/7").await;
}

/// Checks that a file uploaded while one of three nodes is down gets its third replica later.
async fn degraded_heals(stage: &Stage<'_>) {
    stage.inject(Crash, Storage(2)).await;
    stage.expect_health(Storage(2), Health::Suspect).await;

    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 2).await;

    stage.recover(Storage(2)).await;
    stage.until_healthy().await;
    stage.expect_copies("a", 3).await;
    stage.expect_copies_at_most("a", 3).await;
    stage.read_back("a").await;
}

/// Checks that a missing third replica is made even if the nodes that should send it restart.
async fn forgotten_copies(stage: &Stage<'_>) {
    stage.inject(Pause, Storage(2)).await;
    stage.upload("a", mib(1)).await;

    // Restart the other two nodes, so that they forget the replicas that they still have to send to
    // node 2.
    stage.inject(Crash, Storage(1)).await;
    stage.inject(Crash, Storage(3)).await;
    stage.recover(Storage(1)).await;
    stage.recover(Storage(3)).await;
    stage.recover(Storage(2)).await;

    stage.until_healthy().await;
    stage.expect_copies("a", 3).await;
    stage.expect_copies_at_most("a", 3).await;
    stage.read_back("a").await;
}

/// Checks that a repair without a spare node waits, and completes when a node returns.
async fn no_target(stage: &Stage<'_>) {
    stage.inject(Crash, Storage(4)).await;
    stage.expect_health(Storage(4), Health::Suspect).await;

    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    // No node can take the lost replicas, so the metadata keeps listing them on the dead node.
    stage.inject(PowerCut, Storage(1)).await;
    stage.wait(seconds(60)).await;
    stage.expect_copies("a", 3).await;

    stage.recover(Storage(4)).await;
    stage.expect_repaired("a", 3, Storage(1)).await;
    stage.read_back("a").await;
}

/// Checks that a node that returns with an empty disk gets its replicas back.
async fn lost_store(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;
    stage.wait(seconds(31)).await;

    stage.inject(EmptyDisk, Storage(1)).await;
    stage.recover(Storage(1)).await;

    // The metadata cluster counts the lost replicas until the node registers again.
    stage.wait(seconds(1)).await;
    stage.until_healthy().await;
    stage.within(seconds(10)).expect_copies("a", 3).await;

    // Read the file from the restored node alone.
    stage.inject(Crash, Storage(2)).await;
    stage.inject(Crash, Storage(3)).await;
    stage.read_back("a").await;
}

/// Checks that repair copies from the intact replica when the other surviving one is damaged.
async fn rotten_source(stage: &Stage<'_>) {
    stage.upload("a", mib(2)).await;
    stage.expect_copies("a", 3).await;

    // Damage chunk 0 on its first holder and chunk 1 on its second. Then kill the third holder.
    stage.flip_bit("a", 0, Holder("a", 0, 0)).await;
    stage.flip_bit("a", 1, Holder("a", 1, 1)).await;

    let dead_node = stage.inject(PowerCut, Holder("a", 0, 2)).await;
    stage.wait(seconds(28)).await;
    stage.expect_repaired("a", 3, dead_node).await;
    stage.read_back("a").await;
}

/// Checks that repair detects a damaged source even if the target has the chunk already.
async fn rotten_beside_held(stage: &Stage<'_>) {
    stage.upload("a", kib(512)).await;
    stage.expect_copies("a", 3).await;

    // Let repair replace a holder, which then returns with a surplus replica.
    let dead_node = stage.inject(PowerCut, Holder("a", 0, 2)).await;
    stage.wait(seconds(28)).await;
    stage.expect_repaired("a", 3, dead_node).await;
    stage.recover(dead_node).await;
    stage.until_healthy().await;

    // Restart all storage nodes, so that no replica counts as verified.
    stage.inject(PowerCut, AllStorage).await;
    stage.recover(AllStorage).await;
    stage.until_healthy().await;

    // Kill one holder and damage another. Only the last one and the surplus replica may count.
    let dead_node = stage.inject(PowerCut, Holder("a", 0, 2)).await;
    stage.flip_bit("a", 0, Holder("a", 0, 0)).await;
    stage.wait(seconds(28)).await;
    stage.expect_repaired("a", 2, dead_node).await;

    // Repair avoids the node of the damaged replica for a minute, and then replaces the replica
    // there.
    stage.wait(seconds(50)).await;
    stage.expect_repaired("a", 3, dead_node).await;
    stage.read_back("a").await;
}

/// Checks that a damaged replica is replaced on its own node if all three nodes are holders.
async fn rotten_in_place(stage: &Stage<'_>) {
    stage.upload("a", mib(2)).await;
    stage.expect_copies("a", 3).await;

    // Damage chunk 0 on node 1, and chunk 1 on node 2.
    stage.flip_bit("a", 0, Storage(1)).await;
    stage.flip_bit("a", 1, Storage(2)).await;

    // Wipe node 3, so that repair reads the other replicas and finds the damage.
    stage.inject(EmptyDisk, Storage(3)).await;
    stage.recover(Storage(3)).await;
    stage.until_healthy().await;
    stage.wait(seconds(60)).await;
    stage.expect_repaired("a", 3, None).await;

    // Read the file from each of the two repaired nodes alone.
    stage.inject(PowerCut, Storage(3)).await;
    stage.inject(PowerCut, Storage(2)).await;
    stage.read_back("a").await;

    stage.inject(PowerCut, Storage(1)).await;
    stage.recover(Storage(2)).await;
    stage.read_back("a").await;
}

/// Checks that damage found by readers is repaired, so that the file outlives its intact replica.
async fn rotten_and_read(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    // Damage chunk 0 on two nodes, and read the file 20 times, so that readers hit both.
    stage.flip_bit("a", 0, Storage(1)).await;
    stage.flip_bit("a", 0, Storage(2)).await;
    stage.read_flood("a", 20).await;

    stage.wait(seconds(100)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(PowerCut, Storage(3)).await;
    stage.read_back("a").await;
}

/// Checks that `verify` counts two damaged replicas, and none once repair has replaced them.
async fn rotten_and_verified(stage: &Stage<'_>) {
    stage.upload("a", mib(2)).await;
    stage.expect_copies("a", 3).await;
    stage.expect_damaged("a", 0).await;

    // Damage chunk 0 on node 1, and chunk 1 on node 2.
    stage.flip_bit("a", 0, Storage(1)).await;
    stage.flip_bit("a", 1, Storage(2)).await;
    stage.expect_damaged("a", 2).await;

    // Repair avoids the node of a damaged replica for a minute, and then replaces the replica
    // there.
    stage.wait(seconds(80)).await;
    stage.expect_copies("a", 3).await;
    stage.expect_damaged("a", 0).await;
}

/// Checks that a replica is repaired if its node finds it damaged during startup.
async fn rotten_at_the_start(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    // Damage the replica before the index is saved, so that the node checks the record when it
    // starts.
    stage.flip_bit("a", 0, Storage(1)).await;
    restart_and_repair(stage).await;
}

/// Restarts storage node 1, which has an unusable replica of the file `a`, and waits for repair.
///
/// Then reads the file from this node alone.
async fn restart_and_repair(stage: &Stage<'_>) {
    stage.inject(PowerCut, Storage(1)).await;
    stage.recover(Storage(1)).await;
    stage.until_healthy().await;

    stage.wait(seconds(100)).await;
    stage.expect_repaired("a", 3, None).await;

    stage.inject(PowerCut, Storage(3)).await;
    stage.inject(PowerCut, Storage(2)).await;
    stage.read_back("a").await;
}

/// Checks that a node starts despite an unreadable sector in `a`, and later serves both files.
async fn unreadable_at_the_start(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.upload("b", mib(1)).await;
    stage.expect_copies("a", 3).await;
    stage.expect_copies("b", 3).await;

    // Break the sector before the index is saved, so that the node reads the records when it
    // starts.
    stage.break_sector("a", 0, Storage(1)).await;
    restart_and_repair(stage).await;
    stage.read_back("b").await;
}

/// Checks that repair replaces a replica that turns out to be unreadable when it is verified.
async fn unreadable_when_verified(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    // Leave chunk 3 with one readable replica.
    stage.break_sector("a", 3, Holder("a", 0, 0)).await;
    stage.break_sector("a", 3, Holder("a", 0, 1)).await;

    // Repair verifies all replicas of a chunk before it deletes one of them.
    stage.set_replication("a", 2).await;
    stage
        .expect_status("an unreadable copy was replaced", |status| status.repair.copies_made == 1)
        .await;

    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// Checks that an unreadable replica is replaced on its own node, even if the node restarts first.
async fn unreadable_in_place(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    // Wait until the index is saved, so that a restarting node does not read its records.
    stage.wait(seconds(15)).await;

    // Make chunk 3 unreadable on node 1. Verifying the file finds this one bad replica.
    stage.break_sector("a", 3, Storage(1)).await;
    stage.expect_damaged("a", 1).await;

    // Let the node report the damage. After its restart, the node assumes that the replica is
    // intact.
    stage.wait(seconds(1)).await;
    restart_and_repair(stage).await;
}

/// Checks that repair does not reuse an old, damaged replica that its target still has.
async fn rotten_at_the_target(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    // Wait until the index is saved, so that the node does not notice the damage when it starts.
    stage.wait(seconds(15)).await;
    stage.flip_bit("a", 0, Holder("a", 0, 2)).await;

    // Let repair replace the node with the damaged replica, and then bring the node back.
    let dead_node = stage.inject(PowerCut, Holder("a", 0, 2)).await;
    stage.wait(seconds(28)).await;
    stage.expect_repaired("a", 3, dead_node).await;
    stage.recover(dead_node).await;
    stage.until_healthy().await;

    // The node with the old, damaged replica is now the only possible target for repair.
    let dead_node = stage.inject(PowerCut, Holder("a", 0, 0)).await;
    stage.wait(seconds(28)).await;
    stage.expect_repaired("a", 3, dead_node).await;
    stage.read_back("a").await;
}

/// Checks that temporary read errors during a repair do not get a replica recorded as damaged.
async fn unreadable_source(stage: &Stage<'_>) {
    stage.upload("a", mib(12)).await;
    stage.expect_copies("a", 3).await;

    // Kill the first holder to start a repair, and make the reads of the second holder fail.
    stage.inject(PowerCut, Holder("a", 0, 0)).await;
    let failing_node = stage.inject(FailingReads, Holder("a", 0, 1)).await;
    stage.wait(seconds(60)).await;
    stage.expect_no_damage(failing_node).await;
    stage.expect_copies("a", 3).await;

    stage.recover_all().await;
    stage.until_healthy().await;
    stage.read_back("a").await;
}

/// Checks that a file regains three replicas although a source hangs during its repair.
async fn source_dies(stage: &Stage<'_>) {
    stage.upload("a", mib(2)).await;
    stage.expect_copies("a", 3).await;

    // Repair begins after 30 s, when the first holder is declared dead. Then pause the second.
    stage.inject(PowerCut, Holder("a", 0, 0)).await;
    stage.wait(seconds(31)).await;
    stage.inject(Pause, Holder("a", 0, 1)).await;
    stage.wait(seconds(50)).await;

    stage.recover_all().await;
    stage.until_healthy().await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;
}

/// Cuts the power of repair targets, to check that only durable replicas are counted.
async fn target_dies(stage: &Stage<'_>) {
    stage.upload("a", mib(2)).await;
    stage.expect_copies("a", 3).await;

    let target = stage.inject(HungSync, NonHolder("a")).await;
    stage.inject(PowerCut, Holder("a", 0, 0)).await;

    // Repair begins, and the replicas that reach the target never become durable.
    stage.wait(seconds(36)).await;
    stage.inject(PowerCut, target).await;
    stage.inject(SlowDisk, AllStorage).await;
    stage.wait(seconds(15)).await;
    stage.recover(target).await;

    // Cut the power of four nodes in turn, while their slow disks may have unsynced replicas.
    for (delay_ms, id) in [(400, 1), (450, 2), (500, 3), (550, 4)] {
        stage.wait(milliseconds(delay_ms)).await;
        stage.inject(PowerCut, Storage(id)).await;
        stage.wait(milliseconds(600)).await;
        stage.recover(Storage(id)).await;
    }

    stage.wait(seconds(20)).await;
    stage.recover_all().await;
    stage.until_healthy().await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;
}

/// Kills the leader just as repair begins, 30 s after a holder has lost power.
async fn leader_dies_in_repair(stage: &Stage<'_>) {
    stage.upload("a", mib(3)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(PowerCut, Holder("a", 0, 0)).await;
    stage.wait(seconds(30)).await;
    stage.inject(PowerCut, Leader).await;

    stage.wait(seconds(35)).await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;
}

/// Checks that no replica is lost if a node returns just after it was declared dead (30 s).
async fn back_in_time(stage: &Stage<'_>) {
    stage.upload("a", mib(2)).await;
    stage.expect_copies("a", 3).await;

    let node = stage.inject(PowerCut, Holder("a", 0, 0)).await;
    stage.wait(seconds(31)).await;
    stage.recover(node).await;
    stage.until_healthy().await;

    stage.expect_copies("a", 3).await;
    stage.wait(seconds(30)).await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;
}

/// Checks that a re-elected leader does not judge nodes by the heartbeats of its earlier term.
async fn old_heartbeats(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    // Force several elections, so that an earlier leader is likely to be elected again.
    for _ in 0..3 {
        let old_leader = stage.inject(Isolate, Leader).await;
        stage.expect_other_leader(old_leader).await;
        // Wait until the last heartbeats that the old leader received are old enough to make the
        // nodes look dead.
        stage.wait(seconds(34)).await;
        stage.recover(old_leader).await;
        stage.until_healthy().await;

        for id in 1..=3 {
            stage.expect_health_for(milliseconds(100), Storage(id), NOT_SUSPECTED).await;
        }
    }

    stage.inject(Crash, Metadata(3)).await;
    stage.expect_health_for(seconds(3), Storage(1), NOT_SUSPECTED).await;
    stage.recover(AllMetadata).await;

    stage.expect_copies_at_most("a", 3).await;
    stage.read_back("a").await;
}

/// Checks that a replica that repair has replaced counts again if it is the only one left.
async fn replaced_copy_returns(stage: &Stage<'_>) {
    stage.change_settings(&[(HostRepairDelayMs, 0)]).await;
    stage.upload("a", kib(10)).await;
    stage.expect_copies("a", 3).await;

    for fault in [PowerCut, Unplug] {
        let offline_node = stage.inject(fault, Holder("a", 0, 0)).await;
        stage.expect_repaired("a", 3, offline_node).await;

        // Wipe all other disks, so that only the replaced replica is left.
        for other in (1..=4).map(Storage).filter(|other| *other != offline_node) {
            stage.inject(EmptyDisk, other).await;
        }
        stage.recover_all().await;

        stage.wait(seconds(60)).await;
        stage.read_back("a").await;
        stage.expect_repaired("a", 3, None).await;
    }
}
