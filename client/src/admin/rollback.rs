//! Rolls a directory back to a snapshot.
//!
//! A rollback visits only the names that differ, and transfers no file contents. Each step compares
//! one name's *past* entry, in the snapshot, with its *live* entry, so an interrupted run can be
//! repeated.
//!
//! Directories with grants, a quota or snapshots of their own stay where they are, unless the
//! rollback undoes a mirror's round.

mod directory;
mod file;
mod names;
mod plan;
mod removal;

use super::former_access::{PinnedDirectories, restore_facts};
use super::mirror::set_mirrored_attributes;
use crate::files::error::ClientError;
use crate::files::tree::Tree;
use crate::files::tree::snapshot::Snapshots;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::{
    DifferenceKind, DirectoryInfo, DirectorySetting, FileInfo, FileTarget, ListEntry, ListLevel,
    SNAPSHOTS_DIRECTORY, SetMirroredFacts, SnapshotRefusal,
};
use plan::{Depth, PendingNames, inodes_of};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of passes that move renamed directories back. Any left over are copied.
const MOVE_ROUNDS_MAX: usize = 8;
/// The mode of a file or directory while neither its past nor its live permissions are safe.
const CLOSED_MODE: u32 = 0;

/// What [`Snapshots::roll_back`] restores.
#[derive(Clone, Debug)]
pub struct RollbackRequest {
    /// The name of the snapshot.
    pub snapshot: String,
    /// The file or directory to restore, relative to the snapshot. `None` restores everything.
    pub part: Option<FileName>,
    /// An unused full path to copy the snapshot to. `None` restores in place.
    pub to: Option<FileName>,
}

/// What a rollback has changed.
#[derive(Debug, Default)]
pub struct Rollback {
    /// Number of file names whose contents or attributes were restored.
    pub files: u64,
    /// Number of files and directories that the snapshot lacks. They are in the trash.
    pub removed: u64,
    /// The names that could not be restored, relative to the restored directory, and why.
    ///
    /// The names below a failed directory are not tried, and not listed.
    pub failed: BTreeMap<NameBytes, ClientError>,
    /// The directories that are new since the snapshot, by full path, each with the settings that
    /// the snapshot's directory had.
    pub missing_settings: BTreeMap<NameBytes, Vec<DirectorySetting>>,
    /// The full paths of the directories that the snapshot lacks, but that stay because they are
    /// buckets, or have grants, a quota or snapshots.
    pub kept_directories: BTreeSet<NameBytes>,
    /// The full paths of the files that a mount had not finished when the snapshot was taken.
    pub unfinished_files: BTreeSet<NameBytes>,
}

/// The error for a rollback that did not restore all names.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} not restored; the first is {}: {cause}",
    count(*failed_names, "name was", "names were"),
    if first_name.is_empty() { "the target itself".to_owned() } else { first_name.to_string() }
)]
pub struct IncompleteRollback {
    /// Number of names that were not restored.
    pub failed_names: u64,
    /// The first of these names, relative to the restored directory.
    pub first_name: NameBytes,
    /// Why the first name was not restored.
    pub cause: Box<ClientError>,
}

impl Rollback {
    /// Fails unless all names were restored.
    ///
    /// # Errors
    /// [`Rollback::failed`] is not empty.
    pub fn check(mut self) -> Result<(), IncompleteRollback> {
        let failed_names = self.failed.len() as u64;

        match self.failed.pop_first() {
            Some((first_name, cause)) => {
                Err(IncompleteRollback { failed_names, first_name, cause: Box::new(cause) })
            }
            None => Ok(()),
        }
    }
}

