//! Mirrors, which copy a directory tree from one cluster to another.
//!
//! The *target* directory follows the snapshots of the *source* directory. Each *round* copies one
//! snapshot, its *goal*. The last complete round is the *checkpoint*. See
//! docs/internals/mirrors.md.

use super::{Digests, ExtendedAttributes, FileAttributes, FileTarget, SnapshotSchedule};
use crate::format::{Added, FormatLevel};
use crate::limit::MIRROR_USERS_MAX;
use crate::types::id::{ClusterId, CommitNumber, InodeId, SessionId, SnapshotId};
use crate::types::time::{ClusterTime, Timestamp, WallTime, whole_milliseconds};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroU64;
use std::time::Duration;
use strum::IntoStaticStr;

/// The name prefix of the users that run mirrors at their targets. No user of a source has it.
pub const TARGET_USER_PREFIX: &str = "mirror-";

/// The name of the snapshot that a target takes when it completes a round.
pub const LATEST_SNAPSHOT: &str = "latest";
/// The directory in which a target keeps deleted directories that have snapshots.
///
/// It belongs to one site. Mirrors neither copy nor compare it.
pub const KEPT_ROOTS_DIRECTORY: &str = ".mirror-kept";
/// The extended attribute that tells [`KEPT_ROOTS_DIRECTORY`] from a user's directory of that name.
pub const KEPT_ROOTS_ATTRIBUTE: &str = "mirror.kept";
/// The start of a work directory's name. The goal's id follows.
pub const WORK_DIRECTORY_PREFIX: &str = ".mirror-";
/// A random snapshot id has fewer decimal digits than this with a probability below 10^-10.
const SNAPSHOT_ID_DIGITS_MIN: usize = 10;

/// The mirroring state of a directory that is the source or the target of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    /// Whether the root is a source or a target.
    pub role: MirrorRole,
    /// True after a metadata recovery, until an administrator sets or confirms the role.
    ///
    /// Source and target may have swapped roles since the backup. So until then, the directory is
    /// read-only and mirroring is paused.
    pub is_unconfirmed: bool,
}

/// Whether a directory is the source or the target of a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "few roots have a role")]
pub enum MirrorRole {
    /// Other clusters copy this directory.
    Source(SourceRole),
    /// The directory is a read-only copy. Only the session that runs the mirror can change it.
    Target(TargetRole),
}

/// The state of a mirror's source directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRole {
    /// The users that may take snapshots for their mirrors.
    pub users: BTreeSet<String>,
    /// True if the source was made read-only for a planned switchover.
    pub is_demoted: bool,
    /// What each user's target has copied.
    pub targets: BTreeMap<String, MirrorCopy>,
}

/// What a source knows about the copy at one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorCopy {
    /// How far the target has come.
    pub state: MirrorCopyState,
    /// When the copied snapshot was taken. Without a copy, when the source began to wait for one.
    pub since: Timestamp,
    /// The target's time between two rounds, if it has reported that.
    pub interval: Option<Duration>,
}

/// How far a target has come, as its source sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum MirrorCopyState {
    /// The target has not completed a round.
    Missing,
    /// The target sends no reports. It is assumed to have the oldest snapshot that it keeps.
    Assumed,
    /// The target has reported a complete round.
    Complete,
}

/// Reports to a source what the caller's target has copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordMirrorCopy {
    /// The source.
    pub directory: FileTarget,
    /// The snapshot of the target's last complete round, if there was one.
    pub checkpoint: Option<SnapshotId>,
    /// The target's time between two rounds.
    pub interval: Duration,
}

