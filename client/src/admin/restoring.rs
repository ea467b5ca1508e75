//! Takes files and directories out of the trash.
//!
//! A tree is restored by operation, not by name. Otherwise files would come back that were deleted on purpose long before,
//! such as the journal of a database, which would roll a transaction back.

mod trash;

use crate::files::bucket::Buckets;
use crate::files::error::{ClientError, ErrorKind};
use crate::files::object::Objects;
use crate::files::tree::Tree;
use crate::files::writer::Replace;
use dfs_core::id::{InodeId, OperationId};
use dfs_core::limit::{CHANGES_IN_FLIGHT_MAX, LIST_PAGE_MAX};
use dfs_core::name::{FileName, NameBytes};
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::{
    BucketName, BucketRefusal, KeyItem, KeySelection, ObjectKey, OpenObject, PartRange, Versioning,
};
use dfs_core::wire::metadata::{
    DeletedFile, DirectoryInfo, FileInfo, FileTarget, ListDeleted, ListEntry, RemovalReason,
};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Which deletions [`Tree::restore_all`] undoes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreScope {
    /// Those of the last operation that has deleted something under the prefix.
    LastOperation,
    /// Those that are at most this old, in cluster time. Of several with the same name, the last one is undone.
    Since(Duration),
    /// Each name that was deleted, replaced or overwritten within this time gets back what it had before. What it has now goes to the
    /// trash. Names that are newer stay.
    AsOf(Duration),
}

/// The result of [`Tree::restore_all`]: how much was restored, and how much was not.
#[derive(Debug, Default)]
pub struct Restoration {
    /// Number of restored names of files.
    pub files: u64,
    /// Number of restored directories. Those that exist only because of their files are not counted.
    pub directories: u64,
    /// Total size of the restored files in bytes.
    pub bytes: u64,
    /// Number of deleted names that are in use again, or conflict with another name, such as `a/b` with the file `a`.
    pub blocked: u64,
    /// For [`RestoreScope::AsOf`], the number of files that are left out because they were written after that time.
    pub newer: u64,
    /// Number of files and directories that could not be restored.
    pub failed: u64,
    /// The operations whose deletions under the prefix are outside of the scope, the latest first.
    pub earlier: Vec<EarlierOperation>,
    /// The error that stopped the restoration before everything was tried, if any.
    pub stopped: Option<ClientError>,
}

/// An operation whose deletions were not undone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EarlierOperation {
    /// Time since its first deletion. [`RestoreScope::Since`] needs more than this to undo all of them.
    pub age: Duration,
    /// Number of files and directories that it has deleted under the prefix.
    pub items: u64,
}

impl Tree {
    /// Restores what was deleted, replaced or overwritten last under a name of a file, as `to`. A removed file keeps its inode, and
    /// an overwritten version becomes a new file. `replace` is [`Replace::Never`] or [`Replace::Any`]. To restore an earlier
    /// version, copy its revision.
    ///
    /// # Errors
    /// No file with this name can be restored, or `to` exists and must not be replaced.
    pub async fn restore(&self, name: &FileName, to: FileName, replace: Replace) -> Result<FileInfo, ClientError> {
        let mut trash = TrashListing::new(self, name.into(), true);
        let (file, reason) = loop {
            match trash.next().await? {
                Some(DeletedFile { entry: ListEntry::File(file), reason, .. }) => break (file, reason),
                Some(_) => {}
                None => match Box::pin(self.older_version(name)).await? {
                    Some(file) => break (file, RemovalReason::Replaced),
                    None => return Err(ClientError::NotFound { target: name.clone().into() }),
                },
            }
        };
        if to == *name {
            self.restore_parents(name.as_bytes()).await?;
        }
        self.bring_back(&file, reason, to, replace).await
    }

    /// Gives an inode the name `to`, or copies a revision there. `replace` is [`Replace::Never`] or [`Replace::Any`].
    pub async fn restore_id(&self, id: FileTarget, to: FileName, replace: Replace) -> Result<ListEntry, ClientError> {
        if let FileTarget::Inode(inode) = id {
            match self.link(inode, to.clone(), replace == Replace::Any).await {
                // A bucket with versioning takes only new versions.
                Err(error) if error.bucket_refusal() == Some(&BucketRefusal::Sealed) => {}
                linked => return linked,
            }
        }
        self.copy(id, to, replace).await.map(ListEntry::File)
    }

