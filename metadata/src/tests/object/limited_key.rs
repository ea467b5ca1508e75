//! Keys with a scope or an expiry, and the temporary keys that are derived from them.

use super::*;
use crate::tests::recovery::recovered;
use dfs_core::limit::LINKS_PER_USER_MAX;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

/// Builds a scope from pairs of a path and rights.
fn scope(entries: &[(&str, &str)]) -> Option<KeyScope> {
    let entries =
        entries.iter().map(|(path, rights)| ScopeEntry::new(*path, rights.parse().unwrap()));
    Some(KeyScope(entries.collect()))
}

impl Bucket {
    /// Returns a bucket with the objects `a`, `d/b` and `d2/c`.
    fn filled() -> Bucket {
        let mut bucket = Bucket::versioned();
        for key in ["a", "d/b", "d2/c"] {
            bucket.put(key, 1);
        }
        bucket
    }

    /// Creates another key for alice.
    fn limited_key(&mut self, lifetime: Option<Duration>, scope: Option<KeyScope>) -> Signer {
        self.machine.as_admin(|machine| {
            let request = CreateAccessKey {
                id: AccessKeyId::from_random(machine.log.len() as u128),
                user: Some("alice".to_owned()),
                imported: None,
                limits: KeyLimits { lifetime, scope },
            };
            let command =
                query(crate::seal_access_key(&machine.access(), request, 1, START)).unwrap();
            machine.once(command).unwrap().signer()
        })
    }

    /// Creates a share link of alice's that lasts an hour.
    fn share_link(&mut self) -> Result<(), Refusal> {
        self.machine.as_admin(|machine| {
            let request = CreateAccessKey {
                id: AccessKeyId::link(machine.log.len() as u128),
                user: Some("alice".to_owned()),
                imported: None,
                limits: KeyLimits {
                    lifetime: Some(HOUR),
                    scope: scope(&[("pics/a", "read-current")]),
                },
            };
            let now = timestamp(machine.now).wall;
            let command = query(crate::seal_access_key(&machine.access(), request, 1, now))?;
            machine.once(command).map(drop)
        })
    }

    /// Derives a key from `parent` that is asked to last two hours.
    fn temporary_key(&self, parent: &Signer, scope: Option<KeyScope>) -> Signer {
        let Signer::Key(id, salt) = parent.clone() else { unreachable!() };
        let limits = AssumeRole { seconds: 7200, scope };
        query(issue_temporary_key(&self.machine.state, KeyParent::Key(id, salt), &limits, 1, START))
            .unwrap()
            .signer()
    }

    /// Returns all that `signer` can do with the objects and the bucket.
    fn abilities(&self, signer: &Signer) -> Vec<String> {
        let fork = || {
            let mut machine = self.machine.clone();
            machine.signer = Some(signer.clone());
            Bucket { machine, id: self.id }
        };
        let mut abilities = Vec::new();
        let mut note =
            |name: String, is_allowed: bool| abilities.extend(is_allowed.then_some(name));

        for key in ["a", "d/b", "d2/c"] {
            note(format!("get {key}"), fork().open(key, None).is_ok());
            note(format!("put {key}"), fork().put_with(self.object(key, 2)).is_ok());

            let condition = ObjectCondition::default();
            let objects = vec![DeleteObject { key: self.key(key), version: None, condition }];
            let results =
                fork().machine.once(DeleteObjects { objects, bypasses_governance: false });
            note(format!("delete {key}"), results.is_ok_and(|results| results[0].is_ok()));
        }
        for prefix in ["", "d", "d/"] {
            let request = ListObjects { keys: self.keys(prefix, "", 9) };
            note(
                format!("list {prefix}"),
                crate::list_objects(&fork().machine.access(), &request).is_ok(),
            );
        }
        note("manage".to_owned(), fork().change(BucketChange::Policy(None)).is_ok());
        abilities
    }
}

fn check(machine: &Machine, signer: &Signer, elapsed: Duration) -> Result<(), Refusal> {
    query(authenticate(&machine.state, signer, START.plus(elapsed))).map(drop)
}

