//! Names and orders the backups of the metadata, and finds those that a recovery missed.
//!
//! See docs/internals/recovery.md.

use super::id::History;
use derive_more::Display;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Identifies the state in a backup. Newer backups compare as greater.
///
/// The newest backup has the latest history, and then the latest entry. It displays as its file
/// name on a storage node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[display("{:010}-{:016}.backup", self.history, self.entry)]
pub struct BackupId {
    /// The [number](History::number) of the metadata's history.
    pub history: u64,
    /// The index of the last log entry in the backup.
    pub entry: u64,
}

impl BackupId {
    /// Returns the id of a backup that ends with the log entry `entry` of `history`.
    #[must_use]
    pub fn new(history: History, entry: u64) -> BackupId {
        BackupId { history: history.number(), entry }
    }

    /// Parses a file name that a storage node gave to a backup.
    #[must_use]
    pub fn from_file_name(name: &str) -> Option<BackupId> {
        let name = name.replace("-previous.", ".");
        let (history, entry) = name.strip_suffix(".backup")?.split_once('-')?;
        let backup = BackupId { history: history.parse().ok()?, entry: entry.parse().ok()? };

        // Require the exact form, so that a name such as `2027-01.backup` does not count.
        (backup.to_string() == name).then_some(backup)
    }

    /// Returns true if this backup has the same history as `other`, and all of its entries.
    #[must_use]
    pub fn includes(self, other: BackupId) -> bool {
        self.history == other.history && self.entry >= other.entry
    }
}

/// For each earlier history, the last log entry that a recovery restored or an operator abandoned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestry(BTreeMap<u64, u64>);

impl Ancestry {
    /// Records that the changes in `backup` were restored or abandoned.
    pub fn add(&mut self, backup: BackupId) {
        let entry = self.0.entry(backup.history).or_default();
        *entry = backup.entry.max(*entry);
    }

    /// Returns true if `backup` is from another history, and has entries that `current` lacks.
    ///
    /// This holds for every backup of a history that `current` does not descend from.
    #[must_use]
    pub fn is_exceeded_by(&self, current: History, backup: BackupId) -> bool {
        backup.history != current.number()
            && self.0.get(&backup.history).is_none_or(|entry| backup.entry > *entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_history_is_newer_than_a_later_entry() {
        assert!(BackupId { history: 2, entry: 1 } > BackupId { history: 1, entry: 9 });
    }

    #[test]
    fn only_the_names_that_storage_nodes_give_are_parsed() {
        let backup = BackupId { history: 7, entry: 42 };
        for name in [&backup.to_string(), "0000000007-0000000000000042-previous.backup"] {
            assert_eq!(BackupId::from_file_name(name), Some(backup));
        }
        assert_eq!(BackupId::from_file_name("2027-01.backup"), None);
    }

    #[test]
    fn later_entries_and_sibling_histories_go_beyond_a_recovery() {
        // History 64 descends from 0 through 20. History 10 is a sibling of 20.
        let current = History(1 << 30);
        let mut ancestry = Ancestry::default();
        ancestry.add(BackupId { history: 0, entry: 100 });
        ancestry.add(BackupId { history: 20, entry: 500 });

        let backups = [(0, 100), (0, 101), (10, 1), (20, 500), (20, 501), (64, 900)];
        let verdicts = backups
            .map(|(history, entry)| ancestry.is_exceeded_by(current, BackupId { history, entry }));
        assert_eq!(verdicts, [false, true, true, false, true, false]);
    }
}
