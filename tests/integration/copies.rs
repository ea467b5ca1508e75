//! Tests appends, copies and the trash.

use dfs_client::{Client, Selection};
use dfs_tests::cluster::{Cluster, CommandResult, bytes};
use std::process::Stdio;

/// Tests guarantee A84 (`docs/reference/guarantees.md`).
///
/// Several programs append to the same file at the same time.
#[test]
fn appended_bytes_stay_together_and_none_are_lost() {
    const BLOCK: usize = 100_000;
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let files: Vec<_> = (0..8_u8)
        .map(|number| {
            let path = scratch.path().join(number.to_string());
            std::fs::write(&path, vec![number; BLOCK]).unwrap();
            path
        })
        .collect();

    let append = |path: &std::path::Path| {
        cluster.command(&["append", "-q", "-n", "a84/log", "-f", path.to_str().unwrap()])
    };
    for _ in 0..2 {
        let children: Vec<_> =
            files.iter().map(|path| append(path).spawn().expect("the program starts")).collect();
        for child in children {
            CommandResult::wait(child).succeeds();
        }
    }

    // Each writer's block consists of its number. Every block must appear intact, and exactly
    // twice.
    let log = cluster.get("a84/log");
    let mut blocks: Vec<u8> = log.chunks(BLOCK).map(|block| block[0]).collect();
    assert!(
        log.chunks(BLOCK)
            .all(|block| block.len() == BLOCK && block.iter().all(|byte| *byte == block[0]))
    );
    blocks.sort_unstable();
    assert_eq!(blocks, (0..8).flat_map(|number| [number; 2]).collect::<Vec<_>>());

    // Append from a pipe.
    let mut command = cluster.command(&["append", "-f", "-", "-n", "a84/log", "--json"]);
    let mut source = std::process::Command::new("echo")
        .arg("end")
        .stdout(Stdio::piped())
        .spawn()
        .expect("echo starts");
    command.stdin(source.stdout.take().expect("a pipe"));
    let output = CommandResult::run(command).succeeds().stdout;
    source.wait().expect("echo ends");
    assert!(output.contains(&format!("\"size_bytes\":{}", log.len() + 4)), "{output}");
    assert!(cluster.get("a84/log") == [&log[..], b"end\n"].concat());

    let missing = scratch.path().join("missing");
    cluster.run(&["append", "-n", "a84/log", "-f", missing.to_str().unwrap()]).fails(8, "missing");
}

/// Tests guarantee A85 (`docs/reference/guarantees.md`).
#[test]
fn copies_take_no_space_and_do_not_depend_on_the_original() {
    let cluster = Cluster::start(1, 3);
    let content = bytes(9_000_000, 85);
    cluster.put("d/a", &content);
    cluster.put("d/e/b", b"small");
    cluster.run(&["mkdir", "-n", "d/empty"]).succeeds();

    let chunks_per_node = || -> Vec<u64> {
        let nodes = cluster.json(&["nodes"]);
        nodes["storage"]
            .as_array()
            .unwrap()
            .iter()
            .map(|node| node["chunks"].as_u64().expect("chunks"))
            .collect()
    };
    // Each node has all four chunks: three of `d/a` and one of `d/e/b`.
    dfs_tests::cluster::wait_until("all copies are there", || chunks_per_node() == [4, 4, 4]);

    cluster.run(&["copy", "--from", "d", "--to", "copy"]).succeeds();
    cluster.run(&["copy", "--from", "d/a", "--to", "copy/a"]).fails(4, "copy/a already exists");
    cluster.run(&["copy", "--from", "d/e/b", "--to", "copy/a", "--overwrite"]).succeeds();
    cluster.run(&["copy", "--from", "d/a", "--to", "single"]).succeeds();
    cluster.run(&["copy", "--from", "d", "--to", "d/inside"]).fails(4, "inside d itself");
    cluster
        .run(&["copy", "--from", "nothing", "--to", "x"])
        .fails(3, "no such file or directory: nothing");

    cluster.run(&["delete", "-r", "d/", "--yes"]).succeeds();
    assert_eq!(cluster.names(""), ["copy/a", "copy/e/b", "copy/empty/", "single"]);
    assert_eq!(cluster.get("copy/a"), b"small");
    assert!(cluster.get("single") == content);
    assert_eq!(chunks_per_node(), [4, 4, 4]);

    // Uploads, appends and range reads work on copies as on other files.
    let scratch = cluster.scratch();
    let file = scratch.path().join("more");
    let part = scratch.path().join("part");
    std::fs::write(&file, b"more").unwrap();
    cluster.run(&["append", "-f", file.to_str().unwrap(), "-n", "single"]).succeeds();
    cluster
        .run(&["download", "-n", "single", "--range", "8999998-", "-o", part.to_str().unwrap()])
        .succeeds();
    assert_eq!(std::fs::read(&part).unwrap(), [&content[8_999_998..], b"more"].concat());
    cluster.run(&["download", "-n", "single", "--verify-only"]).succeeds();
    assert_eq!(cluster.json(&["stat", "-n", "single"])["extents"], 2);
}

