//! Decides which syncs of a file go to its [journal](dfs_core::journal), and tracks their records.
//!
//! Recorded bytes stay among the pending changes, so every commit contains them. If those changes
//! are dropped instead, the records are *orphaned*: the next commit must wait for their replay.

use super::InodeState;
use super::dirty::DirtyRanges;
use super::view::Journalling;
use crate::limit::{FOLD_INTERVAL, JOURNAL_IDLE_TIME, JOURNAL_SYNCS_MIN};
use dfs_client::SessionId;
use dfs_core::journal::{RecordedChange, Unfolded};
use dfs_core::model::{JournalId, Replayed};
use dfs_core::types::id::CommitNumber;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::AttributeChange;
use rangemap::RangeSet;
use std::ops::Range;
use tokio::time::Instant;

/// What a file that is synced remembers for its journal.
#[derive(Debug)]
pub struct JournalState {
    /// When the current second began, and the number of small syncs since.
    syncs: (Instant, u32),
    last_sync: Instant,
    paused_until: Instant,
    /// The journal that accepts records, and the session that it ends before.
    open: Option<(JournalId, Option<SessionId>)>,
    /// The revision on which records may be written.
    ///
    /// This mount has committed it under the open journal. So it is the current one, and no commit
    /// that the mount has given up can still replace it.
    base: Option<CommitNumber>,
    /// The bytes that were written since the last record or commit.
    unrecorded: RangeSet<u64>,
    records: Option<Records>,
}

/// The records that no commit of this mount contains.
#[derive(Debug)]
struct Records {
    journal: JournalId,
    totals: Unfolded,
    /// The number after that of the last record.
    end: u32,
    /// The ranges of the last record, until all nodes have it.
    unacknowledged: Vec<FileSpan>,
    is_orphaned: bool,
}

impl JournalState {
    pub(super) fn handle_write(&mut self, range: Range<u64>) {
        if self.base.is_some() || self.records.is_some() {
            self.unrecorded.insert(range);
        }
    }

    /// Records that a commit has stored all pending changes.
    pub(super) fn handle_stored(&mut self) {
        self.base = None;
        self.unrecorded.clear();
        self.records.take_if(|records| !records.is_orphaned);
    }

    /// Records that the pending changes were dropped.
    pub(super) fn handle_dropped(&mut self) {
        self.base = None;
        if let Some(records) = &mut self.records {
            records.is_orphaned = true;
        }
    }
}

/// How a sync makes a file's changes durable.
#[derive(Debug, PartialEq, Eq)]
pub enum SyncStep {
    /// The journal has all of them.
    Done,
    Record(RecordedChange),
    Commit,
    /// The same, and the file should get a journal for this session.
    CommitAndOpen(Option<SessionId>),
    /// The same, and the journal should be returned, because it does not end with the file's locks.
    CommitAndReturn,
}

