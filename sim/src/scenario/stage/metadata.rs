//! Steps that check the metadata cluster: what it reports about nodes, its settings, and its logs.

use super::{Nodes, STEPS_SUCCEED, Stage, eventually, require};
use crate::check::verdict::{AnyError, Failure};
use crate::world::disk::SimDisk;
use dfs_core::id::NodeName;
use dfs_core::meta::Command;
use dfs_core::settings::SettingKey;
use dfs_core::wire::metadata::{ClusterSummary, Health, StorageNodeInfo};
use dfs_engine::raft::inspect::{self, StoredLog};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Maximum time to wait for a summary of the cluster. It includes the election of a new leader.
const SUMMARY_WAIT: Duration = Duration::from_secs(3);

/// Time between two checks of a condition that must stay true.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Time between two checks of the cluster summary.
pub(super) const SUMMARY_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum number of rounds of 240 log entries that [`Stage::cut_log`] writes.
const CUT_ROUNDS_MAX: u32 = 80;

impl Stage<'_> {
    /// Returns how many requests of clients a metadata node has served, in the lines of its metrics that `counts` accepts.
    pub(super) async fn count_requests(&self, node: NodeName, counts: impl Fn(&str) -> bool) -> Result<u64, AnyError> {
        // A request is counted a little after its reply.
        sleep(Duration::from_millis(100)).await;
        let metrics = self.cluster().cluster.member(node)?.metrics().await;
        let lines = metrics.lines().filter(|line| line.starts_with("dfs_requests_total{service=\"namespace\""));
        let counts = lines.filter(|line| counts(line)).filter_map(|line| line.rsplit(' ').next());
        Ok(counts.map(str::parse::<u64>).sum::<Result<_, _>>()?)
    }

    /// Requires that the leader's count of requests with this method is in `range`. `is_done` selects the outcome "done", or else all others.
    pub async fn expect_requests(&self, method: &str, is_done: bool, range: RangeInclusive<u64>) {
        let check = async {
            let counts = |line: &str| line.contains(&format!("=\"{method}\"")) && line.contains("=\"done\"") == is_done;
            let requests = self.count_requests(self.find(Nodes::Leader).await?[0], counts).await?;
            require(range.contains(&requests), || format!("it has served {requests}"))
        };
        self.step(format_args!("the leader has served {range:?} requests {method}"), check).await;
    }

    /// Waits until the leader reports that these storage nodes have the state `health`.
    pub async fn expect_health(&self, nodes: Nodes, health: Health) {
        self.expect_reported(format_args!("{nodes:?} is {health:?}"), nodes, |node| node.health == health).await;
    }

    /// Waits until the leader reports these storage nodes as slow, or as not slow if `slow` is false.
    pub async fn expect_slow(&self, nodes: Nodes, slow: bool) {
        self.expect_reported(format_args!("{nodes:?} is slow: {slow}"), nodes, |node| node.slow == slow).await;
    }

    /// Waits until each of these storage nodes has this many chunks.
    pub async fn expect_stored(&self, nodes: Nodes, chunks: u64) {
        let has = |node: &StorageNodeInfo| node.load.is_some_and(|load| load.chunk_count == chunks);
        self.expect_reported(format_args!("{nodes:?} has {chunks} chunks"), nodes, has).await;
    }

    /// Waits until the chunks of each of these storage nodes take this many bytes.
    pub async fn expect_chunk_bytes(&self, nodes: Nodes, bytes: Range<u64>) {
        let has = |node: &StorageNodeInfo| node.load.is_some_and(|load| bytes.contains(&load.chunk_bytes));
        self.expect_reported(format_args!("{nodes:?} has {bytes:?} bytes of chunks"), nodes, has).await;
    }

    /// Waits until each of these storage nodes reports this many chunks of another history of the metadata.
    pub async fn expect_quarantined(&self, nodes: Nodes, chunks: u64) {
        let has = |node: &StorageNodeInfo| node.load.is_some_and(|load| load.unknown_chunks == chunks);
        self.expect_reported(format_args!("{nodes:?} has {chunks} unknown chunks"), nodes, has).await;
    }

    /// Waits until the disks of these storage nodes have no segment files.
    pub async fn expect_no_segments(&self, nodes: Nodes) {
        let removed = async {
            for node in self.find(nodes).await? {
                let has_none = |disk: &SimDisk| disk.mount().list("segments").is_ok_and(|files| files.is_empty());
                eventually(async || self.cluster().machine(node).is_ok_and(|node| has_none(node.disk())).then_some(()))
                    .await?;
            }
            Ok(())
        };
        self.step(format_args!("{nodes:?} has no segments"), removed).await;
    }

    async fn expect_reported(&self, sentence: impl Display, nodes: Nodes, is: impl Fn(&StorageNodeInfo) -> bool) {
        let reported = async {
            for node in self.find(nodes).await? {
                eventually(async || is(&self.report_of(node).await?).then_some(())).await?;
            }
            Ok(())
        };
        self.step(sentence, reported).await;
    }

    /// Watches storage nodes for some time. Whenever there is a leader, it must report one of the states `healths` for
    /// them.
    pub async fn expect_health_for(&self, time: Duration, nodes: Nodes, healths: &[Health]) {
        let stays = async {
            let nodes = self.find(nodes).await?;
            let began = Instant::now();
            while began.elapsed() < time {
                for node in &nodes {
                    let health = self.report_of(*node).await.map(|node| node.health);
                    require(health.is_none_or(|health| healths.contains(&health)), || format!("{node} is {health:?}"))?;
                }
                sleep(WATCH_INTERVAL).await;
            }
            Ok(())
        };
        self.step(format_args!("{nodes:?} is {healths:?} for {time:?}"), stays).await;
    }

    /// Returns what the leader reports about a storage node.
    async fn report_of(&self, node: NodeName) -> Option<StorageNodeInfo> {
        let nodes = self.observer().admin().nodes().await.ok()?;
        nodes.storage.into_iter().find(|info| info.address.node == node.id)
    }

    /// Waits until a metadata node other than `former` is the leader.
    pub async fn expect_other_leader(&self, former: Nodes) {
        let changed = async || self.current_leader().await.filter(|leader| Nodes::from(*leader) != former).map(drop);
        self.step(format_args!("another node leads than {former:?}"), eventually(changed)).await;
    }

    /// Requires that the cluster settings have these values.
    pub async fn expect_settings(&self, values: &[(SettingKey, u64)]) {
        let are_set = async {
            let settings = self.observer().admin().settings().await?;
            require(values.iter().all(|(key, value)| settings.get(*key) == *value), || format!("{settings:?}"))
        };
        self.step(format_args!("the settings are {values:?}"), are_set).await;
    }

    /// Waits until `is_right` returns true for the summary of the cluster. `words` describe this condition in the
    /// trace.
    pub async fn expect_status(&self, words: &str, is_right: impl Fn(&ClusterSummary) -> bool) {
        let summary = async || self.summary().await.ok().filter(&is_right).map(drop);
        self.step(words, eventually(summary)).await;
    }

    /// Requires that for some time the summary of the cluster is always available and `is_right` returns true for it.
    pub async fn expect_status_for(&self, time: Duration, words: &str, is_right: impl Fn(&ClusterSummary) -> bool) {
        let stays = async {
            let began = Instant::now();
            while began.elapsed() < time {
                let summary = self.summary().await?;
                require(is_right(&summary), || format!("{summary:?}"))?;
                sleep(SUMMARY_INTERVAL).await;
            }
            Ok(())
        };
        self.step(words, stays).await;
    }

    /// Returns the summary of the cluster.
    pub(super) async fn summary(&self) -> Result<ClusterSummary, AnyError> {
        let late = |_| Failure::correctness(STEPS_SUCCEED, format!("no summary within {SUMMARY_WAIT:?}"));
        Ok(timeout(SUMMARY_WAIT, self.observer().admin().status()).await.map_err(late)??)
    }

    /// Changes files until the leader's log no longer contains the entries that a follower lacks. Then the follower needs a
    /// snapshot. How many changes that takes depends on the size of the last snapshot.
    pub async fn cut_log(&self, follower: Nodes) {
        let cut = async {
            let (follower, leader) = (self.find(follower).await?[0], self.find(Nodes::Leader).await?[0]);
            let is_cut = async || {
                let log = self.log(follower, 0)?;
                let last = log.entries.last().map(|entry| entry.place).or(log.purged).map(|last| last.index)?;
                (self.log(leader, u64::MAX)?.purged?.index > last).then_some(())
            };
            for _ in 0..CUT_ROUNDS_MAX {
                if is_cut().await.is_some() {
                    break;
                }
                self.churn("filler", 120).await;
            }
            eventually(is_cut).await
        };
        self.step(format_args!("the leader's log is cut beyond that of {follower:?}"), cut).await;
    }

    /// Requires that no metadata log has more than `entries_max` entries.
    pub async fn expect_logs_within(&self, entries_max: usize) {
        let are_short = async {
            for node in self.find(Nodes::AllMetadata).await? {
                let entries = self.log(node, 0).map_or(0, |log| log.entries.len());
                require(entries <= entries_max, || format!("the log of {node} has {entries}"))?;
            }
            Ok(())
        };
        self.step(format_args!("logs have at most {entries_max} entries"), are_short).await;
    }

    /// Requires that the leader's log has one entry for each request, however often the request was sent.
    pub async fn expect_one_entry_per_request(&self) {
        let are_single = async {
            let leader = self.find(Nodes::Leader).await?[0];
            let entries = inspect::command_entries(&self.cluster().machine(leader)?.disk().durable(), 0)?;
            let mut requests = BTreeSet::new();
            // Skip the commands that the leader proposes itself, because it may repeat them.
            let is_own = |command: &Command| matches!(command, Command::Tick(_) | Command::RecordKeyUse(_));
            for entry in entries.iter().filter(|entry| !is_own(&entry.command)) {
                require(requests.insert(entry.request_digest()), || format!("the log has twice: {entry}"))?;
            }
            Ok(())
        };
        self.step("the log has one entry per request", are_single).await;
    }

    /// Returns the random number that identifies the log of a metadata node.
    pub async fn log_number(&self, node: Nodes) -> u64 {
        let number = async {
            let found = self.find(node).await?.first().and_then(|node| self.log(*node, u64::MAX));
            found.map(|log| log.log).ok_or_else(|| format!("{node:?} has no log").into())
        };
        self.step(format_args!("read the log of {node:?}"), number).await
    }

    /// Requires that a metadata node still has the log with this number, so that it did not lose its vote.
    pub async fn expect_log_number(&self, node: Nodes, number: u64) {
        let found = self.log_number(node).await;
        let is_same = async { require(found == number, || format!("{node:?} has begun a new log")) };
        self.step(format_args!("{node:?} has kept its log"), is_same).await;
    }

    /// Waits until a metadata node has another log than the one with this number, so that it has lost its vote.
    pub async fn expect_new_log(&self, node: Nodes, number: u64) {
        let replaced = async {
            let found = self.find(node).await?[0];
            eventually(async || self.log(found, u64::MAX).filter(|log| log.log != number).map(drop)).await
        };
        self.step(format_args!("{node:?} begins a new log"), replaced).await;
    }

    /// Returns the durable log of a metadata node, starting with entry `first`.
    fn log(&self, node: NodeName, first: u64) -> Option<StoredLog> {
        inspect::log(&self.cluster().machine(node).ok()?.disk().durable(), first).ok()
    }
}
