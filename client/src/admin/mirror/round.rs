//! Runs one round of a mirror.
//!
//! This module chooses the goal (the source snapshot to copy), keeps the round's session alive, and
//! deletes obsolete source snapshots. [`Walk`] does the copying.
//!
//! A mirror's newest source snapshot is its fencing token: taking one abandons all older goals. A
//! run checks its goal only after its session owns the round. So once a run owns a round, earlier
//! sessions cannot complete an older goal, and later ones refuse to. Only then are the abandoned
//! snapshots deleted. See docs/internals/mirrors.md.

use super::lost_copies::LostCopies;
use super::walk::{CommonSnapshots, RoundPlan, Walk};
use super::{MirrorError, Mirrors, show_mirror};
use crate::admin::rollback::RollbackRequest;
use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::session::Sessions;
use crate::files::transfer::progress::Progress;
use crate::files::tree::Tree;
use crate::files::tree::snapshot::Snapshots;
use dfs_core::limit::{LIST_PAGE_MAX, MIRROR_SNAPSHOTS_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::transfer::mirror::{ChangedNames, fencing};
use dfs_core::types::id::{CommitNumber, Revision, SessionId, SnapshotId};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{
    AdvanceMirror, ChangeSnapshot, Difference, FileTarget, LATEST_SNAPSHOT, ListUploads,
    MirrorGoal, MirrorRefusal, RecordMirrorCopy, RoundStart, RoundStep, SnapshotAction,
    SnapshotAuthor, SnapshotInfo, TakeMirrorSnapshot, TargetRole,
};
use futures_util::{FutureExt, TryFutureExt};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause after a renewal of the session got no reply.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);
/// How many times the session is renewed within the duration of one lease.
const RENEWALS_PER_LEASE: u32 = 4;

/// Limits on a round's memory, and on the work that an interruption loses.
#[derive(Clone, Copy, Debug)]
pub struct RoundLimits {
    /// A large file is committed in pieces of this size, which must not be zero.
    ///
    /// An interrupted run resumes after the last committed piece.
    pub piece_bytes: u64,
    /// The memory limit for a snapshot diff. Beyond it, the round compares all names instead.
    pub differences_bytes: usize,
    /// The most files that a round remembers for one purpose, such as to open them at its end.
    pub remembered_files: usize,
}

impl Default for RoundLimits {
    fn default() -> RoundLimits {
        RoundLimits {
            piece_bytes: 256 << 20,
            differences_bytes: 64 << 20,
            remembered_files: 1 << 20,
        }
    }
}

/// Progress counters of rounds. They can be read while a round runs.
#[derive(Debug, Default)]
pub struct RoundProgress {
    /// The number of names that were compared.
    pub names: AtomicU64,
    /// How many of the compared names are files.
    pub files: AtomicU64,
    /// The bytes of files that were copied or compared.
    pub bytes: AtomicU64,
    /// The bytes uploaded to the target. Unlike `bytes`, this includes uncommitted data.
    pub staged_bytes: AtomicU64,
    /// The final value of `files`, if all names are compared. Otherwise zero.
    pub total_files: AtomicU64,
}

impl Progress for RoundProgress {
    fn started(&self, _: Option<u64>) {}

