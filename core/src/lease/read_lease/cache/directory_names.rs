//! The names of directories that a holder has under name leases.

use crate::types::id::InodeId;
use crate::types::name::NameBytes;
use crate::wire::metadata::DirectoryName;
use std::collections::BTreeMap;

/// The estimated memory of a name, without the two copies of its text.
const NAME_OVERHEAD_BYTES: usize = 128;

/// Maps names to directories, and back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct DirectoryNames {
    directories: BTreeMap<(InodeId, NameBytes), InodeId>,
    names: BTreeMap<InodeId, (InodeId, NameBytes)>,
    bytes: usize,
}

impl DirectoryNames {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&self, parent: InodeId, name: NameBytes) -> Option<InodeId> {
        self.directories.get(&(parent, name)).copied()
    }

    pub fn directories(&self) -> impl Iterator<Item = InodeId> {
        self.names.keys().copied()
    }

    pub fn insert(&mut self, DirectoryName { inode, parent, name }: DirectoryName) {
        self.remove(inode);
        self.remove_name(parent, name.clone());

        self.bytes += bytes_of(&name);
        self.directories.insert((parent, name.clone()), inode);
        self.names.insert(inode, (parent, name));
    }

    pub fn remove(&mut self, directory: InodeId) {
        if let Some(key) = self.names.remove(&directory) {
            self.bytes -= bytes_of(&key.1);
            self.directories.remove(&key);
        }
    }

    pub fn remove_name(&mut self, parent: InodeId, name: NameBytes) {
        if let Some(directory) = self.get(parent, name) {
            self.remove(directory);
        }
    }
}

fn bytes_of(name: &NameBytes) -> usize {
    NAME_OVERHEAD_BYTES + 2 * name.len()
}
