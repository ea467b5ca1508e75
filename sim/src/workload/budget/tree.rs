//! Generates the trees on which programs run, and checks what the programs see of them.
//!
//! Source files are smaller than real ones, because their bytes cost CPU time and change no count.

use super::ensure;
use crate::check::verdict::{AnyError, Verdict};
use crate::workload::content::Content;
use crate::workload::mount::Thread;
use crate::world::random::Seed;
use bytes::Bytes;
use dfs_client::{Client, FileName, UploadRequest};
use dfs_core::model::EntryKind;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, FileType};
use dfs_mount::Errno;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};

/// The directory that contains the whole tree. All paths start at the mount point.
pub const TOP: &str = "/tree";
pub const GIT: &str = "/tree/.git";
pub const VENV: &str = "/tree/venv";
pub const PACKAGES: &str = "/tree/venv/lib/python3.11/site-packages";
/// The only symbolic link.
pub const INTERPRETER: &str = "/tree/venv/bin/python";

/// The files in [`GIT`], in the order in which `git status` reads them.
pub const GIT_FILES: [&str; 6] =
    ["HEAD", "config", "refs/heads/main", "index", "objects/pack/1.idx", "objects/pack/1.pack"];
/// The modules of each Python package.
pub const MODULES: [&str; 10] = ["__init__", "a", "b", "c", "d", "e", "f", "g", "h", "i"];

const SOURCE_BYTES: u64 = 300;
const FILES_PER_DIRECTORY: usize = 10;
/// Maximum number of components in the path of a source directory.
const DEPTH_MAX: usize = 6;
const UPLOADS_IN_FLIGHT: usize = 16;

/// The expected files and directories, by their paths.
#[derive(Default)]
pub struct FileTree {
    pub files: BTreeMap<String, Bytes>,
    pub directories: BTreeMap<String, BTreeSet<String>>,
}

impl FileTree {
    /// Generates source files in nested directories. The tree does not depend on the run's seed.
    pub fn sources(file_count: usize) -> FileTree {
        let mut random = Seed::new(1).random();
        let mut directories = vec![format!("{TOP}/src")];
        while directories.len() < file_count / FILES_PER_DIRECTORY {
            let parent = &directories[random.index(directories.len())];
            if parent.matches('/').count() < DEPTH_MAX {
                let path = format!("{parent}/{:04x}", random.index(1 << 16));
                directories.push(path);
            }
        }

        let mut tree = FileTree::default();
        for number in 0..file_count {
            let directory = &directories[random.index(directories.len())];
            let path = format!("{directory}/{:04x}-{number}.c", random.index(1 << 16));
            tree.add(&path, random.within(1..=2 * SOURCE_BYTES));
        }
        tree
    }

    /// Generates a git repository with sources. A fifth of its files are Python's.
    pub fn project(file_count: usize) -> FileTree {
        let module_count = file_count / 10;
        let mut tree = FileTree::sources(file_count - 2 * module_count);

        for package in 0..module_count / MODULES.len() {
            for module in MODULES {
                tree.add(&format!("{PACKAGES}/p{package}/{module}.py"), SOURCE_BYTES);
                tree.add(&format!("{PACKAGES}/p{package}/__pycache__/{module}.pyc"), SOURCE_BYTES);
            }
        }
        tree.add(&format!("{VENV}/pyvenv.cfg"), SOURCE_BYTES);
        tree.insert(INTERPRETER, Bytes::from_static(b"/usr/bin/python3"));

        for name in GIT_FILES {
            tree.add(&format!("{GIT}/{name}"), SOURCE_BYTES);
        }
        tree
    }

    /// Adds a file with `size` unique bytes, and its parents.
    pub fn add(&mut self, path: &str, size: u64) {
        let mut bytes = vec![0; size as usize];
        Content::new(self.files.len() as u64, size).fill(0, &mut bytes);
        self.insert(path, bytes.into());
    }

