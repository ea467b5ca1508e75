//! Mirror requests that do not write to the Raft log.

use super::{Digests, FileTarget, Mirror, MirrorCopy, MirrorSource};
use crate::types::id::{CommitNumber, InodeId, Revision};
use crate::types::name::NameBytes;
use crate::types::time::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Asks which role a directory has in a mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShowMirror {
    /// The directory.
    pub directory: FileTarget,
}

/// The reply to [`ShowMirror`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorStatus {
    /// The ids of this cluster and of the directory.
    pub place: MirrorSource,
    /// The directory's mirror; absent if it takes part in none.
    pub mirror: Option<Mirror>,
    /// The directory's full path, which is empty for the root. Absent if the caller may not see it.
    pub directory: Option<NameBytes>,
    /// True if the directory is in a bucket with versioning, or has one below it.
    pub has_versions: bool,
    /// The time of this status.
    pub now: ClusterTime,
    /// The latest report from the process that updates this mirror target, if it is recent.
    pub activity: Option<MirrorActivity>,
    /// The time of this status by the leader's clock.
    pub wall_time: Option<WallTime>,
    /// For a source, the copy of each user's target.
    pub copies: BTreeMap<String, MirrorCopy>,
}

/// Reports the activity of a *runner*, a process that updates a mirror target.
///
/// The reply is a [`MirrorStatus`], whose activity names the runner that should do the work. The
/// leader keeps these reports only in memory, to stop several machines from competing. They are
/// only advisory: sessions ensure that a single process writes to the target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportMirror {
    /// The mirror's target directory.
    pub root: InodeId,
    /// What the runner is doing.
    pub activity: MirrorActivity,
    /// Whether the runner wants to be in charge of the target.
    pub claim: RunnerClaim,
}

/// Whether a process wants to be the runner of a mirror target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunnerClaim {
    /// Become the runner, unless another process already is.
    IfFree,
    /// Replace the current runner. Only an administrator can do this.
    TakeOver,
    /// Stop being the runner.
    Release,
}

/// The current activity of the process that updates a mirror target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorActivity {
    /// A random number that identifies the process.
    pub runner: u64,
    /// The name of the machine that runs the process.
    pub host: String,
    /// The progress of the current work; absent between rounds.
    pub work: Option<MirrorWork>,
    /// Why the last attempt failed, if it did.
    pub failure: Option<MirrorFailure>,
}

/// The progress of a mirror's copying or verification, since it was started or resumed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorWork {
    /// True for a verification, false for a round of copying.
    pub is_verification: bool,
    /// The number of files that are done. Each hard link counts separately.
    pub files: u64,
    /// The number of bytes that were copied or compared.
    pub bytes: u64,
    /// The final value of `files`. Known only if the whole snapshot is compared.
    pub total_files: Option<u64>,
}

/// A mirror error, described for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorFailure {
    /// A description of the error.
    pub message: String,
    /// How the operator can fix the error.
    pub advice: String,
}

/// Asks for the path of an inode in a snapshot.
///
/// The reply is empty if the inode is not in the snapshot. The caller needs the rights `list` and
/// `read` on the snapshot's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceInode {
    /// The inode, and the number of the snapshot.
    pub revision: Revision,
}

/// The reply to [`TraceInode`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedInode {
    /// One of the inode's paths, relative to the snapshot's directory. A directory's path ends with
    /// a slash.
    pub name: NameBytes,
    /// The last commit that changed the file's contents.
    pub commit: Option<CommitNumber>,
    /// The digests that S3 shows for a file.
    pub digests: Option<Digests>,
}
