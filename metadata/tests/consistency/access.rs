//! Checks the indexes of grants and credentials, and how much of each shared resource each user holds.

use super::tables::{StateTables, set_row};
use super::{compare_keys, compare_rows, forbid};
use dfs_core::format::encoding;
use dfs_core::limit::SMALL_RESULT_BYTES_MAX;
use dfs_core::model::{AccessKeyInfo, Binding};
use dfs_metadata::inspect::{Resource, StateRecord};
use std::collections::{BTreeMap, BTreeSet};

/// The bytes that a stored request result is charged in addition to its encoded record.
const RESULT_OVERHEAD_BYTES: u64 = 49;

/// The access keys and the bindings to providers, with their indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CredentialTables {
    keys: BTreeMap<String, AccessKeyInfo>,
    key_deadlines: BTreeMap<(u64, String), ()>,
    bindings: BTreeMap<String, Option<Box<Binding>>>,
    identities: BTreeMap<(String, String), String>,
    sign_ins: BTreeMap<(u64, String), ()>,
}

impl CredentialTables {
    /// Inserts a record, or removes it if `exists` is false. Returns a record of any other table.
    pub(super) fn set(&mut self, record: StateRecord, exists: bool) -> Option<StateRecord> {
        match record {
            StateRecord::AccessKey(id, key) => set_row(&mut self.keys, id, key.info, exists),
            StateRecord::KeyDeadline(key, ()) => set_row(&mut self.key_deadlines, key, (), exists),
            StateRecord::User(name, user) => {
                set_row(&mut self.bindings, name, user.binding, exists)
            }
            StateRecord::Identity(key, user) => set_row(&mut self.identities, key, user, exists),
            StateRecord::SignIn(key, ()) => set_row(&mut self.sign_ins, key, (), exists),
            other => return Some(other),
        }
        None
    }

    fn check(&self) -> Result<u64, String> {
        let deadlines =
            self.keys.iter().filter_map(|(id, key)| Some(((key.expires?.0, id.clone()), ())));

        let mut sign_ins = BTreeMap::new();
        let mut identities = BTreeMap::new();
        for (user, binding) in &self.bindings {
            let Some(Binding { identity, signed_in, is_paused, .. }) = binding.as_deref() else {
                continue;
            };
            identities.insert((identity.issuer.clone(), identity.subject.clone()), user.clone());
            sign_ins.extend((!is_paused).then(|| ((signed_in.0, user.clone()), ())));
        }

        // The identity of a removed user stays.
        let mut indexed = self.identities.clone();
        indexed.retain(|_, user| self.bindings.contains_key(user));

        Ok(compare_rows("deadline of a key", &self.key_deadlines, &deadlines.collect())?
            + compare_rows("sign-in", &self.sign_ins, &sign_ins)?
            + compare_rows("identity", &indexed, &identities)?)
    }
}

/// Checks the grants, the credentials and the allotments. Returns the number of comparisons.
pub fn check(tables: &StateTables) -> Result<u64, String> {
    let blocks = tables.objects.buckets.values().filter_map(|bucket| bucket.public_access_block);
    let blocked = blocks.filter(|block| block.has_effect()).count() as u64;
    let counted = tables.counters.blocked_buckets;
    forbid("the count of blocked buckets is wrong", (counted != blocked).then_some(counted))?;

    Ok(check_grants(tables)? + tables.credentials.check()? + check_allotments(tables)?)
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
    for journal in tables.journals.values() {
        count(journal.caller.name(), Resource::Journals, 1);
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
    let mut deliveries = BTreeSet::new();
    for (directory, record) in &tables.notifications {
        for user in BTreeSet::from_iter(record.0.iter().map(|(_, owner)| owner.name())) {
            count(user, Resource::NotifyingDirectories, 1);
        }
        let targets = record.0.iter().map(|(notification, _)| notification.target().to_owned());
        deliveries.extend(targets.map(|target| (target, directory.clone())));
    }
    compare_keys("cursor of a target", &tables.deliveries, &deliveries)?;
    for result in tables.requests.values() {
        let bytes = RESULT_OVERHEAD_BYTES + encoding::size(result) as u64;
        if bytes > SMALL_RESULT_BYTES_MAX {
            count(&result.user, Resource::LargeResultBytes, bytes);
        }
    }

    compare_rows("allotment", &tables.allotments, &totals)
}
