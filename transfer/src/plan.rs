//! Decides what makes a target equal to a source: a pure state machine.
//!
//! The [`Planner`] receives the paths of both trees in bytewise order. It remembers only the directories above the
//! current path, and a few files. Deliberately absent: disks, networks, and the contents of files.

use crate::entry::{Entry, FileNode, Node, Stamp, parent};
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::name::NameBytes;
use dfs_core::wire::metadata::{FileMode, FileType};
use std::cmp::Ordering;
use std::collections::VecDeque;

/// The options that decide what is changed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rules {
    pub deletes: bool,
    pub keeps_newer: bool,
    pub compares_contents: bool,
    /// True if the target does not get the set-user-ID and set-group-ID bits.
    pub ignores_set_id: bool,
}

/// Changes to the target. The lists are carried out in the order of the fields.
#[derive(Debug, Default)]
pub struct Plan {
    /// Paths that cannot be synchronised.
    pub failures: Vec<(NameBytes, Failure)>,
    /// Directories that were gone before they could be read. The target keeps them.
    pub vanished: Vec<(NameBytes, Failure)>,
    /// What is removed because the source has something of another type at its path.
    pub obstacles: Vec<Entry>,
    pub new_directories: Vec<(NameBytes, Stamp)>,
    pub files: Vec<FileStep>,
    /// What is removed because the source does not have it.
    pub surplus: Vec<Entry>,
    /// The directories in which nothing more changes.
    pub finished_directories: Vec<DirectoryStep>,
    /// Number of files that need no step.
    pub unchanged: u64,
}

/// A file that may have to change.
#[derive(Debug)]
pub struct FileStep {
    pub path: NameBytes,
    pub source: FileNode,
    pub target: Option<FileNode>,
    /// False if the target is known to have the bytes of the source, or is copied anyway.
    pub needs_comparison: bool,
    /// What to do unless the comparison finds other bytes.
    pub change: FileChange,
}

/// How a file gets the bytes and the attributes of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileChange {
    Nothing,
    Attributes,
    Copy,
}

/// A directory that gets its attributes if they differ, or if something in it has changed.
#[derive(Debug)]
pub struct DirectoryStep {
    pub path: NameBytes,
    pub stamp: Stamp,
    pub differs: bool,
}

impl FileStep {
    /// True if the bytes of the file are copied or compared.
    pub fn reads_contents(&self) -> bool {
        self.needs_comparison || self.change == FileChange::Copy
    }
}

impl Plan {
    /// Returns the number of items in all lists.
    pub fn steps(&self) -> usize {
        let removals = self.obstacles.len() + self.surplus.len();
        self.failures.len()
            + self.vanished.len()
            + removals
            + self.new_directories.len()
            + self.files.len()
            + self.finished_directories.len()
    }
}

/// Compares two trees.
#[derive(Debug)]
pub struct Planner {
    rules: Rules,
    /// The steps so far. The caller may take them at any time.
    pub plan: Plan,
    /// The directories from the root down to the current path.
    open: Vec<OpenDirectory>,
    /// Files that only one tree has. The other tree may have a directory of the same name, which comes later:
    /// `a` < `a.txt` < `a/`. That directory comes first for the last file.
    lone: Vec<(NameBytes, LoneFile)>,
    /// The directory below which nothing is compared.
    skipped: Option<NameBytes>,
}

#[derive(Debug)]
enum LoneFile {
    Source(FileNode),
    Target(FileNode),
}

#[derive(Debug)]
struct OpenDirectory {
    step: DirectoryStep,
    fate: Fate,
    /// True if it is new, or if there is a step for one of its entries.
    may_change: bool,
    /// True if something below it must stay.
    is_pinned: bool,
}

#[derive(Debug)]
enum Fate {
    Stays,
    Surplus,
    /// It gives way to this file of the source.
    Replaced(FileNode),
}

impl Planner {
    pub fn new(rules: Rules) -> Planner {
        Planner { rules, plan: Plan::default(), open: Vec::new(), lone: Vec::new(), skipped: None }
    }

