//! Rolls a directory back to a snapshot.
//!
//! A rollback visits only the names that differ, and transfers no file contents. Each step compares
//! one name's *past* entry, in the snapshot, with its *live* entry, so an interrupted run can be
//! repeated.
//!
//! Directories with grants, a quota or snapshots of their own stay where they are, unless the
//! rollback undoes a mirror's round.

use super::former_access::{PinnedDirectories, admits_more, is_foreign};
use super::mirror::kept_roots::{candidates_above, is_kept_roots};
use crate::files::change::writer::FileCopy;
use crate::files::commit::{Preserve, Replace};
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use crate::files::tree::snapshot::Snapshots;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{IfExists, IfNotEmpty};
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::unit::count;
use dfs_core::wire::metadata::{
    ACCESS_ACL, AttributeChange, BucketRefusal, Difference, DifferenceKind, DirectoryInfo,
    DirectorySetting, FileInfo, FileTarget, FileType, ListEntry, ListLevel, MoveName,
    PosixPermissions, SNAPSHOTS_DIRECTORY, SetMirroredFacts, SnapshotRefusal,
};
use futures_util::FutureExt;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of passes that move renamed directories back. Any left over are copied.
const MOVE_ROUNDS_MAX: usize = 8;
/// The mode of a file or directory while neither its past nor its live permissions are safe.
const CLOSED_MODE: u32 = 0;

/// The names to restore.
type PendingNames = BTreeMap<Vec<u8>, Depth>;

/// How much to restore for a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Depth {
    /// Only the name itself.
    #[default]
    Name,
    /// The name and everything below it.
    Tree,
}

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
    /// Returns the differences that a rollback in place would undo.
    ///
    /// # Errors
    /// The snapshot does not exist, or does not contain the requested part.
    pub async fn plan_rollback(
        &self,
        request: &RollbackRequest,
    ) -> Result<Vec<Difference>, ClientError> {
        let mut differences = self.diff(&request.snapshot, None).await?;
        let Some(part) = &request.part else { return Ok(differences) };
        let part = part.as_bytes();

        let past_path = FileName::new(self.past_name(request))?;
        self.add_modified_links(&mut differences, part, &past_path).await?;
        differences.sort();
        differences.dedup();

        // Keep the differences inside the path to restore. Also keep those of its ancestors, which
        // may have been moved or replaced.
        let is_inside = |name: &NameBytes| relative_to(name.without_slash(), part).is_some();
        let affects_part =
            |name: &NameBytes| is_inside(name) || relative_to(part, name.without_slash()).is_some();
        differences.retain(|Difference { name, kind, .. }| match kind {
            DifferenceKind::Renamed(old_name) => affects_part(old_name) || affects_part(name),
            DifferenceKind::Modified => is_inside(name),
            DifferenceKind::Added | DifferenceKind::Removed => affects_part(name),
        });

        Ok(differences)
    }

    /// Adds a difference for each hard link that a modified file has below the path `part`.
    ///
    /// A diff lists only one name of each file, which can be outside of `part`. `past_path` is the
    /// full path of `part` in the snapshot.
    async fn add_modified_links(
        &self,
        differences: &mut Vec<Difference>,
        part: &[u8],
        past_path: &FileName,
    ) -> Result<(), ClientError> {
        let Some(root) = self.tree.find(past_path.clone()).await? else {
            return Err(ClientError::NotFound { target: past_path.clone().into() });
        };

        let modified_inodes = inodes_of(differences, &DifferenceKind::Modified);
        let mut add_link = |entry: &ListEntry| {
            let ListEntry::File(file) = entry else { return };
            let inode = file.inode.original();
            if file.links > 1 && modified_inodes.contains(&inode) {
                let name = join(
                    part,
                    relative_to(file.name.as_bytes(), past_path.as_bytes()).unwrap_or_default(),
                );
                differences.push(Difference {
                    name: name[..].into(),
                    kind: DifferenceKind::Modified,
                    inode,
                });
            }
        };

        add_link(&root);
        if is_directory(&root) && !modified_inodes.is_empty() {
            let mut listing = self.tree.list(past_path.prefix());
            while let Some(entry) = listing.next_entry().await? {
                add_link(&entry);
            }
        }
        Ok(())
    }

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
            directories: Vec::new(),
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

