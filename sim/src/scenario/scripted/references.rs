//! Scenarios that test the operator's tools with every kind of reference to a blob.

use super::space::minutes;
use super::{ScriptedScenario, Stage, kib, scripted, seconds};
use crate::cluster::fault::FaultKind::{Crash, EmptyDisk, FullDisk};
use crate::scenario::stage::BucketKind;
use crate::scenario::stage::Nodes::{AllStorage, Storage};
use crate::scenario::stage::losses::restore_bits;
use crate::scenario::stage::references::{
    abandon, add_bucket, damage_reference, delete_snapshots, expect_blob_replicas,
    expect_drain_to_wait, expect_fsck_to_name, expect_redundancy, expect_verify_to_name, holder_of,
    lock_version, make_reference, read_in_snapshot, read_version, replicate_bucket,
};
use dfs_core::settings::SettingKey;
use dfs_core::wire::metadata::NodeMode::{Active, Draining, Removed};
use dfs_core::wire::metadata::{ClusterSummary, Health, ReferenceFate, ReferenceKind};
use dfs_core::wire::problem::Problem;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("snapshot-outlives-disks", 1, 4, snapshot_outlives_disks).shows(
            "A purged file that only a snapshot keeps is repaired and drained like any other.",
        ),
        scripted("disks-full-of-snapshots", 1, 3, disks_full_of_snapshots).shows(
            "Snapshots survive full disks. Refusals report the space that they use, and they can \
             be deleted.",
        ),
        scripted("every-reference-damaged", 1, 3, every_reference_damaged).shows(
            "`verify` and `fsck` name every kind of reference to lost data, and each can be \
             abandoned (87, 171).",
        ),
        scripted("references-follow-replication", 1, 4, references_follow_replication).shows(
            "Older versions, parts and the trash follow `replication`, so they block no drain \
             (88, 96).",
        ),
        scripted("lost-version-abandoned", 1, 4, lost_version_abandoned).shows(
            "A lost, locked version blocks a drain until it is abandoned. Returning replicas \
             count again (171).",
        ),
        scripted("copies-fall-with-reference", 1, 4, copies_fall_with_reference).shows(
            "Shared chunks lose their extra replicas when the file that needed them is gone (96).",
        ),
    ]
}

/// A session lease of ten minutes, because the scenarios never renew the session that keeps a
/// deleted file open.
const LONG_LEASE: &[(SettingKey, u64)] = &[(SettingKey::SessionLeaseMs, 600_000)];

/// Destroys one chunk for each kind of blob reference (file, older version, part and so on).
///
/// `verify` and `fsck` must name each reference, and the operator must be able to abandon it.
async fn every_reference_damaged(stage: &Stage<'_>) {
    stage.change_settings(LONG_LEASE).await;
    // Both buckets have three replicas, and only `vault` has versioning.
    let vault = add_bucket(stage, "vault", BucketKind::Versioned, 3).await;
    let plain = add_bucket(stage, "plain", BucketKind::Plain, 3).await;

    let mut references = Vec::new();
    for kind in ReferenceKind::ALL {
        let bucket = match kind {
            ReferenceKind::OlderVersion => vault,
            ReferenceKind::Snapshot => add_bucket(stage, "past", BucketKind::Plain, 3).await,
            _ => plain,
        };
        references.push(make_reference(stage, kind, bucket, kind.key()).await);
    }

    for reference in &references {
        expect_blob_replicas(stage, reference, 3, None).await;
    }
    expect_verify_to_name(stage, &[]).await;

    for reference in &references {
        damage_reference(stage, reference).await;
    }
    expect_verify_to_name(stage, &references).await;
    expect_fsck_to_name(stage, &references).await;
    // Six of the eight lost chunks count. Those of the trash and of overwritten bytes do not.
    stage
        .expect_status("all but the trash and the displaced bytes raise the alarm", |status| {
            status.repair.chunks_unavailable == 6
        })
        .await;

    // Abandon each reference. `fate` is the outcome that the cluster must report for it.
    for reference in &references {
        let fate = match reference.role.kind() {
            ReferenceKind::File | ReferenceKind::OlderVersion => ReferenceFate::Deleted,
            ReferenceKind::Part | ReferenceKind::Upload => ReferenceFate::Discarded,
            ReferenceKind::Held | ReferenceKind::Trash | ReferenceKind::Displaced => {
                ReferenceFate::Expires
            }
            ReferenceKind::Snapshot => ReferenceFate::InSnapshot,
        };
        abandon(stage, reference, fate).await;
    }

    // Only the bytes that an in-place edit displaced are still reported.
    references.retain(|reference| reference.role.kind() == ReferenceKind::Displaced);
    expect_verify_to_name(stage, &references).await;
    stage.expect_status("the alarm ends", |status| status.repair.chunks_unavailable == 0).await;

    restore_bits(stage, AllStorage).await;
}

