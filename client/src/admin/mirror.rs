//! Mirrors: a directory of one cluster follows the snapshots of a directory of another one. See ADR 0064.
//!
//! A mirror is a client of both clusters. All its state is in the metadata of the target, so any machine can run the next round.
//!
//! A *round* copies one snapshot of the source, its *goal*. The *base* is the source's snapshot of the last complete round, and the
//! *checkpoint* is the target's snapshot of the same state.

mod content;
mod equality;
mod round;
mod runner;
mod verification;
mod walk;

pub use round::{RoundLimits, RoundProgress};
pub use runner::{DescribeMirrorError, MirrorRunner};
pub use verification::{ComparedBytes, MirrorDifference, MirrorVerification};

use crate::admin::access::{Grants, Users};
use crate::admin::joining::Joining;
use crate::admin::rollback::IncompleteRollback;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::snapshot::{SnapshotError, Snapshots};
use crate::files::tree::Tree;
use dfs_core::name::NameBytes;
use dfs_core::refusal::Refusal;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{
    ChangeMirror, Difference, FileTarget, MirrorChange, MirrorGoal, MirrorPace, MirrorRefusal, MirrorRole,
    MirrorSource, MirrorStatus, NewTarget, Principal, Right, ShowMirror, SnapshotAction, SnapshotAuthor,
    SnapshotRefusal, SourceRole, TargetRole, UserSettings,
};

/// The name prefix of the users that are created for mirror targets.
const TARGET_USER_PREFIX: &str = "mirror-";

/// The operations on the mirror of one directory. See [`Client::mirrors`](crate::Client::mirrors).
#[derive(Clone, Debug)]
pub struct Mirrors(pub(crate) Snapshots);

/// The options for a new target. See [`NewTarget`].
#[derive(Clone, Debug)]
pub struct TargetOptions {
    /// How often and how fast it copies.
    pub pace: MirrorPace,
    /// If true, it gets [`NewTarget::SCHEDULE`] unless it has a schedule.
    pub needs_schedule: bool,
    /// The name of a held snapshot for the changes that the source lacks. Without it, such changes are refused.
    pub keep: Option<String>,
    /// If true, the source can be a bucket with versioning. Only its current objects are copied.
    pub accepts_versions: bool,
}

/// Why an operation on a mirror has failed. None of these changes the snapshot of the last complete round.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// A request to the cluster of the directory has failed.
    #[error(transparent)]
    Local(#[from] ClientError),
    /// A request to the source has failed.
    #[error("at the source: {0}")]
    Source(ClientError),
    /// The source is another cluster or directory than the one that the mirror was added for.
    #[error("the mirror was added for another source")]
    OtherSource,
    /// The source can still be written to.
    #[error("the source is not demoted")]
    NotDemoted,
    /// A new source is a bucket with versioning.
    #[error("the source has versioning, and a mirror copies no older versions and no retention")]
    HasVersions,
    /// The name belongs to a user who may have more rights than a mirror needs.
    #[error(
        "{0} is the name of an ordinary user, an administrator or a target, whose rights the other site must not get"
    )]
    OrdinaryUser(String),
    /// This other directory of the cluster is a target of the same source.
    #[error("{0} is a mirror of that source already")]
    HasTarget(String),
    /// The source lacks the snapshot that the next round would start from.
    #[error("the source no longer has the snapshot of the last round")]
    NoCommonSnapshot,
    /// The target's snapshot of the last round lacks a name that the source's snapshot has.
    #[error("the last snapshot of the mirror differs from that of the source")]
    Differs,
    /// The directory has these changes, which the source lacks.
    #[error("{}", MirrorRefusal::Diverged)]
    Diverged(Vec<Difference>),
    /// One file or directory could not be copied, so the round stays open.
    #[error("cannot mirror {name}: {cause}")]
    Name {
        /// Its name below the source.
        name: NameBytes,
        /// Why.
        cause: Box<MirrorError>,
    },
    /// The directory could not be prepared for snapshots.
    #[error(transparent)]
    Snapshot(SnapshotError),
    /// The open round was undone only in part.
    #[error(transparent)]
    Rollback(IncompleteRollback),
    /// One of the caller's own steps failed, such as in the work that it passed to [`MirrorRunner::take_over`].
    #[error(transparent)]
    Caller(Box<dyn std::error::Error + Send + Sync>),
}

