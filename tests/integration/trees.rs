//! Tests uploads and downloads of whole directories.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, signal};
use dfs_tests::local_tree::create_unreadable;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::Signal;
use std::fs::Permissions;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const FILES: usize = 120;

/// Creates small files in several directories, and one larger file that has several chunks.
fn create_tree(root: &Path) {
    for number in 0..FILES {
        let directory = root.join(format!("d{}", number % 7));
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join(format!("f{number}")), bytes(number * 50, number as u64))
            .unwrap();
    }

    std::fs::write(root.join("large"), bytes(300_000, 7)).unwrap();
}

fn upload(cluster: &Cluster, root: &Path, options: &[&str]) -> CommandResult {
    let arguments =
        ["upload", "-r", root.to_str().unwrap(), "-n", "tree/of", "--chunk-size", "64KiB"];
    cluster.run(&[&arguments, options].concat())
}

fn json_lines(result: &CommandResult) -> Vec<serde_json::Value> {
    result
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect()
}

/// Returns how many files were transferred, were unchanged, and failed.
fn counts(summary: &serde_json::Value) -> (u64, u64, u64) {
    let count =
        |field: &str| summary[field].as_u64().unwrap_or_else(|| panic!("no {field}: {summary}"));
    (count("done"), count("unchanged"), count("failed"))
}

/// `upload -r` uploads every file of a directory, reports those that fail, and skips unchanged
/// ones.
#[test]
fn a_directory_is_uploaded_and_failures_are_reported() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let root = scratch.path().join("tree");
    // The tree has 120 small files and one large file.
    create_tree(&root);

    let result = upload(&cluster, &root, &[]).succeeds();
    assert!(result.stderr.contains("uploaded 121 files under tree/of"), "{}", result.stderr);
    assert_eq!(cluster.names("tree/of/").len(), FILES + 1);
    assert!(cluster.get("tree/of/d3/f45") == bytes(45 * 50, 45));
    assert!(cluster.get("tree/of/large") == bytes(300_000, 7));

    // Upload again, with a new file, a changed one, and one that cannot be uploaded.
    std::fs::write(root.join("d1/new"), b"new").unwrap();
    std::fs::write(root.join("d2/f2"), b"changed").unwrap();
    create_unreadable(&root);
    let result = upload(&cluster, &root, &["--json"]);

    // The failures have different exit codes, so the command uses exit code 1.
    assert_eq!(result.code, 1, "{}", result.stderr);
    for message in ["cannot read it", "d2/f2: tree/of/d2/f2 already exists"] {
        assert!(result.stderr.contains(message), "{message:?} is not in\n{}", result.stderr);
    }

    let lines = json_lines(&result);
    let summary = lines.last().unwrap();
    // One file was uploaded, 120 were unchanged, and two failed.
    assert_eq!(counts(summary), (1, 120, 2));
    assert_eq!(lines.iter().filter(|line| line["outcome"] == "unchanged").count(), 120);
    assert!(
        lines.iter().any(|line| line["outcome"] == "uploaded" && line["name"] == "tree/of/d1/new"),
        "{}",
        result.stdout
    );
    let failure = lines.iter().find(|line| line["name"] == "tree/of/d2/f2").unwrap();
    assert_eq!(
        (&failure["outcome"], &failure["bytes"]),
        (&"failed".into(), &7.into()),
        "{failure}"
    );
    assert!(
        !result.stderr.contains("uploaded 1 file"),
        "--json prints no summary for people: {}",
        result.stderr
    );

    // With `--overwrite`, only the changed file is uploaded.
    let result = upload(&cluster, &root, &["--overwrite", "--json"]);
    assert_eq!(result.code, 8, "{}", result.stderr);
    assert_eq!(counts(json_lines(&result).last().unwrap()), (1, FILES as u64 + 1, 1));
    assert_eq!(cluster.get("tree/of/d2/f2"), b"changed");
}

