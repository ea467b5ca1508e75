//! The files and directories of a tree, described in the same way whether it is local or in a cluster.

use crate::local::hard_link::LocalInode;
use dfs_client::failure::Failure;
use dfs_core::id::InodeId;
use dfs_core::name::NameBytes;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, FileInfo, FileMode};

/// A file or directory of a tree.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The path below the root. That of a directory ends with a slash, and that of the root is empty.
    pub path: NameBytes,
    pub node: Node,
}

/// What is at a path.
#[derive(Clone, Debug)]
pub enum Node {
    File(FileNode),
    Directory(Stamp),
    /// A file or directory that matches a pattern of `--exclude`. Nothing below it is listed.
    Excluded,
    /// A directory whose entries are unknown. Nothing below it is listed.
    Unreadable(Failure),
}

/// A file of any type.
#[derive(Clone, Debug)]
pub struct FileNode {
    pub size: u64,
    pub attributes: FileAttributes,
    /// Number of names of the file, also outside of the tree.
    pub links: u64,
    pub origin: Origin,
}

/// Where a file was found.
#[derive(Clone, Debug)]
pub enum Origin {
    Local(LocalInode),
    Stored(Box<FileInfo>),
}

/// Equal for all names of one file in a tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileIdentity {
    Local(LocalInode),
    Stored(InodeId),
}

/// The attributes that a target gets from its source. Absent ones are neither compared nor changed.
///
/// A directory of a cluster that exists only because of its files has neither.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    pub modified: Option<FileTime>,
    pub mode: Option<FileMode>,
}

impl From<FileAttributes> for Stamp {
    fn from(attributes: FileAttributes) -> Stamp {
        Stamp { modified: Some(attributes.modified), mode: attributes.mode }
    }
}

impl From<FileInfo> for FileNode {
    fn from(file: FileInfo) -> FileNode {
        let (size, attributes, links) = (file.size, file.attributes, file.links.into());
        FileNode { size, attributes, links, origin: Origin::Stored(Box::new(file)) }
    }
}

impl FileNode {
    pub fn identity(&self) -> FileIdentity {
        match &self.origin {
            Origin::Local(inode) => FileIdentity::Local(*inode),
            Origin::Stored(file) => FileIdentity::Stored(file.inode),
        }
    }
}

/// Returns the path of the directory that contains an entry. That of the root is the root.
pub fn parent(path: &NameBytes) -> &[u8] {
    let name = path.without_slash();
    &name[..name.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1)]
}