impl From<MirrorRefusal> for MirrorError {
    fn from(refusal: MirrorRefusal) -> MirrorError {
        ClientError::Refused(refusal.into()).into()
    }
}

impl Default for TargetOptions {
    fn default() -> TargetOptions {
        TargetOptions { pace: MirrorPace::default(), needs_schedule: true, keep: None, accepts_versions: false }
    }
}

impl MirrorError {
    /// Returns the error of the target's cluster, if that is the cause.
    fn local(&self) -> Option<&ClientError> {
        match self {
            MirrorError::Local(error) => Some(error),
            MirrorError::Name { cause, .. } => cause.local(),
            _ => None,
        }
    }

    /// Returns true if the target has refused something that the goal contains, so that the same goal would fail again.
    fn is_about_goal(&self) -> bool {
        self.local().is_some_and(|error| {
            matches!(error, ClientError::Refused(Refusal::NameTooLong | Refusal::TooDeep) | ClientError::Name(_))
                || error.kind() == ErrorKind::Quota
        })
    }

    /// Returns the refusal of the target's cluster, if that is the cause.
    fn refusal(&self) -> Option<&MirrorRefusal> {
        if let ClientError::Refused(Refusal::Mirror(refusal)) = self.local()? { Some(refusal) } else { None }
    }
}

impl Tree {
    /// Returns the directories with a role in a mirror that this client can list, by name.
    pub async fn mirrors(&self) -> Result<Vec<MirrorStatus>, ClientError> {
        let mut all = Vec::new();
        for root in self.snapshot_roots().await?.into_iter().filter(|root| root.has_mirror) {
            match self.show_mirror(FileTarget::Inode(root.inode)).await {
                Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::NotFound) => {}
                status => all.push(status?),
            }
        }
        Ok(all)
    }

    async fn show_mirror(&self, directory: FileTarget) -> Result<MirrorStatus, ClientError> {
        let request = ShowMirror { directory };
        self.client.leader.ask(&request, Subject::File(&request.directory)).await
    }
}

impl Mirrors {
    /// Returns the role of the directory.
    pub async fn show(&self) -> Result<MirrorStatus, ClientError> {
        self.0.tree.show_mirror(self.0.target()).await
    }

