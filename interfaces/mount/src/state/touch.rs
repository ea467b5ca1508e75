//! Decides when the mount advances the stored mtime of a file whose writes are not stored yet.
//!
//! Without these *touches*, the file would look finished to other machines. See
//! docs/internals/namespace.md.

use super::Lifecycle;
use super::attributes::StoredTimes;
use super::view::{CommitPlanner, CommitTracker, Editor};
use crate::limit::TOUCH_INTERVAL;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::FileTouch;
use tokio::time::Instant;

/// The touches of a file since its last commit.
#[derive(Debug, Default)]
pub struct Touches {
    /// When the first pending write arrived.
    first_write: Option<Instant>,
    /// The stored mtime that the pending writes supersede. Absent while touches are stopped.
    superseded: Option<FileTime>,
    /// The time of the last touch that was sent.
    last_sent: Option<FileTime>,
}

/// A file that can be touched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TouchCandidate {
    /// False if the file does not justify a request of its own yet.
    pub is_due: bool,
    /// The time of the last touch since the file's last commit.
    pub last_sent: Option<FileTime>,
}

impl Touches {
    pub(super) fn handle_write(&mut self, stored_mtime: FileTime, now: Instant) {
        self.first_write.get_or_insert(now);
        self.superseded = Some(stored_mtime);
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.first_write.is_some_and(|time| now >= time + TOUCH_INTERVAL)
    }

    /// Returns the earliest mtime that is later than all touches.
    fn next_mtime(&self) -> Option<FileTime> {
        self.last_sent.map(|time| time.next_change(time))
    }
}

impl CommitPlanner<'_> {
    /// Returns `None` unless other machines see this file, but not its latest writes.
    ///
    /// An mtime that somebody has set since the last write stays.
    pub fn touch_candidate(&self, now: Instant) -> Option<TouchCandidate> {
        let touches = &self.pending.touches;
        let mtime = Some(self.attributes.times().modified);
        let is_superseded = touches.superseded.is_some()
            && (mtime == touches.superseded || mtime == touches.last_sent);
        let is_visible =
            matches!(self.lifecycle, Lifecycle::Stored(_)) && !self.links.is_nameless();

        (is_superseded && is_visible).then(|| TouchCandidate {
            is_due: touches.is_due(now) || self.write_back.was_late,
            last_sent: touches.last_sent,
        })
    }
}

impl CommitTracker<'_> {
    /// Returns the touch to send for a [candidate](CommitPlanner::touch_candidate).
    pub fn begin_touch(&mut self, now: FileTime) -> FileTouch {
        let StoredTimes { modified, changed } = self.attributes.times();

        // Use the time of the last write, unless the last touch has covered it. Stay just below
        // that time, so that the commit can store what `fstat` has shown, and still change it.
        let write_time = self.pending.attributes().modified;
        let new_write_time = write_time.filter(|_| write_time > self.pending.touches.next_mtime());
        let time = FileTime(new_write_time.unwrap_or(now).0 - 1);

        let touches = &mut self.pending.touches;
        touches.superseded = touches.superseded.and(Some(modified));
        touches.last_sent = Some(time);
        FileTouch { inode: self.id, expected_ctime: changed, time, session: self.pending.session() }
    }

    /// Adopts the times that the cluster has stored for `touch`.
    pub fn handle_touched(&mut self, touch: FileTouch, now: Instant) {
        let changed = touch.expected_ctime.next_change(touch.time);
        self.attributes.advance_times(StoredTimes { modified: touch.time, changed });
        // Keep these times if an older reply is still on its way.
        self.freshness.handle_entry_change(now);
    }

    /// Handles a touch that failed. Unless the cache shows why, touches stop until the next write.
    pub fn handle_skipped_touch(&mut self, touch: FileTouch, now: Instant) {
        if self.attributes.times().changed == touch.expected_ctime {
            self.pending.touches.superseded = None;
            self.expire(now);
        }
    }

    /// Stops the touches just before a commit, which replaces them with the last write's time.
    pub fn end_touches(&mut self) {
        self.pending.touches.superseded = None;
    }
}