    fn insert(&mut self, mut path: &str, content: Bytes) {
        self.files.insert(path.to_owned(), content);
        while let Some((parent, name)) = path.rsplit_once('/') {
            self.directories.entry(parent.to_owned()).or_default().insert(name.to_owned());
            path = parent;
        }
    }

    pub fn is_directory(&self, path: &str) -> bool {
        self.directories.contains_key(path)
    }

    /// Returns the paths of the files in [`TOP`], in order.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(String::as_str).filter(|path| path.starts_with(TOP))
    }

    /// Stores the tree in the directory `home`, without a mount.
    pub async fn upload(&self, client: &Client, home: &str) -> Verdict {
        let uploads = self.files.iter().map(|(path, content)| async move {
            let file_type = if path == INTERPRETER { FileType::Symlink } else { FileType::Regular };
            let attributes = FileAttributes { file_type, ..FileTime(0).into() };
            let request = UploadRequest::new(FileName::new(format!("{home}{path}"))?, attributes);

            Box::pin(client.upload(content.clone(), request)).await?;
            Ok::<(), AnyError>(())
        });

        stream::iter(uploads).buffer_unordered(UPLOADS_IN_FLIGHT).try_collect::<()>().await
    }
}

/// A thread that compares each result with the tree.
///
/// Its methods take whole paths. The kernel resolves only the part below the working directory.
pub struct CheckedThread<'t> {
    pub thread: Thread,
    pub tree: &'t FileTree,
    /// The working directory. Empty for the mount point.
    directory: String,
}

impl<'t> CheckedThread<'t> {
    pub fn new(thread: Thread, tree: &'t FileTree) -> CheckedThread<'t> {
        CheckedThread { thread, tree, directory: String::new() }
    }

    /// Starts the worker thread with this index.
    pub fn worker(&self, index: usize) -> CheckedThread<'t> {
        let thread = self.thread.worker(index);
        CheckedThread { thread, tree: self.tree, directory: self.directory.clone() }
    }

    /// Returns this thread with another working directory.
    pub async fn at(&self, path: &str) -> Result<CheckedThread<'t>, AnyError> {
        let thread = self.thread.at(self.relative(path)).await?;
        Ok(CheckedThread { thread, tree: self.tree, directory: path.to_owned() })
    }

    /// Checks whether a path exists, and a file's size.
    pub async fn stat(&self, path: &str) -> Verdict {
        let result = self.thread.stat(self.relative(path)).await;
        let is_correct = match self.tree.files.get(path) {
            Some(content) => result == Ok(content.len() as u64),
            None if self.tree.is_directory(path) => result.is_ok(),
            None => result == Err(Errno::NOENT),
        };
        ensure(is_correct, || format!("stat of {path} returned {result:?}"))
    }

    /// Checks a directory's names, and returns their paths.
    pub async fn list(&self, path: &str) -> Result<Vec<String>, AnyError> {
        let names = self.thread.list(self.relative(path)).await?;
        ensure(names == self.tree.directories[path], || format!("{path} lists {names:?}"))?;
        Ok(names.iter().map(|name| format!("{path}/{name}")).collect())
    }

    /// Checks a file's content, or a symbolic link's target.
    pub async fn read(&self, path: &str) -> Verdict {
        let content = if path == INTERPRETER {
            self.thread.read_link(self.relative(path)).await?
        } else {
            self.thread.read_file(self.relative(path)).await?
        };
        ensure(content == self.tree.files[path], || format!("{path} has the wrong content"))
    }

    pub async fn remove(&self, path: &str) -> Verdict {
        let kind =
            if self.tree.is_directory(path) { EntryKind::Directory } else { EntryKind::File };
        Ok(self.thread.remove(self.relative(path), kind).await?)
    }

    fn relative<'p>(&self, path: &'p str) -> &'p str {
        path[self.directory.len()..].trim_start_matches('/')
    }
}