/// Checks that a bucket's new replication also applies to its older versions, parts and trash.
async fn references_follow_replication(stage: &Stage<'_>) {
    stage.change_settings(LONG_LEASE).await;
    // `thin` has versioning and starts with one replica. `thick` has none, and starts with four.
    let thin = add_bucket(stage, "thin", BucketKind::Versioned, 1).await;
    let thick = add_bucket(stage, "thick", BucketKind::Plain, 4).await;

    let mut references = Vec::new();
    for kind in [ReferenceKind::OlderVersion, ReferenceKind::Part] {
        references.push(make_reference(stage, kind, thin, kind.key()).await);
    }
    replicate_bucket(stage, "thin", 4).await;
    for reference in &references {
        expect_blob_replicas(stage, reference, 4, None).await;
    }

    for kind in
        [ReferenceKind::Part, ReferenceKind::Held, ReferenceKind::Trash, ReferenceKind::Displaced]
    {
        references.push(make_reference(stage, kind, thick, kind.key()).await);
    }
    replicate_bucket(stage, "thick", 3).await;

    // The drain cannot finish while the bucket `thin` needs a replica on each of the four nodes.
    let node = stage.set_mode(Storage(4), Draining).await;
    stage.wait(seconds(5)).await;
    expect_drain_to_wait(stage, node, &references[0]).await;

    // With three replicas, all data fits on the nodes other than node 4.
    replicate_bucket(stage, "thin", 3).await;
    stage.within(seconds(60)).until_drained(node).await;
    for reference in &references {
        expect_blob_replicas(stage, reference, 3, Some(4)).await;
    }

    stage.inject(EmptyDisk, node).await;
    stage.set_mode(node, Removed).await;
    read_version(stage, &references[0]).await;
    stage.set_mode(node, Active).await;
}

/// Checks that a file that exists only in a snapshot keeps three replicas through disk losses and a
/// drain.
async fn snapshot_outlives_disks(stage: &Stage<'_>) {
    let replicas = 3;
    let bucket = add_bucket(stage, "past", BucketKind::Plain, replicas).await;
    let file = make_reference(stage, ReferenceKind::Snapshot, bucket, "gone").await;
    stage.wait(minutes(20)).await;

    // Wipe three disks in turn. Repair must restore the third replica each time.
    for id in 1..=3 {
        let node = stage.inject(EmptyDisk, Storage(id)).await;
        stage.recover(node).await;
        stage.wait(minutes(1)).await;
        expect_blob_replicas(stage, &file, 3, None).await;
    }

    // Drain a holder. The file must then have three replicas on the other nodes.
    let node = stage.set_mode(holder_of(stage, &file).await, Draining).await;
    stage.within(seconds(60)).until_drained(node).await;
    let Storage(id) = node else { unreachable!("a holder is a storage node") };
    expect_blob_replicas(stage, &file, 3, Some(id)).await;
    read_in_snapshot(stage, &file).await;

    stage.set_mode(node, Active).await;
}

/// Checks that full disks leave snapshots intact, and that refusals mention the space they use.
async fn disks_full_of_snapshots(stage: &Stage<'_>) {
    let replicas = 3;
    let bucket = add_bucket(stage, "past", BucketKind::Plain, replicas).await;
    let file = make_reference(stage, ReferenceKind::Snapshot, bucket, "gone").await;

    stage.inject(FullDisk, AllStorage).await;
    stage.wait(minutes(20)).await;

    let names_snapshots = |status: &ClusterSummary| {
        let mut refusals = status.problems.iter().filter_map(|problem| match problem {
            Problem::UploadsRefused(refusal) => Some(refusal.to_string()),
            _ => None,
        });
        refusals.any(|refusal| refusal.contains("snapshots keep "))
    };
    stage.expect_status("the refusal says what snapshots keep", names_snapshots).await;

    read_in_snapshot(stage, &file).await;
    delete_snapshots(stage).await;
    stage.recover_all().await;
}

/// Checks that a locked object version whose only replica is lost blocks a drain until it is
/// abandoned.
async fn lost_version_abandoned(stage: &Stage<'_>) {
    // The bucket has versioning and one replica. The version has three chunks.
    let vault = add_bucket(stage, "vault", BucketKind::Versioned, 1).await;
    let version = make_reference(stage, ReferenceKind::OlderVersion, vault, "db").await;
    lock_version(stage, &version).await;

    // Add replicas to the current version, so that only the older version depends on a single node.
    stage.set_replication("vault/db", 3).await;
    stage.expect_copies("vault/db", 3).await;

    // The version does not count as lost while its node is only suspect.
    let node = stage.inject(Crash, holder_of(stage, &version).await).await;
    stage.expect_health(node, Health::Suspect).await;
    abandon(stage, &version, ReferenceFate::NotLost).await;

    stage.expect_health(node, Health::Dead).await;
    stage.set_mode(node, Draining).await;
    stage.wait(minutes(1)).await;
    expect_drain_to_wait(stage, node, &version).await;
    stage
        .expect_status("the version raises the alarm", |status| {
            status.repair.chunks_unavailable == 3
        })
        .await;

    // Abandon the version. Its lock prevents its deletion, but the drain stops waiting for it.
    abandon(stage, &version, ReferenceFate::Locked).await;
    stage.within(seconds(30)).until_drained(node).await;
    stage.expect_status("the alarm ends", |status| status.repair.chunks_unavailable == 0).await;

    // When the node returns, its replicas make the abandoned version readable again.
    stage.recover(node).await;
    let Storage(id) = node else { unreachable!("a holder is a storage node") };
    expect_blob_replicas(stage, &version, 1, Some(id)).await;
    read_version(stage, &version).await;
    stage.set_mode(node, Active).await;
}

/// Checks that shared chunks drop back to three replicas once no file asks for four.
async fn copies_fall_with_reference(stage: &Stage<'_>) {
    stage.upload("shared", kib(100)).await;
    stage.copy("shared", "wide").await;
    stage.set_replication("wide", 4).await;
    stage.expect_copies("shared", 4).await;

    // Replace the copy with one that asks for three replicas.
    stage.copy("shared", "wide").await;
    stage.set_replication("wide", 3).await;
    // The replaced file is in the trash, and still asks for four replicas.
    expect_redundancy(stage, "shared", 4).await;

    stage.purge("wide").await;
    stage.wait(minutes(3)).await;
    expect_redundancy(stage, "shared", 3).await;
}
