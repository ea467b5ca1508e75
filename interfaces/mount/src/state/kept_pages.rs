//! Keeps the kernel's pages of a file that only this machine changes.
//!
//! After a write, Linux asks for the attributes before the next read, and drops all pages if the
//! mtime is new. So that request gets the old mtime, and so does a lookup. Programs never see it,
//! because the kernel may not cache the reply, and `stat` sends a request without a handle. That one
//! gets the true mtime after an invalidation, so Linux shows the reply without taking it.
//!
//! Each read then costs a request to the mount. Once these have cost about as much as fetching the
//! pages again, the kernel gets the true mtime.
//!
//! The written pages themselves must go first. Linux unlocks a full page before it sends the write,
//! so it can drop that page and read the old bytes again before the mount has the new ones.

use dfs_core::types::range::FileSpan;

/// More written ranges than this are merged into one.
const WRITTEN_SPANS_MAX: usize = 64;
/// Fetching pages from the cluster takes about as long as this many requests for attributes.
const REPLIES_PER_FETCH: u32 = 8;

/// Weighs the cost of keeping a file's pages against that of dropping them.
#[derive(Debug, Default)]
pub struct KeptPages {
    /// The kernel's read requests since it last got a new mtime.
    fetches: u32,
    /// The replies with an old mtime since the last write, after which the pages would go again.
    replies: u32,
    /// The written ranges whose pages have not been dropped yet, each with its last write's number.
    ///
    /// They outlast a new mtime, because the kernel may ignore that reply.
    written: Vec<(u64, FileSpan)>,
    last_write: u64,
}

impl KeptPages {
    pub fn handle_fetch(&mut self) {
        self.fetches = self.fetches.saturating_add(1);
    }

    pub fn handle_write(&mut self, mut span: FileSpan) {
        self.replies = 0;
        self.last_write += 1;

        let is_full = self.written.len() == WRITTEN_SPANS_MAX;
        while let Some((_, other)) =
            self.written.pop_if(|(_, other)| is_full || other.end() == span.offset)
        {
            span = (span.offset.min(other.offset)..span.end().max(other.end())).into();
        }
        self.written.push((self.last_write, span));
    }

    pub fn handle_old_mtime(&mut self) {
        self.replies = self.replies.saturating_add(1);
    }

    pub fn handle_new_mtime(&mut self) {
        self.fetches = 0;
    }

    /// Returns true if the pages are worth another reply with an old mtime.
    pub fn are_worth_keeping(&self) -> bool {
        self.replies < self.fetches.saturating_mul(REPLIES_PER_FETCH)
    }

    /// Returns the number of the last write, and the ranges to drop before an old mtime is shown.
    pub fn written_spans(&self) -> (u64, Vec<FileSpan>) {
        (self.last_write, self.written.iter().map(|(_, span)| *span).collect())
    }

    /// Records that the pages of all writes up to `last_write` were dropped.
    pub fn handle_dropped(&mut self, last_write: u64) {
        self.written.retain(|(write, _)| *write > last_write);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_pages_stay_listed_until_a_later_drop_has_ended() {
        let mut pages = KeptPages::default();
        pages.handle_write((0..5).into());
        pages.handle_write((20..25).into());
        let (last_write, spans) = pages.written_spans();
        assert_eq!(spans, [FileSpan::from(0..5), FileSpan::from(20..25)]);

        pages.handle_write((25..30).into());
        pages.handle_dropped(last_write);
        assert_eq!(pages.written_spans().1, [FileSpan::from(20..30)]);

        for _ in 0..WRITTEN_SPANS_MAX {
            pages.handle_write((0..5).into());
        }
        assert_eq!(pages.written_spans().1, [FileSpan::from(0..30)]);
    }
}
