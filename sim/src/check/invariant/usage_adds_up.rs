//! Every stored usage total equals the sum over the records.
//!
//! The rules are in [`usage`], which the unit tests of `dfs-core` share.

use super::{Evidence, Invariant};
use crate::check::consistency::usage;

#[derive(Default)]
pub(super) struct UsageAddsUp;

impl Invariant for UsageAddsUp {
    const NAME: &'static str = "usage-adds-up";
    const STATEMENT: &'static str =
        "Each directory's usage, reservations and trash equal the sums over the records.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        let Some(state) = &evidence.view.newest_state else { return Ok(0) };
        usage::check(&state.tables)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::invariant::tests::state::{DIRECTORY, FILE, consistent};
    use crate::cluster::inspect::StateTables;
    use dfs_metadata::inspect::MarkedDirectories;

    /// Returns true if the invariant fails after this change to a consistent state.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut state = consistent();
        change(&mut state);
        usage::check(&state).is_err()
    }

    #[test]
    fn a_sum_that_drifts_is_noticed() {
        // Each change alters either a stored total or the records behind it, but not both.
        let marked = || MarkedDirectories(vec![DIRECTORY]);
        assert!(!fails(|_| ()));
        assert!(fails(|state| state.usage.values_mut().for_each(|usage| usage.stored_bytes += 1)));
        assert!(
            fails(|state| state.usage.remove(&DIRECTORY))
                && fails(|state| state.inodes.remove(&FILE))
        );
        assert!(fails(|state| state.subdirectories.clear()));
        assert!(fails(|state| state.excess_trash.insert(DIRECTORY)));
        assert!(fails(|state| state
            .uploads
            .values_mut()
            .for_each(|upload| upload.charge.unreported_bytes = 0)));
        assert!(fails(|state| state
            .uploads
            .values_mut()
            .for_each(|upload| upload.marked = marked())));
        assert!(fails(|state| state.trash.values_mut().for_each(|item| item.marked = marked())));
    }
}
