//! Frees the space of deleted files and expired uploads, while this node is the metadata leader.
//!
//! The metadata has a list of content that no file uses any more (`reclaim` in the state machine). Storage nodes get the
//! list in the replies to their heartbeats. [`FreedSpace`] decides up to where:
//!
//! - A backup of the metadata must already have the content in its list. Otherwise, a recovery could bring back files
//!   whose chunks are deleted.
//! - Repair copies that were ordered before must have ended, because they could still copy the chunks.
//!
//! If storage nodes have little free space, deleted files and uploads without progress are freed before their time, the
//! oldest first, and storage nodes take backups more often. Purged files, and large amounts of bytes that edits have displaced, are
//! *urgent*: when they are freed, storage nodes take a backup at once.

use dfs_core::id::NodeId;
use dfs_core::limit::{CHUNK_BYTES_DEFAULT, ORDER_LEASE_MS};
use dfs_core::meta::{self, ReclaimSpace, StateError};
use dfs_core::refusal::Refusal;
use dfs_core::settings::ClusterSettings;
use dfs_core::wire::metadata::{FreeingWait, StorageLoad};
use dfs_engine::raft::{RaftHandle, StateView};
use dfs_transport::lock::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

/// How often the leader looks for space that can be freed.
const INTERVAL: Duration = Duration::from_secs(10);
/// Minimum pause between two log entries that free space, so that clients have priority.
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// The pause is this many times as long as the last entry took, within these limits.
const PAUSE_SHARE: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often the leader looks for uploads that have expired.
const UPLOADS_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Time after which all earlier repair orders have ended, also if others are always in progress. A lease can begin late, when
/// its node gets the order again. A copy on a slow link can take longer; the inventory of its target then removes it.
const ORDERS_END_AFTER: Duration = Duration::from_millis(2 * ORDER_LEASE_MS);

/// A storage node has little free space if less than one of this many parts of its space for chunks is free.
const SHORT_PART: u64 = 10;
/// A storage node with less free space than this, in bytes, soon refuses chunks.
const SHORT_BYTES: u64 = 16 * CHUNK_BYTES_DEFAULT as u64;
/// Time without a heartbeat after which the space of a storage node does not count.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of parts of the list of freed content that wait for a backup. If there are more, the one that is closest to
/// its neighbours is dropped. The next one includes its content.
const PARTS_MAX: usize = 256;
/// Maximum age of backups of the metadata while there is little free space.
const BACKUP_AGE_SHORT_MS: u64 = 60_000;
/// Maximum age of a backup that lacks urgent content. It is not zero, so that there is a pause between backups while a large
/// purge goes on, and after a backup has failed.
const BACKUP_AGE_URGENT_MS: u64 = 15_000;

/// Tracks which part of the list of freed content the storage nodes can delete, and which part they have deleted. Clones
/// share the same data.
#[derive(Clone, Debug, Default)]
pub struct FreedSpace {
    progress: Arc<Mutex<Progress>>,
    new_work: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Progress {
    /// Storage nodes can delete the content before this number in the list.
    released: u64,
    /// The next parts of the list that they will be able to delete, in the order of the list.
    parts: VecDeque<Part>,
    /// The number before which each storage node has deleted the content.
    deleted: BTreeMap<NodeId, u64>,
    /// The space of each live storage node, and when it was reported.
    space: BTreeMap<NodeId, (Instant, NodeSpace)>,
    /// True if deleted files are freed before their time.
    is_short: bool,
    /// True if storage nodes should take backups more often, so that they can delete listed content.
    needs_backups: bool,
    /// Some of the content before this number in the list is urgent.
    urgent_before: u64,
    /// The highest index of a log entry that a reported backup has.
    backed_up: Option<u64>,
    /// The size of the largest reported backup, in bytes.
    backup_bytes: u64,
}

impl Progress {
    /// Returns the index of the log entry that a backup must have before storage nodes can delete the urgent content. Returns
    /// `None` if no such content waits.
    fn urgent_waits_for(&self) -> Option<u64> {
        // A new leader has released nothing, although the nodes may have deleted the content long ago.
        let deleted = self.deleted.values().copied().min()?;
        let part = self.parts.iter().find(|part| part.end >= self.urgent_before).or(self.parts.back())?;
        (self.released.max(deleted) < self.urgent_before).then_some(part.index)
    }
}

/// The space of a storage node, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NodeSpace {
    chunks: u64,
    available: u64,
}

