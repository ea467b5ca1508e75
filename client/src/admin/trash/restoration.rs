//! Undoes the deletions below a prefix.
//!
//! A tree is restored by operation, not by name. Otherwise files would come back that were deleted
//! on purpose long before, such as the journal of a database, which would roll a transaction back.

use super::freeing::{ListedLosses, TrashGap};
use super::listing::TrashListing;
use super::parents::ParentRestorer;
use super::{Trash, is_name_in_use};
use crate::files::commit::Replace;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::tree::Tree;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::model::NameMatch;
use dfs_core::types::id::OperationId;
use dfs_core::types::name::NameBytes;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{DeletedFile, DirectoryInfo, ListEntry, RemovalReason};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Which deletions [`Trash::restore_all`] undoes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreScope {
    /// The deletions of the last operation that deleted something under the prefix.
    LastOperation,
    /// The deletions of this operation.
    Operation(OperationId),
    /// The deletions since this time, by the leader's clock.
    ///
    /// If a name was deleted several times, only the last deletion is undone.
    Since(WallTime),
    /// All deletions, replacements and overwrites since this time, by the leader's clock.
    ///
    /// Each affected name gets its earlier contents back, and its current contents go to the trash.
    /// Names that were created since then stay.
    AsOf(WallTime),
}

impl RestoreScope {
    pub(super) fn cutoff(self) -> Option<WallTime> {
        match self {
            RestoreScope::LastOperation | RestoreScope::Operation(_) => None,
            RestoreScope::Since(time) | RestoreScope::AsOf(time) => Some(time),
        }
    }
}

/// The result of [`Trash::restore_all`]: how much was restored, and how much was not.
#[derive(Debug, Default)]
pub struct Restoration {
    /// Number of restored files. Each hard link counts separately.
    pub files: u64,
    /// Number of restored directories, except ones that exist only because they have entries.
    pub directories: u64,
    /// Total size of the restored files in bytes.
    pub bytes: u64,
    /// Number of names that are in use again or conflict, such as `a/b` with a file `a`.
    pub blocked: u64,
    /// For [`RestoreScope::AsOf`], the files whose contents in the trash are newer than that time.
    pub newer: Vec<NameBytes>,
    /// For [`RestoreScope::AsOf`], the files that changed since then but left nothing in the trash.
    ///
    /// Files have no creation time, so new files cannot be told from those changed in place.
    pub changed: Vec<NameBytes>,
    /// Set if the trash may no longer have all files that the scope selects.
    pub gap: Option<TrashGap>,
    /// Number of files and directories that could not be restored.
    pub failed: u64,
    /// Why the first of them failed, unless that error stopped the whole run.
    pub first_error: Option<Box<ClientError>>,
    /// The operations whose deletions under the prefix are outside of the scope, the latest first.
    pub earlier: Vec<EarlierOperation>,
    /// The error that stopped the restoration before everything was tried, if any.
    pub stopped: Option<ClientError>,
}

/// An operation whose deletions were not undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlierOperation {
    /// The time since the operation's first deletion.
    ///
    /// [`RestoreScope::Since`] needs a longer time to undo the whole operation.
    pub age: Duration,
    /// Number of files and directories that it has deleted under the prefix.
    pub items: u64,
}

