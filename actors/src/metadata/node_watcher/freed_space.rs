//! Frees the space of deleted files and expired uploads, while this node is the metadata leader.
//!
//! The metadata keeps a numbered list of blobs that no file uses any more: the *freed list*
//! (`reclaim` in the state machine). Storage nodes receive its entries in heartbeat replies, and
//! delete the chunks. [`FreedSpace`] *releases* an entry to them only when both conditions hold:
//!
//! - Enough metadata backups contain the entry ([`dfs_metadata::backup`]). Otherwise, a recovery could
//!   bring back files whose chunks are deleted.
//! - All earlier repair orders have ended. Otherwise, they could still copy the chunks.
//!
//! When storage nodes are low on space, deleted files and stalled uploads are freed early
//! ([`SpaceSupply`]), and backups become more frequent.
//! Purged files and large amounts of overwritten data are
//! *urgent*: freeing them triggers a backup at once.
//!
//! The same loop keeps the limit for the overdrafts of quotas in step with the free space.

use dfs_core::limit::{FREED_BLOBS_PER_HEARTBEAT_MAX, ORDER_LEASE_MS};
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::capacity::{self, NodeSpace, StorageLoad};
use dfs_core::placement::quorum::WriteQuorum;
use dfs_core::placement::space_need::{SpaceNeed, SpaceSupply};
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::FreedBlobs;
use dfs_core::wire::metadata::FreeingWait;
use dfs_engine::raft::{RaftHandle, StateView};
use dfs_metadata::{
    self as meta, EarlyFreeing, ReclaimSpace, SpaceReports, StateError, StateReader, TrashKey,
};
use dfs_transport::lock::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

/// How often the leader looks for space that can be freed.
const INTERVAL: Duration = Duration::from_secs(10);
/// Minimum pause between two log entries that free space, so that clients have priority.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The pause after a log entry, as a multiple of the time that the entry took.
const PAUSE_FACTOR: u32 = 3;
/// Maximum pause between two log entries that free space.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often the leader looks for uploads that have expired.
const UPLOADS_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// After this time, earlier repair orders count as ended even if repair was never idle.
///
/// It is two lease periods, because a lease restarts when its order is sent again. A copy on a slow
/// link can take longer; the target's next inventory then removes the replica.
const ORDERS_END_AFTER: Duration = Duration::from_millis(2 * ORDER_LEASE_MS);

/// A storage node's space is ignored after this long without a heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// A write counts as waiting for this long after its last try.
const WRITE_WAITS_FOR: Duration = Duration::from_secs(30);
/// How long a storage node may take to release the space of deleted chunks, by holes or compaction.
const RELEASE_TIME_MAX: Duration = Duration::from_secs(90);
/// Maximum number of unreleased parts of the freed list. Beyond it, adjacent parts are merged.
const PARTS_MAX: usize = 256;
/// Number of pages of the freed list that are kept in memory. Each takes up to about 100 KiB.
const CACHED_PAGES_MAX: usize = 64;
/// Maximum age of metadata backups while storage nodes are low on space.
const BACKUP_AGE_SHORT_MS: u64 = 60_000;
/// Maximum age of a metadata backup while purged or overwritten data waits for a newer one.
///
/// It is not zero, so that backups do not run back to back during a large purge or after a failure.
const BACKUP_AGE_URGENT_MS: u64 = 15_000;