impl Editor<'_> {
    /// Keeps a commit from undoing an mtime that another machine has set since the last write.
    pub fn keep_later_mtime(&mut self, now: FileTime) {
        let stored = self.attributes.times().modified;
        let touches = &self.pending.touches;
        let is_known = [touches.superseded, touches.last_sent].contains(&Some(stored));

        if !is_known && stored < now {
            self.advance_pending_mtime(stored.next_change(stored));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Creation, created, info, stored_file};
    use super::super::{AcceptedWrite, Author, InodeState};
    use super::*;
    use crate::state::dirty::DirtyBytes;
    use dfs_client::FileInfo;
    use dfs_core::wire::metadata::{Committed, ListEntry};

    fn write(state: &mut InodeState, time: i64, now: Instant) {
        let write = AcceptedWrite {
            range: 0..1,
            bytes: DirtyBytes::Streamed,
            kernel_offset: 0,
            base: None,
            is_append: false,
            is_direct: false,
            author: Author::default(),
        };
        state.edit().add_write(write, FileTime(time), now);
    }

    fn is_due(state: &InodeState, now: Instant) -> Option<bool> {
        state.plan().touch_candidate(now).map(|candidate| candidate.is_due)
    }

    #[test]
    fn only_a_visible_file_with_writes_that_have_waited_is_due() {
        let (mut state, now) = stored_file();
        let later = now + TOUCH_INTERVAL;
        assert_eq!(is_due(&state, later), None);

        write(&mut state, 100, now);
        assert_eq!([is_due(&state, now), is_due(&state, later)], [Some(false), Some(true)]);

        // A stored file costs nothing, but is due at once if its writer continues.
        let committed = Committed {
            file: info(11, 100),
            previous: None,
            crowded: Vec::new(),
            object: None,
            awaits_close: false.into(),
        };
        state.commits().handle_stored(committed, later);
        assert_eq!(is_due(&state, later), None);
        write(&mut state, 200, later);
        assert_eq!(is_due(&state, later), Some(true));

        let mut new_file = created(Creation::Plain);
        write(&mut new_file, 100, now);
        assert_eq!(is_due(&new_file, later), None);
    }

    #[test]
    fn touches_rise_but_the_commit_has_the_time_of_the_last_write() {
        let (mut state, now) = stored_file();
        write(&mut state, 100, now);

        let first = state.commits().begin_touch(FileTime(150));
        state.commits().handle_touched(first, now);
        assert_eq!((first.expected_ctime, first.time), (FileTime(10), FileTime(99)));
        assert_eq!(state.shown().changed(), FileTime(100));

        // The writer pauses.
        assert!(is_due(&state, now).is_some());
        let second = state.commits().begin_touch(FileTime(250));
        state.commits().handle_touched(second, now);
        assert_eq!((second.expected_ctime, second.time), (FileTime(99), FileTime(249)));
        assert_eq!(state.shown().attributes().modified, FileTime(100));

        state.edit().keep_later_mtime(FileTime(300));
        state.commits().end_touches();
        assert_eq!(state.plan().commit().attributes.modified, Some(FileTime(100)));
        assert_eq!(is_due(&state, now), None);
    }

    #[test]
    fn a_commit_passes_only_a_foreign_mtime_between_its_write_and_now() {
        for (foreign, expected) in [(5, 100), (150, 151), (900, 100)] {
            let (mut state, now) = stored_file();
            write(&mut state, 100, now);
            let attributes = FileTime(foreign).into();
            let dated = FileInfo { attributes, changed: FileTime(150), ..info(10, 100) };
            state.handle_found(Some(&ListEntry::File(dated)), now);

            state.edit().keep_later_mtime(FileTime(300));
            assert_eq!(state.plan().commit().attributes.modified, Some(FileTime(expected)));
        }
    }

    #[test]
    fn a_foreign_mtime_or_a_skipped_touch_stops_touches_until_the_next_write() {
        let (mut state, now) = stored_file();
        write(&mut state, 100, now);
        let dated =
            FileInfo { attributes: FileTime(5).into(), changed: FileTime(120), ..info(10, 100) };
        state.handle_found(Some(&ListEntry::File(dated)), now);
        assert_eq!(is_due(&state, now), None);

        write(&mut state, 200, now);
        assert!(is_due(&state, now).is_some());
        let touch = state.commits().begin_touch(FileTime(250));
        state.commits().handle_skipped_touch(touch, now);
        assert_eq!(is_due(&state, now), None);
    }
}
