//! Tests the expiry of keys, and the warnings about it.

use super::*;
use dfs_core::limit::DAY_MS;
use dfs_core::wire::problem::{Problem, ProblemKind};

fn day(number: u64) -> WallTime {
    WallTime(START.0 + number * DAY_MS)
}

fn problems_on(machine: &Machine, day_number: u64) -> Vec<ProblemKind> {
    let scan = scan_expiries(&machine.state, day(day_number)).unwrap();
    scan.problems.iter().map(Problem::kind).collect()
}

fn certify_until(machine: &mut Machine, holder: u8, day_number: u64) {
    machine.apply(RecordExpiry { keys: vec![key(holder)], expires: day(day_number) }).unwrap();
}

#[test]
fn an_idle_administrator_is_warned_until_the_key_is_renewed_or_revoked() {
    let mut machine = founded();
    certify_until(&mut machine, ROOT, 9000);
    machine.invite_and_enrol(ROOT, 2, InvitedRole::Admin("idle".into()), &[]);
    certify_until(&mut machine, 2, 365);
    assert_eq!(problems_on(&machine, 334), []);
    assert_eq!(problems_on(&machine, 336), [ProblemKind::KeysExpire]);

    // A connection with the old certificate does not undo a renewal.
    certify_until(&mut machine, 2, 700);
    certify_until(&mut machine, 2, 365);
    assert_eq!(problems_on(&machine, 336), []);

    assert_eq!(problems_on(&machine, 800), [ProblemKind::IdleKeys]);
    machine.revoke_with(ROOT, 2);
    assert_eq!(problems_on(&machine, 800), []);
}

#[test]
fn the_list_estimates_an_expiry_until_it_is_recorded() {
    let mut machine = founded();
    let listed_expiry = |machine: &Machine| {
        let request = ListCredentials { after: None };
        let page = crate::list_credentials(&machine.access(), &request, day(370));
        query(page).unwrap()[0].expiry.unwrap()
    };
    assert!(listed_expiry(&machine).is_estimate);

    certify_until(&mut machine, ROOT, 365);
    let expiry = KeyExpiry { time: day(365), is_estimate: false, has_passed: true };
    assert_eq!(listed_expiry(&machine), expiry);
}
