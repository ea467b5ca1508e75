//! Describes the data that a change of class has left out.

use crate::admin::class::ClassTotals;
use crate::operator::failure::{Failure, FailureKind};
use dfs_core::types::unit::count;

impl ClassTotals {
    /// Returns one failure for each reason why data keeps its class.
    #[must_use]
    pub fn shortfalls(&self) -> Vec<Failure> {
        let mut failures = Vec::new();
        if self.oversized_blobs > 0 {
            let uploads = count(self.oversized_blobs, "upload is", "uploads are");
            failures.push(
                Failure::new(
                    FailureKind::Incomplete,
                    format_args!("{uploads} too large for a change of class"),
                )
                .hint("upload files of several TiB again to move them"),
            );
        }
        if self.shared_blobs > 0 {
            let uploads = count(self.shared_blobs, "upload keeps its", "uploads keep their");
            failures.push(
                Failure::new(
                    FailureKind::Incomplete,
                    format_args!(
                        "{uploads} class, because files that you do not manage share the data"
                    ),
                )
                .hint(
                    "upload the files again to give them their own data, or ask an administrator",
                ),
            );
        }
        failures
    }
}
