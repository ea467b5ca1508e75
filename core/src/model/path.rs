//! How requests name files and directories.

use crate::id::{InodeId, Revision};
use crate::name::FileName;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A name relative to a directory. If the directory is gone, the request fails with
/// [`Refusal::DirectoryGone`](crate::refusal::Refusal::DirectoryGone).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilePath {
    /// The directory in which the path starts.
    pub start: InodeId,
    /// The name below that directory.
    pub name: FileName,
    /// What happens to the directories on the path.
    pub parents: Parents,
}

/// What a request does with the directories above a name that it adds or removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Parents {
    /// Missing directories are created, and disappear with their last entry, as in an object store.
    Implicit,
    /// The directory must exist. From now on it stays when it is empty, as on a local disk.
    Existing,
}

impl FilePath {
    /// Returns the path of a name in a directory, as a mount uses it.
    #[must_use]
    pub fn in_directory(start: InodeId, name: FileName) -> FilePath {
        FilePath { start, name, parents: Parents::Existing }
    }
}

impl From<FileName> for FilePath {
    /// Returns the path of a whole name, as the command line uses it.
    fn from(name: FileName) -> FilePath {
        FilePath { start: InodeId::ROOT, name, parents: Parents::Implicit }
    }
}

impl fmt::Display for FilePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.start {
            InodeId::ROOT => write!(f, "{}", self.name),
            start => write!(f, "{}/{}", FileName::of_nameless(start), self.name),
        }
    }
}

/// Identifies a file or directory in a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileTarget {
    /// What has this name now.
    Path(FilePath),
    /// This inode. A file is also found while it is in the trash.
    Inode(InodeId),
    /// The current revision of a file, or the last one of a version in the trash. It can only be read.
    Revision(Revision),
}

impl From<FileName> for FileTarget {
    fn from(name: FileName) -> FileTarget {
        FileTarget::Path(name.into())
    }
}

impl fmt::Display for FileTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FileTarget::Path(path) => write!(f, "\"{path}\""),
            FileTarget::Inode(inode) => write!(f, "inode {inode}"),
            FileTarget::Revision(revision) => write!(f, "revision {revision}"),
        }
    }
}
