//! Finds all files and directories in a local directory, in the order of the file system.
//!
//! Unreadable files and names that are invalid in the cluster are skipped and reported with the reason.
//! Symbolic links are found as links, or followed. One open directory per level is held in memory.

use crate::local::hard_link::LocalInode;
use crate::local::part_file::is_unfinished;
use crate::local::special_file::file_type;
use dfs_client::failure::plain;
use dfs_client::local_file::Links;
use dfs_core::name::{FileName, InvalidName};
use dfs_core::wire::metadata::{FileAttributes, FileType};
use std::fs::{DirEntry, Metadata, ReadDir};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, io};

/// An entry of a local directory tree: a file or directory to upload, or an entry that is skipped.
#[derive(Debug)]
pub enum Entry {
    File(FoundFile),
    /// A directory: its local path, its name in the cluster, and its attributes. Its entries follow, and then `End`.
    Directory(PathBuf, FileName, FileAttributes),
    /// The end of the innermost directory.
    End,
    Skipped(PathBuf, Reason),
}

/// A local file of any type.
#[derive(Debug)]
pub struct FoundFile {
    pub path: PathBuf,
    /// Its name in the cluster.
    pub name: FileName,
    pub attributes: FileAttributes,
    /// The size in bytes when it was found.
    pub size: u64,
    /// The path that a symbolic link contains. Empty for other files.
    pub target: PathBuf,
    pub inode: LocalInode,
    /// Number of names of the inode. A symbolic link that is followed is not one of them, and has 1.
    pub links: u64,
}

/// Why an entry of a local directory tree is skipped.
#[derive(Debug)]
pub enum Reason {
    /// The file was replaced by a symbolic link after it was found.
    Link,
    /// A symbolic link to a directory that contains the link.
    Loop,
    InvalidName(InvalidName),
    Unreadable(io::Error),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Link => f.write_str("a symbolic link has replaced it"),
            Reason::Loop => f.write_str("it is a symbolic link to a directory above it"),
            Reason::InvalidName(invalid) => invalid.fmt(f),
            Reason::Unreadable(cause) => write!(f, "cannot read it: {}", plain(cause)),
        }
    }
}

/// Iterates over all entries of a local directory tree, except unfinished downloads. Each step may block the thread.
#[derive(Debug)]
pub struct Walk {
    /// The open directories from the root down, each with its local path and its name in the cluster.
    open: Vec<(ReadDir, PathBuf, FileName)>,
    /// The entry to return before more are read.
    pending: Option<Entry>,
    links: Links,
}

impl Walk {
    /// Opens the local directory `root`, which has the name `name` in the cluster. `links` says whether to follow the
    /// symbolic links in it.
    pub fn begin(root: &Path, name: &FileName, links: Links) -> io::Result<Walk> {
        let open = vec![(root.read_dir()?, root.to_owned(), name.clone())];
        let root = Entry::Directory(root.to_owned(), name.clone(), attributes(&root.metadata()?)?);
        Ok(Walk { open, pending: Some(root), links })
    }

    /// Returns the next `count` entries of the directory tree, or fewer at the end.
    pub fn next_entries(&mut self, count: usize) -> Vec<Entry> {
        self.by_ref().take(count).collect()
    }

    /// Finds out what an entry is. If it is a directory, opens it for the next calls.
    fn visit(&mut self, entry: &DirEntry, parent: &FileName) -> Result<Entry, Reason> {
        let path = entry.path();
        let own = entry.metadata().map_err(Reason::Unreadable)?;
        let (metadata, links) = match self.links {
            Links::Followed if own.is_symlink() => (path.metadata().map_err(Reason::Unreadable)?, 1),
            _ => (own.clone(), own.nlink()),
        };
        let attributes = attributes(&metadata).map_err(Reason::Unreadable)?;
        let name = parent.join(entry.file_name().as_encoded_bytes()).map_err(Reason::InvalidName)?;
        if !metadata.is_dir() {
            let target = if metadata.is_symlink() { path.read_link() } else { Ok(PathBuf::new()) };
            let (target, inode) = (target.map_err(Reason::Unreadable)?, LocalInode::of(&metadata));
            return Ok(Entry::File(FoundFile { path, name, attributes, size: metadata.len(), target, inode, links }));
        }
        if self.links == Links::Followed && self.is_open(&path) {
            return Err(Reason::Loop);
        }
        self.open.push((path.read_dir().map_err(Reason::Unreadable)?, path.clone(), name.clone()));
        Ok(Entry::Directory(path, name, attributes))
    }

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
        if let Some(entry) = self.pending.take() {
            return Some(entry);
        }
        loop {
            let (directory, path, name) = self.open.last_mut()?;
            match directory.next() {
                None => {
                    self.open.pop();
                    return Some(Entry::End);
                }
                Some(Err(cause)) => {
                    let path = path.clone();
                    // The other entries of this directory cannot be read.
                    self.open.pop();
                    self.pending = Some(Entry::End);
                    return Some(Entry::Skipped(path, Reason::Unreadable(cause)));
                }
                Some(Ok(entry)) if is_unfinished(&entry.file_name().to_string_lossy()) => {}
                Some(Ok(entry)) => {
                    let name = name.clone();
                    return Some(
                        self.visit(&entry, &name).unwrap_or_else(|reason| Entry::Skipped(entry.path(), reason)),
                    );
                }
            }
        }
    }
}

