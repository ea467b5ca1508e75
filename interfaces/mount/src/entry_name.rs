//! One name in a directory, as the kernel gives it.

use dfs_client::{FileName, FilePath, InodeId};
use dfs_core::wire::metadata::ListEntry;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

/// One name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryName {
    pub directory: InodeId,
    pub name: OsString,
}

impl EntryName {
    pub fn new(directory: InodeId, name: impl AsRef<OsStr>) -> EntryName {
        EntryName { directory, name: name.as_ref().to_owned() }
    }

    /// Returns the name of an entry from the listing of a directory.
    pub fn listed(directory: InodeId, entry: &ListEntry) -> EntryName {
        EntryName::new(directory, OsStr::from_bytes(entry.text().without_slash()))
    }

    /// Converts the name to a path for a cluster request. Fails if the name is invalid there.
    pub fn path(&self) -> Result<FilePath, rustix::io::Errno> {
        Ok(FilePath::in_directory(
            self.directory,
            FileName::new(self.name.as_os_str()).map_err(crate::error::errno)?,
        ))
    }
}

impl From<&FilePath> for EntryName {
    /// Converts a path that has a single component.
    fn from(path: &FilePath) -> EntryName {
        EntryName::new(path.start, OsStr::from_bytes(path.name.as_bytes()))
    }
}