    fn advanced(&self, bytes: u64) {
        self.staged_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The mirrored directory in the source cluster.
struct SourceRoot<'c> {
    tree: &'c Tree,
    directory: FileTarget,
    /// The author of the snapshots of this mirror.
    author: SnapshotAuthor,
}

impl<'c> SourceRoot<'c> {
    fn new(source: &'c Client, role: &TargetRole) -> SourceRoot<'c> {
        let author = SnapshotAuthor::Mirror(source.identity().name.clone());
        SourceRoot { tree: source.tree(), directory: FileTarget::Inode(role.source.root), author }
    }

    async fn snapshots(&self) -> Result<Vec<SnapshotInfo>, MirrorError> {
        self.tree.snapshots_of(&self.directory).await.map_err(MirrorError::Source)
    }

    /// Finds a goal's snapshot, unless the mirror has abandoned it by taking a newer one.
    fn find_goal(&self, snapshots: &[SnapshotInfo], id: SnapshotId) -> Option<SnapshotInfo> {
        fencing::find_goal(snapshots, &self.author, id).cloned()
    }

    /// Deletes this mirror's snapshots from before `checkpoint`, and returns the rest of them.
    ///
    /// Keeps held snapshots. Also keeps newer ones, because another process may be copying one.
    async fn delete_snapshots_before(
        &self,
        mut snapshots: Vec<SnapshotInfo>,
        checkpoint: CommitNumber,
    ) -> Result<Vec<SnapshotInfo>, MirrorError> {
        snapshots.retain(|info| info.author == self.author);
        let obsolete_snapshots: Vec<_> =
            snapshots.extract_if(.., |info| info.number < checkpoint && !info.is_held).collect();

        for snapshot in &obsolete_snapshots {
            self.delete(snapshot).await?;
        }
        Ok(snapshots)
    }

    /// Deletes one of this mirror's snapshots, unless another run has deleted it.
    async fn delete(&self, snapshot: &SnapshotInfo) -> Result<(), MirrorError> {
        let name = snapshot.name.clone();
        let request = ChangeSnapshot {
            directory: self.directory.clone(),
            name,
            action: SnapshotAction::Delete,
        };
        let Err(error) = self.tree.ask_once(request, Subject::Cluster).await else { return Ok(()) };

        let is_gone = match error.kind() {
            ErrorKind::NotFound => true,
            // A mirror may delete only its own snapshots. A missing one has no author, so the
            // source denies access.
            ErrorKind::Denied => {
                self.snapshots().await?.iter().all(|other| other.number != snapshot.number)
            }
            _ => false,
        };
        is_gone.ok_or(MirrorError::Source(error))
    }

    /// Returns the differences between two snapshots, or `None` if they exceed `bytes_max`.
    async fn differences(
        &self,
        base: &SnapshotInfo,
        goal: &SnapshotInfo,
        bytes_max: usize,
    ) -> Result<Option<Vec<Difference>>, MirrorError> {
        self.tree
            .differences(&self.directory, &base.name, Some(&goal.name), bytes_max)
            .await
            .map_err(MirrorError::Source)
    }

    /// Returns the source snapshot for the next round to copy. Normally takes a new one.
    ///
    /// `own_snapshots` are this mirror's snapshots, and `base` is the last one that it copied.
    /// The goal's time is by the clock of `target`.
    async fn next_goal(
        &self,
        target: &Mirrors,
        own_snapshots: &[SnapshotInfo],
        base: CommitNumber,
    ) -> Result<MirrorGoal, MirrorError> {
        let start = Instant::now();
        let target_time = target.show().await?.wall_time.unwrap_or_default();

        // Interrupted attempts may have left snapshots that were never copied. If no more are
        // allowed, reuse the newest.
        let is_at_limit = own_snapshots.len() >= MIRROR_SNAPSHOTS_MAX;
        if is_at_limit
            && let Some(newest) = own_snapshots.last()
            && newest.number > base
        {
            let status = show_mirror(self.tree, self.directory.clone())
                .await
                .map_err(MirrorError::Source)?;
            let age = status.age(newest.timestamp());
            let goal = MirrorGoal { id: newest.id, time: newest.time, is_last: false };
            return Ok(goal.dated(age, target_time, start.elapsed()));
        }

        let request = TakeMirrorSnapshot { directory: self.directory.clone() };
        match self.tree.ask_once(request, Subject::Cluster).await {
            // Another run has taken a snapshot since `own_snapshots` was listed.
            Err(ClientError::Refused(Refusal::Mirror(MirrorRefusal::TooManySnapshots)))
                if !is_at_limit =>
            {
                Err(MirrorRefusal::Superseded.into())
            }
            Err(error) => Err(MirrorError::Source(error)),
            Ok(goal) => Ok(goal.dated(Duration::ZERO, target_time, start.elapsed())),
        }
    }
}

/// Returns the newest snapshot with this id.
pub(super) fn find_snapshot(snapshots: &[SnapshotInfo], id: SnapshotId) -> Option<SnapshotInfo> {
    snapshots.iter().rfind(|snapshot| snapshot.id == id).cloned()
}

/// Lists the source's snapshots, and checks that `source` connects to the right cluster.
pub(super) async fn source_snapshots(
    source: &Client,
    role: &TargetRole,
) -> Result<Vec<SnapshotInfo>, MirrorError> {
    let result = source.tree().snapshots_of(&FileTarget::Inode(role.source.root)).await;
    source_reply(source, role, result)
}

/// Returns the result of a request to `source`, unless that is a client of the wrong cluster.
pub(super) fn source_reply<T>(
    source: &Client,
    role: &TargetRole,
    result: Result<T, ClientError>,
) -> Result<T, MirrorError> {
    // Check after the request, because a client learns its cluster's id when it connects.
    if source.cluster_id().is_some_and(|cluster| cluster != role.source.cluster) {
        return Err(MirrorError::OtherSource);
    }
    result.map_err(MirrorError::Source)
}

impl Mirrors {
    /// Copies a new snapshot of the source to the target, or finishes an interrupted copy.
    ///
    /// The *base* is the source snapshot that was copied last, and the *goal* is the one to copy
    /// now. Returns the goal, which the target's [`LATEST_SNAPSHOT`] then equals. The future can be
    /// dropped at any time; the next call resumes the round. It also records the source's setup.
    ///
    /// # Errors
    /// Any name that cannot be copied fails the round.
    pub async fn run_round(
        &self,
        source: &Client,
        limits: RoundLimits,
        progress: &RoundProgress,
    ) -> Result<MirrorGoal, MirrorError> {
        let outcome = self.copy_snapshot(source, limits, progress).await;

        // The source may have raised a quota that stops the round here. Record the new one, so that
        // `mirror prepare` can offer it.
        let local_error = outcome.as_ref().err().and_then(MirrorError::local);
        if local_error.is_some_and(|error| error.kind() == ErrorKind::Quota) {
            // Report the quota, even if this fails too.
            drop(self.refresh_setup(source).boxed().await);
        }
        outcome
    }

