//! Decides whether the trash has lost a part of the removals that are being undone.

use dfs_core::types::id::OperationId;
use dfs_core::wire::metadata::{LostItem, TrashLosses};
use std::collections::BTreeSet;

/// Why a restoration may lack files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrashGap {
    /// Some of the selected removals have expired, or were purged or freed early.
    Partial,
    /// That has happened to a deletion that is not older than the operation that was undone.
    Later,
    /// The cluster has format level 4, which does not record it.
    Unknown,
}

/// The losses that the pages of a listing have reported.
#[derive(Debug, Default)]
pub(super) struct ListedLosses {
    is_unknown: bool,
    /// The number of the latest lost deletion.
    last_deletion: Option<u64>,
    operations: BTreeSet<OperationId>,
    has_deletion_since_cutoff: bool,
    has_replacement_since_cutoff: bool,
}

impl ListedLosses {
    /// Adds a page's report. `cutoff_ms` is the age of the listing's cutoff on that page.
    pub(super) fn add(&mut self, losses: Option<TrashLosses>, cutoff_ms: Option<u64>) {
        let Some(TrashLosses { deleted, replaced, operations }) = losses else {
            self.is_unknown = true;
            return;
        };
        let is_since_cutoff =
            |item: LostItem| cutoff_ms.is_some_and(|cutoff_ms| item.removed_ms <= cutoff_ms);

        self.last_deletion = self.last_deletion.max(deleted.map(|item| item.number));
        self.operations.extend(operations);
        self.has_deletion_since_cutoff |= deleted.is_some_and(is_since_cutoff);
        self.has_replacement_since_cutoff |= replaced.is_some_and(is_since_cutoff);
    }

    /// Returns the gap in an operation whose first listed item has the number `first_number`.
    pub(super) fn in_operation(&self, id: OperationId, first_number: u64) -> Option<TrashGap> {
        let has_later = self.last_deletion.is_some_and(|number| number >= first_number);
        self.gap(self.operations.contains(&id)).or(has_later.then_some(TrashGap::Later))
    }

    /// Returns the gap in the deletions since the cutoff.
    pub(super) fn in_deletions(&self) -> Option<TrashGap> {
        self.gap(self.has_deletion_since_cutoff)
    }

    /// Returns the gap in the deletions, replacements and overwrites since the cutoff.
    pub(super) fn in_removals(&self) -> Option<TrashGap> {
        self.gap(self.has_deletion_since_cutoff || self.has_replacement_since_cutoff)
    }

    fn gap(&self, is_partial: bool) -> Option<TrashGap> {
        is_partial.then_some(TrashGap::Partial).or(self.is_unknown.then_some(TrashGap::Unknown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the losses of one page with a cutoff of 100 ms ago.
    fn listed(page: Option<TrashLosses>) -> ListedLosses {
        let mut losses = ListedLosses::default();
        losses.add(page, Some(100));
        losses
    }

    #[test]
    fn an_operation_is_whole_unless_it_or_a_later_deletion_has_lost_items() {
        let losses = listed(Some(TrashLosses {
            deleted: Some(LostItem { number: 5, removed_ms: 0 }),
            replaced: Some(LostItem { number: 9, removed_ms: 0 }),
            operations: [OperationId(1)].into(),
        }));

        assert_eq!(losses.in_operation(OperationId(1), 6), Some(TrashGap::Partial));
        assert_eq!(losses.in_operation(OperationId(2), 6), None);
        assert_eq!(losses.in_operation(OperationId(2), 4), Some(TrashGap::Later));
        assert_eq!(listed(None).in_operation(OperationId(2), 6), Some(TrashGap::Unknown));
    }

    #[test]
    fn only_losses_since_the_cutoff_count_and_replacements_only_if_they_are_undone() {
        let gaps = |deleted_ms, replaced_ms| {
            let item = |removed_ms| Some(LostItem { number: 0, removed_ms });
            let losses = listed(Some(TrashLosses {
                deleted: item(deleted_ms),
                replaced: item(replaced_ms),
                ..TrashLosses::default()
            }));
            [losses.in_deletions(), losses.in_removals()].map(|gap| gap.is_some())
        };

        assert_eq!(gaps(101, 101), [false, false]);
        assert_eq!(gaps(101, 100), [false, true]);
        assert_eq!(gaps(100, 101), [true, true]);
    }
}
