//! Tests resumed downloads, `--verify-only`, and downloads of directories.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, signal, wait_until};
use dfs_tests::download::{partial_files, pause_download_at};
use rustix::process::Signal;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// `--verify-only` reads every byte of a file and writes nothing. A damaged file has its own exit
/// code.
#[test]
fn a_file_can_be_verified_without_writing_it() {
    let cluster = Cluster::start(1, 1);
    let content = bytes(300_000, 44);
    cluster.put("file", &content);
    let scratch = cluster.scratch();
    let verify = |arguments: &[&str]| {
        let mut command =
            cluster.command(&[&["download", "-n", "file", "--verify-only"], arguments].concat());
        command.current_dir(scratch.path());
        CommandResult::run(command)
    };

    let result = verify(&[]).succeeds();
    assert!(result.stderr.contains("verified file: 292.9 KiB"), "{}", result.stderr);
    assert_eq!(verify(&["--quiet"]).succeeds().stdout, "");

    let result = verify(&["--json", "--quiet"]).succeeds();
    let line: serde_json::Value = serde_json::from_str(&result.stdout).unwrap();
    assert_eq!((&line["outcome"], &line["bytes"]), (&"verified".into(), &300_000.into()), "{line}");

    // Damage the middle of the file. The error names the chunk, `1:0`.
    assert_eq!(dfs_tests::fault::flip_bits(&cluster, "storage-1", &content[150_000..150_032]), 1);
    verify(&[]).fails(7, "1:0");
    let result = verify(&["--json"]).fails(7, "1:0");
    let line: serde_json::Value = serde_json::from_str(&result.stdout).unwrap();
    assert_eq!((&line["outcome"], &line["bytes"]), (&"failed".into(), &300_000.into()), "{line}");
    assert!(line["error"].as_str().is_some_and(|error| error.contains("1:0")), "{line}");

    let result = cluster.run(&["download", "-n", "unknown", "--json"]).fails(3, "unknown");
    let line: serde_json::Value = serde_json::from_str(&result.stdout).unwrap();
    assert_eq!(
        (&line["outcome"], &line["name"], &line["id"]),
        (&"failed".into(), &"unknown".into(), &().into())
    );

    // A range fails only if it includes the damaged block.
    verify(&["--range", "0-1000"]).succeeds();
    verify(&["--range", "150000-150001"]).fails(7, "1:0");

    assert_eq!(std::fs::read_dir(scratch.path()).unwrap().count(), 0, "nothing was written");
}

/// `download -r` reports each file that fails and downloads the others.
#[test]
fn a_directory_is_downloaded_and_failures_are_reported() {
    let cluster = Cluster::start(1, 1);
    let scratch = cluster.scratch();
    let names = ["tree/a", "tree/b/c", "tree/b/d e", "tree/out/secret", "trees/not-below", "alone"];
    for (seed, name) in names.iter().enumerate() {
        cluster.put(name, &bytes(100_000 + seed, seed as u64 + 70));
    }
    let content = |seed: usize| bytes(100_000 + seed, seed as u64 + 70);

    let target = scratch.path().join("into");
    let outside = scratch.path().join("outside");
    let get = |arguments: &[&str]| {
        let out = target.to_str().unwrap();
        cluster.run(&[&["download", "-r", "tree", "-o", out, "--json"], arguments].concat())
    };

    let result = get(&[]).succeeds();
    assert_eq!(result.stdout.lines().count(), 5, "four files and the total: {}", result.stdout);
    let total: serde_json::Value =
        serde_json::from_str(result.stdout.lines().last().unwrap()).unwrap();
    assert_eq!((&total["done"], &total["failed"]), (&4.into(), &0.into()), "{total}");
    for (seed, relative_path) in [(0, "a"), (1, "b/c"), (2, "b/d e"), (3, "out/secret")] {
        assert!(
            std::fs::read(target.join(relative_path)).unwrap() == content(seed),
            "{relative_path}"
        );
    }
    assert!(!target.join("not-below").exists());

    // Download again, with a damaged file and a symbolic link that leads out of the directory.
    std::fs::remove_dir_all(&target).unwrap();
    std::fs::create_dir_all(&target).unwrap();
    std::fs::create_dir(&outside).unwrap();
    std::os::unix::fs::symlink(&outside, target.join("out")).unwrap();
    assert_eq!(dfs_tests::fault::flip_bits(&cluster, "storage-1", &content(1)[50_000..50_032]), 1);

    let result = get(&["--quiet", "--timeout", "3s"]);
    assert_eq!(result.code, 1, "{}", result.stderr);
    assert!(
        result.stderr.contains("tree/b/c: chunk") && result.stderr.contains("tree/out/secret: "),
        "{}",
        result.stderr
    );
    assert!(result.stderr.contains("2 of 4 files were not downloaded"), "{}", result.stderr);

    assert!(std::fs::read(target.join("a")).unwrap() == content(0));
    assert!(std::fs::read(target.join("b/d e")).unwrap() == content(2));
    assert!(!target.join("b/c").exists());
    assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0, "nothing is written outside");
    assert!(partial_files(&target.join("b")).is_empty());

    // `tree` holds the damaged file, `trees` is intact, and `alone` is a file rather than a
    // directory.
    let verify = |directory: &str| {
        cluster.run(&["download", "-r", directory, "--verify-only", "--timeout", "3s"])
    };
    assert_eq!(verify("tree").code, 7);
    verify("trees").succeeds();
    verify("alone").fails(3, "no files under alone/");
    verify("a/../b").fails(2, "a/../b");
}

