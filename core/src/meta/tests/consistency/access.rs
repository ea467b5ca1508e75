//! Checks the indexes of grants, the marks that grants cause, and what each user has of each resource.

use super::super::super::inspect::{InodeRecord, Resource, StateRecord};
use crate::encoding;
use crate::limit::SMALL_RESULT_BYTES_MAX;
use std::collections::{BTreeMap, BTreeSet};

pub fn check(records: &[StateRecord]) {
    let (mut grants, mut index, mut marked) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
    let (mut authors, mut by_author) = (BTreeMap::new(), BTreeMap::new());
    let (mut counted, mut allotments) = (BTreeMap::new(), BTreeMap::new());
    let (mut listed, mut expired_locks) = (BTreeSet::new(), BTreeSet::new());
    let mut count = |user, resource, amount| *counted.entry((user, resource)).or_default() += amount;
    let has_grants = |record: &InodeRecord| record.directory().is_some_and(|state| state.marks.has_grants);
    for record in records {
        match record.clone() {
            StateRecord::Grants(id, all) => grants.extend(all.0.into_iter().map(|(to, rights)| ((to, id), rights))),
            StateRecord::GrantedTo((to, id), grant) => {
                authors.insert((to.clone(), grant.author, id), grant.rights);
                index.insert((to, id), grant.rights);
            }
            StateRecord::GrantedBy(key, rights) => by_author.extend([(key, rights)]),
            StateRecord::Inode(id, record) if has_grants(&record) => marked.extend([id]),
            StateRecord::Session(_, session) => {
                count(session.user.clone(), Resource::Sessions, 1);
                count(session.user, Resource::Locks, session.locks);
            }
            StateRecord::ExpiredSession(id, expired) => {
                count(expired.record.user, Resource::ExpiredLocks, expired.record.locks);
                listed.extend(expired.locked.into_iter().map(|inode| (inode, id)));
            }
            StateRecord::ExpiredLocks(key, _) => expired_locks.extend([key]),
            StateRecord::InodeReservation((user, _), _) => count(user, Resource::InodeReservations, 1),
            StateRecord::Upload(_, it) => count(it.user, Resource::UnreportedBytes, it.charge.unreported_bytes),
            StateRecord::Change(_, change) => count(change.user, Resource::DisplacedBytes, change.unused_bytes),
            StateRecord::Request(_, kept) => {
                let bytes = 49 + encoding::size(&kept) as u64;
                count(kept.user, Resource::LargeResultBytes, if bytes > SMALL_RESULT_BYTES_MAX { bytes } else { 0 });
            }
            StateRecord::Bucket(_, bucket) => count(bucket.owner, Resource::Buckets, 1),
            StateRecord::Allotment(key, amount) => allotments.extend([(key, amount)]),
            _ => {}
        }
    }
    assert_eq!((&grants, authors), (&index, by_author));
    assert_eq!(grants.keys().map(|(_, id)| *id).collect::<BTreeSet<_>>(), marked);
    assert!(grants.values().all(|rights| !rights.is_empty()));
    assert!(expired_locks.is_subset(&listed));
    counted.retain(|_, amount: &mut u64| *amount > 0);
    assert_eq!(counted, allotments);
}