#[test]
fn unchanged_files_are_not_sent_again() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let root = scratch.path().join("tree");
    std::fs::create_dir(&root).unwrap();
    for (number, size) in [0, 5, 200_000].into_iter().enumerate() {
        std::fs::write(root.join(number.to_string()), bytes(size, number as u64)).unwrap();
    }

    let upload = |options: &[&str]| {
        let arguments = [
            "upload",
            "-r",
            root.to_str().unwrap(),
            "-n",
            "tree/again",
            "--chunk-size",
            "64KiB",
            "--json",
        ];
        cluster.run(&[&arguments, options].concat())
    };
    // Uploads the tree, and returns how many files were transferred, were unchanged, and failed.
    let upload_counts =
        |options: &[&str]| counts(json_lines(&upload(options).succeeds()).last().unwrap());

    assert_eq!(upload_counts(&[]), (3, 0, 0));
    for flags in
        [&["--no-resume"][..], &["--checksum"], &["--overwrite"], &["--overwrite", "--no-resume"]]
    {
        assert_eq!(upload_counts(flags), (0, 3, 0), "{flags:?}");
    }

    // If the replication factor changes, all files are uploaded again.
    assert_eq!(upload_counts(&["--overwrite", "--replication", "2"]), (3, 0, 0));

    // One file has new content but the same size and modification time. Another file has only a
    // new modification time, and is up to date.
    let large = root.join("2");
    let modified = large.metadata().unwrap().modified().unwrap();
    std::fs::write(&large, bytes(200_000, 9)).unwrap();
    std::fs::File::options().write(true).open(&large).unwrap().set_modified(modified).unwrap();
    let small = std::fs::File::options().write(true).open(root.join("1")).unwrap();
    small.set_modified(modified + std::time::Duration::from_secs(60)).unwrap();

    // Without `--overwrite`, the changed file fails because its name exists (exit code 4).
    let result = upload(&[]);
    assert_eq!(
        (result.code, counts(json_lines(&result).last().unwrap())),
        (4, (0, 2, 1)),
        "{}",
        result.stderr
    );
    assert_eq!(upload_counts(&["--checksum", "--overwrite"]), (1, 2, 0));
    assert!(cluster.get("tree/again/2") == bytes(200_000, 9));
}

/// Tests guarantee A81 (`docs/reference/guarantees.md`).
#[test]
fn permissions_and_modification_times_are_restored() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let root = scratch.path().join("tree");
    std::fs::create_dir(&root).unwrap();

    let since_1970 =
        |seconds, nanoseconds| SystemTime::UNIX_EPOCH + Duration::new(seconds, nanoseconds);
    let files = [
        ("script", 0o755, since_1970(1_700_000_000, 123_456_789)),
        ("secret", 0o600, since_1970(1_700_000_001, 0)),
        ("old", 0o444, SystemTime::UNIX_EPOCH - Duration::new(157_766_400, 1)),
        ("special", 0o4775, since_1970(1_700_000_002, 0)),
    ];
    for (name, mode, modified) in files {
        std::fs::write(root.join(name), name).unwrap();
        let file = std::fs::File::options().write(true).open(root.join(name)).unwrap();
        file.set_modified(modified).unwrap();
        file.set_permissions(Permissions::from_mode(mode)).unwrap();
    }

    let attributes = |path: &Path| {
        let metadata = path.metadata().unwrap();
        (metadata.mode() & 0o7777, metadata.modified().unwrap())
    };
    let upload = ["upload", "-r", root.to_str().unwrap(), "-n", "tree/attributes", "--overwrite"];
    cluster.run(&upload).succeeds();

    let download = |to: &str, options: &[&str]| {
        let copy = scratch.path().join(to);
        let arguments = ["download", "-r", "tree/attributes", "-o", copy.to_str().unwrap()];
        cluster.run(&[&arguments, options].concat()).succeeds();
        copy
    };

    for run in 0..2 {
        let copy = download("copy", &[]);
        for (name, mode, modified) in files {
            assert_eq!(attributes(&copy.join(name)), (mode & 0o777, modified), "{name}");
        }
        // Change a file's time, so that the second download must correct it although the content is
        // right.
        if run == 0 {
            std::fs::File::open(copy.join("script"))
                .unwrap()
                .set_modified(since_1970(5, 0))
                .unwrap();
        }
    }

    // Only `--privileged` restores set-user-ID. `--no-preserve` restores neither mode nor time.
    assert_eq!(attributes(&download("privileged", &["--privileged"]).join("special")).0, 0o4775);
    let plain = download("plain", &["--no-preserve"]);
    let (mode, modified) = attributes(&plain.join("script"));
    let (_, _, script_modified) = files[0];
    assert!(mode & 0o111 == 0 && modified > script_modified, "{mode:o} {modified:?}");

    // A second upload finds all four files unchanged, but a later one notices a stricter mode.
    let second_upload = cluster.run(&[&upload[..], &["--json"]].concat()).succeeds();
    assert_eq!(counts(json_lines(&second_upload).last().unwrap()), (0, 4, 0));

    std::fs::set_permissions(root.join("secret"), Permissions::from_mode(0o440)).unwrap();
    cluster.run(&upload).succeeds();
    assert_eq!(attributes(&download("changed", &[]).join("secret")).0, 0o400);
}

