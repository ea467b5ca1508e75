//! One answer says who can reach a place, and agrees with what requests may do.

use super::policy::{anonymous, is_public, published};
use super::*;
use dfs_core::wire::metadata::{AccessCursor, AccessPage, GrantSource, ShowAccess};

fn everyone() -> Principal {
    Principal::Group(EVERYONE.to_owned())
}

/// Returns the union of all pages, as `user` sees them.
fn ask(machine: &Machine, user: &str, path: &str) -> AccessPage {
    let mut all = AccessPage { next: Some(AccessCursor::START), ..AccessPage::default() };
    while let Some(from) = all.next {
        let request = ShowAccess { target: by_name(path), from };
        let page = machine.query_as(user, |access| crate::show_access(access, &request)).unwrap();
        all.applying.extend(page.applying);
        all.below.extend(page.below);
        all.exposure = all.exposure | page.exposure;
        all.next = page.next;
    }
    all
}

#[test]
fn a_policy_makes_a_bucket_public_even_while_its_directory_is_missing() {
    let Bucket { mut machine, .. } = published();
    for is_missing in [false, true] {
        if is_missing {
            machine.once(move_of("pics/site/web", "pics/old")).unwrap();
        }

        let AccessPage { below, exposure, .. } = ask(&machine, "alice", "pics");
        assert_eq!(
            (exposure.whole.anybody, exposure.parts.anybody),
            (Rights::NONE, Right::Read.into())
        );
        assert_eq!(below[0].grant.name.to_string(), "pics/site/web");
        assert!(below[0].sources.keys().eq([&GrantSource::Policy]));
    }
    assert!(!ask(&machine, "alice", "pics/old").exposure.is_public());
}

#[test]
fn a_block_cancels_grants_in_the_answer_as_it_does_for_requests() {
    let mut bucket = published();
    bucket.machine.grant("pics", everyone(), "list").unwrap();

    let none = PublicAccessBlock::default();
    for block in [
        none,
        PublicAccessBlock { ignores_acls: true, ..none },
        PublicAccessBlock { restricts_policy: true, ..none },
        PublicAccessBlock::FULL,
    ] {
        bucket.change(BucketChange::PublicAccess(Some(block))).unwrap();
        let answer = ask(&bucket.machine, "alice", "pics");
        let public = answer.exposure.anywhere();
        assert_eq!(!public.anybody.is_empty(), is_public(&bucket.machine, "pics/site/web"));
        assert_eq!(public.all_users.is_empty(), block.ignores_acls);

        let grant = answer.applying.iter().find(|other| other.grant.principal == everyone());
        assert_eq!(!grant.unwrap().cancelled().is_empty(), block.ignores_acls);
    }
}

#[test]
fn the_summary_counts_grants_above_and_far_below_that_the_caller_may_not_see() {
    let mut bucket = published();
    bucket.change(BucketChange::Policy(None)).unwrap();
    let machine = &mut bucket.machine;
    assert_eq!(ask(machine, "alice", "pics").exposure, Default::default());

    // Other directories fill the first page of the search.
    for number in 0..260 {
        let path = format!("other/{number}");
        machine.make_directory(1000 + number, &path).unwrap();
        machine.grant(&path, everyone(), "write").unwrap();
    }
    machine.make_directory(901, "pics/a/b").unwrap();
    machine.grant("pics/a/b", anonymous(), "add").unwrap();
    machine.grant("/", everyone(), "list").unwrap();

    let seen = ask(machine, "bob", "pics");
    assert_eq!(seen.exposure.anywhere().anybody, Right::Add.into());
    assert_eq!(seen.exposure.anywhere().all_users, Right::List.broad());
    assert_eq!((seen.applying.len(), seen.below.len()), (1, 0));
    assert_eq!(ask(machine, "alice", "pics").below.len(), 1);
}
