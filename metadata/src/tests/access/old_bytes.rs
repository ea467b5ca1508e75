//! Who may read overwritten bytes, and who may change how a shared blob is stored.

use super::*;
use crate::tests::class::join_with;
use dfs_core::model::{AppliedClass, ApplyClass, SetClass, SetReplication};
use dfs_core::placement::class::{ClassPreference, DiskClass};
use dfs_core::wire::metadata::PermitRead;
use std::ops::Range;

/// Returns a cluster with the file `home/alice/d/f`, and a directory `shared` that mallory can read.
fn with_file() -> (Machine, FileInfo) {
    let (mut machine, _) = with_homes();
    machine.share("shared", "mallory", "list,read");
    let file = machine.send(new_file("home/alice/d/f", Expect::Absent, 30)).unwrap();
    (machine, file)
}

/// What a user's tokens for a blob cover.
#[derive(Debug, PartialEq)]
enum Tokens {
    Refused,
    ChecksOnly,
    WholeBlob,
}

fn tokens(machine: &Machine, user: &str, inode: InodeId, blob: Option<BlobNumber>) -> Tokens {
    let request = LocateGroups { inode, blob: blob.unwrap(), first: GroupIndex(0), limit: 1 };
    match machine.query_as(user, |access| crate::locate(access, &request)) {
        Ok(groups) if groups[0].is_concealed() => Tokens::ChecksOnly,
        Ok(_) => Tokens::WholeBlob,
        Err(_) => Tokens::Refused,
    }
}

/// Returns the ranges of `blob` that mallory gets a permit for, by reading a whole revision.
fn permitted(
    machine: &Machine,
    revision: Revision,
    blob: Option<BlobNumber>,
) -> Option<Vec<Range<u32>>> {
    let request = PermitRead { revision, spans: vec![(0..1000).into()], needs_rebuild: false };
    let permit = machine.query_as("mallory", |access| crate::permit_read(access, &request)).ok()?;
    let chunks = permit.chunks.into_iter().filter(|chunk| Some(chunk.group.blob.number) == blob);
    Some(chunks.flat_map(|chunk| chunk.ranges).collect())
}

fn can_list_extents(machine: &Machine, user: &str, file: &FileInfo) -> bool {
    let request = ListExtents { revision: file.revision(), span: (0..30).into() };
    machine.query_as(user, |access| crate::list_extents(access, &request)).is_ok()
}

fn mallory_can_copy(machine: &mut Machine, file: &FileInfo) -> bool {
    let copy = copy_of(file, "home/mallory/copy", Expect::Any);
    machine.as_user("mallory", |machine| machine.once(copy)).is_ok()
}

/// Sets a directory's class, and applies it to one of its files.
fn change_class(
    machine: &mut Machine,
    user: &'static str,
    file: &str,
    class: ClassPreference,
) -> AppliedClass {
    let target = by_name(file.rsplit_once('/').unwrap().0);
    machine.as_user(user, |machine| {
        machine.once(SetClass { target, class: Some(class) }).unwrap();
        machine.apply(ApplyClass { files: vec![path(file)], ..ApplyClass::default() }).unwrap()
    })
}

fn blob_of(machine: &Machine, file: &FileInfo) -> crate::record::BlobRecord {
    BLOBS.referred(&machine.state, file.blob.unwrap()).unwrap()
}

