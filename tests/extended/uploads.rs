//! Tests uploads that are interrupted.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, signal};
use dfs_tests::fault::PausedNode;
use dfs_tests::upload::{CHUNK, CHUNKS, arguments, interrupt_upload, upload_with_pause};
use rustix::process::Signal;
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

/// Tests guarantees A13 and A15 (`docs/reference/guarantees.md`).
///
/// The upload is interrupted as with Ctrl-C.
#[test]
fn an_interrupted_upload_says_how_to_resume_and_starts_over_if_the_source_changed() {
    let cluster = Cluster::start(1, 3);
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    let content = bytes(CHUNKS * CHUNK, 16);
    std::fs::write(&file, &content).unwrap();
    interrupt_upload(&cluster, &file, "a13", Signal::INT).fails(130, "run the same command again");

    // If the size of the local file has changed, the upload starts over.
    std::fs::write(&file, &content[..CHUNKS * CHUNK - 1]).unwrap();
    let result = cluster.run(&arguments(&file, "a13")).succeeds();
    assert!(
        result.stderr.contains("the file's size has changed; starting over"),
        "{}",
        result.stderr
    );
    assert!(!result.stderr.contains("resuming"), "{}", result.stderr);
    assert!(cluster.get("a13") == content[..CHUNKS * CHUNK - 1]);

    let mut checksum_arguments = arguments(&file, "compared");
    interrupt_upload(&cluster, &file, "compared", Signal::TERM);

    // The file has the same size but another time and content. `--checksum` compares only the
    // content.
    let modified = file.metadata().unwrap().modified().unwrap() - Duration::from_secs(60);
    let mut new_content = content[..CHUNKS * CHUNK - 1].to_vec();
    new_content[10] ^= 1;
    std::fs::write(&file, &new_content).unwrap();
    std::fs::File::options().write(true).open(&file).unwrap().set_modified(modified).unwrap();

    checksum_arguments.push("--checksum".to_owned());
    let result = cluster.run(&checksum_arguments).succeeds();
    assert!(result.stderr.contains("of 200 chunks are already uploaded"), "{}", result.stderr);
    assert!(
        result.stderr.contains("uploaded 1 chunk again because the file had changed"),
        "{}",
        result.stderr
    );
    assert!(cluster.get("compared") == new_content);
}

/// Tests guarantee A15 (`docs/reference/guarantees.md`).
///
/// Disk images and containers can change while their size and modification time stay the same.
#[test]
fn a_resumed_upload_never_mixes_two_versions_of_a_file() {
    let cluster = Cluster::start(1, 1);
    let scratch = cluster.scratch();
    let file = scratch.path().join("image");
    let mut content = bytes(CHUNKS * CHUNK, 74);
    std::fs::write(&file, &content).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    interrupt_upload(&cluster, &file, "image", Signal::KILL);

    // Change one chunk that is already stored, and one that is not.
    content[3 * CHUNK] ^= 1;
    content[(CHUNKS - 3) * CHUNK] ^= 1;
    std::fs::write(&file, &content).unwrap();
    std::fs::File::options().write(true).open(&file).unwrap().set_modified(modified).unwrap();

    let result = cluster.run(&arguments(&file, "image")).succeeds();
    assert!(
        result.stderr.contains("uploaded 1 chunk again because the file had changed"),
        "{}",
        result.stderr
    );
    assert!(cluster.get("image") == content);
}

/// Tests guarantee A78 (`docs/reference/guarantees.md`).
#[test]
fn a_file_that_changes_while_it_is_uploaded_is_refused_unless_it_only_grows() {
    let cluster = Cluster::start(1, 1);
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    let content = bytes(CHUNKS * CHUNK, 17);

    // Truncating or touching the file halfway through its upload fails the upload.
    let open = || std::fs::File::options().write(true).open(&file).unwrap();
    let shrink = || open().set_len((CHUNKS * CHUNK - 1) as u64).unwrap();
    let touch = || open().set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    for change in [&shrink as &dyn Fn(), &touch] {
        std::fs::write(&file, &content).unwrap();
        upload_with_pause(&cluster, &file, "changing", |_| change())
            .fails(9, file.to_str().unwrap());
        assert!(cluster.names("").is_empty());
    }

    // If the file grows, the upload stores its original length.
    std::fs::write(&file, &content).unwrap();
    let grow = || open().set_len((CHUNKS * CHUNK + 1) as u64).unwrap();
    let result = upload_with_pause(&cluster, &file, "growing", |_| grow()).succeeds();
    assert!(
        result.stderr.contains("grew during the upload; its first 50 MiB were stored"),
        "{}",
        result.stderr
    );
    assert!(cluster.get("growing") == content);
}

/// Tests guarantee A13 (`docs/reference/guarantees.md`).
///
/// An upload that was started with `nohup` continues when its terminal is closed.
#[test]
fn an_upload_under_nohup_continues_without_its_terminal() {
    let cluster = Cluster::shared();
    let command = cluster.command(&["upload", "-f", "-", "-n", "nohup"]);
    let mut nohup = Command::new("nohup");
    nohup.arg(command.get_program()).args(command.get_args());
    nohup.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut child =
        nohup.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();

    let content = bytes(1_000_000, 18);
    let mut input = child.stdin.take().unwrap();
    let (first, rest) = content.split_at(500_000);
    // Write more than a pipe holds, to be sure that the command has started reading.
    input.write_all(first).unwrap();

    signal(&child, Signal::HUP);
    input.write_all(rest).unwrap();
    drop(input);

    CommandResult::wait(child).succeeds();
    assert!(cluster.get("nohup") == content);
}

/// Tests guarantee A22 (`docs/reference/guarantees.md`).
///
/// One storage node hangs, and the upload continues with others. The simulator checks how long that
/// takes, because the test machine may be busy.
#[test]
fn an_upload_continues_while_a_node_hangs() {
    let cluster = Cluster::start(1, 4);
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    let content = bytes(CHUNKS * CHUNK, 22);
    std::fs::write(&file, &content).unwrap();

    // Pause storage-2 halfway through the upload, and resume it only afterwards.
    let mut paused = None;
    let result = upload_with_pause(&cluster, &file, "a22", |_| {
        paused = Some(PausedNode::new(&cluster, "storage-2"));
    });
    drop(paused);

    result.succeeds();
    assert!(cluster.get("a22") == content);
}

#[test]
fn an_upload_fails_if_its_directory_is_moved() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    std::fs::write(&file, bytes(CHUNKS * CHUNK, 17)).unwrap();
    cluster.run(&["mkdir", "moving-parent"]).succeeds();

    let rename = || drop(cluster.run(&["mv", "moving-parent", "moved-parent"]).succeeds());
    upload_with_pause(&cluster, &file, "moving-parent/sub/file", |_| rename())
        .fails(3, "its directory was moved or removed");
    assert!(cluster.names("moving-parent/").is_empty());
}