fn inodes_of(differences: &[Difference], kind: &DifferenceKind) -> BTreeSet<InodeId> {
    differences
        .iter()
        .filter(|difference| difference.kind == *kind)
        .map(|difference| difference.inode)
        .collect()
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
    /// The directories whose attributes are restored at the end, parents first.
    directories: Vec<(Vec<u8>, DirectoryInfo)>,
    report: Rollback,
}

/// A file to restore.
struct FileStep {
    /// The full live path.
    name: FileName,
    /// The file in the snapshot.
    past: FileInfo,
    /// The file that has the name now, if any.
    live: Option<FileInfo>,
}

/// The result of a [`FileStep`].
struct RestoredFile {
    inode: InodeId,
    /// False if the file already matched the snapshot.
    is_changed: bool,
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

    /// Gives renamed directories their old names, if these are free. Returns true if any moved.
    async fn move_back(
        &mut self,
        differences: &[Difference],
        part: &[u8],
    ) -> Result<bool, ClientError> {
        let mut has_moved = false;

        // Move children before their parents, so that the remaining paths stay valid.
        for Difference { name, kind, inode } in differences.iter().rev() {
            let DifferenceKind::Renamed(old_name) = kind else { continue };
            // Skip renames that leave or enter `part`, the path being restored. Also skip files,
            // whose names have no trailing slash.
            let Some(from) = relative_to(name.without_slash(), part) else { continue };
            let Some(to) = relative_to(old_name.without_slash(), part) else { continue };
            if !name.ends_with(b"/") || from == to {
                continue;
            }

            let source = FileName::new(join(&self.live_root, from))?;
            let target = FileName::new(join(&self.live_root, to))?;
            let result = match Box::pin(self.restore_parents(to)).await {
                Ok(()) => {
                    let request = MoveName {
                        from: source.into(),
                        to: self.pins.resolve(&target).path,
                        replaces: false,
                        expected: Some(*inode),
                    };
                    self.tree.rename(request).await
                }
                Err(error) => Err(error),
            };
            match result {
                Ok(_) => has_moved = true,
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                // A directory that cannot move back is restored entry by entry instead.
                Err(_) => {}
            }
        }

        Ok(has_moved)
    }

    /// Returns the names below the path `part` that must be restored to undo `differences`.
    fn affected_names(&self, differences: &[Difference], part: &[u8]) -> PendingNames {
        let mut names = PendingNames::new();

        for Difference { name, kind, .. } in differences {
            let old_name =
                if let DifferenceKind::Renamed(old_name) = kind { Some(old_name) } else { None };
            for path in old_name.into_iter().chain([name]) {
                if let Some(name) = relative_to(path.without_slash(), part) {
                    // A rename affects everything below both of its names.
                    let depth = names.entry(name.to_vec()).or_default();
                    if old_name.is_some() {
                        *depth = Depth::Tree;
                    }
                    self.add_ancestors(&mut names, name);
                } else if relative_to(part, path.without_slash()).is_some() {
                    // An ancestor of `part` has changed, so restore everything in `part`.
                    names.insert(Vec::new(), Depth::Tree);
                }
            }
        }

        names
    }

    /// Adds the parent of `name`, because restoring an entry changes the parent's mtime.
    ///
    /// A mirror's rollback (`is_exact`) adds all ancestors, because an implicit directory vanishes
    /// with its last entry and is then created again.
    fn add_ancestors(&self, names: &mut PendingNames, name: &[u8]) {
        let slashes = (0..name.len()).rev().filter(|index| name[*index] == b'/');
        for end in slashes.chain([0]) {
            names.entry(name[..end].to_vec()).or_default();
            if !self.is_exact() {
                break;
            }
        }
    }

