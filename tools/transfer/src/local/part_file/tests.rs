use super::*;
use crate::preservation::Fidelity;
use crate::sample::{file_info, names};
use dfs_client::failure::FailureKind;
use dfs_core::types::id::CommitNumber;
use dfs_core::types::unit::ChunkSize;
use dfs_transport::world::World;
use std::fs::Permissions;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;

#[tokio::test]
async fn a_file_appears_whole_by_rename() {
    let entropy = World::production("test").entropy;
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("out");
    std::fs::write(&target, "old").unwrap();

    let part = PartFile::create(&target, &entropy).unwrap();
    part.writer_from(0).unwrap().write_all(b"new").unwrap();
    assert_eq!(std::fs::read(&target).unwrap(), b"old");

    part.finish().unwrap();
    assert_eq!(std::fs::read(&target).unwrap(), b"new");
    assert_eq!(names(directory.path()), ["out"]);
}

#[tokio::test]
async fn a_replaced_file_keeps_its_mode() {
    let entropy = World::production("test").entropy;
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("out");
    std::fs::write(&target, "secret").unwrap();
    std::fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();

    let part = PartFile::create(&target, &entropy).unwrap();
    assert_eq!(
        part.file.metadata().unwrap().mode() & 0o777,
        0o600,
        "nobody else can read what arrives"
    );

    part.finish().unwrap();
    assert_eq!(target.metadata().unwrap().mode() & 0o777, 0o640);
}

#[tokio::test]
async fn set_id_bits_are_set_only_on_request() {
    let entropy = World::production("test").entropy;
    let directory = tempfile::tempdir().unwrap();
    // Simulates the download of a file with `stored_mode`, and returns the local file's mode.
    let download = |name: &str, stored_mode: u32, privileged: bool| {
        let target = directory.path().join(name);
        let mut part = PartFile::create(&target, &entropy).unwrap();
        let source =
            EntryAttributes { mode: Some(stored_mode.into()), ..EntryAttributes::default() };
        let saving = SaveOptions { privileged, ..SaveOptions::default() };
        part.set_source(source, Preservation::new(Direction::Download(saving), Fidelity::Plain));
        part.finish().unwrap();
        target.metadata().unwrap().mode() & 0o7777
    };

    assert_eq!(download("plain", 0o7755, false), 0o1755);
    assert_eq!(download("program", 0o4755, true), 0o4755);
    assert_eq!(download("program", 0o4777, true), 0o755, "a replaced file loses its privileges");
}

#[tokio::test]
async fn a_file_that_is_abandoned_leaves_nothing() {
    let entropy = World::production("test").entropy;
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("out");
    std::fs::write(&target, "old").unwrap();

    let part = PartFile::create(&target, &entropy).unwrap();
    part.writer_from(0).unwrap().write_all(b"ne").unwrap();
    assert_eq!(names(directory.path()).len(), 2);

    drop(part);
    assert_eq!(names(directory.path()), ["out"]);
    assert_eq!(std::fs::read(&target).unwrap(), b"old");
}

#[tokio::test]
async fn what_is_not_a_file_is_never_replaced() {
    let entropy = World::production("test").entropy;
    let directory = tempfile::tempdir().unwrap();
    let refusal_of = |path: &Path| PartFile::create(path, &entropy).unwrap_err();

    assert!(refusal_of(directory.path()).message.contains("is a directory"));
    for name in ["new/", "new/."] {
        let refusal = refusal_of(&directory.path().join(name));
        assert_eq!(refusal.hint, Some("specify a file in it".into()), "{name}");
    }
    assert!(names(directory.path()).is_empty());
    assert!(refusal_of(Path::new("/dev/null")).hint.unwrap().to_string().contains("--out -"));
    assert_eq!(refusal_of(&directory.path().join("none/out")).kind, FailureKind::LocalFile);

    // A symbolic link is refused if it points to a device, but not if it dangles or points to a
    // file.
    let link = |name: &str, destination: &str| {
        let link = directory.path().join(name);
        std::os::unix::fs::symlink(destination, &link).unwrap();
        link
    };
    assert!(
        refusal_of(&link("special", "/dev/null")).hint.unwrap().to_string().contains("--out -")
    );
    for (name, destination) in [("dangling", "none"), ("regular", "file")] {
        std::fs::write(directory.path().join("file"), "x").unwrap();
        drop(PartFile::create(&link(name, destination), &entropy).unwrap());
    }
}

