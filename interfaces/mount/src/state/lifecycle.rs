//! The [`Lifecycle`] of a file in a mount: its states and their transitions.
//!
//! | from | event | to |
//! |---|---|---|
//! | `New`, `Nameless` | a commit, or another machine has created the name | `Stored` |
//! | `New` | it loses its name | `Nameless` |
//! | `Stored` | its deferred creation is lost | `Nameless` |
//! | `Stored` | a program opens it for writing, in a bucket with versioning | `Published` |
//! | `Published` | a change | `Draft` |
//! | `Draft` | the commit of `close` or `fsync` | `Published` |
//! | `Draft`, `Published` | it loses its name | `Abandoned` |
//! | `Published`, `Abandoned` | the last writer closes it | `Stored`, or `Nameless` if it was never stored |
//!
//! No `match` in this file has a wildcard, so the compiler finds every place that a new state
//! affects.

use dfs_client::{FilePath, FileRevision, InodeId, Revision};
use std::sync::Arc;

/// Whether and how an inode is stored in the cluster. This decides where its next commit goes.
#[derive(Debug)]
pub enum Lifecycle {
    /// A directory. Directories are stored or queued as soon as they are created.
    Directory,
    /// A file that a call is creating. That call's commit creates the name in the cluster.
    New(NewFile),
    /// A file that is not stored and has no name. It is stored only to free memory, or to be
    /// linked.
    Nameless,
    /// A file that is stored in the cluster, or queued for it. Commits change it in place.
    Stored(Arc<FileRevision>),
    /// The next version of a file in a versioned bucket. Only this mount sees it so far.
    Draft(Draft),
    /// A file's current version that is open for writing. The next change starts a new version.
    Published(FilePath, Arc<FileRevision>),
    /// A file version that was unlinked or lost changes while being written. It is never published.
    Abandoned(DraftBase),
}

#[derive(Debug)]
pub struct NewFile {
    pub path: FilePath,
    /// True if it was created with `O_EXCL`.
    pub is_exclusive: bool,
}

#[derive(Debug)]
pub struct Draft {
    pub path: FilePath,
    pub origin: DraftOrigin,
    pub base: DraftBase,
}

/// How a draft (a file's unpublished next version) was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DraftOrigin {
    /// A program created the file. Becomes `Changed` if another machine takes the name first.
    Created,
    /// A program created the file and then set a mode or an owner, which the new version keeps.
    CreatedAndAdjusted,
    /// A program created the file with `O_EXCL`. This empty, unfinished file holds the name, and
    /// the draft may replace no other.
    CreatedExclusively(Revision),
    /// A program changed an existing version.
    Changed,
}

/// The stored content to which the pending changes of a draft apply.
#[derive(Clone, Debug)]
pub enum DraftBase {
    Empty,
    /// An existing version of the file, whose bytes never change.
    Version(Arc<FileRevision>),
    /// A nameless inode that holds the draft's data until it is published. Commits edit it in
    /// place.
    Staged(Arc<FileRevision>),
}

/// Where an inode's name is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Naming<'a> {
    /// The cluster stores the inode's names, if it has any.
    Cluster,
    /// The name exists only in this mount, until a commit stores it.
    Pending(&'a FilePath),
    /// The inode has no name, and will not get one from a commit.
    Absent,
}

impl DraftBase {
    fn content(&self) -> Option<&Arc<FileRevision>> {
        match self {
            DraftBase::Empty => None,
            DraftBase::Version(content) | DraftBase::Staged(content) => Some(content),
        }
    }

    /// Replaces the stored content. A staged base (a nameless inode) stays staged; any other
    /// becomes a version.
    fn with_content(self, content: Arc<FileRevision>) -> DraftBase {
        match self {
            DraftBase::Empty | DraftBase::Version(_) => DraftBase::Version(content),
            DraftBase::Staged(_) => DraftBase::Staged(content),
        }
    }
}

impl Lifecycle {
    /// Returns the initial state of a file that open(2) creates in a versioned bucket.
    pub fn new_draft(path: FilePath, origin: DraftOrigin) -> Lifecycle {
        Lifecycle::Draft(Draft { path, origin, base: DraftBase::Empty })
    }

