//! Tests resumed downloads, `--verify-only`, and downloads of directories.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, signal};
use dfs_tests::download::{partial_files, pause_download_at};
use rustix::process::Signal;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Child;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Sends SIGINT to a paused process, resumes it, and waits until it exits.
fn interrupt(child: Child) -> CommandResult {
    signal(&child, Signal::INT);
    signal(&child, Signal::CONT);
    CommandResult::wait(child)
}

/// Tests guarantees A8 and A13 (`docs/reference/guarantees.md`).
///
/// The temporary file is kept and verified, and only the rest is
/// downloaded.
#[test]
fn an_interrupted_download_resumes() {
    let cluster = Cluster::start(1, 3);
    let scratch = cluster.scratch();
    let content = bytes(120 * MIB, 13);
    cluster.put("big", &content);
    let out = scratch.path().join("copy");
    std::fs::write(&out, b"old").unwrap();

    let result =
        interrupt(pause_download_at(&cluster, "big", &out, 10 * MIB as u64, &["--parallel=1"]));
    result.fails(130, "run the same command again to resume");
    assert_eq!(std::fs::read(&out).unwrap(), b"old");
    let part = partial_files(scratch.path()).pop().expect("the temporary file is kept");

    // If part of the file was changed, the changed chunk and all later ones are downloaded again.
    let partial_file = File::options().write(true).open(&part).unwrap();
    partial_file.write_all_at(&[content[9 * MIB] ^ 1], 9 * MIB as u64).unwrap();

    let retry = cluster.download("big", &out).succeeds();
    assert!(retry.stderr.contains("8 MiB of 120 MiB are already downloaded"), "{}", retry.stderr);
    assert!(retry.stderr.contains("112 MiB in"), "only the rest was fetched: {}", retry.stderr);
    assert!(std::fs::read(&out).unwrap() == content);
    assert!(partial_files(scratch.path()).is_empty());

    // The download also resumes after SIGKILL.
    std::fs::write(&out, b"old").unwrap();
    let mut child = pause_download_at(&cluster, "big", &out, 10 * MIB as u64, &["--parallel=1"]);
    child.kill().unwrap();
    child.wait().unwrap();
    let retry = cluster.download("big", &out).succeeds();
    assert!(retry.stderr.contains("are already downloaded"), "{}", retry.stderr);
    assert!(std::fs::read(&out).unwrap() == content);

    // With `--no-resume`, the temporary file is not kept.
    let result = interrupt(pause_download_at(
        &cluster,
        "big",
        &out,
        10 * MIB as u64,
        &["--parallel=1", "--no-resume"],
    ));
    result.fails(130, "interrupted");
    assert!(partial_files(scratch.path()).is_empty());

    // If the remote file was overwritten, the temporary file with the old data is not used.
    std::fs::write(&out, b"old").unwrap();
    interrupt(pause_download_at(&cluster, "big", &out, 10 * MIB as u64, &["--parallel=1"]))
        .fails(130, "were kept");
    cluster.run(&["delete", "-n", "big"]).succeeds();
    let new_content = bytes(9 * MIB, 14);
    cluster.put("big", &new_content);
    let retry = cluster.download("big", &out).succeeds();
    assert!(!retry.stderr.contains("are already downloaded"), "{}", retry.stderr);
    assert!(std::fs::read(&out).unwrap() == new_content);
    assert!(partial_files(scratch.path()).is_empty());
}