    /// Changes the role of the directory with one log entry.
    ///
    /// The methods named after a change also run the steps before and after it.
    ///
    /// # Errors
    /// Also if a file in the directory has a name outside of it.
    pub async fn change(&self, change: MirrorChange) -> Result<(), MirrorError> {
        let request = ChangeMirror { directory: self.0.target(), change };
        loop {
            match self.0.tree.client.ask_once(&request, Subject::File(&request.directory)).await {
                Err(ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::LinksUnchecked))) => {
                    self.0.prepare().await.map_err(MirrorError::Snapshot)?;
                }
                changed => return Ok(changed?),
            }
        }
    }

    /// Makes the directory a source for `user`, who gets the rights `list` and `read` on it, and no others. Can be repeated.
    ///
    /// # Errors
    /// Also if an ordinary user has this name.
    pub async fn allow(&self, user: &str) -> Result<(), MirrorError> {
        if self.show().await?.target().is_some() {
            return Err(MirrorRefusal::IsTarget.into());
        }
        // Refuse the names of administrators too: they have no user record, but can own buckets and sessions under their name.
        if user.starts_with(TARGET_USER_PREFIX) || Joining(&self.0.tree.client).has_administrator(user).await? {
            return Err(MirrorError::OrdinaryUser(user.to_owned()));
        }
        self.set_up_user(user).await?;
        self.change(MirrorChange::Allow(user.to_owned())).await?;
        let grants = Grants(&self.0.tree.client);
        Ok(grants
            .grant(self.0.target(), Principal::User(user.to_owned()), Right::List | Right::Read)
            .await
            .map(drop)?)
    }

    /// Adds the user of a mirror, unless it exists. Returns its settings.
    async fn set_up_user(&self, name: &str) -> Result<UserSettings, MirrorError> {
        let (users, settings) =
            (Users(&self.0.tree.client), UserSettings { is_mirror: true, ..UserSettings::default() });
        let settings = match users.set_up(name, None, settings).await {
            Err(ClientError::Refused(Refusal::UserExists { .. })) => *users.show(name).await?.settings,
            added => added.map(|()| settings)?,
        };
        if settings.is_mirror { Ok(settings) } else { Err(MirrorError::OrdinaryUser(name.to_owned())) }
    }

    /// Returns a user for a new target. The name of an earlier one cannot be used again.
    async fn new_user(&self) -> Result<String, MirrorError> {
        let root = self.show().await?.place.root;
        for number in 1_u64.. {
            let name = format!("{TARGET_USER_PREFIX}{root}-{number}");
            match self.set_up_user(&name).await {
                Ok(UserSettings { is_disabled: true, .. })
                | Err(
                    MirrorError::OrdinaryUser(_)
                    | MirrorError::Local(ClientError::Refused(Refusal::UserRemoved { .. })),
                ) => {}
                found => return found.map(|_| name),
            }
        }
        unreachable!("a cluster has fewer users")
    }

    /// Makes the directory the target of `source`, unless it is that already. It must be absent, empty, or unchanged since a snapshot
    /// that both sides have; see [`TargetOptions::keep`]. Returns the user for its rounds, who can act only in this directory.
    ///
    /// # Errors
    /// [`MirrorError::Diverged`] has the changes that would be lost.
    pub async fn add(&self, source: &Mirrors, options: &TargetOptions) -> Result<String, MirrorError> {
        let status = source.show().await.map_err(MirrorError::Source)?;
        let old_role = match self.show().await {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            own => own?.mirror.map(|mirror| mirror.role),
        };
        let user = match &old_role {
            Some(MirrorRole::Target(target)) if target.source == status.place => target.user.clone(),
            Some(MirrorRole::Target(_)) => return Err(MirrorError::OtherSource),
            _ => {
                self.check_new_source(&status, options.accepts_versions).await?;
                self.become_target(source, status.place, options.clone()).await?
            }
        };
        if let Some(MirrorRole::Source(former)) = old_role {
            self.revoke_readers(former).await?;
        }
        let rights = Right::List | Right::Read | Right::Write.into();
        Grants(&self.0.tree.client).grant(self.0.target(), Principal::User(user.clone()), rights).await?;
        Ok(user)
    }

    /// Checks that the directory may begin to follow a source.
    async fn check_new_source(&self, source: &MirrorStatus, accepts_versions: bool) -> Result<(), MirrorError> {
        if source.has_versions && !accepts_versions {
            return Err(MirrorError::HasVersions);
        }
        // Refuse a second target of the same source: with the same user there, each would delete the snapshots of the other.
        let is_twin = |other: &&MirrorStatus| other.target().is_some_and(|other| other.source == source.place);
        let all = self.0.tree.mirrors().await?;
        all.iter().find(is_twin).map_or(Ok(()), |twin| Err(MirrorError::HasTarget(mirror_name(twin))))
    }

    /// Creates the directory if necessary, and gives it the role of a target. Returns its user.
    async fn become_target(
        &self,
        source: &Mirrors,
        place: MirrorSource,
        TargetOptions { pace, needs_schedule, keep, .. }: TargetOptions,
    ) -> Result<String, MirrorError> {
        let (tree, theirs) = (&self.0.tree, source.0.list().await.map_err(MirrorError::Source)?);
        if let Some(name) = &self.0.directory
            && tree.find(name.clone()).await?.is_none()
        {
            tree.make_directory(name.clone(), FileTime::from(tree.client.world.wall_clock.now())).await?;
        }
        let common = self.0.list().await?.into_iter().rfind(|own| {
            matches!(own.author, SnapshotAuthor::Mirror(_)) && theirs.iter().any(|other| other.id == own.id)
        });
        let id = common.as_ref().map(|info| info.id);
        let new = NewTarget { source: place, user: String::new(), pace, needs_schedule, common: id, keep };
        // Try with an empty user name first. The cluster checks the user last, so any other refusal comes before a user is created.
        match (self.change(MirrorChange::Add(new.clone())).await, common) {
            (Err(MirrorError::Local(ClientError::Refused(Refusal::UnknownUser { .. }))), _) => {}
            (Err(error), Some(common)) if error.refusal() == Some(&MirrorRefusal::Diverged) => {
                return Err(MirrorError::Diverged(self.0.diff(&common.name, None).await?));
            }
            (other, _) => other?,
        }
        let user = self.new_user().await?;
        self.change(MirrorChange::Add(NewTarget { user: user.clone(), ..new })).await.map(|()| user)
    }

    /// Holds the checkpoint of a target, and makes its next round compare both trees. If `source` is given, the target switches to it.
    ///
    /// # Errors
    /// The target is paused or unconfirmed, or [`Mirrors::add`] would refuse the new source.
    pub async fn resync(&self, source: Option<&MirrorStatus>, accepts_versions: bool) -> Result<(), MirrorError> {
        let old = self.show().await?.mirror.ok_or(MirrorRefusal::NotTarget)?.runnable_target()?.source;
        if let Some(new) = source.filter(|new| new.place != old) {
            self.check_new_source(new, accepts_versions).await?;
        }
        self.change(MirrorChange::Resync(source.map_or(old, |new| new.place))).await
    }

    /// Makes a target writable, and removes its user. Returns the snapshot of the source that the target equals.
    ///
    /// The target must have the last state of its demoted source. With `is_forced`, the source may have later changes, and an open round
    /// is stopped and undone. On a demoted source, `is_forced` makes the source writable again.
    ///
    /// # Errors
    /// Also if no round is complete yet.
    pub async fn promote(&self, is_forced: bool) -> Result<Option<MirrorGoal>, MirrorError> {
        let mut target = self.show().await?.target().cloned();
        if let Some(target) = target.as_mut().filter(|_| is_forced) {
            target.checkpoint.ok_or(MirrorRefusal::NoCheckpoint)?;
            self.stop_round().await?;
            *target = self.role().await?;
        }
        self.change(MirrorChange::Promote { is_forced }).await?;
        let goal = target.as_ref().and_then(|target| target.checkpoint).map(|checkpoint| checkpoint.goal);
        self.remove_user(target).await;
        Ok(goal)
    }

    /// Ends the role of the directory. A target keeps the state of its last complete round. The users of a source lose their rights
    /// on it, and the snapshots of their mirrors are deleted unless they are held.
    pub async fn remove(&self) -> Result<(), MirrorError> {
        match self.show().await?.mirror.ok_or(MirrorRefusal::NotTarget)?.role {
            MirrorRole::Target(target) => {
                if target.checkpoint.is_some() {
                    self.stop_round().await?;
                }
                self.abort_uploads().await?;
                self.change(MirrorChange::Remove).await?;
                self.remove_user(Some(target)).await;
            }
            MirrorRole::Source(source) if source.is_demoted => return Err(MirrorRefusal::NeedsForce.into()),
            // The role ends last, so that an interrupted call can be repeated.
            MirrorRole::Source(source) => {
                self.revoke_readers(source).await?;
                for info in self.0.list().await? {
                    if matches!(info.author, SnapshotAuthor::Mirror(_)) && !info.is_held {
                        self.0.change(&info.name, SnapshotAction::Delete).await?;
                    }
                }
                self.change(MirrorChange::Remove).await?;
            }
        }
        Ok(())
    }

    /// Revokes the rights that [`Mirrors::allow`] has granted to the users of a source.
    async fn revoke_readers(&self, source: SourceRole) -> Result<(), ClientError> {
        for user in source.users {
            Grants(&self.0.tree.client)
                .revoke(self.0.target(), Principal::User(user), Right::List | Right::Read)
                .await?;
        }
        Ok(())
    }

    /// Pauses a target, and undoes its open round.
    async fn stop_round(&self) -> Result<(), MirrorError> {
        self.change(MirrorChange::Pause).await?;
        if self.role().await?.round.is_some() { self.restore().await } else { Ok(()) }
    }

    /// Removes the user of a former target, so that the machines delete its keys. The cluster has disabled it already.
    async fn remove_user(&self, target: Option<TargetRole>) {
        let (users, Some(TargetRole { user, .. })) = (Users(&self.0.tree.client), target) else { return };
        if users.show(&user).await.is_ok_and(|info| info.settings.is_mirror)
            && let Err(error) = users.remove(&user).await
        {
            tracing::warn!(user, %error, "the user of the mirror is disabled, but was not removed");
        }
    }

    async fn role(&self) -> Result<TargetRole, MirrorError> {
        Ok(self.show().await?.target().cloned().ok_or(MirrorRefusal::NotTarget)?)
    }
}

/// Returns the name of a mirrored directory, or its id if the name is hidden.
#[must_use]
pub fn mirror_name(status: &MirrorStatus) -> String {
    status
        .directory
        .as_ref()
        .map_or_else(|| format!("the directory {}", status.place.root), |name| name.or_root().to_string())
}
