//! Checks the indexes of grants, and how much of each shared resource each user holds.

use super::tables::StateTables;
use super::{compare_keys, compare_rows, forbid};
use dfs_core::format::encoding;
use dfs_core::limit::SMALL_RESULT_BYTES_MAX;
use dfs_core::meta::inspect::Resource;
use std::collections::{BTreeMap, BTreeSet};

/// The bytes that a stored request result is charged in addition to its encoded record.
const RESULT_OVERHEAD_BYTES: u64 = 49;

/// Checks the grants and the allotments. Returns the number of comparisons.
pub fn check(tables: &StateTables) -> Result<u64, String> {
    Ok(check_grants(tables)? + check_allotments(tables)?)
}

/// Checks that the indexes by grantee and by author, and the `has_grants` flags, match the grants.
fn check_grants(tables: &StateTables) -> Result<u64, String> {
    let mut grants = BTreeMap::new();
    for (directory, row) in &tables.grants {
        grants.extend(row.0.iter().map(|(grantee, rights)| ((grantee, *directory), *rights)));
    }
    forbid("a grant has no rights", grants.iter().find(|(_, rights)| rights.is_empty()))?;

    // Only the index by grantee records a grant's author.
    let mut by_grantee = BTreeMap::new();
    let mut by_author = BTreeMap::new();
    for ((grantee, directory), grant) in &tables.granted_to {
        by_grantee.insert((grantee, *directory), grant.rights);
        by_author.insert((grantee.clone(), grant.author.clone(), *directory), grant.rights);
    }

    let flagged = tables.marked_directories(|marks| marks.has_grants);
    let directories: BTreeSet<_> = grants.keys().map(|(_, directory)| *directory).collect();
    Ok(compare_rows("grant by grantee", &by_grantee, &grants)?
        + compare_rows("grant by author", &tables.granted_by, &by_author)?
        + compare_keys("directories with grants", &flagged, &directories)?)
}

/// Recounts each user's resources, and compares them with the stored counts (allotments).
fn check_allotments(tables: &StateTables) -> Result<u64, String> {
    let mut totals = BTreeMap::new();
    // An allotment of zero has no row.
    let mut count = |user: &str, resource: Resource, amount: u64| {
        if amount > 0 {
            *totals.entry((user.to_owned(), resource)).or_default() += amount;
        }
    };

    for session in tables.sessions.values() {
        count(&session.user, Resource::Sessions, 1);
        count(&session.user, Resource::Locks, session.locks);
    }
    for session in tables.expired_sessions.values() {
        count(&session.record.user, Resource::ExpiredLocks, session.record.locks);
    }
    for user in tables.reservation_owners.values() {
        count(user, Resource::InodeReservations, 1);
    }
    for upload in tables.uploads.values() {
        count(&upload.user, Resource::UnreportedBytes, upload.charge.unreported_bytes);
    }
    for change in tables.changes.values() {
        count(&change.user, Resource::DisplacedBytes, change.unused_bytes);
    }
    for (user, bytes) in tables.overdrafts.values().flat_map(|overdraft| &overdraft.by_user) {
        count(user, Resource::OverdrawnBytes, *bytes);
    }
    for bucket in tables.objects.buckets.values() {
        count(&bucket.owner, Resource::Buckets, 1);
    }
    for result in tables.requests.values() {
        let bytes = RESULT_OVERHEAD_BYTES + encoding::size(result) as u64;
        if bytes > SMALL_RESULT_BYTES_MAX {
            count(&result.user, Resource::LargeResultBytes, bytes);
        }
    }

    compare_rows("allotment", &tables.allotments, &totals)
}
