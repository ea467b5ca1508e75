//! The request that shows the state of erasure coding.

use crate::placement::erasure::{CodingTotals, Unsuitable};
use crate::types::id::BlobNumber;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Asks how much space erasure coding has saved and could save, for a page of blobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyCoding {
    /// Where this page starts: [`CodingSurvey::next`] of the previous page, if any.
    pub after: Option<BlobNumber>,
}

/// The reply to [`SurveyCoding`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodingSurvey {
    /// The amount of erasure-coded data in the whole cluster.
    pub totals: CodingTotals,
    /// The size of the data that qualifies for parity, but has none yet.
    pub waiting_bytes: u64,
    /// The size of the data that would qualify for parity if it were not deleted.
    pub deleted_bytes: u64,
    /// The size of the data that stays replicated, by reason.
    pub unsuitable_bytes: BTreeMap<Unsuitable, u64>,
    /// The disk space that the coded data saves, compared with replication.
    pub saved_bytes: u64,
    /// The disk space that will be saved for the data that waits for parity, or whose parity is
    /// being built.
    pub saving_bytes: u64,
    /// Where the next page begins, if there is one.
    pub next: Option<BlobNumber>,
    /// The number of groups in `waiting_bytes`.
    pub waiting_groups: u64,
    /// The size of the parity that these groups will get.
    pub waiting_parity_bytes: u64,
}

impl CodingSurvey {
    /// Combines the erasure coding statistics gathered so far with the next `page` of them.
    ///
    /// The byte counts cover only the blobs of one page, so they are added up. The cursor and the
    /// cluster-wide fields come from `page`, which is newer.
    #[must_use]
    pub fn with(self, mut page: CodingSurvey) -> CodingSurvey {
        page.waiting_bytes += self.waiting_bytes;
        page.waiting_groups += self.waiting_groups;
        page.waiting_parity_bytes += self.waiting_parity_bytes;
        page.deleted_bytes += self.deleted_bytes;
        page.saved_bytes += self.saved_bytes;
        page.saving_bytes += self.saving_bytes;

        for (reason, bytes) in self.unsuitable_bytes {
            *page.unsuitable_bytes.entry(reason).or_default() += bytes;
        }
        page
    }
}