/// Tracks which entries of the freed list are released, and which ones each node has deleted.
///
/// Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct FreedSpace {
    progress: Arc<Mutex<Progress>>,
    new_work: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Progress {
    /// Storage nodes may delete all entries before this position in the freed list.
    released: u64,
    /// The parts of the freed list that are not released yet, oldest first.
    parts: VecDeque<Part>,
    /// Recently sent pages of the freed list, by their first position. All nodes need the same.
    pages: BTreeMap<u64, FreedBlobs>,
    /// Each storage node's position in the freed list. It has deleted all earlier entries.
    deleted: BTreeMap<NodeId, u64>,
    /// The space of each live storage node, and when it was reported.
    space: BTreeMap<NodeId, (Instant, StorageLoad)>,
    /// The space of deleted chunks that each storage node does not report as free yet.
    unreleased: BTreeMap<NodeId, UnreleasedSpace>,
    /// When a write was last told to wait for the space of deleted files.
    write_waited_at: Option<Instant>,
    /// True if storage nodes are low on space, so deleted files are freed early.
    is_short: bool,
    /// True if storage nodes should take backups more often, so that entries are released sooner.
    needs_backups: bool,
    /// The position in the freed list after the last urgent entry (purged or overwritten data).
    urgent_before: u64,
    /// The log index that backups must reach before the records of ended journals are released.
    journals_index: Option<u64>,
    /// The last Raft log index that enough backups contain.
    backed_up: Option<u64>,
    /// The size of the largest reported backup, in bytes.
    backup_bytes: u64,
}

impl Progress {
    /// Returns the log index that a backup must reach before urgently freed blobs may be deleted.
    ///
    /// Purged files and large overwrites are urgent. Returns `None` if no such blobs are waiting.
    fn urgent_backup_index(&self) -> Option<u64> {
        // Nothing waits if nodes may delete (`released`) or have deleted the list of freed blobs
        // past its last urgent entry. Check both, because `released` starts at zero on a new
        // leader.
        let deleted_before = self.deleted.values().copied().min()?;
        if self.released.max(deleted_before) >= self.urgent_before {
            return None;
        }

        // Find the part of the list that holds the last urgent entry.
        let part =
            self.parts.iter().find(|part| part.end >= self.urgent_before).or(self.parts.back())?;
        Some(part.index)
    }
}

/// The space of chunks that a storage node has deleted, but that its file system still holds.
#[derive(Clone, Copy, Debug)]
struct UnreleasedSpace {
    bytes: u64,
    /// When the first of these chunks was deleted.
    since: Instant,
}

/// A range of the list of freed blobs, which storage nodes are allowed to delete as a unit.
///
/// The leader adds a part whenever it sees the list grow, because it cannot know at which log index
/// the next backup will end.
#[derive(Debug)]
struct Part {
    /// The position after the part's last entry.
    end: u64,
    /// A backup that reaches this Raft log index contains the whole part.
    index: u64,
    /// When the leader first saw these entries.
    since: Instant,
}

/// The result of one round of freeing space.
#[derive(Clone, Copy, Debug, Default)]
struct Round {
    had_work: bool,
    /// Where the search for trash to free early continues.
    next_item: Option<TrashKey>,
}

impl FreedSpace {
    /// Makes backups frequent until they reach `index`, where a journal has ended.
    pub(crate) fn await_backup_for_journals(&self, index: Option<u64>) {
        self.progress.lock().journals_index = index;
    }

    /// Records a heartbeat, and returns how far into the list of freed blobs nodes may now delete.
    ///
    /// `deleted_before` is the node's position in the freed list, and `backed_up` is the last log
    /// index that enough backups contain. `no_copies_at` is the last time at which repair was known
    /// to be idle.
    pub fn record(
        &self,
        node: NodeId,
        deleted_before: u64,
        backed_up: Option<u64>,
        no_copies_at: Option<Instant>,
    ) -> u64 {
        let mut progress = self.progress.lock();
        progress.deleted.insert(node, deleted_before);
        progress.backed_up = backed_up;

        // A part of the list may be deleted once repair can no longer be copying its chunks, and the
        // metadata backups list it as freed.
        let is_ready = |part: &&Part| {
            let orders_ended = no_copies_at.is_some_and(|at| at >= part.since)
                || part.since.elapsed() >= ORDERS_END_AFTER;
            orders_ended && backed_up >= Some(part.index)
        };
        let ready_count = progress.parts.iter().take_while(is_ready).count();
        let last_ready = progress.parts.drain(..ready_count).next_back();
        if let Some(part) = last_ready {
            progress.released = part.end;
        }

        progress.released
    }

