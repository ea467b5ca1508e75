//! Scenarios about S3 users.

use super::{ScriptedScenario, Stage, scripted, seconds};
use crate::cluster::fault::FaultKind::Crash;
use crate::scenario::stage::Nodes::{Leader, Metadata};
use crate::scenario::stage::objects::{
    add_object_users, check_object_users, end_uploads_in_every_way, jump_clocks,
    let_object_users_work, let_version_expire, object_step, overtake_delete, race_conditions,
    revoke_credentials, run_matrix,
};
use crate::scenario::stage::policy::move_published_directory;

/// A clock jump that outlasts an object's retention, but does not expire any certificate.
const SIXTY_DAYS_MS: i64 = 60 * 24 * 3600 * 1000;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("every-interface", 3, 3, every_interface)
            .shows(
                "Gateways, a mount and a client agree on each key, even if gateways or the leader \
                 crash (151, 153).",
            )
            .with_gateways(),
        scripted("matrix", 1, 3, async |stage| run_matrix(stage, 3).await)
            .shows(
                "The client, a mount and S3 agree on bytes, owners, modes, metadata, usage and \
                 the trash, in each kind of place. Nobody gains access unless asked.",
            )
            .with_gateways(),
        scripted("policy-stays-at-path", 1, 3, async |stage| move_published_directory(stage).await)
            .shows(
                "A policy's grants leave a moved directory, and go to the next one at its path.",
            ),
        scripted("late-change", 1, 3, late_change)
            .shows(
                "A delayed request that its client abandoned does not undo that client's later \
                 writes (157).",
            )
            .with_gateways(),
        scripted("parts-are-freed", 1, 3, parts_are_freed)
            .shows(
                "A part is freed when it is replaced, or when its upload is completed or aborted.",
            )
            .with_gateways(),
        scripted("locked-versions", 1, 3, locked_versions)
            .shows(
                "Neither a stolen key, an administrator, a wrong clock nor a recovery destroys a \
                 locked version (154).",
            )
            .with_gateways(),
        scripted("versions-expire", 1, 3, versions_expire)
            .shows("A lifecycle rule deletes the versions that it names, except the locked ones.")
            .with_gateways(),
    ]
}

/// S3 gateways, a mount and a client agree on each key, even if the leader crashes.
async fn every_interface(stage: &Stage<'_>) {
    let users = add_object_users(stage).await;

    // Let two gateways race with the same conditional write. Exactly one must win.
    race_conditions(stage, &users).await;
    race_conditions(stage, &users).await;
    revoke_credentials(stage, &users).await;
    let_object_users_work(stage, &users, seconds(2)).await;

    stage.inject(Crash, Leader).await;
    let_object_users_work(stage, &users, seconds(4)).await;

    check_object_users(stage, users).await;
}

/// A delayed S3 delete that its client abandoned does not undo that client's later write.
async fn late_change(stage: &Stage<'_>) {
    let users = add_object_users(stage).await;
    overtake_delete(stage, &users).await;
    check_object_users(stage, users).await;
}

/// Multipart upload parts are freed when they are replaced, or their upload completes or aborts.
async fn parts_are_freed(stage: &Stage<'_>) {
    let users = add_object_users(stage).await;
    end_uploads_in_every_way(stage, &users).await;
    check_object_users(stage, users).await;
}

/// Object versions under an S3 lock survive attacks, a metadata recovery and wrong clocks.
async fn locked_versions(stage: &Stage<'_>) {
    let users = add_object_users(stage).await;
    object_step(stage, "attack locked versions", users.attack_in_every_way()).await;

    let backup = stage.read_backup().await;
    stage.recover_backup(Metadata(1), &backup).await;

    // By the wall clocks, all retentions now look expired.
    jump_clocks(stage, SIXTY_DAYS_MS).await;
    object_step(stage, "delete locked versions", users.delete_locked()).await;
    jump_clocks(stage, -SIXTY_DAYS_MS).await;

    let_object_users_work(stage, &users, seconds(1)).await;
    check_object_users(stage, users).await;
}

/// A bucket's lifecycle rule deletes an expired object version, but no locked one.
async fn versions_expire(stage: &Stage<'_>) {
    let users = add_object_users(stage).await;
    let_version_expire(stage, &users).await;
    check_object_users(stage, users).await;
}
