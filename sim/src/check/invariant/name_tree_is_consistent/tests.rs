use super::super::tests::TestEvidence;
use super::super::tests::state::{
    DELETED, DIRECTORY, FILE, blob_version, directory, empty_version, extent, link, linked,
    trash_key,
};
use super::*;
use crate::cluster::inspect::StateTables;
use dfs_core::placement::quorum::Redundancy;
use dfs_core::types::id::{BlobNumber, CommitNumber, GroupIndex, InodeId};
use dfs_metadata::inspect::{BlobState, DirectoryState, InodeBody, InodePlace, VersionId};

/// Returns whether the invariant fails after `change` is applied to a consistent state.
fn fails<R>(change: impl FnOnce(&mut StateTables) -> R) -> bool {
    let mut test = TestEvidence::consistent();
    assert!(NameTreeIsConsistent.check(&test.evidence()).unwrap() > 0);

    test.change_tables(change);
    NameTreeIsConsistent.check(&test.evidence()).is_err()
}

/// The invariant fails unless directory entries and the names recorded in inodes match.
#[test]
fn each_name_leads_to_a_file_that_lists_it() {
    // Adds an entry `b` that the inode does not list, and returns whether the invariant fails.
    let fails_with_entry = |inode| {
        fails(|state| {
            state.file_entries.insert((DIRECTORY, "b".into()), inode);
            state.directory_mut(DIRECTORY).entries = 2;
        })
    };

    assert!(
        fails_with_entry(FILE)
            && fails_with_entry(DELETED)
            && fails_with_entry(DIRECTORY)
            && fails_with_entry(InodeId(99))
    );
    assert!(fails(|state| state.inode_mut(DELETED).place = linked(DIRECTORY, "b")), "no entry");
}

#[test]
fn a_file_counts_and_lists_its_names() {
    // Gives the file `d/a` a second entry `d/b`, and records this link count and these extra names.
    // Only a count of 2 with the name `b` is consistent.
    let fails_with_links = |count, extra_names: &[&str]| {
        fails(|state| {
            state.file_entries.insert((DIRECTORY, "b".into()), FILE);
            state.directory_mut(DIRECTORY).entries = 2;
            state.inode_mut(FILE).place = InodePlace::Linked { first: link(DIRECTORY, "a"), count };
            state.links.extend(extra_names.iter().map(|name| (FILE, DIRECTORY, (*name).into())));
        })
    };

    assert!(!fails_with_links(2, &["b"]));
    assert!(
        fails_with_links(1, &["b"])
            && fails_with_links(3, &["b"])
            && fails_with_links(2, &[])
            && fails_with_links(2, &["c"])
    );
    assert!(fails_with_links(3, &["a", "b"]) && fails_with_links(3, &["b", "c"]));
}

/// Each directory needs an entry in its parent, and may be empty only if `is_kept` is set.
#[test]
fn each_directory_has_one_entry_and_is_kept_or_not_empty() {
    let new_inode = InodeId(7);
    let entry = |parent| (parent, "e".into());
    let fails_when_empty = |is_kept| {
        fails(|state| {
            state.inodes.insert(
                new_inode,
                directory(
                    linked(InodeId::ROOT, "e"),
                    DirectoryState { is_kept, ..Default::default() },
                ),
            );
            state.directory_entries.insert(entry(InodeId::ROOT), new_inode);
            let root = state.directory_mut(InodeId::ROOT);
            root.entries = 2;
            root.subdirectories = 2;
        })
    };
    assert!(!fails_when_empty(true) && fails_when_empty(false));

    let one_subdirectory =
        DirectoryState { entries: 1, subdirectories: 1, longest: 9, ..Default::default() };
    assert!(
        fails(|state| state
            .inodes
            .insert(new_inode, directory(linked(InodeId::ROOT, "e"), one_subdirectory))),
        "no entry"
    );
    assert!(
        fails(|state| state.directory_entries.insert(entry(InodeId::ROOT), new_inode)),
        "no record"
    );
    assert!(fails(|state| state.inodes.remove(&InodeId::ROOT)), "a root with entries has a record");
    assert!(
        fails(|state| {
            state.inodes.insert(new_inode, directory(linked(new_inode, "e"), one_subdirectory));
            state.directory_entries.insert(entry(new_inode), new_inode);
        }),
        "in itself"
    );
    assert!(!fails(|state| *state = StateTables::default()));
}

#[test]
fn a_directory_counts_its_entries() {
    // `fails` checks the invariant after a change. In truth, `DIRECTORY` contains just one file.
    assert!(fails(|state| state.directory_mut(DIRECTORY).entries = 2));
    assert!(fails(|state| state.directory_mut(DIRECTORY).subdirectories = 1));
}

/// `longest` must be an upper bound on the length of the paths below a directory.
#[test]
fn a_directorys_length_bound_is_high_enough() {
    // The fixture has only the file `d/a`, and the bound of `d` is 4. So `d` needs at least 1, and
    // the root 6: two bytes for `d/` plus the bound of `d`. 40,000 exceeds the limit for paths.
    let fails_with_bound =
        |inode, length| fails(|state| state.directory_mut(inode).longest = length);
    assert!(!fails_with_bound(DIRECTORY, 1) && fails_with_bound(DIRECTORY, 0));
    assert!(
        !fails_with_bound(InodeId::ROOT, 6)
            && fails_with_bound(InodeId::ROOT, 5)
            && fails_with_bound(InodeId::ROOT, 40_000)
    );
}