    /// Chooses the goal of a round, and copies it.
    async fn copy_snapshot(
        &self,
        source: &Client,
        limits: RoundLimits,
        progress: &RoundProgress,
    ) -> Result<MirrorGoal, MirrorError> {
        let status = self.show().await?;
        let role = status.mirror.as_ref().ok_or(MirrorRefusal::NotTarget)?.runnable_target()?;
        let source_root = SourceRoot::new(source, role);

        let snapshots = source_snapshots(source, role).await?;
        if role.checkpoint.is_none() {
            // Keep the source from mistaking the first goal for a complete copy.
            self.report_copy(source).await;
        }
        let base = self.find_base(role, &snapshots).await?;
        let goal = self.choose_goal(&source_root, role, snapshots).await?;

        // List the snapshots again, because `choose_goal` may have taken a new one. Read the setup
        // now, so that it is recorded even if the source is lost after the copy.
        let (snapshots, setup) = tokio::try_join!(
            biased;
            source_root.snapshots().boxed(),
            self.fetch_setup(source, status.place.root, role.source, goal.id)
                .map_err(MirrorError::Local)
                .boxed(),
        )?;
        let goal_snapshot =
            source_root.find_goal(&snapshots, goal.id).ok_or(MirrorRefusal::Superseded)?;

        let copy = async |target: Snapshots| {
            // Read the target's state again, because a rollback may have replaced its latest
            // snapshot (`checkpoint`). That cannot happen while this session owns the round.
            let TargetRole { checkpoint, round, .. } = self.role().await?;
            let round =
                round.filter(|round| round.goal.id == goal.id).ok_or(MirrorRefusal::Superseded)?;

            // Check the goal and read its changes together, because the source may be far away.
            let read_changes = async {
                let Some(base) = &base else { return Ok(None) };
                source_root.differences(base, &goal_snapshot, limits.differences_bytes).await
            };
            let (snapshots, differences) =
                tokio::join!(biased; source_root.snapshots().boxed(), read_changes.boxed());

            let last_goal = checkpoint.map(|checkpoint| checkpoint.goal.id);
            let abandoned_goals =
                fencing::abandoned_goals(snapshots?, &source_root.author, goal.id, last_goal)
                    .ok_or(MirrorRefusal::Superseded)?;

            let bytes_max = limits.differences_bytes;
            let mut lost = LostCopies::default();
            if let Some(checkpoint) = checkpoint.filter(|_| base.is_some()) {
                let root = status.place.root;
                lost = LostCopies::find(&target.tree, root, checkpoint.number, bytes_max)
                    .boxed()
                    .await?;
            }
            let differences = lost.extend(differences?, bytes_max);

            let mut plan = RoundPlan {
                goal: round.goal,
                goal_root: Revision {
                    inode: goal_snapshot.root.in_snapshots(),
                    commit: goal_snapshot.number,
                },
                target_root: status.place.root,
                first_commit: round.first_commit,
                common: None,
                changed_names: differences.map(|differences| ChangedNames::new(&differences)),
                lost_copies: lost.files,
                is_resumed: role.round.is_some(),
            };
            if let Some(base) = &base {
                plan.common = checkpoint.map(|checkpoint| CommonSnapshots {
                    base: base.number,
                    checkpoint: checkpoint.number,
                });
            }

            // The number of files to compare is known only for a full comparison. Zero means
            // unknown.
            let total_files = if plan.changed_names.is_none() { goal_snapshot.files } else { 0 };
            progress.total_files.store(total_files, Ordering::Relaxed);

            let walk = Walk::new(source_root.tree.clone(), target.tree, plan, limits, progress);
            for abandoned in &abandoned_goals {
                if base.is_none() {
                    let changes = source_root
                        .differences(abandoned, &goal_snapshot, limits.differences_bytes)
                        .await?
                        .unwrap_or_default();
                    walk.delete_leftovers(abandoned, &changes).boxed().await?;
                }
                source_root.delete(abandoned).await?;
            }

            // Erase the future's type, which is too deeply nested for callers to prove it `Send`.
            walk.run().boxed().await
        };

        let first_step = RoundStep::Begin { from: base.as_ref().map(|base| base.id), goal };
        self.in_round(first_step, copy).await?;
        let recording = self.record_setup(setup).boxed().await;

        let (_, deletion) = tokio::join!(
            biased;
            self.report_copy(source).boxed(),
            source_root.delete_snapshots_before(snapshots, goal_snapshot.number).boxed(),
        );
        deletion?;
        recording.map(|()| goal)
    }