/// Tests guarantee A86 (`docs/reference/guarantees.md`).
#[test]
fn deleted_and_replaced_files_can_be_restored() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let content = bytes(5_000_000, 86);
    cluster.put("a86/a", &content);
    cluster.put("a86/d/b", b"first");
    let first_id = cluster.json(&["stat", "-n", "a86/d/b"])["id"].to_string();
    let newer = scratch.path().join("newer");
    std::fs::write(&newer, b"second").unwrap();
    cluster
        .run(&["upload", "-f", newer.to_str().unwrap(), "-n", "a86/d/b", "--overwrite"])
        .succeeds();
    cluster.run(&["delete", "-r", "a86/", "--yes"]).succeeds();
    assert!(cluster.names("a86/").is_empty());

    let listing = cluster.json(&["list", "--deleted", "--prefix", "a86/"]);
    let describe = |file: &serde_json::Value| {
        [&file["name"], &file["reason"]].map(|text| text.as_str().unwrap()).join(" ")
    };
    let files =
        listing["deleted_files"].as_array().unwrap().iter().filter(|entry| entry["type"] == "file");
    let descriptions: Vec<_> = files.map(describe).collect();
    assert_eq!(descriptions, ["a86/a deleted", "a86/d/b deleted", "a86/d/b replaced"]);

    cluster.run(&["undelete", "-n", "a86/a"]).succeeds();
    assert!(cluster.get("a86/a") == content);
    let result = cluster.run(&["undelete", "-r", "a86/"]).succeeds();
    assert!(result.stderr.contains("restored 1 file (6 B)"), "{}", result.stderr);
    assert_eq!(cluster.names("a86/"), ["a86/a", "a86/d/b"]);
    assert_eq!(cluster.get("a86/d/b"), b"second");

    // Restore the version that was overwritten.
    cluster.run(&["undelete", "--id", &first_id]).fails(4, "a86/d/b already exists");
    cluster.run(&["undelete", "--id", &first_id, "--to", "a86/old"]).succeeds();
    assert_eq!(cluster.get("a86/old"), b"first");
    assert_eq!(
        cluster.json(&["stat", "-n", "a86/old"])["id"].to_string(),
        first_id,
        "it keeps its inode"
    );
    cluster.run(&["undelete", "--id", &first_id, "--to", "a86/d/b", "--overwrite"]).succeeds();
    assert_eq!(cluster.get("a86/d/b"), b"first");
    cluster.run(&["undelete", "-n", "a86/d/b", "--overwrite"]).succeeds();
    assert_eq!(cluster.get("a86/d/b"), b"second", "an undelete can be undone");
    cluster.run(&["undelete", "-n", "a86/unknown"]).fails(3, "a86/unknown");
    cluster.run(&["undelete", "-r", "a86/unknown"]).fails(3, "a86/unknown");
}

/// Tests guarantee A112 (`docs/reference/guarantees.md`).
///
/// The space is freed later, which this test does not wait for.
#[test]
fn purged_files_cannot_be_restored() {
    let cluster = Cluster::start(1, 1);
    for name in ["a", "ab", "d/1", "d/e/2", "dx", "kept"] {
        cluster.put(name, b"content");
    }
    for prefix in ["a", "d"] {
        cluster.run(&["delete", "--prefix", prefix, "--yes"]).succeeds();
    }

    let trash = || -> Vec<String> {
        let listing = cluster.json(&["list", "--deleted"]);
        let files = listing["deleted_files"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|entry| entry["type"] == "file");
        files.map(|file| file["name"].as_str().unwrap().to_owned()).collect()
    };

    // Purging needs a confirmation, and applies only to deleted files. The names `a` and `d` must
    // not match `ab` and `dx`.
    cluster.run(&["purge", "--all"]).fails(2, "cannot ask for confirmation");
    cluster.run(&["purge", "kept", "--yes"]).fails(3, "no deleted file named kept");
    assert_eq!(
        cluster.json(&["purge", "a", "--yes"]),
        serde_json::json!({ "files": 1, "file_bytes": 7 })
    );
    cluster.run(&["undelete", "-n", "a"]).fails(3, "no such file");
    assert_eq!(cluster.json(&["purge", "-r", "d", "--yes"])["files"], 2);
    assert_eq!(trash(), ["ab", "dx"]);

    cluster.run(&["undelete", "-n", "ab"]).succeeds();
    cluster.run(&["purge", "--all", "--yes"]).succeeds();
    assert!(trash().is_empty());
    assert_eq!(["ab", "kept"].map(|name| cluster.get(name)), [b"content"; 2]);
}

#[tokio::test]
async fn a_purge_stops_ahead_of_a_file_that_was_deleted_after_the_count() {
    let cluster = Cluster::shared();
    let client = Client::connect(cluster.path()).await.unwrap();
    for name in ["late-purge/a/junk", "late-purge/b/thesis"] {
        cluster.put(name, b"content");
    }
    let selections = ["late-purge/a/", "late-purge/b/"].map(|text| Selection::Prefix(text.into()));

    cluster.run(&["rm", "late-purge/a/junk"]).succeeds();
    let tally = client.tree().trash().count_deleted(&selections).await.unwrap();
    cluster.run(&["rm", "late-purge/b/thesis"]).succeeds();

    let purged = client.tree().trash().purge_all(&selections, Some(&tally)).await.unwrap();
    assert_eq!((purged.files, purged.more), (1, true));
    cluster.run(&["undelete", "late-purge/b/thesis"]).succeeds();
}
