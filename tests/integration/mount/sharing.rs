//! Tests guarantees 102 and 104: when other clients see a change, and what that costs.

use dfs_tests::cluster::bytes;
use dfs_tests::mount::Mounted;
use dfs_tests::needs;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;

/// Tests close-to-open consistency between two mounts, which take turns as writer and reader.
#[test]
pub fn every_open_sees_what_was_closed_before() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    let mut expected = Vec::new();

    for round in 0..60 {
        let (writer, reader) = if round % 7 < 4 { (&first, &second) } else { (&second, &first) };
        let path = writer.path("f");
        let content = bytes(5000 + round, round as u64);
        if round > 20 {
            // List the directory first, to check that cached entries do not hide the next change.
            fs::read_dir(&reader.root).unwrap().for_each(drop);
        }

        // Change the file in a different way each round: rewrite, append, edit in place, or rename
        // over it.
        match round % 4 {
            0 => {
                fs::write(&path, &content).unwrap();
                expected = content;
            }
            1 => {
                File::options().append(true).open(&path).unwrap().write_all(&content).unwrap();
                expected.extend(content);
            }
            2 => {
                File::options().write(true).open(&path).unwrap().write_all(&content).unwrap();
                expected[..content.len()].copy_from_slice(&content);
            }
            _ => {
                fs::write(writer.path("g"), &content).unwrap();
                fs::rename(writer.path("g"), &path).unwrap();
                expected = content;
            }
        }

        assert!(
            fs::read(reader.path("f")).unwrap() == expected && fs::read(path).unwrap() == expected,
            "round {round}"
        );
    }
}

#[test]
pub fn writes_of_two_mounts_to_one_file_are_combined() {
    needs!();
    let first = Mounted::shared();
    let second = first.mount_again(&[]);
    fs::write(first.path("f"), "....").unwrap();
    let file = File::options().read(true).write(true).open(first.path("f")).unwrap();

    // The second mount edits, extends and renames the file while the first has it open.
    second.run("printf b | dd of=f conv=notrunc status=none; printf c >>f; mv f g");
    file.write_all_at(b"a", 2).and_then(|()| file.sync_all()).unwrap();
    assert_eq!(first.stored("g"), b"b.a.c");

    // After the other mount replaces the file, writes still go to the open one.
    second.run("printf other >h; mv h g");
    file.write_all_at(b"a", 0).and_then(|()| file.sync_all()).unwrap();
    assert_eq!(std::io::read_to_string(file).unwrap(), "a.a.c");
    assert_eq!(first.stored("g"), b"other");
}
