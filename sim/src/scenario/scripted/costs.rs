//! Scenarios about work that could grow with the size of the cluster.

use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::Crash;
use crate::scenario::stage::CostSheet;
use crate::scenario::stage::Nodes::{Holder, Leader};
use crate::scenario::stage::cost::{
    add_background_files, compare_costs, expect_audit_despite, measure_commands, verify_replicas,
};
use dfs_core::limit::REPAIR_PAGE_MAX;
use dfs_core::settings::SettingKey;

/// The number of files in the smaller cluster.
const FEW_FILES: u64 = 60;
/// The number of files in the larger cluster.
///
/// Some commands read a sample of up to 1,024 files. That must be less than half of the added ones.
const MANY_FILES: u64 = 2_300;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        // Take no Raft snapshot: its cost belongs to all log entries since the previous one.
        scripted("costs-at-two-sizes", 3, 4, costs_at_two_sizes)
            .snapshots_every(100_000)
            .shows("With many more files, routine tasks and commands read and write no more."),
        scripted("scan-under-elections", 3, 1, scan_under_elections)
            .shows("The audit finishes although no leader lasts long enough for a whole pass."),
    ]
}

async fn costs_at_two_sizes(stage: &Stage<'_>) {
    stage.change_settings(&[(SettingKey::BackupIntervalMs, 5_000)]).await;

    add_background_files(stage, 0..FEW_FILES).await;
    let small_costs = measure_jobs(stage, "small").await;

    add_background_files(stage, FEW_FILES..MANY_FILES).await;
    let large_costs = measure_jobs(stage, "large").await;

    compare_costs(stage, &small_costs, &large_costs, MANY_FILES - FEW_FILES).await;
}

/// Measures the commands, and the tasks in several situations. `name` is new in each call.
async fn measure_jobs(stage: &Stage<'_>, name: &'static str) -> CostSheet {
    let mut costs = CostSheet::default();

    // Let backups and the checks of recent writes catch up with the new files.
    stage.upload(name, kib(1)).await;
    stage.wait(seconds(60)).await;

    costs.measure_tasks("at rest", async {}).await;

    let changes = async {
        let file = format!("{name}-purged");
        stage.upload(&file, kib(1)).await;
        stage.delete(&file).await;
        stage.purge(&file).await;
    };
    costs.measure_tasks("after a purge", changes).await;

    let damage = async {
        stage.flip_bit(name, 0, Holder(name, 0, 0)).await;
        verify_replicas(stage, name).await;
    };
    costs.measure_tasks("after damage", damage).await;

    costs.measure_tasks("after an election", replace_leader(stage)).await;

    stage.until_healthy().await;
    measure_commands(stage, &mut costs, name).await;
    costs
}

async fn scan_under_elections(stage: &Stage<'_>) {
    // A pass has three pages, and takes ten seconds.
    let files = 2 * REPAIR_PAGE_MAX as u64 + 1;
    add_background_files(stage, 0..files).await;

    let short_term = async || {
        replace_leader(stage).await;
        stage.wait(seconds(4)).await;
    };
    expect_audit_despite(stage, files, short_term).await;
}

async fn replace_leader(stage: &Stage<'_>) {
    let former_leader = stage.inject(Crash, Leader).await;
    stage.expect_other_leader(former_leader).await;
    stage.recover(former_leader).await;
}
