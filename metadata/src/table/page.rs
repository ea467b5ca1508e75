//! The page limits that all listings use.

use dfs_core::limit::{LIST_PAGE_BYTES_MAX, LIST_PAGE_MAX};

/// Maximum size of an entry in the reply to a listing, in bytes and without its name.
const INFO_BYTES_MAX: usize = 160;

/// The remaining space on a page of a listing.
///
/// A page holds up to [`LIST_PAGE_MAX`] entries and about [`LIST_PAGE_BYTES_MAX`] bytes.
#[derive(Debug)]
pub struct PageBudget {
    entries: usize,
    bytes: usize,
    /// True until the first entry is added.
    is_untouched: bool,
}

impl PageBudget {
    /// Creates the budget of a page with at most `limit` entries. A limit above [`LIST_PAGE_MAX`]
    /// is reduced.
    pub fn new(limit: u32) -> PageBudget {
        PageBudget {
            entries: (limit as usize).min(LIST_PAGE_MAX),
            bytes: LIST_PAGE_BYTES_MAX,
            is_untouched: true,
        }
    }

    /// Reserves space for an entry with a name of `name_bytes`. Returns false if the page is full.
    ///
    /// The first entry fits regardless of its size.
    pub fn take(&mut self, name_bytes: usize) -> bool {
        let cost = name_bytes + INFO_BYTES_MAX;
        if self.entries == 0 || (cost > self.bytes && !self.is_untouched) {
            return false;
        }

        self.entries -= 1;
        self.bytes = self.bytes.saturating_sub(cost);
        self.is_untouched = false;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_limited_in_entries_and_bytes_and_has_at_least_one() {
        // Returns how many entries with names of this size fit on a page.
        let capacity = |entry_limit, name_bytes| {
            let mut budget = PageBudget::new(entry_limit);
            (0..100_000).take_while(|_| budget.take(name_bytes)).count()
        };

        // The entry limit applies exactly, and a name as large as the page still fits alone.
        assert_eq!([capacity(0, 1), capacity(7, 1), capacity(7, LIST_PAGE_BYTES_MAX)], [0, 7, 1]);
        assert_eq!(capacity(u32::MAX, 1), LIST_PAGE_MAX);
        // Only three quarter-page names fit, because each entry also has a fixed overhead.
        assert_eq!(capacity(u32::MAX, LIST_PAGE_BYTES_MAX / 4), 3);
    }
}
