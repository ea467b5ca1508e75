//! Interprets the result of a check of the metadata.

use crate::admin::cluster::MetadataCheck;
use crate::operator::failure::{Failure, FailureKind};
use crate::operator::report::FsckReport;
use dfs_core::unit::count;

impl MetadataCheck {
    /// Returns the report for JSON.
    #[must_use]
    pub fn report(&self) -> FsckReport {
        let lists = [&self.files, &self.others];
        FsckReport::new(self.totals, lists, self.is_cut(), &self.unchecked_nodes, self.wrong_usage.as_ref())
    }

    /// Judges the result.
    ///
    /// # Errors
    /// A chunk has too few live copies, or the usage of a directory is wrong.
    pub fn verdict(&self) -> Result<(), Failure> {
        let MetadataCheck { totals, wrong_usage, .. } = self;
        if let Some(first) = wrong_usage.iter().flatten().next().filter(|_| totals.unavailable == 0) {
            let directories = count(wrong_usage.iter().flatten().count() as u64, "directory", "directories");
            return Err(Failure::new(
                FailureKind::Integrity,
                format_args!("the usage of {directories} is wrong, first of inode {first}"),
            )
            .hint("this is a bug, please report it; files are not affected, but `du` and quotas are"));
        }
        let have = |chunks| count(chunks, "chunk has", "chunks have");
        match (totals.unavailable, totals.under_replicated) {
            (0, 0) => Ok(()),
            (0, chunks) => {
                Err(Failure::new(FailureKind::Incomplete, format_args!("{} too few live copies", have(chunks)))
                    .hint("`dfs-cli status` shows the progress of repair"))
            }
            (chunks, _) => Err(Failure::new(FailureKind::Integrity, format_args!("{} no live copy", have(chunks)))
                .hint(
                    "`dfs-cli why NAME` shows where the copies were; `dfs-cli give-up` ends the alarm if they are lost",
                )),
        }
    }
}