/// The state of a mirror's target directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRole {
    /// The directory that the target copies.
    pub source: MirrorSource,
    /// The user of this cluster that the mirror runs as.
    pub user: String,
    /// True if mirroring is paused, so that no new snapshot may be copied.
    pub is_paused: bool,
    /// How often and how fast the target copies.
    pub pace: MirrorPace,
    /// When the directory became a target.
    pub added: ClusterTime,
    /// The result of the latest verification against the source. A resync clears it.
    pub verified: Option<MirrorVerdict>,
    /// The last snapshot that was copied completely. Between rounds, the tree equals it.
    pub checkpoint: Option<MirrorCheckpoint>,
    /// The round in progress, if any.
    pub round: Option<MirrorRound>,
    /// True if some names are hard links at one site, and separate files at the other.
    ///
    /// A round sets it before it completes. Only a verification clears it.
    pub has_split_links: Added<{ FormatLevel::RELEASE_0_5.0 }, bool>,
}

/// How often and how fast a target copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorPace {
    /// The time between the starts of two rounds, at least [`MirrorPace::INTERVAL_MIN`].
    pub interval: Duration,
    /// The bandwidth limit for reading file contents from the source.
    pub bytes_per_second_max: Option<NonZeroU64>,
}

/// The result of comparing a mirror's last copied snapshot with the original at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorVerdict {
    /// When the result was recorded.
    pub time: ClusterTime,
    /// The number of names that differ.
    pub differences: u64,
}

/// Identifies the directory that a mirror copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSource {
    /// The source cluster.
    pub cluster: ClusterId,
    /// The mirrored directory in the source cluster.
    pub root: InodeId,
}

/// The source snapshot that a round copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorGoal {
    /// The snapshot's id. Its copy at the target gets the same id.
    pub id: SnapshotId,
    /// When the snapshot was taken. A target corrects this with [`MirrorGoal::dated`].
    pub time: WallTime,
    /// True if the source was made read-only for a switchover before the snapshot was taken.
    ///
    /// The snapshot then has the final state of the source.
    pub is_last: bool,
}

/// A mirror round in progress. Each round copies one snapshot of the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorRound {
    /// The snapshot that the round copies.
    ///
    /// If this is the last completely copied snapshot, the round rolls the tree back to it.
    pub goal: MirrorGoal,
    /// When the mirror first began to copy this snapshot.
    pub began: ClusterTime,
    /// The only session that can change the tree.
    pub session: Option<SessionId>,
    /// Files with this commit number or a higher one were written while copying this snapshot.
    pub first_commit: CommitNumber,
    /// The directories whose quotas the round has exceeded. They are checked again at its end.
    pub overdrawn: BTreeSet<InodeId>,
}

/// How the next round of a target starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoundStart {
    /// Finish the interrupted round, which copies this snapshot.
    Resume(MirrorGoal),
    /// Roll back to the checkpoint, and then copy a new snapshot.
    Restore,
    /// Copy a new snapshot.
    Fresh,
}

/// The record of a completed mirror round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorCheckpoint {
    /// The source snapshot that the round copied.
    pub goal: MirrorGoal,
    /// When the round began to copy its snapshot.
    pub began: ClusterTime,
    /// The number of the snapshot [`LATEST_SNAPSHOT`].
    pub number: CommitNumber,
    /// True if the next round can start from this checkpoint.
    ///
    /// [`MirrorChange::Resync`] clears it, so that the next round compares both trees in full.
    pub is_common: bool,
}

/// Changes a directory's role in a mirror. Only administrators may do this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeMirror {
    /// The directory.
    pub directory: FileTarget,
    /// The change to make.
    pub change: MirrorChange,
}

/// What an administrator can do to a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorChange {
    /// Makes the directory a source for this user, who also needs the rights `list` and `read`.
    Allow(String),
    /// Makes the directory a target.
    Add(NewTarget),
    /// Stops a target's running round, and prevents new rounds.
    Pause,
    /// Ends a pause.
    Resume,
    /// Changes how often and how fast a target copies.
    SetPace(MirrorPace),
    /// Makes a target's next round compare both trees in full.
    ///
    /// Also puts a hold on the checkpoint's snapshot. The given source may differ from the previous
    /// one.
    Resync(MirrorSource),
    /// Makes a source read-only.
    Demote,
    /// Makes a target or a demoted source writable.
    Promote {
        /// If false, the directory must be a mirror target that has copied the final snapshot of
        /// its demoted source.
        is_forced: bool,
    },
    /// Confirms the role after a recovery.
    Confirm,
    /// Ends the directory's role in the mirror.
    ///
    /// Its files and snapshots stay. At a target, the user that ran the mirror is disabled.
    Remove,
}

