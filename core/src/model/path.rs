//! How requests name files and directories.

use crate::types::id::{InodeId, Revision};
use crate::types::name::FileName;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A name relative to a directory.
///
/// If the directory is gone, the request fails with
/// [`Refusal::DirectoryGone`](crate::model::refusal::Refusal::DirectoryGone).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilePath {
    /// The directory in which the path starts.
    pub start: InodeId,
    /// The name below that directory.
    pub name: FileName,
    /// Whether parent directories are created and removed automatically.
    pub parents: Parents,
}

/// How a request treats the parent directories of a name that it adds or removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Parents {
    /// Missing directories are created, and disappear with their last entry, as in an object store.
    Implicit,
    /// The directory must exist. From now on it stays when it is empty, as on a local disk.
    Existing,
}

impl FilePath {
    /// Returns a path relative to `start`, whose parent directory must already exist.
    #[must_use]
    pub fn in_directory(start: InodeId, name: FileName) -> FilePath {
        FilePath { start, name, parents: Parents::Existing }
    }
}

impl From<FileName> for FilePath {
    /// Returns a path that starts at the root, as the command line uses it.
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
pub enum FileTarget {
    /// The file or directory that is currently at this path.
    #[display("\"{_0}\"")]
    Path(FilePath),
    /// This inode. A file is also found while it is in the trash.
    #[display("inode {_0}")]
    Inode(InodeId),
    /// A file's current revision, or the final revision of a version in the trash.
    ///
    /// This target is read-only.
    #[display("revision {_0}")]
    Revision(Revision),
}

impl From<FileName> for FileTarget {
    fn from(name: FileName) -> FileTarget {
        FileTarget::Path(name.into())
    }
}

/// Which names a given name selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameMatch {
    /// Only the name itself.
    Whole,
    /// All names that start with it.
    Prefix,
}