    /// Returns the first page of the freed blobs at the released positions `from..before`.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::read_local`].
    pub async fn page(
        &self,
        raft: &RaftHandle,
        from: u64,
        before: u64,
    ) -> Result<FreedBlobs, Refusal> {
        let cached_page = self.progress.lock().pages.get(&from).cloned();
        if let Some(page) = cached_page.filter(|page| page.next <= before) {
            return Ok(page);
        }

        let page = raft.read_local(move |view| meta::freed_blobs(view, from, before)).await?;

        // Keep only full pages, so that a node that was offline does not catch up in small steps.
        if page.blobs.len() == FREED_BLOBS_PER_HEARTBEAT_MAX {
            let mut progress = self.progress.lock();
            progress.pages.insert(from, page.clone());
            if progress.pages.len() > CACHED_PAGES_MAX {
                progress.pages.pop_first();
            }
        }
        Ok(page)
    }

    /// Records that a write waits for the space of deleted files, so that these are freed early.
    pub fn record_waiting_write(&self) {
        self.progress.lock().write_waited_at = Some(Instant::now());
    }

    /// Returns the position in the list of freed blobs up to which each of `nodes` has deleted.
    fn positions(&self, nodes: impl IntoIterator<Item = NodeId>) -> BTreeMap<NodeId, u64> {
        let progress = self.progress.lock();
        let position = |node| (node, progress.deleted.get(&node).copied().unwrap_or(0));
        nodes.into_iter().map(position).collect()
    }

    /// Records the space of a storage node. A disk that hangs or has failed counts like a dead one.
    pub fn record_space(&self, node: NodeId, load: &StorageLoad) {
        let mut progress = self.progress.lock();
        if !load.is_faulty()
            && let Some((_, old_load)) = progress.space.insert(node, (Instant::now(), *load))
        {
            let earlier = progress
                .unreleased
                .remove(&node)
                .filter(|space| space.since.elapsed() < RELEASE_TIME_MAX)
                .unwrap_or(UnreleasedSpace { bytes: 0, since: Instant::now() });
            let bytes = capacity::unreleased_after(earlier.bytes, &old_load, load);
            if bytes > 0 {
                progress.unreleased.insert(node, UnreleasedSpace { bytes, ..earlier });
            }
        }
        progress.backup_bytes = progress.backup_bytes.max(load.backup_bytes);
    }

    /// Returns a storage node's latest load, with the chunks that it has just deleted as free space.
    pub fn expected_load(&self, node: NodeId) -> Option<StorageLoad> {
        let progress = self.progress.lock();
        let (_, load) = *progress.space.get(&node)?;
        let bytes = progress.unreleased.get(&node).map_or(0, |space| space.bytes);
        Some(capacity::after_release(load, bytes))
    }

    /// Returns the size of the largest backup that a storage node has reported to this leader, in
    /// bytes.
    pub fn backup_bytes(&self) -> u64 {
        self.progress.lock().backup_bytes
    }

    /// Returns what is delaying the deletion of freed blobs. `nodes` are all storage nodes.
    pub fn wait(&self, nodes: impl IntoIterator<Item = NodeId>) -> Option<FreeingWait> {
        let progress = self.progress.lock();
        // A node is behind if it has not yet deleted all the blobs that it may delete.
        let is_behind =
            |node: &NodeId| progress.deleted.get(node).copied().unwrap_or(0) < progress.released;

        // `parts` holds the batches of freed blobs that nodes may not delete yet, oldest first.
        match progress.parts.front() {
            Some(part) if progress.backed_up < Some(part.index) => Some(FreeingWait::Backup),
            Some(_) => Some(FreeingWait::RepairCopies),
            None => nodes.into_iter().find(is_behind).map(FreeingWait::Node),
        }
    }