impl Journalling<'_> {
    fn state(&mut self) -> Option<&mut JournalState> {
        self.0.journal.as_deref_mut()
    }

    /// Returns the file's revision, if a replay could make all of its pending changes.
    fn editable_revision(&self) -> Option<CommitNumber> {
        let file = &*self.0;
        let pending = &file.pending;
        let AttributeChange { modified, clears_set_id, .. } = pending.attributes();
        let of_writes = AttributeChange { modified, clears_set_id, ..AttributeChange::default() };

        let is_plain_edit = pending.has_offsets()
            && pending.dirty().has_only_writes()
            && pending.attributes() == of_writes
            && pending.store_error().is_none()
            && !pending.has_unfinished_commit();
        let is_plain_file = file.lifecycle.is_shared()
            && !file.lifecycle.is_versioned()
            && !file.links.has_several()
            && !file.links.is_nameless()
            && !file.plan().is_unfinished();

        let info = &file.file()?.info;
        let is_stored = !info.commit.is_provisional() && !*info.is_unfinished;
        (is_plain_edit && is_plain_file && is_stored).then_some(info.commit)
    }

    /// Plans a sync. A planned record counts as sent, with the number `next_record`.
    ///
    /// `next_record` is absent if the journal cannot take a record now.
    pub fn plan_sync(&mut self, next_record: Option<u32>, now: Instant) -> SyncStep {
        let Some(revision) = self.editable_revision() else { return SyncStep::Commit };
        let InodeState { journal, pending, .. } = &mut *self.0;
        let state = journal.get_or_insert_with(|| {
            Box::new(JournalState {
                syncs: (now, 0),
                last_sync: now,
                paused_until: now,
                open: None,
                base: None,
                unrecorded: RangeSet::new(),
                records: None,
            })
        });

        let Some((journal, session)) = state.open else {
            if now >= state.syncs.0 + FOLD_INTERVAL {
                state.syncs = (now, 0);
            }
            let ranges: Vec<FileSpan> =
                pending.dirty().edited(0).iter().map(|edit| edit.span).collect();
            state.syncs.1 += u32::from(Unfolded::default().with(&ranges).is_some());
            let wants_journal = state.syncs.1 >= JOURNAL_SYNCS_MIN && now >= state.paused_until;
            return if wants_journal {
                SyncStep::CommitAndOpen(pending.session())
            } else {
                SyncStep::Commit
            };
        };

        state.last_sync = now;
        if pending.session().is_some() && pending.session() != session {
            return SyncStep::CommitAndReturn;
        }
        let Some(number) = next_record.filter(|_| state.base == Some(revision)) else {
            return SyncStep::Commit;
        };
        if state.unrecorded.is_empty() && state.records.is_some() {
            return SyncStep::Done;
        }

        let ranges: Vec<FileSpan> = state.unrecorded.iter().cloned().map(Into::into).collect();
        let earlier = state.records.as_ref().map_or_default(|records| records.totals);
        let AttributeChange { modified, clears_set_id, .. } = pending.attributes();
        let Some((totals, modified)) = earlier.with(&ranges).zip(modified) else {
            return SyncStep::Commit;
        };

        // Only an acknowledgement or a commit allows the next record.
        state.base = None;
        state.unrecorded.clear();
        let unacknowledged = ranges.clone();
        state.records =
            Some(Records { journal, totals, end: number + 1, unacknowledged, is_orphaned: false });
        let sequence = earlier.records;
        SyncStep::Record(RecordedChange {
            base: revision,
            sequence,
            ranges,
            modified,
            clears_set_id,
        })
    }

    /// Records that all nodes have synced the last record, which is on `base`.
    pub fn handle_acknowledged(&mut self, base: CommitNumber) {
        if let Some(JournalState { records: Some(records), open, base: usable, .. }) = self.state()
            && !records.is_orphaned
        {
            records.unacknowledged.clear();
            *usable = open.and(Some(base));
        }
    }

    /// Returns the journal that accepts records.
    pub fn open(&mut self) -> Option<JournalId> {
        self.state()?.open.map(|(journal, _)| journal)
    }

    pub fn handle_opened(&mut self, journal: JournalId, session: Option<SessionId>, now: Instant) {
        if let Some(state) = self.state() {
            state.open = Some((journal, session));
            state.last_sync = now;
        }
    }

    /// Allows records on the revision that a commit has made, if it began under the open `journal`.
    pub fn handle_new_revision(&mut self, journal: Option<JournalId>, revision: CommitNumber) {
        if journal.is_some()
            && journal == self.open()
            && let Some(state @ JournalState { records: None, .. }) = self.state()
        {
            state.base = Some(revision);
        }
    }

    /// Allows no record before the next commit, because another kind of change follows.
    pub fn interrupt(&mut self) {
        if let Some(state) = self.state() {
            state.base = None;
        }
    }

    /// Allows no further record in the open journal, and no new journal before `until`.
    pub fn stop(&mut self, until: Instant) {
        if let Some(state) = self.state() {
            (state.open, state.base, state.paused_until) = (None, None, until);
        }
    }

    /// Returns true if the file is no longer synced, or no longer open for writing.
    pub fn is_idle(&mut self, now: Instant) -> bool {
        !self.0.handles.has_writers()
            || self.state().is_none_or(|state| now >= state.last_sync + JOURNAL_IDLE_TIME)
    }

    /// Returns the journal that has records which the file may lack.
    pub fn unfolded(&mut self) -> Option<JournalId> {
        self.state()?.records.as_ref().map(|records| records.journal)
    }

    /// Returns that journal if the mount no longer has the bytes of those records.
    pub fn orphaned(&mut self) -> Option<JournalId> {
        let records = self.state()?.records.as_ref();
        records.filter(|records| records.is_orphaned).map(|records| records.journal)
    }

    /// Adopts the end of the journal with the unfolded records.
    ///
    /// Drops the replayed bytes. Storing them again could overwrite those of a later writer.
    pub fn handle_replayed(&mut self, replayed: Option<Replayed>, now: Instant) {
        let Some(state) = self.state() else { return };
        let Some(records) = state.records.take() else { return };
        let mut remaining = std::mem::take(&mut state.unrecorded);
        if state.open.is_some_and(|(journal, _)| journal == records.journal) {
            (state.open, state.base) = (None, None);
        }

        let file = &mut *self.0;
        file.kernel.outdate_pages();
        file.expire(now);
        if records.is_orphaned {
            return;
        }

        // If acknowledged records are missing, the mount stores them after all, but only where
        // nobody else has written since.
        let acknowledged = records.end - u32::from(!records.unacknowledged.is_empty());
        let Some(Replayed { end, file: info }) = replayed else { return file.pending.make_late() };
        if end < records.end {
            remaining.extend(records.unacknowledged.iter().map(|span| span.range()));
        }

        if end < acknowledged {
            file.pending.make_late();
        } else if remaining.is_empty() {
            file.clear_pending();
            file.completion.handle_dropped();
        } else {
            let dirty = DirtyRanges::within(file.pending.dirty(), &remaining);
            file.pending.set_dirty(dirty);
        }
        file.commits().handle_conflict(info);
    }
}
