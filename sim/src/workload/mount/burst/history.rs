//! The states through which one local user takes its files, and which of them others may see.
//!
//! A user makes one call at a time, and nobody else changes its names. So the cluster has a prefix
//! of its changes exactly if it has one of these states.

use bytes::Bytes;
use dfs_core::wire::metadata::FileMode;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

/// Files and directories by their relative paths.
pub type TreeState = BTreeMap<String, Item>;

/// What a path refers to.
#[derive(Clone, PartialEq, Eq)]
pub enum Item {
    Directory,
    File { content: Bytes, mode: FileMode },
    Symlink(Bytes),
}

/// One user's states, numbered from the empty one.
pub struct UserHistory {
    /// All of the user's paths begin with this text, and no others do.
    pub prefix: String,
    /// The result of each change that has begun.
    states: Vec<TreeState>,
    /// The ranges of states in which a file is open, so that S3 may still show the state before.
    open_ranges: Vec<Range<usize>>,
    /// The oldest state that other clients may see while the mount is healthy.
    pub visible: usize,
    /// The oldest state that the cluster may have, whatever happens to the mount.
    pub durable: usize,
    /// True if a call has failed. The user then makes no further changes.
    pub has_failed: bool,
}

impl Item {
    /// Returns the size in bytes, or `None` for a directory.
    pub fn size(&self) -> Option<u64> {
        match self {
            Item::Directory => None,
            Item::File { content, .. } | Item::Symlink(content) => Some(content.len() as u64),
        }
    }
}

impl UserHistory {
    pub fn new(user: u32) -> UserHistory {
        UserHistory {
            prefix: format!("u{user}-"),
            states: vec![TreeState::new()],
            open_ranges: Vec::new(),
            visible: 0,
            durable: 0,
            has_failed: false,
        }
    }

    /// Returns the number of the newest state.
    pub fn latest(&self) -> usize {
        self.states.len() - 1
    }

    /// Returns the newest state.
    pub fn current(&self) -> &TreeState {
        &self.states[self.latest()]
    }

    /// Records a change that is about to begin.
    pub fn push(&mut self, change: impl FnOnce(&mut TreeState)) {
        let mut state = self.current().clone();
        change(&mut state);
        self.states.push(state);
    }

    /// Records that the newest state is the result of an `open`.
    pub fn handle_open(&mut self) {
        self.open_ranges.push(self.latest()..usize::MAX);
    }

    /// Adds the state in which the open file is finished.
    pub fn push_close(&mut self) {
        self.push(|_| ());
        let end = self.latest();
        if let Some(range) = self.open_ranges.last_mut() {
            range.end = end;
        }
    }

    /// Returns the oldest state that S3 may show, if the other interfaces may show `oldest`.
    pub fn oldest_object_state(&self, oldest: usize) -> usize {
        let range = self.open_ranges.iter().find(|range| range.contains(&oldest));
        range.map_or(oldest, |range| range.start - 1)
    }

    /// Returns the path of a file that the last visible change of any file affected.
    pub fn last_changed_file(&self) -> Option<String> {
        self.states[..=self.visible].windows(2).rev().find_map(|pair| {
            let is_changed_file = |(path, item): &(&String, &Item)| {
                matches!(item, Item::File { .. }) && pair[0].get(*path) != pair[1].get(*path)
            };
            pair[1].iter().chain(&pair[0]).find(is_changed_file).map(|(path, _)| path.clone())
        })
    }

    /// Records another client's read. Returns false if no state from `oldest` on explains it.
    ///
    /// What one client has seen must never be lost.
    pub fn observe(&mut self, oldest: usize, matches: impl Fn(&TreeState) -> bool) -> bool {
        let Some(offset) = self.states[oldest..].iter().position(matches) else { return false };
        self.durable = self.durable.max(oldest + offset);
        true
    }

    /// Records an atomic read of the whole directory, like [`UserHistory::observe`].
    ///
    /// # Errors
    /// Describes how the user's files differ from the most similar state.
    pub fn observe_tree(&mut self, oldest: usize, tree: &TreeState) -> Result<(), String> {
        let mut files = tree.clone();
        files.retain(|path, _| path.starts_with(&self.prefix));
        if self.observe(oldest, |state| *state == files) {
            return Ok(());
        }

        let comparisons = self.states.iter().map(|state| differences(&files, state)).enumerate();
        let (number, differences) =
            comparisons.min_by_key(|(_, differences)| differences.len()).unwrap_or_default();
        Err(format!(
            "{}* must be in a state from {oldest} to {}, but is in state {number} with the \
             differences {differences:?}",
            self.prefix,
            self.latest()
        ))
    }
}

/// Describes each path at which two states differ.
fn differences<'s>(actual: &'s TreeState, expected: &'s TreeState) -> BTreeMap<&'s str, String> {
    let describe =
        |path: &str| format!("{:?} instead of {:?}", actual.get(path), expected.get(path));
    actual
        .keys()
        .chain(expected.keys())
        .filter(|path| actual.get(*path) != expected.get(*path))
        .map(|path| (path.as_str(), describe(path)))
        .collect()
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Directory => f.write_str("a directory"),
            Item::File { content, mode } => write!(f, "{} bytes with mode {mode}", content.len()),
            Item::Symlink(target) => write!(f, "a link to {target:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prefix_with_all_that_was_seen_is_accepted() {
        let mut history = UserHistory::new(1);
        for path in ["u1-a", "u1-b", "u1-c"] {
            history.push(|state| drop(state.insert(path.to_owned(), Item::Directory)));
        }
        let mut accepts = |paths: &[&str]| {
            let tree = paths.iter().map(|path| ((*path).to_owned(), Item::Directory)).collect();
            history.observe_tree(history.durable, &tree).is_ok()
        };

        assert!(accepts(&["u1-a", "u2-x"]));
        assert!(!accepts(&["u1-a", "u1-c"]), "a change has overtaken another");
        assert!(accepts(&["u1-a", "u1-b"]));
        assert!(!accepts(&["u1-a"]), "a change that was seen is lost");
    }
}
