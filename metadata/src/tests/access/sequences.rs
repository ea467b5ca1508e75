//! Attacks that would succeed if rights were checked by name only.
//!
//! `docs/internals/identity.md` lists these attacks as sequences of requests, with the same
//! numbers.

use super::*;
use crate::tests::small_file::small;
use dfs_core::limit::PURGE_PASSED_MAX;
use dfs_core::model::IfNotEmpty;

/// Attack 1: a user guesses the inode id of another user's file.
///
/// She can neither copy from that file nor write to it without the matching right.
#[test]
fn a_guessed_id_is_neither_the_base_nor_the_target_of_a_commit() {
    let (mut machine, file) = with_homes();
    machine.user = "mallory";
    let own = machine.upload("home/mallory/own", 0);

    // Without any right on alice's `file`, mallory cannot even tell that it exists.
    for commit in [
        copy_of(&file, "home/mallory/copy", Expect::Any),
        copy_range(&file, 0, &own, 0..9),
        rewrite(&file, 0),
    ] {
        assert_eq!(machine.once(commit), Err(Refusal::NotFound));
    }

    machine.as_user(ADMIN, |machine| machine.grant("home/alice", user("mallory"), "list")).unwrap();
    let copy = copy_of(&file, "home/mallory/copy", Expect::Any);
    assert_eq!(machine.once(copy.clone()), denied("mallory", Right::Read, "home/alice/pay"));

    machine.as_user(ADMIN, |machine| machine.grant("home/alice", user("mallory"), "read")).unwrap();
    machine.once(copy).unwrap();
    assert_eq!(machine.once(rewrite(&file, 0)), denied("mallory", Right::Write, "home/alice/pay"));
}

/// Attack 2: a user starts an upload in her own directory, and commits it elsewhere.
#[test]
fn bytes_that_were_prepared_in_one_directory_are_not_stored_in_another() {
    let (mut machine, _) = with_homes();
    let number = machine.apply(ReserveIds { random: 0 }).unwrap().ids.start;
    machine.user = "mallory";

    // Try both kinds of upload: a small blob with a reserved number, and an open upload.
    let commit = |text| new_file(text, Expect::Any, 9);
    let small_upload = Some(CheckedUpload::Small(Box::new(small(&machine, number))));
    let open_upload = machine.stage_for("home/mallory/a", commit("home/alice/pay")).upload;

    for upload in [small_upload, open_upload] {
        let result = machine.once(commit("home/alice/pay").with_upload(upload.clone()));
        assert_eq!(result, denied("mallory", Right::Write, "home/alice"));
        machine.once(commit("home/mallory/a").with_upload(upload)).unwrap();
    }
}

/// Attack 3: a user loses a right after her log entry is built, but before it is applied.
#[test]
fn a_change_between_the_check_and_the_entry_is_not_missed() {
    // Each change takes away mallory's right to write in `team/work`.
    let changes: [fn(&mut Machine); 4] = [
        |machine| drop(machine.revoke("team", group("team")).unwrap()),
        |machine| drop(machine.set_member("team", "mallory", false).unwrap()),
        |machine| machine.once(RemoveUser { name: "mallory".to_owned() }).unwrap(),
        |machine| drop(machine.once(move_of("team/work", "home/alice/work")).unwrap()),
    ];
    for change in changes {
        let (mut machine, _) = with_homes();
        machine.upload("team/work/old", 0);
        machine.grant("team", group("team"), "write").unwrap();
        machine.set_member("team", "mallory", true).unwrap();

        let commit = new_file_at(
            FilePath::in_directory(machine.inode("team/work"), name("new")),
            Expect::Any,
            9,
        );
        let entry = machine.as_user("mallory", |machine| {
            let commit = machine.stage_for("team/work/new", commit);
            machine.entry(machine.key(1).of(commit))
        });

        // The entry succeeds on an unchanged clone, but is refused after the change.
        assert!(machine.clone().execute(entry.clone()).is_ok());
        change(&mut machine);
        assert!(matches!(machine.execute(entry), Err(Refusal::DirectoryGone | Refusal::Revoked)));
    }
}

