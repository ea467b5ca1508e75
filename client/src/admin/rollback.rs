//! Rolls a directory back to a snapshot. It visits only the names that differ, and moves no bytes.
//!
//! Each step compares one name in the snapshot and in the tree, so an interrupted run can be repeated. Directories with grants, a
//! quota or snapshots of their own stay where they are, unless the round of a mirror is undone.

use crate::files::error::{ClientError, ErrorKind};
use crate::files::snapshot::Snapshots;
use crate::files::tree::Tree;
use crate::files::upload::StagedUpload;
use crate::files::writer::{FileChange, FileWriter, Replace};
use dfs_core::id::InodeId;
use dfs_core::limit::CHANGES_IN_FLIGHT_MAX;
use dfs_core::name::{FileName, NameBytes};
use dfs_core::refusal::Refusal;
use dfs_core::unit::count;
use dfs_core::wire::metadata::{
    AttributeChange, Commit, CommitTarget, Difference, DifferenceKind, DirectoryInfo, Expect, FileAttributes, FileInfo,
    FileMode, FileTarget, FileType, ListEntry, ListLevel, MoveName, SNAPSHOTS_DIRECTORY, SetMirroredFacts,
    SnapshotRefusal,
};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

/// Directories are moved back in this many rounds at most. Those that are still elsewhere are copied.
const MOVE_ROUNDS_MAX: usize = 8;

/// What [`Snapshots::roll_back`] restores.
#[derive(Clone, Debug)]
pub struct RollbackRequest {
    /// The name of the snapshot.
    pub snapshot: String,
    /// A file or directory below the directory of the snapshot; absent for all of it.
    pub part: Option<FileName>,
    /// If present, the snapshot is copied to this whole name, which must be free, instead of being restored in place.
    pub to: Option<FileName>,
}

/// What a rollback has changed.
#[derive(Debug, Default)]
pub struct Rollback {
    /// Number of names of files that have got their former contents or attributes.
    pub files: u64,
    /// Number of files and directories that the snapshot lacks. They are in the trash.
    pub removed: u64,
    /// The names below the restored directory that are not as they were, with the reasons.
    pub failed: BTreeMap<NameBytes, ClientError>,
}

/// The error for a rollback that did not restore all names.
#[derive(Debug, thiserror::Error)]
#[error("{} not restored; the first is {first_name}: {cause}", count(*failed_names, "name was", "names were"))]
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
            Some((first_name, cause)) => Err(IncompleteRollback { failed_names, first_name, cause: Box::new(cause) }),
            None => Ok(()),
        }
    }
}

impl Snapshots {
    /// Returns the differences that a rollback in place would undo.
    ///
    /// # Errors
    /// Also if the snapshot does not have the requested part.
    pub async fn plan_rollback(&self, request: &RollbackRequest) -> Result<Vec<Difference>, ClientError> {
        let mut all = self.diff(&request.snapshot, None).await?;
        let Some(part) = &request.part else { return Ok(all) };
        let past = FileName::new(self.past_name(request))?;
        let top = self.tree.find(past.clone()).await?.ok_or(ClientError::NotFound { target: past.clone().into() })?;
        // Add the part's names of modified files with hard links. The diff lists only one name of each, which can be outside of the part.
        let edited = inodes_of(&all, &DifferenceKind::Modified);
        let mut add_link = |entry: &ListEntry| match entry {
            ListEntry::File(file) if file.links > 1 && edited.contains(&file.inode.original()) => {
                let name = join(part.as_bytes(), below(file.name.as_bytes(), past.as_bytes()).unwrap_or_default());
                all.push(Difference {
                    name: name[..].into(),
                    kind: DifferenceKind::Modified,
                    inode: file.inode.original(),
                });
            }
            _ => {}
        };
        add_link(&top);
        if matches!(top, ListEntry::Directory(_)) && !edited.is_empty() {
            let mut listing = self.tree.list(past.prefix());
            while let Some(entry) = listing.next_entry().await? {
                add_link(&entry);
            }
        }
        all.sort();
        all.dedup();
        // Also keep differences above the part, because a directory there can have been moved or replaced.
        let concerns = |name: &NameBytes| {
            below(name.without_slash(), part.as_bytes()).or(below(part.as_bytes(), name.without_slash())).is_some()
        };
        all.retain(|it| match &it.kind {
            DifferenceKind::Renamed(from) => concerns(from) || concerns(&it.name),
            DifferenceKind::Modified => below(it.name.without_slash(), part.as_bytes()).is_some(),
            DifferenceKind::Added | DifferenceKind::Removed => concerns(&it.name),
        });
        Ok(all)
    }

