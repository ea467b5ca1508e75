//! Commits that copy byte ranges from another revision.

use super::edit::with_100_byte_file_a;
use super::*;
use dfs_core::limit::COMMIT_EXTENTS_MAX;

#[test]
fn a_copied_range_keeps_its_bytes_when_the_source_is_gone() {
    // The source is the 100-byte file `a`.
    let (mut machine, source) = with_100_byte_file_a();
    let source = machine.send(write(&source, 120..130)).unwrap();
    let file = machine.send(new_file("b", Expect::Absent, 200)).unwrap();
    // The expected content: bytes 5..40 of `b` come from bytes 90..125 of the source.
    let mut bytes = machine.byte_origins(&file).unwrap();
    bytes[5..40].copy_from_slice(&machine.byte_origins(&source).unwrap()[90..125]);

    let file = machine.send(copy_range(&source, 90, &file, 5..40)).unwrap();
    machine.remove("a");
    machine.now += delete_grace_ms();
    machine.reclaim_all();

    // The file references three blobs, of 200, 100 and 10 bytes.
    assert_eq!((machine.byte_origins(&file), file.stored_bytes), (Ok(bytes), 310));
    assert_eq!(machine.send(copy_range(&source, 0, &file, 0..1)), Err(Refusal::NotFound));
}

/// Copying repeatedly from the 100-byte file `a` counts its blob once, and leaks no references.
#[test]
fn a_blob_that_a_file_has_already_counts_once_and_is_freed_with_it() {
    let (mut machine, source) = with_100_byte_file_a();
    let mut file = machine.send(new_file("b", Expect::Absent, 10)).unwrap();
    for start in [10, 20] {
        file = machine.send(copy_range(&source, 0, &file, start..start + 5)).unwrap();
        file = machine.send(copy_range(&file, 0, &file, start + 5..start + 10)).unwrap();
        // The file uses its own blob of 10 bytes, and the source's of 100.
        assert_eq!(file.stored_bytes, 110);
    }

    machine.remove("a");
    machine.remove("b");
    machine.now += delete_grace_ms();
    machine.reclaim_all();
    assert_eq!(machine.bytes_of(&[BLOBS.number(), EXTENTS.number(), USES.number()]), 0);
}

#[test]
fn a_copied_range_gets_the_redundancy_of_its_new_file() {
    let (mut machine, file) = with_100_byte_file_a();
    let source = machine.send(new_file("b", Expect::Absent, 10)).unwrap();
    let copies =
        |machine: &Machine| BLOBS.referred(&machine.state, source.blob.unwrap()).unwrap().copies();

    let lower = SetReplication { target: by_name("b"), copies: Some(1) };
    machine.once(lower.clone()).unwrap();
    assert_eq!(copies(&machine), 1);

    // Once a file with three replicas shares the blob, `b` can no longer lower its replication.
    machine.send(copy_range(&source, 0, &file, 0..5)).unwrap();
    machine.once(lower).unwrap();
    assert_eq!(copies(&machine), 3);
}

#[test]
fn ranges_cannot_multiply_extents_beyond_the_limit() {
    let (mut machine, source) = with_100_byte_file_a();
    let source = machine.send(write(&source, 1..2)).unwrap();

    // Each copied range covers three extents of the source.
    let range = |number| EditedRange {
        span: (3 * number..3 * number + 3).into(),
        source: RangeSource::Base(0),
    };
    let count = COMMIT_EXTENTS_MAX as u64 / 3 + 1;
    let commit = Commit {
        ranges: (0..count).map(range).collect(),
        ..copy_range(&source, 0, &source, 0..3 * count)
    };
    assert_eq!(machine.send(commit), Err(Refusal::TooLarge));
}