/// The attributes that a download must restore for a file or directory.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PathAttributes {
    relative_path: PathBuf,
    mode: u32,
    modified: SystemTime,
}

/// Returns the attributes of a directory and of everything below it, sorted by path.
fn attributes_below(root: &Path) -> Vec<PathAttributes> {
    let mut attributes = Vec::new();
    let mut pending = vec![root.to_owned()];

    while let Some(path) = pending.pop() {
        let metadata = path.metadata().unwrap();
        attributes.push(PathAttributes {
            relative_path: path.strip_prefix(root).unwrap().to_owned(),
            mode: metadata.mode() & 0o777,
            modified: metadata.modified().unwrap(),
        });
        if metadata.is_dir() {
            pending.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        }
    }

    attributes.sort();
    attributes
}

/// Tests guarantee A82 (`docs/reference/guarantees.md`).
#[test]
fn a_tree_with_empty_directories_comes_back_the_same() {
    let cluster = Cluster::start(1, 1);
    let scratch = cluster.scratch();
    let root = scratch.path().join("tree");
    let copy = scratch.path().join("copy");
    std::fs::create_dir_all(root.join("a/empty")).unwrap();
    std::fs::create_dir_all(root.join("pg_notify")).unwrap();
    std::fs::write(root.join("a/file"), "content").unwrap();
    for (name, mode, seconds) in
        [("a/empty", 0o750, 1), ("pg_notify", 0o700, 2), ("a", 0o755, 3), ("", 0o711, 4)]
    {
        let directory = std::fs::File::open(root.join(name)).unwrap();
        directory.set_permissions(Permissions::from_mode(mode)).unwrap();
        directory
            .set_modified(SystemTime::UNIX_EPOCH + Duration::new(1_600_000_000 + seconds, 7))
            .unwrap();
    }

    cluster.run(&["upload", "-r", root.to_str().unwrap(), "-n", "backup/tree"]).succeeds();
    assert_eq!(
        cluster.names(""),
        ["backup/tree/a/empty/", "backup/tree/a/file", "backup/tree/pg_notify/"]
    );
    for _ in 0..2 {
        cluster.run(&["download", "-r", "backup/tree", "-o", copy.to_str().unwrap()]).succeeds();
        // An existing directory that was named on the command line keeps its attributes.
        assert_eq!(attributes_below(&copy), attributes_below(&root));
    }

    // A download restores a symbolic link only if it points inside the directory, unless it has
    // `--all-links`.
    std::os::unix::fs::symlink("a/file", root.join("inside")).unwrap();
    std::os::unix::fs::symlink("/etc/passwd", root.join("outside")).unwrap();
    let upload = ["upload", "-r", root.to_str().unwrap(), "-n", "backup/tree"];
    cluster.run(&upload).succeeds();

    let download = |options: &[&str]| {
        cluster
            .run(
                &[&["download", "-r", "backup/tree", "-o", copy.to_str().unwrap()], options]
                    .concat(),
            )
            .succeeds()
    };
    let stderr = download(&[]).stderr;
    assert!(stderr.contains("skipped 1 symbolic link pointing outside"), "{stderr}");
    assert_eq!(copy.join("inside").read_link().unwrap(), Path::new("a/file"));
    assert!(copy.join("outside").symlink_metadata().is_err());

    download(&["--all-links"]);
    assert_eq!(copy.join("outside").read_link().unwrap(), Path::new("/etc/passwd"));

    // With `--follow`, the upload stores the content of a link's target.
    std::fs::remove_file(root.join("outside")).unwrap();
    cluster.run(&[&upload[..], &["--follow", "--overwrite"]].concat()).succeeds();
    assert_eq!(cluster.get("backup/tree/inside"), b"content");

    cluster.run(&["rmdir", "-n", "backup/tree/a"]).fails(6, "not empty");
    cluster.run(&["rmdir", "-n", "backup/tree/a/empty"]).succeeds();
    cluster.run(&["rmdir", "-n", "backup/tree/a/empty"]).fails(3, "no such directory");
    cluster.run(&["mkdir", "-n", "backup/tree/a/file"]).fails(4, "is a file");
    cluster.run(&["mkdir", "-n", "new/one"]).succeeds();
    assert_eq!(cluster.names("new"), ["new/one/"]);

    cluster.run(&["delete", "-r", "backup/", "--yes"]).succeeds();
    assert_eq!(cluster.names(""), ["new/one/"]);
    let level = cluster.json(&["list", "--delimiter", "/"]);
    assert_eq!(level["entries"].as_array().unwrap().len(), 1, "{level}");
}