impl Trash<'_> {
    /// Undoes deletions of files and directories whose names begin with `prefix`.
    ///
    /// They keep their inodes, attributes and hard links. Names that are in use again stay as they
    /// are. `on_failure` is called for each file or directory that could not be restored.
    pub async fn restore_all(
        self,
        prefix: impl Into<NameBytes>,
        scope: RestoreScope,
        on_failure: impl FnMut(&ListEntry, &ClientError),
    ) -> Restoration {
        let mut run = RestoreRun {
            tree: self.tree,
            report: Restoration::default(),
            directories: Vec::new(),
            handled_names: BTreeSet::new(),
            on_failure,
        };
        if let Err(error) = run.restore_and_check(&prefix.into(), scope).await {
            run.report.stopped.get_or_insert(error);
        }
        run.report
    }

    /// Calls `visit` for each item that [`Trash::restore_all`] would try to restore.
    ///
    /// # Errors
    /// The trash cannot be listed.
    pub async fn preview(
        self,
        prefix: &NameBytes,
        scope: RestoreScope,
        mut visit: impl FnMut(DeletedFile),
    ) -> Result<(), ClientError> {
        let list = || {
            TrashListing::new(self.tree, prefix.clone(), NameMatch::Prefix)
                .with_cutoff(scope.cutoff())
        };
        let (Some(selection), _) = Selection::find(&mut list(), scope).await? else {
            return Ok(());
        };

        let mut trash = list();
        while let Some(item) = trash.next_in(scope).await? {
            if selection.has(&item) {
                visit(item);
            }
        }
        Ok(())
    }
}

impl TrashListing<'_> {
    /// Returns the next item of a kind that `scope` undoes.
    ///
    /// Only [`RestoreScope::AsOf`] undoes replacements and overwrites.
    async fn next_in(&mut self, scope: RestoreScope) -> Result<Option<DeletedFile>, ClientError> {
        while let Some(item) = self.next().await? {
            if item.reason == RemovalReason::Deleted || matches!(scope, RestoreScope::AsOf(_)) {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }
}

/// The deletions that a restoration undoes.
enum Selection {
    /// The items that an operation removed, of which the oldest has `first_number`.
    Operation { id: OperationId, first_number: u64 },
    /// The items with at least this [`DeletedFile::number`].
    ///
    /// Unlike an age, the number selects the same items when the trash is listed again.
    From(u64),
}

/// The deletions of one operation, as counted by [`Selection::find`].
struct OperationTally {
    id: OperationId,
    /// The lowest [`DeletedFile::number`] among the deletions.
    first_number: u64,
    /// The highest one.
    last_number: u64,
    summary: EarlierOperation,
}

impl Selection {
    fn of(OperationTally { id, first_number, .. }: OperationTally) -> Selection {
        Selection::Operation { id, first_number }
    }

    /// Scans the trash, and returns the deletions in `scope` and the operations outside of it.
    async fn find(
        trash: &mut TrashListing<'_>,
        scope: RestoreScope,
    ) -> Result<(Option<Selection>, Vec<EarlierOperation>), ClientError> {
        // `first_number` is the number of the oldest item since the cutoff. `operations`
        // tallies all other items by the operation that removed them.
        let mut operations = BTreeMap::new();
        let mut first_number = None::<u64>;

        while let Some(DeletedFile { operation, number, removed_ms, .. }) =
            trash.next_in(scope).await?
        {
            let age = Duration::from_millis(removed_ms);
            if trash.cutoff_ms.is_some_and(|cutoff_ms| removed_ms <= cutoff_ms) {
                first_number = Some(first_number.map_or(number, |first| first.min(number)));
                continue;
            }

            let tally = operations.entry(operation).or_insert(OperationTally {
                id: operation,
                first_number: number,
                last_number: number,
                summary: EarlierOperation { age, items: 0 },
            });
            tally.first_number = tally.first_number.min(number);
            tally.last_number = tally.last_number.max(number);
            tally.summary.age = tally.summary.age.max(age);
            tally.summary.items += 1;
        }

        let mut tallies: Vec<_> = operations.into_values().collect();
        tallies.sort_by_key(|tally| Reverse(tally.last_number));
        let mut latest_first = tallies.into_iter();

        let selection = match scope {
            RestoreScope::LastOperation => latest_first.next().map(Selection::of),
            RestoreScope::Operation(id) => {
                latest_first.find(|tally| tally.id == id).map(Selection::of)
            }
            RestoreScope::Since(_) => first_number.map(Selection::From),
            // Earlier operations matter only to explain why there is nothing to undo.
            RestoreScope::AsOf(_) if first_number.is_none() => None,
            RestoreScope::AsOf(_) => return Ok((first_number.map(Selection::From), Vec::new())),
        };
        Ok((selection, latest_first.map(|tally| tally.summary).collect()))
    }

    fn has(&self, item: &DeletedFile) -> bool {
        match *self {
            Selection::Operation { id, .. } => item.operation == id,
            Selection::From(first) => item.number >= first,
        }
    }
}

/// Returns what the trash has lost of the removals in `scope`.
fn find_gap(
    losses: &ListedLosses,
    scope: RestoreScope,
    selection: Option<&Selection>,
) -> Option<TrashGap> {
    match (scope, selection) {
        (_, Some(&Selection::Operation { id, first_number })) => {
            losses.in_operation(id, first_number)
        }
        // Nothing is left to restore, which is an error anyway.
        (RestoreScope::LastOperation | RestoreScope::Operation(_), _) => None,
        (RestoreScope::Since(_), _) => losses.in_deletions(),
        (RestoreScope::AsOf(_), _) => losses.in_removals(),
    }
}

/// One call of [`Trash::restore_all`].
struct RestoreRun<'a, F> {
    tree: &'a Tree,
    report: Restoration,
    /// The restored directories, with the attributes that they had in the trash.
    directories: Vec<DirectoryInfo>,
    /// For [`RestoreScope::AsOf`], the names that the report already accounts for.
    handled_names: BTreeSet<NameBytes>,
    on_failure: F,
}

