//! Inode ids and commit numbers are never used again, and clients can reserve ids.

use super::edit::with_100_byte_file_a;
use super::recovery::recover;
use super::*;
use dfs_core::limit::{INODE_RESERVATIONS_MAX, RESERVED_INODES};

/// Creates an empty file with an inode id that the client chose.
fn create_as(machine: &mut Machine, text: &str, id: InodeId) -> Result<InodeId, Refusal> {
    let target = CommitTarget::Path(path(text), NewInode { id: Some(id), ..new_inode() });
    Ok(machine.once(CheckedCommit::whole(target, Expect::Absent, 0))?.file.inode)
}

#[test]
fn the_ids_of_what_is_gone_are_not_used_again() {
    let mut machine = Machine::checked();
    let mut inodes = BTreeSet::new();
    let mut commits = BTreeSet::new();

    for round in 0..6 {
        let file = machine.upload("d/a", 1);
        let edited = machine.send(write(&file, 0..1)).unwrap();
        assert!(inodes.insert(file.inode) && inodes.insert(machine.inode("d")));
        assert!(commits.insert(file.commit) && commits.insert(edited.commit));

        machine.remove("d/a");
        machine.wait(delete_grace_ms());
        machine.reclaim_all();
        if round % 2 == 1 {
            recover(&mut machine, 0);
        }
    }
}

/// Revisions that a recovery from a backup lost stay unknown, and their ids are never reused.
#[test]
fn a_revision_of_a_lost_history_is_not_found() {
    let (mut machine, original) = with_100_byte_file_a();
    let mut lost_history = machine.clone();
    let lost_edit = lost_history.send(write(&original, 0..10)).unwrap();
    let lost_file = lost_history.upload("b", 1);
    recover(&mut machine, 1_800_000_000);

    // Checks that the lost revisions cannot be read, copied or edited, while the original is
    // readable.
    let check = |machine: &mut Machine| {
        for file in [&lost_edit, &lost_file] {
            assert_eq!(machine.byte_origins(file), Err(Refusal::NotFound));
            assert_eq!(machine.find(&FileTarget::Revision(file.revision())), Ok(None));
            assert_eq!(machine.send(copy_of(file, "copy", Expect::Any)), Err(Refusal::NotFound));
        }
        assert_eq!(machine.by_id(lost_file.inode), Err(Refusal::NotFound));
        assert_eq!(machine.send(write(&lost_edit, 0..1)), Err(Refusal::Replaced));
        assert_eq!(machine.send(merge_of(&lost_edit, 0..100)), Err(Refusal::Replaced));
        assert!(machine.byte_origins(&original).is_ok());
    };
    check(&mut machine);

    // Repeat the steps of the lost history. They must not reuse its ids.
    let repeated_edit = machine.send(write(&original, 0..10)).unwrap();
    machine.upload("b", 1);
    check(&mut machine);

    machine.send(rewrite(&repeated_edit, 1)).unwrap();
    check(&mut machine);
}

#[test]
fn a_reserved_id_can_be_used_once_and_only_by_its_client() {
    let (mut machine, file) = with_100_byte_file_a();
    let ids = machine.once(ReserveInodes).unwrap();
    assert_eq!(ids.end.0 - ids.start.0, RESERVED_INODES);
    assert!(machine.upload("d/chosen", 0).inode >= ids.end);

    for id in [InodeId::ROOT, file.inode, InodeId(ids.start.0 - 1), ids.end, InodeId(u64::MAX)] {
        assert_eq!(create_as(&mut machine, "b", id), Err(Refusal::InodeNotReserved), "{id}");
    }

    machine.grant("/", access::user("stranger"), "all").unwrap();
    machine.user = "stranger";
    assert_eq!(create_as(&mut machine, "b", ids.start), Err(Refusal::InodeNotReserved));

    // Back as the user who reserved the ids.
    machine.user = "client";
    assert_eq!(create_as(&mut machine, "a", ids.start), Err(Refusal::NameExists));
    assert_eq!(create_as(&mut machine, "b", ids.start), Ok(ids.start), "a refusal does not use it");
    assert_eq!(create_as(&mut machine, "c", ids.start), Err(Refusal::InodeNotReserved));

    // The id stays used even after its file is freed.
    machine.remove("b");
    machine.wait(delete_grace_ms());
    machine.reclaim_all();
    assert_eq!(create_as(&mut machine, "b", ids.start), Err(Refusal::InodeNotReserved));
}

#[test]
fn a_reservation_ends_when_it_is_used_up() {
    let mut machine = Machine::with_nodes(3);
    let ids = machine.once(ReserveInodes).unwrap();

    for id in (ids.start.0..ids.end.0).rev() {
        assert_eq!(machine.row_count(INODE_RESERVATIONS.number()), 1);
        create_as(&mut machine, &id.to_string(), InodeId(id)).unwrap();
    }

    assert_eq!(machine.row_count(INODE_RESERVATIONS.number()), 0);
    assert_eq!(create_as(&mut machine, "again", ids.start), Err(Refusal::InodeNotReserved));
    consistency::check(&machine.state);
}

#[test]
fn the_oldest_reservation_of_a_user_ends_if_it_has_too_many() {
    let mut machine = Machine::with_nodes(3);
    let [oldest, second] = [(); 2].map(|()| machine.once(ReserveInodes).unwrap().start);

    // Push both users over the limit. Each loses only its own oldest reservation.
    for user in ["mallory", ADMIN] {
        machine.user = user;
        machine.once(ReserveInodes).unwrap();
        let key = (user.to_owned(), inspect::Resource::InodeReservations);
        machine.tamper(|state| ALLOTMENTS.put(state, key, &INODE_RESERVATIONS_MAX));
        machine.once(ReserveInodes).unwrap();
    }

    assert_eq!(create_as(&mut machine, "a", oldest), Err(Refusal::InodeNotReserved));
    assert_eq!(create_as(&mut machine, "a", second), Ok(second));
}

#[test]
fn a_recovery_ends_all_reservations() {
    let mut machine = Machine::checked();
    let early_ids = machine.once(ReserveInodes).unwrap();
    // The clone plays the changes that the recovery loses. It may have used any reserved id.
    let mut lost_history = machine.clone();
    create_as(&mut lost_history, "lost", early_ids.start).unwrap();
    let late_ids = lost_history.once(ReserveInodes).unwrap();

    recover(&mut machine, 0);
    for id in [early_ids.start, late_ids.start] {
        assert_eq!(create_as(&mut machine, "other", id), Err(Refusal::InodeNotReserved));
    }
    assert!(machine.once(ReserveInodes).unwrap().start >= late_ids.end);
}
