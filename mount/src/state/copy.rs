//! Decides which commit lets a file share a range of another one.

use super::InodeState;
use dfs_client::Revision;
use dfs_core::range::FileSpan;
use dfs_core::time::FileTime;
use dfs_core::wire::metadata::{AttributeChange, Commit, CommitMode, CommitTarget, EditedRange, Expect, RangeSource};

/// Stored bytes, and where a copy puts them.
#[derive(Clone, Copy, Debug)]
pub struct CopiedRange {
    pub source: Revision,
    /// The offset of the first byte in the source.
    pub offset: u64,
    pub to: FileSpan,
}

impl InodeState {
    /// Returns the revision that has the bytes of a range, unless pending changes concern it.
    pub fn revision_with(&self, span: FileSpan) -> Option<Revision> {
        let is_unchanged = matches!(self.pending.dirty().first_part(span), (part, None) if part == span);
        self.base().filter(|_| is_unchanged).map(|base| base.info.revision())
    }

    /// Returns the commit that copies a range into this file. Returns `None` if the file must be stored first.
    pub fn plan_copy(&self, CopiedRange { source, offset, to }: CopiedRange, now: FileTime) -> Option<Commit<()>> {
        let file = &self.file()?.info;
        let attributes =
            self.pending.attributes().then(AttributeChange { modified: Some(now), ..AttributeChange::default() });
        // A copy that is reported as failed may still arrive. It must not replace what was written since.
        let empty = Commit::whole(CommitTarget::Inode(self.id), Expect::Revision(file.revision()), 0);
        let copy = Commit { base: Some(source), attributes, size: self.size().max(to.end()), ..empty };
        if self.size() == 0 && !self.is_frozen() && offset == 0 && to.offset == 0 {
            // A copy into an empty file, as by `cp`, needs no edit. The file is then as cheap to read as its source.
            return Some(copy);
        }
        let ranges = vec![EditedRange { span: to, source: RangeSource::Base(offset) }];
        (!self.has_changes()).then_some(Commit { ranges, mode: CommitMode::InPlace, ..copy })
    }
}
