//! Requests about mirrors that change nothing.

use super::{Digests, FileTarget, Mirror, MirrorSource};
use crate::id::{CommitNumber, Revision};
use crate::name::NameBytes;
use serde::{Deserialize, Serialize};

/// Asks for the role of a directory.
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
    /// Absent if the directory has no part in a mirror.
    pub mirror: Option<Mirror>,
}

/// Asks where a snapshot has a file or directory. The reply is empty if the snapshot lacks it. The caller needs the rights `list`
/// and `read` on the directory of the snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceInode {
    /// The inode, and the number of the snapshot.
    pub revision: Revision,
}

/// The reply to [`TraceInode`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedInode {
    /// One of its names, below the directory of the snapshot. That of a directory ends with a slash.
    pub name: NameBytes,
    /// The last commit that has changed the bytes of a file.
    pub commit: Option<CommitNumber>,
    /// The digests that S3 shows for a file.
    pub digests: Option<Digests>,
}
