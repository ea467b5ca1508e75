//! Interprets the result of a check of the metadata.

use crate::admin::cluster::MetadataCheck;
use crate::operator::failure::{Failure, FailureKind};
use crate::operator::report::FsckReport;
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
            let hint = "`dfs-cli why NAME` shows where the copies were; if they are lost, \
                        `dfs-cli get --salvage` saves the rest, and `dfs-cli abandon` clears the \
                        alarm";
            return Err(Failure::new(FailureKind::Integrity, message).hint(hint));
        }

        if let Some(inodes) = wrong_usage
            && let Some(first) = inodes.first()
        {
            let directories = count(inodes.len() as u64, "directory", "directories");
            let message =
                format!("the usage of {directories} is wrong, starting with inode {first}");
            let hint = "this is a bug, so please report it; files are not affected, but `du` and \
                        quotas are";
            return Err(Failure::new(FailureKind::Integrity, message).hint(hint));
        }

        if totals.under_replicated > 0 {
            let message = format!("{} too few live copies", chunks_have(totals.under_replicated));
            let hint = "`dfs-cli status` shows the progress of repair";
            return Err(Failure::new(FailureKind::Incomplete, message).hint(hint));
        }

        Ok(())
    }
}