/// Returns the test file's metadata at the given commit number.
fn revision(commit: u64) -> FileInfo {
    let chunk_size = ChunkSize::try_from(65_536_u64).unwrap();
    FileInfo { commit: CommitNumber(commit), chunk_size, ..file_info("out", 200_000) }
}

/// Resumes a revision's download. Returns the hidden file and the bytes already in it.
fn resume(target: &Path, commit: u64, kept: &Kept) -> (PartFile, Vec<u8>) {
    let entropy = World::production("test").entropy;
    let part =
        PartFile::resume(target, &revision(commit), &Leftovers::default(), kept, &entropy).unwrap();

    let mut bytes = Vec::new();
    if let Some(mut file) = part.written().unwrap() {
        file.read_to_end(&mut bytes).unwrap();
    }
    (part, bytes)
}

/// Interrupts a download.
///
/// Unlocks the hidden file explicitly, because closing it may not be enough: a process that another
/// test forks shares the lock until it calls `exec`.
fn interrupt(part: PartFile) {
    part.file.unlock().unwrap();
    drop(part);
}

/// An interrupted download's hidden file is reused for the same target and revision (commit 7).
#[tokio::test]
async fn what_was_cut_off_stays_for_the_same_revision_and_target_only() {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("out");
    let other = directory.path().join("other");
    let kept = Kept::default();

    // `resume` returns the hidden file and its bytes. `kept` tracks partial files for the error
    // hint.
    let (part, bytes) = resume(&target, 7, &kept);
    assert!(bytes.is_empty());
    part.writer_from(0).unwrap().write_all(&[7; 100_000]).unwrap();
    interrupt(part);

    let failure = kept.explain(Failure::interrupted());
    assert!(failure.hint.unwrap().to_string().contains("97.6 KiB were kept"));
    assert_eq!(names(directory.path()).len(), 1);

    // The second attempt finds those bytes, and continues after the first complete chunk.
    let (part, bytes) = resume(&target, 7, &kept);
    assert_eq!(bytes, [7; 100_000]);
    let mut writer = part.writer_from(65_536).unwrap();
    writer.write_all(&[8; 10]).unwrap();
    drop(writer);
    interrupt(part);

    assert!(resume(&other, 7, &kept).1.is_empty(), "another target");
    let (part, bytes) = resume(&target, 7, &kept);
    assert_eq!(bytes, [&[7; 65_536][..], &[8; 10]].concat());

    part.finish().unwrap();
    assert_eq!(names(directory.path()), ["out"]);
    assert!(resume(&target, 7, &kept).1.is_empty(), "it has become the target");
}

/// A partial download is deleted if it belongs to another revision, or is shorter than a chunk.
#[tokio::test]
async fn what_is_left_of_another_revision_is_removed_and_a_bit_of_a_chunk_does_not_stay() {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("out");
    let kept = Kept::default();

    // Download one chunk of revision 7, and then start on revision 8.
    let (part, _) = resume(&target, 7, &kept);
    part.writer_from(0).unwrap().write_all(&[7; 65_536]).unwrap();
    interrupt(part);

    let (part, bytes) = resume(&target, 8, &kept);
    assert!(bytes.is_empty());
    assert_eq!(names(directory.path()).len(), 1, "that of the revision 7 is gone");

    // Write one byte less than a chunk, which is too little to keep.
    part.writer_from(0).unwrap().write_all(&[8; 65_535]).unwrap();
    interrupt(part);
    assert!(names(directory.path()).is_empty());
}

/// Finishing a download fails if its temporary file was replaced by another file.
#[tokio::test]
async fn another_file_under_the_hidden_name_never_becomes_the_target() {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("out");
    let commit = 7;
    let (part, _) = resume(&target, commit, &Kept::default());
    part.writer_from(0).unwrap().write_all(&[7; 200_000]).unwrap();

    let hidden_path = part.temporary.clone();
    std::fs::write(directory.path().join("other"), "other").unwrap();
    std::fs::rename(directory.path().join("other"), &hidden_path).unwrap();

    part.finish().unwrap_err();
    assert!(!target.exists());
    assert_eq!(std::fs::read(&hidden_path).unwrap(), b"other");

    // Only the exact name pattern counts as a partial download.
    assert!(is_unfinished(hidden_path.file_name().unwrap().to_str().unwrap()));
    for name in [
        "a.part",
        ".part",
        ".a.part",
        ".a.7.part",
        ".a.0123456789ab.part",
        ".a.0123456789ab.x.part",
        "out",
    ] {
        assert!(!is_unfinished(name), "{name}");
    }
}

