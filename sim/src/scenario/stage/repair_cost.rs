//! Steps that count what repair costs, and how long it takes.

use super::{Nodes, Stage, eventually, require};
use crate::check::verdict::AnyError;
use crate::cluster::test_cluster::TestCluster;
use crate::world::meter;
use crate::world::offload::WorkDelays;
use dfs_core::limit::CHUNK_BYTES_DEFAULT;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::RepairSummary;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause between the writes of [`with_clients`]. They are too few to slow the leader.
const WRITE_PAUSE: Duration = Duration::from_millis(200);
/// The start of the metrics that count the streams of orders. Each order has one stream.
const STREAMS: &str = "dfs_requests_total{service=\"replicas\",method=\"copy_chunks\"";
/// The metric that counts the heartbeats without a reply.
const FAILED_HEARTBEATS: &str = "dfs_heartbeats_total{outcome=\"failed\"";

/// What a repair cost the whole cluster.
#[derive(Clone, Copy, Debug)]
pub struct RepairCost {
    pub copies: u64,
    /// The orders to copy chunks, each of which is one stream.
    pub orders: u64,
    /// The syncs of all chunk stores' segments.
    pub syncs: u64,
    /// The entries in the Raft log.
    pub entries: u64,
    pub failed_heartbeats: u64,
    pub time: Duration,
}

/// Measures the cluster's work from now until `is_done` accepts the state of repair.
pub async fn measure_repair(
    stage: &Stage<'_>,
    description: &str,
    is_done: impl Fn(&RepairSummary) -> bool,
) -> RepairCost {
    let measure = async {
        let copies_before = stage.summary().await?.repair.copies_made;
        let orders_before = sum_metrics(stage, STREAMS).await?;
        let entries_before = sum_metrics(stage, "dfs_raft_last_index").await?;
        let failures_before = sum_metrics(stage, FAILED_HEARTBEATS).await?;
        let start = Instant::now();

        let mut outcome = Ok(0);
        let work_by_task = meter::measure(async {
            outcome = eventually(async || {
                let repair = stage.summary().await.ok()?.repair;
                let copies = repair.copies_made - copies_before;
                (copies > 0 && is_done(&repair)).then_some(copies)
            })
            .await;
        })
        .await;

        let flush_work = work_by_task.get(&Some(TaskName::ChunkFlushes));
        let members = stage.cluster().cluster.metadata.len() as u64;
        let cost = RepairCost {
            copies: outcome?,
            time: start.elapsed(),
            orders: sum_metrics(stage, STREAMS).await? - orders_before,
            syncs: flush_work.map_or(0, |work| work.file_syncs),
            entries: (sum_metrics(stage, "dfs_raft_last_index").await? - entries_before) / members,
            failed_heartbeats: sum_metrics(stage, FAILED_HEARTBEATS).await? - failures_before,
        };
        stage.user.shared.trace.record("cost", format_args!("{description}: {cost:?}"));
        Ok(cost)
    };

    stage.step(description, measure).await
}

/// Requires that each order, sync and log entry of a repair has served this many copies.
pub async fn expect_copies_per_step(stage: &Stage<'_>, cost: RepairCost, copies_min: u64) {
    let steps = cost.orders.max(cost.syncs).max(cost.entries);
    let is_batched = cost.orders > 0 && cost.copies >= copies_min * steps;
    let check = async { require(is_batched, || format!("{cost:?}")) };
    stage.step(format_args!("each order, sync and entry serves {copies_min} copies"), check).await;
}

/// Requires that every heartbeat during a repair got its reply.
pub async fn expect_no_failed_heartbeats(stage: &Stage<'_>, cost: RepairCost) {
    let check = async { require(cost.failed_heartbeats == 0, || format!("{cost:?}")) };
    stage.step("no heartbeat fails", check).await;
}

/// Requires that a repair's copies per second are in a range of percentages of `baseline`'s.
pub async fn expect_repair_speed(
    stage: &Stage<'_>,
    cost: RepairCost,
    baseline: RepairCost,
    percent: std::ops::Range<u64>,
) {
    let speed = |cost: RepairCost| cost.copies as f64 / cost.time.as_secs_f64();
    let actual = (100.0 * speed(cost) / speed(baseline)) as u64;
    let check = async { require(percent.contains(&actual), || format!("it has {actual} %")) };
    stage.step(format_args!("repair has {percent:?} % of its full speed"), check).await;
}

/// Runs `work` while a client writes small files, which the oracle does not track.
pub async fn with_clients<T>(stage: &Stage<'_>, work: impl Future<Output = T>) -> T {
    let write = async {
        for number in 0..u64::MAX {
            // A write may fail while nodes are down.
            let _ = stage.observer().put(&format!("clients/{number}"), &b"content"[..]).await;
            sleep(WRITE_PAUSE).await;
        }
    };

    tokio::select! {
        biased;
        output = work => output,
        () = Box::pin(write) => unreachable!("the client never stops"),
    }
}

/// Uploads a file of one chunk of the default size, which the oracle does not track.
pub async fn add_large_chunk(stage: &Stage<'_>, name: &str) {
    let upload = async {
        let content = vec![7; CHUNK_BYTES_DEFAULT as usize];
        stage.observer().put(name, &content[..]).await?;
        Ok::<_, AnyError>(())
    };
    stage.step("add a large chunk", upload).await;
}

/// Makes each disk access of these nodes take `delay_ms` milliseconds.
pub async fn delay_disks(stage: &Stage<'_>, nodes: Nodes, delay_ms: u64) {
    let delay = async |cluster: &mut TestCluster, node| {
        let delays = WorkDelays {
            before_ms_min: delay_ms,
            before_ms_max: delay_ms,
            ..WorkDelays::default()
        };
        cluster.machine(node)?.set_work_delays(delays);
        Ok(())
    };
    stage.change("delay the disk of", nodes, delay).await;
}

/// Requires that uploads have left at most `limit` replicas to be sent again.
pub async fn expect_resent_at_most(stage: &Stage<'_>, limit: u64) {
    let check = async {
        let resent = sum_metrics(stage, "dfs_replicas_resent_total").await?;
        require(resent <= limit, || format!("{resent} were sent again"))
    };
    stage.step(format_args!("at most {limit} replicas are sent again"), check).await;
}

/// Adds up the series that begin with `prefix`, over all running nodes.
async fn sum_metrics(stage: &Stage<'_>, prefix: &str) -> Result<u64, AnyError> {
    let mut sum = 0;
    for node in stage.cluster().cluster.members().filter(|node| node.runs()) {
        for line in node.metrics().await.lines().filter(|line| line.starts_with(prefix)) {
            sum += line.rsplit(' ').next().unwrap_or_default().parse::<u64>()?;
        }
    }
    Ok(sum)
}