    /// Restores `names`, and then the attributes of the directories among them.
    async fn restore(
        &mut self,
        mut names: PendingNames,
        progress: &impl Fn(),
    ) -> Result<(), ClientError> {
        // Retry the names that exceeded a quota while their number falls: a file may fit only after
        // later names were removed.
        let mut previous_failures = usize::MAX;
        loop {
            self.restore_in_order(names, progress).await?;

            let quota_failures =
                self.report.failed.iter().filter(|(_, error)| error.kind() == ErrorKind::Quota);
            names = quota_failures.map(|(name, _)| (name.to_vec(), Depth::Tree)).collect();
            if names.is_empty() || names.len() >= previous_failures {
                break;
            }

            previous_failures = names.len();
            self.report.failed.retain(|_, error| error.kind() != ErrorKind::Quota);
        }

        // Set the attributes of directories last, because restoring their entries has changed their
        // mtimes.
        for (name, past) in std::mem::take(&mut self.directories).into_iter().rev() {
            let lookup = match self.pins.get(&join(&self.live_root, &name)) {
                Some(inode) => self.tree.find(FileTarget::Inode(inode)).await,
                None => self.find_live(&name).await,
            };
            let result = match lookup {
                Ok(Some(live @ ListEntry::Directory(_))) => {
                    self.restore_attributes(&live, &ListEntry::Directory(past)).await
                }
                Ok(_) => continue,
                Err(error) => Err(error),
            };
            self.record(&name, result)?;
        }

        Ok(())
    }

    /// Restores names in sorted batches, so each directory comes before its entries.
    async fn restore_in_order(
        &mut self,
        mut names: PendingNames,
        progress: &impl Fn(),
    ) -> Result<(), ClientError> {
        while !names.is_empty() {
            // Look up the whole batch concurrently, in the snapshot (`past`) and in the current
            // tree (`live`).
            let batch: Vec<_> =
                std::iter::from_fn(|| names.pop_first()).take(CHANGES_IN_FLIGHT_MAX).collect();
            let look_up = async |(name, _): &(Vec<u8>, Depth)| tokio::try_join!(biased; self.find_past(name), self.find_live(name));
            let lookups = join_all(Vec::from_iter(batch.iter().map(look_up))).await;

            // Handle removals, directories and hard links in order, and collect the other files.
            let mut file_names = Vec::new();
            let mut file_steps = Vec::new();
            let mut remaining = batch.into_iter().zip(lookups);
            for ((name, depth), lookup) in remaining.by_ref() {
                // Skip the name: its directory is another one, or lacks its permissions.
                if self.is_below_failure(&name) {
                    continue;
                }

                if let Ok((Some(ListEntry::Directory(past)), Some(ListEntry::Directory(live)))) =
                    &lookup
                    && !self.is_exact()
                    && is_foreign(live, past)
                    && self.foreign_directories.insert(live.inode)
                {
                    let result = Box::pin(self.remove_foreign(&name, live, past)).await;
                    if self.record(&name, result)?.is_some() {
                        names.insert(name, Depth::Tree);
                    }
                    break;
                }

                let pending = if depth == Depth::Tree { Some(&mut names) } else { None };
                let result = match lookup {
                    Ok((past, live)) => self.restore_name(&name, past, live, pending).await,
                    Err(error) => Err(error),
                };
                if let Some(step) = self.record(&name, result)?.flatten() {
                    file_names.push(name);
                    file_steps.push(step);
                }
                progress();
            }

            // The removal of a foreign directory makes the remaining lookups stale.
            for ((name, depth), _) in remaining {
                let pending = names.entry(name).or_default();
                *pending = depth.max(*pending);
            }

            // Restore the collected files concurrently.
            let restores: Vec<_> =
                file_steps.into_iter().map(|step| self.restore_file(step)).collect();
            let results = join_all(restores).await;
            for (name, result) in file_names.iter().zip(results) {
                if self.record(name, result)?.is_some_and(|file| file.is_changed) {
                    self.report.files += 1;
                }
            }
        }

        Ok(())
    }

