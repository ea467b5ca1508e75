//! Chooses the next step of a refresh, a write, a truncation and a store.
//!
//! The caller carries out the step and asks again, because lookups and the queue can change the
//! state while it waits. Except in a refresh, it holds the file's write lock. A step that stores
//! changes is chosen only if there are any, and nobody else can add more. So every call comes to an
//! end.

use super::view::{CommitPlanner, Shown};
use super::{OnFailure, Reshaping, SpaceLedger, Validity, WritePosition};
use dfs_client::FileRevision;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

/// Where a file's next bytes can go, as far as its state does not show that.
#[derive(Clone, Copy, Debug, Default)]
pub struct BufferStatus {
    /// The offset at which the file's streaming upload should end, if it has one.
    pub stream_limit: Option<u64>,
    /// True if all files together have too many dirty ranges.
    pub has_too_many_ranges: bool,
}

/// A write, and what its earlier steps have settled.
#[derive(Clone, Copy, Debug)]
pub struct WriteCall {
    /// The offset at which the kernel expects the bytes.
    pub offset: u64,
    pub length: u64,
    pub position: WritePosition,
    pub admission: Admission,
    /// True if the bytes did not pass through the kernel's cache.
    pub is_direct: bool,
    /// True after [`WriteStep::WaitForQueue`].
    pub has_waited: bool,
}

/// Whether a write may be buffered although a quota could refuse it later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// It is buffered in any case.
    Always,
    /// It is buffered if it fits into the estimated free space.
    IfSpace,
    /// It did not fit, so it is committed before its call returns.
    OwnCommit,
}

#[derive(Debug)]
pub enum WriteStep {
    /// The write may exceed a quota. Store the earlier changes, so that they do not fail with it.
    PrepareOwnCommit,
    /// The write cannot be added to the pending changes.
    StoreEarlierChanges,
    /// A stream is about to start. It must not build on a queued change, whose loss could not
    /// cancel it.
    WaitForQueue,
    Accept(Placement),
}

/// Where an accepted write goes.
#[derive(Debug)]
pub struct Placement {
    pub range: Range<u64>,
    /// The stored content from which an append's `range` was computed.
    pub base: Option<Arc<FileRevision>>,
    pub starts_stream: bool,
    /// What a failure means, if the write must be committed at once.
    pub own_commit: Option<OnFailure>,
}

/// The next step of a truncation, an extension or a hole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReshapeStep {
    StoreEarlierChanges,
    /// No other machine can change the file, so the change joins the pending ones.
    Buffer,
    /// Commit the change at once, and do not retry it later.
    Commit,
}

/// The next step of a store that makes a file's changes visible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreStep {
    /// Repeat a failed commit of a version before publishing it, because a retry must be identical.
    FinishCommit,
    /// The file has no name, and cannot be opened again.
    Skip,
    Commit,
}

/// The next step that brings an inode's attributes up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefreshStep {
    /// Request the inode from the lease cache or the cluster.
    Fetch,
    /// The cluster does not have this file yet, so only check whether its name is still free.
    CheckName,
    /// The cluster no longer has the inode.
    Gone,
    Done,
}

impl Shown<'_> {
    /// `replies` are the outcomes of the call's earlier [`RefreshStep::Fetch`]es, at most two.
    pub fn next_refresh_step(&self, replies: &[Validity], now: Instant) -> RefreshStep {
        let is_direct = self.handles.has_direct_reader() && self.lifecycle.is_shared();

        match replies {
            [] if !is_direct && !self.needs_refresh(now) => RefreshStep::Done,
            [] if self.lifecycle.is_local() => RefreshStep::CheckName,
            [] => RefreshStep::Fetch,
            // A concurrent commit by this mount superseded the reply, but left the cache expired,
            // for example because a lock was granted meanwhile.
            [Validity::Undecided] if is_direct || self.is_expired() => RefreshStep::Fetch,
            // A directory that vanished with its last file may reappear.
            [.., Validity::Gone] if !self.links.is_vanished_directory() => RefreshStep::Gone,
            _ => RefreshStep::Done,
        }
    }
}

