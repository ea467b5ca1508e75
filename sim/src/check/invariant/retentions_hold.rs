//! A version under a compliance-mode retention does not change until the retention ends.
//!
//! The check uses only cluster time, which a wrong wall clock cannot advance. Because it reads the
//! tables, it covers changes through any interface.

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::types::id::{CommitNumber, InodeId};
use dfs_core::types::time::{ClusterTime, WallTime};
use dfs_core::wire::metadata::RetentionMode;
use dfs_metadata::inspect::{InodeBody, InodePlace, InodeRecord};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct RetentionsHold {
    /// The retained files at the last check.
    files: BTreeMap<InodeId, RetainedFile>,
}

/// The properties of a file that a retention protects.
#[derive(Clone, Copy, Debug)]
struct RetainedFile {
    commit: CommitNumber,
    replicas: u8,
    until: WallTime,
    /// The earliest end of the retention, as a running time.
    ends: ClusterTime,
}

impl RetainedFile {
    /// Returns the protected properties of a file that is under a compliance retention.
    ///
    /// Returns `None` for any other inode, including a deleted file.
    fn of(record: &InodeRecord) -> Option<RetainedFile> {
        let InodeBody::File(version, redundancy) = &record.body else { return None };
        if !matches!(record.place, InodePlace::Linked { .. } | InodePlace::Kept(_)) {
            return None;
        }

        let object = version.object.as_ref()?;
        let until = object
            .lock
            .retention
            .filter(|retention| retention.mode == RetentionMode::Compliance)?
            .until;
        let (set_at, duration_ms) = object.retained;
        let ends = ClusterTime(set_at.running_ms().saturating_add(duration_ms));

        Some(RetainedFile { commit: version.commit, replicas: redundancy.copies(), until, ends })
    }

    /// True if the file has the same bytes as `old`, and is protected at least as well.
    fn can_follow(&self, old: &RetainedFile) -> bool {
        let lasts_as_long = self.until >= old.until && self.ends >= old.ends;
        lasts_as_long && self.commit == old.commit && self.replicas >= old.replicas
    }
}

impl RetentionsHold {
    /// Checks that no file was changed, deleted or made less protected during its retention.
    fn check_tables(&mut self, tables: &StateTables) -> Result<u64, String> {
        let files = tables
            .inodes
            .iter()
            .filter_map(|(id, record)| Some((*id, RetainedFile::of(record)?)))
            .collect();
        let old_files = std::mem::replace(&mut self.files, files);

        for (id, old_file) in &old_files {
            let is_still_retained = tables.counters.time.running_ms() < old_file.ends.0;
            if is_still_retained
                && !self.files.get(id).is_some_and(|file| file.can_follow(old_file))
            {
                return Err(format!(
                    "file {id} was {old_file:?}, and is {:?}",
                    tables.inodes.get(id)
                ));
            }
        }

        Ok(old_files.len() as u64)
    }
}

impl Invariant for RetentionsHold {
    const NAME: &'static str = "retentions-hold";
    const STATEMENT: &'static str = "A version under a compliance retention is not deleted, and \
                                     keeps its bytes, replicas and retention.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        evidence.view.newest_state.as_ref().map_or(Ok(0), |state| self.check_tables(&state.tables))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::invariant::tests::state::{FILE, consistent, trash_key};
    use dfs_core::wire::metadata::ObjectRetention;

    /// Retains a file until 5,000 ms, and returns true if `change` then breaks the invariant.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let mut invariant = RetentionsHold::default();
        let mut state = consistent();
        let object = state.version_mut(FILE).object.get_or_insert_default();
        object.lock.retention =
            Some(ObjectRetention { mode: RetentionMode::Compliance, until: WallTime(1) });
        // The retention was set at 1,000 ms, and lasts 4,000 ms.
        object.retained = (ClusterTime(1_000), 4_000);
        invariant.check_tables(&state).unwrap();

        change(&mut state);
        invariant.check_tables(&state).is_err()
    }

    #[test]
    fn a_retained_file_can_only_become_an_older_version() {
        // The file is retained until 5,000 ms. It may become an older version (`Kept`), but must
        // not be deleted or changed.
        assert!(!fails(|state| state.inode_mut(FILE).place = InodePlace::Kept(Default::default())));
        assert!(fails(|state| state.inode_mut(FILE).place = InodePlace::Trash(trash_key(2))));
        assert!(fails(|state| state.version_mut(FILE).commit.0 += 1));

        // The duration of the retention must not shrink.
        assert!(fails(|state| state
            .version_mut(FILE)
            .object
            .get_or_insert_default()
            .retained
            .1 -= 1));

        // The file may be deleted once the retention has ended.
        assert!(!fails(|state| (
            state.inodes.remove(&FILE),
            state.counters.time = ClusterTime(5_000)
        )));
    }
}