    /// Moves another user's directory to the trash, so that `past` is restored into new inodes.
    ///
    /// If it were reused, a program that waits inside it could read the restored files. And its
    /// own files could return from the trash into a directory that no longer protects them.
    async fn remove_foreign(
        &mut self,
        name: &[u8],
        live: &DirectoryInfo,
        past: &DirectoryInfo,
    ) -> Result<(), ClientError> {
        self.tree.check_grants(live, past.inode.original()).await?;
        self.remove(ListEntry::Directory(live.clone())).await?;

        // Implicit directories above the restored part may have vanished with it.
        if name.is_empty() {
            self.restore_parents(name).await?;
        }
        Ok(())
    }

    /// Makes one name's current entry (`live`) match its entry in the snapshot (`past`).
    ///
    /// A file with a single link is returned as a step instead, so that the caller can restore many
    /// concurrently. If `pending` is given, a directory's past and live entries are added to it.
    async fn restore_name(
        &mut self,
        name: &[u8],
        past: Option<ListEntry>,
        mut live: Option<ListEntry>,
        pending: Option<&mut PendingNames>,
    ) -> Result<Option<FileStep>, ClientError> {
        // Remove the live entry if the snapshot lacks the name, or has another type of entry there.
        let has_same_type = past.as_ref().map(is_directory) == live.as_ref().map(is_directory);
        if !has_same_type && let Some(entry) = live.take() {
            self.remove(entry).await?;

            // Implicit directories above the restored part may have vanished with the entry.
            if name.is_empty() {
                Box::pin(self.restore_parents(name)).await?;
            }
        }

        match past {
            Some(ListEntry::Directory(past)) => {
                Box::pin(self.prepare_directory(name, &past, live.as_ref())).await?;

                if let Some(pending) = pending {
                    self.add_entries(pending, &self.past_root, name).await?;
                    if live.is_some() {
                        self.add_entries(pending, &self.live_root, name).await?;
                    }
                }

                if live.is_none_or(|live| live.inode() != past.inode.original()) {
                    let path = join(&self.live_root, name);
                    self.report_settings(&path, &past);
                    // A foreign directory may have stayed, but the snapshot does not lack its name.
                    self.report.kept_directories.remove(&NameBytes::from(&path[..]));
                }
                self.directories.push((name.to_vec(), past));
            }
            Some(ListEntry::File(past)) => {
                let live = if let Some(ListEntry::File(file)) = live { Some(file) } else { None };
                let step =
                    FileStep { name: FileName::new(join(&self.live_root, name))?, past, live };
                let stays_finished =
                    |live: &FileInfo| !*live.is_unfinished && has_same_bytes(live, &step.past);
                if *step.past.is_unfinished && !step.live.as_ref().is_some_and(stays_finished) {
                    self.report.unfinished_files.insert(NameBytes::from(&step.name));
                }

                if step.past.links == 1 {
                    return Ok(Some(step));
                }

                if self.restore_link(name, step).await? {
                    self.report.files += 1;
                }
            }
            None => {}
        }

        Ok(None)
    }

    /// Adds the entries of the directory `name` below `root` to `pending`.
    async fn add_entries(
        &self,
        pending: &mut PendingNames,
        root: &[u8],
        name: &[u8],
    ) -> Result<(), ClientError> {
        for entry in self.entries(&join(root, name)).await? {
            pending.insert(join(name, base_of(&entry)), Depth::Tree);
        }
        Ok(())
    }

