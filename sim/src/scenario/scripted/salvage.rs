//! Scenarios in which no replica of a chunk, and too few shards of its stripe, are whole.

use super::{ScriptedScenario, Stage, kib, mib, scripted, seconds};
use crate::cluster::fault::FaultKind::{BadSector, EmptyDisk, Rot, Stop};
use crate::scenario::stage::Nodes::{AllStorage, Holder};
use crate::scenario::stage::losses::{damage_blocks, expect_bad_copy, expect_unavailable};
use crate::scenario::stage::salvage::{expect_salvaged, read_blocks};
use dfs_client::LostRange;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::settings::SettingKey;
use dfs_core::types::id::{ChunkIndex, GroupIndex};
use std::ops::Range;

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
        scripted("salvage-of-replicas", 1, 3, salvage_of_replicas)
            .large_chunks()
            .shows("A salvage loses only the blocks that no replica has, and waits once (28)."),
        scripted("salvage-of-shards", 1, 6, salvage_of_shards)
            .large_chunks()
            .shows("A salvage loses only the blocks that cannot be decoded (28)."),
        scripted("lost-block-in-a-mount", 1, 1, lost_block_in_a_mount)
            .large_chunks()
            .shows("A mount fails at once at a lost block, but waits for a restarting node (28)."),
    ]
}

async fn damaged_replicas_add_up(stage: &Stage<'_>) {
    for name in ["a", "lost"] {
        stage.upload(name, kib(700)).await;
        stage.expect_copies(name, 3).await;
    }

    // Nodes refuse a read with early damage, and break the stream at late damage.
    damage_blocks(stage, Rot, "a", ChunkIndex(0), &[0, 9, 10]).await;
    stage.read_back("a").await;
    damage_blocks(stage, Rot, "lost", ChunkIndex(0), &[9, 9, 9]).await;
    stage.read("lost").refused("the node's copy of this chunk is damaged").await;

    stage.wait(seconds(60)).await;
    stage.expect_copies("a", 3).await;
    stage.expect_damaged("a", 0).await;
    expect_unavailable(stage, 1, &["lost"]).await;
    expect_bad_copy(stage, "lost", 0).await;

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

    damage_blocks(stage, Rot, "a", ChunkIndex(0), &[1]).await;
    damage_blocks(stage, BadSector, "a", ChunkIndex(2), &[3]).await;
    for slot in [0, 1] {
        damage_blocks(stage, Rot, "a", GroupIndex(0).parity().chunk(slot), &[DIGEST_BLOCK]).await;
    }
    let node = stage.inject(EmptyDisk, Holder("a", 1, 0)).await;
    stage.read_back("a").await;
    stage.recover(node).await;

    // The check makes the nodes report all remaining damage.
    stage.expect_verified(&file, "some are damaged", |report| report.copies().damaged > 0).await;
    stage.wait(seconds(150)).await;
    expect_unavailable(stage, 0, &[]).await;
    stage.expect_verified(&file, "all are intact", |report| report.copies().intact == 5).await;
}

/// Returns consecutive blocks of a file that no node has intact.
fn lost(blocks: Range<u64>) -> LostRange {
    let bytes = u64::from(BLOCK_BYTES);
    LostRange { span: (blocks.start * bytes..blocks.end * bytes).into(), is_offline: false }
}

async fn salvage_of_replicas(stage: &Stage<'_>) {
    // Each of the ten chunks has 16 blocks.
    stage.upload("a", mib(10)).await;
    stage.expect_copies("a", 3).await;
    let content = stage.read_beginning("a", mib(10)).await;

    // A timeout for each chunk would take more than 100 s.
    stage.inject(Stop, AllStorage).await;
    let everything = LostRange { is_offline: true, ..lost(0..160) };
    expect_salvaged(&stage.within(seconds(30)), "a", &content, &[everything]).await;
    stage.start(AllStorage).await;
    stage.until_healthy().await;

    for (chunk, blocks) in [(0, [2, 9, 12]), (1, [15; 3]), (2, [0; 3]), (4, [9; 3])] {
        damage_blocks(stage, Rot, "a", ChunkIndex(chunk), &blocks).await;
    }
    expect_salvaged(&stage.within(seconds(5)), "a", &content, &[lost(31..33), lost(73..74)]).await;
    stage.delete("a").await;
}

async fn salvage_of_shards(stage: &Stage<'_>) {
    // The file is one short stripe: three data chunks and two parity chunks.
    stage.upload("a", mib(3)).await;
    let content = stage.read_beginning("a", mib(3)).await;
    let settings = [
        (SettingKey::Erasure, 1),
        (SettingKey::ErasureAfterMs, 0),
        (SettingKey::BackupIntervalMs, 5_000),
    ];
    stage.change_settings(&settings).await;
    stage.expect_chunks("only shards are left", |chunks| chunks.iter().sum::<u64>() == 5).await;

    let mut stopped_nodes = Vec::new();
    for chunk in 0..3 {
        stopped_nodes.push(stage.inject(Stop, Holder("a", chunk, 0)).await);
    }
    let everything = LostRange { is_offline: true, ..lost(0..48) };
    expect_salvaged(&stage.within(seconds(120)), "a", &content, &[everything]).await;
    for node in stopped_nodes {
        stage.start(node).await;
    }
    stage.until_healthy().await;

    // Three shards lose block 1, which is one too many. Block 9 can be decoded.
    for chunk in [ChunkIndex(0), ChunkIndex(1), GroupIndex(0).parity().chunk(0)] {
        damage_blocks(stage, Rot, "a", chunk, &[1]).await;
    }
    damage_blocks(stage, Rot, "a", ChunkIndex(2), &[9]).await;
    expect_salvaged(&stage.within(seconds(5)), "a", &content, &[lost(1..2), lost(17..18)]).await;
    stage.delete("a").await;
}

async fn lost_block_in_a_mount(stage: &Stage<'_>) {
    stage.change_settings(&[(SettingKey::Replication, 1)]).await;
    let [mut first, mut second] = stage.start_programs().await;
    stage.upload("shared/large", mib(2)).await;
    stage.upload("shared/small", kib(256)).await;
    let large = stage.read_beginning("shared/large", mib(2)).await;
    let small = stage.read_beginning("shared/small", kib(256)).await;

    stage.inject(Stop, AllStorage).await;
    let restart = async {
        stage.wait(seconds(3)).await;
        stage.start(AllStorage).await;
    };
    tokio::join!(biased; read_blocks(stage, &mut first, "large", &large, &[]), restart);

    // At late damage, the node can only break the stream, as a crash would.
    damage_blocks(stage, Rot, "shared/large", ChunkIndex(1), &[12]).await;
    damage_blocks(stage, Rot, "shared/small", ChunkIndex(0), &[2]).await;
    let hasty = stage.within(seconds(2));
    read_blocks(&hasty, &mut second, "large", &large, &[28]).await;
    read_blocks(&hasty, &mut second, "small", &small, &[2]).await;
    let reason = "the node's copy of this chunk is damaged";
    stage.read("shared/large").within(seconds(2)).refused(reason).await;

    for name in ["shared/large", "shared/small"] {
        stage.delete(name).await;
    }
}
