//! The file and directory names on the simulated disk, both the current and the synced ones.
//!
//! A change of names is pending until one of the directories that it affects is synced.

use super::file_content::FileContent;
use crate::world::random::Random;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

#[derive(Clone)]
enum DirectoryEntry {
    Directory,
    File(Arc<Mutex<FileContent>>),
}

/// Files and directories by path. The root directory has no entry.
type Tree = BTreeMap<String, DirectoryEntry>;

/// An atomic change of names: a power cut keeps all of it or none.
///
/// It holds the new entry of each changed path, or `None` for a removed path.
type NameChange = Vec<(String, Option<DirectoryEntry>)>;

#[derive(Default)]
pub(super) struct Names {
    /// The names that running software sees.
    present: Tree,
    synced: Tree,
    /// The changes that are in `present` but not yet in `synced`, oldest first.
    pending: Vec<NameChange>,
}

impl Names {
    pub fn file(&self, path: &str) -> io::Result<Arc<Mutex<FileContent>>> {
        file_in(&self.present, path)
    }

    /// Creates an empty file. Its directory must exist.
    pub fn create_file(&mut self, path: &str) -> io::Result<Arc<Mutex<FileContent>>> {
        require_directory(&self.present, parent(path))?;
        let content = Arc::<Mutex<FileContent>>::default();
        self.change(vec![(path.to_owned(), Some(DirectoryEntry::File(content.clone())))]);
        Ok(content)
    }

    pub fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let content = self.file(from)?;
        require_directory(&self.present, parent(to))?;
        if matches!(self.present.get(to), Some(DirectoryEntry::Directory)) {
            return Err(io::ErrorKind::IsADirectory.into());
        }