    /// Gives a name to a file of the trash or to an older version.
    async fn bring_back(
        &self,
        file: &FileInfo,
        reason: RemovalReason,
        to: FileName,
        replace: Replace,
    ) -> Result<FileInfo, ClientError> {
        if reason != RemovalReason::Overwritten {
            match self.link(file.inode, to.clone(), replace == Replace::Any).await {
                Ok(ListEntry::File(restored)) => return Ok(restored),
                Ok(ListEntry::Directory(_)) => return Err(ClientError::InvalidReply("a restored file is a directory")),
                // In a bucket with versioning, a version keeps its place among the others.
                Err(error) if error.bucket_refusal() == Some(&BucketRefusal::Sealed) => {}
                Err(error) => return Err(error),
            }
        }
        Box::pin(self.copy_revision(file, to, replace)).await
    }

    /// Restores `file` over the present file of its name, if that was written within `age` before `began`.
    ///
    /// An older present file was moved there and may exist nowhere else, so it gets its name back. Only the trash reports that age, so the
    /// file is replaced first. `latest` is the number of the name's last trash item before this call.
    async fn replace_newer(
        &self,
        file: &FileInfo,
        reason: RemovalReason,
        latest: u64,
        (began, age): (Instant, Duration),
    ) -> Result<(), ClientError> {
        let name = file.name.clone();
        self.bring_back(file, reason, name.clone(), Replace::Any).await?;
        match TrashListing::new(self, (&name).into(), true).next().await? {
            Some(DeletedFile { entry: ListEntry::File(moved), number, written_ms, .. })
                if number > latest
                    && written_ms.is_some_and(|ms| Duration::from_millis(ms) > age + began.elapsed()) =>
            {
                self.bring_back(&moved, RemovalReason::Replaced, name.clone(), Replace::Any).await?;
                Err(ClientError::NameExists { name })
            }
            _ => Ok(()),
        }
    }

    /// Returns the newest of the older versions that a name has in a bucket. They outlast the trash.
    async fn older_version(&self, name: &FileName) -> Result<Option<FileInfo>, ClientError> {
        let Some((top, key)) = BucketName::split(name) else { return Ok(None) };
        let bucket = match Buckets(&self.client).find(&top).await {
            Ok(found) if found.info.versioning != Versioning::Off => found.info.directory,
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            _ => return Ok(None),
        };
        let keys =
            KeySelection { bucket, prefix: key.to_owned(), delimiter: String::new(), after: String::new(), limit: 256 };
        let older =
            Objects(&self.client).list_versions(keys, None).await?.items.into_iter().skip(1).find_map(
                |item| match item {
                    KeyItem::One(object) if object.key == key && object.digests.is_some() => Some(object.version),
                    _ => None,
                },
            );
        let Some(version) = older else { return Ok(None) };
        let key = ObjectKey { bucket, name: FileName::new(key)?, is_directory: false };
        let open = OpenObject { key, version: Some(version), parts: PartRange::default(), locates: false };
        Ok(Objects(&self.client).open(&open).await?.file)
    }

    /// Gives a directory in the trash its name back. Creates a new one instead if snapshots contain it and their root has moved since.
    async fn link_directory(&self, directory: &DirectoryInfo) -> Result<InodeId, ClientError> {
        match self.link(directory.inode, directory.name.clone(), false).await {
            Err(ClientError::Refused(Refusal::CrossesMark)) => {
                let made = self.make_directory(directory.name.clone(), directory.attributes).await?;
                self.set_extended(FileTarget::Inode(made.inode), &made.extended, &directory.extended).await?;
                Ok(made.inode)
            }
            linked => linked.map(|entry| entry.inode()),
        }
    }

