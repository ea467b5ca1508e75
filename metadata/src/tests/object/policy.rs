//! The grants of a policy stay at the paths that it names.

use super::*;
use crate::tests::recovery::recovered;
use dfs_core::model::IfNotEmpty;

pub(super) fn anonymous() -> Principal {
    Principal::Group(ANONYMOUS.to_owned())
}

/// Returns the bucket `pics`, whose policy publishes `site/web/`. The administrator sends requests.
pub(super) fn published() -> Bucket {
    let mut machine = Machine::checked();
    machine.signer = machine.add_signer("alice");
    let id = machine.add_bucket("pics");
    let mut bucket = Bucket { machine, id };

    let below = Some(name("site/web"));
    let grants = vec![PolicyGrant { below, principal: anonymous(), rights: Right::Read.into() }];
    bucket.change(BucketChange::Policy(Some(BucketPolicy { text: "{}".into(), grants }))).unwrap();
    bucket.machine.signer = None;
    bucket
}

pub(super) fn is_public(machine: &Machine, directory: &str) -> bool {
    let caller = Caller::Signed { gateway: String::new(), signer: Signer::Anonymous };
    let access = Access::of(&machine.state, &caller).unwrap();
    let lookup = crate::find_entry(&access, &by_name(&format!("{directory}/page")));
    lookup.is_ok_and(|lookup| lookup.rights.has(Right::Read))
}

#[test]
fn a_moved_directory_is_private_and_the_next_one_at_its_path_is_public() {
    let Bucket { mut machine, .. } = published();
    machine.once(move_of("pics/site/web", "pics/old")).unwrap();
    assert!(!is_public(&machine, "pics/old"));

    machine.upload("pics/site/web/page", 1);
    assert!(is_public(&machine, "pics/site/web"));

    machine.once(move_of("pics/site", "outside")).unwrap();
    assert!(!is_public(&machine, "outside/web"));
    machine.once(move_of("outside", "pics/site")).unwrap();
    assert!(is_public(&machine, "pics/site/web"));

    let paths = [path("pics/old"), path("pics/site/web")];
    machine.once(ExchangeNames { paths, expected: None }).unwrap();
    assert!(is_public(&machine, "pics/site/web") && !is_public(&machine, "pics/old"));
}

#[test]
fn a_restored_directory_does_not_bring_back_a_deleted_policy() {
    let mut bucket = published();
    let directory = bucket.machine.make_directory(901, "pics/site/web").unwrap().inode;
    bucket.machine.remove_directory(902, "pics/site/web", IfNotEmpty::Fail).unwrap();
    bucket.change(BucketChange::Policy(None)).unwrap();

    let restore = MakeLink { inode: directory, path: path("pics/site/web"), replaces: false };
    bucket.machine.once(restore).unwrap();
    assert!(!is_public(&bucket.machine, "pics/site/web"));
}

#[test]
fn a_recovery_does_not_bring_back_a_deleted_policy() {
    let mut bucket = published();
    let backup = bucket.machine.clone();
    assert!(is_public(&backup, "pics/site/web"));
    bucket.change(BucketChange::Policy(None)).unwrap();

    assert!(!is_public(&recovered(backup, &bucket.machine), "pics/site/web"));
}

#[test]
fn a_move_does_not_bring_back_a_revoked_right() {
    let Bucket { mut machine, .. } = published();
    let read_becomes_list = ChangeGrant {
        directory: by_name("pics/site/web"),
        principal: anonymous(),
        added: Right::List.into(),
        removed: Right::Read.into(),
    };
    machine.once(read_becomes_list).unwrap();

    machine.once(move_of("pics/site/web", "pics/old")).unwrap();
    machine.upload("pics/site/web/page", 1);
    assert!(!is_public(&machine, "pics/site/web"));
}