    /// Returns the value of `result`, or records its error for `name` and returns `None`.
    ///
    /// Fails only with an error that would also stop the other names.
    fn record<T>(
        &mut self,
        name: &[u8],
        result: Result<T, ClientError>,
    ) -> Result<Option<T>, ClientError> {
        match result {
            Err(error @ ClientError::SnapshotGone { .. }) => Err(error),
            Err(error)
                if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Storage)
                    && !matches!(error, ClientError::SourceLost) =>
            {
                Err(error)
            }
            Err(error) => {
                self.report.failed.insert(name.into(), error);
                Ok(None)
            }
            Ok(value) => Ok(Some(value)),
        }
    }

    /// Returns true if a directory above `name` could not be restored.
    fn is_below_failure(&self, name: &[u8]) -> bool {
        let mut parent_ends = (0..name.len()).filter(|index| *index == 0 || name[*index] == b'/');
        parent_ends.any(|end| self.report.failed.contains_key(&NameBytes::from(&name[..end])))
    }

    /// Reports the settings of `past`. They belong to its inode, so the directory at `path` lacks
    /// them.
    fn report_settings(&mut self, path: &[u8], past: &DirectoryInfo) {
        if !past.past_settings.is_empty() {
            self.report.missing_settings.insert(path.into(), past.past_settings.to_vec());
        }
    }

    /// Recreates the missing directories between the snapshot's root and `name`.
    ///
    /// Existing ones stay as they are. Fails if one of them is not safe for the past entries.
    /// Afterwards, only these directories are pinned.
    async fn restore_parents(&mut self, name: &[u8]) -> Result<(), ClientError> {
        if self.is_copy || self.is_exact() {
            return Ok(());
        }

        self.pins = PinnedDirectories::default();

        // Both full paths end with the path within the snapshot.
        let inner_path = join(&self.part, name);
        let past_path = join(&self.past_root, name);
        let live_path = join(&self.live_root, name);

        for slash in 0..inner_path.len() {
            if inner_path[slash] != b'/' {
                continue;
            }
            let tail_bytes = inner_path.len() - slash;
            let past_name = FileName::new(&past_path[..past_path.len() - tail_bytes])?;
            let live_name = FileName::new(&live_path[..live_path.len() - tail_bytes])?;
            let Some(ListEntry::Directory(past)) = self.tree.find(past_name.clone()).await? else {
                return Err(ClientError::NotFound { target: past_name.into() });
            };

            match self.pins.resolve(&live_name).find(&self.tree).await? {
                Some(ListEntry::Directory(live)) => {
                    self.tree.check_substitute(&live, &past).await?;
                    self.pins.pin(&live_name, &live);
                }
                Some(ListEntry::File(_)) => {
                    return Err(ClientError::Refused(Refusal::NameConflict));
                }
                None => {
                    self.tree.recreate_directory(&live_name, &past, &mut self.pins).await?;
                    self.report_settings(live_name.as_bytes(), &past);
                }
            }
        }
        Ok(())
    }

    /// Ensures that a directory exists, and protects its entries while they are restored.
    async fn prepare_directory(
        &mut self,
        name: &[u8],
        past: &DirectoryInfo,
        live: Option<&ListEntry>,
    ) -> Result<(), ClientError> {
        let path = join(&self.live_root, name);
        let Some(entry @ ListEntry::Directory(live)) = live else {
            return self
                .tree
                .recreate_directory(&FileName::new(path)?, past, &mut self.pins)
                .await
                .map(drop);
        };
        if !self.is_exact() {
            self.tree.check_grants(live, past.inode.original()).await?;
        }

        let must_stay = past.is_kept || past.attributes.mode.is_some();
        if (must_stay || live.is_kept) && !path.is_empty() {
            self.pin_directory(FileName::new(path)?, live).await?;
        }

        // Until the end, the directory has both past and live entries, and must protect both.
        if admits_more(live, past) {
            let mut interim = past.clone();
            if admits_more(past, live) {
                interim.attributes.mode = Some(CLOSED_MODE.into());
                interim.extended.0.remove(ACCESS_ACL);
            }
            self.tree.restore_facts(entry, &ListEntry::Directory(interim)).await?;
        }
        Ok(())
    }

    /// Pins `live`. Fails unless it has `name` in its parent, which was pinned after the lookup.
    async fn pin_directory(
        &mut self,
        name: FileName,
        live: &DirectoryInfo,
    ) -> Result<(), ClientError> {
        let target = self.pins.resolve(&name);
        let entry = if live.is_kept {
            target.find(&self.tree).await?
        } else {
            // Make an implicit directory permanent. It would otherwise vanish with its last entry,
            // and come back with its parent's permissions.
            let directory = self.tree.make_directory(target.path, live.attributes.modified).await?;
            Some(ListEntry::Directory(directory))
        };

        match entry {
            Some(ListEntry::Directory(directory)) if directory.inode == live.inode => {
                self.pins.pin(&name, &directory);
                Ok(())
            }
            _ => Err(ClientError::OtherDirectory { directory: name }),
        }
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

    /// Moves a file or a tree to the trash.
    ///
    /// The entry may already be gone, together with a directory above it.
    async fn remove(&mut self, entry: ListEntry) -> Result<(), ClientError> {
        // A mirror leaves the directories alone that it has kept for their snapshots.
        if self.is_exact()
            && let ListEntry::Directory(directory) = &entry
        {
            for path in candidates_above(directory.name.as_bytes()) {
                if self.tree.find(path).await?.as_ref().is_some_and(is_kept_roots) {
                    return Ok(());
                }
            }
        }

        let result = match entry {
            ListEntry::File(file) => self.tree.delete(file.name, Some(file.inode)).await.map(drop),
            ListEntry::Directory(DirectoryInfo { name, inode, .. }) => {
                for child in self.entries(name.as_bytes()).await? {
                    Box::pin(self.remove(child)).await?;
                }

                match self.tree.usage(FileTarget::Inode(inode)).await {
                    // Keep a directory that has grants, a quota or snapshots. Only these report
                    // `unnamed` usage.
                    Ok(reply) if reply.usage.unnamed.is_some() && !self.is_exact() => {
                        self.report.kept_directories.insert(NameBytes::from(&name));
                        return Ok(());
                    }
                    _ => self.tree.remove_directory(name, IfNotEmpty::Fail, Some(inode)).await,
                }
            }
        };

        match result {
            Ok(()) => self.report.removed += 1,
            Err(ClientError::NotFound { .. }) => {}
            // A bucket with versioning stays at a mirror's target, with its older versions.
            Err(ClientError::Refused(Refusal::Bucket(BucketRefusal::WrongState)))
                if self.is_exact() => {}
            // The directory stays, because a directory below it has grants, a quota or snapshots.
            Err(ClientError::Refused(Refusal::DirectoryNotEmpty)) if !self.is_exact() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Restores one name of a file with hard links. Returns true if anything changed.
    async fn restore_link(&mut self, name: &[u8], mut step: FileStep) -> Result<bool, ClientError> {
        // Link to the inode that another name of the file was restored to, or else to the original
        // inode if it may be reused.
        let original = step.past.inode.original();
        let restored_inode = self.restored_links.get(&original).copied();
        let may_reuse_original = !self.is_copy && !self.shared_inodes.contains(&original);
        let link_target = if restored_inode.is_none() && may_reuse_original {
            Some(original)
        } else {
            restored_inode
        };

        let mut has_new_link = false;
        if let Some(inode) = link_target
            && step.live.as_ref().is_none_or(|live| live.inode != inode)
        {
            match self.pins.resolve(&step.name).link(&self.tree, inode, IfExists::Replace).await {
                Ok(ListEntry::File(file)) => {
                    step.live = Some(file);
                    has_new_link = true;
                }
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                // A grant made after the snapshot can forbid the link. Record the failure; the name
                // gets a separate file.
                Err(error @ ClientError::Refused(Refusal::CrossesMark))
                    if restored_inode.is_some() =>
                {
                    self.record(name, Err::<(), _>(error))?;
                }
                // Continue without the link: the inode has expired, or has left the directory.
                _ => {}
            }
        }

        // Restore the contents only once for all names.
        if step.live.as_ref().is_some_and(|live| Some(live.inode) == restored_inode) {
            return Ok(has_new_link);
        }

        let file = self.restore_file(step).await?;
        self.restored_links.insert(original, file.inode);
        Ok(has_new_link || file.is_changed)
    }

    /// Restores a file's contents and attributes, in the live inode if possible.
    async fn restore_file(&self, step: FileStep) -> Result<RestoredFile, ClientError> {
        // `past` is the file in the snapshot, and `live` the file that has its name now.
        let FileStep { name, past, live } = step;
        let live = live.filter(|live| self.may_reuse(live, &past));
        let is_up_to_date = live.as_ref().is_some_and(|live| {
            has_same_bytes(live, &past) && (!*live.is_unfinished || *past.is_unfinished)
        });

        // Do not put unreadable data in place of a file. A mirror must undo its round anyway, and
        // then repairs the lost files.
        let needs_check = !is_up_to_date && !self.is_exact();
        if needs_check && !self.tree.find_lost(&[&past]).boxed().await?.is_empty() {
            return Err(ClientError::SourceLost);
        }

        // Keep the current file, or rewrite it in place. If neither works, replace it with a copy.
        let reused_file = match live {
            Some(live) if is_up_to_date => Some(live),
            Some(live) if live.attributes.file_type == FileType::Regular => {
                self.rewrite(&live, &past).await?
            }
            _ => None,
        };
        let past_entry = ListEntry::File(past.clone());
        if let Some(file) = reused_file {
            let inode = file.inode;
            match self.restore_attributes(&ListEntry::File(file), &past_entry).await {
                // Other headers need a new version of the object.
                Err(error) if error.is_sealed() => {}
                result => return Ok(RestoredFile { inode, is_changed: result? || !is_up_to_date }),
            }
        }

        let path = self.pins.resolve(&name).path;
        let change = Preserve::All.change(past.attributes);
        let copy = FileCopy::to_name(&self.tree, &past, path, Replace::Any, change);
        let file = Box::pin(copy.with_completion_of(&past).run()).await?;
        let inode = file.inode;
        self.restore_attributes(&ListEntry::File(file), &past_entry).await?;
        Ok(RestoredFile { inode, is_changed: true })
    }

    /// Returns true if the snapshot's file `past` may be restored into the current inode `live`.
    fn may_reuse(&self, live: &FileInfo, past: &FileInfo) -> bool {
        // Do not change an inode that may have other names outside of the rollback.
        let owns_all_links =
            live.links == 1 || (past.links > 1 && !self.shared_inodes.contains(&live.inode));
        if !owns_all_links || live.attributes.file_type != past.attributes.file_type {
            return false;
        }

        // Reuse the same inode, or one with equal bytes that no other restored name needs.
        let is_original = live.inode == past.inode.original();
        let is_equal_copy = past.links == 1
            && has_same_bytes(live, past)
            && !self.unlinked_inodes.contains(&live.inode);
        is_original || is_equal_copy
    }

    /// Restores the bytes of `live` in place. Returns `None` if a new file is needed instead.
    async fn rewrite(
        &self,
        live: &FileInfo,
        past: &FileInfo,
    ) -> Result<Option<FileInfo>, ClientError> {
        // Close a file whose permissions have changed, until the old ones are restored too.
        let has_same_permissions = PosixPermissions::of_file(&live.attributes, &live.extended)
            == PosixPermissions::of_file(&past.attributes, &past.extended);
        let change = AttributeChange {
            mode: (!has_same_permissions).then(|| CLOSED_MODE.into()),
            owner: past.attributes.owner,
            clears_set_id: true,
            ..AttributeChange::default()
        };

        let copy = FileCopy::to_inode(&self.tree, past, live.inode, change);
        match Box::pin(copy.with_completion_of(past).run()).await {
            Ok(file) => Ok(Some(file)),
            // With hard links, do not fall back to a new file: it would have only one of the names.
            Err(error) if error.kind() == ErrorKind::Unavailable || live.links > 1 => Err(error),
            // Fall back to a new file. A bucket with versioning, for example, refuses changes in
            // place.
            Err(_) => Ok(None),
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
            self.tree.set_mirrored_attributes(request).await?;
            return Ok(true);
        }

        self.tree.restore_facts(live, past).await
    }
}

/// Returns true if both files are empty, or consist of the same blob.
fn has_same_bytes(live: &FileInfo, past: &FileInfo) -> bool {
    let has_same_blob = live.blob.is_some() && live.blob == past.blob;
    live.size == past.size && (past.size == 0 || has_same_blob)
}

fn is_directory(entry: &ListEntry) -> bool {
    matches!(entry, ListEntry::Directory(_))
}

/// Returns the last component of an entry's path.
fn base_of(entry: &ListEntry) -> &[u8] {
    let (ListEntry::File(FileInfo { name, .. }) | ListEntry::Directory(DirectoryInfo { name, .. })) =
        entry;
    name.base()
}
