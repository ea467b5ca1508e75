//! Scenarios about users, their rights and their quotas.

use super::{ScriptedScenario, Stage, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, SlowSync};
use crate::scenario::stage::Nodes::{AllMetadata, Leader, Metadata};
use crate::scenario::stage::tenants::{
    add_tenants, check_tenants, lock_out, read_across_deletion, run_tenants, run_upload_burst,
};
use crate::workload::tenants::{LockOut, UploadBurst};

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("hostile-users", 1, 3, hostile_users)
            .shows(
                "Users who try everything get only what their changing grants and quotas allow \
                 (130, 140, 141).",
            )
            .with_tenants(),
        scripted("read-outlasts-deletion", 1, 1, read_outlasts_deletion)
            .shows(
                "Without rights on history, a read continues for 15 minutes after its file is \
                 deleted, and no longer (140).",
            )
            .with_tenants(),
        scripted("hundred-uploads", 1, 3, hundred_uploads)
            .shows(
                "Of a hundred concurrent uploads, exactly as many succeed as fit into the quota \
                 (131).",
            )
            .with_tenants(),
        scripted("user-removed", 3, 3, user_removed)
            .shows(
                "A removed user is locked out at once, even by the next leader and by storage \
                 nodes (120, 142).",
            )
            .with_tenants(),
        scripted("key-revoked", 3, 3, key_revoked)
            .shows(
                "A revoked key is refused by a new leader that has not yet applied the revocation \
                 (120).",
            )
            .with_tenants(),
        scripted("rights-recovered", 1, 3, rights_recovered)
            .shows(
                "Grants, quotas and usage are the same after a recovery from a backup (130, 140).",
            )
            .with_tenants(),
        scripted("removal-recovered", 1, 3, removal_recovered)
            .shows(
                "After a recovery, neither a user who was removed since the backup nor an unknown \
                 key is served (120, 167).",
            )
            .users_who_know(&[&[1], &[1]]),
    ]
}

/// Lets unprivileged users try random operations, and checks that grants and quotas hold.
async fn hostile_users(stage: &Stage<'_>) {
    let tenants = add_tenants(stage).await;
    run_tenants(stage, &tenants, seconds(6)).await;
    check_tenants(stage, tenants).await;
}

async fn read_outlasts_deletion(stage: &Stage<'_>) {
    let tenants = add_tenants(stage).await;
    read_across_deletion(stage, &tenants).await;
}

/// Starts each kind of burst of concurrent uploads, and checks that it fills the quota exactly.
async fn hundred_uploads(stage: &Stage<'_>) {
    let tenants = add_tenants(stage).await;
    for burst in UploadBurst::ALL {
        run_upload_burst(stage, &tenants, burst).await;
    }
}

/// Checks that a removed user stays locked out, under the current leader and under the next.
async fn user_removed(stage: &Stage<'_>) {
    let tenants = add_tenants(stage).await;
    lock_out(stage, &tenants, LockOut::RemoveUser).await;
    run_tenants(stage, &tenants, milliseconds(300)).await;

    stage.inject(Crash, Leader).await;
    run_tenants(stage, &tenants, seconds(2)).await;
    check_tenants(stage, tenants).await;
}

/// Checks that a new leader refuses a revoked key, even before it has applied its log.
async fn key_revoked(stage: &Stage<'_>) {
    let tenants = add_tenants(stage).await;
    lock_out(stage, &tenants, LockOut::RevokeKey).await;

    stage.blackout().await;
    stage.recover_all().await;

    // Slow down fsync, so that the next leader takes a long time to commit and apply its log.
    stage.inject(SlowSync, AllMetadata).await;
    run_tenants(stage, &tenants, seconds(4)).await;

    stage.recover_all().await;
    stage.until_healthy().await;
    check_tenants(stage, tenants).await;
}

/// Checks that grants, quotas and usage survive a recovery from a metadata backup.
async fn rights_recovered(stage: &Stage<'_>) {
    let tenants = add_tenants(stage).await;
    run_tenants(stage, &tenants, seconds(1)).await;

    let backup = stage.read_backup().await;
    stage.recover_backup(Metadata(1), &backup).await;

    run_tenants(stage, &tenants, seconds(1)).await;
    check_tenants(stage, tenants).await;
}

/// Checks that recovering an older backup does not readmit a user who was removed after it.
async fn removal_recovered(stage: &Stage<'_>) {
    stage.until_healthy().await;
    stage.recover_past_a_removal(Metadata(1)).await;
}
