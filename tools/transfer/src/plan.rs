//! Plans the changes that make a target equal to a source. This is a pure state machine.
//!
//! The [`Planner`] receives the paths of both trees in bytewise order. It remembers only the
//! directories above the current path, and a few files. Deliberately absent: disks, networks, and
//! the contents of files.

use crate::entry::{Entry, EntryAttributes, FileNode, Node, parent};
use crate::preservation::{DirectoryGoal, Preservation, TargetDirectory};
use crate::stamp;
use dfs_client::failure::{Failure, finish_file};
use dfs_client::report::Omissions;
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::FileType;
use std::cmp::Ordering;
use std::collections::VecDeque;

/// The options that decide which files are copied or deleted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rules {
    pub deletes: bool,
    /// True if a directory that a file would replace is only listed as surplus, with its entries.
    pub defers_replacements: bool,
    pub keeps_newer: bool,
    pub compares_contents: bool,
    /// True if both trees are in one cluster, where a copy has the blobs of its source.
    pub shares_blobs: bool,
}

impl Rules {
    /// Returns true if two files of the same size and mtime may have different bytes.
    fn may_hide_change(self, source: &FileNode, target: &FileNode) -> bool {
        // A copy always shares a whole blob, but not always the parts of an edited file.
        if self.shares_blobs
            && let (Some(original), Some(copy)) = (source.info(), target.info())
            && original.blob.is_some()
        {
            return original.blob != copy.blob;
        }
        stamp::may_hide_change(source, target)
    }
}

/// Changes to the target. The lists are carried out in the order of the fields.
#[derive(Debug, Default)]
pub struct Plan {
    /// Paths that cannot be synchronised.
    pub failures: Vec<(NameBytes, Failure)>,
    /// Entries that were gone before they could be read. The target keeps them.
    pub vanished: Vec<(NameBytes, Failure)>,
    /// Entries to remove because the source has an entry of another type at their path.
    pub obstacles: Vec<Entry>,
    /// Existing directories to close before they get new entries, with their interim attributes.
    pub restricted_directories: Vec<(NameBytes, EntryAttributes)>,
    /// Directories that the target may lack, with the attributes of their sources.
    pub new_directories: Vec<(NameBytes, EntryAttributes)>,
    pub files: Vec<FileStep>,
    /// Entries to remove because they exist only in the target.
    pub surplus: Vec<Entry>,
    /// Directories whose entries are all planned, so that their attributes can be set.
    pub finished_directories: Vec<DirectoryStep>,
    /// Number of files that need no step.
    pub unchanged: u64,
    /// The attributes that are left out, except those of `new_directories`.
    pub omissions: Omissions,
}

/// A file that may have to change.
#[derive(Debug)]
pub struct FileStep {
    pub path: NameBytes,
    pub source: FileNode,
    pub target: Option<FileNode>,
    /// True if the contents must be compared to decide whether to copy the file.
    pub needs_comparison: bool,
    /// The change to make. If the comparison finds a difference, the file is copied instead.
    pub change: FileChange,
}

/// How a file gets the bytes and the attributes of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileChange {
    Nothing,
    Attributes,
    Copy,
}

/// Sets a directory's attributes, if they differ or if one of its entries has changed.
#[derive(Debug)]
pub struct DirectoryStep {
    pub path: NameBytes,
    /// The attributes to set. For a new directory, its creation decides them instead.
    pub attributes: EntryAttributes,
    /// True if the target's attributes differed from the source's during the scan.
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
            + self.restricted_directories.len()
            + self.new_directories.len()
            + self.files.len()
            + self.finished_directories.len()
    }
}

/// Compares two trees path by path, and builds a [`Plan`].
#[derive(Debug)]
pub struct Planner {
    rules: Rules,
    preservation: Preservation,
    /// The steps so far. The caller may take them at any time.
    pub plan: Plan,
    /// The directories from the root down to the current path.
    open: Vec<OpenDirectory>,
    /// A stack of files that only one tree has, and that cannot be planned yet.
    ///
    /// The other tree may have a directory of the same name, which sorts later: `a` < `a.txt` <
    /// `a/`. The file on top of the stack is always the next one that can be decided.
    lone_files: Vec<(NameBytes, LoneFile)>,
    /// The directory below which nothing is compared.
    skipped: Option<NameBytes>,
}

/// A file that only the source or only the target has.
#[derive(Debug)]
enum LoneFile {
    Source(FileNode),
    Target(FileNode),
}