/// If the final sync fails, the partial download is deleted instead of being kept for resuming.
#[tokio::test]
async fn what_did_not_reach_the_disk_is_not_kept_although_it_can_be_read() {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("out");
    std::fs::write(&target, "old").unwrap();
    let kept = Kept::default();
    let commit = 7;
    let (mut part, _) = resume(&target, commit, &kept);
    part.writer_from(0).unwrap().write_all(&[7; 200_000]).unwrap();

    // Make the sync fail: a file opened with O_PATH has a length but cannot be synced.
    let flags = i32::try_from(OFlags::PATH.bits()).unwrap();
    part.file = OpenOptions::new().read(true).custom_flags(flags).open(&part.temporary).unwrap();

    part.finish().unwrap_err();
    assert_eq!(names(directory.path()), ["out"]);
    assert_eq!(std::fs::read(&target).unwrap(), b"old");
    assert_eq!(kept.explain(Failure::interrupted()).hint, None);
}

/// The cache of partial downloads per directory is bounded, and rescans evicted directories.
#[tokio::test]
async fn what_is_remembered_of_directories_is_bounded_and_looked_up_again() {
    let root = tempfile::tempdir().unwrap();
    let leftovers = Leftovers::default();
    let kept = Kept::default();
    let entropy = World::production("test").entropy;
    let target = |number: usize| root.path().join(number.to_string()).join("out");
    let begin = |number: usize, id| {
        PartFile::resume(&target(number), &revision(id), &leftovers, &kept, &entropy)
    };

    // Leave a partial download of revision 7 in one directory more than the cache holds.
    for number in 0..=DIRECTORIES_MAX {
        std::fs::create_dir(root.path().join(number.to_string())).unwrap();
        let part = begin(number, 7).unwrap();
        part.writer_from(0).unwrap().write_all(&[7; 65_536]).unwrap();
        interrupt(part);
    }
    assert_eq!(leftovers.0.lock().len(), DIRECTORIES_MAX);

    // The first directory was evicted. Downloading a newer revision rescans it, and so removes the
    // old partial file.
    drop(begin(0, 8).unwrap());
    assert!(names(&root.path().join("0")).is_empty());
    assert_eq!(leftovers.0.lock().len(), DIRECTORIES_MAX);

    // A scan stops at its limit, here after two of three files.
    std::fs::write(root.path().join("1/a.part"), "").unwrap();
    std::fs::write(root.path().join("1/b.part"), "").unwrap();
    assert_eq!(parts_in(&root.path().join("1"), 2).len(), 2);
}

/// A download does not reuse a temporary file that another download has locked, or that is a link.
#[tokio::test]
async fn a_file_that_somebody_else_is_at_or_has_put_there_is_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("out");
    let kept = Kept::default();
    let (first, _) = resume(&target, 7, &kept);
    first.writer_from(0).unwrap().write_all(&[1; 70_000]).unwrap();

    // The first download still holds its lock, so the second gets a different hidden file.
    let (second, bytes) = resume(&target, 7, &kept);
    assert!(bytes.is_empty());
    assert_ne!(first.temporary, second.temporary);

    let temporary = first.temporary.clone();
    drop((first, second));
    std::fs::remove_file(&temporary).unwrap();

    // A symbolic or hard link under the hidden name is not reused either.
    let precious = directory.path().join("precious");
    std::fs::write(&precious, "precious").unwrap();
    std::os::unix::fs::symlink(&precious, &temporary).unwrap();
    let (third, _) = resume(&target, 7, &kept);
    assert_ne!(third.temporary, temporary);

    std::fs::remove_file(&temporary).unwrap();
    std::fs::hard_link(&precious, &temporary).unwrap();
    let (fourth, _) = resume(&target, 7, &kept);
    assert_ne!(fourth.temporary, temporary);

    drop((third, fourth));
    assert_eq!(std::fs::read(&precious).unwrap(), b"precious");
}
