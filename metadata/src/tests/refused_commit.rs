//! Commits whose fields contradict each other. [`Machine::execute`] checks that a refusal changes
//! nothing.

use super::edit::with_100_byte_file_a;
use super::*;
use dfs_core::limit::EDITED_FILE_BYTES_MAX;

fn range(offset: u64, length: u64, is_hole: bool) -> EditedRange {
    let source = if is_hole { RangeSource::Hole } else { RangeSource::Upload };
    EditedRange { span: dfs_core::types::range::FileSpan { offset, length }, source }
}

/// Returns a commit that creates a file of this type.
fn of_type(text: &str, file_type: FileType, size: u64) -> CheckedCommit {
    let inode = FileAttributes { file_type, ..START.into() }.into();
    Commit::whole(CommitTarget::Path(path(text), inode), Expect::Absent, size)
}

#[test]
fn every_inconsistent_commit_is_refused_and_leaves_its_upload() {
    let (mut machine, file) = with_100_byte_file_a();
    let other = machine.upload("b", 1);

    // Each case breaks a valid commit in one way. `range` takes an offset, a length and `is_hole`.
    let good = write(&file, 10..20);
    let merge = merge_of(&file, 10..20);
    let base = Some(file.revision());
    let path_target = new_file("a", Expect::Any, 10).target;
    let nameless_target = nameless_file(10).target;
    let with_ranges = |ranges: &[EditedRange]| Commit { ranges: ranges.to_vec(), ..good.clone() };
    let ranges_with_copy = |offset| {
        vec![
            range(10, 10, false),
            EditedRange { span: (20..30).into(), source: RangeSource::Base(offset) },
        ]
    };
    let fifo = CommitTarget::Nameless(
        InodeId::ROOT,
        FileAttributes { file_type: FileType::Fifo, ..START.into() }.into(),
    );
    let attributes = AttributeChange { modified: Some(file_time(1)), ..AttributeChange::default() };
    let upload = Some(machine.stage_bytes(10));

    for (why, commit) in [
        ("a range beyond the size", Commit { size: 19, ..good.clone() }),
        ("a hole beyond the size", with_ranges(&[range(0, 10, false), range(99, 2, true)])),
        ("overlapping ranges", with_ranges(&[range(10, 5, false), range(14, 5, false)])),
        ("ranges out of order", with_ranges(&[range(20, 5, false), range(10, 5, false)])),
        ("an empty range", with_ranges(&[range(10, 10, false), range(30, 0, true)])),
        ("an overflow", with_ranges(&[range(0, 10, false), range(50, u64::MAX, true)])),
        ("more bytes than were uploaded", with_ranges(&[range(10, 11, false)])),
        ("fewer bytes than were uploaded", with_ranges(&[range(10, 9, false)])),
        ("an upload without ranges", with_ranges(&[])),
        ("an edit in place with a base that it does not use", Commit { base, ..good.clone() }),
        ("a copied range without a base", with_ranges(&ranges_with_copy(0))),
        (
            "a new version that copies without a base",
            Commit { ranges: ranges_with_copy(0), ..rewrite(&file, 30) },
        ),
        (
            "an overflow in the base",
            Commit { base, ..with_ranges(&ranges_with_copy(u64::MAX - 5)) },
        ),
        ("a merge that copies", Commit { ranges: ranges_with_copy(20), ..merge.clone() }),
        ("an edit in place of a path", Commit { target: path_target.clone(), ..good.clone() }),
        (
            "an edit in place of a new file",
            Commit { target: nameless_target.clone(), expect: Expect::Any, ..good.clone() },
        ),
        ("an inode that must be absent", Commit { expect: Expect::Absent, ..good.clone() }),
        ("a new file with a revision", Commit { expect: good.expect, ..nameless_file(10) }),
        ("an append with a base", Commit { base, ..append("a", 10) }),
        ("an append with a gap", Commit { ranges: vec![range(1, 10, false)], ..append("a", 11) }),
        ("an append without a name", Commit { target: nameless_target, ..append("a", 10) }),
        ("a merge without a base", Commit { base: None, ..merge.clone() }),
        ("a merge of another file", Commit { base: Some(other.revision()), ..merge.clone() }),
        ("a merge of a path", Commit { target: path_target, ..merge.clone() }),
        ("a merge with an expectation", Commit { expect: good.expect, ..merge.clone() }),
        ("a merge with attributes", Commit { attributes, ..merge.clone() }),
        (
            "a merge with a hole",
            Commit { ranges: vec![range(10, 10, false), range(20, 1, true)], ..merge.clone() },
        ),
        ("a merge that cuts", Commit { size: 99, ..merge.clone() }),
        ("a merge that extends", Commit { size: 101, ..merge }),
        ("a socket with bytes", of_type("c", FileType::Socket, 10)),
        ("a nameless pipe with bytes", Commit { target: fifo, ..nameless_file(10) }),
    ] {
        assert_eq!(
            machine.once(commit.with_upload(upload.clone())),
            Err(Refusal::InconsistentCommit),
            "{why}"
        );
    }
    assert_eq!(
        machine.once(good.clone()),
        Err(Refusal::InconsistentCommit),
        "ranges without an upload"
    );
    assert_eq!(machine.stat("a"), Ok(file));

    // The refusals have left the upload open.
    let commit = Commit { expect: Expect::Any, ..good }.with_upload(upload);
    assert!(machine.once(commit.clone()).is_ok());
    assert_eq!(machine.once(commit), Err(Refusal::UploadGone), "only one commit can use an upload");
}

#[test]
fn no_file_grows_beyond_the_limit() {
    let (mut machine, file) = with_100_byte_file_a();
    let extend = |size| Commit { size, ..write(&file, 0..0) };

    assert_eq!(machine.send(extend(EDITED_FILE_BYTES_MAX + 1)), Err(Refusal::TooLarge));
    assert_eq!(machine.send(extend(EDITED_FILE_BYTES_MAX)).unwrap().stored_bytes, 100);
    assert_eq!(machine.send(append("a", 1)), Err(Refusal::TooLarge));
}

#[test]
fn only_regular_files_can_be_edited() {
    let (mut machine, file) = with_100_byte_file_a();
    let link = machine.send(of_type("d/link", FileType::Symlink, 5)).unwrap();
    let device = machine.send(of_type("d/null", FileType::CharacterDevice(259), 0)).unwrap();
    assert_eq!(
        machine.stat("d/null").unwrap().attributes.file_type,
        FileType::CharacterDevice(259)
    );

    let write_to = |inode| Commit {
        target: CommitTarget::Inode(inode),
        expect: Expect::Any,
        ..write(&file, 0..1)
    };
    for inode in [link.inode, device.inode, machine.inode("d"), InodeId::ROOT] {
        assert_eq!(machine.send(write_to(inode)), Err(Refusal::NotRegularFile));
        let request = CreateBlob { target: UploadTarget::Inode(inode), ..create_request(1, "a") };
        assert_eq!(machine.create(request, &[1, 2, 3]), Err(Refusal::NotRegularFile));
    }
    assert_eq!(machine.send(append("d/link", 1)), Err(Refusal::NotRegularFile));

    assert_eq!(machine.send(write_to(InodeId(99))), Err(Refusal::NotFound));
    let base = Some(Revision { inode: machine.inode("d"), commit: file.commit });
    assert_eq!(
        machine.send(Commit { base, ..new_file("copy", Expect::Any, 0) }),
        Err(Refusal::NotFound)
    );
}
