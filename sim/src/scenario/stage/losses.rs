//! Steps that destroy replicas of chunks, and check what the cluster reports about them.

use super::{Nodes, Stage, eventually, require};
use crate::cluster::fault::FaultKind;
use crate::cluster::inspect::RecordByte;
use crate::cluster::test_cluster::TestCluster;
use dfs_core::limit::BLOCK_BYTES;
use dfs_core::model::WaitReason;
use dfs_core::types::id::{ChunkIndex, GroupIndex, NodeName};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{ExplainChunks, NodeVerdict};

/// Truncates a segment file on stopped storage nodes, or removes it if `length` is `None`.
pub async fn cut_segment(stage: &Stage<'_>, nodes: Nodes, number: u32, length: Option<u64>) {
    let cut = async |cluster: &mut TestCluster, node| cluster.cut_segment(node, number, length);
    stage.change("cut a segment of", nodes, cut).await;
}

/// Damages one block in each replica of a data or parity chunk of a file's first group.
///
/// `blocks` has a block number for each replica. `kind` is `Rot` or `BadSector`.
pub async fn damage_blocks(
    stage: &Stage<'_>,
    kind: FaultKind,
    name: &str,
    chunk: ChunkIndex,
    blocks: &[u32],
) {
    let damage = async {
        let client = stage.observer();
        let inode = client.tree().stat(FileName::new(name)?).await?.inode;
        let blob = stage.blob_of(name).await?;
        let page = client.tree().locate_page(inode, blob, GroupIndex(0)).await?;

        let holders = page.groups[0].holders_beside(chunk).iter();
        let holders: Vec<_> = holders.filter(|holder| holder.held.has(chunk.slot())).collect();
        for (holder, block) in holders.iter().zip(blocks) {
            let node = NodeName::storage(holder.node);
            let byte = RecordByte::Payload(block * BLOCK_BYTES);
            stage.cluster().damage(kind, node, blob, chunk, byte)?;
        }
        require(holders.len() == blocks.len(), || format!("the holders are {holders:?}"))
    };

    stage.step(format_args!("damage the blocks {blocks:?} of {name}:{chunk}"), damage).await;
}

/// Damages the record header of a chunk on these nodes. `kind` is `Rot` or `BadSector`.
pub async fn damage_header(
    stage: &Stage<'_>,
    kind: FaultKind,
    name: &str,
    chunk: ChunkIndex,
    nodes: Nodes,
) {
    let damage = async {
        let blob = stage.blob_of(name).await?;
        for node in stage.find(nodes).await? {
            stage.cluster().damage(kind, node, blob, chunk, RecordByte::Header)?;
        }
        Ok(())
    };

    stage.step(format_args!("damage the header of {name}:{chunk} on {nodes:?}"), damage).await;
}

/// Repairs all bits that [`Stage::flip_bit`] has flipped on these nodes.
pub async fn restore_bits(stage: &Stage<'_>, nodes: Nodes) {
    stage
        .change("restore the bits of", nodes, async |cluster, node| cluster.restore_bits(node))
        .await;
}

/// Waits until `status` counts this many unavailable chunks.
///
/// Then requires that `fsck` reports the same count, in exactly the files `names`.
pub async fn expect_unavailable(stage: &Stage<'_>, chunks: u64, names: &[&str]) {
    let check = async {
        // The count is valid only after the leader has swept all chunks once.
        eventually(async || {
            let repair = stage.summary().await.ok()?.repair;
            (repair.swept.is_some() && repair.chunks_unavailable == chunks).then_some(())
        })
        .await?;

        let mut files = Vec::new();
        let fsck_count =
            stage.observer().admin().count_copies(None, |file| files.push(file)).await?.unavailable;
        files.retain(|file| file.totals.unavailable > 0);
        let are_named = files.iter().map(ToString::to_string).eq(names.iter().copied());
        require(fsck_count == chunks && are_named, || {
            format!("fsck counts {fsck_count} in {files:?}")
        })
    };

    stage.step(format_args!("{chunks} chunks of {names:?} are unavailable"), check).await;
}

/// Requires that the `why` command reports that the last replica of a chunk is bad.
pub async fn expect_bad_copy(stage: &Stage<'_>, name: &str, chunk: u32) {
    let check = async {
        let blob = stage.blob_of(name).await?;
        let index = ChunkIndex(chunk);
        let explanation = stage
            .observer()
            .admin()
            .explain(vec![ExplainChunks { blob, first: index, last: index }])
            .await?;

        // No replica is live, repair waits because the last one is bad, and the first node in
        // the explanation holds that bad replica.
        let is_bad = explanation.as_ref().is_some_and(|explanation| {
            (explanation.live, explanation.waits, explanation.nodes[0].0)
                == (0, Some(WaitReason::LastCopyBad), NodeVerdict::Bad)
        });
        require(is_bad, || format!("{explanation:?}"))
    };

    stage.step(format_args!("the last copy of {name}:{chunk} is bad"), check).await;
}

/// Waits until exactly these storage nodes have not yet run an inventory since they started.
///
/// An inventory compares a node's disk with the metadata.
pub async fn expect_inventory_pending(stage: &Stage<'_>, ids: &[u64]) {
    let are_listed = async || {
        let nodes = stage.observer().admin().nodes().await.ok()?.storage;
        // A node that has not reported its load yet also counts as waiting for its inventory.
        let unchecked = nodes.iter().filter(|node| node.load.is_none_or(|load| load.is_unchecked));
        unchecked.map(|node| node.address.node.0).eq(ids.iter().copied()).then_some(())
    };

    stage
        .step(format_args!("the storage nodes {ids:?} are unchecked"), eventually(are_listed))
        .await;
}