    /// Restores a snapshot or a part of it. Calls `progress` for each name.
    ///
    /// # Errors
    /// The snapshot or the part does not exist, `to` exists, or the cluster does not respond. A refused change does not stop the others.
    pub async fn roll_back(&self, request: &RollbackRequest, progress: &impl Fn()) -> Result<Rollback, ClientError> {
        let part = request.part.as_ref().map_or(&[][..], FileName::as_bytes);
        let live = request.to.as_ref().map_or_else(|| join(self.prefix(), part), |to| to.as_bytes().to_vec());
        let tree = self.tree.in_operation(self.tree.operation());
        let mut run = Run {
            tree,
            past: self.past_name(request),
            live,
            is_copy: request.to.is_some(),
            shared: BTreeSet::new(),
            unlinked: BTreeSet::new(),
            linked: BTreeMap::new(),
            directories: Vec::new(),
            done: Rollback::default(),
        };
        let mut names = BTreeMap::new();
        if let Some(to) = &request.to {
            if run.then(b"").await?.is_none() {
                return Err(match request.part {
                    Some(_) => ClientError::NotFound { target: FileName::new(run.past)?.into() },
                    None => ClientError::Refused(SnapshotRefusal::NoSuchSnapshot.into()),
                });
            }
            if run.now(b"").await?.is_some() {
                return Err(ClientError::NameExists { name: to.clone() });
            }
            names.insert(Vec::new(), true);
        } else {
            let mut differences = self.plan_rollback(request).await?;
            for _ in 0..MOVE_ROUNDS_MAX {
                if !run.move_back(&differences, part).await? {
                    break;
                }
                differences = self.plan_rollback(request).await?;
            }
            if request.part.is_some() {
                run.shared = inodes_of(&differences, &DifferenceKind::Modified);
            }
            run.unlinked = inodes_of(&differences, &DifferenceKind::Removed);
            for Difference { name, kind, .. } in &differences {
                let from = if let DifferenceKind::Renamed(from) = kind { Some(from) } else { None };
                for name in from.into_iter().chain([name]) {
                    let inner = below(name.without_slash(), part);
                    if inner.is_some() || below(part, name.without_slash()).is_some() {
                        *names.entry(inner.unwrap_or_default().to_vec()).or_default() |=
                            from.is_some() || inner.is_none();
                    }
                    // Restore the parent directory too, even if it does not differ yet: replacing a file changes its mtime.
                    if let Some(inner) = inner {
                        // An exact run restores all ancestors, because they can vanish with their last entry and be created again.
                        let ends = (0..inner.len()).rev().filter(|at| inner[*at] == b'/').chain([0]);
                        for end in ends.take(if run.is_exact() { usize::MAX } else { 1 }) {
                            names.entry(inner[..end].to_vec()).or_default();
                        }
                    }
                }
            }
        }
        run.restore(names, progress).await?;
        Ok(run.done)
    }

    fn prefix(&self) -> &[u8] {
        self.directory.as_ref().map_or(&[], FileName::as_bytes)
    }

    fn past_name(&self, request: &RollbackRequest) -> Vec<u8> {
        let snapshot = join(&join(self.prefix(), SNAPSHOTS_DIRECTORY.as_bytes()), request.snapshot.as_bytes());
        join(&snapshot, request.part.as_ref().map_or(&[], FileName::as_bytes))
    }
}

