//! Scenarios that count the calls and log entries of everyday work.
//!
//! Those that compare durations have three metadata nodes. The others need only one.

use super::{ScriptedScenario, Stage, milliseconds, scripted, seconds};
use crate::scenario::stage::Nodes::AllStorage;
use crate::scenario::stage::budget::check_budgets;
use crate::workload::budget::FULL_TREE_FILES;
use dfs_core::wire::metadata::DelegationMode::{NewFiles, WriteBack};

pub(super) fn all() -> Vec<ScriptedScenario> {
    let scenarios = [
        scripted("budget-small-tree", 1, 1, small_tree)
            .shows("Programs read a small tree with few calls, and then from the mount's caches."),
        scripted("budget-full-tree", 1, 1, full_tree)
            .shows("Programs read 2,000 files with few calls, and a minute later from the caches."),
        scripted("budget-lone-writer", 1, 1, lone_writer)
            .shows("A mount that unpacks and removes a tree alone pays nothing for its leases."),
        scripted("budget-small-writes", 1, 1, small_writes)
            .shows("Programs write a small tree with about two log entries for each file."),
        scripted("budget-full-writes", 1, 1, full_writes)
            .shows("Programs write 2,000 files with about two log entries for each."),
        scripted("budget-small-write-back", 1, 1, small_write_back)
            .shows("With write-back, the files of a small tree share log entries."),
        scripted("budget-full-write-back", 1, 1, full_write_back)
            .shows("With write-back, programs write 2,000 files with at most 300 log entries."),
        scripted("budget-synced-writes", 3, 3, synced_writes).shows(
            "A synced write takes one log entry and one sync on each disk, which a queue shares.",
        ),
        scripted("budget-sqlite-undelegated", 1, 1, sqlite_undelegated)
            .shows("A transaction of SQLite takes six log entries without a delegation."),
        scripted("budget-slow-disk", 1, 3, slow_disk).shows(
            "Synced writes do not wait for a slow disk, yet get all replicas without repair.",
        ),
        scripted("budget-late-replicas-lost", 1, 3, late_replicas_lost)
            .shows("Late replicas are recorded even if all nodes lose power before their report."),
        scripted("budget-turns", 3, 1, turns)
            .shows("Two mounts that replace a file in turn stay within a budget of calls."),
        scripted("budget-long-turns", 3, 1, long_turns)
            .shows("Delegations do not slow down two mounts whose turns are short bursts."),
        scripted("budget-hundred-readers", 3, 1, hundred_readers)
            .shows("A writer keeps half of its speed in a directory that a hundred mounts read."),
        scripted("budget-hundred-mounts", 3, 1, hundred_mounts)
            .shows("A hundred mounts with one client file write, lock and outlast an election."),
        scripted("budget-shared-parent", 1, 1, shared_parent)
            .shows("Mounts that work in separate directories pay nothing for their common parent."),
        scripted("budget-unused-mount", 1, 1, unused_mount)
            .shows("An unused mount only asks for the metadata nodes, every five minutes."),
        scripted("budget-read-storm", 1, 2, read_storm)
            .shows("Two hundred clients overload the storage nodes of one file, and all finish."),
        scripted("budget-eight-streams", 1, 1, eight_streams).shows(
            "Eight files of a mount stream at once, without temporary files or short reads.",
        ),
        scripted("budget-paused-readers", 1, 1, paused_readers).shows(
            "A hundred readers stay within a mount's memory, and return it when they pause.",
        ),
        scripted("budget-shuffled", 1, 1, shuffled)
            .shows("Leases add no calls and few bytes to shuffled reads that overflow the caches."),
        scripted("budget-scattered", 1, 1, scattered)
            .shows("Direct reads of an edited file need no calls, even between synced writes."),
        scripted("budget-short-reads", 1, 1, short_reads)
            .shows("A scattered read of 4 KiB transfers little more than its own bytes (12)."),
        scripted("budget-no-holders", 3, 1, no_holders)
            .shows("While nobody holds a lease, the client and S3 are as fast as with leases off.")
            .with_gateways(),
    ];
    scenarios.into_iter().map(ScriptedScenario::with_tenants).collect()
}

async fn small_tree(stage: &Stage<'_>) {
    let pauses = [milliseconds(1500)];
    check_budgets(stage, async |test| test.read_project(100, &pauses).await).await;
}

async fn full_tree(stage: &Stage<'_>) {
    let pauses = [milliseconds(1500), seconds(60)];
    check_budgets(stage, async |test| test.read_project(FULL_TREE_FILES, &pauses).await).await;
}

async fn lone_writer(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.write_alone(60).await).await;
}

async fn small_writes(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.write_project(100, NewFiles).await).await;
}

async fn full_writes(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.write_project(FULL_TREE_FILES, NewFiles).await).await;
}

async fn small_write_back(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.write_project(100, WriteBack).await).await;
}

async fn full_write_back(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.write_project(FULL_TREE_FILES, WriteBack).await).await;
}

async fn synced_writes(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.write_and_sync().await).await;
}

async fn sqlite_undelegated(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.commit_without_delegation().await).await;
}

async fn slow_disk(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.write_beside_slow_disk().await).await;
}

async fn late_replicas_lost(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.leave_replicas_late().await).await;
    stage.blackout().await;
    stage.recover_all().await;

    // Repair first leaves the replicas to their primaries.
    stage.wait(seconds(45)).await;
    stage
        .expect_status("all chunks have three replicas", |status| {
            status.survival.all.tolerance().is_some_and(|tolerance| tolerance.disks == 2)
        })
        .await;
}

async fn turns(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.take_turns(50, 1).await).await;
}

async fn long_turns(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.take_turns(6, 10).await).await;
}

async fn hundred_readers(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.write_among_readers(100).await).await;
}

async fn shared_parent(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.share_parent(4).await).await;
}

async fn hundred_mounts(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.share_client_file(100).await).await;
}

async fn unused_mount(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.leave_mount_unused().await).await;
}

async fn read_storm(stage: &Stage<'_>) {
    // Simulated HDDs have no page cache, which would serve these reads without any delay.
    stage.use_hdds(AllStorage).await;
    check_budgets(stage, async |test| test.read_all_at_once(200).await).await;
}

async fn eight_streams(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.stream_files(8).await).await;
}

async fn paused_readers(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.pause_readers(100).await).await;
}

async fn shuffled(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.read_beyond_caches().await).await;
}

async fn scattered(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.use_edited_file().await).await;
}

async fn short_reads(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.read_scattered_pages().await).await;
}

async fn no_holders(stage: &Stage<'_>) {
    check_budgets(stage, async |test| test.work_without_holders().await).await;
}