    /// Returns the stored content of a file.
    pub fn content(&self) -> Option<&Arc<FileRevision>> {
        match self {
            Lifecycle::Directory | Lifecycle::New(_) | Lifecycle::Nameless => None,
            Lifecycle::Stored(content) | Lifecycle::Published(_, content) => Some(content),
            Lifecycle::Draft(Draft { base, .. }) | Lifecycle::Abandoned(base) => base.content(),
        }
    }

    /// Returns whether the inode's name is in the cluster, only in this mount, or absent.
    pub fn naming(&self) -> Naming<'_> {
        match self {
            Lifecycle::Directory | Lifecycle::Stored(_) | Lifecycle::Published(..) => {
                Naming::Cluster
            }
            Lifecycle::New(NewFile { path, .. }) | Lifecycle::Draft(Draft { path, .. }) => {
                Naming::Pending(path)
            }
            Lifecycle::Nameless | Lifecycle::Abandoned(_) => Naming::Absent,
        }
    }

    pub fn is_new(&self) -> bool {
        matches!(self, Lifecycle::New(_))
    }

    pub fn is_draft(&self) -> bool {
        matches!(self, Lifecycle::Draft(_))
    }

    /// Returns true if the file cannot be opened again, because it has no name.
    pub fn is_unreachable(&self) -> bool {
        self.naming() == Naming::Absent
    }

    /// Returns true if the file exists only in this mount so far.
    pub fn is_local(&self) -> bool {
        match self {
            Lifecycle::New(_) | Lifecycle::Nameless | Lifecycle::Draft(_) => true,
            Lifecycle::Abandoned(base) => base.content().is_none(),
            Lifecycle::Directory | Lifecycle::Stored(_) | Lifecycle::Published(..) => false,
        }
    }

    /// Returns true if other machines can change the same inode concurrently.
    pub fn is_shared(&self) -> bool {
        match self {
            Lifecycle::Directory | Lifecycle::Stored(_) => true,
            // Without `O_EXCL`, another machine may create the same name, and both then write to
            // one file.
            Lifecycle::New(new) => !new.is_exclusive,
            Lifecycle::Nameless
            | Lifecycle::Draft(_)
            | Lifecycle::Published(..)
            | Lifecycle::Abandoned(_) => false,
        }
    }

    /// Returns true if the file is being written in a versioned bucket.
    ///
    /// Each commit may then create a new inode.
    pub fn is_versioned(&self) -> bool {
        match self {
            Lifecycle::Draft(_) | Lifecycle::Published(..) | Lifecycle::Abandoned(_) => true,
            Lifecycle::Directory
            | Lifecycle::New(_)
            | Lifecycle::Nameless
            | Lifecycle::Stored(_) => false,
        }
    }

    /// Returns the file's path if it is an unpublished version that will replace an existing one.
    pub fn replaced_path(&self) -> Option<&FilePath> {
        match self {
            Lifecycle::Draft(draft) => {
                (draft.origin == DraftOrigin::Changed).then_some(&draft.path)
            }
            Lifecycle::Directory
            | Lifecycle::New(_)
            | Lifecycle::Nameless
            | Lifecycle::Stored(_)
            | Lifecycle::Published(..)
            | Lifecycle::Abandoned(_) => None,
        }
    }

    /// Returns the empty file that holds the name of an exclusively created draft.
    pub fn placeholder(&self) -> Option<InodeId> {
        let Lifecycle::Draft(draft) = self else { return None };
        let DraftOrigin::CreatedExclusively(placeholder) = draft.origin else { return None };
        Some(placeholder.inode)
    }

    /// Sets a draft's origin, which decides whether its commit may replace a version.
    pub(super) fn set_draft_origin(&mut self, origin: DraftOrigin) {
        if let Lifecycle::Draft(draft) = self {
            draft.origin = origin;
        }
    }

    /// Adopts the file's committed content, as the cluster has reported it.
    pub(super) fn handle_content(&mut self, content: Arc<FileRevision>) {
        self.step(|lifecycle| match lifecycle {
            Lifecycle::Directory => lifecycle,
            Lifecycle::New(_) | Lifecycle::Nameless | Lifecycle::Stored(_) => {
                Lifecycle::Stored(content)
            }
            Lifecycle::Draft(draft) => {
                Lifecycle::Draft(Draft { base: draft.base.with_content(content), ..draft })
            }
            Lifecycle::Published(path, _) => Lifecycle::Published(path, content),
            Lifecycle::Abandoned(base) => Lifecycle::Abandoned(base.with_content(content)),
        });
    }

    /// Adopts the content that this mount has just committed.
    ///
    /// `has_published` is false if a draft (unpublished version) was saved to a nameless inode
    /// instead of under its name.
    pub(super) fn handle_commit(&mut self, content: Arc<FileRevision>, has_published: bool) {
        self.step(|lifecycle| match lifecycle {
            Lifecycle::Directory => lifecycle,
            Lifecycle::New(_) | Lifecycle::Nameless | Lifecycle::Stored(_) => {
                Lifecycle::Stored(content)
            }
            Lifecycle::Draft(draft) if !has_published => {
                Lifecycle::Draft(Draft { base: DraftBase::Staged(content), ..draft })
            }
            Lifecycle::Draft(Draft { path, .. }) | Lifecycle::Published(path, _) => {
                Lifecycle::Published(path, content)
            }
            Lifecycle::Abandoned(_) => Lifecycle::Abandoned(DraftBase::Staged(content)),
        });
    }

    /// Records that a program changed the file's bytes. A published version becomes a draft.
    pub(super) fn handle_change(&mut self) {
        self.step(|lifecycle| match lifecycle {
            Lifecycle::Published(path, version) => Lifecycle::Draft(Draft {
                path,
                origin: DraftOrigin::Changed,
                base: DraftBase::Version(version),
            }),
            Lifecycle::Directory
            | Lifecycle::New(_)
            | Lifecycle::Nameless
            | Lifecycle::Stored(_)
            | Lifecycle::Draft(_)
            | Lifecycle::Abandoned(_) => lifecycle,
        });
    }

    /// Records that the file lost the name under which this mount writes it.
    pub(super) fn handle_unlinked(&mut self) {
        self.step(|lifecycle| match lifecycle {
            Lifecycle::New(_) => Lifecycle::Nameless,
            Lifecycle::Draft(draft) => Lifecycle::Abandoned(draft.base),
            Lifecycle::Published(_, version) => Lifecycle::Abandoned(DraftBase::Version(version)),
            Lifecycle::Directory
            | Lifecycle::Nameless
            | Lifecycle::Stored(_)
            | Lifecycle::Abandoned(_) => lifecycle,
        });
    }

    /// Records that the deferred commit that created the file was dropped.
    pub(super) fn handle_creation_lost(&mut self) {
        *self = Lifecycle::Nameless;
    }

    /// Records that a program opened the version named `path` for writing.
    ///
    /// A file with stored content becomes `Published`, the state in which its next change starts a
    /// new version.
    pub(super) fn handle_version_opened(&mut self, path: FilePath) {
        self.step(|lifecycle| match lifecycle {
            Lifecycle::Stored(content)
            | Lifecycle::Abandoned(DraftBase::Version(content) | DraftBase::Staged(content)) => {
                Lifecycle::Published(path, content)
            }
            Lifecycle::Directory
            | Lifecycle::New(_)
            | Lifecycle::Nameless
            | Lifecycle::Draft(_)
            | Lifecycle::Published(..) => lifecycle,
            Lifecycle::Abandoned(DraftBase::Empty) => lifecycle,
        });
    }

    /// Records that the file has no more writers or pending changes.
    ///
    /// A draft remains a draft until it is published.
    pub(super) fn handle_closed(&mut self) {
        self.step(|lifecycle| match lifecycle {
            Lifecycle::Published(_, version) => Lifecycle::Stored(version),
            Lifecycle::Abandoned(base) => {
                base.content().cloned().map_or(Lifecycle::Nameless, Lifecycle::Stored)
            }
            Lifecycle::Directory
            | Lifecycle::New(_)
            | Lifecycle::Nameless
            | Lifecycle::Stored(_)
            | Lifecycle::Draft(_) => lifecycle,
        });
    }

    /// Replaces the state with `next(state)`.
    fn step(&mut self, next: impl FnOnce(Lifecycle) -> Lifecycle) {
        // `Nameless` is only a placeholder while `next` owns the old state.
        *self = next(std::mem::replace(self, Lifecycle::Nameless));
    }
}
