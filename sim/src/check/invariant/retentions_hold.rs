//! A version with a retention in compliance mode stays as it is until that ends.
//!
//! The check uses only cluster time, which no wrong clock can advance. It sees every interface, also those that no simulated user knows.

use super::{Evidence, Invariant};
use crate::cluster::inspect::StateTables;
use dfs_core::id::{CommitNumber, InodeId};
use dfs_core::meta::inspect::{InodeBody, InodePlace, InodeRecord};
use dfs_core::time::{ClusterTime, WallTime};
use dfs_core::wire::metadata::RetentionMode;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct RetentionsHold {
    /// The retained files at the last check.
    files: BTreeMap<InodeId, RetainedFile>,
}

/// What a retention protects.
#[derive(Clone, Copy, Debug)]
struct RetainedFile {
    commit: CommitNumber,
    copies: u8,
    until: WallTime,
    /// The earliest end of the retention.
    ends: ClusterTime,
}

impl RetainedFile {
    fn of(record: &InodeRecord) -> Option<RetainedFile> {
        let (InodeBody::File(version, redundancy), InodePlace::Linked { .. } | InodePlace::Kept(_)) =
            (&record.body, &record.place)
        else {
            return None;
        };
        let object = version.object.as_ref()?;
        let until = object.lock.retention.filter(|retention| retention.mode == RetentionMode::Compliance)?.until;
        let ends = ClusterTime(object.retained.0.0.saturating_add(object.retained.1));
        Some(RetainedFile { commit: version.commit, copies: redundancy.copies(), until, ends })
    }

    fn can_follow(&self, before: &RetainedFile) -> bool {
        let lasts = self.until >= before.until && self.ends >= before.ends;
        lasts && self.commit == before.commit && self.copies >= before.copies
    }
}

impl RetentionsHold {
    fn check_tables(&mut self, tables: &StateTables) -> Result<u64, String> {
        let files = tables.inodes.iter().filter_map(|(id, record)| Some((*id, RetainedFile::of(record)?))).collect();
        let before = std::mem::replace(&mut self.files, files);
        for (id, before) in before.iter().filter(|(_, before)| tables.counters.time < before.ends) {
            if !self.files.get(id).is_some_and(|now| now.can_follow(before)) {
                return Err(format!("file {id} was {before:?}, and is {:?}", tables.inodes.get(id)));
            }
        }
        Ok(before.len() as u64)
    }
}

impl Invariant for RetentionsHold {
    const NAME: &'static str = "retentions-hold";
    const STATEMENT: &'static str =
        "A version under a retention in compliance mode keeps its place, its bytes, its copies and its retention.";

    fn check(&mut self, evidence: &Evidence<'_>) -> Result<u64, String> {
        evidence.view.newest_state.as_ref().map_or(Ok(0), |state| self.check_tables(&state.tables))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::invariant::tests::state::{FILE, consistent, trash_key};
    use dfs_core::wire::metadata::ObjectRetention;

    /// Returns true if the invariant fails after this change to a file that is retained until 5,000 ms.
    fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
        let (mut invariant, mut state) = (RetentionsHold::default(), consistent());
        let object = state.version_mut(FILE).object.get_or_insert_default();
        object.lock.retention = Some(ObjectRetention { mode: RetentionMode::Compliance, until: WallTime(1) });
        object.retained = (ClusterTime(1_000), 4_000);
        invariant.check_tables(&state).unwrap();
        change(&mut state);
        invariant.check_tables(&state).is_err()
    }

    #[test]
    fn a_retained_file_can_only_become_an_older_version() {
        assert!(!fails(|state| state.inode_mut(FILE).place = InodePlace::Kept(Default::default())));
        assert!(fails(|state| state.inode_mut(FILE).place = InodePlace::Trash(trash_key(2))));
        assert!(fails(|state| state.version_mut(FILE).commit.0 += 1));
        assert!(fails(|state| state.version_mut(FILE).object.get_or_insert_default().retained.1 -= 1));
        assert!(!fails(|state| (state.inodes.remove(&FILE), state.counters.time = ClusterTime(5_000))));
    }
}
