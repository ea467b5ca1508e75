//! The page limits that all listings use.

use crate::limit::{LIST_PAGE_BYTES_MAX, LIST_PAGE_MAX};

/// Maximum size of an entry in the reply to a listing, in bytes and without its name.
const INFO_BYTES_MAX: usize = 160;

/// The space that is left on a page of a listing: [`LIST_PAGE_MAX`] entries and about [`LIST_PAGE_BYTES_MAX`] bytes.
#[derive(Debug)]
pub struct PageBudget {
    entries: usize,
    bytes: usize,
    is_untouched: bool,
}

impl PageBudget {
    /// Creates the budget of a page with at most `limit` entries. A limit above [`LIST_PAGE_MAX`] is reduced.
    pub fn new(limit: u32) -> PageBudget {
        PageBudget { entries: (limit as usize).min(LIST_PAGE_MAX), bytes: LIST_PAGE_BYTES_MAX, is_untouched: true }
    }

    /// Reserves space for an entry whose name has `name_bytes` bytes. Returns false if the page is full. The first
    /// entry fits whatever its size.
    pub fn take(&mut self, name_bytes: usize) -> bool {
        let cost = name_bytes + INFO_BYTES_MAX;
        if self.entries == 0 || (cost > self.bytes && !self.is_untouched) {
            return false;
        }
        *self = PageBudget { entries: self.entries - 1, bytes: self.bytes.saturating_sub(cost), is_untouched: false };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_limited_in_entries_and_bytes_and_has_at_least_one() {
        let taken = |limit, bytes| {
            let mut room = PageBudget::new(limit);
            (0..100_000).take_while(|_| room.take(bytes)).count()
        };
        assert_eq!([taken(0, 1), taken(7, 1), taken(7, LIST_PAGE_BYTES_MAX)], [0, 7, 1]);
        assert_eq!(taken(u32::MAX, 1), LIST_PAGE_MAX);
        assert_eq!(taken(u32::MAX, LIST_PAGE_BYTES_MAX / 4), 3);
    }
}
