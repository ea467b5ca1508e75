//! The events and progress that a transfer reports to its caller.

use crate::side::Side;
use dfs_client::failure::Failure;
use dfs_client::report::Omissions;
use dfs_client::{FileInfo, FileName, InodeId, LostRange, NameBytes, Progress};
use std::path::Path;

/// Observes the downloads of a [`Saver`](crate::Saver). The default methods do nothing.
pub trait SaveObserver {
    /// Called when a download resumes after the first `bytes` of `file`.
    fn resuming(&self, _file: &FileInfo, _bytes: u64) {}

    /// Called for the first file that is more open than its source, because its file system has
    /// fixed permissions.
    fn too_open(&self, _path: &Path) {}

    /// Called before a local copy is compared with `file`. Returns a progress receiver.
    fn checking(&self, _file: &FileInfo) -> Box<dyn Progress> {
        Box::new(())
    }
}

/// Receives the events and the progress of a [`Transfer`](crate::Transfer).
pub trait Observer: SaveObserver {
    /// Receives the next event.
    fn report(&self, event: Event<'_>);

    /// Called when the work on a file begins. Returns the receiver of its progress.
    fn begin_file(&self) -> Box<dyn FileProgress + '_>;
}

/// Receives the progress of one file among many.
pub trait FileProgress: Progress {
    /// Called when the work on a file of `size` bytes ends, whether or not it succeeded.
    fn end(&self, size: u64);

    /// Returns how many bytes an interrupted upload had already stored.
    fn resumed_bytes(&self) -> u64;
}

impl FileProgress for () {
    fn end(&self, _: u64) {}

    fn resumed_bytes(&self) -> u64 {
        0
    }
}

/// Something that has happened in a transfer.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// The running total of the files whose contents will be copied or compared.
    Planned(TreeSize),
    /// The work on a path has ended.
    Done(PathResult<'a>),
    /// This many files are up to date, and need no work.
    Unchanged(u64),
    /// This many files and directories were not deleted, because a path failed or vanished.
    Spared(u64),
    /// These attributes of some further entries are left out.
    Omitted(Omissions),
    /// A file from the source replaced this directory, which contained this many files.
    ReplacedDirectory(&'a FileName, u64),
    /// The transfer covered only the part of this source that the user may list.
    PartlyHidden(&'a Side),
    /// More than this many files have hard links, so some become copies.
    TooManyHardLinks(usize),
}

/// The result for one path.
#[derive(Clone, Copy, Debug)]
pub struct PathResult<'a> {
    /// The path relative to the root.
    ///
    /// A directory's path ends with a slash, and the root's path is empty.
    pub path: &'a NameBytes,
    /// The file's inode: in the source if that is a cluster, otherwise in the target.
    pub id: Option<InodeId>,
    /// The file's size. Absent for directories and deletions.
    pub bytes: Option<u64>,
    /// The outcome, or the reason for the failure.
    pub result: &'a Result<Transferred, Failure>,
}

/// What was done for a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The file was created or replaced.
    Copied,
    /// Every byte of the file was read and checked, but not saved.
    Verified,
    /// The target already has the same file.
    Unchanged,
    /// The name became a hard link to a file that has another name in the tree.
    Linked,
    /// Only attributes were changed.
    Updated,
    /// The directory was created.
    Created,
    /// The file or directory was deleted.
    Deleted,
    /// The file is a symbolic link that points outside of the directory, and was not restored.
    SkippedLink,
    /// The file is a device node, and was not created.
    SkippedDevice,
    /// The entry was deleted from a mirror's source after the scan. The target is unchanged.
    Vanished,
}

/// The result of successfully transferring one path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transferred {
    /// How the target changed.
    pub outcome: Outcome,
    /// Number of bytes that an interrupted earlier run had already transferred.
    pub resumed_bytes: u64,
    /// The ranges for which a salvage saved zeros.
    pub lost: Vec<LostRange>,
}

impl From<Outcome> for Transferred {
    fn from(outcome: Outcome) -> Transferred {
        Transferred { outcome, resumed_bytes: 0, lost: Vec::new() }
    }
}

/// The number and total size of the files in a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TreeSize {
    /// Number of files.
    pub files: u64,
    /// Total size of the files.
    pub bytes: u64,
}

impl TreeSize {
    /// Counts a file of this size.
    pub fn add_file(&mut self, bytes: u64) {
        self.files += 1;
        self.bytes = self.bytes.saturating_add(bytes);
    }
}
