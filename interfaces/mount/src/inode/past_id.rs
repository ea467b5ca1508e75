//! Assigns 64-bit ids to the files and directories in snapshots.
//!
//! The cluster identifies them by inode id and commit number, which takes 128 bits, but the
//! kernel's inode numbers have only 64. So the mount keeps the lower half of the inode id, and
//! replaces the upper half and the commit number with the number of a *series*. The mapping is
//! reversible, so these inodes can be evicted and fetched again like any others.

use crate::limit::SERIES_MAX;
use dfs_client::{InodeId, Revision};
use std::collections::{BTreeMap, BTreeSet};

/// The number of low bits of an inode id that are kept unchanged.
const LOW_BITS: u32 = 32;
/// The multiplier of Fibonacci hashing: 2³² divided by the golden ratio.
const HASH_MULTIPLIER: u64 = 0x9E37_79B9;
/// Series numbers stay below this, to leave the flag bit of [`InodeId::in_snapshots`] free.
const SERIES_END: u64 = 1 << 28;

/// Maps ranges of synthetic inode ids (*series*) to the snapshot and first inode that they stand
/// for.
#[derive(Default)]
pub struct PastIds(BTreeMap<u64, Revision>);

impl PastIds {
    /// Packs an inode id and a snapshot's commit number into one 64-bit id for the kernel.
    ///
    /// The inode id's lower half is kept. Its upper half and the commit are replaced by a table
    /// key, the *series*. All mounts compute the same id, unless two series collide.
    pub fn id(&mut self, Revision { inode, commit }: Revision) -> InodeId {
        let first = Revision { inode: InodeId(inode.0 >> LOW_BITS << LOW_BITS), commit };

        // Hash the commit and the id's upper half to a series number. Resolve collisions by linear
        // probing.
        let high_bits = inode.original().0 >> LOW_BITS;
        let mut series =
            commit.0.wrapping_add(high_bits.wrapping_mul(HASH_MULTIPLIER)) % SERIES_END;
        while *self.0.entry(series).or_insert(first) != first {
            series = (series + 1) % SERIES_END;
        }

        InodeId(series << LOW_BITS | (inode.0 - first.inode.0)).in_snapshots()
    }

    /// Unpacks a synthetic id into its inode and snapshot commit, or returns `None` if it is
    /// unknown.
    pub fn revision(&self, id: InodeId) -> Option<Revision> {
        if !id.is_in_snapshots() {
            return None;
        }

        // The id's upper half selects a range of inodes in one snapshot. Its lower half is the
        // offset from the range's first inode.
        let first = self.0.get(&series_of(id))?;
        Some(Revision { inode: InodeId(first.inode.0 + id.0 % (1 << LOW_BITS)), ..*first })
    }

    /// If the table is too large, keeps only the id ranges (*series*) that contain one of
    /// `live_ids`.
    pub fn trim(&mut self, live_ids: impl Iterator<Item = InodeId>) {
        if self.0.len() > SERIES_MAX {
            let live_series: BTreeSet<u64> = live_ids.map(series_of).collect();
            self.0.retain(|series, _| live_series.contains(series));
        }
    }
}

/// Returns the table key in the upper half of a snapshot inode's synthetic id.
fn series_of(id: InodeId) -> u64 {
    id.original().0 >> LOW_BITS
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::CommitNumber;

    fn revision(inode: u64, commit: u64) -> Revision {
        Revision { inode: InodeId(inode).in_snapshots(), commit: CommitNumber(commit) }
    }

    #[test]
    fn each_file_of_each_snapshot_has_an_id_that_leads_back_to_it() {
        // The commits 7 and `7 + SERIES_END` collide. Two of the inodes differ only in their upper
        // half.
        let commits = [7, 8, 7 + SERIES_END, u64::MAX];
        let revisions = [5, 5 + (1 << 32), (1 << 59) - 1]
            .map(|inode| commits.map(|commit| revision(inode, commit)))
            .concat();

        let mut table = PastIds::default();
        let ids = Vec::from_iter(revisions.iter().map(|revision| table.id(*revision)));

        assert_eq!(Vec::from_iter(ids.iter().filter_map(|id| table.revision(*id))), revisions);
        // A colliding revision keeps its id, and an id without the snapshot flag is not resolved.
        assert_eq!((table.id(revisions[2]), table.revision(ids[0].original())), (ids[2], None));
    }

    #[test]
    fn only_series_with_inodes_stay_when_there_are_too_many() {
        let mut table = PastIds::default();
        // Overfill the table with inode 5 in many snapshots. Only the one at commit 9 stays in use.
        let ids =
            Vec::from_iter((0..=SERIES_MAX as u64).map(|commit| table.id(revision(5, commit))));

        table.trim([ids[9]].into_iter());
        assert_eq!([8, 9].map(|at| table.revision(ids[at])), [None, Some(revision(5, 9))]);
    }
}
