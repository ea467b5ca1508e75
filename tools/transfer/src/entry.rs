//! The files and directories of a tree, described in the same way whether it is local or in a
//! cluster.

use crate::local::hard_link::LocalInode;
use dfs_client::failure::Failure;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    ACCESS_ACL, Acl, DirectoryInfo, ExtendedAttributes, FileAttributes, FileInfo, FileMode,
    FileOwner, FileType, ListEntry, PosixPermissions, posix_mode,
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
    /// The ctime, which no program can set back.
    pub changed: FileTime,
    /// True if the file is in a cluster that cannot supply its data.
    pub is_lost: bool,
    pub origin: Origin,
}

/// Where a file was found.
#[derive(Clone, Debug)]
pub enum Origin {
    Local(LocalInode, Box<EntryAttributes>, LocalTimes),
    Stored(Box<FileInfo>),
}

/// The times of a local file that are not copied.
#[derive(Clone, Copy, Debug)]
pub struct LocalTimes {
    pub accessed: FileTime,
    /// The birth time, if the file system has one.
    pub created: Option<FileTime>,
}

/// Identifies a file. All hard links to a file have the same identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileIdentity {
    Local(LocalInode),
    Stored(InodeId),
}

/// The attributes of a file or directory.
///
/// Absent attributes are neither compared nor changed. An implicit directory, which exists in a
/// cluster only because it contains files, has none unless it inherited an owner or a mode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryAttributes {
    pub modified: Option<FileTime>,
    /// With an access ACL, this has its [`Acl::safe_permissions`]. A symbolic link has no mode.
    pub mode: Option<FileMode>,
    pub owner: Option<FileOwner>,
    /// The extended attributes, including the ACLs.
    pub extended: Option<ExtendedAttributes>,
    /// True if a local entry has further extended attributes, which cannot be copied.
    pub has_unsupported: bool,
    pub is_directory: bool,
}

impl EntryAttributes {
    /// Returns `base` with the mtime, mode and owner that are present here.
    pub fn over(&self, base: FileAttributes) -> FileAttributes {
        FileAttributes {
            modified: self.modified.unwrap_or(base.modified),
            mode: self.mode.or(base.mode),
            owner: self.owner.or(base.owner),
            ..base
        }
    }

    /// Returns only the mtime.
    pub fn time(&self) -> EntryAttributes {
        EntryAttributes { modified: self.modified, ..EntryAttributes::default() }
    }

    /// True if setting these attributes would change an entry with `current`.
    pub fn changes(&self, current: &EntryAttributes) -> bool {
        let time_differs = self.modified.is_some() && self.modified != current.modified;
        time_differs || self.changes_more_than_time(current)
    }

    /// Like [`EntryAttributes::changes`], but ignores the mtime.
    pub fn changes_more_than_time(&self, current: &EntryAttributes) -> bool {
        (self.mode.is_some() && self.mode != current.mode)
            || (self.owner.is_some() && self.owner != current.owner)
            || (self.extended.is_some() && self.extended != current.extended)
    }

    pub fn extended_value(&self, name: &str) -> Option<&Vec<u8>> {
        self.extended.as_ref()?.0.get(name)
    }

    /// Makes the selected extended attributes equal to those of `source`, if these are known.
    pub fn copy_extended(&mut self, source: &EntryAttributes, is_selected: impl Fn(&str) -> bool) {
        let Some(source) = &source.extended else { return };
        let selection = source.0.iter().filter(|(name, _)| is_selected(name));

        let extended = &mut self.extended.get_or_insert_default().0;
        extended.retain(|name, _| !is_selected(name));
        extended.extend(selection.map(|(name, value)| (name.clone(), value.clone())));
    }

    /// Returns the access ACL.
    pub fn acl(&self) -> Option<Acl> {
        Acl::stored(self.extended.as_ref()?, ACCESS_ACL)
    }

    /// Sets the access ACL, and the mode that goes with it.
    pub fn set_acl(&mut self, acl: &Acl) {
        let mut attributes = self.file_attributes();
        acl.assign(&mut attributes, self.extended.get_or_insert_default());
        self.mode = attributes.mode;
    }

    /// Returns the mode that stat(2) shows, whose group bits are the ACL's mask.
    pub fn posix_mode(&self) -> Option<FileMode> {
        let Some(extended) = &self.extended else { return self.mode };
        posix_mode(&self.file_attributes(), extended)
    }

