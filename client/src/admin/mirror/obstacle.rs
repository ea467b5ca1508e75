//! Decides when a mirror abandons a goal that it cannot copy. See docs/internals/mirrors.md.
//!
//! A round never skips a file, so only a newer snapshot gets past one that cannot be copied.
//! Abandoning a goal discards work. It therefore needs a failure that is not an outage, and a
//! change at the source that can end this failure.

use super::round::{RoundLimits, RoundProgress};
use super::{MirrorError, Mirrors};
use crate::admin::mirror::MirrorJob;
use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::transfer::download::{DownloadRequest, FileReader, FileRevision};
use dfs_core::limit::backoff::Backoff;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{InodeId, Revision, SnapshotId};
use dfs_core::types::name::FileName;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{
    Difference, DifferenceKind, FileInfo, FilePath, FileTarget, GroupPage, ListEntry,
    MirrorRefusal, OpenInSnapshot, Quota, QuotaAmount, SnapshotInfo,
};
use dfs_transport::exchange::CallError;
use futures_util::FutureExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The time between two looks at the source during a retry.
const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// A retry that copies no byte for this long counts as failed.
const RETRY_PATIENCE: Duration = Duration::from_secs(12);
/// The time limit for reading one byte at the source.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// A goal is costly once a run has uploaded this many bytes for it.
const COSTLY_BYTES: u64 = 1 << 30;
/// A goal is also costly once a run has compared this many names for it.
const COSTLY_NAMES: u64 = 50_000;
/// The longest wait for a full quota to change before the round is retried anyway.
const QUOTA_PATIENCE: Duration = Duration::from_secs(900);
/// The pause after abandoning a costly goal, before a doubtful change can abandon the next one.
const ABANDON_BACKOFF: Backoff = Backoff::new(5000, 3_600_000);
/// The memory limit for the source's changes since the goal. Beyond it, they are assumed to help.
const DIFFERENCES_BYTES_MAX: usize = 256 << 10;

/// What keeps a round from completing.
#[derive(Debug, PartialEq, Eq)]
struct Obstacle {
    /// The path below the mirrored directory at which the round failed, if any.
    name: Option<FileName>,
    kind: ObstacleKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ObstacleKind {
    /// The source has no intact replica, so a retry is pointless.
    LostData,
    /// The file's storage nodes at the source did not respond. They may return, or be gone for good.
    OfflineData,
    /// The target lacks space or quota, so deleting other files can help too.
    NoSpace,
    /// Any other failure. It may be temporary.
    Other,
}

/// How a run ended, unless it failed.
pub(super) enum RoundEnd {
    Completed,
    /// The next run copies a newer snapshot. Contains the error to report if goals keep failing.
    Abandoned(Option<MirrorError>),
    /// The run was skipped, because it would upload the same bytes into the same full quota.
    Postponed,
}

/// A quota at the target that refused a run's bytes after they were uploaded.
struct FullQuota {
    directory: InodeId,
    /// The limits and usage of the directory's quotas after that run.
    state: Vec<(Quota, QuotaAmount)>,
    refused_at: Instant,
}

impl FullQuota {
    /// Returns the quota that caused `error`, if the run uploaded bytes but committed none.
    async fn of(
        mirrors: &Mirrors,
        error: &MirrorError,
        progress: &RoundProgress,
    ) -> Option<FullQuota> {
        let ClientError::QuotaExceeded(excess) = error.local()? else { return None };
        let is_wasted = progress.staged_bytes.load(Ordering::Relaxed) > 0
            && progress.bytes.load(Ordering::Relaxed) == 0;
        if !is_wasted {
            return None;
        }

        // An administrator may have raised the limit since the refusal.
        let directory = excess.inode;
        let state = FullQuota::read_state(mirrors, directory).await?;
        let has_same_limit =
            state.iter().any(|(quota, _)| quota.limit(excess.kind) == Some(excess.limit));
        has_same_limit.then(|| FullQuota { directory, state, refused_at: Instant::now() })
    }

    async fn would_refuse_again(&self, mirrors: &Mirrors) -> bool {
        self.refused_at.elapsed() < QUOTA_PATIENCE
            && FullQuota::read_state(mirrors, self.directory).await.as_ref() == Some(&self.state)
    }

