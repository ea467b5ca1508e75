//! Plans the commit that copies a range of another file by reference.

use super::view::CommitPlanner;
use dfs_client::Revision;
use dfs_core::types::range::FileSpan;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    AttributeChange, Commit, CommitMode, CommitTarget, EditedRange, Expect, RangeSource,
};

/// The source and the destination of a copy.
#[derive(Clone, Copy, Debug)]
pub struct CopiedRange {
    pub source: Revision,
    /// The offset of the first byte in the source.
    pub offset: u64,
    /// The range in the target file.
    pub to: FileSpan,
    /// True if the copy clears the target's set-ID bits.
    pub clears_set_id: bool,
}

impl CommitPlanner<'_> {
    /// Returns the stored revision that contains a range, unless the range has pending changes.
    pub fn revision_with(&self, span: FileSpan) -> Option<Revision> {
        // The range is unchanged if its first part covers all of it, and has no dirty bytes
        // (`None`).
        let is_unchanged = matches!(self.shown().first_part(span), (part, None) if part == span)
            && !self.has_obsolete_revision();

        if is_unchanged { self.base().map(|base| base.info.revision()) } else { None }
    }

    /// Returns the commit that copies a range into this file by sharing the source's data.
    ///
    /// Returns `None` if this file must be written back first.
    pub fn copy(
        &self,
        CopiedRange { source, offset, to, clears_set_id }: CopiedRange,
        now: FileTime,
    ) -> Option<Commit<()>> {
        let file = &self.file()?.info;
        let attributes = self.pending.attributes().then(AttributeChange {
            modified: Some(now),
            clears_set_id,
            ..AttributeChange::default()
        });

        // Expect the current revision, so that a copy that timed out but arrives late cannot
        // overwrite newer writes.
        let empty_commit =
            Commit::whole(CommitTarget::Inode(self.id), Expect::Revision(file.revision()), 0);
        let copy = Commit {
            base: Some(source),
            attributes,
            size: self.size().max(to.end()),
            is_unfinished: self.is_unfinished(),
            ..empty_commit
        };

        // A copy into an empty file, as by `cp`, needs no edit. The file is then as cheap to read
        // as its source.
        let fills_empty_file = self.size() == 0
            && !self.pending.has_unfinished_commit()
            && offset == 0
            && to.offset == 0;
        if fills_empty_file {
            return Some(copy);
        }

        if self.has_changes() {
            return None;
        }
        let ranges = vec![EditedRange { span: to, source: RangeSource::Base(offset) }];
        Some(Commit { ranges, mode: CommitMode::InPlace, ..copy })
    }
}