impl NodeSpace {
    /// Returns true if less than a tenth of the space for chunks would be free after `freed` bytes were deleted, or less than
    /// [`SHORT_BYTES`].
    fn is_short(self, freed: u64) -> bool {
        let needed = self.chunks.saturating_add(self.available) / SHORT_PART;
        self.available.saturating_add(freed) < needed.max(SHORT_BYTES)
    }
}

/// The content before a number in the list of freed content. There is one part per look at the list, because the leader does
/// not know which log entries the next backup will include.
#[derive(Debug)]
struct Part {
    end: u64,
    /// The index of a log entry after which the list had all of this content.
    index: u64,
    since: Instant,
}

impl FreedSpace {
    /// Records a heartbeat: the node has deleted the content before the number `deleted_before`, and has a backup with all
    /// log entries up to `backup`. `no_copies_at` is the latest known time at which no copies were being made for repair.
    /// Returns the number before which the node can delete the content.
    pub fn record(&self, node: NodeId, deleted_before: u64, backup: Option<u64>, no_copies_at: Option<Instant>) -> u64 {
        let mut progress = self.progress.lock();
        progress.deleted.insert(node, deleted_before);
        progress.backed_up = progress.backed_up.max(backup);
        let is_ready = |part: &&Part| {
            let orders_ended =
                no_copies_at.is_some_and(|at| at >= part.since) || part.since.elapsed() >= ORDERS_END_AFTER;
            orders_ended && backup.is_some_and(|backup| backup >= part.index)
        };
        let ready = progress.parts.iter().take_while(is_ready).count();
        let released = progress.parts.drain(..ready).next_back().map(|part| part.end);
        progress.released = released.unwrap_or(progress.released);
        progress.released
    }

    /// Records the space of a storage node.
    pub fn record_space(&self, node: NodeId, load: &StorageLoad) {
        let space = NodeSpace { chunks: load.chunk_bytes, available: load.available_bytes };
        let mut progress = self.progress.lock();
        progress.space.insert(node, (Instant::now(), space));
        progress.backup_bytes = progress.backup_bytes.max(load.backup_bytes);
    }

    /// Returns the index of the last log entry that a reported backup contains.
    pub fn backed_up(&self) -> Option<u64> {
        self.progress.lock().backed_up
    }

    /// Returns the size of the largest backup that a storage node has reported to this leader, in bytes.
    pub fn backup_bytes(&self) -> u64 {
        self.progress.lock().backup_bytes
    }

    /// Returns what the deletion of listed content waits for, if this leader knows. `nodes` are all storage nodes.
    pub fn wait(&self, nodes: impl IntoIterator<Item = NodeId>) -> Option<FreeingWait> {
        let progress = self.progress.lock();
        let is_behind = |node: &NodeId| progress.deleted.get(node).copied().unwrap_or(0) < progress.released;
        match progress.parts.front() {
            Some(part) if progress.backed_up < Some(part.index) => Some(FreeingWait::Backup),
            Some(_) => Some(FreeingWait::RepairCopies),
            None => nodes.into_iter().find(is_behind).map(FreeingWait::Node),
        }
    }

    /// Returns the maximum age of backups of the metadata, in milliseconds, for a node whose backup has all log entries up to
    /// `backup`.
    pub fn backup_age_max_ms(&self, settings: &ClusterSettings, backup: Option<u64>) -> u64 {
        let progress = self.progress.lock();
        let short = if progress.needs_backups { BACKUP_AGE_SHORT_MS } else { u64::MAX };
        let urgent = if backup < progress.urgent_waits_for() { BACKUP_AGE_URGENT_MS } else { u64::MAX };
        settings.backup_interval_ms.min(short).min(urgent)
    }

    /// Returns the number before which all live storage nodes have deleted the listed content.
    fn deleted_by_live_nodes(&self) -> u64 {
        let mut progress = self.progress.lock();
        progress.space.retain(|_, (reported, _)| reported.elapsed() < SILENCE_MAX);
        let nodes: Vec<NodeId> = progress.space.keys().copied().collect();
        drop(progress);
        self.deleted_before(nodes)
    }

    /// Finds out whether most storage nodes will have little free space after `freed` bytes were deleted, so that too few are
    /// left for a new file. Then deleted files are freed before their time.
    fn check_space(&self, replication: u8, freed: u64) -> bool {
        let mut progress = self.progress.lock();
        let short = progress.space.values().filter(|(_, space)| space.is_short(freed)).count();
        let nodes = progress.space.len();
        let is_short = 2 * short > nodes && nodes - short < usize::from(replication);
        if is_short && !progress.needs_backups {
            tracing::warn!("storage nodes have little free space; deleted files are freed before their time");
        }
        progress.is_short = is_short;
        progress.needs_backups = is_short || progress.needs_backups && freed > 0;
        is_short
    }