    async fn read_state(
        mirrors: &Mirrors,
        directory: InodeId,
    ) -> Option<Vec<(Quota, QuotaAmount)>> {
        let usage = mirrors.0.tree.usage(FileTarget::Inode(directory)).await.ok()?;
        let own_quotas = usage.quotas.iter().filter(|info| info.inode == directory);
        Some(own_quotas.map(|info| (info.quota, info.used)).collect())
    }
}

/// Tracks the obstacles of a runner since its last complete round.
#[derive(Default)]
pub(super) struct ObstacleWatch {
    /// The cause of the open goal's last failure.
    obstacle: Option<Obstacle>,
    /// The goal that has this obstacle.
    goal: Option<SnapshotId>,
    /// True between two runs, if the first one failed at an obstacle and left its goal open.
    waits_for_source: bool,
    full_quota: Option<FullQuota>,
    /// True if abandoning the open goal discards a lot of work.
    is_costly: bool,
    has_abandoned_goal: bool,
    /// The number of costly goals that were abandoned.
    costly_goals: u32,
    /// Until this time, the failed file must be deleted, replaced or truncated.
    backoff_end: Option<Instant>,
}

impl Obstacle {
    /// Classifies a round's error. Returns `None` for an outage, a conflict, or a failure that has
    /// nothing to do with the goal's contents.
    fn of(error: &MirrorError) -> Option<Obstacle> {
        if let MirrorError::Name { name, cause } = error {
            let name = FileName::new(name.without_slash()).ok();
            return Some(Obstacle { name, kind: ObstacleKind::of(cause)? });
        }

        let kind = ObstacleKind::of(error)?;
        (kind == ObstacleKind::NoSpace).then_some(Obstacle { name: None, kind })
    }
}

impl ObstacleKind {
    fn of(cause: &MirrorError) -> Option<ObstacleKind> {
        match cause {
            MirrorError::Source(error) | MirrorError::Local(error) if is_interruption(error) => {
                None
            }
            MirrorError::Source(error) if error.is_data_lost() => Some(ObstacleKind::LostData),
            MirrorError::Source(ClientError::ChunkUnreadable { .. }) => {
                Some(ObstacleKind::OfflineData)
            }
            MirrorError::Local(error) if is_lack_of_space(error) => Some(ObstacleKind::NoSpace),
            _ => Some(ObstacleKind::Other),
        }
    }
}

impl ObstacleWatch {
    /// Runs a round, and abandons its goal if it fails at something that the source has removed.
    pub async fn run_round(
        &mut self,
        mirrors: &Mirrors,
        source: &Client,
        limits: RoundLimits,
        progress: &RoundProgress,
    ) -> Result<RoundEnd, MirrorError> {
        self.waits_for_source = false;
        // An obstacle says nothing about a later goal.
        if self.obstacle.is_some()
            && mirrors.open_goal(source).await?.map(|goal| goal.id) != self.goal
        {
            self.obstacle = None;
        }

        if self.obstacle.is_some()
            && let Some(quota) = &self.full_quota
            && quota.would_refuse_again(mirrors).await
        {
            if self.is_removed(mirrors, source).await {
                return self.abandon(mirrors, source, None).await;
            }

            // Let `mirror prepare` offer the source's quota, in case that was raised.
            drop(mirrors.refresh_setup(source).boxed().await);
            self.waits_for_source = true;
            return Ok(RoundEnd::Postponed);
        }
        self.full_quota = None;

        let outcome = tokio::select! {
            biased;
            outcome = Box::pin(mirrors.run_round(source, limits, progress)) => Some(outcome),
            () = self.until_retry_is_pointless(mirrors, source, progress) => None,
        };
        self.record_work(progress);

        let error = match outcome {
            Some(Ok(_)) => {
                *self = ObstacleWatch::default();
                return Ok(RoundEnd::Completed);
            }
            Some(Err(error)) => error,
            None => return self.abandon(mirrors, source, None).await,
        };

        let is_lasting = self.record_failure(&error);
        if self.obstacle.is_some() {
            self.goal = mirrors.open_goal(source).await?.map(|goal| goal.id);
        }
        if is_lasting && self.is_removed(mirrors, source).await {
            return self.abandon(mirrors, source, Some(error)).await;
        }

        self.waits_for_source = self.obstacle.is_some() && self.goal.is_some();
        if is_lasting && self.waits_for_source {
            self.full_quota = FullQuota::of(mirrors, &error, progress).await;
        }
        Err(error)
    }

    /// Abandons the open goal. `error` is the run's failure, if it got that far.
    async fn abandon(
        &mut self,
        mirrors: &Mirrors,
        source: &Client,
        error: Option<MirrorError>,
    ) -> Result<RoundEnd, MirrorError> {
        mirrors.abandon_goal(source).await?;

        let recurring_error = error.filter(|_| self.has_abandoned_goal);
        self.record_abandonment(source.context.world.entropy.number());
        Ok(RoundEnd::Abandoned(recurring_error))
    }

    fn record_work(&mut self, progress: &RoundProgress) {
        self.is_costly |= progress.staged_bytes.load(Ordering::Relaxed) >= COSTLY_BYTES
            || progress.names.load(Ordering::Relaxed) >= COSTLY_NAMES;
    }