/// The configuration of a new mirror target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTarget {
    /// The directory to copy.
    pub source: MirrorSource,
    /// The user that the mirror runs as. It needs the rights `list`, `read` and `write`.
    pub user: String,
    /// How often and how fast the mirror copies.
    pub pace: MirrorPace,
    /// If true, the directory gets [`NewTarget::SCHEDULE`] unless it has a schedule.
    pub needs_schedule: bool,
    /// A snapshot that both sides have.
    ///
    /// Without one, everything in the directory counts as a local change.
    pub common: Option<SnapshotId>,
    /// The name of a held snapshot that preserves the local changes since `common`.
    ///
    /// Without it, the request is refused if there are any.
    pub keep: Option<String>,
}

/// Takes a snapshot of a source, for the mirror of the caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeMirrorSnapshot {
    /// The source.
    pub directory: FileTarget,
}

/// Begins or completes a round.
///
/// The request key must name a session, except for [`RoundStep::Verified`] and
/// [`RoundStep::SplitLinks`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceMirror {
    /// The target.
    pub directory: FileTarget,
    /// The step to take.
    pub step: RoundStep,
}

/// A step of a mirror round.
///
/// `Begin` and `Restore` assign the round to the request's session, even if another session was
/// running it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoundStep {
    /// Begins to copy the snapshot `goal`, or resumes the open round if it copies that snapshot.
    ///
    /// An open round can switch to another snapshot only if it compares both trees in full.
    Begin {
        /// The id of the last snapshot common to both sites, as the caller saw it when it chose
        /// `goal`.
        from: Option<SnapshotId>,
        /// The source snapshot to copy.
        goal: MirrorGoal,
    },
    /// Stops copying the current snapshot, and rolls back to the last completely copied one.
    Restore,
    /// Reports that the source snapshot is fully copied, and takes [`LATEST_SNAPSHOT`] locally.
    Complete,
    /// Records that this many names differ between the checkpoint and its source.
    Verified(u64),
    /// Sets [`TargetRole::has_split_links`]. It cannot be cleared while a round is open.
    SplitLinks(bool),
}

/// Overwrites the attributes and digests of an inode in a mirror target.
///
/// Only the session that runs the round may do this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMirroredFacts {
    /// The file or directory.
    pub inode: InodeId,
    /// The new times, mode and owner. The file type must not change.
    pub attributes: FileAttributes,
    /// The complete new set of extended attributes.
    pub extended: ExtendedAttributes,
    /// The digests of a file. They stay as they are if this is absent.
    pub digests: Option<Digests>,
    /// False for a directory that disappears with its last entry.
    pub is_kept: bool,
}

/// Why a mirror request, or a write to a mirrored directory, is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum MirrorRefusal {
    #[error("the directory is read-only, because it is a mirror or the demoted source of one")]
    ReadOnly,
    #[error("the directory is not the source of a mirror")]
    NotSource,
    #[error("the directory is not the target of a mirror")]
    NotTarget,
    #[error("the directory is the target of a mirror; promote it first")]
    IsTarget,
    #[error("this user does not run the directory's mirror")]
    OtherUser,
    #[error("a directory can be the source for at most {MIRROR_USERS_MAX} users")]
    TooManyUsers,
    #[error("the mirror has too many snapshots")]
    TooManySnapshots,
    #[error("the mirror is paused")]
    Paused,
    #[error(
        "the directory is read-only until an administrator confirms its mirror role after the \
         recovery"
    )]
    Unconfirmed,
    #[error("another run of the mirror, or an administrator, has taken over")]
    Superseded,
    #[error("a mirror round is still incomplete")]
    RoundOpen,
    #[error("the mirror has not completed a round yet")]
    NoCheckpoint,
    #[error(
        "the other site may still be written to, or may have later changes; only a forced \
         promotion is possible"
    )]
    NeedsForce,
    #[error("the directory is not empty and has no snapshot in common with the source")]
    NotEmpty,
    #[error("the directory has changed since the last snapshot that it shares with the source")]
    Diverged,
    #[error("a directory under a mirror's target cannot have snapshots or a mirror of its own")]
    NestedRoot,
    #[error("the mirror needs this snapshot for its next round")]
    IsCheckpoint,
}

