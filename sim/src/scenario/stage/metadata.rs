//! Steps that check the metadata cluster: what it reports about nodes, its settings, and its logs.

use super::{Nodes, STEPS_SUCCEED, Stage, eventually, require};
use crate::check::verdict::{AnyError, Failure};
use crate::world::disk::SimDisk;
use dfs_core::settings::SettingKey;
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::{ClusterSummary, Health, StorageNodeInfo};
use dfs_engine::raft::inspect::{self, StoredLog};
use dfs_metadata::Command;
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

/// Which requests to count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requests {
    Successful,
    Unsuccessful,
}

impl Stage<'_> {
    /// Counts the client requests that a metadata node has served, according to its metrics.
    ///
    /// Only the metric lines that `is_included` accepts are summed up.
    pub(super) async fn count_requests(
        &self,
        node: NodeName,
        is_included: impl Fn(&str) -> bool,
    ) -> Result<u64, AnyError> {
        // Wait briefly, because a node counts a request only after it has replied.
        sleep(Duration::from_millis(100)).await;
        let metrics = self.cluster().cluster.member(node)?.metrics().await;

        let lines = metrics
            .lines()
            .filter(|line| line.starts_with("dfs_requests_total{service=\"namespace\""));
        let counts =
            lines.filter(|line| is_included(line)).filter_map(|line| line.rsplit(' ').next());
        Ok(counts.map(str::parse::<u64>).sum::<Result<_, _>>()?)
    }

    /// Requires that the number of `method` requests that the leader has served is in `range`.
    ///
    /// Counts the successful requests if `counted` is `Successful`, and the unsuccessful ones
    /// otherwise.
    pub async fn expect_requests(
        &self,
        method: &str,
        counted: Requests,
        range: RangeInclusive<u64>,
    ) {
        let check = async {
            let is_included = |line: &str| {
                line.contains(&format!("=\"{method}\""))
                    && line.contains("=\"done\"") == (counted == Requests::Successful)
            };
            let requests =
                self.count_requests(self.find(Nodes::Leader).await?[0], is_included).await?;
            require(range.contains(&requests), || format!("it has served {requests}"))
        };

        self.step(format_args!("the leader has served {range:?} requests {method}"), check).await;
    }

    /// Waits until the leader reports that these storage nodes have the state `health`.
    pub async fn expect_health(&self, nodes: Nodes, health: Health) {
        self.expect_reported(format_args!("{nodes:?} is {health:?}"), nodes, |node| {
            node.health == health
        })
        .await;
    }

    /// Waits until the leader reports these storage nodes as slow, or as not slow if `slow` is
    /// false.
    pub async fn expect_slow(&self, nodes: Nodes, slow: bool) {
        self.expect_reported(format_args!("{nodes:?} is slow: {slow}"), nodes, |node| {
            node.slow == slow
        })
        .await;
    }

    /// Waits until each of these storage nodes has this many chunks.
    pub async fn expect_chunk_count(&self, nodes: Nodes, chunks: u64) {
        let is_expected =
            |node: &StorageNodeInfo| node.load.is_some_and(|load| load.chunk_count == chunks);
        self.expect_reported(format_args!("{nodes:?} has {chunks} chunks"), nodes, is_expected)
            .await;
    }

    /// Waits until the chunks of each of these storage nodes take this many bytes.
    pub async fn expect_chunk_bytes(&self, nodes: Nodes, bytes: Range<u64>) {
        let is_expected = |node: &StorageNodeInfo| {
            node.load.is_some_and(|load| bytes.contains(&load.chunk_bytes))
        };
        self.expect_reported(
            format_args!("{nodes:?} has {bytes:?} bytes of chunks"),
            nodes,
            is_expected,
        )
        .await;
    }

    /// Waits until each of these storage nodes reports this many chunks that a metadata recovery
    /// has orphaned.
    pub async fn expect_quarantined(&self, nodes: Nodes, chunks: u64) {
        // A node reports such quarantined chunks as `unknown_chunks`.
        let is_expected =
            |node: &StorageNodeInfo| node.load.is_some_and(|load| load.unknown_chunks == chunks);
        self.expect_reported(
            format_args!("{nodes:?} has {chunks} unknown chunks"),
            nodes,
            is_expected,
        )
        .await;
    }

    /// Waits until the disks of these storage nodes have no segment files.
    pub async fn expect_no_segments(&self, nodes: Nodes) {
        let wait = async {
            for node in self.find(nodes).await? {
                let has_no_segments = |disk: &SimDisk| {
                    disk.mount().list("segments").is_ok_and(|files| files.is_empty())
                };
                eventually(async || {
                    self.cluster()
                        .machine(node)
                        .is_ok_and(|node| has_no_segments(node.disk()))
                        .then_some(())
                })
                .await?;
            }
            Ok(())
        };

        self.step(format_args!("{nodes:?} has no segments"), wait).await;
    }

    /// Waits until `is_expected` accepts the leader's report on each of these storage nodes.
    async fn expect_reported(
        &self,
        sentence: impl Display,
        nodes: Nodes,
        is_expected: impl Fn(&StorageNodeInfo) -> bool,
    ) {
        let wait = async {
            for node in self.find(nodes).await? {
                eventually(async || is_expected(&self.report_of(node).await?).then_some(()))
                    .await?;
            }
            Ok(())
        };

        self.step(sentence, wait).await;
    }

    /// Requires that these storage nodes stay in one of the states `healths` for `time`.
    ///
    /// Periods without a leader are ignored.
    pub async fn expect_health_for(&self, time: Duration, nodes: Nodes, healths: &[Health]) {
        let watch = async {
            let nodes = self.find(nodes).await?;
            let start = Instant::now();
            while start.elapsed() < time {
                for node in &nodes {
                    let health = self.report_of(*node).await.map(|node| node.health);
                    require(health.is_none_or(|health| healths.contains(&health)), || {
                        format!("{node} is {health:?}")
                    })?;
                }
                sleep(WATCH_INTERVAL).await;
            }
            Ok(())
        };

        self.step(format_args!("{nodes:?} is {healths:?} for {time:?}"), watch).await;
    }

    /// Returns the leader's report on a storage node.
    async fn report_of(&self, node: NodeName) -> Option<StorageNodeInfo> {
        let nodes = self.observer().admin().nodes().await.ok()?;
        nodes.storage.into_iter().find(|info| info.address.node == node.id)
    }

    /// Waits until a metadata node other than `former` is the leader.
    pub async fn expect_other_leader(&self, former: Nodes) {
        let has_new_leader = async || {
            self.current_leader().await.filter(|leader| Nodes::from(*leader) != former).map(drop)
        };
        self.step(format_args!("another node leads than {former:?}"), eventually(has_new_leader))
            .await;
    }

    /// Requires that the cluster settings have these values.
    pub async fn expect_settings(&self, values: &[(SettingKey, u64)]) {
        let check = async {
            let settings = self.observer().admin().settings().await?;
            require(values.iter().all(|(key, value)| settings.get(*key) == *value), || {
                format!("{settings:?}")
            })
        };

        self.step(format_args!("the settings are {values:?}"), check).await;
    }

    /// Waits until `is_expected` accepts the cluster summary.
    ///
    /// `description` names the condition in the trace.
    pub async fn expect_status(
        &self,
        description: &str,
        is_expected: impl Fn(&ClusterSummary) -> bool,
    ) {
        let summary = async || self.summary().await.ok().filter(&is_expected).map(drop);
        self.step(description, eventually(summary)).await;
    }

    /// Requires that the cluster summary stays available and satisfies `is_expected` for `time`.
    pub async fn expect_status_for(
        &self,
        time: Duration,
        description: &str,
        is_expected: impl Fn(&ClusterSummary) -> bool,
    ) {
        let watch = async {
            let start = Instant::now();
            while start.elapsed() < time {
                let summary = self.summary().await?;
                require(is_expected(&summary), || format!("{summary:?}"))?;
                sleep(SUMMARY_INTERVAL).await;
            }
            Ok(())
        };

        self.step(description, watch).await;
    }

    /// Returns the summary of the cluster.
    pub(super) async fn summary(&self) -> Result<ClusterSummary, AnyError> {
        let timeout_error =
            |_| Failure::correctness(STEPS_SUCCEED, format!("no summary within {SUMMARY_WAIT:?}"));
        Ok(timeout(SUMMARY_WAIT, self.observer().admin().status())
            .await
            .map_err(timeout_error)??)
    }

    /// Changes files until the leader has purged log entries that `follower` still lacks.
    ///
    /// The follower then needs a Raft snapshot. The number of changes depends on the size of the
    /// last snapshot.
    pub async fn cut_log(&self, follower: Nodes) {
        let cut = async {
            let follower = self.find(follower).await?[0];
            let leader = self.find(Nodes::Leader).await?[0];

            // Read the follower's whole log, but only the purge position of the leader's.
            let needs_snapshot = async || {
                let log = self.log(follower, 0)?;
                let follower_end = log.entries.last().map(|entry| entry.place).or(log.purged)?;
                let leader_purged = self.log(leader, u64::MAX)?.purged?;
                (leader_purged.index > follower_end.index).then_some(())
            };

            for _ in 0..CUT_ROUNDS_MAX {
                if needs_snapshot().await.is_some() {
                    break;
                }
                // Upload and delete 120 files, to make the log grow.
                self.churn("filler", 120).await;
            }
            eventually(needs_snapshot).await
        };

        self.step(format_args!("the leader's log is cut beyond that of {follower:?}"), cut).await;
    }

    /// Requires that no metadata log has more than `entries_max` entries, or else two thirds of all.
    ///
    /// A log grows with the last snapshot, and stored replies and the trash make that grow with the
    /// number of entries.
    pub async fn expect_logs_within(&self, entries_max: usize) {
        let check = async {
            for node in self.find(Nodes::AllMetadata).await? {
                let Some(log) = self.log(node, 0) else { continue };
                let entries = log.entries.len();
                let purged = log.purged.map_or(0, |place| place.index as usize);
                let is_short = entries <= entries_max.max(2 * purged);
                require(is_short, || format!("{node} has {entries} entries after {purged}"))?;
            }
            Ok(())
        };

        self.step("the logs are short", check).await;
    }

    /// Requires that the leader's log has one entry for each request, however often the request was
    /// sent.
    pub async fn expect_one_entry_per_request(&self) {
        let check = async {
            let leader = self.find(Nodes::Leader).await?[0];
            let entries =
                inspect::command_entries(&self.cluster().machine(leader)?.disk().durable(), 0)?;

            let mut requests = BTreeSet::new();
            // Skip the commands that the leader proposes itself, because it may repeat them.
            let is_internal =
                |command: &Command| matches!(command, Command::Tick(_) | Command::RecordKeyUse(_));
            for entry in entries.iter().filter(|entry| !is_internal(&entry.command)) {
                require(requests.insert(entry.request_digest()), || {
                    format!("the log has twice: {entry}")
                })?;
            }
            Ok(())
        };

        self.step("the log has one entry per request", check).await;
    }

    /// Returns the random number that identifies the log of a metadata node.
    pub async fn log_number(&self, node: Nodes) -> u64 {
        let number = async {
            // Starting at `u64::MAX` skips all entries.
            let log = self.find(node).await?.first().and_then(|node| self.log(*node, u64::MAX));
            // The field `log` holds the log's random id.
            log.map(|log| log.log).ok_or_else(|| format!("{node:?} has no log").into())
        };

        self.step(format_args!("read the log of {node:?}"), number).await
    }

    /// Requires that a metadata node still has the Raft log with this random id, and thus its vote.
    pub async fn expect_log_number(&self, node: Nodes, number: u64) {
        let current_number = self.log_number(node).await;
        let check =
            async { require(current_number == number, || format!("{node:?} has begun a new log")) };
        self.step(format_args!("{node:?} has kept its log"), check).await;
    }

    /// Waits until a metadata node has discarded the Raft log with this random id, and thus its
    /// vote.
    pub async fn expect_new_log(&self, node: Nodes, number: u64) {
        let wait = async {
            let name = self.find(node).await?[0];
            eventually(async || self.log(name, u64::MAX).filter(|log| log.log != number).map(drop))
                .await
        };

        self.step(format_args!("{node:?} begins a new log"), wait).await;
    }

    /// Returns the durable log of a metadata node, starting with entry `first`.
    fn log(&self, node: NodeName, first: u64) -> Option<StoredLog> {
        inspect::log(&self.cluster().machine(node).ok()?.disk().durable(), first).ok()
    }
}