    /// Finds the base: the source snapshot that the last complete round copied.
    ///
    /// Returns `None` in the first round and after a resync, which have no base.
    async fn find_base(
        &self,
        role: &TargetRole,
        snapshots: &[SnapshotInfo],
    ) -> Result<Option<SnapshotInfo>, MirrorError> {
        let Some(base) = role.base() else { return Ok(None) };
        if let Some(snapshot) = find_snapshot(snapshots, base.goal.id) {
            return Ok(Some(snapshot));
        }

        // The snapshot is missing. Check whether another process completed a round meanwhile, and
        // deleted it as obsolete.
        if self.role().await?.base() != role.base() {
            return Err(MirrorRefusal::Superseded.into());
        }
        Err(MirrorError::NoCommonSnapshot)
    }

    /// Chooses the source snapshot to copy: an unfinished round's if possible, or else a new one.
    ///
    /// Also rolls back an unfinished round if necessary, and deletes obsolete source snapshots.
    async fn choose_goal(
        &self,
        source_root: &SourceRoot<'_>,
        role: &TargetRole,
        snapshots: Vec<SnapshotInfo>,
    ) -> Result<MirrorGoal, MirrorError> {
        let open_goal = match role.next_start(|id| source_root.find_goal(&snapshots, id).is_some())
        {
            RoundStart::Resume(goal) => Some(goal),
            RoundStart::Restore => {
                self.restore().await?;
                None
            }
            RoundStart::Fresh => None,
        };

        // Delete the source snapshots that are older than the last one copied. If none was copied
        // yet, delete nothing, because another process may be copying any of them.
        //
        // The last copied snapshot counts even after a resync, so that it is never chosen again:
        // copying it would only roll the target back.
        let last_goal =
            role.checkpoint.and_then(|checkpoint| find_snapshot(&snapshots, checkpoint.goal.id));
        let last_goal_number = last_goal.map_or(CommitNumber(0), |snapshot| snapshot.number);
        let own_snapshots =
            source_root.delete_snapshots_before(snapshots, last_goal_number).await?;

        match open_goal {
            Some(goal) => Ok(goal),
            None => source_root.next_goal(self, &own_snapshots, last_goal_number).await,
        }
    }

