//! Finds the files of a target whose data is lost, so that a round copies them again.
//!
//! The checkpoint is listed only if the target's cluster has lost chunks, and only once for each
//! set of such chunks.

use super::MirrorError;
use super::kept_roots::is_kept_roots;
use super::walk::Walk;
use crate::files::error::ClientError;
use crate::files::tree::Tree;
use dfs_core::limit::LIST_PAGE_MAX;
use dfs_core::types::id::{CommitNumber, InodeId, Revision};
use dfs_core::types::name::NameBytes;
use dfs_core::wire::metadata::{
    Difference, DifferenceKind, FileAttributes, ListEntry, ListInSnapshot,
};
use std::collections::BTreeSet;

/// Maximum number of lost files that one round copies again. Later rounds copy the rest.
const FILES_MAX: usize = 1 << 20;
/// The entry of the work directory which shows that a run has begun to replace lost files.
const MARKER: &str = "lost";

/// The lost files of a checkpoint.
#[derive(Default)]
pub(super) struct LostCopies {
    /// The files, by their ids in the checkpoint.
    pub files: BTreeSet<InodeId>,
    /// Their names, as removals since the base.
    names: Vec<Difference>,
    /// The memory that all names would take. Beyond the limit, `names` is incomplete.
    name_bytes: usize,
}

impl LostCopies {
    /// Searches the snapshot `checkpoint` of the target `root`. Keeps `bytes_max` of names.
    pub async fn find(
        target: &Tree,
        root: InodeId,
        checkpoint: CommitNumber,
        bytes_max: usize,
    ) -> Result<LostCopies, ClientError> {
        let mut lost = LostCopies::default();
        let Some(losses) = target.losses().await? else { return Ok(lost) };
        if target.client.harmless_losses.lock().get(&root) == Some(&losses) {
            return Ok(lost);
        }

        let mut pending = vec![(root.in_snapshots(), NameBytes::default(), None)];
        while let Some((inode, path, after)) = pending.pop() {
            let directory = Revision { inode, commit: checkpoint };
            let request = ListInSnapshot { directory, after, limit: LIST_PAGE_MAX as u32 };
            let page = target.list_in_snapshot(request).await?;
            if page.more {
                pending.push((inode, path.clone(), page.entries.last().map(ListEntry::text)));
            }

            let mut files = Vec::new();
            for entry in page.entries.iter().filter(|entry| !is_kept_roots(entry)) {
                if let ListEntry::File(file) = entry {
                    files.push(file);
                } else {
                    pending.push((entry.inode(), NameBytes::concat(&[&path, &entry.text()]), None));
                }
            }

            let lost_files = target.find_lost(&files).await?;
            for file in files.into_iter().filter(|file| lost_files.contains(&file.inode)) {
                lost.add(file.inode, NameBytes::concat(&[&path, file.name.as_bytes()]), bytes_max);
            }
        }

        if lost.files.is_empty() {
            target.client.harmless_losses.lock().insert(root, losses);
        }
        Ok(lost)
    }

    fn add(&mut self, inode: InodeId, name: NameBytes, bytes_max: usize) {
        if self.files.len() >= FILES_MAX && !self.files.contains(&inode) {
            return;
        }

        self.files.insert(inode);
        self.name_bytes += size_of::<Difference>() + name.len();
        if self.name_bytes <= bytes_max {
            self.names.push(Difference { name, kind: DifferenceKind::Removed, inode });
        }
    }

    /// Moves the names to `differences`. Returns `None` if the round must compare all names.
    pub fn extend(
        &mut self,
        differences: Option<Vec<Difference>>,
        bytes_max: usize,
    ) -> Option<Vec<Difference>> {
        let mut differences = differences.filter(|_| self.name_bytes <= bytes_max)?;
        differences.append(&mut self.names);
        Some(differences)
    }
}

impl Walk<'_> {
    /// Makes the walk compare all names if an interrupted run has replaced lost files.
    ///
    /// Their nodes may be back, and then nothing else leads to the incomplete copies.
    pub(super) async fn prepare_for_lost_copies(&mut self) -> Result<(), MirrorError> {
        if self.plan.lost_copies.is_empty() && !self.plan.is_resumed {
            return Ok(());
        }

        let region = self.open_region(self.plan.target_root).await?;
        if self.plan.is_resumed
            && self.target.find(self.work_entry(&region, MARKER)?).await?.is_some()
        {
            self.plan.changed_names = None;
        } else if !self.plan.lost_copies.is_empty() {
            let path = self.make_work_path(&region, MARKER.to_owned()).await?;
            self.target.make_directory(path, FileAttributes::from(self.plan.goal.time)).await?;
        }
        Ok(())
    }
}