        if from != to {
            self.change(vec![
                (from.to_owned(), None),
                (to.to_owned(), Some(DirectoryEntry::File(content))),
            ]);
        }
        Ok(())
    }

    pub fn remove(&mut self, path: &str) -> io::Result<()> {
        // Fail unless the path is an existing file.
        self.file(path)?;
        self.change(vec![(path.to_owned(), None)]);
        Ok(())
    }

    /// Creates a directory and its missing parents.
    pub fn create_directory(&mut self, path: &str) -> io::Result<()> {
        let ends = path.match_indices('/').map(|(index, _)| index).chain([path.len()]);
        for directory in ends.map(|end| &path[..end]).filter(|directory| !directory.is_empty()) {
            match self.present.get(directory) {
                Some(DirectoryEntry::Directory) => {}
                Some(DirectoryEntry::File(_)) => return Err(io::ErrorKind::NotADirectory.into()),
                None => self.change(vec![(directory.to_owned(), Some(DirectoryEntry::Directory))]),
            }
        }
        Ok(())
    }

    pub fn list(&self, path: &str) -> io::Result<Vec<String>> {
        list_in(&self.present, path)
    }

    /// Makes all name changes in a directory durable.
    pub fn sync(&mut self, directory: &str) -> io::Result<()> {
        require_directory(&self.present, directory)?;
        let affects =
            |change: &mut NameChange| change.iter().any(|(path, _)| parent(path) == directory);
        for change in self.pending.extract_if(.., affects) {
            apply(&mut self.synced, change);
        }
        Ok(())
    }

    /// Applies a power cut, which keeps a random prefix of each directory's pending changes.
    pub fn lose_power(&mut self, random: &mut Random) {
        let mut kept_by_directory: BTreeMap<String, bool> = BTreeMap::new();
        for change in std::mem::take(&mut self.pending) {
            let directory = change.last().map_or("", |(path, _)| parent(path)).to_owned();
            let is_kept = kept_by_directory.entry(directory).or_insert(true);
            // Once a directory loses one change, it loses all later ones too.
            *is_kept = *is_kept && random.chance(600_000);
            if *is_kept {
                apply(&mut self.synced, change);
            }
        }

        *self = Names::synced(self.durable_tree());
    }

    /// Returns a copy of the names and contents that survive any power cut.
    pub fn durable(&self) -> Names {
        Names::synced(copy_tree(&self.durable_tree(), FileContent::durable))
    }

    /// Returns a copy of the current names and contents. In the copy, everything is synced.
    pub fn live(&self) -> Names {
        Names::synced(copy_tree(&self.present, FileContent::live))
    }

    /// Returns a file whose name survives any power cut.
    pub fn durable_file(&self, path: &str) -> io::Result<Arc<Mutex<FileContent>>> {
        if self.is_durable(path) {
            file_in(&self.synced, path)
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    /// Lists the names in a directory that survive any power cut.
    pub fn durable_list(&self, path: &str) -> io::Result<Vec<String>> {
        if self.is_durable(path) {
            list_in(&self.synced, path)
        } else {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    /// True if the names of all directories above `path` are synced.
    fn is_durable(&self, path: &str) -> bool {
        let mut ancestors = path.match_indices('/').map(|(index, _)| &path[..index]);
        ancestors
            .all(|directory| matches!(self.synced.get(directory), Some(DirectoryEntry::Directory)))
    }

    /// Returns the synced entries whose ancestors are all synced too.
    fn durable_tree(&self) -> Tree {
        let entries = self.synced.iter().filter(|(path, _)| self.is_durable(path));
        entries.map(|(path, entry)| (path.clone(), entry.clone())).collect()
    }

    /// Returns the names of `tree`, with no pending changes.
    fn synced(tree: Tree) -> Names {
        Names { present: tree.clone(), synced: tree, pending: Vec::new() }
    }

    /// Returns every file with its path.
    pub fn files(&self) -> impl Iterator<Item = (&str, &Arc<Mutex<FileContent>>)> {
        self.present.iter().filter_map(|(path, entry)| match entry {
            DirectoryEntry::File(content) => Some((path.as_str(), content)),
            DirectoryEntry::Directory => None,
        })
    }

    /// Applies a change to the current names, and queues it for the next sync.
    fn change(&mut self, change: NameChange) {
        apply(&mut self.present, change.clone());
        self.pending.push(change);
    }
}

fn file_in(tree: &Tree, path: &str) -> io::Result<Arc<Mutex<FileContent>>> {
    match tree.get(path) {
        Some(DirectoryEntry::File(content)) => Ok(content.clone()),
        Some(DirectoryEntry::Directory) => Err(io::ErrorKind::IsADirectory.into()),
        None => Err(io::ErrorKind::NotFound.into()),
    }
}

fn list_in(tree: &Tree, directory: &str) -> io::Result<Vec<String>> {
    require_directory(tree, directory)?;
    let names = tree.keys().filter(|path| parent(path) == directory);
    Ok(names.map(|path| path.rsplit('/').next().unwrap_or(path).to_owned()).collect())
}

fn require_directory(tree: &Tree, path: &str) -> io::Result<()> {
    match tree.get(path) {
        _ if path.is_empty() => Ok(()),
        Some(DirectoryEntry::Directory) => Ok(()),
        Some(DirectoryEntry::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
        None => Err(io::ErrorKind::NotFound.into()),
    }
}

fn copy_tree(tree: &Tree, copy: impl Fn(&FileContent) -> FileContent) -> Tree {
    let copy_entry = |entry: &DirectoryEntry| match entry {
        DirectoryEntry::Directory => DirectoryEntry::Directory,
        DirectoryEntry::File(content) => {
            DirectoryEntry::File(Arc::new(Mutex::new(copy(&content.lock()))))
        }
    };
    tree.iter().map(|(path, entry)| (path.clone(), copy_entry(entry))).collect()
}

fn apply(tree: &mut Tree, change: NameChange) {
    for (path, entry) in change {
        match entry {
            Some(entry) => tree.insert(path, entry),
            None => tree.remove(&path),
        };
    }
}

/// Returns the directory that contains `path`. The root directory is the empty string.
fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}