#[test]
fn a_move_a_link_or_a_new_grant_does_not_share_an_edited_revision() {
    let ways: [fn(&mut Machine, InodeId); 4] = [
        |machine, _| drop(machine.once(move_of("home/alice/d/f", "shared/f")).unwrap()),
        |machine, _| drop(machine.once(move_of("home/alice/d", "shared/d")).unwrap()),
        |machine, _| drop(machine.grant("home/alice/d", user("mallory"), "all").unwrap()),
        |machine, inode| {
            machine.link(inode, "home/alice/e/f").unwrap();
            machine.grant("home/alice/e", user("mallory"), "read").unwrap();
        },
    ];

    for (number, share) in ways.into_iter().enumerate() {
        let (mut machine, secret) = with_file();
        let edited = machine.send(write(&secret, 0..30)).unwrap();
        share(&mut machine, secret.inode);

        assert!(can_list_extents(&machine, "mallory", &edited), "way {number}");
        assert!(!can_list_extents(&machine, "mallory", &secret), "way {number}");
        assert!(!mallory_can_copy(&mut machine, &secret), "way {number}");
        assert_eq!(permitted(&machine, secret.revision(), secret.blob), None);
        assert_eq!(tokens(&machine, "mallory", secret.inode, secret.blob), Tokens::Refused);

        // A later edit where she can read it does not open the earlier one.
        machine.send(write(&edited, 0..5)).unwrap();
        assert!(can_list_extents(&machine, "mallory", &edited), "way {number}");
        assert_ne!(tokens(&machine, "mallory", secret.inode, secret.blob), Tokens::WholeBlob);
    }
}

#[test]
fn a_read_survives_an_edit_and_a_rename_but_a_copy_needs_history() {
    let (mut machine, file) = with_file();
    machine.grant("home/alice", user("mallory"), "read-current").unwrap();
    machine.send(write(&file, 0..30)).unwrap();
    machine.once(move_of("home/alice/d/f", "home/alice/g")).unwrap();

    assert!(can_list_extents(&machine, "mallory", &file));
    assert_eq!(permitted(&machine, file.revision(), file.blob), Some(vec![0..30; 1]));
    assert!(!mallory_can_copy(&mut machine, &file));

    machine.grant("home/alice", user("mallory"), "read").unwrap();
    assert!(mallory_can_copy(&mut machine, &file));
}

#[test]
fn only_a_right_from_before_a_removal_lets_a_read_go_on() {
    let removals: [fn(&mut Machine, &FileInfo); 3] = [
        |machine, file| drop(machine.send(write(file, 0..30)).unwrap()),
        |machine, file| drop(machine.send(rewrite(file, 9)).unwrap()),
        |machine, _| {
            machine.once(DeleteFile { path: path("home/alice/d/f"), expected: None }).unwrap();
        },
    ];
    let admissions: [fn(&mut Machine); 2] = [
        |machine| drop(machine.grant("home/alice", user("mallory"), "read-current").unwrap()),
        |machine| drop(machine.set_member("team", "mallory", true).unwrap()),
    ];

    for (number, remove) in removals.into_iter().enumerate() {
        for admit in admissions {
            let (mut late, file) = with_file();
            late.grant("home/alice", group("team"), "read-current").unwrap();
            let mut early = late.clone();

            admit(&mut early);
            early.wait(1000);
            remove(&mut early, &file);
            assert!(can_list_extents(&early, "mallory", &file), "removal {number}");

            remove(&mut late, &file);
            late.wait(1000);
            admit(&mut late);
            assert!(!can_list_extents(&late, "mallory", &file), "removal {number}");
            let tokens = tokens(&late, "mallory", file.inode, file.blob);
            assert_eq!(tokens, Tokens::Refused, "removal {number}");
        }
    }
}

#[test]
fn the_blob_of_an_old_version_is_located_only_where_it_was_replaced() {
    let (mut machine, secret) = with_file();
    let rewritten = machine.send(rewrite(&secret, 9)).unwrap();
    machine.grant("shared", user("alice"), "all").unwrap();
    machine.once(move_of("home/alice/d/f", "shared/f")).unwrap();

    assert_eq!(tokens(&machine, "mallory", secret.inode, rewritten.blob), Tokens::WholeBlob);
    assert_eq!(tokens(&machine, "mallory", secret.inode, secret.blob), Tokens::Refused);
    assert_eq!(tokens(&machine, "alice", secret.inode, secret.blob), Tokens::WholeBlob);
}

