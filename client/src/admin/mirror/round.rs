//! Runs one round: chooses its goal (the source snapshot to copy), keeps its session alive, and releases the snapshots that no round needs any more.

use super::walk::Walk;
use super::{MirrorError, Mirrors};
use crate::admin::rollback::RollbackRequest;
use crate::files::client::Client;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::progress::Progress;
use crate::files::session::Sessions;
use crate::files::snapshot::Snapshots;
use crate::files::tree::Tree;
use dfs_core::id::{CommitNumber, SessionId, SnapshotId};
use dfs_core::limit::{LIST_PAGE_MAX, MIRROR_SNAPSHOTS_MAX};
use dfs_core::mirror::ChangedNames;
use dfs_core::name::NameBytes;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    AdvanceMirror, ChangeSnapshot, FileTarget, LATEST_SNAPSHOT, ListUploads, MirrorGoal, MirrorRefusal, RoundStart,
    RoundStep, SnapshotAction, SnapshotAuthor, SnapshotInfo, TakeMirrorSnapshot, TargetRole,
};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::sleep;

/// The pause after a renewal of the session got no reply.
const RENEWAL_PAUSE: Duration = Duration::from_secs(1);

/// Limits on a round's memory, and on the work that an interruption loses.
#[derive(Clone, Copy, Debug)]
pub struct RoundLimits {
    /// A large file is committed after this many bytes, and resumes from there. Not zero.
    pub piece_bytes: u64,
    /// If the differences between two snapshots need more bytes of memory, the round compares all names instead.
    pub differences_bytes: usize,
}

impl Default for RoundLimits {
    fn default() -> RoundLimits {
        RoundLimits { piece_bytes: 256 << 20, differences_bytes: 64 << 20 }
    }
}

/// Progress counters of rounds. They can be read while a round runs.
#[derive(Debug, Default)]
pub struct RoundProgress {
    /// The number of names that were compared.
    pub names: AtomicU64,
    /// The number of those that are files.
    pub files: AtomicU64,
    /// The bytes of files that were copied or compared.
    pub bytes: AtomicU64,
    /// The bytes that are stored at the target. Unlike `bytes`, it includes those that no commit has yet.
    pub staged_bytes: AtomicU64,
    /// The number of names of files in the goal, if all are compared. Otherwise zero.
    pub total_files: AtomicU64,
}

impl Progress for RoundProgress {
    fn started(&self, _: Option<u64>) {}

