//! One file on a local disk, which the programs of two mounts change one after the other.
//!
//! Every change takes effect within its call, except a write. That takes effect at any time from its call until its mount has to
//! store it. So the model keeps all states that explain the results until now.

use std::collections::BTreeSet;
use std::ops::Range;

/// The mode, the user and the group.
type Attributes<T> = [T; 3];

pub enum Change {
    Write(u64, Vec<u8>),
    /// The mount has to store its writes.
    Store,
    Truncate(u64),
    Hole(Range<u64>),
    Attributes(Attributes<Option<u32>>),
}

pub struct LocalDisk {
    attributes: Attributes<u32>,
    possible: BTreeSet<Contents>,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Contents {
    stored: Vec<u8>,
    /// The offsets and bytes of the writes that each mount has not stored.
    waiting: [Vec<(u64, Vec<u8>)>; 2],
}

impl Contents {
    /// Returns the contents after a mount has stored its writes.
    fn stored_by(mut self, mount: usize) -> Contents {
        for (offset, bytes) in std::mem::take(&mut self.waiting[mount]) {
            self.stored.resize(self.stored.len().max(offset as usize + bytes.len()), 0);
            self.stored[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
        }
        self
    }

    fn after(mut self, mount: usize, change: &Change) -> Contents {
        if matches!(change, Change::Store | Change::Truncate(_) | Change::Hole(_)) {
            self = self.stored_by(mount);
        }
        match change {
            Change::Write(offset, bytes) => self.waiting[mount].push((*offset, bytes.clone())),
            Change::Truncate(size) => self.stored.resize(*size as usize, 0),
            Change::Hole(range) => {
                self.stored.iter_mut().take(range.end as usize).skip(range.start as usize).for_each(|byte| *byte = 0);
            }
            Change::Store | Change::Attributes(_) => {}
        }
        self
    }
}

impl LocalDisk {
    /// Returns an empty file, as root creates it.
    pub fn new() -> LocalDisk {
        LocalDisk { attributes: [0o644, 0, 0], possible: [Contents::default()].into() }
    }

    pub fn apply(&mut self, mount: usize, change: &Change) {
        if let Change::Attributes(new) = change {
            self.attributes = std::array::from_fn(|index| new[index].unwrap_or(self.attributes[index]));
        }
        self.possible = self.after_any_stores().map(|contents| contents.after(mount, change)).collect();
    }

    /// Checks the result of `stat`. Returns what is wrong with it.
    pub fn check_attributes(&self, found: Attributes<u32>) -> Result<(), String> {
        let text = |[mode, user, group]: Attributes<u32>| format!("{mode:o} {user}:{group}");
        if found == self.attributes {
            Ok(())
        } else {
            Err(format!("{} instead of {}", text(found), text(self.attributes)))
        }
    }

    /// Keeps the states in which a mount reads these bytes. Returns what is wrong if there is none.
    pub fn handle_read(&mut self, mount: usize, found: &[u8]) -> Result<(), String> {
        let seen = |contents: &Contents| contents.clone().stored_by(mount).stored;
        let (fitting, others): (BTreeSet<_>, BTreeSet<_>) = self.after_any_stores().partition(|it| seen(it) == found);
        if fitting.is_empty() {
            return Err(format!(
                "{found:02x?} instead of one of {:02x?}",
                BTreeSet::from_iter(others.iter().map(seen))
            ));
        }
        self.possible = fitting;
        Ok(())
    }

    fn after_any_stores(&self) -> impl Iterator<Item = Contents> {
        const ORDERS: [&[usize]; 5] = [&[], &[0], &[1], &[0, 1], &[1, 0]];
        let after =
            |contents: &Contents, order: &[usize]| order.iter().copied().fold(contents.clone(), Contents::stored_by);
        self.possible.iter().flat_map(move |contents| ORDERS.map(|order| after(contents, order)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the candidate contents that the second mount may read after these changes.
    fn readable(changes: &[(usize, Change)]) -> Vec<&'static str> {
        let allows = |text: &&str| {
            let mut disk = LocalDisk::new();
            changes.iter().for_each(|(mount, change)| disk.apply(*mount, change));
            disk.handle_read(1, text.as_bytes()).is_ok()
        };
        ["", "a", "b", "bb", "ab"].into_iter().filter(allows).collect()
    }

    #[test]
    fn a_write_may_take_effect_late_and_a_truncation_may_not() {
        let write = |mount, text: &str| (mount, Change::Write(0, text.into()));
        assert_eq!(readable(&[write(0, "a")]), ["", "a"]);
        assert_eq!(readable(&[write(0, "a"), write(1, "bb"), (1, Change::Store), (0, Change::Store)]), ["bb", "ab"]);
        assert_eq!(
            readable(&[(0, Change::Truncate(0)), write(1, "bb"), (1, Change::Store), (0, Change::Store)]),
            ["bb"]
        );
    }
}
