//! Tests what a mirror's key may do.

use super::*;
use crate::wire::Request as _;

#[test]
fn the_key_of_a_mirror_creates_no_access_keys_buckets_or_leases() {
    let mut machine = founded();

    for name in ["site-b", "mirror-7-1"] {
        let user = AddUser { name: name.into(), home: None };
        let settings = UserSettings { is_mirror: true, ..Default::default() };
        machine.once(SetUpUser { user, settings }).unwrap();
        let may_send = |user: &str, method| {
            check_mirror_key(&machine.state, &Caller::of(Role::Client, user), method).is_ok()
        };

        for method in [
            Once::<CreateAccessKey>::METHOD,
            Once::<CreateBucket>::METHOD,
            Once::<ChangeGrant>::METHOD,
            Once::<ReportStoppedQueue>::METHOD,
            StartLeases::METHOD,
            FindConflict::METHOD,
        ] {
            assert!(may_send("alice", method) && !may_send(name, method), "{method}");
        }
        assert!(may_send(name, DiffSnapshots::METHOD));
        assert_eq!(may_send(name, Once::<OpenSession>::METHOD), name != "site-b");

        // An administrator cannot create an access key for it either.
        let id = "MIRRORKEY00000000000".parse().unwrap();
        let request = CreateAccessKey { id, user: Some(name.into()), imported: None };
        let outcome = query(machine.access().seal_access_key(request, 1));
        assert_eq!(outcome, Err(Refusal::NotPermitted));
    }
}
