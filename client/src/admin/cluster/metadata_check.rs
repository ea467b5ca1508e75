//! Finds the files and other references that lack live copies, from the metadata alone, and recomputes the sums of usage.

use super::Admin;
use crate::files::error::ClientError;
use crate::operator::failure::{Failure, FailureKind};
use crate::operator::report::{FsckReport, ReferencesAtRisk, unchecked_nodes};
use dfs_core::id::InodeId;
use dfs_core::refusal::Refusal;
use dfs_core::unit::count;
use dfs_core::wire::metadata::{ChunkTotals, FileAtRisk};
use std::collections::BTreeSet;

/// Maximum number of references in each list.
const FILES_MAX: usize = 1_000_000;

/// The result of [`Admin::check_metadata`].
#[derive(Debug)]
pub struct MetadataCheck {
    /// The sums over all chunks that raise an alarm.
    pub totals: ChunkTotals,
    /// The references at risk that count in `totals`.
    pub files: ReferencesAtRisk,
    /// The other references at risk, such as the trash.
    pub others: ReferencesAtRisk,
    /// The storage nodes whose copies count although they may be missing.
    pub unchecked_nodes: Vec<String>,
    /// The directories whose recorded usage is wrong. Absent unless the caller is an administrator.
    pub wrong_usage: Option<BTreeSet<InodeId>>,
}

impl Admin {
    /// Checks the whole cluster. With `only_unavailable`, the lists have only what cannot be read now.
    pub async fn check_metadata(&self, only_unavailable: bool) -> Result<MetadataCheck, ClientError> {
        let (mut files, mut others) = (ReferencesAtRisk::new(), ReferencesAtRisk::new());
        let add = |file: FileAtRisk, is_counted: bool| {
            let list = if is_counted { &mut files } else { &mut others };
            if list.len() < FILES_MAX && (file.totals.unavailable > 0 || !only_unavailable) {
                let text = format!("{file}{}", if file.is_given_up() { ", given up" } else { "" });
                list.entry(text).and_modify(|known| known.totals += file.totals).or_insert(file);
            }
        };
        // List the unchecked nodes before counting, so that a node that finishes its check during the count is still named.
        let unchecked_nodes = unchecked_nodes(&self.nodes().await?.storage);
        let totals = self.count_all_copies(None, add).await?;
        let wrong_usage = match self.check_usage().await {
            Err(ClientError::Refused(Refusal::NotPermitted)) => None,
            checked => Some(checked?),
        };
        Ok(MetadataCheck { totals, files, others, unchecked_nodes, wrong_usage })
    }
}

impl MetadataCheck {
    /// True if a list has reached its limit of a million references.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.files.len().max(self.others.len()) == FILES_MAX
    }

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
