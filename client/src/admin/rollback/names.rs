//! Visits the names of a rollback in order, and records those that fail.

use super::file::{FileStep, has_same_bytes};
use super::plan::{Depth, PendingNames};
use super::{RollbackRun, ancestors, is_directory, join};
use crate::admin::former_access::is_foreign;
use crate::files::error::{ClientError, ErrorKind};
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{DirectoryInfo, FileInfo, FileTarget, ListEntry};
use futures_util::future::join_all;
use std::cmp::Reverse;

/// Maximum number of [`RollbackRun::missing_files`]. Further ones are looked up.
const MISSING_FILES_MAX: usize = 64 * 1024;

/// The steps of one batch that depend on no other name in it, and so run concurrently.
#[derive(Default)]
struct IndependentSteps {
    surplus_names: Vec<Vec<u8>>,
    surplus_files: Vec<FileInfo>,
    file_names: Vec<Vec<u8>>,
    files: Vec<FileStep>,
    /// The missing directories that are restored with everything below them.
    directories: Vec<(Vec<u8>, DirectoryInfo)>,
}

impl RollbackRun {
    /// Restores `names`, and then the attributes of the directories among them.
    pub(super) async fn restore(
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
        // mtimes. A parent protects its subdirectories until they have their permissions.
        let mut directories = Vec::from_iter(std::mem::take(&mut self.directories));
        directories.sort_by_key(|(name, _)| Reverse(ancestors(name).count()));
        let batches: Vec<_> = directories
            .chunk_by(|(a, _), (b, _)| ancestors(a).count() == ancestors(b).count())
            .flat_map(|level| level.chunks(CHANGES_IN_FLIGHT_MAX))
            .collect();

        for batch in batches {
            let changes: Vec<_> =
                batch.iter().map(|(name, past)| self.finish_directory(name, past)).collect();
            let results = join_all(changes).await;
            for ((name, _), result) in batch.iter().zip(results) {
                self.record(name, result)?;
            }
        }

        Ok(())
    }

    /// Restores the attributes of a directory, unless it is gone.
    async fn finish_directory(&self, name: &[u8], past: &DirectoryInfo) -> Result<(), ClientError> {
        let live = match self.pins.get(&join(&self.live_root, name)) {
            Some(inode) => self.tree.find(FileTarget::Inode(inode)).await?,
            None => self.find_live(name).await?,
        };
        if let Some(live @ ListEntry::Directory(_)) = live {
            self.restore_attributes(&live, &ListEntry::Directory(past.clone())).await?;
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
            let batch = next_batch(&mut names);
            let files: Vec<_> = batch.keys().map(|name| self.missing_files.remove(name)).collect();
            let lookups: Vec<_> =
                batch.keys().zip(files).map(|(name, file)| self.look_up(name, file)).collect();
            let lookups = join_all(lookups).await;

            // Handle existing directories and hard links in order, and collect the other steps.
            let mut steps = IndependentSteps::default();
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

                match lookup {
                    Ok((None, Some(ListEntry::File(live)))) if !name.is_empty() => {
                        steps.surplus_names.push(name);
                        steps.surplus_files.push(live);
                    }
                    Ok((Some(ListEntry::Directory(past)), None)) if depth == Depth::Tree => {
                        steps.directories.push((name, past));
                    }
                    Ok((past, live)) => {
                        let pending = if depth == Depth::Tree { Some(&mut names) } else { None };
                        let result = self.restore_name(&name, past, live, pending).await;
                        if let Some(step) = self.record(&name, result)?.flatten() {
                            steps.file_names.push(name);
                            steps.files.push(step);
                        }
                    }
                    Err(error) => _ = self.record::<()>(&name, Err(error))?,
                }
                progress();
            }

            // The removal of a foreign directory makes the remaining lookups stale.
            for ((name, depth), _) in remaining {
                let pending = names.entry(name).or_default();
                *pending = depth.max(*pending);
            }

            Box::pin(self.perform(steps, &mut names)).await?;
        }