    fn advanced(&self, bytes: u64) {
        self.staged_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The directory at the source.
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

    /// Deletes this mirror's snapshots that are older than `checkpoint` and not held, and returns its remaining ones.
    ///
    /// A newer snapshot may be the goal of another run.
    async fn release_before(
        &self,
        mut all: Vec<SnapshotInfo>,
        checkpoint: CommitNumber,
    ) -> Result<Vec<SnapshotInfo>, MirrorError> {
        all.retain(|info| info.author == self.author);
        let old = Vec::from_iter(all.extract_if(.., |info| info.number < checkpoint && !info.is_held));
        for snapshot in &old {
            self.delete(snapshot).await?;
        }
        Ok(all)
    }

    /// Deletes one of this mirror's snapshots, unless another run has deleted it.
    async fn delete(&self, snapshot: &SnapshotInfo) -> Result<(), MirrorError> {
        let name = snapshot.name.clone();
        let request = ChangeSnapshot { directory: self.directory.clone(), name, action: SnapshotAction::Delete };
        let Err(error) = self.tree.ask_once(request, Subject::Cluster).await else { return Ok(()) };

        let is_gone = match error.kind() {
            ErrorKind::NotFound => true,
            // A mirror may delete only its own snapshots. A missing one has no author, so the source denies access.
            ErrorKind::Denied => self.snapshots().await?.iter().all(|other| other.number != snapshot.number),
            _ => false,
        };
        if is_gone { Ok(()) } else { Err(MirrorError::Source(error)) }
    }

    /// Takes a snapshot. If earlier runs have taken too many that they never recorded, returns the newest one of those.
    async fn next_goal(&self, own: &[SnapshotInfo], base: CommitNumber) -> Result<MirrorGoal, MirrorError> {
        if let Some(newest) = own.last().filter(|newest| own.len() >= MIRROR_SNAPSHOTS_MAX && newest.number > base) {
            return Ok(MirrorGoal { id: newest.id, time: newest.time, is_last: false });
        }
        let request = TakeMirrorSnapshot { directory: self.directory.clone() };
        match self.tree.ask_once(request, Subject::Cluster).await {
            // Another run has taken a snapshot since `own` was listed.
            Err(ClientError::Refused(Refusal::Mirror(MirrorRefusal::TooManySnapshots)))
                if own.len() < MIRROR_SNAPSHOTS_MAX =>
            {
                Err(MirrorRefusal::Superseded.into())
            }
            goal => goal.map_err(MirrorError::Source),
        }
    }
}

pub(super) fn with_id(all: &[SnapshotInfo], id: SnapshotId) -> Option<SnapshotInfo> {
    all.iter().rfind(|info| info.id == id).cloned()
}

/// Returns the snapshots of the source of a target, after checking that `source` is a client of the right cluster.
pub(super) async fn source_snapshots(source: &Client, role: &TargetRole) -> Result<Vec<SnapshotInfo>, MirrorError> {
    let all = source.tree().snapshots_of(&FileTarget::Inode(role.source.root)).await;
    if source.cluster_id().is_some_and(|cluster| cluster != role.source.cluster) {
        return Err(MirrorError::OtherSource);
    }
    all.map_err(MirrorError::Source)
}

impl Mirrors {
    /// Finishes the open round, or else copies the present state of the source. Returns the snapshot of the source that
    /// [`LATEST_SNAPSHOT`] then equals. The future can be dropped at any time; the next call resumes.
    ///
    /// # Errors
    /// Any name that cannot be copied fails the round.
    pub async fn run_round(
        &self,
        source: &Client,
        limits: RoundLimits,
        progress: &RoundProgress,
    ) -> Result<MirrorGoal, MirrorError> {
        let status = self.show().await?;
        let role = status.mirror.as_ref().ok_or(MirrorRefusal::NotTarget)?.runnable_target()?;
        let root = SourceRoot::new(source, role);
        let all = source_snapshots(source, role).await?;

        // Another run may have completed a round since the role was read, and released the old base.
        let lacks_base = role.base().is_some_and(|base| with_id(&all, base.goal.id).is_none());
        if lacks_base && self.role().await?.base() != role.base() {
            return Err(MirrorRefusal::Superseded.into());
        }

        let base = role.base().map(|it| with_id(&all, it.goal.id).ok_or(MirrorError::NoCommonSnapshot)).transpose()?;
        let open = match role.next_start(|id| with_id(&all, id).is_some()) {
            RoundStart::Resume(goal) => Some(goal),
            RoundStart::Restore => self.restore().await.map(|()| None)?,
            RoundStart::Fresh => None,
        };
        // Without a checkpoint, release nothing: another run can make any of the snapshots the first checkpoint.
        // After a resync, the old checkpoint still counts here: a round with that goal would only restore it.
        let checkpoint = role.checkpoint.and_then(|checkpoint| with_id(&all, checkpoint.goal.id));
        let first = checkpoint.map_or(CommitNumber(0), |info| info.number);
        let own = root.release_before(all, first).await?;
        let goal = match open {
            Some(goal) => goal,
            None => root.next_goal(&own, first).await?,
        };
        let all = root.snapshots().await?;
        let wanted = with_id(&all, goal.id).ok_or(MirrorRefusal::Superseded)?;
        let begin = RoundStep::Begin { from: base.as_ref().map(|base| base.id), goal };
        let copy = async |own: Snapshots| {
            // Read the role again, because a restore may have replaced the checkpoint. It cannot change while this session owns the round.
            let TargetRole { checkpoint, round, .. } = self.role().await?;
            let round = round.filter(|round| round.goal.id == goal.id).ok_or(MirrorRefusal::Superseded)?;
            let differences = match &base {
                Some(base) => (root.tree)
                    .differences(&root.directory, (&base.name, Some(&wanted.name)), limits.differences_bytes)
                    .await
                    .map_err(MirrorError::Source)?,
                None => None,
            };
            let changed = differences.map(|differences| ChangedNames::new(&differences));
            progress.total_files.store(if changed.is_none() { wanted.files } else { 0 }, Ordering::Relaxed);
            let base = base.as_ref().zip(checkpoint).map(|(base, checkpoint)| [base.number, checkpoint.number]);
            let trees = [root.tree.clone(), own.tree];
            Walk::new(trees, (status.place.root, &round, &wanted), base, changed, (limits, progress)).run().await
        };
        self.in_round(begin, copy).await?;
        root.release_before(all, wanted.number).await?;
        Ok(goal)
    }

    /// Copies the last state of a demoted source.
    ///
    /// # Errors
    /// Those of [`Mirrors::run_round`], or [`MirrorError::NotDemoted`].
    pub async fn run_last_round(
        &self,
        source: &Client,
        limits: RoundLimits,
        progress: &RoundProgress,
    ) -> Result<(), MirrorError> {
        // Run rounds until one copies a snapshot taken during this call. The goal of an open round, or a snapshot that no round has
        // recorded, may predate the demotion. The source may also have been writable again since an earlier demotion.
        let earlier = source_snapshots(source, &self.role().await?).await?;
        loop {
            let goal = self.run_round(source, limits, progress).await?;
            if with_id(&earlier, goal.id).is_none() {
                return if goal.is_last { Ok(()) } else { Err(MirrorError::NotDemoted) };
            }
        }
    }