    /// Copies the final state of a source that was demoted, which made it read-only.
    ///
    /// # Errors
    /// [`MirrorError::NotDemoted`], or any error of [`Mirrors::run_round`].
    pub async fn run_last_round(
        &self,
        source: &Client,
        limits: RoundLimits,
        progress: &RoundProgress,
    ) -> Result<(), MirrorError> {
        // Run rounds until one copies a snapshot taken during this call. An older snapshot may lack
        // writes from before the source's latest demotion.
        let old_snapshots = source_snapshots(source, &self.role().await?).await?;
        loop {
            let goal = self.run_round(source, limits, progress).await?;
            if find_snapshot(&old_snapshots, goal.id).is_none() {
                // `is_last` is set on a snapshot that was taken while the source was demoted.
                return goal.is_last.ok_or(MirrorError::NotDemoted);
            }
        }
    }

    /// Returns the source snapshot that the next run would resume, if any.
    pub(super) async fn open_goal(
        &self,
        source: &Client,
    ) -> Result<Option<SnapshotInfo>, MirrorError> {
        let role = self.role().await?;
        let Some(round) = role.round.as_ref().filter(|_| !role.is_restoring()) else {
            return Ok(None);
        };

        let snapshots = source_snapshots(source, &role).await?;
        Ok(SourceRoot::new(source, &role).find_goal(&snapshots, round.goal.id))
    }

    /// Abandons the goal of the open round, if there is one, by taking a newer snapshot.
    ///
    /// The next run undoes the round and deletes its snapshot, unless a run that is already under
    /// way completes it first.
    ///
    /// # Errors
    /// Held snapshots fill the mirror's limit at the source.
    pub async fn abandon_goal(&self, source: &Client) -> Result<(), MirrorError> {
        if let Some(goal) = self.open_goal(source).await? {
            let request = TakeMirrorSnapshot { directory: FileTarget::Inode(goal.root) };
            source.tree().ask_once(request, Subject::Cluster).await.map_err(MirrorError::Source)?;
            tracing::info!(snapshot = %goal.id, "the mirror is abandoning a snapshot");
        }
        Ok(())
    }

    /// Reports the checkpoint and the interval to the source. Returns false if that failed.
    ///
    /// A failure stops no round: the source only overestimates the lag until the next report.
    pub(super) async fn report_copy(&self, source: &Client) -> bool {
        let Ok(role) = self.role().await else { return false };
        let directory = FileTarget::Inode(role.source.root);

        let checkpoint = role.checkpoint.map(|checkpoint| checkpoint.goal.id);
        let request = RecordMirrorCopy { directory, checkpoint, interval: role.pace.interval };
        match source.tree().ask_once(request, Subject::Cluster).await {
            Err(error) => {
                tracing::debug!(%error, "the source did not record the mirror's copy");
                false
            }
            Ok(()) => true,
        }
    }

    /// Undoes an unfinished round by rolling the target back to the last complete round's snapshot.
    pub(super) async fn restore(&self) -> Result<(), MirrorError> {
        let request =
            RollbackRequest { snapshot: LATEST_SNAPSHOT.to_owned(), part: None, to: None };
        let restore = async |target: Snapshots| {
            Box::pin(super::directories::put_back(&target)).await?;

            let ignore_progress = || ();
            let report = target.roll_back(&request, &ignore_progress).boxed().await?;

            // A mirror refusal means that this session no longer owns the round.
            if report
                .failed
                .values()
                .any(|error| matches!(error, ClientError::Refused(Refusal::Mirror(_))))
            {
                return Err(MirrorRefusal::Superseded.into());
            }
            report.check().map_err(MirrorError::Rollback)
        };

        self.in_round(RoundStep::Restore, restore).await
    }

