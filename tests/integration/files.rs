//! Tests how files are stored, listed, read and deleted.

use dfs_tests::cluster::{Cluster, CommandResult, TIMEOUT, bytes, executable, finish};
use std::io::Write;
use std::path::Path;
use std::process::Stdio;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Tests guarantee A1 (`docs/reference/guarantees.md`).
#[test]
fn a_small_file_comes_back_identical_and_has_one_chunk() {
    let cluster = Cluster::shared();
    let content = bytes(42, 1);

    cluster.put("a01/small", &content);
    assert_eq!(cluster.get("a01/small"), content);
    let stat = cluster.json(&["stat", "--name", "a01/small"]);
    assert_eq!((&stat["size_bytes"], &stat["chunks"]), (&42.into(), &1.into()), "{stat}");
}

/// Tests guarantees A2 and A3 (`docs/reference/guarantees.md`).
///
/// Files have sizes around the boundaries of chunks and of groups (16
/// chunks). With the smallest chunks, a group has 1 MiB.
#[test]
fn files_of_every_boundary_size_come_back_identical() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let chunk = 64 * KIB;
    let group = MIB;

    for size in [
        0,
        1,
        chunk - 1,
        chunk,
        chunk + 1,
        2 * chunk,
        group - 1,
        group,
        group + 1,
        2 * group + chunk + 7,
    ] {
        let name = format!("a02/{size}");
        let content = bytes(size, size as u64 + 7);
        let file = scratch.path().join("source");
        std::fs::write(&file, &content).unwrap();
        let file = file.to_str().unwrap();
        cluster.run(&["upload", "-f", file, "-n", &name, "--chunk-size", "64KiB"]).succeeds();
        assert!(cluster.get(&name) == content, "{size} bytes come back as they were");
        let stat = cluster.json(&["stat", "--name", &name]);
        assert_eq!(stat["chunks"], size.div_ceil(chunk), "no empty tail chunk: {stat}");
        assert!(size == 0 || stat["chunk_size_bytes"] == chunk, "{stat}");
    }
}

/// Tests guarantee A3 (`docs/reference/guarantees.md`).
#[test]
fn chunk_sizes_outside_64_kib_to_64_mib_are_refused() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    std::fs::write(&file, b"x").unwrap();

    for size in ["0", "-1", "1KiB", "128MiB", "65537", "four"] {
        let option = format!("--chunk-size={size}");
        let result = cluster.run(&["upload", "-f", file.to_str().unwrap(), "-n", "a03/x", &option]);
        assert_eq!(result.code, 2, "{size}: {}", result.stderr);
        assert!(!result.stderr.contains("panicked"), "{}", result.stderr);
    }
    assert!(cluster.names("a03/").is_empty());
}

/// Tests guarantee A4 (`docs/reference/guarantees.md`).
#[test]
fn a_listing_is_sorted_and_can_be_limited_to_a_prefix_and_a_number() {
    let cluster = Cluster::shared();
    let names = ["a04/b", "a04/a-b", "a04/a.txt", "a04/a/x", "a04/a0", "a04/c/d/e"];
    for name in names {
        cluster.put(name, name.as_bytes());
    }

    let mut sorted_names = names;
    sorted_names.sort_unstable();
    assert_eq!(cluster.names("a04/"), sorted_names);
    assert_eq!(cluster.names("a04/a"), ["a04/a-b", "a04/a.txt", "a04/a/x", "a04/a0"]);
    assert!(cluster.names("a04/zzz").is_empty());
    assert!(cluster.names("").len() >= names.len());

    let empty_page = cluster.run(&["list", "--limit", "0"]);
    assert_eq!(
        empty_page.code, 2,
        "an empty page says nothing about the files: {}",
        empty_page.stdout
    );
    let page = cluster.json(&["list", "--prefix", "a04/", "--limit", "2"]);
    assert_eq!(page["entries"].as_array().unwrap().len(), 2, "{page}");
    assert_eq!(page["more"], true, "{page}");
}