    /// Returns who may use the entry.
    pub fn permissions(&self) -> PosixPermissions {
        let none = ExtendedAttributes::default();
        let extended = self.extended.as_ref().unwrap_or(&none);
        if self.is_directory {
            PosixPermissions::of_directory(&self.file_attributes(), extended)
        } else {
            PosixPermissions::of_file(&self.file_attributes(), extended)
        }
    }

    /// Removes the permissions that an entry with `limit` denies.
    pub fn narrow(&mut self, limit: &EntryAttributes) {
        if self.mode.is_some() {
            self.set_acl(&self.permissions().narrowed(&limit.permissions()));
        }
    }

    /// True if somebody may have a permission here that an entry with `limit` denies.
    pub fn allows_more_than(&self, limit: &EntryAttributes) -> bool {
        let permissions = self.permissions();
        permissions.narrowed(&limit.permissions()) != permissions.narrowed(&permissions)
    }

    /// True if this is a directory whose mode lets in a class of users that `source` keeps out.
    pub fn is_more_open_than(&self, source: &EntryAttributes) -> bool {
        const GROUP_AND_OTHER_SEARCH: u32 = 0o011;

        let bits = u32::from(self.mode.unwrap_or(FileMode::DEFAULT_DIRECTORY));
        self.is_directory
            && source.mode.is_some_and(|mode| bits & !u32::from(mode) & GROUP_AND_OTHER_SEARCH != 0)
    }

    /// Returns the attributes that a directory has on its way from `current` to these.
    ///
    /// It then holds both old and new entries, so it admits only users whom both states admit.
    /// Returns `None` if it can stay as it is.
    pub fn interim(&self, current: &EntryAttributes) -> Option<EntryAttributes> {
        let old_permissions = current.permissions();
        if self.permissions() == old_permissions {
            return None;
        }

        let acl = self.permissions().narrowed(&old_permissions);
        let mut interim = EntryAttributes { modified: None, ..self.clone() };
        interim.set_acl(&Acl { owner: old_permissions.acl.owner, ..acl });
        (self.mode.is_some() && interim.permissions() != old_permissions).then_some(interim)
    }

    fn file_attributes(&self) -> FileAttributes {
        self.over(FileTime::default().into())
    }
}

impl From<FileAttributes> for EntryAttributes {
    fn from(attributes: FileAttributes) -> EntryAttributes {
        EntryAttributes {
            modified: Some(attributes.modified),
            mode: attributes.mode.filter(|_| attributes.file_type != FileType::Symlink),
            owner: attributes.owner,
            ..EntryAttributes::default()
        }
    }
}

impl From<&FileInfo> for EntryAttributes {
    fn from(file: &FileInfo) -> EntryAttributes {
        EntryAttributes { extended: Some(file.extended.clone()), ..file.attributes.into() }
    }
}

impl From<DirectoryInfo> for EntryAttributes {
    fn from(directory: DirectoryInfo) -> EntryAttributes {
        // `is_kept` marks an explicitly created directory.
        let DirectoryInfo { is_kept, attributes, extended, .. } = directory;
        if is_kept || attributes.mode.is_some() || attributes.owner.is_some() {
            EntryAttributes { extended: Some(extended), is_directory: true, ..attributes.into() }
        } else {
            EntryAttributes::default()
        }
    }
}

impl From<ListEntry> for EntryAttributes {
    fn from(entry: ListEntry) -> EntryAttributes {
        match entry {
            ListEntry::File(file) => (&file).into(),
            ListEntry::Directory(directory) => directory.into(),
        }
    }
}

impl From<FileInfo> for FileNode {
    fn from(file: FileInfo) -> FileNode {
        let size = file.size;
        let attributes = file.attributes;
        let links = file.links.into();
        let changed = file.changed;
        let origin = Origin::Stored(Box::new(file));
        FileNode { size, attributes, links, changed, is_lost: false, origin }
    }
}

impl FileNode {
    /// Returns all attributes of the file.
    pub fn entry_attributes(&self) -> EntryAttributes {
        match &self.origin {
            Origin::Local(_, attributes, _) => (**attributes).clone(),
            Origin::Stored(file) => (&**file).into(),
        }
    }

    /// Returns the metadata of a file in a cluster.
    pub fn info(&self) -> Option<&FileInfo> {
        if let Origin::Stored(file) = &self.origin { Some(file) } else { None }
    }

    pub fn identity(&self) -> FileIdentity {
        match &self.origin {
            Origin::Local(inode, ..) => FileIdentity::Local(*inode),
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
