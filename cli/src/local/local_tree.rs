//! Finds all files and directories in a local directory, in the order of the file system.
//!
//! Special files, unreadable files and names that are invalid in the cluster are skipped and reported with the reason.
//! Symbolic links are found as links, or followed. One open directory per level is held in memory.

use crate::command::failure::plain;
use crate::local::local_file::Links;
use crate::local::part_file::is_unfinished;
use dfs_core::limit::NAME_BYTES_MAX;
use dfs_core::name::{FileName, InvalidName};
use std::fmt;
use std::fs::{DirEntry, FileType, ReadDir};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// An entry of a local directory tree: a file or directory to upload, or an entry that is skipped.
#[derive(Debug)]
pub enum Entry {
    /// A regular file: its local path, and its name in the cluster.
    File(PathBuf, FileName),
    /// A directory: its local path, and its name in the cluster. Its entries follow.
    Directory(PathBuf, FileName),
    /// A symbolic link: its local path, its name in the cluster, and the path that it contains.
    Link(PathBuf, FileName, PathBuf),
    Skipped(PathBuf, Reason),
}

/// Why an entry of a local directory tree is skipped.
#[derive(Debug)]
pub enum Reason {
    /// The file was replaced by a symbolic link after it was found.
    Link,
    /// A symbolic link to a directory that contains the link.
    Loop,
    /// A device, a pipe or a socket. The text says which, such as `a socket`.
    Special(&'static str),
    NotText,
    InvalidName(InvalidName),
    TooDeep,
    Unreadable(io::Error),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Link => f.write_str("a symbolic link has replaced it"),
            Reason::Loop => f.write_str("it is a symbolic link to a directory above it"),
            Reason::Special(what) => write!(f, "it is {what}"),
            Reason::NotText => f.write_str("its name is not valid UTF-8"),
            Reason::InvalidName(invalid) => invalid.fmt(f),
            Reason::TooDeep => write!(f, "names below it would be longer than {NAME_BYTES_MAX} bytes"),
            Reason::Unreadable(cause) => write!(f, "cannot read it: {}", plain(cause)),
        }
    }
}

/// Iterates over all entries of a local directory tree, except unfinished downloads. Each step may block the thread.
#[derive(Debug)]
pub struct Walk {
    /// The open directories from the root down, each with its local path and its name in the cluster.
    open: Vec<(ReadDir, PathBuf, String)>,
    /// The root, until it was returned.
    root: Option<Entry>,
    links: Links,
}

impl Walk {
    /// Opens the local directory `root`, which has the name `name` in the cluster. `links` says whether to follow the
    /// symbolic links in it.
    pub fn begin(root: &Path, name: &FileName, links: Links) -> io::Result<Walk> {
        let open = vec![(root.read_dir()?, root.to_owned(), name.to_string())];
        Ok(Walk { open, root: Some(Entry::Directory(root.to_owned(), name.clone())), links })
    }

    /// Returns the next `count` entries of the directory tree, or fewer at the end.
    pub fn next_entries(&mut self, count: usize) -> Vec<Entry> {
        self.by_ref().take(count).collect()
    }

    /// Finds out what an entry is. If it is a directory, opens it for the next calls.
    fn visit(&mut self, entry: &DirEntry, parent: &str) -> Entry {
        let path = entry.path();
        let passed = |reason| Entry::Skipped(path.clone(), reason);
        let kind = match self.links {
            Links::Followed => path.metadata().map(|found| found.file_type()),
            Links::Refused => entry.file_type(),
        };
        let kind = match kind {
            Ok(kind) => kind,
            Err(cause) => return passed(Reason::Unreadable(cause)),
        };
        if let Some(reason) = unsuitable(kind) {
            return passed(reason);
        }
        let base = entry.file_name();
        let Some(base) = base.to_str() else { return passed(Reason::NotText) };
        let text = format!("{parent}/{base}");
        if kind.is_dir() && text.len() + 2 > NAME_BYTES_MAX {
            return passed(Reason::TooDeep);
        }
        let name = match FileName::new(text.clone()) {
            Ok(name) => name,
            Err(invalid) => return passed(Reason::InvalidName(invalid)),
        };
        if kind.is_file() {
            return Entry::File(path, name);
        }
        if kind.is_symlink() {
            return match path.read_link() {
                Ok(target) => Entry::Link(path, name, target),
                Err(cause) => passed(Reason::Unreadable(cause)),
            };
        }
        if self.links == Links::Followed && self.is_open(&path) {
            return passed(Reason::Loop);
        }
        match path.read_dir() {
            Ok(directory) => {
                self.open.push((directory, path.clone(), text));
                Entry::Directory(path, name)
            }
            Err(cause) => passed(Reason::Unreadable(cause)),
        }
    }
}

impl Walk {
    /// True if a path leads to one of the open directories.
    fn is_open(&self, path: &Path) -> bool {
        let identity = |path: &Path| path.metadata().map(|found| (found.dev(), found.ino())).ok();
        let own = identity(path);
        own.is_some() && self.open.iter().any(|(_, open, _)| identity(open) == own)
    }
}