        Ok(())
    }

    /// Returns the past and the live entry of `name`, unless a listing has shown it to be missing.
    async fn look_up(
        &self,
        name: &[u8],
        missing_file: Option<FileInfo>,
    ) -> Result<(Option<ListEntry>, Option<ListEntry>), ClientError> {
        match missing_file {
            Some(past) => Ok((Some(ListEntry::File(past)), None)),
            None => tokio::try_join!(biased; self.find_past(name), self.find_live(name)),
        }
    }

    /// Carries out `steps`, and adds the entries of the new directories to `pending`.
    async fn perform(
        &mut self,
        steps: IndependentSteps,
        pending: &mut PendingNames,
    ) -> Result<(), ClientError> {
        let IndependentSteps { surplus_names, surplus_files, file_names, files, directories } =
            steps;

        // Remove first, to make space within a quota.
        let removals = self.remove_files(&surplus_files).await;
        for (name, result) in surplus_names.iter().zip(removals) {
            self.record(name, result)?;
        }

        let creations: Vec<_> =
            directories.iter().map(|(name, past)| self.create_directory(name, past)).collect();
        let (creations, restores) =
            tokio::join!(biased; join_all(creations), self.restore_files(files));

        let restores = restores?;
        // A file whose lookup was skipped may have failed because the snapshot is gone.
        if restores.iter().any(Result::is_err) {
            self.find_past(b"").await?;
        }
        for (name, result) in file_names.iter().zip(restores) {
            if self.record(name, result)?.is_some_and(|file| file.is_changed) {
                self.report.files += 1;
            }
        }

        for ((name, past), result) in directories.into_iter().zip(creations) {
            let Some((directory, entries)) = self.record(&name, result)? else { continue };
            self.pins.pin(&FileName::new(join(&self.live_root, &name))?, &directory);

            for entry in entries {
                let child = join(&name, base_of(&entry));
                if let ListEntry::File(file) = entry
                    && self.missing_files.len() < MISSING_FILES_MAX
                {
                    self.missing_files.insert(child.clone(), file);
                }
                pending.insert(child, Depth::Tree);
            }
            self.remember_directory(name, past, None);
        }
        Ok(())
    }

    /// Creates a missing directory. Returns it, and the entries that it had in the snapshot.
    async fn create_directory(
        &self,
        name: &[u8],
        past: &DirectoryInfo,
    ) -> Result<(DirectoryInfo, Vec<ListEntry>), ClientError> {
        let target = self.pins.resolve(&FileName::new(join(&self.live_root, name))?);
        let directory = target.recreate(&self.tree, past).await?;
        let entries = self.entries(&join(&self.past_root, name)).await?;
        Ok((directory, entries))
    }

    /// Schedules the attributes of a prepared directory, and reports the settings that it lacks.
    fn remember_directory(&mut self, name: Vec<u8>, past: DirectoryInfo, live: Option<ListEntry>) {
        if live.is_none_or(|live| live.inode() != past.inode.original()) {
            let path = join(&self.live_root, &name);
            self.report_settings(&path, &past);
            // A foreign directory may have stayed, but the snapshot does not lack its name.
            self.report.kept_directories.remove(&NameBytes::from(&path[..]));
        }
        self.directories.insert(name, past);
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

                self.remember_directory(name.to_vec(), past, live);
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
    pub(super) fn record<T>(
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
        ancestors(name).any(|parent| self.report.failed.contains_key(&NameBytes::from(parent)))
    }
}

/// Takes the first names. It stops before one that may be listed as the entry of another.
fn next_batch(names: &mut PendingNames) -> PendingNames {
    let mut batch = PendingNames::new();
    while batch.len() < CHANGES_IN_FLIGHT_MAX
        && let Some(entry) = names.first_entry()
        && !ancestors(entry.key()).any(|parent| batch.get(parent) == Some(&Depth::Tree))
    {
        let (name, depth) = entry.remove_entry();
        batch.insert(name, depth);
    }
    batch
}

/// Returns the last component of an entry's path.
fn base_of(entry: &ListEntry) -> &[u8] {
    let (ListEntry::File(FileInfo { name, .. }) | ListEntry::Directory(DirectoryInfo { name, .. })) =
        entry;
    name.base()
}
