use super::super::tests::TestEvidence;
use super::super::tests::state::{DELETED, DIRECTORY, FILE, directory, extent, link, linked, trash_key, version};
use super::*;
use dfs_core::id::{BlobNumber, CommitNumber, GroupIndex};
use dfs_core::meta::inspect::{BlobState, InodeBody, VersionId};
use dfs_core::quorum::Redundancy;

fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
    let mut test = TestEvidence::consistent();
    assert!(NameTreeIsConsistent.check(&test.evidence()).unwrap() > 0);
    test.change_tables(change);
    NameTreeIsConsistent.check(&test.evidence()).is_err()
}

#[test]
fn each_name_leads_to_a_file_that_lists_it() {
    let named = |inode| {
        fails(|state| {
            state.file_entries.insert((DIRECTORY, "b".into()), inode);
            state.directory_mut(DIRECTORY).entries = 2;
        })
    };
    assert!(named(FILE) && named(DELETED) && named(DIRECTORY) && named(InodeId(99)));
    assert!(fails(|state| state.inode_mut(DELETED).place = linked(DIRECTORY, "b")), "no entry");
}

#[test]
fn a_file_counts_and_lists_its_names() {
    let with_link = |count, listed: &[&str]| {
        fails(|state| {
            state.file_entries.insert((DIRECTORY, "b".into()), FILE);
            state.directory_mut(DIRECTORY).entries = 2;
            state.inode_mut(FILE).place = InodePlace::Linked { first: link(DIRECTORY, "a"), count };
            state.links.extend(listed.iter().map(|name| (FILE, DIRECTORY, (*name).into())));
        })
    };
    assert!(!with_link(2, &["b"]));
    assert!(with_link(1, &["b"]) && with_link(3, &["b"]) && with_link(2, &[]) && with_link(2, &["c"]));
    assert!(with_link(3, &["a", "b"]) && with_link(3, &["b", "c"]));
}

#[test]
fn each_directory_has_one_entry_and_is_kept_or_not_empty() {
    let (new, entry) = (InodeId(7), |parent| (parent, "e".into()));
    let empty = |is_kept| {
        fails(|state| {
            state
                .inodes
                .insert(new, directory(linked(InodeId::ROOT, "e"), DirectoryState { is_kept, ..Default::default() }));
            state.directory_entries.insert(entry(InodeId::ROOT), new);
            let root = state.directory_mut(InodeId::ROOT);
            (root.entries, root.subdirectories) = (2, 2);
        })
    };
    assert!(!empty(true) && empty(false));
    let one = DirectoryState { entries: 1, subdirectories: 1, longest: 9, ..Default::default() };
    assert!(fails(|state| state.inodes.insert(new, directory(linked(InodeId::ROOT, "e"), one))), "no entry");
    assert!(fails(|state| state.directory_entries.insert(entry(InodeId::ROOT), new)), "no record");
    assert!(fails(|state| state.inodes.remove(&InodeId::ROOT)), "a root with entries has a record");
    assert!(
        fails(|state| {
            state.inodes.insert(new, directory(linked(new, "e"), one));
            state.directory_entries.insert(entry(new), new);
        }),
        "in itself"
    );
    assert!(!fails(|state| *state = StateTables::default()));
}

#[test]
fn a_directory_counts_its_entries() {
    assert!(fails(|state| state.directory_mut(DIRECTORY).entries = 2));
    assert!(fails(|state| state.directory_mut(DIRECTORY).subdirectories = 1));
}

#[test]
fn a_directorys_length_bound_is_high_enough() {
    let longest = |inode, length| fails(|state| state.directory_mut(inode).longest = length);
    assert!(!longest(DIRECTORY, 1) && longest(DIRECTORY, 0));
    assert!(!longest(InodeId::ROOT, 6) && longest(InodeId::ROOT, 5) && longest(InodeId::ROOT, 40_000));
}

#[test]
fn what_has_no_name_has_its_item_of_the_trash() {
    assert!(fails(|state| state.trash.remove(&trash_key(0))), "a file");
    assert!(fails(|state| state.trash.remove(&trash_key(1))), "a version");
    assert!(fails(|state| state.inode_mut(DELETED).place = InodePlace::Trash(trash_key(1))), "another item");
    assert!(fails(|state| state.inode_mut(DELETED).place = InodePlace::Root));
    assert!(fails(|state| state.old_versions.clear()));
    assert!(!fails(|state| state.inodes.remove(&DELETED)));
}

#[test]
fn extents_are_within_their_file_and_blob() {
    let with = |extents: &[_]| fails(|state| state.set_extents(FILE, extents));
    assert!(!with(&[extent(0..100, (1, 0), 3)]) && !with(&[extent(0..9, (1, 0), 3), extent(20..30, (1, 0), 4)]));
    assert!(with(&[extent(1..101, (1, 0), 3)]) && with(&[extent(0..100, (1, 1), 3)]));
    assert!(with(&[extent(0..100, (1, 0), 2)]) && with(&[extent(0..9, (1, 0), 3), extent(8..30, (1, 0), 4)]));
    let edited = |wrong: fn(&mut crate::cluster::inspect::StateTables)| {
        fails(|state| (state.change(FILE, 4, &[extent(9..100, (1, 9), 3)], &[extent(0..9, (1, 0), 3)]), wrong(state)))
    };
    assert!(!edited(|_| ()));
    assert!(edited(|state| state.ranges.clear()) && edited(|state| state.shares.clear()));
    assert!(edited(|state| state.displaced.clear()) && edited(|state| state.changes.clear()));
    assert!(fails(|state| state.extents.insert((CommitNumber(9), 1), extent(0..1, (1, 0), 9))), "of no version");
}

#[test]
fn a_blob_has_exactly_the_users_that_refer_to_it() {
    let (blob, deleted) = (BlobNumber(1), VersionId { inode: DELETED, created: CommitNumber(2) });
    let shares = |state: &mut StateTables| *state.version_mut(DELETED) = version(2, Some((1, 100)));
    assert!(fails(shares), "a user is missing");
    assert!(fails(|state| state.uses.insert((blob, deleted))), "a user does not refer to it");
    assert!(!fails(|state| {
        shares(state);
        state.uses.insert((blob, deleted))
    }));
    assert!(fails(|state| state.blob_mut(1).state = BlobState::Freed { position: 0 }), "it is freed");
    assert!(
        fails(|state| {
            *state.version_mut(FILE) = version(3, None);
            state.blob_mut(1).state = BlobState::Stored { length: 100, first_user: None };
        }),
        "it is not freed"
    );
}

#[test]
fn a_blob_has_the_redundancy_of_its_files() {
    let asks = |copies| {
        fails(|state| {
            state.inode_mut(FILE).body = InodeBody::File(version(3, Some((1, 100))), Redundancy::Copies(copies))
        })
    };
    assert!(!asks(2) && asks(4));
}

#[test]
fn a_file_has_all_of_its_chunks() {
    let with_size = |size, length| {
        fails(|state| {
            state.version_mut(FILE).size = size;
            let BlobState::Stored { length: stored, .. } = &mut state.blob_mut(1).state else { panic!("it is stored") };
            *stored = length;
        })
    };
    assert!(with_size(70_000, 70_000) && with_size(0, 0) && with_size(101, 100) && with_size(99, 100));
    assert!(fails(|state| state.groups.remove(&(BlobNumber(1), GroupIndex(0)))), "without its group");
    assert!(
        fails(|state| {
            let BlobState::Open(open) = &mut state.blob_mut(2).state else { panic!("it is open") };
            open.reported = 2;
        }),
        "an upload with a wrong count"
    );
}
