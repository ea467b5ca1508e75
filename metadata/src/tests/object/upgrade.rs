//! The upgrade from format level 4 narrows the grants of policies and of `anonymous`, and no others.

use super::policy::anonymous;
use super::*;
use crate::level_4::{self, GrantingRequest, NarrowGrants};
use dfs_core::model::{NarrowedGrant, RaiseLevel};

/// Lets anybody read `web/` and `gone/`, and lets bob put and delete. It names no versions.
const POLICY: &str = r#"{"Statement": [
    {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
     "Resource": ["arn:aws:s3:::pics/web/*", "arn:aws:s3:::pics/gone/*"]},
    {"Effect": "Allow", "Principal": {"AWS": "bob"}, "Action": ["s3:PutObject", "s3:DeleteObject"],
     "Resource": "arn:aws:s3:::pics/*"},
    {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:GetObjectVersion"],
     "Resource": "arn:aws:s3:::pics/archive/*"}
]}"#;

/// The grants of [`old_cluster`] as they count in this release.
const NARROW_GRANTS: [&str; 6] = [
    "pics/archive anonymous read",
    "pics/open anonymous list-current,read-current",
    "pics/web anonymous read-current",
    "pics bob write-current",
    "pics/web bob read",
    "pics carol list,read,write",
];

fn user(name: &str) -> Principal {
    Principal::User(name.to_owned())
}

fn rights(text: &str) -> Rights {
    text.parse().unwrap()
}

/// Returns [`POLICY`] as a gateway of release 0.4.0 translates it.
fn old_policy() -> BucketChange {
    let public = |below| PolicyGrant {
        below: Some(name(below)),
        principal: anonymous(),
        rights: Right::Read.broad(),
    };
    let bob = PolicyGrant { below: None, principal: user("bob"), rights: Right::Write.broad() };

    let grants = vec![bob, public("archive"), public("gone"), public("web")];
    BucketChange::Policy(Some(BucketPolicy { text: POLICY.to_owned(), grants }))
}

fn grant(directory: &str, principal: Principal, added: &str) -> ChangeGrant {
    let directory = by_name(directory);
    ChangeGrant { directory, principal, added: rights(added), removed: Rights::NONE }
}

/// Returns a versioned bucket of level 4, and bob's key. The administrator sends requests.
fn old_cluster() -> (Bucket, Option<Signer>) {
    let mut machine = Machine { is_checked: true, ..Machine::at_level(FormatLevel::BASE, 0) };
    let bob = machine.add_signer("bob");
    machine.add_signer("carol");
    machine.signer = machine.add_signer("alice");

    let id = machine.once(new_bucket("pics")).unwrap().directory;
    let mut bucket = Bucket { machine, id };
    bucket.change(BucketChange::Versioning(Versioning::Enabled)).unwrap();
    bucket.change(old_policy()).unwrap();
    bucket.put("open/page", 1);

    let machine = &mut bucket.machine;
    machine.signer = None;
    machine.remove_directory(901, "pics/gone", IfNotEmpty::Fail).unwrap();
    machine.once(grant("pics/open", anonymous(), "list,read")).unwrap();
    machine.once(grant("pics/web", user("bob"), "read")).unwrap();
    machine.once(grant("pics", user("carol"), "list,read,write")).unwrap();
    (bucket, bob)
}

/// Returns the grants of `anonymous`, bob and carol, as listings show them.
fn shown_grants(machine: &Machine) -> Vec<String> {
    let mut lines = Vec::new();
    for principal in [anonymous(), user("bob"), user("carol")] {
        let request = ListGrants { principal, after: None };
        let mut grants = crate::list_grants(&machine.access(), &request).unwrap();
        grants.sort_by_key(|grant| grant.name.clone());

        lines.extend(grants.iter().map(|Grant { name, principal, rights, .. }| {
            format!("{name} {} {rights}", principal.name())
        }));
    }
    lines
}

fn narrowed_grants(machine: &Machine) -> Vec<NarrowedGrant> {
    level_4::list_narrowings(&machine.state, &ListNarrowings::default()).unwrap().grants
}

/// Raises the level, and then narrows the grants as the leader does.
fn finalize(machine: &mut Machine) {
    machine.once(RaiseLevel { level: FormatLevel::RELEASE_0_5 }).unwrap();
    machine.apply(NarrowGrants { grants: narrowed_grants(machine) }).unwrap();

    assert_eq!(narrowed_grants(machine), []);
    machine.apply(NarrowGrants { grants: Vec::new() }).unwrap();
    assert!(level_4::are_grants_narrowed(&machine.state).unwrap());
}

#[test]
fn the_grants_that_shrink_are_listed_beforehand_and_look_the_same_afterwards() {
    let (Bucket { mut machine, .. }, _) = old_cluster();
    let describe = |grant: &NarrowedGrant| {
        let loss = grant.before.without(grant.after);
        format!("{} {} {} {loss}", grant.name, grant.is_missing, grant.principal.name())
    };
    let mut narrowings = Vec::from_iter(narrowed_grants(&machine).iter().map(describe));
    narrowings.sort();

    assert_eq!(
        narrowings,
        [
            "pics false bob write-history,lock",
            "pics/gone true anonymous read-history",
            "pics/open false anonymous list-history,read-history",
            "pics/web false anonymous read-history",
        ]
    );
    assert_eq!(shown_grants(&machine), NARROW_GRANTS);

    let early = machine.apply(NarrowGrants { grants: narrowed_grants(&machine) });
    assert!(matches!(early, Err(Refusal::LevelTooLow { .. })), "{early:?}");

    finalize(&mut machine);
    assert_eq!(shown_grants(&machine), NARROW_GRANTS);
}

