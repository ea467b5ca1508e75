//! Scenarios in which each background task of a node panics.

use super::{ScriptedScenario, Stage, kib, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, CutOff, EmptyDisk, Isolate};
use crate::cluster::task_panic::{Reaction, reaction_to, tasks_of};
use crate::scenario::stage::Nodes::{self, AllStorage, Follower, Holder, Leader, Storage};
use crate::scenario::stage::certificates::{rotate_issuer, until_renewed};
use crate::scenario::stage::task_panic::{expect_panic, inject_panic, panic_in_client};
use dfs_core::settings::SettingKey;
use dfs_core::types::id::Role;
use dfs_core::types::task::TaskName;
use dfs_core::types::task::TaskName::*;
use dfs_transport::world::Intensity;

/// The tasks that small uploads do not start. Separate scenarios below cover them.
const OCCASIONAL_TASKS: [TaskName; 10] = [
    ClusterId,
    RepairScan,
    CodingProgress,
    AutomaticDrain,
    Replication,
    ReplicationTimer,
    PeerProbe,
    BackupFetch,
    BackupCheck,
    ChunkWrites,
];

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("panics-in-the-leader", 3, 4, async |stage| {
            panic_in_each_task(stage, Role::Metadata, Leader).await
        })
        .with_root()
        .shows(
            "After a panic in any task of the leader, its actor restarts or the node exits with \
             the reason (66).",
        ),
        scripted("panics-in-a-storage-node", 1, 4, async |stage| {
            panic_in_each_task(stage, Role::Storage, Storage(1)).await
        })
        .with_root()
        .shows("The same holds for a storage node (66)."),
        scripted("panics-in-repair", 1, 5, panics_in_repair).shows(
            "Lost replicas are replaced although the tasks that plan and make them panic (66).",
        ),
        scripted("panics-in-a-partition", 1, 3, panics_in_a_partition).shows(
            "Pending replicas are made although the tasks that wait for their target panic (66).",
        ),
        scripted("panics-in-backups", 1, 3, panics_in_backups)
            .shows("Backups of the metadata continue after a panic (66)."),
        scripted("panic-in-coding", 1, 6, panic_in_coding)
            .shows("Erasure coding continues after a panic (66)."),
        scripted("panic-in-a-drain", 1, 4, panic_in_a_drain)
            .shows("A disk that keeps failing is drained although the first attempt panics (66)."),
        scripted("panic-while-joining", 3, 3, panic_while_joining).shows(
            "A metadata node with a new disk joins although a task panics before it knows its \
             cluster (66).",
        ),
        scripted("panic-while-writing", 1, 3, panic_while_writing)
            .large_chunks()
            .shows("An upload completes although the thread that writes a replica panics (66)."),
        scripted("panics-in-a-client", 1, 3, panics_in_a_client)
            .with_root()
            .shows("A client has no supervisor, and restarts its background tasks itself (66)."),
        scripted("endless-panics", 3, 3, endless_panics)
            .shows("A node whose task keeps panicking exits with the reason (66)."),
    ]
}

/// Makes each regular task of `role` panic on `nodes`, and then checks that repair works.
async fn panic_in_each_task(stage: &Stage<'_>, role: Role, nodes: Nodes) {
    rotate_issuer(stage).await;
    until_renewed(stage).await;
    stage.upload("first", kib(300)).await;

    // Inject the fatal panics first, so that the final repair runs on restarted actors instead of a
    // new process.
    let tasks = tasks_of(role).into_iter().filter(|task| !OCCASIONAL_TASKS.contains(task));
    let (fatal_tasks, restartable_tasks): (Vec<_>, Vec<_>) =
        tasks.partition(|task| reaction_to(*task) == Reaction::Exits);

    for task in fatal_tasks {
        let node = inject_panic(stage, task, nodes).await;
        stage.upload_many(task.as_str(), 8, kib(20)).await;
        expect_panic(stage, task, node).await;

        stage.recover(node).await;
        stage.until_healthy().await;
    }

    // Upload enough files that each node becomes a primary, and opens connections to the others.
    stage.upload_many("more", 32, kib(20)).await;

    // Make each task panic twice. The second panic proves that the task was restarted.
    for task in restartable_tasks.into_iter().flat_map(|task| [task; 2]) {
        let node = inject_panic(stage, task, nodes).await;
        stage.overwrite("first", kib(20)).await;
        expect_panic(stage, task, node).await;
        // Space the panics out, so that they stay within the supervisor's restart limit.
        stage.wait(Intensity::DEFAULT.within / 4).await;
    }

    // Crash the second holder of chunk 0. Repair must restore three replicas without it.
    let lost_node = stage.inject(Crash, Holder("first", 0, 1)).await;
    stage.expect_repaired("first", 3, lost_node).await;
}