#[test]
fn a_reader_gets_only_the_bytes_that_the_file_still_has() {
    type Edit = fn(&FileInfo) -> CheckedCommit;
    let edits: [(Edit, &[(u32, u32)]); 4] = [
        (|file| write(file, 10..20), &[(0, 10), (20, 30)]),
        (|file| punch(file, 0..7), &[(7, 30)]),
        (|file| Commit { size: 12, ..write(file, 0..0) }, &[(0, 12)]),
        // The file still has 30 bytes of the blob, but ten of them twice.
        (|file| copy_range(file, 0, file, 20..30), &[(0, 20)]),
    ];

    for (edit, visible) in edits {
        let visible = Some(visible.iter().map(|(start, end)| *start..*end).collect());
        let (mut machine, file) = with_file();
        let edited = machine.send(edit(&file)).unwrap();
        machine.grant("home/alice/d", user("mallory"), "list,read").unwrap();
        let snapshot = machine.take_snapshot("home/alice/d", "s").unwrap();
        let in_snapshot = Revision { inode: file.inode.in_snapshots(), commit: snapshot.number };

        for revision in [edited.revision(), in_snapshot] {
            assert_eq!(tokens(&machine, "alice", revision.inode, file.blob), Tokens::WholeBlob);
            assert_eq!(tokens(&machine, "mallory", revision.inode, file.blob), Tokens::ChecksOnly);
            assert_eq!(permitted(&machine, revision, file.blob), visible);
        }
    }
}

#[test]
fn a_batch_locates_blobs_in_snapshots_until_it_has_searched_too_many_snapshots() {
    const SNAPSHOTS: usize = 16;
    let (mut machine, file) = with_file();
    let other = machine.send(new_file("home/alice/d/g", Expect::Absent, 30)).unwrap();
    for number in 0..SNAPSHOTS {
        machine.take_snapshot("home/alice/d", &format!("s{number}")).unwrap();
    }

    // Each request for the other file's blob searches all snapshots in vain.
    let own = FileBlob { inode: file.inode.in_snapshots(), blob: file.blob.unwrap() };
    let foreign = FileBlob { blob: other.blob.unwrap(), ..own };
    let searches_max = dfs_core::limit::SNAPSHOTS_MAX / SNAPSHOTS;

    for (user, searches, expected_blobs) in [
        ("alice", searches_max - 1, vec![own]),
        ("alice", searches_max, vec![]),
        ("mallory", 0, vec![]),
    ] {
        let request = LocateBlobs { blobs: [vec![foreign; searches], vec![own]].concat() };
        let locations =
            machine.query_as(user, |access| crate::locate_blobs(access, &request)).unwrap();
        assert_eq!(Vec::from_iter(locations.into_keys()), expected_blobs, "{user} {searches}");
    }
}

/// The versions use as many bytes as the blob has, in more extents than the leader reads.
#[test]
fn repeated_bytes_do_not_make_up_for_hidden_ones_among_many_extents() {
    let (mut machine, _) = with_file();
    let file = machine.send(new_file("home/alice/d/large", Expect::Absent, 300)).unwrap();
    let first_byte =
        |offset| EditedRange { span: (offset..offset + 1).into(), source: RangeSource::Base(0) };
    let ranges = Vec::from_iter((0..300).map(first_byte));

    let copy =
        Commit { ranges: ranges.clone(), ..copy_of(&file, "home/alice/d/copy", Expect::Any) };
    let edit = Commit { ranges, ..copy_range(&file, 0, &file, 0..300) };
    machine.grant("home/alice/d", user("mallory"), "list,read").unwrap();
    for commit in [copy, edit] {
        let repeating = machine.send(commit).unwrap();
        assert_eq!(tokens(&machine, "mallory", repeating.inode, file.blob), Tokens::ChecksOnly);
    }
}

#[test]
fn a_blob_without_hidden_bytes_needs_no_permit() {
    let (mut machine, file) = with_file();
    machine.grant("home/alice", user("mallory"), "read").unwrap();
    machine.send(append("home/alice/d/f", 9)).unwrap();
    assert_eq!(tokens(&machine, "mallory", file.inode, file.blob), Tokens::WholeBlob);
}