#[test]
fn reads_and_the_leaders_check_follow_the_narrow_rights_before_and_after_the_upgrade() {
    let (mut bucket, bob) = old_cluster();
    let [web, archive] = ["web/page", "archive/page"].map(|key| {
        let old_version = bucket.put(key, 1);
        bucket.put(key, 2);
        old_version
    });

    let key = bucket.key("web/page");
    let objects = vec![DeleteObject { key, version: web, condition: ObjectCondition::default() }];
    let deletion = DeleteObjects { objects, bypasses_governance: false };

    let check = |bucket: &mut Bucket| {
        bucket.machine.signer = Some(Signer::Anonymous);
        assert!(bucket.open("web/page", None).is_ok());
        assert!(bucket.open("web/page", web).is_err());
        assert!(bucket.open("archive/page", archive).is_ok());
        bucket.machine.signer = None;
    };

    check(&mut bucket);

    // The leader refuses the deletion. `apply` allows it, as a member that runs release 0.4.0 does.
    let mut replica = Machine { signer: bob.clone(), ..bucket.machine.clone() };
    let proposal = Proposal::from(replica.key(902).of(deletion.clone()));
    assert!(proposal.is_laxer_at_level_4());
    assert!(proposal.check(&replica.access()).is_err());
    assert!(replica.once(deletion.clone()).unwrap()[0].is_ok());

    finalize(&mut bucket.machine);
    check(&mut bucket);

    bucket.machine.signer = bob;
    assert!(!bucket.machine.once(deletion).is_ok_and(|results| results[0].is_ok()));
}

#[test]
fn neither_a_new_acl_nor_a_new_directory_widens_a_policy_again() {
    let (mut bucket, _) = old_cluster();
    finalize(&mut bucket.machine);

    bucket.change(BucketChange::Acl(BucketAcl::new())).unwrap();
    bucket.machine.remove_directory(903, "pics/web", IfNotEmpty::Fail).unwrap();
    bucket.put("web/page", 1);
    bucket.put("gone/page", 1);

    let grants = shown_grants(&bucket.machine);
    for line in [
        "pics bob write-current",
        "pics/gone anonymous read-current",
        "pics/web anonymous read-current",
    ] {
        assert!(grants.iter().any(|grant| grant == line), "{line}: {grants:?}");
    }
}

#[test]
fn a_grant_that_changes_meanwhile_is_narrowed_by_the_next_pass() {
    let (Bucket { mut machine, .. }, _) = old_cluster();
    machine.once(RaiseLevel { level: FormatLevel::RELEASE_0_5 }).unwrap();

    let stale = narrowed_grants(&machine);
    machine.once(grant("pics", user("bob"), "list")).unwrap();
    machine.apply(NarrowGrants { grants: stale }).unwrap();

    finalize(&mut machine);
    assert!(shown_grants(&machine).contains(&"pics bob list,write-current".to_owned()));
}

/// Returns a request as the leader proposes it for a sender of release 0.4.0.
fn from_old_build<R: GrantingRequest>(machine: &Machine, request: R) -> R {
    assert!(request.may_be_too_broad(FormatLevel::BASE));
    request.narrowed(&machine.state).unwrap()
}

#[test]
fn the_requests_of_release_0_4_give_only_what_they_name_after_the_upgrade() {
    let (Bucket { mut machine, id }, _) = old_cluster();
    let policy = ChangeBucket { bucket: id, change: old_policy() };
    let public = grant("pics/open", anonymous(), "list,read");
    assert_eq!(from_old_build(&machine, policy.clone()), policy, "level 4 has only broad rights");

    finalize(&mut machine);
    assert!(!public.may_be_too_broad(FormatLevel::RELEASE_0_5));
    machine.once(from_old_build(&machine, public)).unwrap();
    machine.once(from_old_build(&machine, policy)).unwrap();

    let mut grants = shown_grants(&machine);
    assert_eq!(grants.remove(1), "pics/gone anonymous read-current");
    assert_eq!(grants, NARROW_GRANTS);

    // An ACL's `READ`, `WRITE` and `FULL_CONTROL`.
    let acl = |texts: [&str; 3]| {
        let principals = [anonymous(), user("bob"), user("carol")];
        BucketAcl::from_iter(principals.into_iter().zip(texts.map(rights)))
    };
    let old_acl = acl(["list,read", "write", "all"]);
    let new_acl = acl(["list-current", "write-current", "all"]);

    let creation = CreateBucket { acl: old_acl.clone(), ..new_bucket("new") };
    let change = ChangeBucket { bucket: id, change: BucketChange::Acl(old_acl) };
    assert_eq!(from_old_build(&machine, creation).acl, new_acl);
    assert_eq!(from_old_build(&machine, change).change, BucketChange::Acl(new_acl));
}

#[test]
fn a_refusal_names_only_the_rights_that_its_receiver_knows() {
    let denial = |right| Refusal::AccessDenied { user: "bob".into(), right, name: "pics".into() };
    let shown = |level| level_4::refusal_for(level, denial(Right::Lock));

    assert_eq!(shown(FormatLevel::BASE), denial(Right::Write));
    assert_eq!(shown(FormatLevel::RELEASE_0_5), denial(Right::Lock));
}