/// Tests guarantee A111 (`docs/reference/guarantees.md`).
#[test]
fn hard_links_and_special_files_come_back_the_same() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let root = scratch.path().join("tree");
    let copy = scratch.path().join("copy");
    let names = ["a", "b", "d/c"];
    std::fs::create_dir_all(root.join("d")).unwrap();
    std::fs::write(root.join("a"), "old").unwrap();
    for name in &names[1..] {
        std::fs::hard_link(root.join("a"), root.join(name)).unwrap();
    }
    for (name, file_type) in [("pipe", FileType::Fifo), ("socket", FileType::Socket)] {
        mknodat(CWD, root.join(name), file_type, Mode::RUSR | Mode::WUSR, 0).unwrap();
    }

    // Returns the inode number and the link count of each name.
    let stored_inodes = || {
        let files = names.map(|name| cluster.json(&["stat", "-n", &format!("tree/linked/{name}")]));
        files.map(|file| (file["id"].as_u64().unwrap(), file["links"].as_u64().unwrap()))
    };

    cluster.run(&["upload", "-r", root.to_str().unwrap(), "-n", "tree/linked"]).succeeds();
    let inode = stored_inodes()[0].0;
    assert_eq!(stored_inodes(), [(inode, 3); 3]);

    cluster.run(&["download", "-r", "tree/linked", "-o", copy.to_str().unwrap()]).succeeds();
    let local = |name| copy.join(name).metadata().unwrap();
    assert_eq!(names.map(local).map(|file| (file.ino(), file.nlink())), [(local("a").ino(), 3); 3]);
    assert!(local("pipe").file_type().is_fifo() && local("socket").file_type().is_socket());
    assert_eq!(attributes_below(&copy), attributes_below(&root));

    // Overwriting one name leaves the other links unchanged.
    let new = scratch.path().join("new");
    std::fs::write(&new, "new").unwrap();
    cluster
        .run(&["upload", "-f", new.to_str().unwrap(), "-n", "tree/linked/a", "--overwrite"])
        .succeeds();
    assert_eq!(stored_inodes()[1..], [(inode, 2); 2]);
    assert_eq!(
        names.map(|name| cluster.get(&format!("tree/linked/{name}"))),
        [b"new", b"old", b"old"]
    );
}

