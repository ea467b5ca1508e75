//! Decides when a file is *finished*, so that S3 may show it.
//!
//! A handle *produces* a file if it has created or truncated it, or continues one that a dead writer
//! has left. Commits are [unfinished](dfs_core::wire::metadata::Commit::is_unfinished) until an
//! `fsync`, or the last `close` of the last such handle. That call's own commit finishes the file.
//! [`Kernel::classify_close`](crate::kernel::Kernel::classify_close) finds out which one is the last.
//! A rename or link also finishes a file whose producer in this mount was killed, or has failed.
//! A producer's own rename over another file counts as its `close`.
//!
//! A file in a bucket with versioning is a [`Draft`](super::Draft) instead, which the same calls
//! publish.

use super::view::{CommitPlanner, Editor};
use super::writers::Writers;
use std::collections::BTreeMap;

/// Identifies a handle among those of its file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriterId(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProducerState {
    Active,
    /// The handle was closed, its last write failed, or another handle has emptied the file since.
    /// Another change makes it active again.
    Paused,
}

/// What the next commits must achieve, whatever the handles do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CompletionGoal {
    /// The file stays as finished or unfinished as it is.
    #[default]
    Keep,
    /// The pending changes lack their end.
    Withhold,
    Finish,
}

/// The handles that produce a file.
#[derive(Debug, Default)]
pub struct Completion {
    producers: BTreeMap<WriterId, ProducerState>,
    last_writer: WriterId,
    /// True if this mount's last producer was interrupted. Otherwise an unfinished file without a
    /// producer may still have one in another mount.
    is_interrupted: bool,
    goal: CompletionGoal,
}

impl Completion {
    /// Returns true if closing this handle can finish the file.
    pub fn is_producing(&self, writer: WriterId) -> bool {
        self.producers.get(&writer) == Some(&ProducerState::Active)
    }

    fn activate(&mut self, writer: WriterId) {
        self.producers.insert(writer, ProducerState::Active);
        self.is_interrupted = false;
        self.goal = CompletionGoal::Keep;
    }

    fn has_producer(&self) -> bool {
        self.producers.values().any(|state| *state == ProducerState::Active)
    }

    /// Returns true until a commit has finished the file, once a call has asked for that.
    pub(super) fn is_due(&self) -> bool {
        self.goal == CompletionGoal::Finish
    }

    /// Records a commit. An unfinished one may be the reply to a try from before the last `close`.
    pub(super) fn handle_stored(&mut self, is_unfinished: bool) {
        self.is_interrupted &= is_unfinished;
        if !is_unfinished || self.goal == CompletionGoal::Withhold {
            self.goal = CompletionGoal::Keep;
        }
    }

    /// Records that the pending changes were dropped.
    pub(super) fn handle_dropped(&mut self) {
        self.goal = CompletionGoal::Keep;
    }

    /// Records that accepted changes were lost. No `close` of a present handle finishes the file.
    pub(super) fn handle_lost(&mut self) {
        self.producers.clear();
    }
}

impl CommitPlanner<'_> {
    /// Returns true if the next commit must leave the file unfinished.
    pub fn is_unfinished(&self) -> bool {
        let is_unfinished = match self.completion.goal {
            CompletionGoal::Keep => self.completion.has_producer() || self.is_stored_unfinished(),
            CompletionGoal::Withhold => true,
            CompletionGoal::Finish => false,
        };
        is_unfinished && !self.lifecycle.is_versioned()
    }

    /// Returns true if a handle has stored the file empty and unfinished, and nothing is pending.
    pub fn is_left_empty_by(&self, writer: WriterId) -> bool {
        let is_confirmed = self.file().is_some_and(|file| !file.info.commit.is_provisional());
        self.completion.is_producing(writer)
            && self.is_stored_unfinished()
            && is_confirmed
            && self.size() == 0
            && !self.has_changes()
    }

    /// Returns true for a named file that a program of this mount has abandoned, if the mount's user
    /// may write to it.
    pub fn can_finish_abandoned(&self) -> bool {
        self.completion.is_interrupted
            && self.is_abandoned()
            && !self.links.is_nameless()
            && self.write_refusal().is_none()
    }

    /// Returns true if the file is unfinished, and no handle of this mount produces it.
    fn is_abandoned(&self) -> bool {
        self.is_unfinished() && !self.completion.has_producer()
    }

    fn is_stored_unfinished(&self) -> bool {
        self.file().is_some_and(|file| *file.info.is_unfinished)
    }
}

