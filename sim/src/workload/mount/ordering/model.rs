//! Models one file on a local disk, which programs in two mounts change in turn.
//!
//! Every change except a write takes effect during its call. A write takes effect at any time
//! between its call and the moment when its mount must flush it. The model therefore keeps every
//! state that is consistent with the results so far.

use std::collections::BTreeSet;
use std::ops::Range;

/// A file's mode and owner.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Permissions {
    pub mode: u32,
    pub user: u32,
    pub group: u32,
}

/// The effect of one call on the file.
pub enum Change {
    /// Writes bytes at an offset.
    Write(u64, Vec<u8>),
    /// The mount has to write back its pending writes.
    Store,
    Truncate(u64),
    Hole(Range<u64>),
    /// Sets the attributes that are not `None`.
    Attributes {
        mode: Option<u32>,
        user: Option<u32>,
        group: Option<u32>,
    },
}

/// The states that one file may be in, if it behaves as on a local disk.
pub struct LocalDisk {
    permissions: Permissions,
    /// Every state that is consistent with the results so far.
    possible_states: BTreeSet<Contents>,
}

/// One possible state of the file's bytes.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Contents {
    stored: Vec<u8>,
    /// Each mount's pending writes, as offsets and bytes.
    pending_writes: [Vec<(u64, Vec<u8>)>; 2],
}

impl Contents {
    /// Returns the contents after a mount has written back its pending writes.
    fn flushed_by(mut self, mount: usize) -> Contents {
        for (offset, bytes) in std::mem::take(&mut self.pending_writes[mount]) {
            self.stored.resize(self.stored.len().max(offset as usize + bytes.len()), 0);
            self.stored[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
        }
        self
    }

    /// Returns the contents after `mount` makes a change.
    fn after(mut self, mount: usize, change: &Change) -> Contents {
        // These changes flush the mount's pending writes first.
        if matches!(change, Change::Store | Change::Truncate(_) | Change::Hole(_)) {
            self = self.flushed_by(mount);
        }

        match change {
            Change::Write(offset, bytes) => {
                self.pending_writes[mount].push((*offset, bytes.clone()))
            }
            Change::Truncate(size) => self.stored.resize(*size as usize, 0),
            Change::Hole(range) => {
                for byte in
                    self.stored.iter_mut().take(range.end as usize).skip(range.start as usize)
                {
                    *byte = 0;
                }
            }
            Change::Store | Change::Attributes { .. } => {}
        }
        self
    }
}

impl LocalDisk {
    /// Returns the model of a new, empty file that root owns.
    pub fn new() -> LocalDisk {
        LocalDisk {
            permissions: Permissions { mode: 0o644, user: 0, group: 0 },
            possible_states: [Contents::default()].into(),
        }
    }

    /// Applies a change by `mount` to every possible state, allowing for write-backs before it.
    pub fn apply(&mut self, mount: usize, change: &Change) {
        if let Change::Attributes { mode, user, group } = change {
            let old = self.permissions;
            self.permissions = Permissions {
                mode: mode.unwrap_or(old.mode),
                user: user.unwrap_or(old.user),
                group: group.unwrap_or(old.group),
            };
        }

        self.possible_states =
            self.after_any_flushes().map(|contents| contents.after(mount, change)).collect();
    }

    /// Checks the result of `stat`. The error describes the mismatch.
    pub fn check_permissions(&self, actual: Permissions) -> Result<(), String> {
        if actual == self.permissions {
            return Ok(());
        }

        let text = |Permissions { mode, user, group }| format!("{mode:o} {user}:{group}");
        Err(format!("{} instead of {}", text(actual), text(self.permissions)))
    }

    /// Keeps only the states in which `mount` would read `bytes`. Fails if there is none.
    pub fn handle_read(&mut self, mount: usize, bytes: &[u8]) -> Result<(), String> {
        // A mount sees its own pending writes on top of the stored bytes.
        let visible_bytes = |contents: &Contents| contents.clone().flushed_by(mount).stored;
        let (matching_states, other_states): (BTreeSet<_>, BTreeSet<_>) =
            self.after_any_flushes().partition(|contents| visible_bytes(contents) == bytes);

        if matching_states.is_empty() {
            let allowed_bytes: BTreeSet<_> = other_states.iter().map(visible_bytes).collect();
            return Err(format!("{bytes:02x?} instead of one of {allowed_bytes:02x?}"));
        }

        self.possible_states = matching_states;
        Ok(())
    }

    /// Returns all possible states after neither, one or both mounts write back, in either order.
    fn after_any_flushes(&self) -> impl Iterator<Item = Contents> {
        // Each order lists the mounts that write back, by their index.
        const ORDERS: [&[usize]; 5] = [&[], &[0], &[1], &[0, 1], &[1, 0]];
        let store_in_order = |contents: &Contents, order: &[usize]| {
            order.iter().copied().fold(contents.clone(), Contents::flushed_by)
        };
        self.possible_states
            .iter()
            .flat_map(move |contents| ORDERS.map(|order| store_in_order(contents, order)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the candidate contents that the second mount may read after these changes.
    fn readable(changes: &[(usize, Change)]) -> Vec<&'static str> {
        let allows = |text: &&str| {
            let mut disk = LocalDisk::new();
            for (mount, change) in changes {
                disk.apply(*mount, change);
            }
            disk.handle_read(1, text.as_bytes()).is_ok()
        };

        ["", "a", "b", "bb", "ab"].into_iter().filter(allows).collect()
    }

    #[test]
    fn a_write_may_take_effect_late_and_a_truncation_may_not() {
        let write = |mount, text: &str| (mount, Change::Write(0, text.into()));

        // Each change names its mount, 0 or 1. The result lists what mount 1 may read afterwards.
        assert_eq!(readable(&[write(0, "a")]), ["", "a"]);
        assert_eq!(
            readable(&[write(0, "a"), write(1, "bb"), (1, Change::Store), (0, Change::Store)]),
            ["bb", "ab"]
        );
        assert_eq!(
            readable(&[
                (0, Change::Truncate(0)),
                write(1, "bb"),
                (1, Change::Store),
                (0, Change::Store)
            ]),
            ["bb"]
        );
    }
}
