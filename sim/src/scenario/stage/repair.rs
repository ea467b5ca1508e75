//! Steps that check how the cluster repairs missing copies.

use super::copies::ChunkCopies;
use super::metadata::SUMMARY_INTERVAL;
use super::{Stage, eventually, require};
use crate::check::verdict::AnyError;
use dfs_core::id::{NodeId, Role};
use dfs_core::wire::metadata::{FileInfo, Health};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time that a leader may take to count missing copies after it has declared a node dead.
const COUNT_WAIT: Duration = Duration::from_secs(3);

/// Number of copies that each chunk should have.
const REPLICATION: usize = 3;

impl Stage<'_> {
    /// Watches the summary of the cluster for some time. The summary must count the missing copies of a file as soon as
    /// the leader has had time to find them.
    pub async fn expect_honest_status(&self, time: Duration, name: &str) {
        let is_honest = async {
            let (began, mut changed, mut dead, mut any_missing) = (Instant::now(), Instant::now(), Vec::new(), false);
            while began.elapsed() < time {
                let now_dead = self.dead().await?;
                if now_dead != dead {
                    (dead, changed) = (now_dead, Instant::now());
                }
                let before = self.chunks_below(name, &dead).await?;
                let repair = self.summary().await?.repair;
                let below = before.min(self.chunks_below(name, &dead).await?);
                any_missing |= below > 0;
                let has_counted = repair.listened && repair.swept.is_some() && changed.elapsed() > COUNT_WAIT;
                let counted = repair.chunks_below;
                require(!has_counted || counted as usize >= below, || {
                    format!("{below} chunks lack copies, and the summary counts {counted}")
                })?;
                sleep(SUMMARY_INTERVAL).await;
            }
            require(any_missing, || "no chunk lacked a copy".to_owned())
        };
        self.step(format_args!("the missing copies of {name} are counted"), is_honest).await;
    }

    /// Returns the storage nodes that the leader reports as dead.
    async fn dead(&self) -> Result<Vec<NodeId>, AnyError> {
        let nodes = self.observer().admin().nodes().await?;
        let dead = nodes.storage.iter().filter(|node| node.health == Health::Dead);
        Ok(dead.map(|node| node.address.node).collect())
    }

    /// Returns the number of chunks of a file that have too few copies. Copies on the nodes `dead` do not count.
    async fn chunks_below(&self, name: &str, dead: &[NodeId]) -> Result<usize, AnyError> {
        let chunks = self.locate(name).await?;
        Ok(chunks.iter().filter(|chunk| chunk.count_without(dead) < REPLICATION).count())
    }

    /// Checks that chunks with only one copy are repaired first. Waits until one node has repaired all single-chunk files
    /// of which it has the only copy, and whose names begin with `prefix`. By then, at most `percent_max` percent of the
    /// files that had two copies may have three. Later, this node continues with them. Copies on nodes that are not
    /// running do not count.
    pub async fn expect_fewest_first(&self, prefix: &str, percent_max: usize) {
        let ordered = async {
            let stopped: Vec<NodeId> = {
                let cluster = self.cluster();
                let stopped =
                    cluster.cluster.members().filter(|member| member.name().role == Role::Storage && !member.runs());
                stopped.map(|member| member.id()).collect()
            };
            let mut files = Vec::new();
            let mut listing = self.observer().tree().list(prefix);
            while let Some(info) = listing.next().await? {
                files.push(info);
            }
            let holders = async |files: &[FileInfo]| -> Result<Vec<Vec<NodeId>>, AnyError> {
                let running =
                    |chunk: ChunkCopies| chunk.held.into_iter().filter(|node| !stopped.contains(node)).collect();
                Ok(self.locate_first(files).await?.into_iter().map(running).collect())
            };
            let before = holders(&files).await?;
            let only: BTreeSet<NodeId> = before.iter().filter(|held| held.len() == 1).flatten().copied().collect();
            let after = eventually(async || {
                let now = holders(&files).await.ok()?;
                let is_done =
                    |node: &NodeId| before.iter().zip(&now).all(|(before, now)| *before != [*node] || now.len() > 1);
                only.iter().any(is_done).then_some(now)
            });
            let after = after.await?;
            let [one, two] = [1, 2].map(|copies| before.iter().filter(|before| before.len() == copies).count());
            let early =
                before.iter().zip(&after).filter(|(before, after)| before.len() == 2 && after.len() > 2).count();
            require(one > 0 && two > 0 && early * 100 <= two * percent_max, || {
                format!("of {one} files with one copy and {two} with two, {early} of the latter went first")
            })
        };
        self.step("files with one copy are repaired first", ordered).await;
    }
}