    /// Takes the first path from the next entries of both trees. A queue may be empty only at the end of its tree.
    /// Returns false, and completes the plan, if both are.
    pub fn advance(&mut self, source: &mut VecDeque<Entry>, target: &mut VecDeque<Entry>) -> bool {
        let order = match (source.front(), target.front()) {
            (Some(source), Some(target)) => source.path.cmp(&target.path),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        match (source.pop_front_if(|_| order.is_le()), target.pop_front_if(|_| order.is_ge())) {
            (Some(source), target) => self.handle(source.path, Some(source.node), target.map(|target| target.node)),
            (None, Some(target)) => self.handle(target.path, None, Some(target.node)),
            (None, None) => {
                self.move_to(None);
                return false;
            }
        }
        true
    }

    fn handle(&mut self, path: NameBytes, source: Option<Node>, target: Option<Node>) {
        if self.skipped.as_ref().is_some_and(|skipped| path.starts_with(skipped)) {
            return;
        }
        let namesake = self.move_to(Some(&path));
        match (source, target) {
            (Some(Node::Unreadable(failure)), _) | (_, Some(Node::Unreadable(failure))) => {
                self.plan.failures.push((path.clone(), failure));
                self.keep(path);
            }
            (Some(Node::Vanished(failure)), _) => {
                self.plan.vanished.push((path.clone(), failure));
                self.keep(path);
            }
            (Some(Node::Excluded), _) | (_, Some(Node::Excluded)) => {
                if let Some(LoneFile::Source(_)) = namesake {
                    self.refuse(&path);
                }
                self.keep(path);
            }
            (Some(Node::File(source)), Some(Node::File(target))) => self.compare(path, source, target),
            (Some(Node::File(source)), _) => self.lone.push((path, LoneFile::Source(source))),
            (_, Some(Node::File(target))) => self.lone.push((path, LoneFile::Target(target))),
            (Some(Node::Directory(source)), target) => {
                if let Some(LoneFile::Target(file)) = namesake {
                    self.clear(path.without_slash().into(), Node::File(file));
                }
                let target = if let Some(Node::Directory(stamp)) = target { Some(stamp) } else { None };
                self.enter(path, source, target);
            }
            (None, Some(Node::Directory(stamp))) => {
                let fate = match namesake {
                    Some(LoneFile::Source(file)) => Fate::Replaced(file),
                    _ if self.rules.deletes => Fate::Surplus,
                    _ => return self.keep(path),
                };
                let step = DirectoryStep { path, stamp: Stamp { modified: None, ..stamp }, differs: false };
                self.open.push(OpenDirectory { step, fate, may_change: false, is_pinned: false });
            }
            (None, None | Some(Node::Vanished(_))) => {}
        }
    }

    /// Plans the files and directories that end before `path`, or all of them. Returns the file that has the same name as
    /// the directory `path`.
    fn move_to(&mut self, path: Option<&NameBytes>) -> Option<LoneFile> {
        let mut namesake = None;
        let as_directory = |file: &NameBytes| NameBytes::concat(&[file, b"/"]);
        while let Some((name, file)) = self.lone.pop_if(|(name, _)| path.is_none_or(|path| as_directory(name) <= *path))
        {
            match file {
                file if path == Some(&as_directory(&name)) => namesake = Some(file),
                LoneFile::Source(source) => self.create(name, source),
                LoneFile::Target(target) => self.remove(name, Node::File(target)),
            }
        }
        while let Some(left) = self.open.pop_if(|open| path.is_none_or(|path| !path.starts_with(&open.step.path))) {
            self.leave(left);
        }
        namesake
    }

    fn compare(&mut self, path: NameBytes, source: FileNode, target: FileNode) {
        let (wanted, found) = (source.attributes, target.attributes);
        if self.rules.keeps_newer && found.modified > wanted.modified {
            self.plan.unchanged += 1;
            return;
        }
        if wanted.file_type != found.file_type && found.file_type != FileType::Regular {
            // A download does not replace special files, nor links to directories.
            self.clear(path.clone(), Node::File(target));
            return self.create(path, source);
        }
        let change = match self.differs(&source.stamp(), &target.stamp()) {
            _ if wanted.file_type != found.file_type || source.size != target.size => FileChange::Copy,
            false => FileChange::Nothing,
            // Other names of the target would get the attributes too.
            true if target.links > source.links => FileChange::Copy,
            true => FileChange::Attributes,
        };
        let is_doubtful = self.rules.compares_contents || wanted.modified != found.modified;
        let needs_comparison = change != FileChange::Copy && source.size > 0 && is_doubtful;
        // A file with several names needs a step anyway, because its other names are linked to it.
        if change == FileChange::Nothing && !needs_comparison && source.links < 2 {
            self.plan.unchanged += 1;
        } else {
            self.touch(&path);
            self.plan.files.push(FileStep { path, source, target: Some(target), needs_comparison, change });
        }
    }

    fn differs(&self, wanted: &Stamp, found: &Stamp) -> bool {
        let mode = |stamp: &Stamp| {
            if self.rules.ignores_set_id { stamp.mode.map(FileMode::without_set_id) } else { stamp.mode }
        };
        wanted.modified.is_some() && wanted.modified != found.modified
            || wanted.mode.is_some() && mode(wanted) != mode(found)
            || found.extended.is_some() && wanted.extended.is_some() && found.extended != wanted.extended
            || found.extended.is_some() && wanted.owner.is_some() && found.owner != wanted.owner
    }

    fn create(&mut self, path: NameBytes, source: FileNode) {
        self.touch(&path);
        self.plan.files.push(FileStep {
            path,
            source,
            target: None,
            needs_comparison: false,
            change: FileChange::Copy,
        });
    }

    /// Enters a directory of the source.
    fn enter(&mut self, path: NameBytes, source: Stamp, target: Option<Stamp>) {
        // A directory that exists only because of its files would disappear with the last one.
        let target = target.filter(|target| target.modified.is_some() || source.modified.is_none());
        if target.is_none() {
            self.touch(&path);
            self.plan.new_directories.push((path.clone(), source.clone()));
        }
        let differs = target.as_ref().is_some_and(|target| self.differs(&source, target));
        let stamp = Stamp { mode: source.mode.or(target.as_ref().and_then(|target| target.mode)), ..source };
        let step = DirectoryStep { path, stamp, differs };
        self.open.push(OpenDirectory { step, fate: Fate::Stays, may_change: target.is_none(), is_pinned: false });
    }

    fn leave(&mut self, OpenDirectory { step, fate, may_change, is_pinned }: OpenDirectory) {
        match fate {
            Fate::Surplus if !is_pinned => return self.remove(step.path, Node::Directory(step.stamp)),
            Fate::Replaced(source) if !is_pinned => {
                self.create(step.path.without_slash().into(), source);
                return self.clear(step.path, Node::Directory(step.stamp));
            }
            Fate::Replaced(_) => {
                // Its entries are in the way of nothing now.
                self.plan
                    .surplus
                    .extend(self.plan.obstacles.extract_if(.., |entry| entry.path.starts_with(&step.path)));
                self.refuse(&step.path);
            }
            Fate::Surplus | Fate::Stays => {}
        }
        if is_pinned {
            self.pin(&step.path);
        }
        if may_change || step.differs {
            self.plan.finished_directories.push(step);
        }
    }

    /// Removes what only the target has, if the rules say so.
    fn remove(&mut self, path: NameBytes, node: Node) {
        if !self.rules.deletes {
            self.pin(&path);
        } else if self
            .open
            .iter()
            .any(|open| matches!(open.fate, Fate::Replaced(_)) && path.starts_with(&open.step.path))
        {
            self.clear(path, node);
        } else {
            self.touch(&path);
            self.plan.surplus.push(Entry { path, node });
        }
    }

    /// Removes an obstacle.
    fn clear(&mut self, path: NameBytes, node: Node) {
        self.touch(&path);
        self.plan.obstacles.push(Entry { path, node });
    }

    /// Leaves a path of the target as it is, with everything below it.
    fn keep(&mut self, path: NameBytes) {
        self.pin(&path);
        self.skipped = Some(path).filter(|path| path.is_empty() || path.ends_with(b"/"));
    }

    /// Reports that a file cannot take the place of a directory.
    fn refuse(&mut self, directory: &NameBytes) {
        let reason = match self.rules.deletes {
            true => "the target has a directory of this name, with entries that are excluded or unreadable",
            false => "the target has a directory of this name; --delete replaces it",
        };
        self.plan.failures.push((directory.without_slash().into(), Failure::new(FailureKind::AlreadyExists, reason)));
    }

    fn touch(&mut self, path: &NameBytes) {
        if let Some(directory) = self.directory_of(path) {
            directory.may_change = true;
        }
    }

    fn pin(&mut self, path: &NameBytes) {
        if let Some(directory) = self.directory_of(path) {
            directory.is_pinned = true;
        }
    }

    fn directory_of(&mut self, path: &NameBytes) -> Option<&mut OpenDirectory> {
        let parent = parent(path);
        self.open.iter_mut().rfind(|open| *open.step.path == *parent)
    }
}

#[cfg(test)]
mod tests;
