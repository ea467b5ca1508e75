//! Copies trees of files: to a cluster, from a cluster, within a cluster, and between two clusters.
//!
//! A [`Transfer`] has three stages. `scan` reads trees in the order of their names, with one
//! request per thousand entries. `plan` decides what to change. `run` carries that out, with the
//! operations of `side` and `update`. [`Preservation`] decides who owns the copies and may use
//! them. An [`Observer`] gets the results.
//!
//! A transfer prints nothing, keeps no database between runs, and never changes the source.

mod contents;
mod entry;
mod exclusion;
mod inherited_group;
mod local;
mod observer;
pub mod operand;
mod overlap;
mod parents;
mod plan;
mod preservation;
mod relay;
mod root;
mod run;
#[cfg(test)]
#[path = "../../../client/tests/sample/replies.rs"]
mod sample;
mod save;
mod scan;
mod side;
mod stamp;
mod stored;
mod surplus;
mod update;
mod upload;

pub use exclusion::Pattern;
pub use inherited_group::InheritedGroups;
pub use local::directory::create_directories;
pub use local::part_file::{Kept, PartFile};
pub use local::special_file::is_at as is_special_file;
pub use observer::{
    Event, FileProgress, Observer, Outcome, PathResult, SaveObserver, Transferred, TreeSize,
};
pub use preservation::{Direction, Fidelity, Preservation};
pub use relay::Relay;
pub use save::{SaveOptions, Saver, download_file, write_all};
pub use side::Side;
pub use stored::{copy_within_cluster, lost_source};
pub use upload::{UploadOptions, UploadedFile, Uploader};

use dfs_client::IfUnreadable;
use dfs_client::local_file::Links;
use dfs_transport::world::World;

/// A copy of a tree from a source to a target. At most one of the two may be local.
#[derive(Clone, Copy)]
pub struct Transfer<'a> {
    /// Tasks, clocks and entropy.
    pub world: &'a World,
    /// The tree that is read.
    pub source: &'a Side,
    /// The tree that is changed or created.
    pub target: &'a Side,
    /// The goal and the settings of the transfer.
    pub options: &'a Options,
    /// Receives the results.
    pub observer: &'a dyn Observer,
    /// Counts the bytes of downloads that are left unfinished.
    pub kept: &'a Kept,
}

impl std::fmt::Debug for Transfer<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "transfer from {} to {}", self.source, self.target)
    }
}

/// What a transfer achieves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The target becomes equal to the source. Both are scanned.
    Mirror(Comparison),
    /// The source's files are added to the target.
    ///
    /// The target is not scanned, so it may be large or contain directories that this user cannot
    /// list. Instead, each file is compared with the target's file of the same name.
    Add,
    /// The files of a cluster are read and checked. The target is not used.
    Verify,
}

/// How a mirror compares files and handles differences.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Deletes entries that exist only in the target.
    pub deletes: bool,
    /// Deletes even if the source has no files.
    pub allows_empty: bool,
    /// Keeps files that are newer in the target.
    pub keeps_newer: bool,
    /// Compares the contents of files even if their sizes and modification times are equal.
    pub compares_contents: bool,
    /// Reports the changes without making them.
    pub is_dry_run: bool,
}

/// The options of a [`Transfer`].
#[derive(Clone, Debug)]
pub struct Options {
    /// Whether to mirror, add or verify files.
    pub goal: Goal,
    /// Also sets owners, ACLs and extended attributes, on existing entries and the root too.
    pub archive: bool,
    /// Patterns for paths that are neither copied nor deleted.
    pub exclude: Vec<Pattern>,
    /// Whether symbolic links in a local source are followed.
    pub links: Links,
    /// Number of chunks of one file that are transferred at the same time.
    pub parallel: Option<usize>,
    /// How files are stored in a cluster.
    pub uploading: UploadOptions,
    /// How files are stored on this machine.
    pub saving: SaveOptions,
    /// What a download does about bytes that no replica delivers.
    pub if_unreadable: IfUnreadable,
}

impl Options {
    /// Returns the default options for a goal.
    #[must_use]
    pub fn new(goal: Goal) -> Options {
        Options {
            goal,
            archive: false,
            exclude: Vec::new(),
            links: Links::Refused,
            parallel: None,
            uploading: UploadOptions::default(),
            saving: SaveOptions::default(),
            if_unreadable: IfUnreadable::Wait,
        }
    }

    /// Returns the comparison settings of a mirror, or `None` for other goals.
    fn comparison(&self) -> Option<Comparison> {
        if let Goal::Mirror(comparison) = self.goal { Some(comparison) } else { None }
    }

    fn is_mirror(&self) -> bool {
        self.comparison().is_some()
    }

    fn is_dry_run(&self) -> bool {
        self.comparison().is_some_and(|comparison| comparison.is_dry_run)
    }
}
