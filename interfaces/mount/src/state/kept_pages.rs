//! Keeps the kernel's pages of a file that only this machine changes.
//!
//! After a write, Linux asks for the attributes before the next read, and drops all pages if the
//! mtime is new. So that request gets the old mtime. Programs never see it, because the kernel may
//! not cache the reply, and `stat` sends a request without a handle.
//!
//! Each read then costs a request to the mount. Once these have cost about as much as fetching the
//! pages again, the kernel gets the true mtime.

/// Fetching pages from the cluster takes about as long as this many requests for attributes.
const REPLIES_PER_FETCH: u32 = 8;

/// Weighs the cost of keeping a file's pages against that of dropping them.
#[derive(Debug, Default)]
pub struct KeptPages {
    /// The kernel's read requests since it last got a new mtime.
    fetches: u32,
    /// The replies with an old mtime since the last write, after which the pages would go again.
    replies: u32,
}

impl KeptPages {
    pub fn handle_fetch(&mut self) {
        self.fetches = self.fetches.saturating_add(1);
    }

    pub fn handle_write(&mut self) {
        self.replies = 0;
    }

    /// Returns true if the pages are worth another reply with an old mtime, and counts it.
    pub fn take_reply(&mut self) -> bool {
        self.replies = self.replies.saturating_add(1);
        self.replies <= self.fetches.saturating_mul(REPLIES_PER_FETCH)
    }
}