impl Iterator for Walk {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        if let Some(root) = self.root.take() {
            return Some(root);
        }
        loop {
            let (directory, path, name) = self.open.last_mut()?;
            match directory.next() {
                None => {
                    self.open.pop();
                }
                Some(Err(cause)) => {
                    let path = path.clone();
                    // The other entries of this directory cannot be read.
                    self.open.pop();
                    return Some(Entry::Skipped(path, Reason::Unreadable(cause)));
                }
                Some(Ok(entry)) if entry.file_name().to_str().is_some_and(is_unfinished) => {}
                Some(Ok(entry)) => {
                    let name = name.clone();
                    return Some(self.visit(&entry, &name));
                }
            }
        }
    }
}

/// Returns the reason to skip an entry of this type. Returns `None` for files, directories and symbolic links.
fn unsuitable(kind: FileType) -> Option<Reason> {
    if kind.is_file() || kind.is_dir() || kind.is_symlink() {
        None
    } else if kind.is_fifo() {
        Some(Reason::Special("a named pipe"))
    } else if kind.is_socket() {
        Some(Reason::Special("a socket"))
    } else {
        Some(Reason::Special("a device"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    fn walk(root: &Path, prefix: &str, links: Links) -> (Vec<String>, Vec<String>) {
        let walk = Walk::begin(root, &FileName::new(prefix).unwrap(), links).unwrap();
        let (mut files, mut passed) = (Vec::new(), Vec::new());
        for entry in walk {
            match entry {
                Entry::File(path, name) => {
                    assert!(path.starts_with(root));
                    files.push(name.to_string());
                }
                Entry::Directory(path, name) => {
                    assert!(path.starts_with(root));
                    files.push(format!("{name}/"));
                }
                Entry::Link(_, name, target) => files.push(format!("{name} -> {}", target.display())),
                Entry::Skipped(path, reason) => {
                    passed.push(format!("{}: {reason}", path.strip_prefix(root).unwrap().to_string_lossy()));
                }
            }
        }
        files.sort();
        passed.sort();
        (files, passed)
    }

    #[test]
    fn files_are_found_and_everything_else_is_skipped_by_name() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        std::fs::create_dir(root.join("empty")).unwrap();
        for file in ["top", "a/one", "a/b/two", "a/.two.0123456789ab.7.part"] {
            std::fs::write(root.join(file), file).unwrap();
        }
        std::os::unix::fs::symlink("..", root.join("a/loop")).unwrap();
        std::os::unix::fs::symlink("a/b", root.join("short")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(root.join("socket")).unwrap();
        std::fs::write(root.join(OsStr::from_bytes(b"bad\xff")), "x").unwrap();
        std::fs::write(root.join("new\nline"), "x").unwrap();
        let (files, passed) = walk(root, "backup/today", Links::Refused);
        let today = |text| format!("backup/today/{text}");
        let found = ["", "a/", "a/b/", "a/b/two", "a/loop -> ..", "a/one", "empty/", "short -> a/b", "top"];
        assert_eq!(files, found.map(today));
        assert_eq!(passed.len(), 3, "{passed:?}");
        assert!(passed[0].ends_with("its name is not valid UTF-8"), "{passed:?}");
        assert!(passed[1].ends_with("a name must not have control characters"), "{passed:?}");
        assert_eq!(passed[2], "socket: it is a socket");
        let (files, passed) = walk(root, "backup/today", Links::Followed);
        let found = ["", "a/", "a/b/", "a/b/two", "a/one", "empty/", "short/", "short/two", "top"];
        assert_eq!(files, found.map(today));
        assert_eq!(passed[0], "a/loop: it is a symbolic link to a directory above it");
    }

    #[test]
    fn a_tree_that_is_too_deep_is_skipped_where_names_become_too_long() {
        let directory = tempfile::tempdir().unwrap();
        let mut deep = directory.path().to_owned();
        for _ in 0..6 {
            deep.push("d".repeat(200));
            std::fs::create_dir(&deep).unwrap();
        }
        std::fs::write(deep.join("file"), "x").unwrap();
        let (files, passed) = walk(directory.path(), "p", Links::Refused);
        assert!(files.iter().all(|name| name.ends_with('/')));
        assert_eq!(passed.len(), 1);
        assert!(passed[0].ends_with("longer than 1024 bytes"), "{passed:?}");
    }

    #[test]
    fn few_entries_are_taken_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        (1..10).for_each(|file| std::fs::write(directory.path().join(file.to_string()), "x").unwrap());
        let mut walk = Walk::begin(directory.path(), &FileName::new("p").unwrap(), Links::Refused).unwrap();
        let sizes: Vec<usize> = std::iter::repeat_with(|| walk.next_entries(4).len()).take(4).collect();
        assert_eq!(sizes, [4, 4, 2, 0]);
    }
}