/// Tests guarantee A5 (`docs/reference/guarantees.md`).
#[test]
fn standard_input_can_be_uploaded_and_downloads_go_to_standard_output() {
    let cluster = Cluster::shared();
    for size in [0, 5, 9 * MIB + 13] {
        let content = bytes(size, 5);
        let name = format!("a05/{size}");
        let mut upload = cluster.command(&["upload", "-f", "-", "-n", &name]);

        let mut child = upload.stdin(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        let input = content.clone();
        #[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
        let feeder = std::thread::spawn(move || stdin.write_all(&input));
        CommandResult::wait(child).succeeds();
        feeder.join().unwrap().unwrap();

        let download = cluster.command(&["download", "-n", &name, "-o", "-"]).spawn().unwrap();
        let output = finish(download, TIMEOUT);
        assert!(output.status.success() && output.stdout == content, "{size}: {:?}", output.stderr);
    }

    // If the output device is full, the download fails, even if only the last buffered bytes cannot
    // be written.
    cluster.put("a05/line", b"no end of a line");
    let mut download = cluster.command(&["download", "-n", "a05/line", "-o", "-"]);
    let full_device = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let child = download.stdout(full_device).spawn().unwrap();
    CommandResult::wait(child).fails(8, "cannot write to standard output");

    // If the reader closes the pipe early, this is not an error.
    let mut download =
        cluster.command(&["download", "-n", &format!("a05/{}", 9 * MIB + 13), "-o", "-"]);
    let mut child = download.spawn().unwrap();
    drop(child.stdout.take());
    let result = CommandResult::wait(child).succeeds();
    assert_eq!(result.stderr, "");
}

/// Tests guarantee A78 (`docs/reference/guarantees.md`).
#[test]
fn empty_standard_input_replaces_a_file_only_if_asked_to() {
    let cluster = Cluster::shared();
    cluster.put("a78/dump", b"a good dump");
    let upload = |options: &[&str]| {
        let mut command = cluster
            .command(&[&["upload", "-f", "-", "-n", "a78/dump", "--overwrite"], options].concat());
        CommandResult::wait(command.stdin(Stdio::null()).spawn().unwrap())
    };

    upload(&[]).fails(8, "standard input is empty; a78/dump was not replaced");
    assert_eq!(cluster.get("a78/dump"), b"a good dump");

    upload(&["--allow-empty"]).succeeds();
    assert_eq!(cluster.get("a78/dump"), b"");
}

/// Tests guarantee A78 (`docs/reference/guarantees.md`).
#[test]
fn a_file_that_states_a_wrong_size_is_stored_with_all_its_bytes() {
    let cluster = Cluster::shared();
    // These files report sizes of 0, 0 and 4096 bytes. The second one returns nothing to a read at
    // a non-zero offset.
    for path in ["/proc/version", "/proc/sys/kernel/pid_max", "/sys/devices/system/cpu/online"] {
        cluster.upload(Path::new(path), &format!("a78{path}")).succeeds();
        assert_eq!(cluster.get(&format!("a78{path}")), std::fs::read(path).unwrap(), "{path}");
    }
}

/// Tests guarantee A8 (`docs/reference/guarantees.md`).
#[test]
fn a_download_writes_into_devices_and_pipes_and_never_replaces_them() {
    let cluster = Cluster::shared();
    cluster.put("a08/stream", b"content");
    let scratch = cluster.scratch();

    // Use a link of our own in place of /dev/stdout, so that a bug cannot replace the real one.
    let link = scratch.path().join("stdout");
    let redirected = scratch.path().join("redirected");
    std::os::unix::fs::symlink("/proc/self/fd/1", &link).unwrap();
    let mut output = std::fs::File::create(&redirected).unwrap();
    output.write_all(b"header ").unwrap();

    let mut download =
        cluster.command(&["download", "-q", "-n", "a08/stream", "-o", link.to_str().unwrap()]);
    CommandResult::wait(download.stdout(output).spawn().unwrap()).succeeds();
    assert_eq!(std::fs::read(&redirected).unwrap(), b"header content");
    assert!(link.symlink_metadata().unwrap().is_symlink());

    cluster.run(&["download", "-q", "-n", "a08/stream", "-o", "/dev/null"]).succeeds();
    assert!(!Path::new("/dev/null").metadata().unwrap().is_file());
}

/// Tests guarantee A6 (`docs/reference/guarantees.md`).
///
/// The upload does not use `--overwrite`.
#[test]
fn uploading_to_an_existing_name_fails_and_changes_nothing() {
    let cluster = Cluster::shared();
    cluster.put("a06/name", b"first");
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    std::fs::write(&file, b"second").unwrap();

    cluster.upload(&file, "a06/name").fails(4, "a06/name");
    assert_eq!(cluster.get("a06/name"), b"first");
    cluster
        .run(&["upload", "-f", file.to_str().unwrap(), "-n", "a06/name", "--checksum"])
        .fails(4, "a06/name");

    // An identical file is up to date. The contents decide, not the size and the time.
    let upload = |options: &[&str]| {
        let arguments = ["upload", "-f", file.to_str().unwrap(), "-n", "a06/again"];
        cluster.run(&[&arguments, options].concat())
    };
    upload(&[]).succeeds();
    assert_eq!(upload(&[]).succeeds().stderr, "a06/again is up to date\n");
    upload(&["--replication", "1"]).fails(4, "already exists");
    let modified = file.metadata().unwrap().modified().unwrap();
    std::fs::write(&file, b"SECOND").unwrap();
    std::fs::File::open(&file).unwrap().set_modified(modified).unwrap();
    upload(&[]).fails(4, "already exists");
    upload(&["--overwrite"]).succeeds();

    // A file cannot be used as a directory, and a directory cannot be replaced by a file.
    cluster.upload(&file, "a06/name/below").fails(4, "a06/name/below");
    cluster.upload(&file, "a06").fails(4, "a06");
}

/// Tests guarantee A7 (`docs/reference/guarantees.md`).
#[test]
fn unsafe_names_are_refused_by_every_command() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    std::fs::write(&file, b"x").unwrap();

    let long_name = "x".repeat(300);
    for name in
        ["", "/etc/passwd", "a//b", "a/", "./a", "a/../b", "..", &["d"; 513].join("/"), &long_name]
    {
        for verb in ["upload", "download", "stat", "delete"] {
            let option = format!("--name={name}");
            let mut arguments = vec![verb, &option];
            if verb == "upload" {
                arguments.extend(["-f", file.to_str().unwrap()]);
            }

            let mut command = cluster.command(&arguments);
            command.current_dir(scratch.path());
            let result = CommandResult::run(command);
            assert_eq!(result.code, 2, "{verb} {name:?}: {}", result.stderr);
            assert!(!result.stderr.contains("panicked"), "{}", result.stderr);
        }
    }

    let local_names: Vec<_> = std::fs::read_dir(scratch.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(local_names, ["source"], "no download wrote anything");
}

/// Tests guarantee A8 (`docs/reference/guarantees.md`).
#[test]
fn a_failed_download_does_not_change_the_local_file() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let file = scratch.path().join("old");
    std::fs::write(&file, b"old").unwrap();

    cluster.download("a08/unknown", &file).fails(3, "a08/unknown");
    assert_eq!(std::fs::read(&file).unwrap(), b"old");
    assert_eq!(std::fs::read_dir(scratch.path()).unwrap().count(), 1, "no temporary file is left");

    cluster.put("a08/known", b"new");
    cluster.download("a08/known", &file).succeeds();
    assert_eq!(std::fs::read(&file).unwrap(), b"new");
    assert_eq!(std::fs::read_dir(scratch.path()).unwrap().count(), 1, "no temporary file is left");
}

