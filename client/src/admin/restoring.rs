//! Takes files and directories out of the trash.
//!
//! A tree is restored by operation, not by name. Otherwise files would come back that were deleted
//! on purpose long before, such as the journal of a database, which would roll a transaction back.

mod freeing;
mod parents;
mod trash;

pub use trash::TrashTally;

use super::former_access::PinnedName;
use super::joining::Joining;
use crate::files::commit::{Preserve, Replace};
use crate::files::error::{ClientError, ErrorKind};
use crate::files::object::Objects;
use crate::files::object::bucket::Buckets;
use crate::files::tree::Tree;
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, LIST_PAGE_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{IfExists, NameMatch};
use dfs_core::types::id::OperationId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::time::{WallTime, whole_milliseconds};
use dfs_core::wire::metadata::{
    BucketName, BucketRefusal, DeletedFile, DeletedPage, DirectoryInfo, FileInfo, FileTarget,
    KeyItem, KeySelection, ListDeleted, ListEntry, ObjectKey, OpenObject, PartRange, RemovalReason,
    Versioning,
};
use freeing::EarlyFreeings;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parents::ParentRestorer;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The page size when the trash is listed for a single name.
const NAME_PAGE_ITEMS: u32 = 16;
/// Maximum number of object versions that are searched for one to restore.
const SEARCHED_VERSIONS_MAX: u32 = 256;
/// A page of the trash is requested again if its date is less certain than this.
///
/// The tolerance doubles each time, so that a slow connection makes progress too.
const PAGE_DATE_TOLERANCE: Duration = Duration::from_millis(250);

/// Which deletions [`Tree::restore_all`] undoes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreScope {
    /// The deletions of the last operation that deleted something under the prefix.
    LastOperation,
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
    fn cutoff(self) -> Option<WallTime> {
        match self {
            RestoreScope::LastOperation => None,
            RestoreScope::Since(time) | RestoreScope::AsOf(time) => Some(time),
        }
    }
}

/// The result of [`Tree::restore_all`]: how much was restored, and how much was not.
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
    /// True if other files of the same deletions may have expired, or been freed early.
    pub may_be_incomplete: bool,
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

impl Tree {
    /// Restores the file that was last deleted, replaced or overwritten at `name`, as `to`.
    ///
    /// A removed file keeps its inode, and an overwritten version becomes a new file. `replace`
    /// must be [`Replace::Never`] or [`Replace::Any`]. To restore an earlier version, copy its
    /// revision.
    ///
    /// # Errors
    /// No file with this name can be restored, `to` exists and must not be replaced, or the file
    /// would return into [another directory](ClientError::OtherDirectory).
    pub async fn restore(
        &self,
        name: &FileName,
        to: FileName,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        // Take the name's latest file from the trash, or else an older S3 version.
        let mut trash = TrashListing::new(self, name.into(), NameMatch::Whole);
        let mut parents = ParentRestorer::new(self);
        let is_in_place = to == *name;

        while let Some(item) = trash.next().await? {
            let ListEntry::File(file) = &item.entry else { continue };
            if is_in_place {
                parents.prepare(&item).await?;
            }
            return self.bring_back(file, item.reason, &parents.resolve(&to), replace).await;
        }

        let Some(file) = Box::pin(self.older_version(name)).await? else {
            return Err(ClientError::NotFound { target: name.clone().into() });
        };
        if is_in_place {
            parents.prepare_expired(name).await?;
        }
        self.bring_back(&file, RemovalReason::Replaced, &parents.resolve(&to), replace).await
    }

    /// Links an inode at `to`, or copies a revision there.
    ///
    /// `replace` must be [`Replace::Never`] or [`Replace::Any`].
    pub async fn restore_id(
        &self,
        id: FileTarget,
        to: FileName,
        replace: Replace,
    ) -> Result<ListEntry, ClientError> {
        let mut parents = ParentRestorer::new(self);
        match self.removal_of(&id, &to).await {
            Ok(Some(item)) => parents.prepare(&item).await?,
            Err(error) if error.kind() != ErrorKind::Denied => return Err(error),
            // The caller has chosen a new name, or may not list the old one.
            _ => {}
        }

        let to = parents.resolve(&to);
        if let FileTarget::Inode(inode) = id {
            let if_exists =
                if replace == Replace::Any { IfExists::Replace } else { IfExists::Fail };
            match to.link(self, inode, if_exists).await {
                // Fall back to a copy, because a bucket with versioning accepts only new versions.
                Err(error) if error.bucket_refusal() == Some(&BucketRefusal::Sealed) => {}
                result => return result,
            }
        }

        let file = self.stat(id).await?;
        Box::pin(self.copy_exactly(&file, &to, replace)).await.map(ListEntry::File)
    }

