//! Mirrors: a directory of one cluster follows the snapshots of a directory of another one. See ADR 0064.
//!
//! A mirror is a client of both clusters. All its state is in the metadata of the target, so any machine can run the next round.

mod content;
mod round;
mod walk;

pub use round::{RoundLimits, RoundProgress};

use crate::error::{ClientError, Subject};
use crate::failure::Failure;
use crate::snapshot::Snapshots;
use dfs_core::name::NameBytes;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    ChangeMirror, Difference, MirrorChange, MirrorRefusal, MirrorStatus, NewTarget, ShowMirror, SnapshotAuthor,
    SnapshotRefusal, TargetRole,
};

/// The operations on the mirror of one directory. See [`Client::mirrors`](crate::Client::mirrors).
#[derive(Clone, Debug)]
pub struct Mirrors(pub(crate) Snapshots);

/// Why an operation on a mirror has failed. None of these changes the snapshot of the last complete round.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    /// A request to the cluster of the directory has failed.
    #[error(transparent)]
    Local(#[from] ClientError),
    /// A request to the source has failed.
    #[error("at the source: {0}")]
    Source(ClientError),
    /// The source is another cluster than the one that the mirror was added for.
    #[error("the mirror was added for another cluster")]
    OtherSource,
    /// The source lacks the snapshot that the next round would start from.
    #[error("the source no longer has the snapshot of the last round")]
    NoCommonSnapshot,
    /// The snapshot of the last round lacks a name that the source has in its own.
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
    /// The directory cannot get snapshots, or was not restored completely.
    #[error("{}", .0.message)]
    Snapshots(Failure),
}

impl From<MirrorRefusal> for MirrorError {
    fn from(refusal: MirrorRefusal) -> MirrorError {
        ClientError::Refused(refusal.into()).into()
    }
}

impl Mirrors {
    /// Returns the role of the directory.
    pub async fn show(&self) -> Result<MirrorStatus, ClientError> {
        let request = ShowMirror { directory: self.0.target() };
        self.0.tree.client.leader.ask(&request, Subject::File(&request.directory)).await
    }

    /// Changes the role of the directory with one log entry. [`Mirrors::add`] and [`Mirrors::force_promotion`] also do what has to
    /// come before theirs.
    ///
    /// # Errors
    /// Also if a file in the directory has a name outside of it.
    pub async fn change(&self, change: MirrorChange) -> Result<(), MirrorError> {
        let request = ChangeMirror { directory: self.0.target(), change };
        loop {
            match self.0.tree.client.ask_once(&request, Subject::File(&request.directory)).await {
                Err(ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::LinksUnchecked))) => {
                    self.0.prepare().await.map_err(MirrorError::Snapshots)?;
                }
                changed => return Ok(changed?),
            }
        }
    }

    /// Makes the directory the target of `source`, for rounds that `user` runs. It must be empty, or have a snapshot of an earlier mirror
    /// in common with the source. What was written since that goes to a held snapshot with the name `keep`.
    ///
    /// # Errors
    /// [`MirrorError::Diverged`] if there are such changes, and `keep` is absent.
    pub async fn add(&self, source: &Mirrors, user: &str, keep: Option<&str>) -> Result<(), MirrorError> {
        let (status, theirs) = tokio::try_join!(biased; source.show(), source.0.list()).map_err(MirrorError::Source)?;
        let common = self.0.list().await?.into_iter().rfind(|own| {
            matches!(own.author, SnapshotAuthor::Mirror(_)) && theirs.iter().any(|other| other.id == own.id)
        });
        let (user, keep) = (user.to_owned(), keep.map(str::to_owned));
        let new = NewTarget { source: status.place, user, common: common.as_ref().map(|info| info.id), keep };
        match (self.change(MirrorChange::Add(new)).await, common) {
            (Err(MirrorError::Local(ClientError::Refused(Refusal::Mirror(MirrorRefusal::Diverged)))), Some(common)) => {
                Err(MirrorError::Diverged(self.0.diff(&common.name, None).await?))
            }
            (added, _) => added,
        }
    }

    /// Makes a target writable although its source may have later changes. Stops the open round first, and undoes it.
    ///
    /// # Errors
    /// No round is complete yet.
    pub async fn force_promotion(&self) -> Result<(), MirrorError> {
        self.role().await?.checkpoint.ok_or(MirrorRefusal::NoCheckpoint)?;
        self.change(MirrorChange::Pause).await?;
        if self.role().await?.round.is_some() {
            self.restore().await?;
        }
        self.change(MirrorChange::Promote { is_forced: true }).await
    }

    async fn role(&self) -> Result<TargetRole, MirrorError> {
        Ok(self.show().await?.mirror.and_then(|mirror| mirror.target().cloned()).ok_or(MirrorRefusal::NotTarget)?)
    }
}