impl CommitPlanner<'_> {
    pub fn next_write_step(
        &self,
        write: WriteCall,
        buffer: BufferStatus,
        ledger: &SpaceLedger,
    ) -> WriteStep {
        let start = if write.position == WritePosition::End { self.size() } else { write.offset };
        let can_buffer = match write.admission {
            Admission::Always => true,
            Admission::IfSpace => self.has_space(write.length, ledger),
            Admission::OwnCommit => false,
        };

        // An unpublished version succeeds or fails as a whole, so early commits gain nothing.
        let is_versioned = self.lifecycle.is_versioned();
        if !can_buffer && !is_versioned && self.needs_commit() {
            return WriteStep::PrepareOwnCommit;
        }

        let ends_stream = !is_versioned && buffer.stream_limit.is_some_and(|limit| start >= limit);
        let keeps_stream = self.pending.dirty().continues_at(start) && !ends_stream;
        if self.must_store_first(write.position, keeps_stream, buffer) {
            return WriteStep::StoreEarlierChanges;
        }

        // Mapped pages start no stream: no call may be left to report a refusal, and only buffered
        // bytes can be saved locally.
        let may_stream = can_buffer && write.admission == Admission::IfSpace;
        let starts_stream =
            buffer.stream_limit.is_none() && may_stream && self.stream(start).is_some();
        if starts_stream && !write.has_waited {
            return WriteStep::WaitForQueue;
        }

        // A refused commit undoes only this write, or drops the whole unpublished version.
        let on_failure = if is_versioned { OnFailure::Lose } else { OnFailure::Undo };
        WriteStep::Accept(Placement {
            range: start..start + write.length,
            base: self.file().cloned(),
            starts_stream,
            own_commit: (!can_buffer).then_some(on_failure),
        })
    }

    pub fn next_reshape_step(&self, change: &Reshaping, buffer: BufferStatus) -> ReshapeStep {
        if self.lifecycle.is_shared() {
            // Emptying a file drops its earlier writes, so it works even if they cannot be stored.
            let drops_writes = matches!(change, Reshaping::Truncate(0, _))
                && buffer.stream_limit.is_none()
                && !self.pending.has_unfinished_commit();
            let is_ready = drops_writes || !self.needs_commit();
            return if is_ready { ReshapeStep::Commit } else { ReshapeStep::StoreEarlierChanges };
        }

        // A streaming upload can continue only if no written bytes are removed.
        let keeps_stream = match change {
            Reshaping::Truncate(size, _) => *size >= self.size(),
            Reshaping::Extend(_) => true,
            Reshaping::Hole(_) => false,
        };
        if self.must_store_first(WritePosition::Offset, keeps_stream, buffer) {
            ReshapeStep::StoreEarlierChanges
        } else {
            ReshapeStep::Buffer
        }
    }

    pub fn next_store_step(&self, buffer: BufferStatus) -> StoreStep {
        let is_unfinished = self.pending.has_unfinished_commit();
        // An upload that has started is finished, or its space would stay allocated for days.
        let has_upload = is_unfinished || buffer.stream_limit.is_some();

        // The reply to a repeated commit may be that of an earlier try, which finished nothing.
        let finishes = self.lifecycle.is_versioned() || self.completion.is_due();
        if is_unfinished && finishes && self.needs_commit() {
            StoreStep::FinishCommit
        } else if self.lifecycle.is_unreachable() && !has_upload {
            StoreStep::Skip
        } else {
            StoreStep::Commit
        }
    }

    /// Returns true if a change at `position` cannot be added to the pending changes.
    ///
    /// `keeps_stream` is true if a streaming upload could continue after that change.
    fn must_store_first(
        &self,
        position: WritePosition,
        keeps_stream: bool,
        buffer: BufferStatus,
    ) -> bool {
        let breaks_stream = buffer.stream_limit.is_some() && !keeps_stream;
        let is_full = self.pending.is_full(buffer.has_too_many_ranges);
        (breaks_stream || is_full || self.conflicts_with(position)) && self.needs_commit()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{Creation, created, stored_file};
    use super::super::{InodeState, Lifecycle};
    use super::*;
    use crate::limit::STREAM_BYTES_MIN;
    use crate::state::dirty::DirtyBytes;
    use dfs_core::types::time::FileTime;
    use dfs_core::wire::metadata::AttributeChange;

    const NO_STREAM: BufferStatus = BufferStatus { stream_limit: None, has_too_many_ranges: false };
    const STREAM: BufferStatus = BufferStatus { stream_limit: Some(u64::MAX), ..NO_STREAM };
    const APPEND: WriteCall = WriteCall { position: WritePosition::End, ..write_at(0) };

    const fn write_at(offset: u64) -> WriteCall {
        let position = WritePosition::Offset;
        WriteCall {
            offset,
            length: 1,
            position,
            admission: Admission::IfSpace,
            is_direct: false,
            has_waited: false,
        }
    }

    /// Adds a write from the start of the file up to `end`.
    fn written(mut state: InodeState, end: u64) -> InodeState {
        let bytes = DirtyBytes::Memory(0, vec![0; end as usize].into());
        state.edit().handle_write(0..end, bytes, WritePosition::Offset, FileTime(20));
        state
    }

    fn step(state: &InodeState, write: WriteCall, buffer: BufferStatus) -> WriteStep {
        state.plan().next_write_step(write, buffer, &SpaceLedger::default())
    }

    fn placement(step: WriteStep) -> Placement {
        let WriteStep::Accept(placement) = step else { panic!("the step is {step:?}") };
        placement
    }

    #[test]
    fn an_append_goes_to_the_end_but_shares_no_commit_with_a_write_at_an_offset() {
        let (state, _) = stored_file();
        assert_eq!(placement(step(&state, APPEND, NO_STREAM)).range, 100..101);

        let state = written(state, 10);
        assert!(matches!(step(&state, APPEND, NO_STREAM), WriteStep::StoreEarlierChanges));
    }

    #[test]
    fn a_write_that_may_exceed_a_quota_is_alone_in_its_commit() {
        let write = WriteCall { admission: Admission::OwnCommit, ..write_at(0) };
        let (state, _) = stored_file();
        assert_eq!(placement(step(&state, write, NO_STREAM)).own_commit, Some(OnFailure::Undo));
        assert!(matches!(step(&written(state, 10), write, NO_STREAM), WriteStep::PrepareOwnCommit));
    }

    #[test]
    fn a_stream_starts_after_the_queue_and_ends_at_a_jump_or_at_its_limit() {
        let state = written(created(Creation::Plain), STREAM_BYTES_MIN);
        let next = write_at(STREAM_BYTES_MIN);
        assert!(matches!(step(&state, next, NO_STREAM), WriteStep::WaitForQueue));

        let next = WriteCall { has_waited: true, ..next };
        assert!(placement(step(&state, next, NO_STREAM)).starts_stream);
        assert!(!placement(step(&state, next, STREAM)).starts_stream);
        let mapped = WriteCall { admission: Admission::Always, ..next };
        assert!(!placement(step(&state, mapped, NO_STREAM)).starts_stream);

        let short_stream = BufferStatus { stream_limit: Some(STREAM_BYTES_MIN), ..STREAM };
        for (write, buffer) in [(write_at(0), STREAM), (next, short_stream)] {
            assert!(matches!(step(&state, write, buffer), WriteStep::StoreEarlierChanges));
        }
    }

    #[test]
    fn a_truncation_is_buffered_only_if_no_other_machine_can_change_the_file() {
        use ReshapeStep::{Buffer, Commit, StoreEarlierChanges};
        let shared = written(stored_file().0, 10);
        let private = written(created(Creation::Exclusive), 10);

        for (state, size, buffer, expected) in [
            (&shared, 5, NO_STREAM, StoreEarlierChanges),
            (&shared, 0, NO_STREAM, Commit),
            (&shared, 0, STREAM, StoreEarlierChanges),
            (&stored_file().0, 5, NO_STREAM, Commit),
            (&private, 5, NO_STREAM, Buffer),
            (&private, 5, STREAM, StoreEarlierChanges),
            (&private, 20, STREAM, Buffer),
        ] {
            let change = Reshaping::Truncate(size, AttributeChange::default());
            assert_eq!(state.plan().next_reshape_step(&change, buffer), expected, "{size}");
        }
    }

    #[test]
    fn a_nameless_file_is_stored_only_to_finish_its_upload() {
        let mut state = written(created(Creation::Plain), 10);
        assert_eq!(state.plan().next_store_step(NO_STREAM), StoreStep::Commit);

        state.lifecycle = Lifecycle::Nameless;
        assert_eq!(state.plan().next_store_step(NO_STREAM), StoreStep::Skip);
        assert_eq!(state.plan().next_store_step(STREAM), StoreStep::Commit);
    }

    #[test]
    fn a_refresh_asks_again_only_once_and_only_if_the_state_is_still_expired() {
        let (mut state, now) = stored_file();
        let steps = |state: &InodeState| {
            [&[][..], &[Validity::Undecided], &[Validity::Undecided; 2], &[Validity::Gone]]
                .map(|replies| state.shown().next_refresh_step(replies, now))
        };

        use RefreshStep::{Done, Fetch, Gone};
        assert_eq!(steps(&state), [Done, Done, Done, Gone]);
        state.expire(now);
        assert_eq!(steps(&state), [Fetch, Fetch, Done, Gone]);
    }
}