/// A directory that the planner has entered and not yet left.
#[derive(Debug)]
struct OpenDirectory {
    step: DirectoryStep,
    fate: Fate,
    /// True if the directory is new, or if the plan has a step for one of its entries.
    may_change: bool,
    /// True if the directory cannot be removed, because an entry below it must stay.
    is_pinned: bool,
}

/// What the plan does with a directory in the target.
#[derive(Debug)]
enum Fate {
    /// The source has the directory too.
    Stays,
    /// Only the target has the directory, so it is deleted.
    Surplus,
    /// This file from the source replaces the directory.
    Replaced(FileNode),
}

impl Planner {
    pub fn new(rules: Rules, preservation: Preservation) -> Planner {
        Planner {
            rules,
            preservation,
            plan: Plan::default(),
            open: Vec::new(),
            lone_files: Vec::new(),
            skipped: None,
        }
    }

    /// Plans the next path: the smaller one at the front of the two queues.
    ///
    /// A queue may be empty only at the end of its tree. If both are empty, completes the plan and
    /// returns false.
    pub fn advance(&mut self, source: &mut VecDeque<Entry>, target: &mut VecDeque<Entry>) -> bool {
        let order = match (source.front(), target.front()) {
            (Some(source), Some(target)) => source.path.cmp(&target.path),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let source_entry = if order.is_le() { source.pop_front() } else { None };
        let target_entry = if order.is_ge() { target.pop_front() } else { None };

        match (source_entry, target_entry) {
            (Some(source), target) => {
                self.handle(source.path, Some(source.node), target.map(|target| target.node))
            }
            (None, Some(target)) => self.handle(target.path, None, Some(target.node)),
            (None, None) => {
                self.move_to(None);
                return false;
            }
        }
        true
    }

    /// Plans one path, given its entry in each tree.
    fn handle(&mut self, path: NameBytes, source: Option<Node>, target: Option<Node>) {
        // Ignore everything below a directory that `keep` has left untouched.
        if self.skipped.as_ref().is_some_and(|skipped| path.starts_with(skipped)) {
            return;
        }

        // If `path` is the directory `a/`, the other tree may have a conflicting file `a`.
        let same_name_file = self.move_to(Some(&path));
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
                // The source's file cannot replace an excluded directory, so report a conflict.
                if let Some(LoneFile::Source(_)) = same_name_file {
                    self.refuse(&path);
                }
                self.keep(path);
            }
            (Some(Node::File(source)), Some(Node::File(target))) => {
                self.compare(path, source, target)
            }
            // Defer a file that only one tree has, until the scan shows whether the other tree has
            // a directory of that name.
            (Some(Node::File(source)), _) => self.lone_files.push((path, LoneFile::Source(source))),
            (_, Some(Node::File(target))) => self.lone_files.push((path, LoneFile::Target(target))),
            (Some(Node::Directory(source)), target) => {
                if let Some(LoneFile::Target(file)) = same_name_file {
                    self.remove_obstacle(path.without_slash().into(), Node::File(file));
                }
                let target = if let Some(Node::Directory(attributes)) = target {
                    Some(attributes)
                } else {
                    None
                };
                self.enter(path, source, target);
            }
            // Only the target has this directory.
            (None, Some(Node::Directory(attributes))) => {
                let fate = match same_name_file {
                    _ if self.rules.defers_replacements => Fate::Surplus,
                    Some(LoneFile::Source(file)) => Fate::Replaced(file),
                    _ if self.rules.deletes => Fate::Surplus,
                    _ => return self.keep(path),
                };
                let own_attributes = EntryAttributes { modified: None, ..attributes.clone() };
                let step = DirectoryStep {
                    path,
                    attributes: self.preservation.remaining(own_attributes, &attributes),
                    differs: false,
                };
                self.open.push(OpenDirectory { step, fate, may_change: false, is_pinned: false });
            }
            (None, None | Some(Node::Vanished(_))) => {}
        }
    }

    /// Advances to `path`, and plans the deferred files and open directories that precede it.
    ///
    /// `None` means the end of both trees. A file `a` that only one tree has is deferred until the
    /// scan reaches `a/`, because the other tree may have that directory. If `path` is such a
    /// directory, returns the conflicting file.
    fn move_to(&mut self, path: Option<&NameBytes>) -> Option<LoneFile> {
        let mut same_name_file = None;
        let as_directory = |file: &NameBytes| NameBytes::concat(&[file, b"/"]);
        // A deferred file (in `lone_files`) is due once the scan has reached its name plus `/`.
        let is_due = |name: &NameBytes| path.is_none_or(|path| as_directory(name) <= *path);
        while let Some((name, file)) = self.lone_files.pop_if(|(name, _)| is_due(name)) {
            match file {
                file if path == Some(&as_directory(&name)) => same_name_file = Some(file),
                LoneFile::Source(source) => self.create(name, source),
                LoneFile::Target(target) => self.remove(name, Node::File(target)),
            }
        }

        // Finish the directories that the scan has left, innermost first.
        let contains_path = |directory: &OpenDirectory| {
            path.is_some_and(|path| path.starts_with(&directory.step.path))
        };
        while let Some(directory) = self.open.pop_if(|directory| !contains_path(directory)) {
            self.leave(directory);
        }

        same_name_file
    }

    /// Plans a file that both trees have.
    fn compare(&mut self, path: NameBytes, source: FileNode, target: FileNode) {
        // S3 does not serve the bytes of an unfinished file, so such a file is never up to date.
        let is_unfinished = target.info().is_some_and(|file| *file.is_unfinished);
        if self.rules.keeps_newer && target.attributes.modified > source.attributes.modified {
            if target.is_lost {
                let reason = "the target's file is newer, but its data is lost or on offline nodes";
                self.plan.failures.push((path, Failure::integrity(reason)));
            } else if is_unfinished {
                let failure = Failure::refused("the target's file is newer, but unfinished");
                self.plan.failures.push((path, failure.hint(finish_file())));
            } else {
                self.plan.unchanged += 1;
            }
            return;
        }

        let type_differs = source.attributes.file_type != target.attributes.file_type;
        if type_differs && target.attributes.file_type != FileType::Regular {
            // Remove the target first: a download replaces neither special files nor links to
            // directories.
            self.remove_obstacle(path.clone(), Node::File(target));
            return self.create(path, source);
        }

        let source_attributes = source.entry_attributes();
        let current = target.entry_attributes();
        let attributes = self.preservation.of_existing(&source_attributes, &current);
        self.plan.omissions += self.preservation.omissions(&source_attributes, Some(&attributes));

        let change = if type_differs
            || source.size != target.size
            || target.is_lost
            || is_unfinished
            || self.preservation.cannot_close(&current, &attributes)
        {
            FileChange::Copy
        } else if !attributes.changes(&current) {
            FileChange::Nothing
        } else if target.links > source.links
            || (target.links > 1 && attributes.changes_more_than_time(&current))
        {
            // Copy the file, because new attributes would also affect the target's other hard
            // links. Even if the source has as many, they may be other names.
            FileChange::Copy
        } else {
            FileChange::Attributes
        };

        // Before a file gets another owner, make sure that it has the source's bytes.
        let contents_may_differ = self.rules.compares_contents
            || attributes.owner != current.owner
            || source.attributes.modified != target.attributes.modified
            || self.rules.may_hide_change(&source, &target);
        let needs_comparison = change != FileChange::Copy && source.size > 0 && contents_may_differ;

        // A file with several names needs a step anyway, because its other names are linked to it.
        if change == FileChange::Nothing && !needs_comparison && source.links < 2 {
            self.plan.unchanged += 1;
        } else {
            self.mark_parent_changed(&path);
            self.plan.files.push(FileStep {
                path,
                source,
                target: Some(target),
                needs_comparison,
                change,
            });
        }
    }

    /// Plans the copy of a file that the target lacks.
    fn create(&mut self, path: NameBytes, source: FileNode) {
        self.plan.omissions += self.preservation.omissions(&source.entry_attributes(), None);
        self.mark_parent_changed(&path);
        self.plan.files.push(FileStep {
            path,
            source,
            target: None,
            needs_comparison: false,
            change: FileChange::Copy,
        });
    }

    /// Begins to plan a source directory, and plans its creation if the target lacks it.
    fn enter(&mut self, path: NameBytes, source: EntryAttributes, target: Option<EntryAttributes>) {
        // A directory without an mtime is implicit: it would disappear with its last file. Treat it
        // as missing in the target, unless the source's directory is implicit too.
        let target = target.filter(|target| target.modified.is_some() || source.modified.is_none());
        let step = match &target {
            None => {
                self.mark_parent_changed(&path);
                self.plan.new_directories.push((path.clone(), source));
                DirectoryStep { path, attributes: EntryAttributes::default(), differs: false }
            }
            Some(current) => {
                let DirectoryGoal { attributes, omissions } = self.preservation.of_directory(
                    &path,
                    &source,
                    current,
                    TargetDirectory::Existing,
                );
                self.plan.omissions += omissions;
                if let Some(interim) = attributes.interim(current) {
                    self.plan.restricted_directories.push((path.clone(), interim));
                }

                let differs = attributes.changes(current);
                DirectoryStep {
                    path,
                    attributes: self.preservation.remaining(attributes, current),
                    differs,
                }
            }
        };

        self.open.push(OpenDirectory {
            step,
            fate: Fate::Stays,
            may_change: target.is_none(),
            is_pinned: false,
        });
    }

    /// Plans a directory itself, after all of its entries.
    ///
    /// A pinned directory contains an entry that must stay, so it cannot be deleted or replaced.
    fn leave(&mut self, directory: OpenDirectory) {
        let OpenDirectory { step, fate, may_change, is_pinned } = directory;
        match fate {
            // Only the target has the directory.
            Fate::Surplus if !is_pinned => {
                return self.remove(step.path, Node::Directory(step.attributes));
            }
            // The source has a file of the same name.
            Fate::Replaced(source) if !is_pinned => {
                self.create(step.path.without_slash().into(), source);
                return self.remove_obstacle(step.path, Node::Directory(step.attributes));
            }
            Fate::Replaced(_) => {
                // The directory cannot be replaced, so its entries need not be removed before the
                // copies. Move them to the ordinary deletions, which run last.
                let entries =
                    self.plan.obstacles.extract_if(.., |entry| entry.path.starts_with(&step.path));
                self.plan.surplus.extend(entries);
                self.refuse(&step.path);
            }
            Fate::Surplus | Fate::Stays => {}
        }

        if is_pinned {
            self.pin_parent(&step.path);
        }
        if may_change || step.differs {
            self.plan.finished_directories.push(step);
        }
    }

    /// Plans the removal of an entry that only the target has, if the rules allow deletions.
    fn remove(&mut self, path: NameBytes, node: Node) {
        if !self.rules.deletes {
            // The entry stays, so its parent must not be removed either.
            self.pin_parent(&path);
            return;
        }

        // If a source file replaces a directory above the entry, remove the entry before the
        // copies. Otherwise it is `surplus`, which is removed last.
        let is_in_replaced_directory = self.open.iter().any(|open| {
            matches!(open.fate, Fate::Replaced(_)) && path.starts_with(&open.step.path)
        });
        if is_in_replaced_directory {
            self.remove_obstacle(path, node);
        } else {
            self.mark_parent_changed(&path);
            self.plan.surplus.push(Entry { path, node });
        }
    }

    /// Plans the removal of an entry that is in the way of a source entry.
    fn remove_obstacle(&mut self, path: NameBytes, node: Node) {
        self.mark_parent_changed(&path);
        self.plan.obstacles.push(Entry { path, node });
    }

    /// Leaves a path of the target as it is, with everything below it.
    fn keep(&mut self, path: NameBytes) {
        // Protect the parent from removal, and skip a directory's contents. The root's path is
        // empty.
        self.pin_parent(&path);
        let is_directory = path.is_empty() || path.ends_with(b"/");
        self.skipped = if is_directory { Some(path) } else { None };
    }

    /// Reports that a file cannot take the place of a directory.
    fn refuse(&mut self, directory: &NameBytes) {
        let reason = if self.rules.deletes {
            "the target has a directory with this name that contains excluded or unreadable entries"
        } else {
            "the target has a directory with this name; --delete replaces it"
        };
        self.plan
            .failures
            .push((directory.without_slash().into(), Failure::already_exists(reason)));
    }

    /// Records that an entry of the parent directory of `path` may change.
    fn mark_parent_changed(&mut self, path: &NameBytes) {
        if let Some(directory) = self.parent_directory(path) {
            directory.may_change = true;
        }
    }

    /// Keeps the parent directory of `path` from being removed.
    fn pin_parent(&mut self, path: &NameBytes) {
        if let Some(directory) = self.parent_directory(path) {
            directory.is_pinned = true;
        }
    }

    fn parent_directory(&mut self, path: &NameBytes) -> Option<&mut OpenDirectory> {
        let parent = parent(path);
        self.open.iter_mut().rfind(|open| *open.step.path == *parent)
    }
}

#[cfg(test)]
mod tests;
