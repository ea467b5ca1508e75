//! Keeps the identity of a target's directories, to which its grants and quotas belong.
//!
//! An ordinary round recognises a renamed directory by the snapshots that both sites have. A resync
//! has none, so each round also records the *originals* of the directories that it visits. A
//! rollback puts the checkpoint's own directories back. See docs/internals/mirrors.md.

use super::kept_roots::candidates_above;
use super::region::move_without_versions;
use super::{MirrorError, Mirrors};
use crate::files::error::{ClientError, ErrorKind, Subject};
use crate::files::tree::Tree;
use crate::files::tree::snapshot::Snapshots;
use dfs_core::limit::DIRECTORY_PAIRS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{BucketRefusal, IfExists};
use dfs_core::types::id::{InodeId, Revision};
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    DeletedSettings, Difference, DifferenceKind, DirectoryInfo, DirectoryPair, FilePath,
    FileTarget, LATEST_SNAPSHOT, ListDeletedSettings, ListEntry, ListMarkedCopies, MarkedCopies,
    MarkedCopy, MoveName, OpenInSnapshot, RecordOriginals,
};
use futures_util::future::try_join_all;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::Mutex;

/// The number of marked directories that are listed, and looked up at the source, at once.
const MARKED_PAGE: u32 = 256;

/// The originals of a target's directories, for one run of a round.
pub(super) struct Originals {
    target: Tree,
    root: InodeId,
    coverage: Coverage,
    /// In a resync, the marked directories by their originals.
    marked_copies: BTreeMap<InodeId, InodeId>,
    /// The values of `marked_copies`.
    reserved_copies: BTreeSet<InodeId>,
    /// In a resync, the marked directories without a recorded original.
    unknown_copies: BTreeSet<InodeId>,
    /// The pairs that wait for a full request. A later run finds them again.
    pending: Mutex<Vec<DirectoryPair>>,
}

/// Which originals a target has recorded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    /// Not known before [`Originals::load`].
    Unknown,
    /// Not those of older directories. This is so after a failback.
    Partial,
    /// Also those of the older directories that were marked.
    Complete,
}

impl Originals {
    /// Returns a value that knows and records nothing until [`Originals::load`].
    pub fn new(target: Tree, root: InodeId) -> Originals {
        Originals {
            target,
            root,
            coverage: Coverage::Unknown,
            marked_copies: BTreeMap::new(),
            reserved_copies: BTreeSet::new(),
            unknown_copies: BTreeSet::new(),
            pending: Mutex::default(),
        }
    }

    /// Reads what the target has recorded. Only a round without a base needs the directories.
    pub async fn load(&mut self, has_base: bool) -> Result<(), ClientError> {
        let limit = if has_base { 0 } else { MARKED_PAGE };
        let mut page = self.list(None, limit).await?;
        self.coverage =
            if page.root_original.is_some() { Coverage::Complete } else { Coverage::Partial };

        loop {
            for MarkedCopy { inode, original, path } in page.copies {
                let is_deleted = !candidates_above(&path).is_empty();
                match original {
                    _ if is_deleted => {}
                    Some(original) => {
                        self.marked_copies.insert(original, inode);
                        self.reserved_copies.insert(inode);
                    }
                    None => _ = self.unknown_copies.insert(inode),
                }
            }

            if page.next.is_none() {
                return Ok(());
            }
            page = self.list(page.next, limit).await?;
        }
    }

    /// In a resync, returns the marked copy of a source directory.
    pub fn marked_copy_of(&self, original: InodeId) -> Option<InodeId> {
        self.marked_copies.get(&original.original()).copied()
    }

    /// Returns false if a resync must not use `copy` for `original`, although their paths match.
    ///
    /// The grants of one directory would otherwise open another.
    pub fn may_pair(&self, DirectoryPair { original, copy }: DirectoryPair) -> bool {
        match self.marked_copy_of(original) {
            Some(marked_copy) => marked_copy == copy,
            None => !self.reserved_copies.contains(&copy),
        }
    }

