//! The result of a check: the rights of the caller, and what a reply may show.

use crate::model::{DirectoryInfo, ExtendedAttributes, FileInfo, ListEntry, Right, Rights};
use crate::name::FileName;
use crate::time::FileTime;

/// What a caller may do with one file or directory.
///
/// Any right shows the size, times and mode of what the caller can name. Extended attributes need `read` or `list`. The name of
/// what is requested by its id needs `list`, or counting ids would be a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit {
    /// The rights of the caller there.
    pub rights: Rights,
    /// True if the reply may have the name.
    pub shows_name: bool,
}

impl Permit {
    /// The permit that hides nothing.
    pub const ALL: Permit = Permit { rights: Rights::ALL, shows_name: true };
    /// The permit for an id on which the caller has no right.
    pub const NONE: Permit = Permit { rights: Rights::NONE, shows_name: false };

    /// Returns the permit for what the caller has named.
    pub fn by_name(rights: Rights) -> Permit {
        Permit { rights, shows_name: true }
    }

    /// Removes from an entry what the caller may not see.
    pub fn conceal(self, entry: &mut ListEntry) {
        match entry {
            ListEntry::File(file) => self.conceal_file(file),
            ListEntry::Directory(directory) => self.conceal_directory(directory),
        }
    }

    /// Like [`Permit::conceal`] for a file.
    pub fn conceal_file(self, file: &mut FileInfo) {
        if !self.shows_name {
            file.name = FileName::of_nameless(file.inode);
        }
        self.conceal_extended(&mut file.extended);
    }

    /// Like [`Permit::conceal`] for a directory. Without any right, it is bare: it only has its id and its parent.
    pub fn conceal_directory(self, directory: &mut DirectoryInfo) {
        if !self.shows_name {
            directory.name = FileName::of_nameless(directory.inode);
        }
        self.conceal_extended(&mut directory.extended);
        if self.rights.is_empty() {
            (directory.entries, directory.subdirectories, directory.is_kept) = (0, 0, true);
            (directory.attributes, directory.changed) = (FileTime::default().into(), FileTime::default());
        }
    }

    fn conceal_extended(self, extended: &mut ExtendedAttributes) {
        if (self.rights & (Right::List | Right::Read)).is_empty() {
            *extended = ExtendedAttributes::default();
        }
    }
}
