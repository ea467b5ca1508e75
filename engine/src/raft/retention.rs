//! Decides how long the Raft log gets, and purges it in steps.
//!
//! Only entries that the snapshot includes are purged. Some of them stay, so that a member or a
//! backup that is behind needs no copy of the whole state. All limits are bytes on disk, in
//! proportion to the snapshot's size.
//!
//! Entries from before a rise of the format level are purged as soon as a snapshot includes them.
//! Nothing relies on that: every later release applies the entries of all levels from 4 on.

use super::local_member::LocalMember;
use super::log_store::LogStore;
use super::state_machine::StateMachine;
use dfs_core::types::id::NodeId;
use dfs_transport::lock::Mutex;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The log's growth after which a snapshot is due, in percent of the last snapshot.
///
/// Neighbouring node ids get different values, so that members seldom write snapshots together.
const SNAPSHOT_PERCENTS: [u64; 5] = [59, 79, 67, 53, 73];
/// The log before the snapshot that every member keeps, in percent of the snapshot.
const SPARE_PERCENT: u64 = 25;
/// Size of the whole log up to which it is kept for a [`LogUser`], in percent of the snapshot.
const RETAINED_PERCENT_MAX: u64 = 150;
/// Nothing is kept for a [`LogUser`] if the snapshot is smaller, because copying it is cheap.
const RETAINING_SNAPSHOT_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// How long entries are kept after a user has last asked for them.
const RETAIN_FOR: Duration = Duration::from_secs(2 * 60 * 60);
/// Maximum bytes that one purge removes. Writes to the log wait meanwhile.
const PURGE_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Time between two purges.
const PURGE_INTERVAL: Duration = Duration::from_millis(500);

/// Returns by how many bytes a node's log grows before its next snapshot.
pub(super) fn snapshot_threshold(node: NodeId, snapshot_bytes: u64) -> u64 {
    snapshot_bytes * SNAPSHOT_PERCENTS[node.0 as usize % SNAPSHOT_PERCENTS.len()] / 100
}

/// Somebody who will read older entries of this node's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LogUser {
    /// A metadata node that receives a snapshot, or catches up.
    Member(NodeId),
    /// A storage node, or an administrator, that reads a backup's snapshot.
    BackupBase(Option<NodeId>),
    /// A storage node that will ask for its next increment.
    BackupChain(NodeId),
}

#[derive(Clone, Copy, Debug)]
struct RetainedEntries {
    first: u64,
    until: Instant,
}

/// The requests to keep or to discard log entries.
#[derive(Debug, Default)]
pub(super) struct LogRetention {
    users: Mutex<BTreeMap<LogUser, RetainedEntries>>,
    /// The entries before this index are damaged or of an old level, and are kept for nobody.
    first_usable: AtomicU64,
}

impl LogRetention {
    /// Has the entries up to `last` purged as soon as a snapshot includes them.
    pub(super) fn discard_up_to(&self, last: u64) {
        self.first_usable.fetch_max(last + 1, Ordering::Relaxed);
    }

    /// Keeps the entries from `first` on. This replaces the user's earlier request.
    pub(super) fn retain(&self, user: LogUser, first: u64) {
        let until = Instant::now() + RETAIN_FOR;
        self.users.lock().insert(user, RetainedEntries { first, until });
    }

    /// Returns the first entry that should stay in the log.
    ///
    /// At least `spare_entries` of those in the snapshot stay, unless they are discarded.
    pub(super) fn first_to_keep(
        &self,
        log: &LogStore,
        snapshot: SnapshotExtent,
        spare_entries: u64,
    ) -> u64 {
        let spare_bytes = snapshot.bytes * SPARE_PERCENT / 100;
        let first_spare = log
            .start_of_last(log.bytes_from(snapshot.end) + spare_bytes)
            .min(snapshot.end.saturating_sub(spare_entries));

        // Keep nothing for a user who is too far behind: it needs a snapshot anyway.
        let first_allowed = log.start_of_last(snapshot.bytes * RETAINED_PERCENT_MAX / 100);
        let mut users = self.users.lock();
        users.retain(|_, entries| entries.until > Instant::now() && entries.first >= first_allowed);
        let first_used = users.values().map(|entries| entries.first).fold(first_spare, u64::min);

        first_used.max(self.first_usable.load(Ordering::Relaxed)).min(snapshot.end)
    }
}

/// How much of the log a snapshot includes, and how large it is.
#[derive(Clone, Copy, Debug)]
pub(super) struct SnapshotExtent {
    /// The index of the first entry after the snapshot.
    pub end: u64,
    pub bytes: u64,
}

impl StateMachine {
    /// Keeps the log entries from `first` on for `user`, within limits of time and size.
    pub(super) fn retain_log(&self, user: LogUser, first: u64) {
        if self.snapshot_bytes() >= RETAINING_SNAPSHOT_BYTES_MIN {
            self.retention().retain(user, first);
        }
    }
}

impl LocalMember {
    /// Frees the disk space of obsolete log entries, snapshots and stores, at regular intervals.
    pub(super) async fn purge_regularly(&self) -> ! {
        let machine = &self.network.machine;
        loop {
            sleep(PURGE_INTERVAL).await;
            machine.free_retired().await;
            if let Ok(mut download) = self.download.try_lock() {
                download.discard_if_applied(machine);
            }

            if let Some(index) = machine.raised_at() {
                machine.request_snapshot(index);
                machine.retention().discard_up_to(index);
            }

            // The triggers fail only if Raft has stopped, which is reported elsewhere.
            if machine.has_unreported_snapshot() {
                let _ = self.raft().trigger().snapshot().await;
            }
            if let Some(last) = self.next_purge() {
                let _ = self.raft().trigger().purge_log(last).await;
            }
        }
    }

    /// Returns the last entry that the next purge should remove, if one is due.
    fn next_purge(&self) -> Option<u64> {
        let machine = &self.network.machine;
        let log = machine.log()?;
        let receiver = self.raft().metrics();
        let end = receiver.borrow_watched().snapshot?.index + 1;
        let first = receiver.borrow_watched().purged.map_or(0, |purged| purged.index + 1);

        // A member that is before the log's start gets a snapshot, whose transfer retains the log.
        for member in self.members().iter().filter(|member| member.responds) {
            if let Some(matched) = member.matched.filter(|matched| matched + 1 >= first) {
                machine.retain_log(LogUser::Member(member.id.node), matched + 1);
            }
        }

        let snapshot = SnapshotExtent { end, bytes: machine.snapshot_bytes() };
        let first_to_keep = machine.retention().first_to_keep(&log, snapshot, self.spare_entries());
        let step_end = log.start_of_last(log.bytes_from(first).saturating_sub(PURGE_BYTES_MAX));
        first_to_keep.min(step_end).checked_sub(1).filter(|last| *last >= first)
    }
}
