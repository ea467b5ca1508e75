//! Checks that all tables and counters of a state agree with each other.
//!
//! Most rules are in the [`checker`](super::checker), which the simulator shares. The rules in this
//! file need private items of the state machine.

use super::checker::tables::StateTables;
use super::checker::{claims, indexes, kept_files, name_tree, usage};
use super::*;
use crate::inode::reclaimable;
use crate::inspect::{check_delegations, find_census_error};

/// Panics unless the state is consistent.
pub fn check(state: &Memory) {
    let mut tables = StateTables::default();
    for (key, value) in &state.pairs {
        tables.set(key, value, true).unwrap();
    }

    for check in [name_tree::check, kept_files::check, indexes::check, usage::check, claims::check]
    {
        check(&tables).unwrap_or_else(|violation| panic!("{violation}"));
    }
    check_delegations(state).unwrap();
    assert_eq!(find_census_error(state).unwrap(), None);

    let groups = Vec::from_iter(tables.groups.keys().copied());
    assert_eq!(unindexed_groups(state, &groups).unwrap(), []);
    check_reclaimable(state, &tables);
    check_request_bytes(state, &tables);
}

/// Judges the reclaimable blobs again, to find a new reference that no transaction has noted.
fn check_reclaimable(state: &Memory, tables: &StateTables) {
    if !tables.recounts.is_empty() {
        return;
    }

    let mut tx = Transaction::open(state).unwrap();
    tx.changed_blobs.extend(tables.reclaimable.keys().copied());
    reclaimable::settle(&mut tx).unwrap();
    for blob in tables.reclaimable.keys() {
        assert!(RECLAIMABLE.contains(&tx.state, *blob).unwrap(), "blob {blob} is in use");
    }
}

/// Checks the size of the stored request results. Its counter is up to 32 bytes too high for each.
fn check_request_bytes(state: &Memory, tables: &StateTables) {
    let rows = state
        .pairs
        .iter()
        .filter(|(key, _)| [REQUESTS.number(), REQUEST_ORDER.number()].contains(&key[0]));
    let stored_bytes = rows.map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>();

    let estimates = stored_bytes..=stored_bytes + 32 * tables.requests.len() as u64;
    assert!(estimates.contains(&tables.counters.request_bytes));
}