    /// Forgets the obstacle, and starts a pause if its goal was costly.
    fn record_abandonment(&mut self, jitter: u64) {
        self.obstacle = None;
        self.has_abandoned_goal = true;
        self.backoff_end = None;

        if std::mem::take(&mut self.is_costly) {
            self.costly_goals += 1;
            self.backoff_end =
                Some(Instant::now() + ABANDON_BACKOFF.after(self.costly_goals, jitter));
        }
    }

    fn is_backing_off(&self) -> bool {
        self.backoff_end.is_some_and(|end| Instant::now() < end)
    }

    /// Returns true if a change at the source should end the pause before the next retry.
    pub fn waits_for_source(&self) -> bool {
        self.waits_for_source
    }

    /// Records a round's error, and returns true if another retry is unlikely to help.
    fn record_failure(&mut self, error: &MirrorError) -> bool {
        let is_repeated = self.obstacle.is_some();
        self.obstacle = Obstacle::of(error);
        self.obstacle.as_ref().is_some_and(|obstacle| match obstacle.kind {
            // A read retries by itself before it fails.
            ObstacleKind::LostData | ObstacleKind::OfflineData => true,
            ObstacleKind::NoSpace | ObstacleKind::Other => is_repeated,
        })
    }

    fn has_lost_data(&self) -> bool {
        self.obstacle.as_ref().is_some_and(|obstacle| obstacle.kind == ObstacleKind::LostData)
    }

    /// Returns once the source has removed the last obstacle, unless the retry is getting past it.
    ///
    /// A retry can take minutes to fail again: it compares names first, and waits for nodes.
    async fn until_retry_is_pointless(
        &self,
        mirrors: &Mirrors,
        source: &Client,
        progress: &RoundProgress,
    ) {
        let start = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;

            let is_stuck =
                start.elapsed() >= RETRY_PATIENCE && progress.work(MirrorJob::Update).bytes == 0;
            if (is_stuck || self.has_lost_data()) && self.is_removed(mirrors, source).await {
                return;
            }
        }
    }

    /// Returns true if the source confirms a change since the goal that can end the last failure.
    pub async fn is_removed(&self, mirrors: &Mirrors, source: &Client) -> bool {
        let Some(obstacle) = &self.obstacle else { return false };
        match mirrors.open_goal(source).await {
            Ok(Some(goal)) if Some(goal.id) == self.goal => {
                self.has_helpful_change(obstacle, &goal, source).await.unwrap_or(false)
            }
            // The goal is gone. That ends a pause, but interrupts no run.
            Ok(_) => self.waits_for_source(),
            Err(_) => false,
        }
    }

    async fn has_helpful_change(
        &self,
        obstacle: &Obstacle,
        goal: &SnapshotInfo,
        source: &Client,
    ) -> Result<bool, ClientError> {
        let tree = source.tree();
        let is_backing_off = self.is_backing_off();

        if let Some(name) = &obstacle.name {
            let start = Revision { inode: goal.root.in_snapshots(), commit: goal.number };
            let request = OpenInSnapshot { start, name: Some(name.clone()) };
            let goal_entry = tree.open_in_snapshot(&request).await?.entry;
            let path = FilePath::in_directory(goal.root, name.clone());

            match (goal_entry, tree.find(FileTarget::Path(path)).await?) {
                (Some(ListEntry::File(old)), Some(ListEntry::File(new))) => {
                    // A file that is edited constantly must not keep restarting a costly round.
                    let is_replaced = old.inode.original() != new.inode
                        || (new.blob.is_some() && new.blob != old.blob)
                        || new.size < old.size;
                    let is_edited = match obstacle.kind {
                        ObstacleKind::OfflineData => {
                            old.attributes.modified != new.attributes.modified
                        }
                        _ => old.changed != new.changed,
                    };

                    if is_replaced || (is_edited && !is_backing_off) {
                        // During an outage, the new bytes are as unreadable as the old ones.
                        return Ok(obstacle.kind != ObstacleKind::OfflineData
                            || is_readable(source, new).await);
                    }
                    if obstacle.kind != ObstacleKind::NoSpace {
                        return Ok(false);
                    }
                }
                // The cause can be anywhere below a directory, or in what the round must remove.
                (Some(ListEntry::Directory(_)), Some(ListEntry::Directory(_))) | (None, None) => {}
                _ => return Ok(true),
            }
        }

        if is_backing_off {
            return Ok(false);
        }
        let directory = FileTarget::Inode(goal.root);
        let changes = tree.differences(&directory, &goal.name, None, DIFFERENCES_BYTES_MAX).await?;
        Ok(changes.is_none_or(|changes| changes.iter().any(may_help)))
    }
}

