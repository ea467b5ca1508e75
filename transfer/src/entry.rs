//! The files and directories of a tree, described in the same way whether it is local or in a
//! cluster.

use crate::local::hard_link::LocalInode;
use dfs_client::failure::Failure;
use dfs_core::id::InodeId;
use dfs_core::name::NameBytes;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{
    DirectoryInfo, ExtendedAttributes, FileAttributes, FileInfo, FileMode, FileOwner,
};

/// A file or directory of a tree.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The path relative to the root.
    ///
    /// A directory's path ends with a slash, and the root's path is empty.
    pub path: NameBytes,
    pub node: Node,
}

/// The kind of an entry, with its metadata.
#[derive(Clone, Debug)]
pub enum Node {
    File(FileNode),
    Directory(EntryAttributes),
    /// A file or directory that matches a pattern of `--exclude`. Nothing below it is listed.
    Excluded,
    /// A directory whose entries are unknown. Nothing below it is listed.
    Unreadable(Failure),
    /// An entry that was deleted before the scan could read it. Nothing below it is listed.
    Vanished(Failure),
}

/// A file of any type.
#[derive(Clone, Debug)]
pub struct FileNode {
    pub size: u64,
    pub attributes: FileAttributes,
    /// Number of hard links to the file, including links outside the tree.
    pub links: u64,
    pub origin: Origin,
}

/// Where a file was found.
#[derive(Clone, Debug)]
pub enum Origin {
    Local(LocalInode),
    Stored(Box<FileInfo>),
}

/// Identifies a file. All hard links to a file have the same identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileIdentity {
    Local(LocalInode),
    Stored(InodeId),
}

/// The attributes that a transfer copies from the source to the target.
///
/// Absent attributes are neither compared nor changed. An implicit directory, which exists in a
/// cluster only because it contains files, has no attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryAttributes {
    pub modified: Option<FileTime>,
    pub mode: Option<FileMode>,
    /// The owner and the extended attributes are copied only from a cluster to a cluster.
    pub owner: Option<FileOwner>,
    pub extended: Option<ExtendedAttributes>,
}

impl From<FileAttributes> for EntryAttributes {
    fn from(FileAttributes { modified, mode, owner, .. }: FileAttributes) -> EntryAttributes {
        EntryAttributes { modified: Some(modified), mode, owner, extended: None }
    }
}

impl From<DirectoryInfo> for EntryAttributes {
    fn from(directory: DirectoryInfo) -> EntryAttributes {
        // `is_kept` marks an explicitly created directory. Any other directory exists only because
        // it contains files, and has no attributes to copy.
        if directory.is_kept {
            EntryAttributes { extended: Some(directory.extended), ..directory.attributes.into() }
        } else {
            EntryAttributes::default()
        }
    }
}

impl From<FileInfo> for FileNode {
    fn from(file: FileInfo) -> FileNode {
        let size = file.size;
        let attributes = file.attributes;
        let links = file.links.into();
        FileNode { size, attributes, links, origin: Origin::Stored(Box::new(file)) }
    }
}

impl FileNode {
    /// Returns the attributes that a copy of this file should get.
    pub fn entry_attributes(&self) -> EntryAttributes {
        let extended = if let Origin::Stored(file) = &self.origin {
            Some(file.extended.clone())
        } else {
            None
        };
        EntryAttributes { extended, ..self.attributes.into() }
    }

    pub fn identity(&self) -> FileIdentity {
        match &self.origin {
            Origin::Local(inode) => FileIdentity::Local(*inode),
            Origin::Stored(file) => FileIdentity::Stored(file.inode),
        }
    }
}

/// Returns the path of an entry's parent directory. The root is its own parent.
pub fn parent(path: &NameBytes) -> &[u8] {
    let name = path.without_slash();
    let end = name.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    &name[..end]
}