    /// Returns the trash item for the last time that an inode or a revision lost this name.
    async fn removal_of(
        &self,
        id: &FileTarget,
        name: &FileName,
    ) -> Result<Option<DeletedFile>, ClientError> {
        let inode = match id {
            FileTarget::Inode(inode) => *inode,
            FileTarget::Revision(revision) => revision.inode,
            FileTarget::Path(_) => return Ok(None),
        };

        // The trash lists a directory with a trailing slash.
        for listed_name in [NameBytes::from(name), name.prefix()] {
            let mut trash = TrashListing::new(self, listed_name, NameMatch::Whole);
            while let Some(item) = trash.next().await? {
                if item.entry.inode() == inode {
                    return Ok(Some(item));
                }
            }
        }
        Ok(None)
    }

    /// Copies a revision with all its attributes, and with none of the file that it replaces.
    async fn copy_exactly(
        &self,
        file: &FileInfo,
        to: &PinnedName,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        let result = self.copy_preserving(file, to.path.clone(), replace, Preserve::All).await;
        let copy = result.map_err(|error| to.name_error(error))?;
        let copy = FileInfo { name: to.full_name.clone(), ..copy };

        let former = ListEntry::File(file.clone());
        if !self.restore_facts(&ListEntry::File(copy.clone()), &former).await? {
            return Ok(copy);
        }
        let restored_file = self.stat(FileTarget::Inode(copy.inode)).await?;
        Ok(FileInfo { name: copy.name, ..restored_file })
    }

    /// Restores a trashed file or an older version at `to`, by a link if possible.
    async fn bring_back(
        &self,
        file: &FileInfo,
        reason: RemovalReason,
        to: &PinnedName,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        // An overwritten version must be copied, because its inode now holds newer bytes.
        if reason != RemovalReason::Overwritten {
            let if_exists =
                if replace == Replace::Any { IfExists::Replace } else { IfExists::Fail };
            match to.link(self, file.inode, if_exists).await {
                Ok(ListEntry::File(linked_file)) => return Ok(linked_file),
                Ok(ListEntry::Directory(_)) => {
                    return Err(ClientError::InvalidReply("a restored file is a directory"));
                }
                // Fall back to a copy, because a bucket with versioning does not allow links.
                Err(error) if error.bucket_refusal() == Some(&BucketRefusal::Sealed) => {}
                Err(error) => return Err(error),
            }
        }

        Box::pin(self.copy_exactly(file, to, replace)).await
    }

    /// Restores `file` in place of the current file, unless that predates `cutoff`.
    ///
    /// A current file from before then was renamed into place and may be the only copy, so it stays
    /// and the call fails with `NameExists`. `latest_item` is the number of the name's last trash
    /// item before this call.
    async fn replace_newer(
        &self,
        file: &FileInfo,
        reason: RemovalReason,
        to: &PinnedName,
        latest_item: u64,
        cutoff: WallTime,
    ) -> Result<(), ClientError> {
        let name = file.name.clone();
        self.bring_back(file, reason, to, Replace::Any).await?;

        // Only the trash reports when a file was written. So check the replaced file there, and
        // undo the replacement if it is too old.
        let mut trash =
            TrashListing::new(self, (&name).into(), NameMatch::Whole).with_cutoff(Some(cutoff));
        let item = trash.next().await?;
        if let Some(DeletedFile {
            entry: ListEntry::File(replaced_file), number, written_ms, ..
        }) = item
            && number > latest_item
            && written_ms.zip(trash.cutoff_ms).is_some_and(|(ms, cutoff_ms)| ms > cutoff_ms)
        {
            self.bring_back(&replaced_file, RemovalReason::Replaced, to, Replace::Any).await?;
            return Err(ClientError::NameExists { name });
        }
        Ok(())
    }