impl Snapshots {
    /// Restores a snapshot or a part of it. Calls `progress` for each name.
    ///
    /// # Errors
    /// The snapshot or the part does not exist, `to` exists, the part's parents cannot be restored,
    /// the snapshot is deleted meanwhile, or the cluster does not respond. A refused change does
    /// not stop the others.
    pub async fn roll_back(
        &self,
        request: &RollbackRequest,
        progress: &impl Fn(),
    ) -> Result<Rollback, ClientError> {
        let part = request.part.as_ref().map_or(&[][..], FileName::as_bytes);
        let live_root = match &request.to {
            Some(destination) => destination.as_bytes().to_vec(),
            None => join(self.prefix(), part),
        };
        let snapshots = self.pinning();
        let mut run = RollbackRun {
            tree: snapshots.tree.in_operation(self.tree.operation()),
            past_root: self.past_name(request),
            live_root,
            part: part.to_vec(),
            is_copy: request.to.is_some(),
            shared_inodes: BTreeSet::new(),
            unlinked_inodes: BTreeSet::new(),
            restored_links: BTreeMap::new(),
            foreign_directories: BTreeSet::new(),
            pins: PinnedDirectories::default(),
            missing_files: BTreeMap::new(),
            directories: BTreeMap::new(),
            report: Rollback::default(),
        };

        let names = if let Some(destination) = &request.to {
            run.check_copy(request, destination).await?;

            // Copy the root with everything below it.
            PendingNames::from([(Vec::new(), Depth::Tree)])
        } else {
            let mut differences = snapshots.plan_rollback(request).await?;
            Box::pin(run.restore_parents(b"")).await?;

            // Move renamed directories back first, so that their entries need not be restored one
            // by one.
            for _ in 0..MOVE_ROUNDS_MAX {
                if !run.move_back(&differences, part).await? {
                    break;
                }
                differences = snapshots.plan_rollback(request).await?;
            }

            // Pin only the part's own parents again: the moves have changed other paths.
            Box::pin(run.restore_parents(b"")).await?;

            // Find the inodes that are unsafe to reuse. A modified one may have hard links outside
            // the restored part, and a removed one may get its old name back.
            if request.part.is_some() {
                run.shared_inodes = inodes_of(&differences, &DifferenceKind::Modified);
            }
            run.unlinked_inodes = inodes_of(&differences, &DifferenceKind::Removed);
            run.affected_names(&differences, part)
        };

        run.restore(names, progress).await?;
        Ok(run.report)
    }

    /// Returns the path of the directory that has the snapshots. It is empty for the root.
    fn prefix(&self) -> &[u8] {
        self.directory.as_ref().map_or(&[], FileName::as_bytes)
    }

    /// Returns the full path of the requested snapshot, or of the requested part in it.
    fn past_name(&self, request: &RollbackRequest) -> Vec<u8> {
        let snapshot =
            join(&join(self.prefix(), SNAPSHOTS_DIRECTORY.as_bytes()), request.snapshot.as_bytes());
        join(&snapshot, request.part.as_ref().map_or(&[], FileName::as_bytes))
    }
}

/// Joins two paths with a slash. Either may be empty.
fn join(directory: &[u8], name: &[u8]) -> Vec<u8> {
    [directory, name].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(&b'/')
}

/// Returns `name` relative to `directory`, or `None` if it is outside.
fn relative_to<'n>(name: &'n [u8], directory: &[u8]) -> Option<&'n [u8]> {
    let rest = name.strip_prefix(directory)?;
    if directory.is_empty() || rest.is_empty() { Some(rest) } else { rest.strip_prefix(b"/") }
}

/// Returns the directories above a relative name, beginning with the empty name of the root.
fn ancestors(name: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    let ends = (0..name.len()).filter(move |index| *index == 0 || name[*index] == b'/');
    ends.map(move |end| &name[..end])
}