#[test]
fn storage_nodes_of_level_4_get_tokens_that_they_know() {
    let mut machine = Machine::at_level(FormatLevel::BASE, 3);
    machine.share("shared", "mallory", "read");
    let file = machine.send(new_file("shared/f", Expect::Absent, 30)).unwrap();
    machine.send(write(&file, 10..20)).unwrap();
    assert_eq!(tokens(&machine, "mallory", file.inode, file.blob), Tokens::WholeBlob);
}

#[test]
fn a_shared_blob_moves_to_hdds_only_for_a_manager_of_all_its_files() {
    use ClassPreference::{Hdd, Ssd};
    let (mut machine, file) = with_file();
    join_with(&mut machine, 2, "", DiskClass::Hdd);
    machine.grant("home/alice", user("mallory"), "read").unwrap();
    assert!(mallory_can_copy(&mut machine, &file));

    for (user, name, class, expected, shared_blobs) in [
        ("mallory", "home/mallory/copy", Hdd, DiskClass::Ssd, 1),
        ("alice", "home/alice/d/f", Hdd, DiskClass::Ssd, 1),
        (ADMIN, "home/alice/d/f", Hdd, DiskClass::Hdd, 0),
        // Only the original can take the blob back to SSDs.
        ("mallory", "home/mallory/copy", Ssd, DiskClass::Hdd, 1),
        ("alice", "home/alice/d/f", Ssd, DiskClass::Ssd, 0),
    ] {
        let result = change_class(&mut machine, user, name, class);
        assert_eq!(blob_of(&machine, &file).class(), expected, "{user} {class}");
        assert_eq!(*result.shared_blobs, shared_blobs, "{user} {class}");
    }

    // A snapshot is a reference too.
    machine.take_snapshot("home/alice", "s").unwrap();
    machine.remove("home/alice/d/f");
    machine.reclaim_all();
    change_class(&mut machine, "mallory", "home/mallory/copy", Hdd);
    assert_eq!(blob_of(&machine, &file).class(), DiskClass::Ssd);
}

#[test]
fn the_leader_protects_the_class_of_a_shared_blob_at_level_4() {
    let mut machine = Machine::at_level(FormatLevel::BASE, 3);
    join_with(&mut machine, 2, "", DiskClass::Hdd);
    machine.share("own", "mallory", "all");
    machine.once(SetClass { target: by_name("own"), class: Some(ClassPreference::Hdd) }).unwrap();
    let file = machine.upload("other/f", 0);
    let file = machine.send(rewrite(&file, 30)).unwrap();
    machine.once(copy_of(&file, "own/copy", Expect::Any)).unwrap();

    let request = ApplyClass { files: vec![path("own/copy")], ..ApplyClass::default() };
    let proposal = Proposal::from(request);
    assert!(proposal.is_laxer_at_level_4());
    let outcome = machine.query_as("mallory", |access| proposal.check(access));
    assert!(matches!(outcome, Err(Refusal::AccessDenied { right: Right::Manage, .. })));
}

#[test]
fn a_shared_blob_keeps_the_copies_that_other_users_need() {
    let (mut machine, file) = with_file();
    let lower = |machine: &mut Machine, text| {
        let request = SetReplication { target: by_name(text), copies: Some(1) };
        machine.as_user("mallory", |machine| machine.once(request)).unwrap();
    };
    machine.grant("home/alice", user("mallory"), "read").unwrap();
    assert!(mallory_can_copy(&mut machine, &file));

    lower(&mut machine, "home/mallory/copy");
    machine.remove("home/mallory/copy");
    machine.reclaim_all();
    assert_eq!(blob_of(&machine, &file).copies(), 3);

    // The file's old version stays with alice when the file moves to mallory.
    let same_bytes =
        Commit { base: Some(file.revision()), ranges: Vec::new(), ..rewrite(&file, 30) };
    machine.once(same_bytes).unwrap();
    machine.once(move_of("home/alice/d/f", "home/mallory/f")).unwrap();
    lower(&mut machine, "home/mallory/f");
    assert_eq!(blob_of(&machine, &file).copies(), 3);
}