    /// Records a directory's original, at the latest in [`Originals::finish`].
    pub async fn record(&self, original: InodeId, copy: InodeId) -> Result<(), ClientError> {
        let pairs = {
            let mut pending = self.pending.lock().await;
            pending.push(DirectoryPair { original: original.original(), copy });
            if pending.len() < DIRECTORY_PAIRS_MAX {
                return Ok(());
            }
            std::mem::take(&mut *pending)
        };
        self.send(pairs).await
    }

    /// Ends the grants of `copy` if nothing but its path ties it to `original`.
    ///
    /// They may be meant for other files. `mirror prepare` gives it those of its original.
    pub async fn pair_by_path(&self, pair: DirectoryPair) -> Result<(), ClientError> {
        if !self.unknown_copies.contains(&pair.copy) {
            return Ok(());
        }
        match self.reuse(pair.original, pair.copy).await {
            // Format level 4 ends only the grants of buckets.
            Err(ClientError::Refused(Refusal::Bucket(BucketRefusal::NoSuchBucket))) => Ok(()),
            result => result,
        }
    }

    /// Makes `copy` the copy of another directory, which ends its grants.
    pub async fn reuse(&self, original: InodeId, copy: InodeId) -> Result<(), ClientError> {
        let pairs = vec![DirectoryPair { original: original.original(), copy }];
        let request = RecordOriginals { root: self.root, pairs, reuses_buckets: true };
        self.target.ask_once(request, Subject::Cluster).await
    }

    /// Records the remaining originals. The live tree must have the names of `goal_root`.
    pub async fn finish(&self, source: &Tree, goal_root: Revision) -> Result<(), MirrorError> {
        self.flush().await?;
        if self.coverage != Coverage::Partial {
            return Ok(());
        }

        let mut after = None;
        loop {
            let page = self.list(after, MARKED_PAGE).await?;
            let mut lookups = Vec::new();
            for copy in page.copies {
                if copy.original.is_none() {
                    lookups.push(self.record_by_path(source, goal_root, copy));
                }
            }
            try_join_all(lookups).await?;

            after = page.next;
            if after.is_none() {
                self.record(goal_root.inode, self.root).await?;
                return Ok(self.flush().await?);
            }
        }
    }

    async fn record_by_path(
        &self,
        source: &Tree,
        goal_root: Revision,
        copy: MarkedCopy,
    ) -> Result<(), MirrorError> {
        let name = FileName::new(copy.path).map_err(ClientError::from)?;
        let request = OpenInSnapshot { start: goal_root, name: Some(name) };
        let reply = source.open_in_snapshot(&request).await.map_err(MirrorError::Source)?;

        if let Some(ListEntry::Directory(original)) = reply.entry {
            self.record(original.inode, copy.inode).await?;
        }
        Ok(())
    }

    async fn list(&self, after: Option<InodeId>, limit: u32) -> Result<MarkedCopies, ClientError> {
        let request = ListMarkedCopies { root: self.root, after, limit };
        self.target.client.ask_cluster(&request).await
    }

    async fn flush(&self) -> Result<(), ClientError> {
        let pairs = std::mem::take(&mut *self.pending.lock().await);
        self.send(pairs).await
    }

    async fn send(&self, pairs: Vec<DirectoryPair>) -> Result<(), ClientError> {
        if pairs.is_empty() {
            return Ok(());
        }
        let request = RecordOriginals { root: self.root, pairs, reuses_buckets: false };
        self.target.ask_once(request, Subject::Cluster).await
    }
}

