//! Tests how files are stored, listed, read and deleted.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, wait_until};
use std::io::{Read, Write};
use std::process::Stdio;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Tests guarantee A6 (`docs/reference/guarantees.md`).
///
/// A download that began before the overwrite returns the old content. A later
/// one returns the new content.
#[test]
fn readers_of_an_overwritten_file_get_the_old_or_the_new_content() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    // The file has so many chunks that the client requests their locations twice, the second time
    // after the overwrite.
    let old = bytes(65 * MIB + 5, 61);
    let new = bytes(9 * MIB + 3, 62);
    let overwrite = |content: &[u8]| {
        std::fs::write(&file, content).unwrap();
        let file = file.to_str().unwrap();
        cluster.run(&[
            "upload",
            "-f",
            file,
            "-n",
            "a06/over",
            "--chunk-size",
            "64KiB",
            "--overwrite",
        ])
    };
    overwrite(&old).succeeds();

    let mut reader = cluster.command(&["download", "-n", "a06/over", "-o", "-", "--parallel", "1"]);
    let mut reader = reader.spawn().unwrap();
    let mut pipe = reader.stdout.take().unwrap();
    // The download has started and waits, because the test does not read the pipe.
    let mut received_bytes = vec![0; 1000];
    pipe.read_exact(&mut received_bytes).unwrap();

    overwrite(&new).succeeds();
    assert!(cluster.get("a06/over") == new, "a later reader gets the new content");
    assert_eq!(cluster.names("a06/over"), ["a06/over"]);

    pipe.read_to_end(&mut received_bytes).unwrap();
    let result = CommandResult::wait(reader).succeeds();
    assert!(
        received_bytes == old,
        "{} bytes were read of {}: {}",
        received_bytes.len(),
        old.len(),
        result.stderr
    );
}

/// Tests guarantee A6 (`docs/reference/guarantees.md`).
///
/// Two uploads overwrite the same version of a file at the same time.
#[test]
fn of_two_simultaneous_overwrites_the_last_one_wins() {
    let cluster = Cluster::start(1, 1);
    cluster.put("over", b"old");
    let contents = [bytes(MIB, 63), bytes(MIB + 1, 64)];
    // Start both uploads from pipes, and keep them open by sending only the first 200 KiB.
    let mut writers: Vec<_> = contents
        .iter()
        .map(|content| {
            let mut upload = cluster.command(&[
                "upload",
                "-f",
                "-",
                "-n",
                "over",
                "--chunk-size",
                "64KiB",
                "--overwrite",
            ]);
            let mut child = upload.stdin(Stdio::piped()).spawn().unwrap();
            child.stdin.as_mut().unwrap().write_all(&content[..200 * KIB]).unwrap();
            child
        })
        .collect();
    wait_until("both uploads are open", || cluster.json(&["status"])["open_uploads"] == 2);

    assert_eq!(cluster.get("over"), b"old");

    // Finish the uploads in reverse order, so that the first one commits last.
    for (writer, content) in writers.iter_mut().zip(&contents).rev() {
        writer.stdin.take().unwrap().write_all(&content[200 * KIB..]).unwrap();
        wait_until("the file is replaced", || cluster.get("over") == *content);
    }

    for writer in writers {
        CommandResult::wait(writer).succeeds();
    }
    assert!(cluster.get("over") == contents[0]);
}