/// Downloads more files than can be downloaded in parallel.
#[test]
fn many_small_files_are_downloaded_correctly() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let count = 60_u32;
    for number in 0..count {
        cluster.put(
            &format!("many/{}/{number}", number % 7),
            format!("content of {number}").as_bytes(),
        );
    }

    let target = scratch.path().join("many");
    let mut command = cluster.command(&["download", "-r", "many/"]);
    command.current_dir(scratch.path());
    let result = CommandResult::run(command).succeeds();
    assert!(
        result.stderr.contains(&format!("downloaded {count} files under many/")),
        "{}",
        result.stderr
    );

    let path = |number: u32| target.join(format!("{}/{number}", number % 7));
    let check_all = || {
        for number in 0..count {
            assert_eq!(
                std::fs::read_to_string(path(number)).unwrap(),
                format!("content of {number}")
            );
        }
    };
    check_all();

    // A repeated download transfers only missing and changed files.
    std::fs::write(path(3), "CONTENT of 3").unwrap();
    std::fs::write(path(4), "shorter").unwrap();
    std::fs::remove_file(path(5)).unwrap();
    let result = cluster
        .run(&["download", "-r", "many/", "-o", target.to_str().unwrap(), "--json"])
        .succeeds();
    let total: serde_json::Value =
        serde_json::from_str(result.stdout.lines().last().unwrap()).unwrap();
    assert_eq!((&total["done"], &total["unchanged"]), (&3.into(), &(count - 3).into()), "{total}");
    check_all();

    // A single unchanged file is skipped too, unless `--no-resume` forces the download.
    let download_one = |arguments: &[&str]| {
        cluster
            .run(
                &[&["download", "-n", "many/1/1", "-o", path(1).to_str().unwrap()], arguments]
                    .concat(),
            )
            .succeeds()
            .stderr
    };
    assert!(download_one(&[]).contains("is up to date"));
    assert!(download_one(&["--no-resume"]).contains("downloaded"));
}

/// Tests guarantee A83 (`docs/reference/guarantees.md`).
///
/// The clients are suspended for longer than their timeouts, as on a sleeping laptop.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn a_client_that_was_stopped_for_a_while_continues() {
    const DOWNLOADS: usize = 4;
    let cluster = Cluster::start(1, 3);
    let directories: Vec<_> = (0..DOWNLOADS).map(|_| cluster.scratch()).collect();
    // Resumes suspended processes after 12 s, and checks that they succeed.
    let continue_later = |children: Vec<Child>| {
        std::thread::sleep(Duration::from_secs(12));
        for child in &children {
            signal(child, Signal::CONT);
        }
        for child in children {
            CommandResult::wait(child).succeeds();
        }
    };

    // Suspend an upload.
    let source = directories[0].path().join("source");
    std::fs::write(&source, bytes(64 * MIB, 83)).unwrap();
    let upload =
        ["upload", "-f", source.to_str().unwrap(), "-n", "paused", "--chunk-size", "256KiB"];
    let upload = cluster.command(&upload).spawn().unwrap();
    wait_until("the upload is in progress", || cluster.json(&["status"])["open_uploads"] == 1);
    signal(&upload, Signal::STOP);
    continue_later(vec![upload]);

    // Suspend several downloads, each shortly after it has begun.
    let copies: Vec<_> =
        directories.iter().map(|directory| directory.path().join("copy")).collect();
    let pause = |copy: &PathBuf| pause_download_at(&cluster, "paused", copy, 1, &["--parallel=16"]);
    continue_later(copies.iter().map(pause).collect());

    let expected = std::fs::read(&source).unwrap();
    assert!(copies.iter().all(|copy| std::fs::read(copy).unwrap() == expected));
}
