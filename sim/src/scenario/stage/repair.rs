//! Steps that check how the cluster repairs missing replicas.

use super::copies::ChunkCopies;
use super::metadata::SUMMARY_INTERVAL;
use super::{Stage, eventually, require};
use crate::check::verdict::AnyError;
use dfs_core::types::id::{NodeId, Role};
use dfs_core::wire::metadata::{FileInfo, Health};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time that a leader may take to count missing replicas after it has declared a node dead.
const COUNT_WAIT: Duration = Duration::from_secs(3);

/// Number of replicas that each chunk should have.
const REPLICATION: usize = 3;

/// Watches the cluster summary for `time`, and requires that it counts a file's missing
/// replicas.
///
/// After the set of dead nodes changes, the leader gets [`COUNT_WAIT`] to update its count.
pub async fn expect_honest_status(stage: &Stage<'_>, time: Duration, name: &str) {
    let watch = async {
        let start = Instant::now();
        let mut last_change = Instant::now();
        let mut dead_nodes = Vec::new();
        let mut any_missing = false;

        while start.elapsed() < time {
            let current_dead_nodes = self::dead_nodes(stage).await?;
            if current_dead_nodes != dead_nodes {
                dead_nodes = current_dead_nodes;
                last_change = Instant::now();
            }

            // Repair runs meanwhile, so count before and after reading the summary, and take
            // the lower count.
            let count_before = chunks_below(stage, name, &dead_nodes).await?;
            let repair = stage.summary().await?.repair;
            let actual_count = count_before.min(chunks_below(stage, name, &dead_nodes).await?);
            any_missing |= actual_count > 0;

            // Judge the leader only after it has waited for heartbeats and swept all chunks.
            let has_counted =
                repair.listened && repair.swept.is_some() && last_change.elapsed() > COUNT_WAIT;
            let reported_count = repair.chunks_below;
            require(!has_counted || reported_count as usize >= actual_count, || {
                format!(
                    "{actual_count} chunks lack replicas, and the summary counts \
                     {reported_count}"
                )
            })?;

            sleep(SUMMARY_INTERVAL).await;
        }

        // The check proves nothing unless a replica was missing at some point.
        require(any_missing, || "no chunk lacked a replica".to_owned())
    };

    stage.step(format_args!("the missing copies of {name} are counted"), watch).await;
}

/// Returns the storage nodes that the leader reports as dead.
async fn dead_nodes(stage: &Stage<'_>) -> Result<Vec<NodeId>, AnyError> {
    let nodes = stage.observer().admin().nodes().await?;
    let dead = nodes.storage.iter().filter(|node| node.health == Health::Dead);
    Ok(dead.map(|node| node.address.node).collect())
}

/// Counts the under-replicated chunks of a file, ignoring replicas on `dead_nodes`.
async fn chunks_below(
    stage: &Stage<'_>,
    name: &str,
    dead_nodes: &[NodeId],
) -> Result<usize, AnyError> {
    let chunks = stage.locate(name).await?;
    Ok(chunks.iter().filter(|chunk| chunk.count_without(dead_nodes) < REPLICATION).count())
}

/// Returns the storage nodes that are not running.
fn stopped_storage_nodes(stage: &Stage<'_>) -> Vec<NodeId> {
    let cluster = stage.cluster();
    let storage_nodes =
        cluster.cluster.members().filter(|member| member.name().role == Role::Storage);
    storage_nodes.filter(|member| !member.runs()).map(|member| member.id()).collect()
}

/// Requires that chunks with only one live replica are repaired first.
///
/// Watches the single-chunk files whose names begin with `prefix`, until one node has repaired
/// all files for which it was the only holder. By then, at most `percent_max` percent of the
/// files that had two replicas may have three.
pub async fn expect_fewest_first(stage: &Stage<'_>, prefix: &str, percent_max: usize) {
    let check = async {
        let stopped_nodes = stopped_storage_nodes(stage);
        let mut files = Vec::new();
        let mut listing = stage.observer().tree().list(prefix);
        while let Some(info) = listing.next().await? {
            files.push(info);
        }

        // `live_holders` returns, for each file, the running nodes that hold its chunk.
        let live_holders = async |files: &[FileInfo]| -> Result<Vec<Vec<NodeId>>, AnyError> {
            let without_stopped = |chunk: ChunkCopies| {
                chunk.held.into_iter().filter(|node| !stopped_nodes.contains(node)).collect()
            };
            Ok(stage.locate_first(files).await?.into_iter().map(without_stopped).collect())
        };
        let old_holders = live_holders(&files).await?;
        let sole_holders: BTreeSet<NodeId> =
            old_holders.iter().filter(|nodes| nodes.len() == 1).flatten().copied().collect();

        // Stop when the first node is done, because it then rightly turns to the files with two
        // replicas.
        let new_holders = eventually(async || {
            let holders = live_holders(&files).await.ok()?;
            let is_done = |node: &NodeId| {
                old_holders.iter().zip(&holders).all(|(old, new)| *old != [*node] || new.len() > 1)
            };
            sole_holders.iter().any(is_done).then_some(holders)
        })
        .await?;

        let urgent_files = old_holders.iter().filter(|nodes| nodes.len() == 1).count();
        let other_files = old_holders.iter().filter(|nodes| nodes.len() == 2).count();
        let early_repairs = old_holders
            .iter()
            .zip(&new_holders)
            .filter(|(old, new)| old.len() == 2 && new.len() > 2)
            .count();

        let has_both_kinds = urgent_files > 0 && other_files > 0;
        require(has_both_kinds && early_repairs * 100 <= other_files * percent_max, || {
            format!(
                "{early_repairs} of {other_files} files with two replicas overtook the \
                 {urgent_files} with one"
            )
        })
    };

    stage.step("files with one copy are repaired first", check).await;
}
