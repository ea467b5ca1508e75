//! Counts and purges selected items of the trash.

use super::{RestoreScope, TrashListing};
use crate::admin::selection::Selection;
use crate::files::change::removal::Removal;
use crate::files::error::ClientError;
use crate::files::tree::Tree;
use dfs_core::model::NameMatch;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{
    DeletedFile, FileInfo, FileTarget, ListEntry, Purged, RemovalReason,
};

/// The selected items of the trash at one time.
#[derive(Debug, Default)]
pub struct TrashTally {
    /// The number and size of the items.
    pub totals: Removal,
    /// The highest [`DeletedFile::number`] among them.
    last_number: u64,
}

impl TrashTally {
    /// Returns true if this tally has items that an earlier one lacks.
    #[must_use]
    pub fn exceeds(&self, earlier: &TrashTally) -> bool {
        self.last_number > earlier.last_number || self.totals.entries() > earlier.totals.entries()
    }
}

impl Tree {
    /// Counts what [`Tree::purge_all`] would purge.
    pub async fn count_deleted(&self, selections: &[Selection]) -> Result<TrashTally, ClientError> {
        let mut tally = TrashTally::default();
        for selection in selections {
            let mut trash = TrashListing::new(self, selection.text(), selection.name_match());
            while let Some(item) = trash.next().await? {
                tally.totals.add(&item.entry);
                tally.last_number = tally.last_number.max(item.number);
            }
        }

        Ok(tally)
    }

    /// Calls [`Tree::purge`] for each selection, and returns the sums.
    pub async fn purge_all(&self, selections: &[Selection]) -> Result<Purged, ClientError> {
        let mut totals = Purged::default();
        for selection in selections {
            // Skip a name without trash items. Purging it needs rights on its parent, which the
            // owner of a directory of that name may lack.
            let name_match = selection.name_match();
            if name_match == NameMatch::Whole
                && TrashListing::new(self, selection.text(), name_match).next().await?.is_none()
            {
                continue;
            }

            let Purged { files, bytes, .. } = self.purge(selection.text(), name_match).await?;
            totals.files += files;
            totals.bytes = totals.bytes.saturating_add(bytes);
        }

        Ok(totals)
    }

    /// Returns the first unfinished file whose overwritten contents are among the selected items.
    ///
    /// After a purge, these are the contents that S3 still serves.
    pub async fn find_unpurged(
        &self,
        selections: &[Selection],
    ) -> Result<Option<FileInfo>, ClientError> {
        for selection in selections {
            let mut trash = TrashListing::new(self, selection.text(), selection.name_match());
            while let Some(item) = trash.next().await? {
                if item.reason == RemovalReason::Overwritten
                    && let Ok(Some(ListEntry::File(file))) =
                        self.find(FileTarget::Inode(item.entry.inode())).await
                    && *file.is_unfinished
                {
                    return Ok(Some(file));
                }
            }
        }

        Ok(None)
    }

    /// Returns true if a file `name` was deleted more recently than anything below `name/`.
    ///
    /// Deletions before the time in `scope` are ignored.
    pub async fn was_file_deleted_last(
        &self,
        name: &FileName,
        scope: RestoreScope,
    ) -> Result<bool, ClientError> {
        // Returns the sequence number of the latest deletion in a listing. Later deletions have
        // higher numbers.
        let last_deletion = async |trash: TrashListing<'_>| {
            let mut trash = trash.with_cutoff(scope.cutoff());
            let mut last_number = None;
            while let Some(DeletedFile { reason, removed_ms, number, .. }) = trash.next().await? {
                let is_recent = trash.cutoff_ms.is_none_or(|cutoff_ms| removed_ms <= cutoff_ms);
                if reason == RemovalReason::Deleted && is_recent {
                    last_number = last_number.max(Some(number));
                }
            }
            Ok::<_, ClientError>(last_number)
        };

        let file_deletion =
            last_deletion(TrashListing::new(self, name.into(), NameMatch::Whole)).await?;
        if file_deletion.is_none() {
            return Ok(false);
        }

        let directory_deletion =
            last_deletion(TrashListing::new(self, name.prefix(), NameMatch::Prefix)).await?;
        Ok(file_deletion > directory_deletion)
    }
}