/// Returns true if a source file is empty, or its first byte can be read now.
async fn is_readable(source: &Client, file: FileInfo) -> bool {
    if file.size == 0 {
        return true;
    }

    let reader = FileReader::new(
        Arc::clone(&source.tree().client),
        FileRevision::new(file),
        GroupPage::default(),
        vec![FileSpan { offset: 0, length: 1 }],
        &DownloadRequest::default(),
    );
    matches!(timeout(PROBE_TIMEOUT, reader.read_all()).await, Ok(Ok(_)))
}

/// Returns false for a new name, and for the change that it makes to its directory.
fn may_help(change: &Difference) -> bool {
    match change.kind {
        DifferenceKind::Added => false,
        DifferenceKind::Modified => !change.name.is_empty() && !change.name.ends_with(b"/"),
        DifferenceKind::Removed | DifferenceKind::Renamed(_) => true,
    }
}

/// Returns true for an outage or a takeover, which would have stopped the round at any file.
fn is_interruption(error: &ClientError) -> bool {
    use MirrorRefusal::{Paused, ReadOnly, Superseded, Unconfirmed};

    // Clients retry an internal error as they do an outage, but one file can cause it.
    if let ClientError::Refused(Refusal::Internal)
    | ClientError::Unavailable { cause: CallError::Refused(Refusal::Internal), .. } = error
    {
        return false;
    }

    error.kind() == ErrorKind::Unavailable
        || matches!(
            error,
            ClientError::TooFewNodes { .. }
                | ClientError::TooFewDomains(_)
                | ClientError::ChunkUnwritable { .. }
                | ClientError::Refused(Refusal::Mirror(
                    Paused | ReadOnly | Superseded | Unconfirmed
                ))
        )
}

fn is_lack_of_space(error: &ClientError) -> bool {
    matches!(
        (error, error.kind()),
        (_, ErrorKind::Quota) | (ClientError::Refused(_), ErrorKind::Storage)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::error::TransferFailure;
    use dfs_core::types::id::{BlobId, BlobNumber, ChunkId, ChunkIndex, NodeId};

    fn at_file(cause: MirrorError) -> MirrorError {
        MirrorError::Name { name: "d/file".into(), cause: Box::new(cause) }
    }

    fn unreadable(failure: TransferFailure) -> MirrorError {
        let blob = BlobId { number: BlobNumber(7), random: 1 };
        let chunk = ChunkId { blob, index: ChunkIndex(0) };
        let attempts = vec![(NodeId(1), failure)];
        at_file(MirrorError::Source(ClientError::ChunkUnreadable { chunk, attempts }))
    }

    /// Returns after how many failures with `error` the goal may be abandoned.
    fn failures_needed(error: &MirrorError) -> Option<u32> {
        let mut watch = ObstacleWatch::default();
        (1..10).find(|_| watch.record_failure(error))
    }

    #[test]
    fn unreadable_data_is_an_obstacle_at_once_and_any_other_error_when_it_repeats() {
        let refused = |refusal| MirrorError::Local(ClientError::Refused(refusal));

        assert_eq!(failures_needed(&unreadable(TransferFailure::WrongBytes)), Some(1));
        assert_eq!(failures_needed(&unreadable(TransferFailure::Stalled)), Some(1));
        assert_eq!(failures_needed(&at_file(refused(Refusal::Malformed))), Some(2));
        assert_eq!(failures_needed(&refused(Refusal::TrashFull)), Some(2));
    }

    #[test]
    fn only_a_costly_goal_delays_the_next_abandonment() {
        let mut watch = ObstacleWatch::default();
        let mut backs_off_after = |bytes: u64, names: u64| {
            let progress = RoundProgress {
                staged_bytes: bytes.into(),
                names: names.into(),
                ..Default::default()
            };
            watch.record_work(&progress);
            // A retry that copies nothing does not make the goal cheap.
            watch.record_work(&RoundProgress::default());
            watch.record_abandonment(u64::MAX / 2);
            watch.is_backing_off()
        };

        assert!((0..20).all(|_| !backs_off_after(1000, 10)));
        assert!(backs_off_after(COSTLY_BYTES, 10));
        assert!(backs_off_after(0, COSTLY_NAMES));
        assert!(!backs_off_after(1000, 10));
    }

    #[test]
    fn an_outage_or_a_takeover_is_no_obstacle() {
        let outage =
            || ClientError::Unavailable { waited: Duration::ZERO, cause: CallError::Broken };

        for cause in [
            MirrorError::Source(outage()),
            MirrorError::Local(outage()),
            MirrorError::Local(ClientError::TooFewNodes { needed: 2, available: 1 }),
            MirrorRefusal::ReadOnly.into(),
        ] {
            assert_eq!(failures_needed(&at_file(cause)), None);
        }
    }
}