/// Gives the checkpoint's directories their old paths, also those in the trash.
///
/// A rollback alone would restore the entries into whichever directory has the path, and so below
/// the wrong grants. It must follow, to restore everything else.
pub(super) async fn put_back(target: &Snapshots) -> Result<(), ClientError> {
    // Sort by the old path, so that parents return before their children.
    let mut directories = BTreeMap::<NameBytes, InodeId>::new();
    for Difference { name, kind, inode } in target.diff(LATEST_SNAPSHOT, None).await? {
        let old_path = match kind {
            DifferenceKind::Renamed(old_path) => old_path,
            DifferenceKind::Removed => name,
            DifferenceKind::Added | DifferenceKind::Modified => continue,
        };
        if old_path.ends_with(b"/") {
            directories.insert(old_path, inode);
        }
    }

    let prefix = target.directory.as_ref().map_or_default(FileName::prefix);
    for (old_path, inode) in directories {
        let name = FileName::new(NameBytes::concat(&[&prefix, old_path.without_slash()]))?;
        match put_back_one(&target.tree, inode, name).await {
            Err(error @ ClientError::Refused(Refusal::Mirror(_))) => return Err(error),
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            // A refusal, such as that of a long path, must not prevent a forced promotion.
            Err(error) => tracing::warn!(%old_path, %error, "restoring a directory by its path"),
            Ok(()) => {}
        }
    }
    Ok(())
}

/// Gives one directory the full path `name`, whose parent is in place.
async fn put_back_one(tree: &Tree, inode: InodeId, name: FileName) -> Result<(), ClientError> {
    let path = FilePath::in_directory(InodeId::ROOT, name.clone());

    if let Some(occupant) = tree.find(name.clone()).await? {
        if occupant.inode() == inode {
            return Ok(());
        }

        // Rename what is in the way. It returns to its own path later, or is deleted.
        let parent = &name.as_bytes()[..name.as_bytes().len() - name.base().len()];
        let spare_name = format!(".{:x}", tree.client.world.entropy.number());
        let spare_path = FileName::new(NameBytes::concat(&[parent, spare_name.as_bytes()]))?;
        let to = FilePath::in_directory(InodeId::ROOT, spare_path);
        let expected = Some(occupant.inode());
        move_without_versions(tree, MoveName { from: path.clone(), to, replaces: false, expected })
            .await?;
    }

    if let Some(from) = current_path(tree, inode).await? {
        let request = MoveName { from, to: path, replaces: false, expected: Some(inode) };
        return move_without_versions(tree, request).await;
    }

    match tree.link(inode, path.clone(), IfExists::Fail).await {
        // The directory has expired from the trash. Its subdirectories still need a parent.
        Err(error) if error.kind() == ErrorKind::NotFound => {
            tree.make_new_directory(path, FileTime::default()).await.map(drop)
        }
        result => result.map(drop),
    }
}

/// Returns a directory's parent and name, or `None` if it was removed.
async fn current_path(tree: &Tree, inode: InodeId) -> Result<Option<FilePath>, ClientError> {
    match tree.find(FileTarget::Inode(inode)).await? {
        Some(ListEntry::Directory(directory)) => path_of(&directory).map(Some),
        _ => Ok(None),
    }
}

/// Returns a directory's parent and name.
pub(super) fn path_of(directory: &DirectoryInfo) -> Result<FilePath, ClientError> {
    Ok(FilePath::in_directory(directory.parent, FileName::new(directory.name.base())?))
}

impl Mirrors {
    /// Returns the settings of the directories that rounds deleted, and whose paths exist again.
    ///
    /// # Errors
    /// This client is not an administrator.
    pub async fn deleted_settings(&self) -> Result<Vec<DeletedSettings>, ClientError> {
        let root = self.show().await?.place.root;
        let mut records = Vec::<DeletedSettings>::new();

        loop {
            let after = records.last().map(|record| record.path.clone());
            let request = ListDeletedSettings { root, after };
            let page = self.0.tree.client.ask_cluster(&request).await?;

            if page.is_empty() {
                return Ok(records);
            }
            records.extend(page);
        }
    }
}
