//! Finds the differences that a rollback undoes, and the names that it must visit.

use super::{RollbackRequest, RollbackRun, ancestors, is_directory, join, relative_to};
use crate::files::error::ClientError;
use crate::files::tree::snapshot::Snapshots;
use dfs_core::types::id::InodeId;
use dfs_core::types::name::{FileName, NameBytes};
use dfs_core::wire::metadata::{Difference, DifferenceKind, ListEntry};
use std::collections::{BTreeMap, BTreeSet};

/// The names to restore.
pub(super) type PendingNames = BTreeMap<Vec<u8>, Depth>;

/// How much to restore for a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Depth {
    /// Only the name itself.
    #[default]
    Name,
    /// The name and everything below it.
    Tree,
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
}

pub(super) fn inodes_of(differences: &[Difference], kind: &DifferenceKind) -> BTreeSet<InodeId> {
    differences
        .iter()
        .filter(|difference| difference.kind == *kind)
        .map(|difference| difference.inode)
        .collect()
}

impl RollbackRun {
    /// Returns the names below the path `part` that must be restored to undo `differences`.
    pub(super) fn affected_names(&self, differences: &[Difference], part: &[u8]) -> PendingNames {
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

        // One listing of a removed directory replaces the lookups of its entries. But it would fail
        // as a whole for a name that is too long within the snapshot.
        if names.keys().all(|name| FileName::new(join(&self.past_root, name)).is_ok()) {
            let removed_directories: BTreeSet<&[u8]> = differences
                .iter()
                .filter(|Difference { name, kind, .. }| {
                    *kind == DifferenceKind::Removed && name.ends_with(b"/")
                })
                .filter_map(|difference| relative_to(difference.name.without_slash(), part))
                .collect();
            names.extend(removed_directories.iter().map(|name| (name.to_vec(), Depth::Tree)));
            names.retain(|name, _| !ancestors(name).any(|top| removed_directories.contains(top)));
        }
        names
    }

    /// Adds the parent of `name`, because restoring an entry changes the parent's mtime.
    ///
    /// A mirror's rollback (`is_exact`) adds all ancestors, because an implicit directory vanishes
    /// with its last entry and is then created again.
    fn add_ancestors(&self, names: &mut PendingNames, name: &[u8]) {
        for ancestor in ancestors(name).rev() {
            names.entry(ancestor.to_vec()).or_default();
            if !self.is_exact() {
                break;
            }
        }
    }
}