fn inodes_of(differences: &[Difference], kind: &DifferenceKind) -> BTreeSet<InodeId> {
    differences.iter().filter(|it| it.kind == *kind).map(|it| it.inode).collect()
}

fn join(above: &[u8], name: &[u8]) -> Vec<u8> {
    [above, name].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(&b'/')
}

/// Returns `name` relative to `directory`, or `None` if it is outside.
fn below<'n>(name: &'n [u8], directory: &[u8]) -> Option<&'n [u8]> {
    let rest = name.strip_prefix(directory)?;
    if directory.is_empty() || rest.is_empty() { Some(rest) } else { rest.strip_prefix(b"/") }
}

/// One rollback. Its names are below `past` and below `live`.
struct Run {
    tree: Tree,
    past: Vec<u8>,
    live: Vec<u8>,
    /// True if `live` is another place than that of the snapshot. No existing file is used then.
    is_copy: bool,
    /// The changed inodes that can have other names outside of `live`. These names must keep their present bytes.
    shared: BTreeSet<InodeId>,
    /// The inodes that have lost a name since the snapshot. They may get it back, so they cannot stand for another file.
    unlinked: BTreeSet<InodeId>,
    /// The live inode of each file with hard links that was restored, by its inode in the snapshot.
    linked: BTreeMap<InodeId, InodeId>,
    /// The directories that get their attributes at the end, the highest first.
    directories: Vec<(Vec<u8>, DirectoryInfo)>,
    done: Rollback,
}

/// A file of the snapshot, and the file that has its name now.
struct FileStep {
    name: FileName,
    then: FileInfo,
    now: Option<FileInfo>,
}

impl Run {
    /// Returns true if this run undoes a mirror's round. The mirror then retakes its snapshot, which must equal the source's exactly.
    fn is_exact(&self) -> bool {
        self.tree.session.is_some()
    }

    async fn then(&self, name: &[u8]) -> Result<Option<ListEntry>, ClientError> {
        self.tree.find(FileName::new(join(&self.past, name))?).await
    }

    async fn now(&self, name: &[u8]) -> Result<Option<ListEntry>, ClientError> {
        let whole = join(&self.live, name);
        self.tree
            .find(if whole.is_empty() { FileTarget::Inode(InodeId::ROOT) } else { FileName::new(whole)?.into() })
            .await
    }

    /// Gives renamed directories their former names, where these are free. Returns true if any has moved.
    async fn move_back(&self, differences: &[Difference], part: &[u8]) -> Result<bool, ClientError> {
        let mut has_moved = false;
        // The deepest come first, so that the present names of the others stay valid.
        for Difference { name, kind, inode } in differences.iter().rev() {
            let DifferenceKind::Renamed(former) = kind else { continue };
            let inner = below(name.without_slash(), part).zip(below(former.without_slash(), part));
            let Some((from, to)) = inner.filter(|(from, to)| name.ends_with(b"/") && from != to) else { continue };
            let [from, to] = [from, to].map(|name| FileName::new(join(&self.live, name)));
            let request = MoveName { from: from?.into(), to: to?.into(), replaces: false, expected: Some(*inode) };
            match self.tree.rename(request).await {
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                moved => has_moved |= moved.is_ok(),
            }
        }
        Ok(has_moved)
    }

    /// Restores these names. If a name maps to true, everything below it is restored too.
    async fn restore(&mut self, mut names: BTreeMap<Vec<u8>, bool>, progress: &impl Fn()) -> Result<(), ClientError> {
        // Retry the names that exceeded a quota while their number falls: a file may fit only after later names were removed.
        let mut waiting = usize::MAX;
        loop {
            self.restore_in_order(names, progress).await?;
            let lacking = self.done.failed.iter().filter(|(_, error)| error.kind() == ErrorKind::Quota);
            names = lacking.map(|(name, _)| (name.to_vec(), true)).collect();
            if names.is_empty() || names.len() >= std::mem::replace(&mut waiting, names.len()) {
                break;
            }
            self.done.failed.retain(|_, error| error.kind() != ErrorKind::Quota);
        }
        // Set the attributes of directories last, because restoring their entries has changed their mtimes.
        for (name, then) in std::mem::take(&mut self.directories).into_iter().rev() {
            let set = match self.now(&name).await {
                Ok(Some(now @ ListEntry::Directory(_))) => self.set_facts(&now, &ListEntry::Directory(then)).await,
                other => other.map(|_| false),
            };
            self.note(&name, set)?;
        }
        Ok(())
    }

