//! Tests that only one process can use a data directory, and that acknowledged data is kept.

use dfs_tests::cluster::{Cluster, CommandResult, bytes, executable, skip, wait_until};
use dfs_tests::site::Site;
use dfs_tests::status::wait_for_output;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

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

/// Runs a shell script in `directory`, and returns true if it succeeds.
fn shell(directory: &Path, script: &str) -> bool {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output();
    output.unwrap().status.success()
}

/// Tests guarantee A57 (`docs/reference/guarantees.md`).
#[test]
fn an_idle_node_exits_if_another_program_changes_its_files() {
    let cluster = Cluster::start(3, 3);
    cluster.put_replicated("file", &bytes(2_000_000, 57));

    // `cp` fails if the node removes a temporary file meanwhile.
    let changes = [
        ("storage-1", "rm data/segments/*"),
        ("storage-2", "cp -a data copy || true; mv data old; mv copy data"),
        ("storage-3", "mv data/stores old"),
        ("metadata-1", "truncate -s 0 data/raft/log/*"),
    ];
    let home = |node: &str| cluster.path().join("nodes").join(node);
    for (node, script) in changes {
        assert!(shell(&home(node), script), "{script}");
    }

    let log = |node: &str| fs::read_to_string(home(node).join("log")).unwrap();
    for (node, _) in changes {
        wait_until(&format!("{node} exits"), || log(node).contains("\nerror: "));
    }
    assert!(log("storage-1").contains(".seg was deleted"), "{}", log("storage-1"));

    // Each node still has a part of its data, and the cluster restores the rest.
    for (node, _) in changes {
        cluster.launcher(&["restart", node]).succeeds();
    }
    assert!(cluster.get("file") == bytes(2_000_000, 57));
}

#[test]
fn the_service_does_not_restart_an_emptied_node_as_a_new_one_and_status_says_what_to_do() {
    let site = Site::with_three_machines();
    site.put_test_file(1);
    site.until_repaired();
    wait_until("the files are deleted", || shell(&site.path(""), "rm -rf a2/* m2/metadata-2/*"));

    wait_until("status names both disks", || {
        let screen = site.admin("status").stdout;
        screen.contains("a2 has failed")
            && screen.contains("metadata-2 is down: its disk has failed")
            && !screen.contains("start metadata-2")
    });
    wait_until("both nodes refuse to start", || {
        let log = site.log(2);
        ["a2`", "metadata-2`"].iter().all(|advice| log.contains(advice))
    });
    assert!(!site.path("a2/segments").exists() && !site.path("m2/metadata-2/raft").exists());

    site.run(2, "disks replace metadata-2").succeeds();
    wait_until("the metadata node votes again", || {
        site.admin("status").stdout.contains("3 of 3 responding")
    });
    site.check_test_file(1);
}

/// A small file system in memory that holds the data directory of a metadata node.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Moves a node's data to a small disk. Returns `None` without the right to mount one.
    fn of(cluster: &Cluster, node: &str) -> Option<SmallDisk> {
        cluster.launcher(&["stop", node]).succeeds();
        let script = "cp -a data old; mount -t tmpfs -o size=100m none data; cp -a old/. data";
        if !shell(cluster.data(node).parent().unwrap(), script) {
            skip("cannot mount a tmpfs");
            return None;
        }

        let disk = SmallDisk(cluster.data(node));
        cluster.launcher(&["restart", node]).succeeds();
        Some(disk)
    }

    /// Takes all free space, and changes the metadata until `status` gives `advice`.
    fn fill(&self, cluster: &Cluster, advice: &str) {
        assert!(!shell(&self.0, "cat /dev/zero >filler"));

        let mut directories = (0..).map(|number| format!("{}-{number}", "d".repeat(200)));
        wait_until("status blames the full disk", || {
            for directory in directories.by_ref().take(5) {
                if cluster.run(&["mkdir", &directory, "--timeout", "1s"]).code != 0 {
                    break;
                }
            }
            cluster.run(&["status", "--timeout", "1s"]).stdout.contains(advice)
        });
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        shell(self.0.parent().unwrap(), "umount -l data");
    }
}

#[test]
fn status_reports_that_a_full_disk_has_stopped_a_metadata_node() {
    for (members, advice) in [(1, "the full disk of the node"), (3, "the full disk of metadata-1")]
    {
        let cluster = Cluster::start(members, 1);
        let Some(disk) = SmallDisk::of(&cluster, "metadata-1") else { return };
        disk.fill(&cluster, advice);

        if members == 3 {
            cluster.launcher(&["kill", "metadata-2"]).succeeds();
            let arguments = ["status", "--timeout", "1s"];
            wait_until("the cause is also known without a leader", || {
                let screen = cluster.run(&arguments).stdout;
                screen.contains(advice) && screen.contains(": disk full\n")
            });
        }

        fs::remove_file(disk.0.join("filler")).unwrap();
        cluster.launcher(&["restart", "metadata-1"]).succeeds();
        wait_for_output(&cluster, &["status"], "\nleader ");
        cluster.run(&["mkdir", "afterwards"]).succeeds();
    }
}
