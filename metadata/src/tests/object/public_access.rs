//! A public access block keeps a bucket private.

use super::super::recovery::recovered;
use super::policy::{anonymous, is_public, published};
use super::*;

fn block(settings: PublicAccessBlock) -> BucketChange {
    BucketChange::PublicAccess(Some(settings))
}

#[test]
fn each_setting_cancels_its_own_kind_of_grant_until_the_block_is_removed() {
    let mut bucket = published();
    bucket.machine.make_directory(901, "pics/shared").unwrap();
    bucket.machine.grant("pics/shared", anonymous(), "read").unwrap();

    let none = PublicAccessBlock::default();
    // Each case has a change, and whether the policy and the plain grant then apply.
    let cases = [
        (block(PublicAccessBlock::FULL), [false, false]),
        (block(PublicAccessBlock { ignores_acls: true, ..none }), [true, false]),
        (block(PublicAccessBlock { restricts_policy: true, ..none }), [false, true]),
        (block(PublicAccessBlock { blocks_acls: true, blocks_policy: true, ..none }), [true, true]),
        (BucketChange::PublicAccess(None), [true, true]),
    ];
    for (change, expected) in cases {
        bucket.change(change.clone()).unwrap();
        let actual = ["pics/site/web", "pics/shared"].map(|path| is_public(&bucket.machine, path));
        assert_eq!(actual, expected, "{change:?}");
    }
}

#[test]
fn no_grant_and_no_move_gets_around_a_block() {
    let mut bucket = published();
    bucket.change(block(PublicAccessBlock::FULL)).unwrap();
    let machine = &mut bucket.machine;

    for principal in [anonymous(), Principal::Group(EVERYONE.to_owned())] {
        let mut grant = |path| machine.grant(path, principal.clone(), "read").map(drop);
        assert_eq!(grant("pics/site"), refused(BucketRefusal::PublicAccessBlocked));
        assert_eq!(grant("/"), refused(BucketRefusal::PublicRoot));
    }

    machine.make_directory(901, "open").unwrap();
    machine.grant("open", anonymous(), "read").unwrap();
    machine.once(move_of("open", "pics/open")).unwrap();
    assert!(!is_public(machine, "pics/open"));
}

#[test]
fn a_public_root_refuses_a_block() {
    let mut bucket = published();
    bucket.machine.grant("/", anonymous(), "read").unwrap();
    assert_eq!(bucket.change(block(PublicAccessBlock::FULL)), refused(BucketRefusal::PublicRoot));
}

#[test]
fn a_recovery_keeps_a_block_that_the_backup_lacks() {
    let mut bucket = published();
    let backup = bucket.machine.clone();
    bucket.change(block(PublicAccessBlock::FULL)).unwrap();

    assert!(!is_public(&recovered(backup, &bucket.machine), "pics/site/web"));
}