/// If the reader of the `--json` output closes the pipe, the transfer continues, and failures still
/// change the exit code.
#[test]
fn closed_output_does_not_stop_the_transfer_of_a_directory() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let root = scratch.path().join("tree");
    create_tree(&root);

    let run_with_closed_output = |arguments: &[&str]| {
        let mut command = cluster.command(&[arguments, &["--json"]].concat());
        let mut child = command.spawn().unwrap();
        drop(child.stdout.take());
        CommandResult::wait(child)
    };

    let result =
        run_with_closed_output(&["upload", "-r", root.to_str().unwrap(), "-n", "tree/unheard"])
            .succeeds();
    assert_eq!(result.stderr, "");
    assert_eq!(cluster.names("tree/unheard/").len(), FILES + 1);

    create_unreadable(&root);
    let result =
        run_with_closed_output(&["upload", "-r", root.to_str().unwrap(), "-n", "tree/unheard"]);
    assert_eq!(result.code, 8, "{}", result.stderr);
    assert!(result.stderr.contains("1 of 122 files were not uploaded"), "{}", result.stderr);

    // A directory is in the way of the file `large`.
    let target = scratch.path().join("into");
    std::fs::create_dir_all(target.join("large")).unwrap();
    let result =
        run_with_closed_output(&["download", "-r", "tree/unheard", "-o", target.to_str().unwrap()]);
    assert_eq!(result.code, 8, "{}", result.stderr);
    assert!(result.stderr.contains("1 of 121 files were not downloaded"), "{}", result.stderr);
    assert!((0..FILES).all(|number| target.join(format!("d{}/f{number}", number % 7)).is_file()));
}

/// Tests guarantee A13 (`docs/reference/guarantees.md`).
///
/// `--json` reports the files that were finished, and the same command resumes
/// the upload.
#[test]
fn an_interrupted_directory_upload_reports_its_progress_and_resumes() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let root = scratch.path().join("tree");
    std::fs::create_dir(&root).unwrap();
    std::fs::write(root.join("small"), b"small").unwrap();
    std::fs::write(root.join("large"), vec![1; 48 << 20]).unwrap();

    let arguments = [
        "upload",
        "-r",
        root.to_str().unwrap(),
        "-n",
        "tree/cut",
        "--chunk-size",
        "64KiB",
        "--json",
    ];
    let mut command = cluster.command(&[&arguments[..], &["--parallel", "1"]].concat());
    let mut child = command.spawn().unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap());
    let mut first_line = String::new();
    output.read_line(&mut first_line).unwrap();
    assert!(
        first_line.contains("tree/cut/small"),
        "the small file is finished first: {first_line}"
    );

    signal(&child, Signal::INT);
    let mut rest = String::new();
    output.read_to_string(&mut rest).unwrap();
    CommandResult::wait(child).fails(130, "run the same command again to resume");
    let summary: serde_json::Value =
        serde_json::from_str(&rest).unwrap_or_else(|error| panic!("{error}: {rest}"));
    // The counts are the files that were transferred, were unchanged, and failed.
    assert_eq!(
        (counts(&summary), &summary["error"]),
        ((1, 0, 0), &"interrupted".into()),
        "{summary}"
    );

    let lines = json_lines(&cluster.run(&arguments).succeeds());
    let large_file = lines.iter().find(|line| line["name"] == "tree/cut/large").unwrap();
    assert_eq!(
        (&large_file["outcome"], &large_file["bytes"]),
        (&"uploaded".into(), &(48 << 20).into()),
        "{large_file}"
    );
    assert!(
        large_file["resumed_bytes"].as_u64().is_some_and(|bytes| bytes < 48 << 20),
        "{large_file}"
    );
    assert_eq!(large_file["resumed_bytes"], lines.last().unwrap()["resumed_bytes"]);
    assert_eq!(counts(lines.last().unwrap()), (1, 1, 0));
}

#[test]
fn paths_that_are_no_directories_are_refused() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let file = scratch.path().join("file");
    std::fs::write(&file, b"x").unwrap();

    upload(&cluster, &file, &[]).fails(8, "is a file");
    upload(&cluster, &scratch.path().join("none"), &[]).fails(8, "none");
    cluster.run(&["upload", "-r", "/"]).fails(2, "--name");
}