#[test]
fn a_directorys_depth_bound_is_high_enough() {
    // The fixture has only the file `d/a`, and the bound of `d` is 1.
    let fails_with_bound = |inode, depth| fails(|state| state.directory_mut(inode).deepest = depth);
    assert!(fails_with_bound(DIRECTORY, 0) && fails_with_bound(InodeId::ROOT, 1));
    assert!(!fails_with_bound(InodeId::ROOT, 3) && fails_with_bound(InodeId::ROOT, u16::MAX));
}

/// Each deleted file and each old version needs its own record in the trash.
#[test]
fn what_has_no_name_has_its_item_of_the_trash() {
    // In the fixture, trash item 0 is the file `DELETED`, and item 1 is an old version.
    assert!(fails(|state| state.trash.remove(&trash_key(0))), "a file");
    assert!(fails(|state| state.trash.remove(&trash_key(1))), "a version");
    assert!(
        fails(|state| state.inode_mut(DELETED).place = InodePlace::Trash(trash_key(1))),
        "another item"
    );
    assert!(fails(|state| state.inode_mut(DELETED).place = InodePlace::Root));
    assert!(fails(|state| state.old_versions.clear()));

    // A trash item without its inode does not violate this invariant.
    assert!(!fails(|state| state.inodes.remove(&DELETED)));
}

#[test]
fn extents_are_within_their_file_and_blob() {
    // `FILE` and its blob 1 have 100 bytes, written by commit 3. `extent` takes a file range, a
    // blob, an offset in that blob and a commit.
    let fails_with = |extents: &[_]| fails(|state| state.set_extents(FILE, extents));
    assert!(
        !fails_with(&[extent(0..100, 1, 0, 3)])
            && !fails_with(&[extent(0..9, 1, 0, 3), extent(20..30, 1, 0, 4)])
    );
    assert!(fails_with(&[extent(1..101, 1, 0, 3)]) && fails_with(&[extent(0..100, 1, 1, 3)]));
    assert!(
        fails_with(&[extent(0..100, 1, 0, 2)])
            && fails_with(&[extent(0..9, 1, 0, 3), extent(8..30, 1, 0, 4)])
    );

    // After commit 4 removes the first nine bytes, each table that tracks the edit is required.
    let fails_after_edit = |corrupt: fn(&mut StateTables)| {
        fails(|state| {
            state.change(FILE, 4, &[extent(9..100, 1, 9, 3)], &[extent(0..9, 1, 0, 3)]);
            corrupt(state);
        })
    };
    assert!(!fails_after_edit(|_| ()));
    assert!(
        fails_after_edit(|state| state.ranges.clear())
            && fails_after_edit(|state| state.shares.clear())
    );
    assert!(
        fails_after_edit(|state| state.displaced.clear())
            && fails_after_edit(|state| state.changes.clear())
    );
    assert!(
        fails(|state| state.extents.insert((CommitNumber(9), 1), extent(0..1, 1, 0, 9))),
        "of no version"
    );
}

/// A blob's recorded users must be exactly the file versions that refer to it.
#[test]
fn a_blob_has_exactly_the_users_that_refer_to_it() {
    // In the fixture, only `FILE` uses blob 1. `share_blob` makes `DELETED` use it too.
    let blob = BlobNumber(1);
    let deleted_version = VersionId { inode: DELETED, created: CommitNumber(2) };
    let share_blob =
        |state: &mut StateTables| *state.version_mut(DELETED) = blob_version(2, 1, 100);

    assert!(fails(share_blob), "a user is missing");
    assert!(
        fails(|state| state.uses.insert((blob, deleted_version))),
        "a user does not refer to it"
    );
    assert!(!fails(|state| {
        share_blob(state);
        state.uses.insert((blob, deleted_version))
    }));

    assert!(
        fails(|state| state.blob_mut(1).state = BlobState::Freed { position: 0 }),
        "it is freed"
    );
    assert!(
        fails(|state| {
            *state.version_mut(FILE) = empty_version(3);
            state.blob_mut(1).state = BlobState::Stored { length: 100, first_user: None };
        }),
        "it is not freed"
    );
}

#[test]
fn a_blob_has_the_redundancy_of_its_files() {
    // The fixture's blob has three replicas. Its file may ask for fewer, but not for more.
    let fails_with_replicas = |copies| {
        fails(|state| {
            state.inode_mut(FILE).body =
                InodeBody::File(blob_version(3, 1, 100), Redundancy::Copies(copies))
        })
    };

    assert!(!fails_with_replicas(2) && fails_with_replicas(4));
}

#[test]
fn a_file_has_all_of_its_chunks() {
    // Sets the file's size and its blob's length. In the fixture, both are 100 bytes, in one chunk
    // of at most 64 KiB.
    let fails_with_size = |size, length| {
        fails(|state| {
            state.version_mut(FILE).size = size;
            let BlobState::Stored { length: stored_length, .. } = &mut state.blob_mut(1).state
            else {
                panic!("it is stored")
            };
            *stored_length = length;
        })
    };

    assert!(
        fails_with_size(70_000, 70_000)
            && fails_with_size(0, 0)
            && fails_with_size(101, 100)
            && fails_with_size(99, 100)
    );
    assert!(
        fails(|state| state.groups.remove(&(BlobNumber(1), GroupIndex(0)))),
        "without its group"
    );
    assert!(
        fails(|state| {
            let BlobState::Open(open) = &mut state.blob_mut(2).state else { panic!("it is open") };
            open.reported = 2;
        }),
        "an upload with a wrong count"
    );
}
