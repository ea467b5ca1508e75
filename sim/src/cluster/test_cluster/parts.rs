//! Waits until the metadata has freed the parts of multipart uploads.

use super::TestCluster;
use crate::check::oracle::Oracle;
use crate::check::verdict::{Failure, Verdict};
use crate::cluster::inspect::{InspectionDepth, NewestState};
use crate::workload::objects::PARTS_ARE_FREED;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time from the end of the last upload until all parts are freed.
const FREED_WITHIN: Duration = Duration::from_secs(600);

impl TestCluster {
    /// Returns the newest metadata state that the last invariant check read.
    #[must_use]
    pub fn newest_state(&self) -> Option<&NewestState> {
        self.invariants.view().newest_state.as_ref()
    }

    /// Waits until the metadata has no rows left for multipart uploads or their parts.
    pub async fn until_parts_are_freed(&mut self, oracle: &Oracle) -> Verdict {
        let start = Instant::now();
        loop {
            self.check_invariants(oracle, InspectionDepth::Changes)?;

            let state = self.newest_state();
            let rows = state.map(|state| state.tables.objects.unfinished_rows());
            if rows == Some(0) {
                self.tally.checked(PARTS_ARE_FREED, 1);
                return Ok(());
            }

            if start.elapsed() > FREED_WITHIN {
                return Err(Failure::liveness(
                    PARTS_ARE_FREED,
                    format!("{rows:?} rows of uploads are left"),
                )
                .into());
            }
            sleep(Duration::from_secs(5)).await;
        }
    }
}