    /// Returns how old a node's metadata backup may get, in milliseconds.
    ///
    /// `backup` is the last log index in the node's current backup. Freed blobs are only deleted
    /// after a backup, so the limit is shorter while space is low or urgent deletions are waiting.
    pub fn backup_age_max_ms(&self, settings: &ClusterSettings, backup: Option<u64>) -> u64 {
        let progress = self.progress.lock();
        let low_space_limit = if progress.needs_backups { BACKUP_AGE_SHORT_MS } else { u64::MAX };
        let urgent_index = progress.urgent_backup_index().max(progress.journals_index);
        let urgent_limit = if backup < urgent_index { BACKUP_AGE_URGENT_MS } else { u64::MAX };
        settings.backup_interval_ms.min(low_space_limit).min(urgent_limit)
    }

    /// Returns `size` of each storage node's position in the list of freed blobs.
    ///
    /// Read the nodes' loads afterwards, so that a deletion in between is in one of the results.
    ///
    /// # Errors
    /// The errors of [`RaftHandle::look_up_local`].
    pub async fn sizes_by_node(
        &self,
        raft: &RaftHandle,
        size: fn(&dyn StateReader, u64) -> Result<u64, StateError>,
    ) -> Result<BTreeMap<NodeId, u64>, Refusal> {
        let positions = self.positions(raft.storage_nodes().iter().map(|node| node.node));

        // Most nodes are at the same position in the list of freed blobs, so read each only once.
        let distinct_positions: BTreeSet<u64> = positions.values().copied().collect();
        let read = move |view: &dyn StateReader| {
            let mut sizes = BTreeMap::new();
            for &position in &distinct_positions {
                sizes.insert(position, size(view, position)?);
            }
            Ok::<_, StateError>(sizes)
        };

        let sizes = raft.look_up_local(read).await?;
        Ok(positions.into_iter().map(|(node, position)| (node, sizes[&position])).collect())
    }

    /// Returns the expected space of the live storage nodes that stay in the cluster.
    fn live_nodes(&self, raft: &RaftHandle) -> Vec<NodeSpace> {
        self.progress
            .lock()
            .space
            .retain(|_, (reported_at, _)| reported_at.elapsed() < SILENCE_MAX);

        let mut nodes = Vec::new();
        for (node, domains) in raft.storage_nodes().staying() {
            let space = |load| NodeSpace { node, domains, class: None, load };
            nodes.extend(self.expected_load(node).map(space));
        }
        capacity::divide_shared(&mut nodes);
        nodes
    }

    /// Records that the list of freed blobs had grown to position `end` at Raft log index `index`.
    ///
    /// The new entries form one `Part`, which storage nodes are later allowed to delete as a unit.
    fn listed(&self, end: u64, index: u64) {
        let mut progress = self.progress.lock();
        let previous_end = progress.parts.back().map_or(progress.released, |part| part.end);
        if end <= previous_end {
            return;
        }

        // At the limit, drop the part whose neighbours are closest together. The next part then
        // covers its entries.
        if progress.parts.len() == PARTS_MAX {
            let gap = |middle: &usize| {
                progress.parts[middle + 1].index - progress.parts[middle - 1].index
            };
            if let Some(middle) = (1..PARTS_MAX - 1).min_by_key(gap) {
                progress.parts.remove(middle);
            }
        }

        progress.parts.push_back(Part { end, index, since: Instant::now() });
    }

    /// Returns the position in the list of freed blobs up to which all of `nodes` have deleted.
    fn deleted_before(&self, nodes: impl IntoIterator<Item = NodeId>) -> u64 {
        self.positions(nodes).into_values().min().unwrap_or(0)
    }

