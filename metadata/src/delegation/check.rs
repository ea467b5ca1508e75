//! Checks the tables of delegations, for tests and the simulator.

use super::revocation;
use crate::cluster::query;
use crate::inode::{bucket, fence, inodes, mark};
use crate::record::{DelegationRecord, JournalPhase, TreeDelegations, UserDelegations};
use crate::state::{
    COUNTERS, DELEGATED, DELEGATED_TREES, DELEGATION_INDEX, DELEGATIONS, JOURNALLED, JOURNALS,
    REVOKED_DIRECTORIES, USED_NAMES, USER_DELEGATIONS,
};
use crate::table::{DamagedRecord, StateError, StateReader};
use crate::tree::path;
use dfs_core::types::id::{DelegationId, InodeId};
use std::collections::{BTreeMap, BTreeSet};

/// Checks that the tables of delegations agree with each other, and with the directory tree.
///
/// # Errors
/// Names a row that contradicts the others.
pub fn check_delegations(view: &dyn StateReader) -> Result<(), StateError> {
    let records = DELEGATIONS.range(..).rows(view, usize::MAX)?;
    let directories = DELEGATED.range(..).rows(view, usize::MAX)?;
    let index = BTreeSet::from_iter(DELEGATION_INDEX.range(..).keys(view, usize::MAX)?);

    let counts = query::counters(view)?.delegations;
    let revoked_count = records.iter().filter(|(_, record)| record.is_revoked).count();
    require(counts.total as usize == records.len(), COUNTERS.damaged(()))?;
    require(counts.revoked as usize == revoked_count, COUNTERS.damaged(()))?;

    let name_count: u32 = records.iter().map(|(_, record)| record.used_names).sum();
    let stored_names = USED_NAMES.range(..).keys(view, usize::MAX)?;
    require(stored_names.len() == name_count as usize, COUNTERS.damaged(()))?;

    check_journals(view, &records)?;

    let mut users = BTreeMap::<String, UserDelegations>::new();
    for (id, record) in records {
        let directory_count = directories.iter().filter(|(_, other)| *other == id).count();
        let index_count = index.iter().filter(|(other, _)| *other == id).count();
        let other_of_mount = match *record.journal {
            Some(_) => None,
            None => users.entry(record.user).or_default().0.insert(record.mount, id),
        };

        let is_sound = id <= counts.last_id
            && other_of_mount.is_none()
            && index.contains(&(id, InodeId::ROOT))
            && record.used_names as usize == revocation::used_names(view, id)?.len()
            && record.directories as usize == directory_count
            && record.indexed_directories as usize == index_count;
        require(is_sound, DELEGATIONS.damaged(id))?;
    }
    let stored_users = USER_DELEGATIONS.range(..).rows(view, usize::MAX)?;
    require(users.into_iter().eq(stored_users), USER_DELEGATIONS.damaged(String::new()))?;

    let mut trees = BTreeMap::<InodeId, TreeDelegations>::new();
    for &(id, root) in &index {
        let (inode, _) = inodes::referred_directory(view, root)?;
        let is_sound = inode.links() > 0 && DELEGATIONS.contains(view, id)?;
        require(is_sound, DELEGATION_INDEX.damaged((id, root)))?;
        trees.entry(root).or_default().0.insert(id);
    }
    let stored_trees = DELEGATED_TREES.range(..).rows(view, usize::MAX)?;
    require(trees.into_iter().eq(stored_trees), DELEGATED_TREES.damaged(InodeId::ROOT))?;

    for key @ (directory, id) in REVOKED_DIRECTORIES.range(..).keys(view, usize::MAX)? {
        let is_sound =
            index.contains(&(id, directory)) && DELEGATIONS.referred(view, id)?.is_revoked;
        require(is_sound, REVOKED_DIRECTORIES.damaged(key))?;
    }

    for (directory, id) in directories {
        let is_sound =
            index.contains(&(id, directory)) && !DELEGATIONS.referred(view, id)?.is_revoked;
        require(is_sound, DELEGATED.damaged(directory))?;

        let marked = mark::above(view, directory)?;
        let ancestors = path::ancestors_of(view, directory)?;
        let is_sound = ancestors.into_iter().all(|ancestor| index.contains(&(id, ancestor)))
            && bucket::versioned_among(view, &marked)?.is_none()
            && !fence::has_read_only(view, &marked)?;
        require(is_sound, DELEGATED.damaged(directory))?;
    }
    Ok(())
}

/// Checks that open journals, their delegations and their files lead to each other.
fn check_journals(
    view: &dyn StateReader,
    records: &[(DelegationId, DelegationRecord)],
) -> Result<(), StateError> {
    let mut files = BTreeMap::new();
    for (number, journal) in JOURNALS.range(..).rows(view, usize::MAX)? {
        let JournalPhase::Open(id) = journal.phase else { continue };
        let record = DELEGATIONS.referred(view, id)?;
        let file = inodes::referred(view, journal.file)?;
        let is_sound = record.journal.is_some_and(|own| own.number == number)
            && !record.is_revoked
            && file.links() == 1
            && file.first_link().is_some_and(|link| link.directory == record.first_directory)
            && path::ancestors_of(view, journal.file)?
                .into_iter()
                .all(|root| DELEGATION_INDEX.contains(view, (id, root)).is_ok_and(|is_in| is_in))
            && files.insert(journal.file, id).is_none();
        require(is_sound, JOURNALS.damaged(number))?;
    }

    let open_count = records.iter().filter(|(_, record)| record.journal.is_some()).count();
    let stored_files = JOURNALLED.range(..).rows(view, usize::MAX)?;
    let is_sound = open_count == files.len() && files.into_iter().eq(stored_files);
    Ok(require(is_sound, JOURNALLED.damaged(InodeId::ROOT))?)
}

fn require(is_sound: bool, row: DamagedRecord) -> Result<(), DamagedRecord> {
    is_sound.ok_or(row)
}
