//! The result of a check: the rights of the caller, and what a reply may show.

use dfs_core::model::{DirectoryInfo, ExtendedAttributes, FileInfo, ListEntry, Right, Rights};
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;

/// What a caller may do with one file or directory.
///
/// Any right reveals the size, times and mode. Extended attributes need `read` or `list`. A request
/// by id reveals the name only with `list`; otherwise a caller could list files by trying ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit {
    /// The caller's rights on the file or directory.
    pub rights: Rights,
    /// True if the reply may include the name.
    pub shows_name: bool,
}

impl Permit {
    /// The permit that hides nothing.
    pub const ALL: Permit = Permit { rights: Rights::ALL, shows_name: true };
    /// The permit for an id on which the caller has no right.
    pub const NONE: Permit = Permit { rights: Rights::NONE, shows_name: false };

    /// Returns the permit for a request by name, where the caller already knows the name.
    pub fn by_name(rights: Rights) -> Permit {
        Permit { rights, shows_name: true }
    }

    /// Returns true if the caller may create files, but not choose their owners or permissions.
    pub fn only_adds(self) -> bool {
        self.rights.has(Right::Add) && !self.rights.has(Right::Write)
    }

    /// Clears the fields of an entry that the caller may not see.
    pub fn conceal(self, entry: &mut ListEntry) {
        match entry {
            ListEntry::File(file) => self.conceal_file(file),
            ListEntry::Directory(directory) => self.conceal_directory(directory),
        }
    }

    /// Hides a file's name and extended attributes, unless the caller may see them.
    pub fn conceal_file(self, file: &mut FileInfo) {
        if !self.shows_name {
            file.name = FileName::of_nameless(file.inode);
        }
        self.conceal_extended(&mut file.extended);
    }

    /// Clears the fields of a directory that the caller may not see.
    ///
    /// A caller without any right sees its id and its parent, but no counts, times or attributes.
    pub fn conceal_directory(self, directory: &mut DirectoryInfo) {
        if !self.shows_name {
            directory.name = FileName::of_nameless(directory.inode);
        }
        self.conceal_extended(&mut directory.extended);

        if self.rights.is_empty() {
            directory.entries = 0;
            directory.subdirectories = 0;
            directory.is_kept = true;
            directory.attributes = FileTime::default().into();
            directory.created = FileTime::default();
            directory.changed = FileTime::default();
        }
    }

    /// Clears the extended attributes, unless the caller has `list` or `read`.
    fn conceal_extended(self, extended: &mut ExtendedAttributes) {
        if (self.rights & (Right::List | Right::Read)).is_empty() {
            *extended = ExtendedAttributes::default();
        }
    }
}
