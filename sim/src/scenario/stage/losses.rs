//! Steps that destroy copies of chunks, and check what the cluster reports about them.

use super::{Nodes, Stage, eventually, require};
use crate::cluster::test_cluster::TestCluster;
use dfs_core::id::ChunkIndex;
use dfs_core::repair::{NodeVerdict, WaitReason};
use dfs_core::wire::metadata::ExplainChunks;

impl Stage<'_> {
    /// Shortens a segment file of storage nodes that are not running. Without a `length`, removes the file.
    pub async fn cut_segment(&self, nodes: Nodes, number: u32, length: Option<u64>) {
        let cut = async |cluster: &mut TestCluster, node| cluster.cut_segment(node, number, length);
        self.change("cut a segment of", nodes, cut).await;
    }

    /// Undoes all [`Stage::flip_bit`] on these nodes.
    pub async fn restore_bits(&self, nodes: Nodes) {
        self.change("restore the bits of", nodes, async |cluster, node| cluster.restore_bits(node)).await;
    }

    /// Waits until `status` and `fsck` count this many unavailable chunks, and requires that `fsck` names these files.
    pub async fn expect_unavailable(&self, chunks: u64, names: &[&str]) {
        let are_counted = async {
            eventually(async || {
                let repair = self.summary().await.ok()?.repair;
                (repair.swept.is_some() && repair.chunks_unavailable == chunks).then_some(())
            })
            .await?;
            let mut files = Vec::new();
            let counted = self.observer().admin().count_copies(None, |file| files.push(file)).await?.unavailable;
            files.retain(|file| file.totals.unavailable > 0);
            let are_named = files.iter().map(|file| file.name.to_string()).eq(names.iter().copied());
            require(counted == chunks && are_named, || format!("fsck counts {counted} in {files:?}"))
        };
        self.step(format_args!("{chunks} chunks of {names:?} are unavailable"), are_counted).await;
    }

    /// Requires that `why` names a bad last copy as the state of a chunk.
    pub async fn expect_bad_copy(&self, name: &str, chunk: u32) {
        let is_explained = async {
            let (blob, index) = (self.blob_of(name).await?, ChunkIndex(chunk));
            let why = self.observer().admin().explain(vec![ExplainChunks { blob, first: index, last: index }]).await?;
            let is_bad = why.as_ref().is_some_and(|why| {
                (why.live, why.waits, why.nodes[0].0) == (0, Some(WaitReason::LastCopyBad), NodeVerdict::Bad)
            });
            require(is_bad, || format!("{why:?}"))
        };
        self.step(format_args!("the last copy of {name}:{chunk} is bad"), is_explained).await;
    }

    /// Waits until exactly these storage nodes have not compared their chunks with the metadata since their start.
    pub async fn expect_unchecked(&self, ids: &[u64]) {
        let are_listed = async || {
            let nodes = self.observer().admin().nodes().await.ok()?.storage;
            let unchecked = nodes.iter().filter(|node| node.load.is_none_or(|load| load.is_unchecked));
            unchecked.map(|node| node.address.node.0).eq(ids.iter().copied()).then_some(())
        };
        self.step(format_args!("the storage nodes {ids:?} are unchecked"), eventually(are_listed)).await;
    }
}
