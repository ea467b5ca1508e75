//! The things that change in the hot tree, and what each of their versions looks like.

use super::HotMount;
use crate::check::freshness::Versions;
use bytes::Bytes;
use dfs_client::InodeId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The way in which a subject changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// A file grows by a byte.
    Append,
    /// A file grows by a byte, through a hard link in another directory.
    AppendToLink,
    /// A file that is one byte longer takes over a name.
    Replace,
    /// A file is deleted and created in turns.
    Recreate,
    /// A file gets the next name.
    Rename,
    /// A directory gets the next name.
    MoveDirectory,
    /// The directory gains a subdirectory, which raises its link count.
    AddDirectory,
    /// The guest loses and regains the right to read a file.
    Regrant,
}

impl ChangeKind {
    pub const ALL: [ChangeKind; 8] = [
        ChangeKind::Append,
        ChangeKind::AppendToLink,
        ChangeKind::Replace,
        ChangeKind::Recreate,
        ChangeKind::Rename,
        ChangeKind::MoveDirectory,
        ChangeKind::AddDirectory,
        ChangeKind::Regrant,
    ];
}

/// A read of a subject. Each variant has a path.
#[derive(Clone, Debug)]
pub(super) enum Probe {
    Exists(String),
    Size(String),
    Links(String),
    Open(String),
    Content(String),
    List(String),
}

/// The result of a [`Probe`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Observation {
    Present,
    Absent,
    Denied,
    Size(u64),
    Links(u64),
    Content(Bytes),
    Names(BTreeSet<String>),
}

/// A directory that one writer at a time changes. Most kinds have at most one entry.
pub struct Subject {
    pub kind: ChangeKind,
    /// The directory's absolute path in the mounts.
    pub directory: String,
    pub(super) inode: InodeId,
    pub(super) versions: RefCell<Versions>,
    /// The mount whose change has begun and not succeeded. It may show that change early.
    pub(super) author: Cell<Option<HotMount>>,
    /// True after a failed change. It can take effect at any time, so no other one may follow.
    pub is_abandoned: Cell<bool>,
    /// When each mount's kernel last received a listing of the directory.
    pub(super) listed_at: RefCell<BTreeMap<HotMount, Instant>>,
    /// For each [`HotMount`], stands in for the locks that Linux takes on the file's pages.
    pub(super) page_locks: [Mutex<()>; HotMount::ALL.len()],
}

impl Subject {
    pub(super) fn new(kind: ChangeKind, directory: String, inode: InodeId) -> Subject {
        Subject {
            kind,
            directory,
            inode,
            versions: RefCell::new(Versions::new()),
            author: Cell::new(None),
            is_abandoned: Cell::new(false),
            listed_at: RefCell::default(),
            page_locks: Default::default(),
        }
    }

    /// Expects the first version again, after a recovery has undone all changes.
    pub fn rewind(&self) {
        self.versions.replace(Versions::new());
    }

    /// Returns true if a change has begun that no client knows of yet.
    pub fn is_changing(&self) -> bool {
        let versions = self.versions.borrow();
        versions.known.number < versions.latest && !self.is_abandoned.get()
    }

    /// Returns the path of the entry in a version.
    pub fn path(&self, version: u64) -> String {
        format!("{}/{}", self.directory, self.name(version))
    }

    /// Returns a directory for the subject's hard link or temporary file. No reader uses it.
    pub(super) fn side_directory(&self) -> String {
        format!("{}-side", self.directory)
    }

    fn name(&self, version: u64) -> String {
        match self.kind {
            ChangeKind::Rename => format!("f{version}"),
            ChangeKind::MoveDirectory | ChangeKind::AddDirectory => format!("d{version}"),
            _ => "f".to_owned(),
        }
    }

    /// Returns the file's content in a version.
    pub(super) fn content(&self, version: u64) -> Bytes {
        match self.kind {
            ChangeKind::Append | ChangeKind::AppendToLink | ChangeKind::Replace => {
                vec![b'x'; version as usize].into()
            }
            _ => Bytes::new(),
        }
    }

    /// Returns the reads that can tell the latest versions apart.
    ///
    /// The listing comes last, so that the next reads find its names in the kernel.
    pub(super) fn probes(&self) -> Vec<Probe> {
        let latest = self.versions.borrow().latest;
        let path = self.path(latest);

        let mut probes = match self.kind {
            ChangeKind::Append | ChangeKind::AppendToLink | ChangeKind::Replace => {
                vec![Probe::Size(path.clone()), Probe::Content(path)]
            }
            ChangeKind::Rename | ChangeKind::MoveDirectory => {
                (latest - 1..=latest + 1).map(|version| Probe::Exists(self.path(version))).collect()
            }
            ChangeKind::AddDirectory => return vec![Probe::Links(self.directory.clone())],
            ChangeKind::Recreate => vec![Probe::Exists(path)],
            ChangeKind::Regrant => vec![Probe::Open(path)],
        };
        probes.push(Probe::List(self.directory.clone()));
        probes
    }

    /// Returns what a read shows in a version.
    pub(super) fn expected(&self, probe: &Probe, version: u64) -> Observation {
        // Even versions lack the file or the right that comes and goes.
        let is_even = version.is_multiple_of(2);
        let exists = !(self.kind == ChangeKind::Recreate && is_even);

        match probe {
            Probe::Exists(path) if exists && *path == self.path(version) => Observation::Present,
            Probe::Exists(_) => Observation::Absent,
            Probe::Open(_) if is_even => Observation::Denied,
            Probe::Open(_) => Observation::Present,
            Probe::Size(_) => Observation::Size(version),
            Probe::Links(_) => Observation::Links(version + 2),
            Probe::Content(_) => Observation::Content(self.content(version)),
            Probe::List(_) => {
                Observation::Names(exists.then(|| self.name(version)).into_iter().collect())
            }
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({:?}, inode {})", self.directory, self.kind, self.inode.0)
    }
}
