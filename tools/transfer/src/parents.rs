//! Keeps a transfer from creating a directory of its target again after somebody has moved it.
//!
//! The new directory would lack the permissions of the moved one.

use crate::entry::{Entry, parent};
use crate::side::{ClusterSide, Side};
use dfs_client::{ClientError, ParentCheck};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::NameBytes;
use dfs_transport::world::World;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The unfinished directories of a target that the cluster creates with their first files.
///
/// All other directories exist before the transfer adds their entries.
#[derive(Debug, Default)]
pub struct ImplicitDirectories(RefCell<BTreeSet<NameBytes>>);

impl ImplicitDirectories {
    pub fn insert(&self, path: NameBytes) {
        self.0.borrow_mut().insert(path);
    }

    pub fn remove(&self, path: &NameBytes) {
        self.0.borrow_mut().remove(path);
    }

    /// Returns the check for a new entry at `path`. Fails if a directory is known to be gone.
    pub async fn check_parent(
        &self,
        to: &ClusterSide,
        path: &NameBytes,
    ) -> Result<ParentCheck, ClientError> {
        let mut directory = NameBytes::from(parent(path));
        if !path.is_empty() && !self.0.borrow().contains(&directory) {
            return Ok(ParentCheck::Exists);
        }

        while !directory.is_empty() && self.0.borrow().contains(&directory) {
            directory = parent(&directory).into();
        }
        // The root has a guard of its own.
        if directory.is_empty() {
            return Ok(ParentCheck::Nothing);
        }

        match to.tree.find(to.name(&directory)?).await? {
            Some(_) => Ok(ParentCheck::Unmoved),
            None => Err(ClientError::Refused(Refusal::DirectoryGone)),
        }
    }
}

/// Makes the directories of `obstacles` explicit, so that they do not disappear with them.
///
/// If that fails, the entries that replace the obstacles report it.
pub async fn keep_parents(world: &World, target: &Side, obstacles: &[Entry]) {
    let Side::Cluster(to) = target else { return };
    let paths: BTreeSet<&[u8]> = obstacles.iter().map(|entry| &*entry.path).collect();
    let parents: BTreeSet<&[u8]> = obstacles.iter().map(|entry| parent(&entry.path)).collect();

    for directory in parents.difference(&paths) {
        // A cluster's top directory has no name.
        if let Ok(name) = to.name(&NameBytes::from(*directory)) {
            let path = ParentCheck::Exists.path(name);
            drop(to.tree.make_directory(path, world.wall_clock.now()).await);
        }
    }
}