impl<F: FnMut(&ListEntry, &ClientError)> RestoreRun<'_, F> {
    /// Restores from the trash. For [`RestoreScope::AsOf`], then looks for remaining changes.
    async fn restore_and_check(
        &mut self,
        prefix: &NameBytes,
        scope: RestoreScope,
    ) -> Result<(), ClientError> {
        self.restore(prefix, scope).await?;

        let RestoreScope::AsOf(cutoff) = scope else { return Ok(()) };
        if self.report.stopped.is_some() {
            return Ok(());
        }

        // Compare the ctime, because a program can set the modification time back after writing.
        let mut listing = self.tree.list(prefix);
        while let Some(file) = listing.next().await? {
            let name = NameBytes::from(&file.name);
            let has_changed = WallTime::from(file.changed) > cutoff;
            if has_changed && !self.handled_names.contains(&name) {
                self.report.changed.push(name);
            }
        }
        Ok(())
    }

    /// Lists the trash twice: first to select the deletions, and then to undo them.
    async fn restore(
        &mut self,
        prefix: &NameBytes,
        scope: RestoreScope,
    ) -> Result<(), ClientError> {
        let tree = self.tree;
        let list = || {
            TrashListing::new(tree, prefix.clone(), NameMatch::Prefix).with_cutoff(scope.cutoff())
        };

        let mut trash = list();
        let (selection, earlier) = Selection::find(&mut trash, scope).await?;
        self.report.earlier = earlier;
        self.report.gap = find_gap(&trash.losses, scope, selection.as_ref());
        let Some(selection) = selection else { return Ok(()) };

        trash = list();
        let mut parents = ParentRestorer::new(tree);
        let mut in_flight = FuturesUnordered::new();
        let mut last_name = None;

        'names: while self.report.stopped.is_none() {
            let mut item = match trash.next_in(scope).await {
                Ok(Some(item)) => item,
                // The listing has ended or failed.
                result => {
                    self.report.stopped = result.err();
                    break;
                }
            };

            // Restore each name only once. Its latest item is listed first.
            let name = Some(item.entry.text());
            if !selection.has(&item) || name == last_name {
                continue;
            }
            last_name = name;

            let latest_item = item.number;
            if let RestoreScope::AsOf(_) = scope {
                self.handled_names.insert(item.entry.text());
                // Keep the cutoff of the item's own page, because the loop may fetch the next one.
                let mut cutoff_ms = trash.cutoff_ms;

                // Take the name's oldest trash item after that time: it holds the contents that the
                // name had then.
                loop {
                    let is_older_item = |next: &DeletedFile| {
                        selection.has(next) && next.entry.text() == item.entry.text()
                    };
                    match trash.next_if(is_older_item).await {
                        Ok(Some(older_item)) => {
                            item = older_item;
                            cutoff_ms = trash.cutoff_ms;
                        }
                        Ok(None) => break,
                        Err(error) => {
                            self.report.stopped = Some(error);
                            break 'names;
                        }
                    }
                }

                // Skip contents that were written only after that time.
                let is_too_new =
                    item.written_ms.zip(cutoff_ms).is_some_and(|(ms, cutoff_ms)| ms < cutoff_ms);
                if is_too_new {
                    self.report.newer.push(item.entry.text());
                    continue;
                }
            }

            if let Err(error) = parents.prepare(&item).await {
                self.count(&item.entry, Err(error));
                continue;
            }

            match &item.entry {
                ListEntry::File(file) => {
                    let file = file.clone();
                    let to = parents.resolve(&file.name);
                    in_flight.push(async move {
                        let result = if let RestoreScope::AsOf(cutoff) = scope {
                            Box::pin(tree.trash().replace_newer(
                                &file,
                                item.reason,
                                &to,
                                latest_item,
                                cutoff,
                            ))
                            .await
                        } else {
                            tree.trash()
                                .bring_back(&file, item.reason, &to, Replace::Never)
                                .await
                                .map(drop)
                        };
                        (item.entry, result)
                    });
                }
                // Restore a directory before continuing, because its entries come next in the
                // listing. The files before it share its log flush.
                ListEntry::Directory(directory) => {
                    let files = async {
                        let mut results = Vec::new();
                        while let Some(result) = in_flight.next().await {
                            results.push(result);
                        }
                        results
                    };
                    let (files, result) = tokio::join!(biased; files, self.restore_directory(&mut parents, directory));

                    for (entry, result) in files {
                        self.count(&entry, result.map(|()| true));
                    }
                    self.count(&item.entry, result);
                }
            }

            if in_flight.len() >= CHANGES_IN_FLIGHT_MAX
                && let Some((entry, result)) = in_flight.next().await
            {
                self.count(&entry, result.map(|()| true));
            }
        }

        // Further items can have been lost since the first listing.
        self.report.gap = self.report.gap.or(find_gap(&trash.losses, scope, Some(&selection)));

        // Finish these even after an error, because one may have to undo its replacement.
        while let Some((entry, result)) = in_flight.next().await {
            self.count(&entry, result.map(|()| true));
        }

        // Reset the directories' times last, because restoring their entries changed them.
        if self.report.stopped.is_some() {
            Ok(())
        } else {
            tree.set_directory_times(&self.directories).await
        }
    }

    /// Restores a directory.
    ///
    /// Returns false if a user has created it again. Its files then go into the new one.
    async fn restore_directory(
        &mut self,
        parents: &mut ParentRestorer<'_>,
        directory: &DirectoryInfo,
    ) -> Result<bool, ClientError> {
        let Some(inode) = Box::pin(parents.restore_directory(directory)).await? else {
            return Ok(false);
        };

        self.directories.push(DirectoryInfo { inode, ..directory.clone() });
        Ok(true)
    }

    /// Adds one entry's outcome to the report. Stops the run if the cluster is unavailable.
    fn count(&mut self, entry: &ListEntry, is_restored: Result<bool, ClientError>) {
        let report = &mut self.report;
        match (is_restored, entry) {
            (Ok(false), _) => {}
            (Ok(true), ListEntry::Directory(_)) => report.directories += 1,
            (Ok(true), ListEntry::File(file)) => {
                report.files += 1;
                report.bytes = report.bytes.saturating_add(file.size);
            }
            (Err(error), _) if is_name_in_use(&error) => report.blocked += 1,
            (Err(error), _) => {
                report.failed += 1;
                (self.on_failure)(entry, &error);
                if error.kind() == ErrorKind::Unavailable {
                    report.stopped.get_or_insert(error);
                } else {
                    report.first_error.get_or_insert_with(|| Box::new(error));
                }
            }
        }
    }
}