    /// Restores names in sorted batches, so each directory comes before its entries.
    async fn restore_in_order(
        &mut self,
        mut names: BTreeMap<Vec<u8>, bool>,
        progress: &impl Fn(),
    ) -> Result<(), ClientError> {
        while !names.is_empty() {
            let batch = Vec::from_iter(std::iter::from_fn(|| names.pop_first()).take(CHANGES_IN_FLIGHT_MAX));
            let both = async |(name, _): &(Vec<u8>, bool)| tokio::try_join!(biased; self.then(name), self.now(name));
            let (found, mut files) = (join_all(Vec::from_iter(batch.iter().map(both))).await, Vec::new());
            for ((name, is_deep), found) in batch.into_iter().zip(found) {
                let step = match found {
                    Ok(found) => self.restore_name(&name, found, is_deep.then_some(&mut names)).await,
                    Err(error) => Err(error),
                };
                files.extend(self.note(&name, step)?.flatten().map(|step| (name, step)));
                progress();
            }
            let (batch, steps): (Vec<_>, Vec<_>) = files.into_iter().unzip();
            let restored = join_all(Vec::from_iter(steps.into_iter().map(|step| self.restore_file(step)))).await;
            for (name, restored) in batch.iter().zip(restored) {
                self.done.files += u64::from(self.note(name, restored)?.is_some_and(|(_, is_changed)| is_changed));
            }
        }
        Ok(())
    }

    /// Restores one name. For a file with a single link, it returns the step for the caller to run. A directory adds its entries to `below`.
    async fn restore_name(
        &mut self,
        name: &[u8],
        (then, mut now): (Option<ListEntry>, Option<ListEntry>),
        below: Option<&mut BTreeMap<Vec<u8>, bool>>,
    ) -> Result<Option<FileStep>, ClientError> {
        let is_directory = |entry: &ListEntry| matches!(entry, ListEntry::Directory(_));
        if let Some(other) = now.take_if(|now| then.as_ref().is_none_or(|then| is_directory(then) != is_directory(now)))
        {
            self.remove(other).await?;
        }
        match then {
            Some(ListEntry::Directory(then)) => {
                if let Some(names) = below {
                    for above in [&self.past].into_iter().chain(now.is_some().then_some(&self.live)) {
                        let entries = self.entries(&join(above, name)).await?;
                        names.extend(entries.iter().map(|entry| (join(name, base_of(entry)), true)));
                    }
                }
                if now.is_none() || then.is_kept {
                    self.make_directory(name, &then, now).await?;
                }
                self.directories.push((name.to_vec(), then));
            }
            Some(ListEntry::File(then)) => {
                let now = if let Some(ListEntry::File(now)) = now { Some(now) } else { None };
                let step = FileStep { name: FileName::new(join(&self.live, name))?, then, now };
                if step.then.links == 1 {
                    return Ok(Some(step));
                }
                self.done.files += u64::from(self.restore_link(name, step).await?);
            }
            None => {}
        }
        Ok(None)
    }