    /// Aborts the uploads that failed runs left in the target, to free their space and quota.
    pub(super) async fn abort_uploads(&self) -> Result<(), ClientError> {
        let tree = &self.0.tree;
        let Some(name) = self.show().await?.directory else { return Ok(()) };
        let prefix = if name.is_empty() { name } else { NameBytes::concat(&[&name, b"/"]) };
        let mut request = ListUploads { prefix, after: None, limit: LIST_PAGE_MAX as u32 };

        loop {
            let page = tree.list_uploads_page(&request).await?;
            for upload in &page.uploads {
                match tree.abort_upload(upload.blob).await {
                    Ok(_) => {}
                    // Skip an upload that another user opened before the directory became a target.
                    Err(error) if error.kind() == ErrorKind::Denied => {}
                    Err(error) => return Err(error),
                }
            }

            request.after = page.next_after();
            if request.after.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns true if the target confirms that the round of `session` has ended, or has another
    /// owner.
    async fn has_lost_round(&self, session: SessionId) -> bool {
        let Ok(role) = self.role().await else { return false };
        role.round.is_none_or(|round| round.session != Some(session))
    }

    /// Aborts a failed run's uploads if that is safe, and returns the error to report.
    async fn clean_up_after(&self, error: MirrorError, session: SessionId) -> MirrorError {
        // Leave the uploads for the next attempt to abort if the target is unavailable, or if it
        // refused this attempt: they may then belong to another process.
        let is_target_unavailable =
            error.local().is_some_and(|cause| cause.kind() == ErrorKind::Unavailable);
        if error.refusal().is_some() || is_target_unavailable {
            return error;
        }

        // If another process took over the round, report that instead. It deletes snapshots, files
        // and uploads, which can cause any error here.
        if self.has_lost_round(session).await {
            return MirrorRefusal::Superseded.into();
        }

        let _ = self.abort_uploads().await;
        error
    }

    /// Runs `work` in a new session that owns the round, and completes the round on success.
    ///
    /// `work` receives the target directory in that session. No other session can change the
    /// target.
    async fn in_round(
        &self,
        first_step: RoundStep,
        work: impl AsyncFnOnce(Snapshots) -> Result<(), MirrorError>,
    ) -> Result<(), MirrorError> {
        let sessions = Sessions(&self.0.tree.client);
        let session = sessions.open("mirror").await?;
        let tree = self.0.tree.in_operation(self.0.tree.operation()).in_session(Some(session.id()));
        let directory = self.0.target();
        // Records a step of the round, such as its start or end, in the target's metadata.
        let advance = |step| {
            tree.ask_once(
                AdvanceMirror { directory: directory.clone(), step },
                Subject::File(&directory),
            )
        };

        let round = async {
            advance(first_step).await?;
            self.abort_uploads().await?;

            let target = Snapshots { tree: tree.clone(), ..self.0.clone() };
            if let Err(error) = Box::pin(work(target)).await {
                return Err(self.clean_up_after(error, session.id()).await);
            }

            Ok(advance(RoundStep::Complete).await?)
        };

        // Renew the session's lease while the round runs. This future ends only if the session is
        // lost.
        let renewals = async {
            loop {
                match session.renew().await {
                    Ok(lease) => sleep(lease / RENEWALS_PER_LEASE).await,
                    Err(error) if error.kind() == ErrorKind::Unavailable => {
                        sleep(RENEWAL_PAUSE).await
                    }
                    Err(error) => break error,
                }
            }
        };

        let outcome: Result<(), MirrorError> = tokio::select! {
            biased;
            outcome = round => outcome,
            error = renewals => Err(error.into()),
        };

        // Ignore a failure to end the session, because it expires by itself.
        let _ = sessions.end(session.id()).await;
        outcome
    }
}