    /// Returns the newest noncurrent version of an object. Such versions outlast the trash.
    async fn older_version(&self, name: &FileName) -> Result<Option<FileInfo>, ClientError> {
        let Some((bucket_name, key)) = BucketName::split(name) else { return Ok(None) };
        let bucket = match Buckets(&self.client).find(&bucket_name).await {
            Ok(reply) if reply.info.versioning != Versioning::Off => reply.info.directory,
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            _ => return Ok(None),
        };

        let keys = KeySelection {
            bucket,
            prefix: key.to_owned(),
            delimiter: String::new(),
            after: String::new(),
            limit: SEARCHED_VERSIONS_MAX,
        };
        let page = Objects(&self.client).list_versions(keys, None).await?;

        // Skip the current version, and the delete markers, which have no digests.
        let version = page.items.into_iter().skip(1).find_map(|item| match item {
            KeyItem::One(object) if object.key == key && object.digests.is_some() => {
                Some(object.version)
            }
            _ => None,
        });
        let Some(version) = version else { return Ok(None) };

        let key = ObjectKey { bucket, name: FileName::new(key)?, is_directory: false };
        let request =
            OpenObject { key, version: Some(version), parts: PartRange::default(), locates: false };
        Ok(Objects(&self.client).open(&request).await?.file)
    }

    /// Undoes deletions of files and directories whose names begin with `prefix`.
    ///
    /// They keep their inodes, attributes and hard links. Names that are in use again stay as they
    /// are. `on_failure` is called for each file or directory that could not be restored.
    pub async fn restore_all(
        &self,
        prefix: impl Into<NameBytes>,
        scope: RestoreScope,
        on_failure: impl FnMut(&ListEntry, &ClientError),
    ) -> Restoration {
        let mut run = RestoreRun {
            tree: self,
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
}

/// Lists the trash by name, one page at a time. Items with the same name come latest first.
pub(super) struct TrashListing<'a> {
    tree: &'a Tree,
    /// The request for the next page; absent after the last one.
    request: Option<ListDeleted>,
    page: VecDeque<DeletedFile>,
    /// A time by the leader's clock that the caller compares the items with.
    cutoff: Option<WallTime>,
    /// The age of `cutoff` when the leader wrote the current page, to compare with the ages in it.
    cutoff_ms: Option<u64>,
}

impl<'a> TrashListing<'a> {
    /// Lists the names that begin with `prefix`, or only that exact name if `name_match` is
    /// `Whole`.
    pub(super) fn new(
        tree: &'a Tree,
        prefix: NameBytes,
        name_match: NameMatch,
    ) -> TrashListing<'a> {
        let limit = if name_match == NameMatch::Whole {
            NAME_PAGE_ITEMS
        } else {
            u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX)
        };
        TrashListing {
            tree,
            request: Some(ListDeleted {
                prefix,
                whole_name: name_match == NameMatch::Whole,
                after: None,
                limit,
            }),
            page: VecDeque::new(),
            cutoff: None,
            cutoff_ms: None,
        }
    }

    /// Starts after the cursor of a listing or a purge, if there is one.
    fn after(self, after: Option<Vec<u8>>) -> TrashListing<'a> {
        let request = self.request.map(|request| ListDeleted { after, ..request });
        TrashListing { request, ..self }
    }

    fn with_cutoff(self, cutoff: Option<WallTime>) -> TrashListing<'a> {
        TrashListing { cutoff, ..self }
    }

    /// Requests a page, and updates `cutoff_ms`.
    ///
    /// A page has only ages, so the leader's clock is read before and after it. A stall or an
    /// election in between leaves its date uncertain.
    async fn fetch(&mut self, request: &ListDeleted) -> Result<DeletedPage, ClientError> {
        let Some(cutoff) = self.cutoff else { return self.tree.list_deleted_page(request).await };
        let joining = Joining(&self.tree.client);
        let mut before = joining.probe(Vec::new()).await?.time;
        let mut tolerance = PAGE_DATE_TOLERANCE;

        loop {
            let page = self.tree.list_deleted_page(request).await?;
            let after = joining.probe(Vec::new()).await?.time;
            if after.distance(before) <= tolerance {
                self.cutoff_ms = Some(whole_milliseconds(after.since(cutoff)));
                return Ok(page);
            }

            before = after;
            tolerance *= 2;
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<DeletedFile>, ClientError> {
        self.next_if(|_| true).await
    }

    /// Returns the next item if `is_wanted` accepts it, and otherwise leaves it in place.
    async fn next_if(
        &mut self,
        is_wanted: impl FnOnce(&DeletedFile) -> bool,
    ) -> Result<Option<DeletedFile>, ClientError> {
        while self.page.is_empty()
            && let Some(request) = self.request.take()
        {
            let page = self.fetch(&request).await?;
            if page.next.is_some() && page.next <= request.after {
                return Err(ClientError::InvalidReply(
                    "a page of deleted files does not follow the previous one",
                ));
            }
            self.request = page.next.map(|next| ListDeleted { after: Some(next), ..request });
            self.page = page.files.into();
        }

        Ok(self.page.pop_front_if(|item| is_wanted(item)))
    }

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
    /// The items that this operation removed.
    Operation(OperationId),
    /// The items with at least this [`DeletedFile::number`].
    ///
    /// Unlike an age, the number selects the same items when the trash is listed again.
    From(u64),
}

/// The deletions of one operation, as counted by [`Selection::find`].
struct OperationTally {
    id: OperationId,
    /// The highest [`DeletedFile::number`] among the deletions.
    last_number: u64,
    summary: EarlierOperation,
}

impl Selection {
    /// Scans the trash, and returns the deletions in `scope` and the operations outside of it.
    async fn find(
        mut trash: TrashListing<'_>,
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
                last_number: number,
                summary: EarlierOperation { age, items: 0 },
            });
            tally.last_number = tally.last_number.max(number);
            tally.summary.age = tally.summary.age.max(age);
            tally.summary.items += 1;
        }

        let mut tallies: Vec<_> = operations.into_values().collect();
        tallies.sort_by_key(|tally| Reverse(tally.last_number));
        let mut latest_first = tallies.into_iter();

        let selection = match scope {
            RestoreScope::LastOperation => {
                latest_first.next().map(|tally| Selection::Operation(tally.id))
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
            Selection::Operation(operation) => item.operation == operation,
            Selection::From(first) => item.number >= first,
        }
    }
}