    /// Gives up the goal of the open round, if the source has changed since. The next round then copies its present state.
    pub(super) async fn give_up_goal(&self, source: &Client) -> Result<(), MirrorError> {
        let role = self.role().await?;
        let (all, directory) = (source_snapshots(source, &role).await?, FileTarget::Inode(role.source.root));
        let RoundStart::Resume(goal) = role.next_start(|id| with_id(&all, id).is_some()) else { return Ok(()) };
        let goal = with_id(&all, goal.id).ok_or(MirrorRefusal::Superseded)?;
        let changes =
            source.tree().differences(&directory, (&goal.name, None), 0).await.map_err(MirrorError::Source)?;
        if changes.is_some_and(|changes| changes.is_empty()) {
            return Ok(());
        } else if role.base().is_some() {
            self.restore().await?;
        }
        // Another run may have completed the round since the role was read.
        if self.role().await?.base().is_some_and(|base| base.goal.id == goal.id) {
            return Ok(());
        }
        SourceRoot::new(source, &role).delete(&goal).await
    }

    /// Undoes the open round.
    pub(super) async fn restore(&self) -> Result<(), MirrorError> {
        let request = RollbackRequest { snapshot: LATEST_SNAPSHOT.to_owned(), part: None, to: None };
        let restore = async |own: Snapshots| {
            let done = own.roll_back(&request, &|| ()).await?;
            if done.failed.values().any(|error| matches!(error, ClientError::Refused(Refusal::Mirror(_)))) {
                return Err(MirrorRefusal::Superseded.into());
            }
            done.check().map_err(MirrorError::Rollback)
        };
        self.in_round(RoundStep::Restore, restore).await
    }

    /// Aborts the open uploads in a target, which failed or killed runs have left. Until then they use space and quota.
    pub(super) async fn abort_uploads(&self) -> Result<(), ClientError> {
        let (tree, Some(name)) = (&self.0.tree, self.show().await?.directory) else { return Ok(()) };
        let prefix = if name.is_empty() { name } else { NameBytes::concat(&[&name, b"/"]) };
        let mut request = ListUploads { prefix, after: None, limit: LIST_PAGE_MAX as u32 };
        loop {
            let page = tree.list_uploads_page(&request).await?;
            for upload in &page.uploads {
                match tree.abort_upload(upload.blob).await {
                    // Another user has opened this upload before the directory became a target.
                    Err(error) if error.kind() == ErrorKind::Denied => {}
                    aborted => _ = aborted?,
                }
            }
            request.after = page.next_after();
            if request.after.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns true if the target confirms that the round of `session` has ended, or has another owner.
    async fn has_lost_round(&self, session: SessionId) -> bool {
        let Ok(role) = self.role().await else { return false };
        role.round.is_none_or(|round| round.session != Some(session))
    }

    /// Opens a session, gives the round to it, and completes the round if `work` succeeds.
    async fn in_round(
        &self,
        first: RoundStep,
        work: impl AsyncFnOnce(Snapshots) -> Result<(), MirrorError>,
    ) -> Result<(), MirrorError> {
        let sessions = Sessions(&self.0.tree.client);
        let session = sessions.open("mirror").await?;
        let tree = self.0.tree.in_operation(self.0.tree.operation()).in_session(Some(session.id()));
        let directory = self.0.target();
        let advance =
            |step| tree.ask_once(AdvanceMirror { directory: directory.clone(), step }, Subject::File(&directory));
        let round = async {
            advance(first).await?;
            self.abort_uploads().await?;
            if let Err(error) = Box::pin(work(Snapshots { tree: tree.clone(), ..self.0.clone() })).await {
                // After a refusal of the mirror, the uploads may be those of another run. The next run aborts what is left here.
                if error.refusal().is_none() && error.local().is_none_or(|it| it.kind() != ErrorKind::Unavailable) {
                    // A run that takes over deletes snapshots, files and uploads, which can cause any error here.
                    if self.has_lost_round(session.id()).await {
                        return Err(MirrorRefusal::Superseded.into());
                    }
                    let _ = self.abort_uploads().await;
                }
                return Err(error);
            }
            Ok(advance(RoundStep::Complete).await?)
        };
        let renewals = async {
            loop {
                match session.renew().await {
                    Ok(lease) => sleep(lease / 4).await,
                    Err(error) if error.kind() == ErrorKind::Unavailable => sleep(RENEWAL_PAUSE).await,
                    Err(error) => break error,
                }
            }
        };
        let outcome: Result<(), MirrorError> = tokio::select! {
            biased;
            outcome = round => outcome,
            error = renewals => Err(error.into()),
        };
        // If this fails, the session expires.
        let _ = sessions.end(session.id()).await;
        outcome
    }
}