/// Attack 4: a user's new directory reuses the name of another user's, to reach its deleted files.
#[test]
fn a_reused_name_gives_no_right_on_what_was_deleted_under_it() {
    let mut machine = Machine::checked();
    machine.share("hr", "alice", "all");
    let pay = machine.upload("hr/pay", 1);
    machine.remove("hr/pay");
    machine.open(1, "hr/secret-upload");

    // Alice's directory is renamed, and bob gets a new directory with its old name.
    machine.once(move_of("hr", "old-hr")).unwrap();
    machine.share("hr", "bob", "all");
    machine.user = "bob";
    for text in ["hr/a", "hr/z"] {
        machine.upload(text, 0);
        machine.remove(text);
    }

    // Bob sees only his own files in the trash, even in the paging cursors.
    let mut after = None;
    let mut names = Vec::new();
    loop {
        let request = ListDeleted { prefix: "hr/".into(), whole_name: false, after, limit: 1 };
        let page = crate::list_deleted(&machine.access(), timestamp(0), &request).unwrap();
        names.extend(page.files.iter().map(|file| file.entry.text()));
        after = page.next;
        let Some(position) = &after else { break };
        assert!(
            !position.windows(3).any(|bytes| bytes == b"pay"),
            "a position shows no skipped name"
        );
    }
    assert_eq!(names, ["hr/a", "hr/z"]);

    let uploads = crate::list_uploads(
        &machine.access(),
        &ListUploads { prefix: "hr/".into(), after: None, limit: 9 },
    );
    assert_eq!(uploads.unwrap().uploads, []);
    assert_eq!(machine.link(pay.inode, "hr/pay"), Err(Refusal::NotFound));
    assert_eq!(machine.once(copy_of(&pay, "hr/pay", Expect::Any)), Err(Refusal::NotFound));
    assert_eq!(machine.purge("hr/").files, 2);
    assert_eq!(
        machine.once(Purge { prefix: "".into(), whole_name: false, after: None }),
        denied("bob", Right::Manage, "")
    );

    // Access to the deleted file follows the current grants on its old directory.
    machine.user = ADMIN;
    machine.grant("old-hr", user("bob"), "read,write").unwrap();
    machine.revoke("old-hr", user("alice")).unwrap();
    assert_eq!(
        machine.query_as("alice", |access| crate::stat(access, &FileTarget::Inode(pay.inode))),
        Err(Refusal::NotFound)
    );
    machine.as_user("bob", |machine| machine.link(pay.inode, "hr/pay")).unwrap();
}

/// A purge is refused if it would have to skip too many trash items that the user may not manage.
#[test]
#[ignore = "slow; .ci/nightly runs it"]
fn a_purge_passes_over_a_limited_number_of_foreign_items() {
    let mut machine = Machine::with_nodes(3);
    for _ in 0..=PURGE_PASSED_MAX {
        machine.upload("hr/pay", 0);
        machine.remove("hr/pay");
    }

    // The old `hr` vanished with its last file, so bob's grant is on a new directory of that name.
    machine.share("hr", "bob", "all");
    let result = machine.as_user("bob", |machine| {
        machine.once(Purge { prefix: "hr/".into(), whole_name: false, after: None })
    });
    assert_eq!(result, denied("bob", Right::Manage, "hr/"));
}

/// Attack 5: a user reuses another user's upload (nonce 1) or request key (id 7).
///
/// The session tests cover the same attack on sessions.
#[test]
fn uploads_and_kept_results_belong_to_their_user() {
    let (mut machine, _) = with_homes();
    machine.grant("home/alice", user("mallory"), "list,read,write").unwrap();
    let request = CreateBlob { size_hint: Some(9), ..create_request(1, "home/alice/new") };
    let blob = machine
        .as_user("alice", |machine| machine.create(request.clone(), &[1, 2, 3]))
        .unwrap()
        .blob;
    let result = machine.as_user("alice", |machine| machine.delete(7, "home/alice/pay")).unwrap();

    machine.user = "mallory";
    assert_eq!(machine.resume(resume_request(2, "home/alice/new", 9)), Ok(FoundUpload::Nothing));

    // Mallory cannot use alice's upload even if she knows its nonce.
    assert_eq!(machine.resume(resume_request(1, "home/alice/new", 9)), Err(Refusal::UploadGone));
    assert_eq!(machine.create(request, &[1, 2, 3]), Err(Refusal::UploadGone));
    assert_eq!(
        machine.allocate(allocate_request(blob, 1, 0, 2), &[1, 2, 3]),
        Err(Refusal::UploadGone)
    );
    let upload = finished_upload(blob, 1, 9, vec![report(0, 1, vec![chunk(0, 9, 0, &[1, 2])])]);
    assert_eq!(machine.commit(upload), Err(Refusal::UploadGone));
    let abort_result = machine.apply(AbortUpload { blob, nonce: None });
    assert_eq!(abort_result, denied("mallory", Right::Manage, "home/alice/new"));
    assert_eq!(machine.delete(7, "home/alice/pay"), Err(Refusal::Malformed));

    machine.user = "alice";
    assert!(matches!(
        machine.resume(resume_request(3, "home/alice/new", 9)),
        Ok(FoundUpload::Resumed(_))
    ));

    // Without her grant, alice can retry the finished delete, but cannot continue the upload.
    machine.revoke("home/alice", user("alice")).unwrap();
    assert_eq!(
        machine.delete(7, "home/alice/pay"),
        Ok(result),
        "a retry gets the result of what was allowed"
    );
    let allocation = machine.allocate(allocate_request(blob, 3, 0, 2), &[1, 2, 3]);
    assert!(matches!(allocation, Err(Refusal::AccessDenied { .. })), "{allocation:?}");
}

