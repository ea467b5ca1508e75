//! Checks the grant indexes, the directories' `has_grants` flags, and each user's resource counts.

use super::super::super::inspect::{InodeRecord, Resource, StateRecord};
use crate::encoding;
use crate::limit::SMALL_RESULT_BYTES_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// The bytes that a stored request result is charged in addition to its encoded record.
const RESULT_OVERHEAD_BYTES: u64 = 49;

/// Panics unless the tables of grants, expired locks and per-user resource counts are consistent.
pub fn check(records: &[StateRecord]) {
    check_grants(records);
    check_expired_locks(records);
    check_allotments(records);
}

/// Checks that the indexes by grantee and by author, and the `has_grants` flags, match the grants.
fn check_grants(records: &[StateRecord]) {
    let mut grants = BTreeMap::new();
    let mut by_grantee = BTreeMap::new();
    let mut by_author = BTreeMap::new();
    let mut expected_by_author = BTreeMap::new();
    let mut marked_directories = BTreeSet::new();
    let has_grants =
        |record: &InodeRecord| record.directory().is_some_and(|state| state.marks.has_grants);

    for record in records {
        match record {
            StateRecord::Grants(id, row) => grants
                .extend(row.0.iter().map(|(grantee, rights)| ((grantee.clone(), *id), *rights))),
            StateRecord::GrantedTo((grantee, id), grant) => {
                expected_by_author
                    .insert((grantee.clone(), grant.author.clone(), *id), grant.rights);
                by_grantee.insert((grantee.clone(), *id), grant.rights);
            }
            StateRecord::GrantedBy(key, rights) => by_author.extend([(key.clone(), *rights)]),
            StateRecord::Inode(id, record) if has_grants(record) => {
                marked_directories.extend([*id])
            }
            _ => {}
        }
    }

    assert_eq!(grants, by_grantee);
    assert_eq!(expected_by_author, by_author);
    assert_eq!(grants.keys().map(|(_, id)| *id).collect::<BTreeSet<_>>(), marked_directories);
    assert!(grants.values().all(|rights| !rights.is_empty()));
}

/// Checks that each row of expired locks is listed in its expired session.
fn check_expired_locks(records: &[StateRecord]) {
    let mut listed_locks = BTreeSet::new();
    let mut expired_locks = BTreeSet::new();

    for record in records {
        match record {
            StateRecord::ExpiredSession(id, session) => {
                listed_locks.extend(session.locked.iter().map(|inode| (*inode, *id)))
            }
            StateRecord::ExpiredLocks(key, _) => expired_locks.extend([*key]),
            _ => {}
        }
    }

    assert!(expired_locks.is_subset(&listed_locks));
}

/// Recounts each user's resources, and compares them with the stored counts (allotments).
fn check_allotments(records: &[StateRecord]) {
    let mut allotments = BTreeMap::new();
    let mut totals = BTreeMap::new();
    let mut count = |user, resource, amount| *totals.entry((user, resource)).or_default() += amount;

    for record in records {
        match record.clone() {
            StateRecord::Session(_, session) => {
                count(session.user.clone(), Resource::Sessions, 1);
                count(session.user, Resource::Locks, session.locks);
            }
            StateRecord::ExpiredSession(_, session) => {
                count(session.record.user, Resource::ExpiredLocks, session.record.locks);
            }
            StateRecord::InodeReservation((user, _), _) => {
                count(user, Resource::InodeReservations, 1)
            }
            StateRecord::Upload(_, upload) => {
                count(upload.user, Resource::UnreportedBytes, upload.charge.unreported_bytes)
            }
            StateRecord::Change(_, change) => {
                count(change.user, Resource::DisplacedBytes, change.unused_bytes)
            }
            StateRecord::Overdraft(_, overdraft) => {
                for (user, bytes) in overdraft.by_user {
                    count(user, Resource::OverdrawnBytes, bytes);
                }
            }
            StateRecord::Request(_, result) => {
                let bytes = RESULT_OVERHEAD_BYTES + encoding::size(&result) as u64;
                if bytes > SMALL_RESULT_BYTES_MAX {
                    count(result.user, Resource::LargeResultBytes, bytes);
                }
            }
            StateRecord::Bucket(_, bucket) => count(bucket.owner, Resource::Buckets, 1),
            StateRecord::Allotment(key, amount) => allotments.extend([(key, amount)]),
            _ => {}
        }
    }

    // An allotment of zero has no row.
    totals.retain(|_, amount: &mut u64| *amount > 0);
    assert_eq!(totals, allotments);
}
