//! Scenarios in which no replica of a chunk, and too few shards of its stripe, are whole.

use super::{ScriptedScenario, Stage, kib, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::{BadSector, EmptyDisk, Rot};
use crate::scenario::stage::Nodes::Holder;
use dfs_core::settings::SettingKey;
use dfs_core::types::id::{ChunkIndex, GroupIndex};

/// The block of a parity chunk that has the digests. It follows 1 MiB of parity.
const DIGEST_BLOCK: u32 = 16;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("damaged-replicas-add-up", 1, 3, damaged_replicas_add_up)
            .large_chunks()
            .shows("A chunk is lost only if all its replicas are damaged in the same block (91)."),
        scripted("damaged-shards-add-up", 1, 6, damaged_shards_add_up)
            .large_chunks()
            .shows("A stripe without any whole shard is read and repaired block by block (91)."),
    ]
}

async fn damaged_replicas_add_up(stage: &Stage<'_>) {
    for name in ["a", "lost"] {
        stage.upload(name, kib(700)).await;
        stage.expect_copies(name, 3).await;
    }

    // Nodes refuse a read with early damage, and break the stream at late damage.
    stage.damage_blocks(Rot, "a", ChunkIndex(0), &[0, 9, 10]).await;
    stage.read_back("a").await;
    stage.damage_blocks(Rot, "lost", ChunkIndex(0), &[9, 9, 9]).await;
    stage.read("lost").refused("the node's copy of this chunk is damaged").await;

    stage.wait(seconds(60)).await;
    stage.expect_copies("a", 3).await;
    stage.expect_damaged("a", 0).await;
    stage.expect_unavailable(1, &["lost"]).await;
    stage.expect_bad_copy("lost", 0).await;

    // Delete the file, because the final checks read every remaining file.
    stage.delete("lost").await;
}

async fn damaged_shards_add_up(stage: &Stage<'_>) {
    // The file is one short stripe: three data chunks and two parity chunks.
    stage.upload("a", mib(2) + kib(300)).await;
    let file = stage.current_version("a").await;
    let settings = [
        (SettingKey::Erasure, 1),
        (SettingKey::ErasureAfterMs, 0),
        (SettingKey::BackupIntervalMs, 5_000),
    ];
    stage.change_settings(&settings).await;
    stage.expect_chunks("only shards are left", |chunks| chunks.iter().sum::<u64>() == 5).await;

    stage.damage_blocks(Rot, "a", ChunkIndex(0), &[1]).await;
    stage.damage_blocks(BadSector, "a", ChunkIndex(2), &[3]).await;
    for slot in [0, 1] {
        stage.damage_blocks(Rot, "a", GroupIndex(0).parity().chunk(slot), &[DIGEST_BLOCK]).await;
    }
    let node = stage.inject(EmptyDisk, Holder("a", 1, 0)).await;
    stage.read_back("a").await;
    stage.recover(node).await;

    // The check makes the nodes report all remaining damage.
    stage.expect_verified(&file, "some are damaged", |report| report.copies().damaged > 0).await;
    stage.wait(seconds(150)).await;
    stage.expect_unavailable(0, &[]).await;
    stage.expect_verified(&file, "all are intact", |report| report.copies().intact == 5).await;
}
