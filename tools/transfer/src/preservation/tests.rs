use super::*;
use dfs_core::wire::metadata::{Acl, ExtendedAttributes};

const ROOT: u32 = 0;
const ALICE: u32 = 1001;
const BOB: u32 = 1002;

/// Returns a file whose group has the same number as its user.
fn file(user: u32, mode: u32) -> EntryAttributes {
    EntryAttributes {
        mode: Some(mode.into()),
        owner: Some(FileOwner { user, group: user }),
        extended: Some(ExtendedAttributes::default()),
        ..EntryAttributes::default()
    }
}

/// Returns a private file that user 77 can read and write through an ACL.
fn shared_file(user: u32) -> EntryAttributes {
    let mut file = file(user, 0o600);
    file.set_acl(&Acl { owner: 6, users: vec![(77, 6)], mask: Some(6), ..Acl::default() });
    file
}

fn download_by(user: u32, is_archive: bool) -> Preservation {
    let ids = FileOwner { user, group: user };
    let fidelity = if is_archive { Fidelity::Archive } else { Fidelity::Plain };
    Preservation {
        user: LocalUser { ids, supplementary_groups: Vec::new() },
        ..Preservation::new(Direction::Download(SaveOptions::default()), fidelity)
    }
}

#[test]
fn only_an_archive_changes_an_existing_root() {
    let source = file(ALICE, 0o755);
    let home = file(BOB, 0o700);

    for direction in [Direction::Upload, Direction::WithinCluster, Direction::BetweenClusters] {
        for (is_archive, expected) in [(false, &home), (true, &source)] {
            let fidelity = if is_archive { Fidelity::Archive } else { Fidelity::Plain };
            let rules = Preservation::new(direction, fidelity).for_mirror();
            let goal = rules.of_directory(&"".into(), &source, &home, TargetDirectory::Existing);
            assert_eq!(goal.attributes, *expected);
            assert_eq!(goal.omissions.owners, 0);
        }
    }
}

#[test]
fn an_existing_root_closes_only_to_those_whom_its_source_keeps_out() {
    let directory = |user, mode| EntryAttributes { is_directory: true, ..file(user, mode) };
    let copy = |source_mode, current: EntryAttributes| {
        let source = directory(BOB, source_mode);
        let rules = download_by(BOB, false);
        let goal = rules.of_directory(&"".into(), &source, &current, TargetDirectory::Existing);
        (u32::from(goal.attributes.mode.unwrap()), goal.omissions.directory_modes)
    };

    assert_eq!(copy(0o750, directory(BOB, 0o2775)), (0o2770, 0));
    assert_eq!(copy(0o700, directory(BOB, 0o1777)), (0o1777, 1));
    assert_eq!(copy(0o700, directory(ALICE, 0o777)), (0o777, 1));
}

#[test]
fn a_file_of_another_user_is_replaced_if_its_source_became_private() {
    let rules = download_by(BOB, false);
    for (owner, needs_new_file) in [(BOB, false), (ALICE, true)] {
        let current = file(owner, 0o644);
        let goal = rules.of_existing(&file(BOB, 0o700), &current);
        assert_eq!(goal, file(owner, 0o600));
        assert_eq!(rules.cannot_close(&current, &goal), needs_new_file);
    }
}

#[test]
fn a_mirror_sets_the_mode_but_makes_no_program_of_another_user() {
    let rules = Preservation::new(Direction::WithinCluster, Fidelity::Plain).for_mirror();
    assert_eq!(rules.of_existing(&file(ALICE, 0o4755), &file(BOB, 0o700)), file(BOB, 0o755));
}

#[test]
fn a_mirror_keeps_an_acl_in_effect_only_if_the_source_has_it_too() {
    let rules = Preservation::new(Direction::Upload, Fidelity::Plain).for_mirror();
    let target = shared_file(ALICE);

    assert_eq!(rules.of_existing(&target, &target), target);
    assert_eq!(rules.of_existing(&file(ALICE, 0o600), &target).acl().unwrap().mask, Some(0));
}

#[test]
fn an_upload_adds_no_permission_for_another_group_and_reports_that() {
    let direction = Direction::Upload;
    let rules = Preservation { direction, ..download_by(ALICE, false) }.for_mirror();
    let source = file(ALICE, 0o774);

    for (owner, expected_mode, omitted_owners) in [(ALICE, 0o774, 0), (BOB, 0o764, 1)] {
        let goal = rules.of_existing(&source, &file(owner, 0o620));
        assert_eq!(goal, file(owner, expected_mode));
        assert_eq!(rules.omissions(&source, Some(&goal)).owners, omitted_owners);
    }
}

#[test]
fn a_replaced_local_file_allows_no_more_than_the_old_file_or_the_source() {
    let replace = |source: EntryAttributes, old: EntryAttributes| {
        download_by(BOB, false).of_replacement(&source, &old, &file(BOB, 0o600))
    };

    assert_eq!(replace(file(BOB, 0o600), file(BOB, 0o4755)), file(BOB, 0o600));
    assert_eq!(replace(file(BOB, 0o666), shared_file(BOB)), shared_file(BOB));
    assert_eq!(replace(file(BOB, 0o666), file(ALICE, 0o660)), file(BOB, 0o600));
}

#[test]
fn an_owner_that_cannot_be_set_closes_the_file_and_is_reported() {
    let source = file(ALICE, 0o640);
    let rules = download_by(BOB, true);
    assert_eq!(rules.of_new(&source, &file(BOB, 0o600)), file(BOB, 0o600));
    assert_eq!(rules.omissions(&source, None), Omissions { owners: 1, ..Omissions::default() });

    assert_eq!(download_by(ROOT, true).of_new(&source, &file(ROOT, 0o600)), source);
}

#[test]
fn an_archived_program_is_set_user_id_only_for_its_own_user() {
    let direction = Direction::Download(SaveOptions { privileged: true, ..SaveOptions::default() });
    let rules = Preservation { direction, ..download_by(BOB, true) };

    assert_eq!(rules.of_new(&file(ALICE, 0o4755), &file(BOB, 0o600)), file(BOB, 0o755));
    assert_eq!(rules.of_new(&file(BOB, 0o4755), &file(BOB, 0o600)), file(BOB, 0o4755));
}

#[test]
fn an_unfinished_copy_gives_nothing_to_the_users_of_an_inherited_acl() {
    let rules = Preservation::new(Direction::Upload, Fidelity::Archive);
    assert_eq!(rules.initial(&file(ALICE, 0o660)).mode, Some(0o600.into()));
    assert_eq!(rules.initial(&file(ALICE, 0o644)).mode, Some(0o644.into()));
}