#[test]
fn a_key_has_only_the_rights_of_its_scope() {
    let mut bucket = Bucket::filled();
    let cases: [(_, &[&str]); 5] = [
        (scope(&[]), &[]),
        (scope(&[("other/", "all")]), &[]),
        (scope(&[("pics/d/", "list,read")]), &["get d/b", "list d/"]),
        // An object's name is no prefix.
        (scope(&[("pics/d", "all"), ("pics/a", "all")]), &["get a", "put a", "delete a"]),
        (
            scope(&[("pics/", "read"), ("pics/d2/", "write")]),
            &["get a", "get d/b", "get d2/c", "put d2/c", "delete d2/c"],
        ),
    ];
    for (scope, expected) in cases {
        let key = bucket.limited_key(None, scope.clone());
        assert_eq!(bucket.abilities(&key), expected, "{scope:?}");
    }

    let whole_bucket = bucket.limited_key(None, scope(&[("pics/", "all")]));
    assert!(bucket.abilities(&whole_bucket).contains(&"manage".to_owned()));
}

#[test]
fn a_scope_stays_at_its_path() {
    let mut bucket = Bucket::new();
    bucket.put("d/b", 1);
    let key = bucket.limited_key(None, scope(&[("pics/d/", "read")]));

    bucket.machine.as_admin(|machine| machine.once(move_of("pics/d", "pics/moved"))).unwrap();
    bucket.machine.signer = Some(key);
    assert!(matches!(bucket.open("moved/b", None), Err(Refusal::AccessDenied { .. })));
    assert!(matches!(bucket.open("missing", None), Err(Refusal::AccessDenied { .. })));
}

#[test]
fn a_temporary_key_never_exceeds_its_parent() {
    let mut bucket = Bucket::filled();
    let parent = bucket.limited_key(Some(HOUR), scope(&[("pics/d/", "list,read")]));

    for policy in [None, scope(&[("", "all")]), scope(&[("pics/", "all")])] {
        let child = bucket.temporary_key(&parent, policy);
        assert_eq!(bucket.abilities(&child), ["get d/b", "list d/"]);
    }

    let child = bucket.temporary_key(&parent, scope(&[("pics/d/b", "all"), ("pics/a", "all")]));
    assert_eq!(bucket.abilities(&child), ["get d/b"]);

    for key in [&parent, &child] {
        assert_eq!(check(&bucket.machine, key, HOUR / 2), Ok(()));
        assert_eq!(check(&bucket.machine, key, HOUR), refused(BucketRefusal::KeyExpired));
    }
}

#[test]
fn a_temporary_key_ends_with_its_parent_and_with_a_recovery() {
    let mut bucket = Bucket::new();
    let parent = bucket.limited_key(None, None);
    let child = bucket.temporary_key(&parent, None);
    let machine = &mut bucket.machine;
    machine.signer = None;
    let unknown = refused(BucketRefusal::NoSuchAccessKey);

    assert_eq!(check(machine, &child, HOUR), Ok(()));
    assert_eq!(check(&recovered(machine.clone(), machine), &child, HOUR), unknown);

    machine.once(RevokeAccessKey { id: parent.key_id().unwrap().clone() }).unwrap();
    assert_eq!(check(machine, &child, HOUR), unknown);
}

#[test]
fn a_changed_token_is_refused() {
    let mut bucket = Bucket::new();
    let parent = bucket.limited_key(None, None);
    let Signer::Temporary(mut token) = bucket.temporary_key(&parent, scope(&[])) else {
        unreachable!()
    };

    token.key.scope = None;
    let outcome = check(&bucket.machine, &Signer::Temporary(token), HOUR);
    assert_eq!(outcome, refused(BucketRefusal::NoSuchAccessKey));
}

#[test]
fn an_expired_key_is_removed_later_without_a_revocation() {
    let mut bucket = Bucket::new();
    let key = bucket.limited_key(Some(HOUR), None);
    let machine = &mut bucket.machine;
    machine.signer = None;

    for (days, refusal) in [(1, BucketRefusal::KeyExpired), (7, BucketRefusal::NoSuchAccessKey)] {
        machine.wait(days * DAY_MS);
        machine.apply(ExpireCredentials).unwrap();
        assert_eq!(check(machine, &key, HOUR), refused(refusal));
    }
    assert_eq!(revocations(&machine.state, 0).unwrap(), []);
}

#[test]
fn share_links_have_their_own_limit_and_expired_ones_give_way() {
    let mut bucket = Bucket::new();
    for _ in 0..LINKS_PER_USER_MAX {
        bucket.share_link().unwrap();
    }
    assert_eq!(bucket.share_link(), refused(BucketRefusal::TooManyLinks));
    bucket.limited_key(None, None);

    bucket.machine.as_admin(|machine| machine.wait(DAY_MS));
    assert_eq!(bucket.share_link(), Ok(()));
}
