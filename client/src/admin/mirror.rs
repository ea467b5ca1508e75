//! Mirrors, which keep a copy of a directory in another cluster. See docs/internals/mirrors.md.
//!
//! A mirror is a client of both clusters. It keeps all its state in the target's metadata, so any
//! machine can run the next round.
//!
//! - The *source* is the original directory, and the *target* is its read-only copy.
//! - A *round* copies one snapshot of the source, its *goal*.
//! - The *base* is the source snapshot that the last complete round copied.
//! - The *checkpoint* is the target's snapshot with the same contents as the base.
//! - A *run* is one attempt at a round. If it is interrupted, the round stays *open* and the next
//!   run resumes it.
//!
//! This file sets mirrors up and changes their roles. `runner` schedules the rounds, `round`
//! chooses the goal, `walk` copies the names, and `content` copies the bytes. `verification` checks
//! the result.

mod content;
mod directories;
mod equality;
pub(super) mod kept_roots;
mod leftovers;
mod links;
mod lost_copies;
mod obstacle;
mod permissions;
mod preparation;
mod region;
mod round;
mod runner;
mod setup;
mod sides;
mod verification;
mod walk;
mod writers;

pub use preparation::Preparation;
pub use round::{RoundLimits, RoundProgress};
pub use runner::{CheckMirrorSource, DescribeMirrorError, MirrorJob, MirrorRunner};
pub use verification::{ComparedBytes, MirrorDifference, MirrorVerification};

use crate::admin::access::{Grants, Users};
use crate::admin::cluster::Admin;
use crate::admin::joining::Joining;
use crate::admin::rollback::IncompleteRollback;
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::tree::Tree;
use crate::files::tree::snapshot::{SnapshotError, Snapshots};
use dfs_core::model::TARGET_USER_PREFIX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::NameBytes;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    ChangeMirror, Difference, FileTarget, MirrorChange, MirrorGoal, MirrorPace, MirrorRefusal,
    MirrorRole, MirrorSource, MirrorStatus, NewTarget, Principal, Right, SetMirroredFacts,
    ShowMirror, SnapshotAction, SnapshotAuthor, SnapshotRefusal, SourceRole, TargetRole,
    UserSettings,
};

/// Whether a promotion may skip its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// The promotion waives its conditions.
    Forced,
    /// The promotion fails unless its conditions hold.
    Checked,
}

/// What happens if the source has buckets with versioning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceVersions {
    /// The mirror copies only the current versions.
    CurrentOnly,
    /// The source is refused.
    Refuse,
}

/// The operations on the mirror of one directory. See [`Client::mirrors`](crate::Client::mirrors).
#[derive(Clone, Debug)]
pub struct Mirrors(pub(crate) Snapshots);

/// The options for a new target. See [`NewTarget`].
#[derive(Clone, Debug)]
pub struct TargetOptions {
    /// How often and how fast the target copies.
    pub pace: MirrorPace,
    /// If true, the target gets [`NewTarget::SCHEDULE`] unless it has a snapshot schedule.
    pub needs_schedule: bool,
    /// The name of a held snapshot in which to preserve the directory's local changes.
    ///
    /// Without it, a directory with changes that the source lacks cannot become a target.
    pub keep: Option<String>,
    /// If true, the source can be a bucket with versioning. Only its current objects are copied.
    pub accepts_versions: bool,
    /// If true, a cluster without encryption at rest can copy an encrypted source.
    pub accepts_plain_text: bool,
}

