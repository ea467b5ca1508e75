//! Checks the sums of reclaimable blobs and of overdrafts.

use super::tables::StateTables;
use super::{compare, forbid};
use dfs_metadata::inspect::{Overdraft, TrashTotals};
use std::collections::BTreeMap;

/// Checks that the totals match their rows. Returns the number of comparisons.
pub fn check(tables: &StateTables) -> Result<u64, String> {
    // Each directory's `bytes_below` is the sum of the overdrafts that name it as an ancestor.
    let mut unexplained_bytes = BTreeMap::<_, i128>::new();
    for (directory, overdraft) in &tables.overdrafts {
        *unexplained_bytes.entry(*directory).or_default() += i128::from(overdraft.bytes_below);
        for ancestor in &overdraft.ancestors.0 {
            *unexplained_bytes.entry(*ancestor).or_default() -= i128::from(overdraft.own_bytes());
        }
    }
    let wrong_sum = unexplained_bytes.iter().find(|(_, bytes)| **bytes != 0);
    forbid("the overdrafts below a directory do not add up", wrong_sum)?;

    let sums = TrashTotals {
        reclaimable_bytes: tables.reclaimable.values().sum(),
        pending_recounts: tables.recounts.len() as u64,
        overdrawn_bytes: tables.overdrafts.values().map(Overdraft::own_bytes).sum(),
        ..tables.counters.trash
    };
    compare("totals of the trash", &tables.counters.trash, &sums)
}
