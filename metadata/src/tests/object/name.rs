//! Protects names that others rely on: former top-level names, and home directories.

use super::access::user;
use super::*;
use crate::state::FORMER_BUCKET_COUNTS;
use dfs_core::limit::FORMER_BUCKETS_PER_OWNER_MAX;

/// Returns a cluster whose requests come from the ordinary S3 user eve.
fn cluster_with_s3_user_eve() -> Machine {
    let mut machine = Machine::checked();
    machine.signer = machine.add_signer("eve");
    machine
}

/// Creates a bucket and removes it again.
fn create_and_remove(machine: &mut Machine, name: &str) -> Result<(), Refusal> {
    let bucket = machine.once(new_bucket(name))?.directory;
    machine.once(RemoveBucket { bucket, keeps_files: false })
}

/// Returns a request that adds a user with a home directory.
fn with_home(user: &str, home: &str) -> AddUser {
    AddUser { name: user.to_owned(), home: Some(name(home).into()), ..AddUser::default() }
}

/// A top-level name stays reserved after it is removed or moved, so users cannot take it for a
/// bucket.
#[test]
fn only_an_administrator_makes_a_bucket_of_a_name_that_was_removed_or_moved_away() {
    let mut machine = cluster_with_s3_user_eve();
    machine.as_admin(|machine| {
        for file in ["emptied/deep/a", "moved/a", "drained/a", "file"] {
            machine.upload(file, 1);
        }
        for file in ["emptied/deep/a", "file"] {
            machine.once(DeleteFile { path: name(file).into(), expected: None }).unwrap();
        }
        for (from, to) in [("moved", "elsewhere"), ("drained/a", "elsewhere/b")] {
            let from = name(from).into();
            let to = name(to).into();
            machine.once(MoveName { from, to, replaces: false, expected: None }).unwrap();
        }
    });

    // `home` never existed here, but is always reserved for home directories.
    for name in ["emptied", "moved", "drained", "file", "home"] {
        assert_eq!(machine.once(new_bucket(name)), refused(BucketRefusal::NameReserved), "{name}");
    }
    assert_eq!(create_and_remove(&mut machine, "deep"), Ok(()), "only top-level names count");

    let for_eve = CreateBucket { owner: Some("eve".to_owned()), ..new_bucket("emptied") };
    machine.as_admin(|machine| machine.once(for_eve)).unwrap();
}

#[test]
fn the_name_of_a_removed_bucket_stays_with_its_owner_until_others_use_it() {
    let mut machine = cluster_with_s3_user_eve();
    let eve = machine.signer.clone();
    let bob = machine.add_signer("bob");
    create_and_remove(&mut machine, "hers").unwrap();

    machine.signer = bob;
    assert_eq!(create_and_remove(&mut machine, "hers"), refused(BucketRefusal::NameReserved));

    machine.signer = eve;
    create_and_remove(&mut machine, "hers").unwrap();

    // The administrator uses the name for a plain directory.
    machine.as_admin(|machine| {
        machine.upload("hers/a", 1);
        machine.once(DeleteFile { path: name("hers/a").into(), expected: None }).unwrap();
    });
    assert_eq!(create_and_remove(&mut machine, "hers"), refused(BucketRefusal::NameReserved));
}

/// Names of removed buckets stay reserved for their owner. At her limit, the oldest are released.
#[test]
fn a_user_who_removes_many_buckets_frees_only_its_own_oldest_names() {
    let mut machine = cluster_with_s3_user_eve();
    for name in ["oldest", "used-again", "used-again"] {
        create_and_remove(&mut machine, name).unwrap();
    }

    // Pretend that eve has reached the limit of reserved names of removed buckets.
    machine.tamper(|state| {
        FORMER_BUCKET_COUNTS.put(state, "eve".to_owned(), &FORMER_BUCKETS_PER_OWNER_MAX);
    });
    for name in ["newer", "newest"] {
        create_and_remove(&mut machine, name).unwrap();
    }

    machine.signer = machine.add_signer("bob");
    let is_free = ["oldest", "used-again", "newest"]
        .map(|name| create_and_remove(&mut machine, name).is_ok());
    assert_eq!(is_free, [true, false, false]);
}

#[test]
fn a_home_is_not_put_where_another_user_has_rights() {
    let mut machine = cluster_with_s3_user_eve();
    let acl = [(Principal::Group(EVERYONE.to_owned()), Right::Read.into())].into();
    machine.once(CreateBucket { acl, ..new_bucket("lure") }).unwrap();

    machine.signer = None;
    // Tries to add alice with this home, and returns the grant that prevents it.
    let holder = |machine: &mut Machine, home| match machine.once(with_home("alice", home)) {
        Err(Refusal::HomeShared(shared)) => format!("{} on {}", shared.principal, shared.directory),
        other => panic!("{other:?}"),
    };
    for home in ["lure", "lure/deep/alice"] {
        assert_eq!(holder(&mut machine, home), "user eve on lure");
    }

    machine.once(RemoveUser { name: "eve".to_owned() }).unwrap();
    assert_eq!(holder(&mut machine, "lure/alice"), "group everyone on lure");

    // A grant on `/` and `list` for everyone do not prevent a home. A removed user's home can be
    // reused.
    machine.once(with_home("bob", "home/bob")).unwrap();
    machine.grant("/", user("bob"), "read").unwrap();
    machine.grant("home", Principal::Group(EVERYONE.to_owned()), "list").unwrap();
    machine.once(with_home("alice", "home/alice")).unwrap();
    machine.once(RemoveUser { name: "alice".to_owned() }).unwrap();
    machine.once(with_home("heir", "home/alice")).unwrap();
}

#[test]
fn an_administrators_grant_above_a_home_does_not_prevent_it() {
    let mut machine = cluster_with_s3_user_eve();
    machine.once(new_bucket("lure")).unwrap();
    machine.signer = None;
    machine.once(with_home("bob", "home/bob")).unwrap();
    machine.grant("home", user("login"), "all").unwrap();

    for home in ["lure/alice", "home/bob"] {
        assert!(matches!(machine.once(with_home("alice", home)), Err(Refusal::HomeShared(_))));
    }
    machine.once(with_home("alice", "home/alice")).unwrap();
}

#[test]
fn a_name_with_an_open_upload_cannot_become_a_users_bucket() {
    let mut machine = cluster_with_s3_user_eve();
    for (nonce, file) in (1..).zip(["backups/db/dump", "image", "free-1/a", "free0"]) {
        machine
            .as_admin(|machine| machine.create(create_request(nonce, file), &[1, 2, 3]))
            .unwrap();
    }

    for name in ["backups", "image"] {
        assert_eq!(machine.once(new_bucket(name)), refused(BucketRefusal::NameReserved), "{name}");
    }
    assert_eq!(create_and_remove(&mut machine, "free"), Ok(()));
}