impl Mirror {
    /// Returns the mirror target's state, or `None` if the directory is a source.
    #[must_use]
    pub fn target(&self) -> Option<&TargetRole> {
        if let MirrorRole::Target(target) = &self.role { Some(target) } else { None }
    }

    /// Returns the mirror target's state, if it may copy from its source now.
    ///
    /// # Errors
    /// Fails if the directory is not a target, is paused, or awaits confirmation after a recovery.
    pub fn runnable_target(&self) -> Result<&TargetRole, MirrorRefusal> {
        let target = self.target().ok_or(MirrorRefusal::NotTarget)?;
        if self.is_unconfirmed {
            return Err(MirrorRefusal::Unconfirmed);
        }
        if target.is_paused {
            return Err(MirrorRefusal::Paused);
        }

        Ok(target)
    }

    /// Returns the session that is copying into this mirror target. Only it may write there.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.target()?.round.as_ref()?.session
    }

    /// Checks that the directory's role in the mirror allows ordinary writes.
    ///
    /// # Errors
    /// Fails if the directory is a target or a demoted source, or awaits confirmation after a
    /// recovery.
    pub fn check_writable(&self) -> Result<(), MirrorRefusal> {
        if self.is_unconfirmed {
            return Err(MirrorRefusal::Unconfirmed);
        }

        match self.role {
            MirrorRole::Source(SourceRole { is_demoted: false, .. }) => Ok(()),
            MirrorRole::Source(_) | MirrorRole::Target(_) => Err(MirrorRefusal::ReadOnly),
        }
    }
}

impl MirrorPace {
    /// The shortest interval.
    pub const INTERVAL_MIN: Duration = Duration::from_secs(1);
}

impl Default for MirrorPace {
    fn default() -> MirrorPace {
        MirrorPace { interval: Duration::from_secs(60), bytes_per_second_max: None }
    }
}

impl NewTarget {
    /// The default snapshot schedule of a target.
    ///
    /// These snapshots preserve the data if all files at the source are deleted or encrypted.
    pub const SCHEDULE: SnapshotSchedule =
        SnapshotSchedule { hourly: 24, daily: 7, weekly: 0, monthly: 0 };
}

impl TargetRole {
    /// Returns the mirror's checkpoint: the last source snapshot that it copied completely.
    ///
    /// # Errors
    /// Fails if there is no checkpoint yet, or if a round of copying is changing the tree now.
    pub fn check_complete(&self) -> Result<MirrorCheckpoint, MirrorRefusal> {
        let checkpoint = self.checkpoint.ok_or(MirrorRefusal::NoCheckpoint)?;
        if self.round.is_none() { Ok(checkpoint) } else { Err(MirrorRefusal::RoundOpen) }
    }

    /// Returns the last copied snapshot, if the next round can copy incrementally from it.
    ///
    /// A resync clears `is_common`, so that the next round compares both trees in full.
    #[must_use]
    pub fn base(&self) -> Option<MirrorCheckpoint> {
        self.checkpoint.filter(|checkpoint| checkpoint.is_common)
    }

    /// Returns when the checkpoint's snapshot was taken, or `None` without a checkpoint.
    #[must_use]
    pub fn checkpoint_time(&self) -> Option<Timestamp> {
        let checkpoint = self.checkpoint?;
        Some(Timestamp { cluster: checkpoint.began, wall: checkpoint.goal.time })
    }