/// Lost replicas are replaced although the tasks that plan and copy them panic.
async fn panics_in_repair(stage: &Stage<'_>) {
    stage.upload("file", kib(300)).await;

    for (task, nodes) in [(RepairScan, Leader), (Replication, AllStorage)] {
        // Crash the first holder of chunk 0, so that repair runs the task.
        let lost_node = stage.inject(Crash, Holder("file", 0, 0)).await;
        let nodes = inject_panic(stage, task, nodes).await;
        expect_panic(stage, task, nodes).await;

        stage.expect_repaired("file", 3, lost_node).await;
        stage.recover(lost_node).await;
        stage.until_healthy().await;
        stage.overwrite("file", kib(300)).await;
    }
}

/// A partitioned node gets its replicas later, although the tasks that wait for it panic.
async fn panics_in_a_partition(stage: &Stage<'_>) {
    for task in [ReplicationTimer, PeerProbe] {
        inject_panic(stage, task, AllStorage).await;
        let target = stage.inject(CutOff, Storage(3)).await;
        stage.upload(task.as_str(), kib(300)).await;
        expect_panic(stage, task, AllStorage).await;

        stage.recover(target).await;
        stage.expect_copies(task.as_str(), 3).await;
    }
}

/// Metadata backups continue after a storage node's backup tasks panic.
async fn panics_in_backups(stage: &Stage<'_>) {
    stage.change_settings(&[(SettingKey::BackupIntervalMs, 30_000)]).await;

    // A node checks a backup only after fetching it, so each panic proves that backups continued
    // after the previous one.
    for task in [BackupFetch, BackupCheck, BackupFetch] {
        let node = inject_panic(stage, task, Storage(1)).await;
        stage.overwrite("file", kib(20)).await;
        expect_panic(stage, task, node).await;
    }
}

/// Erasure coding of a file continues after the leader's coding task panics.
async fn panic_in_coding(stage: &Stage<'_>) {
    stage.upload("file", mib(2)).await;

    let leader = inject_panic(stage, CodingProgress, Leader).await;
    stage.change_settings(&[(SettingKey::Erasure, 1), (SettingKey::ErasureAfterMs, 0)]).await;
    expect_panic(stage, CodingProgress, leader).await;

    // The replicas occupy only three of the six nodes, so a chunk on every node proves that the
    // file was coded.
    stage.expect_chunks("every node has a shard", |chunks| !chunks.contains(&0)).await;
}

/// A disk with errors is drained automatically, although the first attempt panics.
async fn panic_in_a_drain(stage: &Stage<'_>) {
    stage.change_settings(&[(SettingKey::DrainAfterErrors, 1)]).await;
    stage.upload("file", kib(20)).await;
    let file = stage.current_version("file").await;

    // Corrupt a replica of chunk 0, and verify the file so that its node notices the error.
    let cause_error = async || {
        stage.wait(seconds(15)).await;
        stage.flip_bit("file", 0, Holder("file", 0, 0)).await;
        stage.expect_verified(&file, "all replicas are read", |_| true).await;
    };

    let leader = inject_panic(stage, AutomaticDrain, Leader).await;
    cause_error().await;
    expect_panic(stage, AutomaticDrain, leader).await;
    stage.expect_repaired("file", 3, None).await;

    // Cause another error, because the restarted actor, like a new leader, counts only new errors.
    cause_error().await;
    stage.expect_events(&["started draining after"]).await;
}

/// A wiped metadata node survives a panic in the task that waits for the cluster's id.
///
/// The checks after every scenario then require that the node joins.
async fn panic_while_joining(stage: &Stage<'_>) {
    // Restart the node in isolation, so that it cannot learn the id yet.
    let node = stage.inject(EmptyDisk, Follower).await;
    stage.inject(Isolate, node).await;
    stage.undo(EmptyDisk, node).await;

    inject_panic(stage, ClusterId, node).await;
    expect_panic(stage, ClusterId, node).await;
}

/// An upload completes although the thread that writes one of its replicas panics.
async fn panic_while_writing(stage: &Stage<'_>) {
    let node = inject_panic(stage, ChunkWrites, Storage(1)).await;
    stage.upload("file", mib(3)).await;
    expect_panic(stage, ChunkWrites, node).await;

    stage.recover(node).await;
    stage.expect_copies("file", 3).await;
}

/// A client restarts its own background tasks. A task's second panic proves its restart.
async fn panics_in_a_client(stage: &Stage<'_>) {
    for task in [ClientUpkeep, ClientUpkeep, CertificateExpiry] {
        panic_in_client(stage, task).await;
        stage.overwrite("file", kib(20)).await;
    }
}

/// A node whose task panics more often than its restart limit allows exits with the reason.
async fn endless_panics(stage: &Stage<'_>) {
    let leader = stage.leader().await;
    // Tell the checks that this node is allowed to exit.
    stage.excuse(leader).await;

    for _ in 0..=Intensity::DEFAULT.restarts {
        inject_panic(stage, SessionExpiry, leader).await;
        stage.wait(seconds(1)).await;
    }

    stage.expect_exit(leader, "SessionWatcher failed 6 times").await;
}