    /// Frees space until the returned future is dropped. Call this when this node becomes the
    /// leader.
    pub async fn reclaim(self, raft: RaftHandle) -> ! {
        *self.progress.lock() = Progress::default();
        let elected_at = Instant::now();
        let mut last_upload_check: Option<Instant> = None;
        let mut round = Round::default();

        loop {
            if last_upload_check.is_none_or(|checked_at| checked_at.elapsed() >= UPLOADS_INTERVAL) {
                last_upload_check = Some(Instant::now());
                let is_low_on_space = self.progress.lock().is_short;
                if let Err(refusal) = close_expired_uploads(&raft, is_low_on_space).await {
                    tracing::debug!(%refusal, "failed to close expired uploads");
                }
            }

            // A new leader judges the free space only after all storage nodes have had time to
            // report it.
            let has_space_reports = elected_at.elapsed() >= SILENCE_MAX;
            if let Err(refusal) = self.limit_overdrafts(&raft, has_space_reports).await {
                tracing::debug!(%refusal, "failed to update the space limit for deleted files");
            }

            let started_at = Instant::now();
            round = self.reclaim_once(&raft, has_space_reports, round).await.unwrap_or_else(
                |refusal| {
                    tracing::debug!(%refusal, "failed to free the space used by deleted files");
                    Round::default()
                },
            );

            // Pause in proportion to the batch's duration, so that clients have priority.
            sleep((started_at.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            if !round.had_work && round.next_item.is_none() {
                timeout_at(started_at + INTERVAL, self.new_work.notified()).await.ok();
            }
        }
    }

    /// Makes the leader look for work now, instead of at its next interval.
    pub fn wake(&self) {
        self.new_work.notify_one();
    }

    /// Updates the limit for the overdrafts of all quotas, if the free space has changed enough.
    async fn limit_overdrafts(
        &self,
        raft: &RaftHandle,
        has_space_reports: bool,
    ) -> Result<(), Refusal> {
        let nodes = self.live_nodes(raft);
        let plan = move |view: &StateView| {
            let Some((_, settings)) = meta::cluster(view)? else { return Ok(None) };
            let topology = meta::counters(view)?.topology;
            let quorum = WriteQuorum::new(settings.replication, topology, &settings);
            let space = capacity::for_uploads(&nodes, settings.replication, quorum);
            let reports =
                if has_space_reports { SpaceReports::Complete } else { SpaceReports::Partial };
            meta::plan_overdraft_limit(view, space.free_bytes, reports)
        };
        match raft.read_local(plan).await? {
            Some(command) => raft.write(command).await,
            None => Ok(()),
        }
    }

    /// Frees one batch of space.
    ///
    /// `has_space_reports` is true once all nodes have had time to report their free space.
    async fn reclaim_once(
        &self,
        raft: &RaftHandle,
        has_space_reports: bool,
        last_round: Round,
    ) -> Result<Round, Refusal> {
        let read = |view: &StateView| {
            let replication = meta::cluster(view)?.map_or(1, |(_, settings)| settings.replication);
            Ok::<_, StateError>((meta::counters(view)?, view.applied()?, replication))
        };
        let (totals, applied_index, replication) = raft.read_local(read).await?;

        // Record how far the list of freed blobs has grown, and where its urgent entries end.
        self.listed(totals.next_deletable, applied_index);
        self.progress.lock().urgent_before = totals.urgent_before;

        // Without all reports, a new leader may warn, but neither ends a warning nor frees early.
        let pending_bytes = self.sizes_by_node(raft, meta::listed_disk_bytes).await?;
        let pending = |node| pending_bytes.get(&node).copied().unwrap_or(0);
        let nodes = self.live_nodes(raft);
        let waited_at = self.progress.lock().write_waited_at;
        let is_awaited = waited_at.is_some_and(|at| at.elapsed() < WRITE_WAITS_FOR);
        let supply = SpaceSupply { nodes: &nodes, replication, is_awaited };
        let was_at_risk = totals.trash.is_at_risk;
        let lacks_reports = !has_space_reports || nodes.is_empty();
        let is_at_risk = supply.is_trash_at_risk(was_at_risk) || (was_at_risk && lacks_reports);
        let need = if has_space_reports { supply.need(pending) } else { SpaceNeed::default() };

        let is_short = need.bytes > 0;
        self.progress.lock().is_short = is_short;
        self.progress.lock().needs_backups =
            is_at_risk && nodes.iter().any(|node| pending(node.node) > 0);

        let now = raft.cluster_time();
        let plan = move |view: &StateView| {
            meta::plan_early_freeing(view, now, &need, last_round.next_item)
        };
        let EarlyFreeing { items, next } = raft.read_local(plan).await?;
        if !items.is_empty() {
            tracing::warn!("storage nodes are low on space; freeing deleted files early");
        }

        let command = ReclaimSpace {
            deleted_before: self.deleted_before(pending_bytes.keys().copied()),
            is_short,
            is_trash_at_risk: Some(is_at_risk),
            early_items: items,
            expired_uploads: Vec::new(),
        };
        // After a batch with work, skip the dry run. There is probably more, and the dry run costs
        // as much as the work itself.
        let had_work = if last_round.had_work {
            raft.write(command).await?
        } else {
            propose(raft, command).await?
        };
        Ok(Round { had_work, next_item: next })
    }
}

/// Writes the command to the log, unless it would do nothing. Returns false if there was nothing to
/// do.
async fn propose(raft: &RaftHandle, command: ReclaimSpace) -> Result<bool, Refusal> {
    let now = raft.cluster_time();
    let dry_run = command.clone();
    let has_work = raft.read_local(move |view| meta::can_reclaim(view, now, &dry_run)).await?;
    if has_work { raft.write(command).await } else { Ok(false) }
}

/// Closes all uploads that have expired. They expire sooner if the cluster is low on space.
async fn close_expired_uploads(raft: &RaftHandle, is_low_on_space: bool) -> Result<(), Refusal> {
    let mut after = None;
    loop {
        let (expired_uploads, next) = raft
            .read_local(move |view| meta::expired_uploads(view, is_low_on_space, after))
            .await?;
        if !expired_uploads.is_empty() {
            tracing::info!(
                uploads = expired_uploads.len(),
                "closing uploads that have made no progress"
            );
            propose(
                raft,
                ReclaimSpace { is_short: is_low_on_space, expired_uploads, ..Default::default() },
            )
            .await?;
        }

        if next.is_none() {
            return Ok(());
        }
        after = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes may delete a freed blob only after a backup lists it and earlier repairs have ended.
    #[tokio::test(start_paused = true)]
    async fn nodes_delete_what_a_backup_lists_as_freed_and_repair_no_longer_copies() {
        let freed = FreedSpace::default();
        // Reports a node's position in the freed list, and the backed-up log index. Returns the
        // position up to which nodes may delete.
        let heartbeat = |node, deleted, backup| freed.record(NodeId(node), deleted, backup, None);

        // The freed list has 7 entries at log index 100, and 9 at index 120.
        freed.listed(7, 100);
        freed.listed(9, 120);

        assert_eq!(freed.wait([]), Some(FreeingWait::Backup));
        assert_eq!(heartbeat(1, 0, Some(100)), 0, "an order may still copy a chunk");
        assert_eq!(freed.wait([]), Some(FreeingWait::RepairCopies));

        tokio::time::advance(ORDERS_END_AFTER).await;
        assert_eq!(
            [heartbeat(2, 0, None), heartbeat(3, 0, Some(99))],
            [0, 0],
            "no backup contains it"
        );
        // A backup at index 119 allows deleting the first 7 entries, and one at 120 allows all 9.
        assert_eq!([heartbeat(1, 0, Some(119)), heartbeat(2, 0, None)], [7, 7]);
        assert_eq!([heartbeat(1, 7, None), heartbeat(2, 5, Some(120))], [7, 9]);

        // Node 2 is the slowest: it has deleted only 5 entries.
        assert_eq!(freed.deleted_before([NodeId(1), NodeId(2)]), 5);
        assert_eq!(freed.wait([NodeId(2)]), Some(FreeingWait::Node(NodeId(2))));
        assert_eq!(
            freed.deleted_before([NodeId(1), NodeId(4)]),
            0,
            "no heartbeat from this node yet"
        );

        // There is no need to wait for the timeout if repair was idle after the list grew.
        let no_copies_at = Instant::now();
        tokio::time::advance(Duration::from_secs(1)).await;
        freed.listed(11, 130);
        let heartbeat = |no_copies_at| freed.record(NodeId(1), 9, Some(130), Some(no_copies_at));
        assert_eq!(heartbeat(no_copies_at), 9, "a copy may have been ordered since");
        assert_eq!(heartbeat(Instant::now()), 11);
    }

    /// A backup allows deleting the blobs freed before it, even after their ranges were merged.
    #[tokio::test(start_paused = true)]
    async fn a_backup_covers_all_content_that_was_listed_before() {
        let freed = FreedSpace::default();
        let count = 10 * PARTS_MAX as u64;
        // Entry n is freed at log index 1000 + n.
        for number in 1..=count {
            freed.listed(number, 1000 + number);
        }
        assert!(freed.progress.lock().parts.len() <= PARTS_MAX);

        tokio::time::advance(ORDERS_END_AFTER).await;
        // A node reports a backup from halfway, and may delete at most half of the entries. After a
        // current backup, it may delete all.
        let released = freed.record(NodeId(1), 0, Some(1000 + count / 2), None);
        assert!(released <= count / 2 && released > count / 4, "{released} of {}", count / 2);
        assert_eq!(freed.record(NodeId(1), 0, Some(1000 + count), None), count);
    }

    /// Urgently freed blobs shorten the backup interval until a backup lists them as freed.
    #[tokio::test(start_paused = true)]
    async fn urgent_content_asks_for_backups_until_they_list_it() {
        let freed = FreedSpace::default();
        let settings = ClusterSettings::default();
        // True if a node whose backup ends at this log index must take a new one soon.
        let is_asked = |backup| freed.backup_age_max_ms(&settings, backup) == BACKUP_AGE_URGENT_MS;

        // At log index 100, the freed list has 5 entries. The first 3 are urgent, but already
        // deleted.
        freed.progress.lock().urgent_before = 3;
        freed.listed(5, 100);
        freed.record(NodeId(1), 3, Some(90), None);
        assert!(!is_asked(Some(90)), "the content was deleted under an earlier leader");

        // More urgent entries follow, up to position 9 at log index 120. `record` takes a node's
        // position and the backed-up index, and returns how far nodes may delete.
        freed.progress.lock().urgent_before = 9;
        freed.listed(9, 120);
        freed.listed(11, 130);
        assert_eq!([None, Some(119), Some(120)].map(is_asked), [true, true, false]);
        assert_eq!(
            freed.record(NodeId(1), 3, Some(120), None),
            0,
            "an order may still copy a chunk"
        );

        // Once the repair orders have expired, only the backup's index limits the deletion.
        tokio::time::advance(ORDERS_END_AFTER).await;
        assert_eq!(
            freed.record(NodeId(2), 3, Some(119), None),
            5,
            "urgent content needs a backup too"
        );
        assert_eq!(freed.record(NodeId(1), 3, Some(120), None), 9);
        assert!(!is_asked(None), "other content waits for the next regular backup");
    }

    #[tokio::test(start_paused = true)]
    async fn deleted_chunks_count_as_free_while_the_file_system_releases_them() {
        let freed = FreedSpace::default();
        let expected_mib = |chunk_mib: u64, free_mib: u64| {
            let load = StorageLoad {
                chunk_bytes: chunk_mib << 20,
                available_bytes: free_mib << 20,
                ..Default::default()
            };
            freed.record_space(NodeId(1), &load);
            freed.expected_load(NodeId(1)).unwrap().available_bytes >> 20
        };

        assert_eq!(expected_mib(100, 0), 0);
        assert_eq!(expected_mib(60, 0), 40);
        assert_eq!(expected_mib(60, 30), 40);

        tokio::time::advance(RELEASE_TIME_MAX).await;
        assert_eq!(expected_mib(60, 30), 30);
    }
}