/// Returns the attributes that a local file or directory gets in the cluster.
pub fn attributes(metadata: &Metadata) -> io::Result<FileAttributes> {
    let file_type = file_type(metadata);
    let mode = (file_type != FileType::Symlink).then(|| metadata.mode().into());
    Ok(FileAttributes { file_type, modified: metadata.modified()?.into(), accessed: None, mode, owner: None })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    fn walk(root: &Path, prefix: &str, links: Links) -> (Vec<String>, Vec<String>) {
        let walk = Walk::begin(root, &FileName::new(prefix).unwrap(), links).unwrap();
        let (mut files, mut passed, mut open) = (Vec::new(), Vec::new(), Vec::<FileName>::new());
        for entry in walk {
            match entry {
                Entry::File(FoundFile { path, name, attributes, target, .. }) => {
                    assert!(path.starts_with(root));
                    assert_eq!(name, open.last().unwrap().join(name.base()).unwrap());
                    files.push(match attributes.file_type {
                        FileType::Regular => name.to_string(),
                        FileType::Symlink => format!("{name} -> {}", target.display()),
                        special => format!("{name}: {special:?}"),
                    });
                }
                Entry::Directory(path, name, _) => {
                    assert!(path.starts_with(root));
                    files.push(format!("{name}/"));
                    open.push(name);
                }
                Entry::End => assert!(open.pop().is_some()),
                Entry::Skipped(path, reason) => {
                    passed.push(format!("{}: {reason}", path.strip_prefix(root).unwrap().to_string_lossy()));
                }
            }
        }
        assert!(open.is_empty(), "every directory ends");
        files.sort();
        passed.sort();
        (files, passed)
    }

    #[test]
    fn files_of_every_type_are_found_and_invalid_names_are_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        std::fs::create_dir_all(root.join("a/b")).unwrap();
        std::fs::create_dir(root.join("empty")).unwrap();
        for file in ["top", "a/one", "a/b/two", "a/.two.0123456789ab.7@230.part"] {
            std::fs::write(root.join(file), file).unwrap();
        }
        std::os::unix::fs::symlink("..", root.join("a/loop")).unwrap();
        std::os::unix::fs::symlink("a/b", root.join("short")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(root.join("socket")).unwrap();
        std::fs::write(root.join(OsStr::from_bytes(b"bad\xff")), "x").unwrap();
        std::fs::write(root.join("new\nline"), "x").unwrap();
        let (files, passed) = walk(root, "backup/today", Links::Refused);
        let today = |text| format!("backup/today/{text}");
        let found = [
            "",
            "a/",
            "a/b/",
            "a/b/two",
            "a/loop -> ..",
            "a/one",
            r"bad\xff",
            "empty/",
            r"new\x0aline",
            "short -> a/b",
            "socket: Socket",
            "top",
        ];
        assert_eq!(files, found.map(today));
        assert!(passed.is_empty(), "{passed:?}");
        let (files, passed) = walk(root, "backup/today", Links::Followed);
        let found = [
            "",
            "a/",
            "a/b/",
            "a/b/two",
            "a/one",
            r"bad\xff",
            "empty/",
            r"new\x0aline",
            "short/",
            "short/two",
            "socket: Socket",
            "top",
        ];
        assert_eq!(files, found.map(today));
        assert_eq!(passed[0], "a/loop: it is a symbolic link to a directory above it");
    }

    #[test]
    fn a_tree_that_is_too_deep_is_skipped_below_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let mut deep = directory.path().to_owned();
        for _ in 0..3 {
            deep.push("d");
            std::fs::create_dir(&deep).unwrap();
        }
        std::fs::write(deep.join("file"), "x").unwrap();
        let (files, passed) = walk(directory.path(), &["p"; 509].join("/"), Links::Refused);
        assert!(files.iter().all(|name| name.ends_with('/')));
        assert_eq!(passed.len(), 1);
        assert!(passed[0].ends_with("more than 512 components"), "{passed:?}");
    }

    #[test]
    fn hard_links_are_counted_but_followed_links_are_not() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        std::fs::write(root.join("a"), "x").unwrap();
        std::fs::hard_link(root.join("a"), root.join("b")).unwrap();
        std::os::unix::fs::symlink("a", root.join("c")).unwrap();
        let walk = Walk::begin(root, &FileName::new("p").unwrap(), Links::Followed).unwrap();
        let file = |entry| if let Entry::File(file) = entry { Some((file.name, file.inode, file.links)) } else { None };
        let mut files: Vec<_> = walk.filter_map(file).collect();
        files.sort();
        assert_eq!(files[0].1, files[1].1);
        assert_eq!(files.iter().map(|file| file.2).collect::<Vec<_>>(), [2, 2, 1]);
    }

    #[test]
    fn few_entries_are_taken_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        (1..10).for_each(|file| std::fs::write(directory.path().join(file.to_string()), "x").unwrap());
        let mut walk = Walk::begin(directory.path(), &FileName::new("p").unwrap(), Links::Refused).unwrap();
        let sizes: Vec<usize> = std::iter::repeat_with(|| walk.next_entries(4).len()).take(4).collect();
        assert_eq!(sizes, [4, 4, 3, 0]);
    }
}
