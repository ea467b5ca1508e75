//! Which deferred changes alice can still store after bob has used her revoked directories.

use super::*;
use dfs_core::limit::{DIRECTORY_REVOCATIONS_MAX, USED_NAMES_MAX};

const LOST: Result<(), Refusal> = Err(Refusal::DelegationLost);

/// Alice's revoked delegation of `top/d`, `top/d/sub` and `top/e`.
struct Revocation {
    machine: Machine,
    id: DelegationId,
}

impl Revocation {
    fn new() -> Revocation {
        let (mut machine, id) = with_delegation(WriteBack);
        for text in ["top/d/sub", "top/e"] {
            machine.ask_for(ALICE, WriteBack, text).unwrap();
        }
        machine.apply(RevokeDelegation { id }).unwrap();
        Revocation { machine, id }
    }

    fn by_bob(&mut self, changes: impl IntoIterator<Item = CheckedChange>) {
        for change in changes {
            self.machine.send_change(BOB, None, change).unwrap();
        }
    }

    fn store(&mut self, change: CheckedChange) -> Result<(), Refusal> {
        self.machine.send_change(ALICE, Some(self.id), change)
    }

    fn touch(&self, text: &str) -> CheckedChange {
        touch(self.machine.inode(text))
    }
}

fn rename(from: &str, to: &str) -> CheckedChange {
    Change::MoveName(move_of(from, to))
}

#[test]
fn changes_of_other_names_void_nothing() {
    let mut revocation = Revocation::new();
    assert!(!has_delegations(&revocation.machine.state).unwrap());

    revocation.by_bob([mkdir("top/d/other", None), create("top/d/a"), create("top/e/b")]);
    revocation.by_bob([revocation.touch("top/d/a"), revocation.touch("top/d/sub")]);
    revocation.by_bob([rename("top/d/a", "top/d/b"), unlink("top/d/b")]);
    revocation.by_bob([rename("top/d/other", "top/e/other"), rmdir("top/e/other")]);
    revocation.machine.upload("top/d/uploaded/file", 1);

    let changes = [
        revocation.touch("top/d/f"),
        revocation.touch("top/d"),
        create("top/d/tmp"),
        rename("top/d/tmp", "top/d/c"),
        create("top/d/sub/a"),
        unlink("top/e/h"),
    ];
    for change in changes {
        assert_eq!(revocation.store(change.clone()), Ok(()), "{change:?}");
    }
}

#[test]
fn a_lock_that_was_taken_and_released_stays_used() {
    let lock = "top/d/x.lock";
    for changes in [[create(lock), unlink(lock)], [mkdir(lock, None), rmdir(lock)]] {
        let mut revocation = Revocation::new();
        revocation.by_bob(changes);

        for change in [create(lock), mkdir(lock, None), rename("top/d/f", lock)] {
            assert_eq!(revocation.store(change), LOST);
        }
    }
}

#[test]
fn a_file_that_somebody_else_has_changed_is_not_overwritten() {
    let foreign_changes: [fn(&mut Revocation); 5] = [
        |revocation| revocation.by_bob([revocation.touch("top/d/f")]),
        |revocation| revocation.by_bob([rename("top/d/f", "top/e/f")]),
        |revocation| revocation.by_bob([rename("top/d/f", "top/f"), rename("top/f", "top/d/f")]),
        |revocation| revocation.by_bob([unlink("top/d/f"), create("top/d/f")]),
        |revocation| {
            let file = revocation.machine.inode("top/d/f");
            revocation.machine.link(file, "top/link").unwrap();
            revocation.by_bob([touch(file), unlink("top/link")]);
        },
    ];

    for (index, change_file) in foreign_changes.into_iter().enumerate() {
        let mut revocation = Revocation::new();
        let changes = [revocation.touch("top/d/f"), unlink("top/d/f")];
        change_file(&mut revocation);

        for change in changes {
            assert!(revocation.store(change).is_err(), "case {index}");
        }
        assert_eq!(revocation.store(create("top/d/new")), Ok(()), "case {index}");
    }
}

