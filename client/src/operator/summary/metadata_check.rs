//! Interprets the result of a check of the metadata.

use crate::admin::cluster::MetadataCheck;
use crate::operator::failure::{Failure, FailureKind};
use crate::operator::report::FsckReport;
use dfs_core::advice;
use dfs_core::types::unit::count;

impl MetadataCheck {
    /// Returns the report for JSON.
    #[must_use]
    pub fn report(&self) -> FsckReport {
        FsckReport::new(self)
    }

    /// Returns the worst problem that the check found as a failure.
    ///
    /// # Errors
    /// A chunk has too few live replicas, or a directory's recorded usage is wrong.
    pub fn verdict(&self) -> Result<(), Failure> {
        let MetadataCheck { totals, wrong_usage, .. } = self;
        let chunks_have = |chunks| count(chunks, "chunk has", "chunks have");

        if totals.unavailable > 0 {
            let message = format!("{} no live copy", chunks_have(totals.unavailable));
            let hint = advice!(
                "{} shows where the copies were; if they are lost, {} saves the rest, and {} \
                 clears the alarm",
                "why NAME",
                "get --salvage",
                "abandon"
            );
            return Err(Failure::integrity(message).hint(hint));
        }

        if let Some(inodes) = wrong_usage
            && let Some(first) = inodes.first()
        {
            let directories = count(inodes.len() as u64, "directory", "directories");
            let message =
                format!("the usage of {directories} is wrong, starting with inode {first}");
            let hint = "this is a bug, so please report it; files are not affected, but `du` and \
                        quotas are";
            return Err(Failure::integrity(message).hint(hint));
        }

        if totals.under_replicated > 0 {
            let message = format!("{} too few live copies", chunks_have(totals.under_replicated));
            let hint = advice!("{} shows the progress of repair", "status");
            return Err(Failure::new(FailureKind::Incomplete, message).hint(hint));
        }

        Ok(())
    }
}