/// A rollback in progress. Its names are relative to both `past_root` and `live_root`.
struct RollbackRun {
    tree: Tree,
    /// The full path of the restored file or directory in the snapshot.
    past_root: Vec<u8>,
    /// The full path that it is restored to.
    live_root: Vec<u8>,
    /// Its path relative to the snapshot.
    part: Vec<u8>,
    /// True if the snapshot is copied to a new path. No existing file is reused then.
    is_copy: bool,
    /// The modified inodes that may also have names outside of `live_root`.
    ///
    /// Those names must keep their current bytes.
    shared_inodes: BTreeSet<InodeId>,
    /// The inodes that have lost a name since the snapshot.
    ///
    /// They may get that name back, so they cannot be reused for another file.
    unlinked_inodes: BTreeSet<InodeId>,
    /// Maps the original inode of each restored hard-linked file to its live inode.
    restored_links: BTreeMap<InodeId, InodeId>,
    /// Other users' directories whose removal was tried. One with a quota, for example, stays.
    foreign_directories: BTreeSet<InodeId>,
    pins: PinnedDirectories,
    /// The listed files of directories that this run has created. They need no lookup.
    missing_files: BTreeMap<Vec<u8>, FileInfo>,
    /// The directories whose attributes are restored at the end.
    directories: BTreeMap<Vec<u8>, DirectoryInfo>,
    report: Rollback,
}

impl RollbackRun {
    /// Returns true if the result must match the snapshot exactly, including digests and mtimes.
    ///
    /// That is required when a mirror undoes an unfinished round, the only rollback that runs in a
    /// session.
    fn is_exact(&self) -> bool {
        self.tree.session.is_some()
    }

    /// Looks up `name` in the snapshot.
    async fn find_past(&self, name: &[u8]) -> Result<Option<ListEntry>, ClientError> {
        self.tree.find(FileName::new(join(&self.past_root, name))?).await
    }

    /// Looks up `name` in the current tree.
    async fn find_live(&self, name: &[u8]) -> Result<Option<ListEntry>, ClientError> {
        let path = join(&self.live_root, name);
        if path.is_empty() {
            return self.tree.find(FileTarget::Inode(InodeId::ROOT)).await;
        }
        self.pins.resolve(&FileName::new(path)?).find(&self.tree).await
    }

    /// Checks that the snapshot or part to copy exists, and that `destination` does not.
    async fn check_copy(
        &self,
        request: &RollbackRequest,
        destination: &FileName,
    ) -> Result<(), ClientError> {
        // The empty name stands for the root of the copy: first in the snapshot, then in the
        // current tree.
        if self.find_past(b"").await?.is_none() {
            return Err(match request.part {
                Some(_) => {
                    ClientError::NotFound { target: FileName::new(self.past_root.clone())?.into() }
                }
                None => ClientError::Refused(SnapshotRefusal::NoSuchSnapshot.into()),
            });
        }

        if self.find_live(b"").await?.is_some() {
            return Err(ClientError::NameExists { name: destination.clone() });
        }
        Ok(())
    }

    /// Lists all entries of the directory with this full path.
    async fn entries(&self, directory: &[u8]) -> Result<Vec<ListEntry>, ClientError> {
        let prefix = if directory.is_empty() {
            NameBytes::default()
        } else {
            NameBytes::concat(&[directory, b"/"])
        };
        let mut request = ListLevel { start: InodeId::ROOT, prefix, after: None, limit: u32::MAX };
        let mut entries = Vec::new();

        loop {
            let page = self.tree.list_level_page(&request).await?;
            request.after = page.entries.last().map(ListEntry::text);
            entries.extend(page.entries);
            if !page.more || request.after.is_none() {
                return Ok(entries);
            }
        }
    }

    /// Restores times, mode, owner and extended attributes. Returns true if any were set.
    async fn restore_attributes(
        &self,
        live: &ListEntry,
        past: &ListEntry,
    ) -> Result<bool, ClientError> {
        // A mirror's rollback sets everything with one request, including the digests.
        if self.is_exact()
            && let Some(revision) = past.in_snapshot()
        {
            let digests = self.tree.trace(revision).await?.and_then(|trace| trace.digests);
            let request = SetMirroredFacts {
                inode: live.inode(),
                attributes: past.attributes(),
                extended: past.extended().clone(),
                digests,
                is_kept: !matches!(
                    past,
                    ListEntry::Directory(DirectoryInfo { is_kept: false, .. })
                ),
            };
            set_mirrored_attributes(&self.tree, request).await?;
            return Ok(true);
        }

        restore_facts(&self.tree, live, past).await
    }
}

fn is_directory(entry: &ListEntry) -> bool {
    matches!(entry, ListEntry::Directory(_))
}
