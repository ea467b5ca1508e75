//! Tests that only one process can use a data directory, and that acknowledged data is kept.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, executable, wait_until};

/// Tests guarantee A57 (`docs/reference/guarantees.md`).
#[test]
fn two_processes_cannot_use_one_data_directory() {
    let cluster = Cluster::shared();
    for (role, node) in [("storage", "storage-1"), ("metadata", "metadata-1")] {
        let settings = cluster.path().join("nodes").join(node).join("node.toml");
        let mut command = executable();
        command.args(["node", role, "--listen", "127.0.0.1:0", "--config"]).arg(settings);
        let result = CommandResult::run(command);

        assert_ne!(result.code, 0);
        assert!(result.stderr.contains("in use by another process"), "{}", result.stderr);
        assert!(!result.stderr.contains("panicked"), "{}", result.stderr);
    }

    cluster.put("a57", b"the first process still works");
    assert_eq!(cluster.get("a57"), b"the first process still works");
}

/// If a node starts while its disk is not mounted, it must not mistake the mount point for a new
/// disk.
#[test]
fn an_empty_data_directory_is_refused_unless_the_node_is_new() {
    let cluster = Cluster::start(3, 3);
    for (role, node) in [("storage", "storage-1"), ("metadata", "metadata-1")] {
        let settings = cluster.path().join("nodes").join(node).join("node.toml");
        let empty_directory = cluster.scratch();

        let mut command = executable();
        command
            .args(["node", role, "--listen", "127.0.0.1:0", "--config"])
            .arg(settings)
            .arg("--data")
            .arg(empty_directory.path());
        let result = CommandResult::run(command);

        assert_ne!(result.code, 0);
        assert!(result.stderr.contains("check that its disk is mounted"), "{}", result.stderr);
        assert_eq!(std::fs::read_dir(empty_directory.path()).unwrap().count(), 0);
    }
}

/// Tests guarantee A54 (`docs/reference/guarantees.md`).
///
/// A storage node is killed while files are uploaded.
#[test]
fn acknowledged_files_survive_a_killed_storage_node() {
    let cluster = Cluster::start(1, 1);
    let content = bytes(6_000_000, 54);
    for round in 0..4 {
        cluster.put(&format!("file-{round}"), &content);
    }

    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    std::fs::write(&file, bytes(60_000_000, 55)).unwrap();
    let arguments = ["upload", "-f", file.to_str().unwrap(), "-n", "unfinished"];
    let mut upload = cluster.command(&arguments);
    upload.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null());
    let mut upload = upload.spawn().unwrap();
    // The earlier files have eight chunks.
    wait_until("the upload is in progress", || {
        cluster.json(&["nodes"])["storage"][0]["chunks"].as_u64().unwrap_or(0) > 8
            || upload.try_wait().unwrap().is_some()
    });

    cluster.launcher(&["kill", "storage-1"]).succeeds();
    let _ = upload.kill();
    let _ = upload.wait();
    cluster.launcher(&["restart", "storage-1"]).succeeds();

    for round in 0..4 {
        assert!(cluster.get(&format!("file-{round}")) == content, "file {round} is complete");
    }
    cluster.put("again", &content);
    assert!(cluster.get("again") == content);
}

#[test]
fn a_storage_node_rebuilds_a_lost_index() {
    let cluster = Cluster::start(1, 1);
    let content = bytes(9_000_000, 58);
    cluster.put("file", &content);

    cluster.launcher(&["stop", "storage-1"]).succeeds();
    std::fs::remove_dir_all(cluster.data("storage-1").join("stores")).unwrap();
    cluster.launcher(&["restart", "storage-1"]).succeeds();

    assert!(cluster.get("file") == content);
}
