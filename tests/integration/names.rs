//! Tests moving files and directories, listing single directory levels, and deleting by prefix.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, wait_until};
use std::io::Write;
use std::process::Stdio;

/// Tests guarantee A11 (`docs/reference/guarantees.md`).
#[test]
fn files_and_directories_can_be_moved() {
    let cluster = Cluster::shared();
    for (name, content) in
        [("a11/d/1", "one"), ("a11/d/e/2", "two"), ("a11/d/e/f/3", "three"), ("a11/x", "x")]
    {
        cluster.put(name, content.as_bytes());
    }

    let id = cluster.json(&["stat", "--name", "a11/x"])["id"].to_string();
    let rename = |from: &str, to: &str| cluster.run(&["move", "--from", from, "--to", to]);
    rename("a11/x", "a11/y/z").succeeds();
    assert_eq!(
        cluster.json(&["stat", "--name", "a11/y/z"])["id"].to_string(),
        id,
        "it is the same inode"
    );

    rename("a11/d", "a11/p/q").succeeds();
    assert_eq!(cluster.names("a11/"), ["a11/p/q/1", "a11/p/q/e/2", "a11/p/q/e/f/3", "a11/y/z"]);
    assert_eq!(cluster.get("a11/p/q/e/f/3"), b"three");
    cluster.run(&["stat", "--name", "a11/d/1"]).fails(3, "a11/d/1");
    cluster.put("a11/d", b"the name of the directory is free");

    rename("a11/none", "a11/n").fails(3, "a11/none");
    rename("a11/d", "a11/y/z").fails(4, "a11/y/z already exists");
    rename("a11/d", "a11/p").fails(4, "a11/p already exists");
    rename("a11/p", "a11/p/q/r").fails(6, "cannot be moved into itself");
    rename("a11/p", "a11/d/e").fails(4, "under a file");
    let long_name = vec!["n".repeat(255); 128].join("/");
    rename("a11/p", &long_name).fails(6, "exceed 32768 bytes");
    rename("a11/p", &["n"; 510].join("/")).fails(6, "more than 512 components");
    assert_eq!(
        cluster.names("a11/"),
        ["a11/d", "a11/p/q/1", "a11/p/q/e/2", "a11/p/q/e/f/3", "a11/y/z"]
    );
}

/// Tests guarantee A4 (`docs/reference/guarantees.md`).
///
/// The listing uses `--delimiter`.
#[test]
fn a_single_level_can_be_listed() {
    let cluster = Cluster::shared();
    for name in [
        "a04-level/b",
        "a04-level/d/1",
        "a04-level/d/2",
        "a04-level/d-1",
        "a04-level/d/e/f",
        "a04-level/z/y",
    ] {
        cluster.put(name, b"");
    }

    let list_level = |prefix: &str| -> Vec<String> {
        let listing = cluster.json(&["list", "--delimiter", "/", "--prefix", prefix]);
        let entries = listing["entries"].as_array().expect("entries").clone();
        assert!(
            entries.iter().all(|entry| (entry["type"] == "directory") == entry["id"].is_null()),
            "{listing}"
        );
        entries.iter().map(|entry| entry["name"].as_str().expect("a name").to_owned()).collect()
    };

    assert_eq!(
        list_level("a04-level/"),
        ["a04-level/b", "a04-level/d-1", "a04-level/d/", "a04-level/z/"]
    );
    assert_eq!(list_level("a04-level/d/"), ["a04-level/d/1", "a04-level/d/2", "a04-level/d/e/"]);
    assert_eq!(list_level("a04-level"), ["a04-level/"]);
    assert!(list_level("a04-level/none/").is_empty());

    let page =
        cluster.json(&["list", "--delimiter", "/", "--prefix", "a04-level/", "--limit", "2"]);
    assert_eq!(
        (page["entries"].as_array().unwrap().len(), &page["more"]),
        (2, &true.into()),
        "{page}"
    );

    let output =
        cluster.run(&["list", "--delimiter", "/", "--prefix", "a04-level/"]).succeeds().stdout;
    assert_eq!(
        output.lines().filter(|line| line.ends_with(" a04-level/d/")).count(),
        1,
        "{output}"
    );
    assert!(
        cluster
            .run(&["list", "--delimiter", "/", "--prefix", "none/"])
            .succeeds()
            .stdout
            .contains("no files")
    );
}

#[test]
fn only_list_all_shows_open_uploads() {
    let cluster = Cluster::shared();
    // The upload stays open until the test closes its standard input.
    let mut upload =
        cluster.command(&["upload", "-f", "-", "-n", "open/upload", "--chunk-size", "64KiB"]);
    let mut child = upload.stdin(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(&bytes(200 * 1024, 1)).unwrap();

    let list_all = || cluster.json(&["list", "--all", "--prefix", "open/"]);
    wait_until("the upload is open", || list_all()["open_uploads"][0]["name"] == "open/upload");
    let listing = list_all();
    let upload = &listing["open_uploads"][0];
    assert!(
        upload["size_bytes"].is_null() && upload["blob"].is_u64() && upload["idle_ms"].is_u64(),
        "{listing}"
    );
    assert_eq!(
        (&listing["entries"], &listing["more_open_uploads"]),
        (&serde_json::json!([]), &false.into())
    );
    assert!(cluster.names("open/").is_empty(), "it is no file");
    assert!(
        cluster
            .run(&["list", "--all", "--prefix", "open/"])
            .succeeds()
            .stdout
            .contains("OPEN UPLOAD")
    );
    assert!(cluster.run(&["list", "--prefix", "open/"]).succeeds().stdout.contains("no files"));

    drop(stdin);
    CommandResult::wait(child).succeeds();
    assert_eq!(
        (cluster.names("open/"), &list_all()["open_uploads"]),
        (vec!["open/upload".to_owned()], &serde_json::json!([]))
    );
}

/// Tests guarantee A10 (`docs/reference/guarantees.md`).
///
/// The command uses `-r`.
#[test]
fn deleting_a_prefix_needs_a_confirmation() {
    let cluster = Cluster::shared();
    for file in 0..25 {
        cluster.put(&format!("a10-r/d/{file}"), b"x");
    }
    cluster.put("a10-r/dx", b"stays");

    let result = cluster.run(&["delete", "-r", "a10-r/d/"]).fails(2, "cannot ask for confirmation");
    assert!(result.stderr.contains("--yes"), "{}", result.stderr);
    assert_eq!(cluster.names("a10-r/d/").len(), 25, "nothing was deleted");

    let result = cluster.run(&["delete", "-r", "a10-r/d/", "--yes"]).succeeds();
    assert!(result.stderr.contains("deleted 25 files (25 B)"), "{}", result.stderr);
    assert_eq!(cluster.names("a10-r/"), ["a10-r/dx"]);
    cluster.run(&["delete", "-r", "a10-r/d/", "--yes"]).fails(3, "begins with \"a10-r/d/\"");
}