/// One call of [`Tree::restore_all`].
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

        let (selection, earlier) = Selection::find(list(), scope).await?;
        self.report.earlier = earlier;
        let Some(selection) = selection else { return Ok(()) };

        let freeings = Box::pin(EarlyFreeings::read(tree, prefix)).await?;
        let mut parents = ParentRestorer::new(tree);
        let mut trash = list();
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
            self.report.may_be_incomplete |= freeings.may_have_freed_siblings(&item);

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
                // Restore a directory before continuing, because its entries come next in the
                // listing.
                ListEntry::Directory(directory) => {
                    let result = self.restore_directory(&mut parents, directory).await;
                    self.count(&item.entry, result);
                }
                ListEntry::File(file) => {
                    let file = file.clone();
                    let to = parents.resolve(&file.name);
                    in_flight.push(async move {
                        let result = if let RestoreScope::AsOf(cutoff) = scope {
                            Box::pin(tree.replace_newer(
                                &file,
                                item.reason,
                                &to,
                                latest_item,
                                cutoff,
                            ))
                            .await
                        } else {
                            tree.bring_back(&file, item.reason, &to, Replace::Never).await.map(drop)
                        };
                        (item.entry, result)
                    });
                }
            }

            if in_flight.len() >= CHANGES_IN_FLIGHT_MAX
                && let Some((entry, result)) = in_flight.next().await
            {
                self.count(&entry, result.map(|()| true));
            }
        }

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

fn is_name_in_use(error: &ClientError) -> bool {
    matches!(error, ClientError::NameExists { .. } | ClientError::Refused(Refusal::NameConflict))
}
