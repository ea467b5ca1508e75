//! The views of an [`InodeState`]. Each borrows the state, and has the rules for one job.

use super::InodeState;
use std::ops::{Deref, DerefMut};

/// What programs and the kernel see of an inode: its stored state with its pending changes.
pub struct Shown<'a>(pub(super) &'a InodeState);

/// Decides whether and how a file's pending changes can be stored. It changes nothing.
pub struct CommitPlanner<'a>(pub(super) &'a InodeState);

/// Adds the calls of programs to a file's pending changes.
pub struct Editor<'a>(&'a mut InodeState);

/// Schedules a file's commits, and applies their outcomes.
pub struct CommitTracker<'a>(pub(super) &'a mut InodeState);

/// Decides which syncs of a file go to its journal, and applies the outcomes.
pub struct Journalling<'a>(pub(super) &'a mut InodeState);

impl InodeState {
    pub fn shown(&self) -> Shown<'_> {
        Shown(self)
    }

    pub fn plan(&self) -> CommitPlanner<'_> {
        CommitPlanner(self)
    }

    pub fn edit(&mut self) -> Editor<'_> {
        Editor(self)
    }

    pub fn commits(&mut self) -> CommitTracker<'_> {
        CommitTracker(self)
    }

    pub fn journal(&mut self) -> Journalling<'_> {
        Journalling(self)
    }
}

impl Deref for Shown<'_> {
    type Target = InodeState;

    fn deref(&self) -> &InodeState {
        self.0
    }
}

impl Deref for CommitPlanner<'_> {
    type Target = InodeState;

    fn deref(&self) -> &InodeState {
        self.0
    }
}

impl Deref for Editor<'_> {
    type Target = InodeState;

    fn deref(&self) -> &InodeState {
        self.0
    }
}

impl Deref for CommitTracker<'_> {
    type Target = InodeState;

    fn deref(&self) -> &InodeState {
        self.0
    }
}

impl DerefMut for Editor<'_> {
    fn deref_mut(&mut self) -> &mut InodeState {
        self.0
    }
}

impl DerefMut for CommitTracker<'_> {
    fn deref_mut(&mut self) -> &mut InodeState {
        self.0
    }
}