#[test]
fn a_directorys_new_attributes_void_only_changes_of_that_directory() {
    let mut revocation = Revocation::new();
    revocation.by_bob([revocation.touch("top/e")]);

    assert_eq!(revocation.store(revocation.touch("top/e")), LOST);
    assert_eq!(revocation.store(unlink("top/e/h")), Ok(()));
    assert_eq!(revocation.store(rmdir("top/e")), LOST);
}

#[test]
fn a_moved_tree_gets_new_names_but_loses_none() {
    let mut revocation = Revocation::new();
    revocation.by_bob([rename("top/d", "top/published")]);

    assert_eq!(revocation.store(create("top/published/sub/new")), Ok(()));
    assert_eq!(revocation.store(revocation.touch("top/published")), Ok(()));
    assert_eq!(revocation.store(unlink("top/e/h")), Ok(()));

    assert_eq!(revocation.store(unlink("top/published/f")), LOST);
    assert_eq!(revocation.store(unlink("top/published/sub/g")), LOST);
    assert_eq!(revocation.store(rename("top/published/f", "top/e/f")), LOST);
}

#[test]
fn a_directory_that_was_removed_and_made_again_is_not_covered() {
    let mut revocation = Revocation::new();
    revocation.by_bob([unlink("top/e/h"), rmdir("top/e"), mkdir("top/e", None)]);
    assert_eq!(revocation.store(create("top/e/new")), LOST);
}

#[test]
fn a_directory_that_is_stored_late_records_names_too() {
    let mut revocation = Revocation::new();
    assert_eq!(revocation.store(mkdir("top/d/new", None)), Ok(()));
    revocation.by_bob([create("top/d/new/a"), unlink("top/d/new/a")]);

    assert_eq!(revocation.store(create("top/d/new/a")), LOST);
    assert_eq!(revocation.store(create("top/d/new/b")), Ok(()));
}

#[test]
fn a_late_change_waits_for_the_next_holder_of_its_directory() {
    let mut revocation = Revocation::new();
    let id = revocation.machine.ask_for(BOB, WriteBack, "top/d").unwrap().id;
    assert!(is_delegated(revocation.store(create("top/d/a"))));

    revocation.machine.send_change(BOB, Some(id), create("top/d/b")).unwrap();
    revocation.machine.send_change(BOB, Some(id), unlink("top/d/b")).unwrap();
    revocation.machine.apply(RevokeDelegation { id }).unwrap();
    assert_eq!(revocation.store(create("top/d/b")), LOST);

    // Of two revoked delegations, the first one to store a name wins it.
    assert_eq!(revocation.store(create("top/d/a")), Ok(()));
    assert_eq!(revocation.store(unlink("top/d/a")), Ok(()));
    assert_eq!(revocation.machine.send_change(BOB, Some(id), create("top/d/a")), LOST);

    revocation.machine.send_step(ALICE, Return(revocation.id));
    revocation.machine.apply(ForgetDelegations { ids: vec![id] }).unwrap();
    assert!(delegations(&revocation.machine.state).unwrap().is_empty());
}

#[test]
fn a_name_beyond_the_limit_voids_its_directory() {
    let mut revocation = Revocation::new();
    let id = revocation.id;
    revocation.machine.is_checked = false;
    let mut record = DELEGATIONS.referred(&revocation.machine.state, id).unwrap();
    record.used_names = USED_NAMES_MAX - 1;
    revocation.machine.tamper(|state| DELEGATIONS.put(state, id, &record));

    revocation.by_bob([create("top/d/a"), unlink("top/d/a")]);
    assert_eq!(revocation.store(create("top/d/x")), Ok(()));

    revocation.by_bob([create("top/d/b")]);
    assert_eq!(revocation.store(create("top/d/y")), LOST);
    assert_eq!(revocation.store(create("top/e/y")), Ok(()));
}

#[test]
fn a_directory_with_many_revoked_delegations_gets_no_further_one() {
    let mut machine = with_tree();
    for number in (100..).take(DIRECTORY_REVOCATIONS_MAX) {
        let holder = HolderId(number);
        machine.apply(AddLeaseHolder { holder, user: ALICE.user.to_owned() }).unwrap();
        let id = machine.ask_for(TestMount { number, ..ALICE }, NewFiles, "top/d").unwrap().id;
        machine.apply(RevokeDelegation { id }).unwrap();
    }
    assert_eq!(machine.ask_for(BOB, NewFiles, "top/d"), None);
}
