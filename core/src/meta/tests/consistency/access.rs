//! Checks the index of grants, the marks that grants cause, and the numbers of sessions.

use super::super::super::inspect::{self, InodeRecord, StateRecord};
use super::super::Memory;
use std::collections::{BTreeMap, BTreeSet};

pub fn check(state: &Memory) {
    let (mut grants, mut index, mut marked) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
    let (mut sessions, mut counts) = (BTreeMap::new(), BTreeMap::new());
    let has_grants = |record: &InodeRecord| record.directory().is_some_and(|state| state.marks.has_grants);
    for (key, value) in &state.pairs {
        match inspect::record(key, value).unwrap().unwrap() {
            StateRecord::Grants(id, all) => grants.extend(all.0.into_iter().map(|(to, rights)| ((to, id), rights))),
            StateRecord::GrantedTo(key, rights) => index.extend([(key, rights)]),
            StateRecord::Inode(id, record) if has_grants(&record) => marked.extend([id]),
            StateRecord::Session(_, session) => *sessions.entry(session.user).or_default() += 1,
            StateRecord::SessionCount(user, count) => counts.extend([(user, count)]),
            _ => {}
        }
    }
    assert_eq!(grants, index);
    assert_eq!(grants.keys().map(|(_, id)| *id).collect::<BTreeSet<_>>(), marked);
    assert!(grants.values().all(|rights| !rights.is_empty()));
    assert_eq!(sessions, counts);
}
