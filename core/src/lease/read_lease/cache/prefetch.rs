//! Limits the entries that are listed ahead of programs, if they go unused.

use crate::limit::LISTED_AHEAD_MAX;

/// The credit of a new cache, and the most that it can save up, in entries.
const CREDIT_MAX: i64 = 4 * LISTED_AHEAD_MAX as i64;

/// A balance that falls while more than half of the prefetched entries are not used.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PrefetchCredit(i64);

impl PrefetchCredit {
    pub fn new() -> PrefetchCredit {
        PrefetchCredit(CREDIT_MAX)
    }

    pub fn allows_prefetch(&self) -> bool {
        self.0 > 0
    }

    pub fn handle_prefetched(&mut self) {
        self.0 -= 1;
    }

    pub fn handle_first_use(&mut self) {
        self.0 = CREDIT_MAX.min(self.0 + 2);
    }

    /// Counts a request to the leader, so that prefetching is tried again after many of them.
    pub fn handle_miss(&mut self) {
        self.0 = CREDIT_MAX.min(self.0 + 1);
    }
}