/// Tests guarantee A9 (`docs/reference/guarantees.md`).
#[test]
fn missing_local_and_remote_files_have_their_own_exit_codes() {
    let cluster = Cluster::shared();
    // The missing local file is reported (exit code 8) before the cluster is even looked up.
    let mut offline = executable();
    offline.args([
        "upload",
        "-f",
        "/nonexistent/file",
        "-n",
        "x",
        "--cluster",
        "/nonexistent/cluster",
    ]);
    CommandResult::run(offline).fails(8, "/nonexistent/file");

    // A missing remote file has exit code 3.
    cluster.run(&["stat", "-n", "a09/unknown"]).fails(3, "a09/unknown");
    cluster.run(&["delete", "-n", "a09/unknown"]).fails(3, "a09/unknown");
}

/// Tests guarantee A10 (`docs/reference/guarantees.md`).
#[test]
fn files_can_be_deleted_by_name_and_by_id() {
    let cluster = Cluster::shared();
    cluster.put("a10/by-name", b"1");
    cluster.put("a10/by-id", b"2");
    let id = cluster.json(&["stat", "--name", "a10/by-id"])["id"].to_string();

    cluster.run(&["delete", "--name", "a10/by-name"]).succeeds();
    assert_eq!(cluster.names("a10/"), ["a10/by-id"]);
    cluster.run(&["delete", "--id", id.trim_matches('"')]).succeeds();
    assert!(cluster.names("a10/").is_empty());

    let scratch = cluster.scratch();
    cluster.download("a10/by-name", &scratch.path().join("x")).fails(3, "a10/by-name");
    cluster.put("a10/by-name", b"again");
    assert_eq!(cluster.get("a10/by-name"), b"again");
}

/// Tests guarantee A12 (`docs/reference/guarantees.md`).
#[test]
fn a_range_read_returns_exactly_its_bytes() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let block = 64 * KIB;
    let chunk = 128 * KIB;
    let group = 16 * chunk;
    let content = bytes(group + chunk + 7, 12);
    let size = content.len();
    let file = scratch.path().join("source");
    std::fs::write(&file, &content).unwrap();
    cluster
        .run(&["upload", "-f", file.to_str().unwrap(), "-n", "a12", "--chunk-size", "128KiB"])
        .succeeds();

    let out = scratch.path().join("part");
    let get = |range: &str| {
        let option = format!("--range={range}");
        cluster.run(&["download", "-n", "a12", "-o", out.to_str().unwrap(), &option])
    };

    for (first, last) in [
        (0, 0),
        (block - 1, block),
        (chunk - 1, chunk),
        (chunk, 2 * chunk - 1),
        (group - 1, group),
        (group, group + chunk - 1),
        (5, group + chunk + 1),
        (size - 1, size - 1),
        (size - 8, size + 1000),
    ] {
        get(&format!("{first}-{last}")).succeeds();
        assert!(
            std::fs::read(&out).unwrap() == content[first..size.min(last + 1)],
            "{first}-{last}"
        );
    }

    // `N-` reads to the end of the file, and `-N` reads its last N bytes.
    get(&format!("{}-", group + 3)).succeeds();
    assert!(std::fs::read(&out).unwrap() == content[group + 3..]);
    get("-9").succeeds();
    assert!(std::fs::read(&out).unwrap() == content[size - 9..]);

    // A range that starts at the end of the file is refused, and so is a reversed one.
    get(&format!("{size}-")).fails(6, &format!("{size} bytes"));
    assert!(std::fs::read(&out).unwrap() == content[size - 9..], "the local file has not changed");
    let result = get("9-1");
    assert!(result.code == 2 && result.stderr.contains("not a byte range"), "{result:?}");
}