/// Attack 7: a copy of part of a blob would let its readers read the whole blob.
///
/// So a partial copy into a directory with different grants is refused with `CrossesMark`.
#[test]
fn a_part_of_a_blob_is_not_shared_with_another_marked_directory() {
    let (mut machine, file) = with_homes();
    machine.share("public", "mallory", "read");
    let target = machine.upload("public/target", 0);

    let partial_copy = Commit { size: 9, ..copy_of(&file, "public/copy", Expect::Any) };
    assert_eq!(machine.once(partial_copy), Err(Refusal::CrossesMark));
    assert_eq!(machine.once(copy_range(&file, 5, &target, 0..9)), Err(Refusal::CrossesMark));
    // Copies of the whole blob are allowed.
    machine.once(copy_range(&file, 0, &target, 0..file.size)).unwrap();
    machine.once(copy_of(&file, "public/whole", Expect::Any)).unwrap();

    // A file with a punched hole uses only part of its blob, so it too is a partial copy.
    let punched_file = machine.send(punch(&file, 10..20)).unwrap();
    assert_eq!(
        machine.once(copy_of(&punched_file, "public/copy", Expect::Any)),
        Err(Refusal::CrossesMark)
    );
    machine.once(copy_of(&punched_file, "home/alice/copy", Expect::Any)).unwrap();

    // The client falls back to uploading the bytes, and takes only the attributes from the source.
    let ranges = vec![
        EditedRange::uploaded((0..10).into()),
        EditedRange::hole((10..punched_file.size).into()),
    ];
    let copy = machine
        .send(Commit { ranges, ..copy_of(&punched_file, "public/copy", Expect::Any) })
        .unwrap();
    assert_eq!(machine.locate_in(copy.inode, file.blob.unwrap()), Err(Refusal::NotFound));
}

/// Attack 8: a writer moves or removes a directory that has grants or a quota.
#[test]
fn only_a_manager_of_the_parents_moves_replaces_or_removes_a_marked_directory() {
    let (mut machine, _) = with_homes();
    machine.share("team", "mallory", "list,read,write");
    machine.share("team/empty", "alice", "read");
    machine.make_directory(1, "team/limited").unwrap();
    let quota = |text| SetQuota {
        target: by_name(text),
        change: Quota { bytes: Some(1), files: None }.into(),
    };
    machine.once(quota("team/limited")).unwrap();

    machine.user = "mallory";
    machine.share("home/mallory/outer/door", "mallory", "all");
    machine.make_directory(2, "home/mallory/plain").unwrap();
    machine.make_directory(3, "team/other").unwrap();

    // Mallory may write in `team`, but not manage it. `outer` contains a directory with a grant.
    let denial = denied("mallory", Right::Manage, "team");
    assert_eq!(machine.once(move_of("home/mallory/outer", "team/outer")).map(drop), denial);
    let exchange =
        ExchangeNames { paths: [path("team/other"), path("home/mallory/outer")], expected: None };
    assert_eq!(machine.once(exchange).map(drop), denial);

    for marked in ["team/empty", "team/limited"] {
        assert_eq!(machine.once(move_of(marked, "home/mallory/taken")).map(drop), denial);
        assert_eq!(
            machine
                .once(MoveName { replaces: true, ..move_of("home/mallory/plain", marked) })
                .map(drop),
            denial
        );
        assert_eq!(machine.remove_directory(4, marked, IfNotEmpty::Fail), denial);
    }

    // Restoring the directory from the trash needs the same right.
    let marked_inode = machine.inode("home/mallory/outer/door");
    machine.remove_directory(5, "home/mallory/outer/door", IfNotEmpty::Fail).unwrap();
    assert_eq!(machine.link(marked_inode, "team/door").map(drop), denial);
    machine.link(marked_inode, "home/mallory/door").unwrap();
    machine.once(move_of("home/mallory/plain", "team/plain")).unwrap();

    // Setting a quota needs the manage right on the parent, so she cannot set one on her home.
    assert_eq!(
        machine.once(quota("home/mallory")).map(drop),
        denied("mallory", Right::Manage, "home")
    );
    let by_id =
        SetQuota { target: FileTarget::Inode(machine.inode("home/mallory")), ..quota("home") };
    assert!(matches!(machine.once(by_id), Err(Refusal::AccessDenied { right: Right::Manage, .. })));
    machine.once(quota("home/mallory/door")).unwrap();
}