/// Why a mirror operation failed. No failure changes the last complete round's snapshot.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// A request to the directory's own cluster failed.
    #[error(transparent)]
    Local(#[from] ClientError),
    /// A request to the source cluster failed.
    #[error("at the source: {0}")]
    Source(ClientError),
    /// The mirror was set up for a different source cluster or directory.
    #[error("the mirror was added for another source")]
    OtherSource,
    /// The source directory, or one above it, was renamed after the mirror was set up.
    #[error("the source was moved from {from} to {to}")]
    SourceMoved {
        /// The path for which the mirror was set up.
        from: NameBytes,
        /// The directory's current path.
        to: NameBytes,
    },
    /// The source can still be written to.
    #[error("the source is not demoted")]
    NotDemoted,
    /// A new source is a bucket with versioning.
    #[error(
        "the source has versioning enabled, but a mirror does not copy older versions or \
         retention periods"
    )]
    HasVersions,
    /// A new source is encrypted at rest, and the target's cluster is not.
    #[error(
        "the source is encrypted at rest, but this cluster would store its files as plain text"
    )]
    DropsEncryption,
    /// The name belongs to a user who may have more rights than a mirror needs.
    #[error(
        "{0} is the name of an ordinary user, an administrator or a target, whose permissions the \
         other site must not get"
    )]
    OrdinaryUser(String),
    /// The named directory of this cluster already mirrors the same source.
    #[error("{0} is already a mirror of that source")]
    HasTarget(String),
    /// The source lacks the snapshot that the next round would start from.
    #[error("the source no longer has the snapshot from the last round")]
    NoCommonSnapshot,
    /// The target's snapshot of the last round lacks a name that the source's snapshot has.
    #[error("the mirror's last snapshot differs from the source's")]
    Differs,
    /// The source has data at a path where one of the sites keeps deleted snapshot roots.
    #[error("a mirror keeps the snapshots of deleted directories under this name")]
    ReservedName,
    /// The source has a file where the target has a bucket, whose versions tie it to its name.
    #[error("this site keeps a bucket with versioning under that name")]
    KeptBucket,
    /// The directory has these changes, which the source lacks.
    #[error("{}", MirrorRefusal::Diverged)]
    Diverged(Vec<Difference>),
    /// One file or directory could not be copied, so the round stays open.
    #[error("cannot mirror {name}: {cause}")]
    Name {
        /// The path relative to the source directory.
        name: NameBytes,
        /// Why it could not be copied.
        cause: Box<MirrorError>,
    },
    /// The directory could not be prepared for snapshots.
    #[error(transparent)]
    Snapshot(SnapshotError),
    /// The open round was undone only in part.
    #[error(transparent)]
    Rollback(IncompleteRollback),
    /// One of the caller's own steps failed, such as in the work that it passed to
    /// [`MirrorRunner::take_over`].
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
        TargetOptions {
            pace: MirrorPace::default(),
            needs_schedule: true,
            keep: None,
            accepts_versions: false,
            accepts_plain_text: false,
        }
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

    /// Returns the refusal of the target's cluster, if that is the cause.
    fn refusal(&self) -> Option<&MirrorRefusal> {
        match self.local()? {
            ClientError::Refused(Refusal::Mirror(refusal)) => Some(refusal),
            _ => None,
        }
    }
}

async fn show_mirror(tree: &Tree, directory: FileTarget) -> Result<MirrorStatus, ClientError> {
    let request = ShowMirror { directory };
    tree.client.leader.ask(&request, Subject::File(&request.directory)).await
}

/// Sets the attributes and digests of an inode in a mirror target.
///
/// `tree` must use the session that owns the round.
pub(super) async fn set_mirrored_attributes(
    tree: &Tree,
    facts: SetMirroredFacts,
) -> Result<(), ClientError> {
    let target = FileTarget::Inode(facts.inode);
    tree.ask_once(facts, Subject::File(&target)).await
}

impl Mirrors {
    /// Returns the mirror sources and targets that this client may list, sorted by name.
    pub async fn list(tree: &Tree) -> Result<Vec<MirrorStatus>, ClientError> {
        let mut mirrors = Vec::new();
        for root in tree.snapshot_roots().await?.into_iter().filter(|root| root.has_mirror) {
            match show_mirror(tree, FileTarget::Inode(root.inode)).await {
                Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::NotFound) => {}
                status => mirrors.push(status?),
            }
        }

