//! Visits the names of a rollback in order, and records those that fail.

use super::file::{FileStep, has_same_bytes};
use super::plan::{Depth, PendingNames};
use super::{RollbackRun, is_directory, join};
use crate::admin::former_access::is_foreign;
use crate::files::error::{ClientError, ErrorKind};
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{DirectoryInfo, FileInfo, FileTarget, ListEntry};
use futures_util::future::join_all;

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
        let mut parent_ends = (0..name.len()).filter(|index| *index == 0 || name[*index] == b'/');
        parent_ends.any(|end| self.report.failed.contains_key(&NameBytes::from(&name[..end])))
    }
}

/// Returns the last component of an entry's path.
fn base_of(entry: &ListEntry) -> &[u8] {
    let (ListEntry::File(FileInfo { name, .. }) | ListEntry::Directory(DirectoryInfo { name, .. })) =
        entry;
    name.base()
}
