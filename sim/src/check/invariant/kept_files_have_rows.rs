//! Older object versions and multipart upload parts never leak, and their rows never dangle.
//!
//! The rules are in [`kept_files`], which the unit tests of `dfs-core` share.

use super::{Evidence, Invariant};
use crate::check::consistency::kept_files;

#[derive(Default)]
pub(super) struct KeptFilesHaveRows;

impl Invariant for KeptFilesHaveRows {
    const NAME: &'static str = "kept-files-have-rows";
    const STATEMENT: &'static str = "Each older version and part has exactly one row, which \
                                     belongs to a bucket, an upload or a version.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        kept_files::check(&state.tables)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::invariant::tests::state::{DELETED, FILE, consistent};
    use crate::cluster::inspect::StateTables;
    use dfs_core::wire::metadata::{MultipartId, ReferenceRole};
    use dfs_metadata::inspect::InodePlace;

    /// Returns true if a check fails after this change to a state that has one upload part.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        // Turn the fixture's deleted file into part 1 of the ended upload 9.
        let mut state = consistent();
        state.inode_mut(DELETED).place = InodePlace::Kept(Default::default());
        state.objects.parts.insert((MultipartId(9), 1), DELETED);
        state.objects.ended.insert(0, MultipartId(9));

        change(&mut state);
        kept_files::check(&state).is_err()
    }

    #[test]
    fn a_part_needs_one_row_and_an_upload() {
        // In the fixture, the inode `DELETED` is part 1 of the ended upload 9, and `FILE` is an
        // ordinary file.
        assert!(!fails(|_| ()));

        // The part loses its row, or its upload.
        assert!(
            fails(|state| state.objects.parts.clear())
                && fails(|state| state.objects.ended.clear())
        );

        // The part gets a second row, a row points to an ordinary file, or the part's inode
        // disappears.
        assert!(fails(|state| state.objects.parts.insert((MultipartId(9), 2), DELETED)));
        assert!(fails(|state| state.objects.parts.insert((MultipartId(9), 2), FILE)));
        assert!(fails(|state| state.inodes.remove(&DELETED)));

        // The index may name the part, but no other.
        let part = |number| ReferenceRole::Part(MultipartId(9), number);
        assert!(!fails(|state| state.objects.roles.insert(DELETED, part(1))));
        assert!(fails(|state| state.objects.roles.insert(DELETED, part(2))));
    }
}