impl Editor<'_> {
    /// Returns the handles that the file's event in the feed waits for.
    pub fn writers(&mut self) -> &mut Writers {
        &mut self.writers
    }

    /// Records that a handle is about to change the file's bytes. The caller holds the write lock.
    pub fn continue_file(&mut self, writer: WriterId) {
        // No program has the handle through which a symbolic link is written.
        if self.is_regular() {
            self.writers.add(writer);
        }
        if self.plan().is_abandoned() || self.completion.producers.contains_key(&writer) {
            self.completion.activate(writer);
        }
    }

    /// Records that a handle is about to set the file's size. The caller holds the write lock.
    pub fn resize_file(&mut self, writer: WriterId, size: u64) {
        if size == 0 {
            self.begin_file(writer);
        } else if size < self.size() {
            self.writers.add(writer);
            self.completion.activate(writer);
        } else {
            self.continue_file(writer);
        }
    }

    /// Records that a handle's write has failed or its program was killed, so that bytes are missing.
    pub fn interrupt_file(&mut self, writer: WriterId) {
        self.writers.interrupt(writer);
        if !self.completion.is_producing(writer) {
            return;
        }

        self.completion.producers.insert(writer, ProducerState::Paused);
        self.completion.is_interrupted = true;
        if self.has_changes() {
            self.completion.goal = CompletionGoal::Withhold;
        }
    }

    /// Records the last `close` of a handle. The caller holds the write lock.
    pub fn close_file(&mut self, writer: WriterId) {
        if !self.completion.is_producing(writer) {
            return;
        }

        self.writers.close(writer);

        // A temporary file is not worth a commit once it can no longer get a name.
        self.completion.producers.insert(writer, ProducerState::Paused);
        let is_garbage = self.links.is_nameless() && !self.handles.has_several();
        if !self.completion.has_producer() && !is_garbage {
            self.request_finish();
        }
    }

    /// Records an `fsync`, after which all handles only edit the file.
    ///
    /// Any handle can finish a dead writer's file in this way, if its user may write to it.
    pub fn finish_file(&mut self) {
        if self.completion.has_producer() || self.plan().write_refusal().is_none() {
            self.writers.handle_change(None);
            self.request_finish();
        }
        self.completion.producers.clear();
    }

    /// Finishes a file if [`CommitPlanner::can_finish_abandoned`] allows it. Returns true if so.
    pub fn finish_abandoned(&mut self) -> bool {
        let can_finish = self.plan().can_finish_abandoned();
        if can_finish {
            self.request_finish();
        }
        can_finish
    }

    fn request_finish(&mut self) {
        let needs_commit = self.has_changes() || self.plan().is_stored_unfinished();
        let can_commit = !self.lifecycle.is_versioned()
            && !self.lifecycle.is_unreachable()
            && !self.links.is_gone();
        self.completion.goal =
            if needs_commit && can_commit { CompletionGoal::Finish } else { CompletionGoal::Keep };
    }

    /// Returns an id for a new handle.
    pub fn add_writer(&mut self) -> WriterId {
        self.completion.last_writer.0 += 1;
        self.completion.last_writer
    }

    /// Forgets a handle that is gone.
    pub fn remove_writer(&mut self, writer: WriterId) {
        self.completion.producers.remove(&writer);
        self.writers.close(writer);
    }

    /// Records that a handle creates or empties the file.
    ///
    /// The bytes of earlier producers are gone, so the file no longer waits for these.
    pub fn begin_file(&mut self, writer: WriterId) {
        self.completion.producers.values_mut().for_each(|state| *state = ProducerState::Paused);
        self.completion.activate(writer);
        self.writers.add(writer);
    }
}

#[cfg(test)]
mod tests;
