//! Tests resumed downloads, `--verify-only`, and downloads of directories.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, signal, wait_until};
use dfs_tests::download::{partial_files, pause_download_at};
use dfs_tests::fault::flip_bits;
use rustix::process::Signal;
use std::os::unix::fs::FileExt;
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
    assert_eq!(flip_bits(&cluster, "storage-1", &content[150_000..150_032]), 1);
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

/// `--salvage` saves the readable blocks, and nothing later takes the result for a complete copy.
#[test]
fn what_is_left_of_a_damaged_file_is_salvaged() {
    const BLOCK: usize = 64 * KIB;
    let cluster = Cluster::start(1, 1);
    let scratch = cluster.scratch();
    let run = |line: &str| {
        let mut command = cluster.command(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(scratch.path());
        CommandResult::run(command)
    };
    let read = |path: &str| std::fs::read(scratch.path().join(path)).unwrap();

    // The file has a hole, two extents and two names.
    let head = bytes(MIB, 45);
    let file = std::fs::File::create_new(scratch.path().join("source")).unwrap();
    file.write_all_at(&head, MIB as u64).unwrap();
    std::fs::create_dir(scratch.path().join("tree")).unwrap();
    for name in ["tree/file", "tree/link"] {
        std::fs::hard_link(scratch.path().join("source"), scratch.path().join(name)).unwrap();
    }
    std::fs::write(scratch.path().join("tree/intact"), "tail").unwrap();
    run("put -r tree").succeeds();
    run("append tree/intact tree/file").succeeds();
    run("snapshot create tree before").succeeds();
    let content = [&read("source")[..], b"tail"].concat();

    assert_eq!(flip_bits(&cluster, "storage-1", &head[12 * BLOCK..][..32]), 1);
    let offset = MIB + 12 * BLOCK;
    let mut remains = content.clone();
    remains[offset..offset + BLOCK].fill(0);
    let range = format!("bytes {offset}-{} (64 KiB) are lost", offset + BLOCK - 1);

    // The salvage resumes the plain download.
    run("get tree/file out").fails(7, "get --salvage");
    run("get --salvage tree/file out").fails(13, "zeros");
    assert!(read("out") == remains);
    run("get tree/file out").fails(7, "is damaged");
    assert_eq!(run("sync dfs:tree synced").code, 7);
    std::fs::rename(scratch.path().join("out"), scratch.path().join("synced/file")).unwrap();
    let errors = run("sync --dry-run dfs:tree synced").stderr;
    assert!(errors.contains("not synced: file"), "{errors}");

    let result = run("get --salvage --json tree/.snapshots/before/file past").fails(13, "zeros");
    let line: serde_json::Value = serde_json::from_str(&result.stdout).unwrap();
    let ranges = serde_json::json!([{"offset": offset, "length": BLOCK, "offline": false}]);
    assert_eq!((&line["outcome"], &line["lost_ranges"]), (&"salvaged".into(), &ranges));

    let line = format!("get --salvage --range {offset}-{} tree/file -", offset + 9);
    let result = run(&line).fails(13, "zeros");
    assert_eq!(result.stdout, "\0".repeat(10));
    assert!(result.stderr.contains(&format!("bytes {offset}-{}", offset + 9)), "{}", result.stderr);

    let result = run("get -r --salvage tree all");
    assert_eq!((result.code, result.stderr.matches(&range).count()), (13, 2), "{}", result.stderr);
    assert!(read("all/link") == remains && read("all/intact") == b"tail");

    // An older local version stays, also where the other name could have been linked.
    std::fs::remove_file(scratch.path().join("all/file")).unwrap();
    std::fs::write(scratch.path().join("all/link"), "older").unwrap();
    assert_eq!(run("get -r --salvage tree all").code, 4);
    run("get --salvage tree/file all/link").fails(4, "never replaces");
    assert_eq!(read("all/link"), b"older");

    let advice = run("abandon --help").succeeds().stdout;
    assert!(advice.contains("get --salvage"), "{advice}");
    let mut advice = String::new();
    wait_until("the damage is recorded", || {
        advice = run("abandon tree/file --dry-run").stderr;
        !advice.contains("nothing to abandon")
    });
    assert!(advice.starts_with("`dfs-cli get --salvage NAME`"), "{advice}");

    cluster.launcher(&["kill", "storage-1"]).succeeds();
    let result = run("get --salvage --timeout 1s tree/intact offline").fails(13, "zeros");
    assert!(result.stderr.contains("on offline nodes, which may come back"), "{}", result.stderr);
}

/// The local file may be the last complete copy, so an upload must not call a lost file up to date.
#[test]
fn an_upload_does_not_skip_a_file_whose_data_is_lost() {
    let cluster = Cluster::start(1, 1);
    let scratch = cluster.scratch();
    let run = |line: &str| {
        let mut command = cluster.command(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(scratch.path());
        CommandResult::run(command)
    };
    let content = bytes(300_000, 46);
    std::fs::create_dir(scratch.path().join("tree")).unwrap();
    std::fs::write(scratch.path().join("tree/file"), &content).unwrap();
    run("put -r tree").succeeds();

    // Each round damages its own block, which is not the first, and repairs the file.
    for (repair, offset) in
        [("put -r --overwrite tree", 100_000), ("sync --checksum tree dfs:tree", 200_000)]
    {
        assert!(run("put tree/file tree/").succeeds().stderr.contains("is up to date"));
        assert!(flip_bits(&cluster, "storage-1", &content[offset..][..32]) > 0);
        run("get --verify-only tree/file").fails(7, "is damaged");
        wait_until("the damage is recorded", || run("put tree/file tree/").code == 4);

        run(repair).succeeds();
        run("get --verify-only tree/file").succeeds();
    }

    cluster.launcher(&["kill", "storage-1"]).succeeds();
    run("put tree/file tree/").fails(4, "cannot be read");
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
    assert_eq!(flip_bits(&cluster, "storage-1", &content(1)[50_000..50_032]), 1);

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