    /// Decides whether the mirror resumes an interrupted round, rolls it back, or starts anew.
    ///
    /// A round copies one source snapshot, its `goal`. `source_has` returns true if the source
    /// still has the given snapshot, and the mirror has not abandoned it.
    #[must_use]
    pub fn next_start(&self, source_has: impl Fn(SnapshotId) -> bool) -> RoundStart {
        match &self.round {
            None => RoundStart::Fresh,
            Some(_) if self.is_restoring() => RoundStart::Restore,
            Some(round) if source_has(round.goal.id) => RoundStart::Resume(round.goal),
            // The half-copied snapshot is obsolete, so roll back to the last common one.
            Some(_) if self.base().is_some() => RoundStart::Restore,
            // Without a common snapshot, a round compares the whole tree, so no rollback is needed.
            Some(_) => RoundStart::Fresh,
        }
    }

    /// Returns true if a directory with this name has the open round's temporary files.
    #[must_use]
    pub fn is_work_directory(&self, name: &[u8]) -> bool {
        let Some(round) = &self.round else { return false };
        let Some(id) = name.strip_prefix(WORK_DIRECTORY_PREFIX.as_bytes()) else { return false };

        // A rollback and a full comparison also delete the work directories of abandoned goals.
        let may_have_leftovers = self.is_restoring() || self.base().is_none();
        let is_snapshot_id =
            id.len() >= SNAPSHOT_ID_DIGITS_MIN && id.iter().all(u8::is_ascii_digit);
        name == round.goal.work_directory().as_bytes() || (may_have_leftovers && is_snapshot_id)
    }

    /// Returns true if the open round rolls the tree back to the last completely copied snapshot.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        let (Some(round), Some(checkpoint)) = (&self.round, &self.checkpoint) else { return false };
        // A rollback is a round whose `goal`, the snapshot to copy, is that of the last checkpoint.
        round.goal.id == checkpoint.goal.id
    }
}

impl MirrorGoal {
    /// Converts the snapshot's time to the target's clock. It stays if the two clocks agree.
    ///
    /// The snapshot was `age` old at some point in the `window` that began at `start`, by the
    /// target's clock. So no source can make a snapshot look newer than the window's end.
    #[must_use]
    pub fn dated(self, age: Duration, start: WallTime, window: Duration) -> MirrorGoal {
        let earliest = start.0.saturating_sub(whole_milliseconds(age));
        // Add a millisecond, because both terms were rounded down.
        let latest = earliest.saturating_add(whole_milliseconds(window)).saturating_add(1);
        MirrorGoal { time: WallTime(self.time.0.clamp(earliest, latest)), ..self }
    }

    /// Returns the name of the directory for temporary files while a mirror copies this snapshot.
    ///
    /// No file in the snapshot can have this name, because it contains the id that the snapshot got
    /// when it was taken.
    #[must_use]
    pub fn work_directory(&self) -> String {
        format!("{WORK_DIRECTORY_PREFIX}{}", self.id)
    }
}

impl fmt::Display for MirrorChange {
    /// Writes the action for a sentence of the form "USER ACTION for DIRECTORY".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MirrorChange::Allow(user) => write!(f, "allowed {user} to run a mirror"),
            MirrorChange::Add(_) => f.write_str("added a mirror"),
            MirrorChange::Pause => f.write_str("paused the mirror"),
            MirrorChange::Resume => f.write_str("resumed the mirror"),
            MirrorChange::SetPace(_) => f.write_str("changed the mirroring pace"),
            MirrorChange::Resync(_) => f.write_str("started a resync"),
            MirrorChange::Demote => f.write_str("demoted this site"),
            MirrorChange::Promote { is_forced: false } => f.write_str("promoted this site"),
            MirrorChange::Promote { is_forced: true } => f.write_str("force-promoted this site"),
            MirrorChange::Confirm => f.write_str("confirmed the mirror role"),
            MirrorChange::Remove => f.write_str("removed the mirror"),
        }
    }
}