    /// Restores the removed directories above a name. New ones would not have their owners and permissions, which may protect it.
    async fn restore_parents(&self, name: &[u8]) -> Result<(), ClientError> {
        for slash in (0..name.len()).filter(|at| name[*at] == b'/') {
            let removed = TrashListing::new(self, name[..=slash].into(), true).next().await?;
            if let Some(DeletedFile { entry: ListEntry::Directory(directory), .. }) = removed {
                match self.link_directory(&directory).await {
                    // The name is in use again, or another client has restored the directory.
                    Ok(_)
                    | Err(
                        ClientError::NameExists { .. }
                        | ClientError::Refused(Refusal::NameConflict | Refusal::LinkToDirectory),
                    ) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    /// Undoes deletions of files and directories whose names begin with `prefix`. They keep their inodes and attributes, and
    /// hard links are links again. Names that are in use again stay as they are. `on_failure` is called for each file or
    /// directory that could not be restored.
    pub async fn restore_all(
        &self,
        prefix: impl Into<NameBytes>,
        scope: RestoreScope,
        on_failure: impl FnMut(&ListEntry, &ClientError),
    ) -> Restoration {
        let mut run = RestoreRun { tree: self, done: Restoration::default(), directories: Vec::new(), on_failure };
        if let Err(error) = run.restore(&prefix.into(), scope).await {
            run.done.stopped.get_or_insert(error);
        }
        run.done
    }
}

/// Lists the trash by name, one page at a time. Items with the same name come latest first.
struct TrashListing<'a> {
    tree: &'a Tree,
    /// The request for the next page; absent after the last one.
    request: Option<ListDeleted>,
    page: VecDeque<DeletedFile>,
    /// When the page was requested. Its ages count from about then.
    asked: Instant,
}

impl<'a> TrashListing<'a> {
    fn new(tree: &'a Tree, prefix: NameBytes, whole_name: bool) -> TrashListing<'a> {
        let limit = if whole_name { 16 } else { u32::try_from(LIST_PAGE_MAX).unwrap_or(u32::MAX) };
        TrashListing {
            tree,
            request: Some(ListDeleted { prefix, whole_name, after: None, limit }),
            page: VecDeque::new(),
            asked: Instant::now(),
        }
    }

    async fn next(&mut self) -> Result<Option<DeletedFile>, ClientError> {
        self.next_if(|_| true).await
    }

    async fn next_if(
        &mut self,
        is_wanted: impl FnOnce(&DeletedFile) -> bool,
    ) -> Result<Option<DeletedFile>, ClientError> {
        while self.page.is_empty()
            && let Some(request) = self.request.take()
        {
            self.asked = Instant::now();
            let page = self.tree.list_deleted_page(&request).await?;
            if page.next.is_some() && page.next <= request.after {
                return Err(ClientError::InvalidReply("a page of deleted files does not follow the previous one"));
            }
            self.request = page.next.map(|next| ListDeleted { after: Some(next), ..request });
            self.page = page.files.into();
        }
        Ok(self.page.pop_front_if(|item| is_wanted(item)))
    }

    /// Returns the next item of a kind that a scope undoes. Replaced names and overwritten versions have a successor.
    async fn next_in(&mut self, scope: RestoreScope) -> Result<Option<DeletedFile>, ClientError> {
        loop {
            match self.next().await? {
                Some(item) if item.reason != RemovalReason::Deleted && !matches!(scope, RestoreScope::AsOf(_)) => {}
                next => return Ok(next),
            }
        }
    }
}

/// The deletions that a restoration undoes.
enum Selection {
    Operation(OperationId),
    /// Those with at least this [`DeletedFile::number`]. Ages cannot be used twice, because they grow.
    From(u64),
}

impl Selection {
    /// Reads the trash, and returns the deletions in `scope` and the other operations. The age in `scope` counts from `began`.
    async fn find(
        mut trash: TrashListing<'_>,
        scope: RestoreScope,
        began: Instant,
    ) -> Result<(Option<Selection>, Vec<EarlierOperation>), ClientError> {
        // Each operation with the number of its last deletion.
        let mut others = BTreeMap::<OperationId, (u64, EarlierOperation)>::new();
        let mut first = None::<u64>;
        while let Some(DeletedFile { operation, number, removed_ms, .. }) = trash.next_in(scope).await? {
            let age = Duration::from_millis(removed_ms);
            let waited = trash.asked.saturating_duration_since(began);
            if matches!(scope, RestoreScope::Since(since) | RestoreScope::AsOf(since) if age <= since + waited) {
                first = Some(first.map_or(number, |first| first.min(number)));
                continue;
            }
            let (last, other) = others.entry(operation).or_insert((number, EarlierOperation { age, items: 0 }));
            (*last, *other) = (number.max(*last), EarlierOperation { age: age.max(other.age), items: other.items + 1 });
        }
        let mut others: Vec<_> = others.into_iter().collect();
        others.sort_by_key(|(_, (last, _))| Reverse(*last));
        let mut others = others.into_iter();
        let selection = match scope {
            RestoreScope::LastOperation => others.next().map(|(operation, _)| Selection::Operation(operation)),
            RestoreScope::Since(_) => first.map(Selection::From),
            RestoreScope::AsOf(_) => return Ok((first.map(Selection::From), Vec::new())),
        };
        Ok((selection, others.map(|(_, (_, other))| other).collect()))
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
    done: Restoration,
    /// The restored directories, with the attributes that they had in the trash.
    directories: Vec<DirectoryInfo>,
    on_failure: F,
}

impl<F: FnMut(&ListEntry, &ClientError)> RestoreRun<'_, F> {
    async fn restore(&mut self, prefix: &NameBytes, scope: RestoreScope) -> Result<(), ClientError> {
        let (tree, began) = (self.tree, Instant::now());
        let list = || TrashListing::new(tree, prefix.clone(), false);
        // Find the leader first. That can take seconds, which would skew the ages in the reply to the first listing.
        tree.client.leader.time().await?;
        let (selection, earlier) = Selection::find(list(), scope, began).await?;
        self.done.earlier = earlier;
        let Some(selection) = selection else { return Ok(()) };
        tree.restore_parents(prefix.without_slash()).await?;
        let (mut trash, mut links, mut last_name) = (list(), FuturesUnordered::new(), None);
        while self.done.stopped.is_none() {
            let mut item = match trash.next_in(scope).await {
                Ok(Some(item)) => item,
                ended => {
                    self.done.stopped = ended.err();
                    break;
                }
            };
            let name = Some(item.entry.text());
            if !selection.has(&item) || name == last_name {
                continue;
            }
            last_name = name;
            let (mut as_of, latest) = (None, item.number);
            if let RestoreScope::AsOf(age) = scope {
                // Take the name's oldest trash item after that time: it holds the contents that the name had then.
                while let Some(earlier) =
                    trash.next_if(|next| selection.has(next) && next.entry.text() == item.entry.text()).await?
                {
                    item = earlier;
                }
                if item.written_ms.is_some_and(|written| {
                    Duration::from_millis(written) < age + trash.asked.saturating_duration_since(began)
                }) {
                    self.done.newer += 1;
                    continue;
                }
                as_of = Some(age);
            }
            match &item.entry {
                // A directory is listed before everything in it.
                ListEntry::Directory(directory) => {
                    let restored = self.restore_directory(directory).await;
                    self.count(&item.entry, restored);
                }
                ListEntry::File(file) => {
                    let file = file.clone();
                    links.push(async move {
                        let restored = match as_of {
                            Some(age) => Box::pin(tree.replace_newer(&file, item.reason, latest, (began, age))).await,
                            None => {
                                tree.bring_back(&file, item.reason, file.name.clone(), Replace::Never).await.map(drop)
                            }
                        };
                        (item.entry, restored)
                    });
                }
            }
            if links.len() >= CHANGES_IN_FLIGHT_MAX
                && let Some((entry, linked)) = links.next().await
            {
                self.count(&entry, linked.map(|()| true));
            }
        }
        while let Some((entry, linked)) = links.next().await {
            self.count(&entry, linked.map(|()| true));
        }
        if self.done.stopped.is_some() { Ok(()) } else { tree.set_directory_times(&self.directories).await }
    }

    /// Restores a directory. Returns false if a user has created it again. Its files then go into the new one.
    async fn restore_directory(&mut self, directory: &DirectoryInfo) -> Result<bool, ClientError> {
        let (tree, name) = (self.tree, &directory.name);
        let inode = match tree.link_directory(directory).await {
            Ok(inode) => inode,
            Err(error) if is_name_in_use(&error) => match tree.find(name.clone()).await? {
                Some(ListEntry::Directory(present)) if present.is_kept => return Ok(false),
                // It exists only because of its entries, such as those that were restored before.
                Some(ListEntry::Directory(_)) => tree.make_directory(name.clone(), directory.attributes).await?.inode,
                _ => return Err(error),
            },
            Err(error) => return Err(error),
        };
        self.directories.push(DirectoryInfo { inode, ..directory.clone() });
        Ok(true)
    }

    fn count(&mut self, entry: &ListEntry, is_restored: Result<bool, ClientError>) {
        let done = &mut self.done;
        match (is_restored, entry) {
            (Ok(false), _) => {}
            (Ok(true), ListEntry::Directory(_)) => done.directories += 1,
            (Ok(true), ListEntry::File(file)) => {
                done.files += 1;
                done.bytes = done.bytes.saturating_add(file.size);
            }
            (Err(error), _) if is_name_in_use(&error) => done.blocked += 1,
            (Err(error), _) => {
                done.failed += 1;
                (self.on_failure)(entry, &error);
                if error.kind() == ErrorKind::Unavailable {
                    done.stopped.get_or_insert(error);
                }
            }
        }
    }
}

fn is_name_in_use(error: &ClientError) -> bool {
    matches!(error, ClientError::NameExists { .. } | ClientError::Refused(Refusal::NameConflict))
}