        Ok(mirrors)
    }

    /// Returns the directory's mirror role and status.
    pub async fn show(&self) -> Result<MirrorStatus, ClientError> {
        show_mirror(&self.0.tree, self.0.target()).await
    }

    /// Changes the role of the directory with one log entry.
    ///
    /// Prefer methods such as [`Mirrors::promote`], which also run the steps before and after the
    /// change.
    ///
    /// # Errors
    /// Fails if a file in the directory also has a hard link outside of it.
    pub async fn change(&self, change: MirrorChange) -> Result<(), MirrorError> {
        let request = ChangeMirror { directory: self.0.target(), change };
        loop {
            match self.0.tree.client.ask_once(&request, Subject::File(&request.directory)).await {
                // The cluster first needs a check that no hard link leaves the directory. Run it,
                // and retry.
                Err(ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::LinksUnchecked))) => {
                    self.0.prepare().await.map_err(MirrorError::Snapshot)?;
                }
                result => return Ok(result?),
            }
        }
    }

    /// Makes the directory a mirror source for `user`.
    ///
    /// The user gets only the rights `list` and `read` on it. The call can be repeated.
    ///
    /// # Errors
    /// The directory is a target, or an ordinary user has this name.
    pub async fn allow(&self, user: &str) -> Result<(), MirrorError> {
        if self.show().await?.target().is_some() {
            return Err(MirrorRefusal::IsTarget.into());
        }

        // Refuse the names of administrators too: they have no user record, but can own buckets and
        // sessions under their name.
        if user.starts_with(TARGET_USER_PREFIX)
            || Joining(&self.0.tree.client).has_administrator(user).await?
        {
            return Err(MirrorError::OrdinaryUser(user.to_owned()));
        }

        self.set_up_user(user).await?;
        self.change(MirrorChange::Allow(user.to_owned())).await?;

        let principal = Principal::User(user.to_owned());
        Grants(&self.0.tree.client)
            .grant(self.0.target(), principal, (Right::List | Right::Read).broadened())
            .await?;
        Ok(())
    }

    /// Adds the user of a mirror, unless it exists. Returns its settings.
    async fn set_up_user(&self, name: &str) -> Result<UserSettings, MirrorError> {
        let users = Users(&self.0.tree.client);
        let settings = UserSettings { is_mirror: true, ..UserSettings::default() };
        let settings = match users.add_with_settings(name, None, settings).await {
            Ok(()) => settings,
            Err(ClientError::Refused(Refusal::UserExists { .. })) => {
                users.show(name).await?.settings
            }
            Err(error) => return Err(error.into()),
        };

        if settings.is_mirror {
            Ok(settings)
        } else {
            Err(MirrorError::OrdinaryUser(name.to_owned()))
        }
    }

    /// Sets up a user for a new target, and returns its name.
    async fn new_user(&self) -> Result<String, MirrorError> {
        let root = self.show().await?.place.root;

        for number in 1_u64.. {
            let name = format!("{TARGET_USER_PREFIX}{root}-{number}");
            match self.set_up_user(&name).await {
                // Skip the names of ordinary users and of former targets, which cannot be reused.
                Ok(UserSettings { is_disabled: true, .. })
                | Err(
                    MirrorError::OrdinaryUser(_)
                    | MirrorError::Local(ClientError::Refused(Refusal::UserRemoved { .. })),
                ) => {}
                Ok(_) => return Ok(name),
                Err(error) => return Err(error),
            }
        }

        unreachable!("a cluster has fewer users")
    }

    /// Makes the directory a target of `source`, unless it already is.
    ///
    /// The directory must be absent, empty, or unchanged since a snapshot that both sides have; see
    /// [`TargetOptions::keep`]. Returns the user that runs the rounds, who has rights only in this
    /// directory.
    ///
    /// # Errors
    /// [`MirrorError::Diverged`] has the changes that would be lost.
    pub async fn add(
        &self,
        source: &Mirrors,
        options: &TargetOptions,
    ) -> Result<String, MirrorError> {
        let source_status = source.show().await.map_err(MirrorError::Source)?;
        let old_role = match self.show().await {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            result => result?.mirror.map(|mirror| mirror.role),
        };

        let user = match &old_role {
            Some(MirrorRole::Target(target)) if target.source == source_status.place => {
                target.user.clone()
            }
            Some(MirrorRole::Target(_)) => return Err(MirrorError::OtherSource),
            _ => {
                let versions = if options.accepts_versions {
                    SourceVersions::CurrentOnly
                } else {
                    SourceVersions::Refuse
                };
                self.check_new_source(&source_status, versions).await?;
                if !options.accepts_plain_text {
                    self.check_encryption(source).await?;
                }
                self.become_target(source, source_status.place, options.clone()).await?
            }
        };

        // If the directory was a source until now, its former mirrors lose their read access.
        if let Some(MirrorRole::Source(source_role)) = old_role {
            self.revoke_readers(source_role).await?;
        }

        let rights = (Right::List | Right::Read).broadened() | Right::Write.broad();
        Grants(&self.0.tree.client)
            .grant(self.0.target(), Principal::User(user.clone()), rights)
            .await?;
        Ok(user)
    }

    /// Checks that this cluster is encrypted at rest if the cluster of `source` is.
    ///
    /// # Errors
    /// [`MirrorError::DropsEncryption`]. It also fails if a cluster does not answer.
    pub async fn check_encryption(&self, source: &Mirrors) -> Result<(), MirrorError> {
        let source = Admin(&source.0.tree.client);
        let is_dropped = !Admin(&self.0.tree.client).settings().await?.is_encrypted
            && source.settings().await.map_err(MirrorError::Source)?.is_encrypted;
        if is_dropped { Err(MirrorError::DropsEncryption) } else { Ok(()) }
    }

    /// Checks that the directory may become a mirror of `source`.
    async fn check_new_source(
        &self,
        source: &MirrorStatus,
        versions: SourceVersions,
    ) -> Result<(), MirrorError> {
        if source.has_versions && versions == SourceVersions::Refuse {
            return Err(MirrorError::HasVersions);
        }

        // Refuse a second mirror of the same source. Both would log in to the source as the same
        // user, and delete each other's snapshots.
        for mirror in Mirrors::list(&self.0.tree).await? {
            if mirror.target().is_some_and(|target| target.source == source.place) {
                return Err(MirrorError::HasTarget(mirror_name(&mirror)));
            }
        }
        Ok(())
    }

    /// Makes the directory a mirror target, and creates it if necessary.
    ///
    /// `place` identifies the source's cluster and directory. Returns the name of the new user that
    /// runs the mirror.
    async fn become_target(
        &self,
        source: &Mirrors,
        place: MirrorSource,
        options: TargetOptions,
    ) -> Result<String, MirrorError> {
        let tree = &self.0.tree;
        let source_snapshots = source.0.list().await.map_err(MirrorError::Source)?;

        if let Some(name) = &self.0.directory
            && tree.find(name.clone()).await?.is_none()
        {
            tree.make_directory(name.clone(), FileTime::from(tree.client.world.wall_clock.now()))
                .await?;
        }

        // Find the newest mirror snapshot that both sides have.
        let common_snapshot = self.0.list().await?.into_iter().rfind(|snapshot| {
            matches!(snapshot.author, SnapshotAuthor::Mirror(_))
                && source_snapshots.iter().any(|other| other.id == snapshot.id)
        });
        let new_target = NewTarget {
            source: place,
            user: String::new(),
            pace: options.pace,
            needs_schedule: options.needs_schedule,
            common: common_snapshot.as_ref().map(|snapshot| snapshot.id),
            keep: options.keep,
        };

        // Try with an empty user name first, so that a refusal leaves no new user behind. The
        // cluster checks the user last.
        match self.change(MirrorChange::Add(new_target.clone())).await {
            Ok(()) | Err(MirrorError::Local(ClientError::Refused(Refusal::UnknownUser { .. }))) => {
            }
            Err(error) => {
                // If local changes are the reason, list them in the error.
                if error.refusal() == Some(&MirrorRefusal::Diverged)
                    && let Some(snapshot) = common_snapshot
                {
                    return Err(MirrorError::Diverged(self.0.diff(&snapshot.name, None).await?));
                }
                return Err(error);
            }
        }

        let user = self.new_user().await?;
        self.change(MirrorChange::Add(NewTarget { user: user.clone(), ..new_target })).await?;
        Ok(user)
    }

    /// Makes a target's next round compare both trees in full.
    ///
    /// Also protects the last round's snapshot from deletion. If `source` is given, the target
    /// switches to that source.
    ///
    /// # Errors
    /// The target is paused or unconfirmed, or [`Mirrors::add`] would refuse the new source.
    pub async fn resync(
        &self,
        source: Option<&MirrorStatus>,
        versions: SourceVersions,
    ) -> Result<(), MirrorError> {
        let mirror = self.show().await?.mirror.ok_or(MirrorRefusal::NotTarget)?;
        let mut place = mirror.runnable_target()?.source;

        if let Some(new_source) = source
            && new_source.place != place
        {
            self.check_new_source(new_source, versions).await?;
            place = new_source.place;
        }

        self.change(MirrorChange::Resync(place)).await
    }

    /// Makes a target writable, removes its user, and returns the last copied snapshot.
    ///
    /// The source must be demoted (read-only), and the target must have its final state.
    /// `Promotion::Forced` waives both conditions, and undoes an unfinished round. Called on a
    /// demoted source, `Promotion::Forced` makes it writable again, and the result is `None`.
    ///
    /// # Errors
    /// Even a forced promotion fails if no round has completed yet.
    pub async fn promote(&self, promotion: Promotion) -> Result<Option<MirrorGoal>, MirrorError> {
        let mut target = self.show().await?.target().cloned();
        if promotion == Promotion::Forced
            && let Some(target) = &mut target
        {
            // Roll back to the last complete round (`checkpoint`), and read the resulting state.
            target.checkpoint.ok_or(MirrorRefusal::NoCheckpoint)?;
            self.stop_round().await?;
            *target = self.role().await?;
        }

        self.change(MirrorChange::Promote { is_forced: promotion == Promotion::Forced }).await?;

        let Some(target) = target else { return Ok(None) };
        self.remove_user(&target.user).await;
        Ok(target.checkpoint.map(|checkpoint| checkpoint.goal))
    }

    /// Turns a source or target back into an ordinary directory.
    ///
    /// A target keeps the contents of its last complete round. A source's mirror users lose their
    /// rights on it, and their snapshots are deleted unless they are held.
    pub async fn remove(&self) -> Result<(), MirrorError> {
        match self.show().await?.mirror.ok_or(MirrorRefusal::NotTarget)?.role {
            MirrorRole::Target(target) => {
                // A rollback needs the snapshot of a complete round (`checkpoint`).
                if target.checkpoint.is_some() {
                    self.stop_round().await?;
                }
                self.abort_uploads().await?;
                self.change(MirrorChange::Remove).await?;
                self.remove_user(&target.user).await;
            }
            // A demoted (read-only) source must first be promoted by force.
            MirrorRole::Source(source) if source.is_demoted => {
                return Err(MirrorRefusal::NeedsForce.into());
            }
            MirrorRole::Source(source) => {
                self.revoke_readers(source).await?;
                for snapshot in self.0.list().await? {
                    if matches!(snapshot.author, SnapshotAuthor::Mirror(_)) && !snapshot.is_held {
                        self.0.change(&snapshot.name, SnapshotAction::Delete).await?;
                    }
                }

                // Remove the role last, so that an interrupted call can be repeated.
                self.change(MirrorChange::Remove).await?;
            }
        }

        Ok(())
    }

    /// Revokes the rights that [`Mirrors::allow`] has granted to the users of a source.
    async fn revoke_readers(&self, source: SourceRole) -> Result<(), ClientError> {
        for user in source.users {
            Grants(&self.0.tree.client)
                .revoke(
                    self.0.target(),
                    Principal::User(user),
                    (Right::List | Right::Read).broadened(),
                )
                .await?;
        }
        Ok(())
    }

    /// Pauses a mirror target, and undoes the changes of its unfinished round, if any.
    async fn stop_round(&self) -> Result<(), MirrorError> {
        self.change(MirrorChange::Pause).await?;
        if self.role().await?.round.is_some() { self.restore().await } else { Ok(()) }
    }

    /// Removes a former target's user, so that the hosts delete its keys.
    ///
    /// A failure is only logged, because the cluster has already disabled the user.
    async fn remove_user(&self, user: &str) {
        let users = Users(&self.0.tree.client);
        let is_mirror_user = users.show(user).await.is_ok_and(|info| info.settings.is_mirror);

        if is_mirror_user && let Err(error) = users.remove(user).await {
            tracing::warn!(user, %error, "the mirror's user is disabled, but was not removed");
        }
    }

    /// Reads the target's current state. Fails if the directory is not a target.
    async fn role(&self) -> Result<TargetRole, MirrorError> {
        Ok(self.show().await?.target().cloned().ok_or(MirrorRefusal::NotTarget)?)
    }
}

/// Returns the name of a mirrored directory, or its id if the name is hidden.
#[must_use]
pub fn mirror_name(status: &MirrorStatus) -> String {
    match &status.directory {
        Some(name) => name.or_root().to_string(),
        None => format!("the directory {}", status.place.root),
    }
}

/// Returns the command `mirror VERB DIRECTORY`. It ends with `--help` if the directory is unknown.
pub fn mirror_command(verb: &'static str, status: Option<&MirrorStatus>) -> ShellCommand {
    let command = ShellCommand::dfs("mirror").words(verb);
    match status.and_then(|status| status.directory.as_ref()) {
        Some(directory) => command.path(directory),
        None => command.words("--help"),
    }
}
