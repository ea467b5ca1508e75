//! Names, inodes and file contents agree with each other.
//!
//! The rules are in [`name_tree`], which the unit tests of `dfs-core` share.

use super::{Evidence, Invariant};
use crate::check::consistency::name_tree;

#[derive(Default)]
pub(super) struct NameTreeIsConsistent;

impl Invariant for NameTreeIsConsistent {
    const NAME: &'static str = "name-tree-is-consistent";
    const STATEMENT: &'static str = "Each name points to an inode that lists it, and each inode \
                                     has a name, is in the trash, or is held or kept. Each \
                                     version is complete, and is a recorded user of exactly its \
                                     blobs.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        name_tree::check(&state.tables)
    }
}

#[cfg(test)]
mod tests;