    /// Records that the list has content before the number `end`, according to the state after the log entry `index`.
    fn listed(&self, end: u64, index: u64) {
        let mut progress = self.progress.lock();
        let before = progress.parts.back().map_or(progress.released, |part| part.end);
        if end > before {
            if progress.parts.len() == PARTS_MAX {
                let gap = |at: &usize| progress.parts[at + 1].index - progress.parts[at - 1].index;
                let dispensable = (1..PARTS_MAX - 1).min_by_key(gap);
                dispensable.and_then(|at| progress.parts.remove(at));
            }
            progress.parts.push_back(Part { end, index, since: Instant::now() });
        }
    }

    /// Returns the number before which all of these storage nodes have deleted the content.
    fn deleted_before(&self, nodes: impl IntoIterator<Item = NodeId>) -> u64 {
        let progress = self.progress.lock();
        nodes.into_iter().map(|node| progress.deleted.get(&node).copied().unwrap_or(0)).min().unwrap_or(0)
    }

    /// Frees space until the returned future is dropped. Call this when this node becomes the leader.
    pub async fn reclaim(self, raft: RaftHandle) -> Infallible {
        *self.progress.lock() = Progress::default();
        let leads_since = Instant::now();
        let mut uploads_checked: Option<Instant> = None;
        let mut had_work = false;
        loop {
            if uploads_checked.is_none_or(|checked| checked.elapsed() >= UPLOADS_INTERVAL) {
                uploads_checked = Some(Instant::now());
                let is_short = self.progress.lock().is_short;
                if let Err(refusal) = close_expired_uploads(&raft, is_short).await {
                    tracing::debug!(%refusal, "expired uploads were not closed");
                }
            }
            // A new leader first waits for the heartbeats of all storage nodes.
            let knows_space = leads_since.elapsed() >= SILENCE_MAX;
            let began = Instant::now();
            had_work = self.reclaim_once(&raft, knows_space, had_work).await.unwrap_or_else(|refusal| {
                tracing::debug!(%refusal, "the space of deleted files was not freed");
                false
            });
            sleep((began.elapsed() * PAUSE_SHARE).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            if !had_work {
                timeout_at(began + INTERVAL, self.new_work.notified()).await.ok();
            }
        }
    }

    /// Makes the leader look for work now, instead of at its next interval.
    pub fn wake(&self) {
        self.new_work.notify_one();
    }

    /// Does the next part of the work. Returns false if there was nothing to do. `had_work` is the previous result.
    async fn reclaim_once(&self, raft: &RaftHandle, knows_space: bool, had_work: bool) -> Result<bool, Refusal> {
        let deleted = self.deleted_by_live_nodes();
        let read = move |view: &StateView| {
            let replication = meta::cluster(view)?.map_or(1, |(_, settings)| settings.replication);
            let (totals, listed) = (meta::counters(view)?, meta::listed_bytes(view, deleted)?);
            Ok::<_, StateError>((totals, view.applied()?, replication, listed))
        };
        let (totals, applied, replication, listed) = raft.read_local(read).await?;
        let is_short = knows_space && self.check_space(replication, listed);
        self.listed(totals.next_deletable, applied);
        self.progress.lock().urgent_before = totals.urgent_before;
        let deleted_before = self.deleted_before(raft.storage_nodes().iter().map(|node| node.node));
        let command = ReclaimSpace { deleted_before, is_short, expired_uploads: Vec::new() };
        // There is probably more, and finding out costs as much as the work itself.
        if had_work { raft.write(command).await } else { propose(raft, command).await }
    }
}

/// Writes the command to the log, unless it would do nothing. Returns false if there was nothing to do.
async fn propose(raft: &RaftHandle, command: ReclaimSpace) -> Result<bool, Refusal> {
    let (now, planned) = (raft.cluster_time(), command.clone());
    let has_work = raft.read_local(move |view| meta::can_reclaim(view, now, &planned)).await?;
    if has_work { raft.write(command).await } else { Ok(false) }
}

/// Closes all uploads that have expired.
async fn close_expired_uploads(raft: &RaftHandle, is_short: bool) -> Result<(), Refusal> {
    let mut after = None;
    loop {
        let (expired_uploads, next) = raft.read_local(move |view| meta::expired_uploads(view, is_short, after)).await?;
        if !expired_uploads.is_empty() {
            tracing::info!(uploads = expired_uploads.len(), "closing uploads that have made no progress");
            propose(raft, ReclaimSpace { deleted_before: 0, is_short, expired_uploads }).await?;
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

    #[tokio::test(start_paused = true)]
    async fn nodes_delete_what_a_backup_lists_as_freed_and_repair_no_longer_copies() {
        let freed = FreedSpace::default();
        let heartbeat = |node, deleted, backup| freed.record(NodeId(node), deleted, backup, None);
        freed.listed(7, 100);
        freed.listed(9, 120);
        assert_eq!(freed.wait([]), Some(FreeingWait::Backup));
        assert_eq!(heartbeat(1, 0, Some(100)), 0, "an order may still copy a chunk");
        assert_eq!(freed.wait([]), Some(FreeingWait::RepairCopies));
        tokio::time::advance(ORDERS_END_AFTER).await;
        assert_eq!([heartbeat(2, 0, None), heartbeat(3, 0, Some(99))], [0, 0], "no backup contains it");
        assert_eq!([heartbeat(1, 0, Some(119)), heartbeat(2, 0, None)], [7, 7]);
        assert_eq!([heartbeat(1, 7, None), heartbeat(2, 5, Some(120))], [7, 9]);
        assert_eq!(freed.deleted_before([NodeId(1), NodeId(2)]), 5);
        assert_eq!(freed.wait([NodeId(2)]), Some(FreeingWait::Node(NodeId(2))));
        assert_eq!(freed.deleted_before([NodeId(1), NodeId(4)]), 0, "no heartbeat from this node yet");

        let no_copies_at = Instant::now();
        tokio::time::advance(Duration::from_secs(1)).await;
        freed.listed(11, 130);
        let heartbeat = |no_copies_at| freed.record(NodeId(1), 9, Some(130), Some(no_copies_at));
        assert_eq!(heartbeat(no_copies_at), 9, "a copy may have been ordered since");
        assert_eq!(heartbeat(Instant::now()), 11);
    }

    #[tokio::test(start_paused = true)]
    async fn one_backup_is_enough_for_all_content_that_was_listed_before() {
        let freed = FreedSpace::default();
        let count = 10 * PARTS_MAX as u64;
        for number in 1..=count {
            freed.listed(number, 1000 + number);
        }
        assert!(freed.progress.lock().parts.len() <= PARTS_MAX);
        tokio::time::advance(ORDERS_END_AFTER).await;
        let released = freed.record(NodeId(1), 0, Some(1000 + count / 2), None);
        assert!(released <= count / 2 && released > count / 4, "{released} of {}", count / 2);
        assert_eq!(freed.record(NodeId(1), 0, Some(1000 + count), None), count);
    }

    #[tokio::test(start_paused = true)]
    async fn urgent_content_asks_for_backups_until_they_list_it() {
        let (freed, settings) = (FreedSpace::default(), ClusterSettings::default());
        let is_asked = |backup| freed.backup_age_max_ms(&settings, backup) == BACKUP_AGE_URGENT_MS;
        freed.progress.lock().urgent_before = 3;
        freed.listed(5, 100);
        freed.record(NodeId(1), 3, Some(90), None);
        assert!(!is_asked(Some(90)), "the content was deleted under an earlier leader");
        freed.progress.lock().urgent_before = 9;
        freed.listed(9, 120);
        freed.listed(11, 130);
        assert_eq!([None, Some(119), Some(120)].map(is_asked), [true, true, false]);
        assert_eq!(freed.record(NodeId(1), 3, Some(120), None), 0, "an order may still copy a chunk");
        tokio::time::advance(ORDERS_END_AFTER).await;
        assert_eq!(freed.record(NodeId(2), 3, Some(119), None), 5, "urgent content needs a backup too");
        assert_eq!(freed.record(NodeId(1), 3, Some(120), None), 9);
        assert!(!is_asked(None), "other content waits for the next regular backup");
    }

    #[test]
    fn space_is_short_if_too_few_nodes_have_enough() {
        let freed = FreedSpace::default();
        const GIB: u64 = 1 << 30;
        let has = |node, chunks: u64, available: u64| {
            let load =
                StorageLoad { chunk_bytes: chunks * GIB, available_bytes: available * GIB, ..Default::default() };
            freed.record_space(NodeId(node), &load);
        };
        (1..=4).for_each(|node| has(node, 90, 10));
        assert!(!freed.check_space(3, 0));
        has(1, 91, 9);
        assert!(!freed.check_space(3, 0), "the others are enough");
        has(2, 100, 0);
        assert!(!freed.check_space(3, 0), "another node may only be away for a minute");
        has(3, 95, 5);
        assert!(freed.check_space(3, 0));
        assert!(!freed.check_space(3, 10 * GIB), "enough is being deleted");
        assert!(!freed.check_space(1, 0));
    }
}