    /// Records why a name is not restored. Fails only if the other names cannot be restored either.
    fn note<T>(&mut self, name: &[u8], result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
        match result {
            Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Storage) => Err(error),
            Err(error) => {
                self.done.failed.insert(name.into(), error);
                Ok(None)
            }
            Ok(value) => Ok(Some(value)),
        }
    }

    /// Makes a directory that stays while its entries are replaced.
    async fn make_directory(
        &self,
        name: &[u8],
        then: &DirectoryInfo,
        now: Option<ListEntry>,
    ) -> Result<(), ClientError> {
        let whole = join(&self.live, name);
        if whole.is_empty() || matches!(now, Some(ListEntry::Directory(DirectoryInfo { is_kept: true, .. }))) {
            return Ok(());
        }
        self.tree.make_directory(FileName::new(whole)?, then.attributes).await.map(drop)
    }

    async fn entries(&self, directory: &[u8]) -> Result<Vec<ListEntry>, ClientError> {
        let prefix = if directory.is_empty() { NameBytes::default() } else { NameBytes::concat(&[directory, b"/"]) };
        let (mut request, mut all) =
            (ListLevel { start: InodeId::ROOT, prefix, after: None, limit: u32::MAX }, Vec::new());
        loop {
            let page = self.tree.list_level_page(&request).await?;
            request.after = page.entries.last().map(ListEntry::text);
            all.extend(page.entries);
            if !page.more || request.after.is_none() {
                return Ok(all);
            }
        }
    }

    /// Moves a file or a tree to the trash. It is no error if the entry is already gone with a directory above it.
    async fn remove(&mut self, entry: ListEntry) -> Result<(), ClientError> {
        let removed = match entry {
            ListEntry::File(file) => self.tree.delete(file.name, Some(file.inode)).await.map(drop),
            ListEntry::Directory(DirectoryInfo { name, inode, .. }) => {
                for inner in self.entries(name.as_bytes()).await? {
                    Box::pin(self.remove(inner)).await?;
                }
                match self.tree.usage(FileTarget::Inode(inode)).await {
                    Ok(found) if found.usage.unnamed.is_some() && !self.is_exact() => return Ok(()),
                    _ => self.tree.remove_directory(name, false, Some(inode)).await,
                }
            }
        };
        match removed {
            Ok(()) => self.done.removed += 1,
            Err(ClientError::NotFound { .. }) => {}
            // The directory stays, because a directory below it has grants, a quota or snapshots.
            Err(ClientError::Refused(Refusal::DirectoryNotEmpty)) if !self.is_exact() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Restores one name of a file with hard links.
    async fn restore_link(&mut self, name: &[u8], mut step: FileStep) -> Result<bool, ClientError> {
        let (original, mut is_linked) = (step.then.inode.original(), false);
        let wanted = self
            .linked
            .get(&original)
            .copied()
            .or((!self.is_copy && !self.shared.contains(&original)).then_some(original));
        if let Some(wanted) = wanted.filter(|wanted| step.now.as_ref().is_none_or(|now| now.inode != *wanted)) {
            match self.tree.link(wanted, step.name.clone(), true).await {
                Ok(ListEntry::File(file)) => (step.now, is_linked) = (Some(file), true),
                Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
                // A grant made after the snapshot can forbid the link. Record the failure; the name gets a separate file.
                Err(error @ ClientError::Refused(Refusal::CrossesMark)) if self.linked.contains_key(&original) => {
                    self.note(name, Err::<(), _>(error))?;
                }
                // The file has expired, or has left the directory.
                _ => {}
            }
        }
        if self.linked.contains_key(&original) && step.now.as_ref().map(|now| now.inode) == wanted {
            return Ok(is_linked);
        }
        let (inode, is_changed) = self.restore_file(step).await?;
        self.linked.insert(original, inode);
        Ok(is_linked || is_changed)
    }

    /// Restores one file, in the same inode if it still has that. Returns the inode, and true if anything has changed.
    async fn restore_file(&self, FileStep { name, then, now }: FileStep) -> Result<(InodeId, bool), ClientError> {
        // Do not change an inode in place if it may have other names outside of what is restored.
        let may_change = |now: &FileInfo| now.links == 1 || then.links > 1 && !self.shared.contains(&now.inode);
        let own = now.filter(|now| now.attributes.file_type == then.attributes.file_type && may_change(now));
        let has_bytes =
            |now: &FileInfo| now.size == then.size && (then.size == 0 || now.blob.is_some() && now.blob == then.blob);
        let is_equal = |now: &FileInfo| then.links == 1 && has_bytes(now) && !self.unlinked.contains(&now.inode);
        let own = own.filter(|now| now.inode == then.inode.original() || is_equal(now));
        let (mut is_changed, mut file) = (true, None);
        match own {
            Some(now) if has_bytes(&now) => (is_changed, file) = (false, Some(now)),
            Some(now) if now.attributes.file_type == FileType::Regular => {
                let (writer, mut change) =
                    (FileWriter::new(&self.tree.client), Rewrite { source: &then, name: &name, inode: now.inode });
                match Box::pin(
                    writer.in_operation(self.tree.operation()).in_session(self.tree.session).write(&mut change),
                )
                .await
                {
                    Ok(committed) => file = Some(committed.file),
                    // With hard links, do not fall back to a new file: it would have only one of the names.
                    Err(error) if error.kind() == ErrorKind::Unavailable || now.links > 1 => return Err(error),
                    // Fall back to a new file. A bucket with versioning, for example, refuses changes in place.
                    Err(_) => {}
                }
            }
            _ => {}
        }
        let file = match file {
            Some(file) => file,
            None => Box::pin(self.tree.copy_revision(&then, name, Replace::Any)).await?,
        };
        let inode = file.inode;
        Ok((inode, self.set_facts(&ListEntry::File(file), &ListEntry::File(then)).await? || is_changed))
    }

    /// Gives an inode its former times, mode, owner and extended attributes. Returns true if any were different.
    async fn set_facts(&self, now: &ListEntry, then: &ListEntry) -> Result<bool, ClientError> {
        if let Some(revision) = then.in_snapshot().filter(|_| self.is_exact()) {
            let (inode, attributes, extended) = (now.inode(), then.attributes(), then.extended().clone());
            let digests = self.tree.trace(revision).await?.and_then(|traced| traced.digests);
            let is_kept = !matches!(then, ListEntry::Directory(DirectoryInfo { is_kept: false, .. }));
            self.tree.set_mirrored_facts(SetMirroredFacts { inode, attributes, extended, digests, is_kept }).await?;
            return Ok(true);
        }
        let (target, FileAttributes { modified, accessed, mode, owner, .. }) =
            (FileTarget::Inode(now.inode()), then.attributes());
        // A mode cannot be removed. One that has been added since becomes the one that a mount showed before.
        let usual = FileMode::from(if matches!(then, ListEntry::Directory(_)) { 0o755 } else { 0o644 });
        let mode = mode.or(now.attributes().mode.map(|_| usual));
        let change = AttributeChange { modified: Some(modified), accessed, mode, owner, clears_set_id: false };
        // Set the mode even if only extended attributes differ: when an ACL is removed, its mask replaces the group bits of the stored mode.
        let differs = change.apply(now.attributes()) != now.attributes() || now.extended() != then.extended();
        // Set the mode before the extended attributes: the mode changes the ACL, and restoring the ACL then sets the mode again.
        let changed = if differs { Some(self.tree.set_attributes(target.clone(), change, None).await?) } else { None };
        let found = changed.as_ref().unwrap_or(now).extended();
        self.tree.set_extended(target, found, then.extended()).await?;
        Ok(differs)
    }
}

fn base_of(entry: &ListEntry) -> &[u8] {
    let (ListEntry::File(FileInfo { name, .. }) | ListEntry::Directory(DirectoryInfo { name, .. })) = entry;
    name.base()
}

/// Gives a file the bytes that it has in a snapshot.
struct Rewrite<'r> {
    source: &'r FileInfo,
    name: &'r FileName,
    inode: InodeId,
}

impl FileChange for Rewrite<'_> {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(Commit {
            target: CommitTarget::Inode(self.inode),
            ..Commit::copy(self.source, self.name.clone().into(), Expect::Any)
        })
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        Ok(StagedUpload::default())
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}
