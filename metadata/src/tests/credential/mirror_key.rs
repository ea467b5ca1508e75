//! Tests what a mirror's key may do.

use super::*;
use dfs_core::wire::Request as _;

#[test]
fn the_key_of_a_mirror_creates_no_access_keys_buckets_or_leases() {
    let mut machine = founded();

    for name in ["site-b", "mirror-7-1"] {
        let settings = UserSettings { is_mirror: true, ..Default::default() };
        machine.once(AddUser { name: name.into(), home: None, settings }).unwrap();
        let may_send = |user: &str, method| check_mirror_key(&machine.state, user, method).is_ok();

        for method in [
            Once::<CreateAccessKey>::METHOD,
            Once::<CreateBucket>::METHOD,
            Once::<ChangeGrant>::METHOD,
            Once::<ReportStoppedQueue>::METHOD,
            Once::<DeleteObjects>::METHOD,
            Once::<ChangeObject>::METHOD,
            StartLeases::METHOD,
            FindConflict::METHOD,
        ] {
            assert!(may_send("alice", method) && !may_send(name, method), "{method}");
        }
        assert!(may_send(name, DiffSnapshots::METHOD));
        assert_eq!(may_send(name, Once::<OpenSession>::METHOD), name != "site-b");

        // An administrator cannot create an access key for it either.
        let id = "MIRRORKEY00000000000".parse().unwrap();
        let request = CreateAccessKey {
            id,
            user: Some(name.into()),
            imported: None,
            limits: KeyLimits::default(),
        };
        let outcome = query(crate::seal_access_key(&machine.access(), request, 1, START));
        assert_eq!(outcome, Err(Refusal::NotPermitted));
    }
}

#[test]
fn an_access_key_of_a_mirror_is_refused() {
    let mut machine = founded();
    let settings = UserSettings { is_mirror: true, ..Default::default() };
    machine.once(AddUser { name: "site-b".into(), home: None, settings }).unwrap();

    // Bypass the leader's check.
    let id = "MIRRORKEY00000000000".parse().unwrap();
    let request = CreateAccessKey {
        id,
        user: Some("alice".into()),
        imported: None,
        limits: KeyLimits::default(),
    };
    let mut command = query(crate::seal_access_key(&machine.access(), request, 1, START)).unwrap();
    command.record.info.user = "site-b".into();
    machine.once_with_key(ROOT, command).unwrap();
    machine.access_key_with(ROOT, "ALICEKEY000000000000");

    let fetch = |id: &str| query(crate::access_key(&machine.state, &id.parse().unwrap())).map(drop);
    assert_eq!(fetch("MIRRORKEY00000000000"), Err(BucketRefusal::NoSuchAccessKey.into()));
    assert_eq!(fetch("ALICEKEY000000000000"), Ok(()));
}
