//! Tests guarantees 130 to 133: `du`, quotas, and unfinished uploads.

use dfs_core::types::checksum::ChunkSums;
use dfs_tests::chunk_writer::ChunkWriter;
use dfs_tests::cluster::{
    Cluster, CommandResult, TIMEOUT, add_user, bytes, executable, wait_until,
};
use dfs_tests::metrics::{metrics, sample};
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::process::{Child, Stdio};
use std::time::Duration;

const KIB: usize = 1024;

/// Runs a command line whose arguments have no spaces.
fn run(cluster: &Cluster, line: &str) -> CommandResult {
    cluster.run(&line.split(' ').collect::<Vec<_>>())
}

/// Returns one field of each line that a command prints with `--json`.
fn column(cluster: &Cluster, line: &str, field: &str) -> Value {
    let output = run(cluster, &format!("{line} --json")).succeeds().stdout;
    output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()[field].clone()).collect()
}

/// Starts an upload that reads from a pipe.
fn start_piped_upload(cluster: &Cluster, name: &str) -> Child {
    let mut upload = cluster.command(&["upload", "-f", "-", "-n", name, "--chunk-size", "64KiB"]);
    upload.stdin(Stdio::piped()).spawn().unwrap()
}

#[test]
fn du_shows_the_sums_and_a_quota_refuses_what_would_exceed_it() {
    let cluster = Cluster::shared();
    let scratch = cluster.scratch();
    let small = scratch.path().join("small");
    let large = scratch.path().join("large");
    fs::write(&small, bytes(60 * KIB, 1)).unwrap();
    fs::write(&large, bytes(5000 * KIB, 1)).unwrap();

    cluster.upload(&small, "limited/x/a").succeeds();
    cluster.put("limited/y/deep/b", &[1; 7]);
    assert_eq!(
        column(&cluster, "du limited -d 1", "name"),
        json!(["limited/x/", "limited/y/", "limited/"])
    );
    assert_eq!(
        column(&cluster, "du limited limited/y/deep/b", "stored_bytes"),
        json!([60 * KIB + 7, 7])
    );
    run(&cluster, "du limited/none").fails(3, "no such file or directory");

    let result = run(&cluster, "quota limited/x --bytes 100KiB --files 2").succeeds();
    assert!(
        result.stdout.contains("60 KiB of 100 KiB") && result.stdout.contains("1 of 2"),
        "{}",
        result.stdout
    );
    let refusal = "the quota of limited/x/ is exceeded: 60 KiB of 100 KiB used";
    cluster.upload(&small, "limited/x/b").fails(12, refusal);
    cluster.upload(&large, "limited/x/b").fails(12, refusal);
    run(&cluster, "copy dfs:limited/x/a dfs:limited/x/b").fails(12, refusal);
    run(&cluster, "move limited/y limited/x/y")
        .fails(12, "1 of 2 files and directories used, and 3 more needed");
    run(&cluster, "quota limited/x/a --files 1").fails(6, "is a file");
    run(&cluster, "quota limited/none --files 1").fails(3, "no such");

    let id = &column(&cluster, "quota limited/x", "id")[0];
    wait_until("the leader has metrics of the quota", || {
        let page = metrics(&cluster.address(&cluster.leader()));
        sample(&page, &format!("dfs_quota_used_bytes{{inode=\"{id}\"}}")) == Some(61_440.0)
    });
    let has_event = || {
        run(&cluster, "events")
            .stdout
            .contains("the quota on limited/x from none to 100 KiB and 2 files")
    };
    wait_until("an event names the change", has_event);
    assert!(run(&cluster, "quota").succeeds().stdout.contains("limited/x/"));

    // Deleting a file frees its share of the quota, so the refused upload succeeds now.
    run(&cluster, "delete limited/x/a").succeeds();
    cluster.upload(&small, "limited/x/b").succeeds();
    assert!(run(&cluster, "quota limited/x --none").succeeds().stderr.contains("no quota applies"));
    cluster.upload(&large, "limited/x/c").succeeds();

    // Ignore the exit code, because the files of other tests may lack replicas.
    let report: Value = serde_json::from_str(&run(&cluster, "fsck --json").stdout).unwrap();
    assert_eq!(report["wrong_usage"], json!([]));
}

#[test]
fn an_upload_reserves_its_space_until_it_is_aborted_by_a_user_or_by_its_client() {
    let cluster = Cluster::shared();
    run(&cluster, "mkdir reserved").succeeds();
    run(&cluster, "quota reserved --bytes 1MiB --files 1").succeeds();
    let uploads = || column(&cluster, "quota reserved", "reserved_files");

    // An open upload takes the quota's only file slot, until `abort` is given its exact name.
    let mut idle_upload = start_piped_upload(&cluster, "reserved/waiting");
    idle_upload.stdin.as_mut().unwrap().write_all(&bytes(200 * KIB, 1)).unwrap();
    wait_until("the upload is open", || uploads() == json!([1]));
    run(&cluster, "mkdir reserved/d").fails(12, "dfs-cli abort");
    run(&cluster, "abort reserved/wait").fails(3, "no unfinished upload");
    run(&cluster, "abort reserved/waiting").succeeds();
    assert_eq!(uploads(), json!([0]));
    drop(idle_upload.stdin.take());
    CommandResult::wait(idle_upload).fails(6, "no longer exists");

    // An upload that outgrows the quota fails, and its client aborts it.
    let mut endless_upload = start_piped_upload(&cluster, "reserved/endless");
    let mut pipe = endless_upload.stdin.take().unwrap();
    let block = bytes(1024 * KIB, 2);
    assert!((0..64).any(|_| pipe.write_all(&block).is_err()), "the upload ends before its pipe");
    CommandResult::wait(endless_upload).fails(12, "the quota of reserved/ is exceeded");
    wait_until("the client has aborted its upload", || uploads() == json!([0]));
}

/// A storage node soon deletes an extra chunk that a client writes after committing its upload.
///
/// No quota covers that chunk, so it must not stay until the next inventory, ten minutes later.
#[tokio::test]
async fn a_chunk_that_is_written_with_the_token_of_a_finished_upload_is_deleted() {
    let cluster = Cluster::start(1, 1);
    let writer = ChunkWriter::new(&cluster).await;
    // Commit a file that has only chunk 0, and then write chunk 1 with the same token.
    writer.store(b"used").await;
    writer.write(1, b"left over", ChunkSums::of(b"left over")).await.unwrap();

    let deletion = async {
        while writer.held(1).await.is_some() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(3 * TIMEOUT, deletion).await.expect("the chunk is deleted");
    assert!(writer.held(0).await.is_some());
}

#[test]
fn undelete_warns_any_user_of_a_quotas_purge_but_not_of_a_whole_removal() {
    let cluster = Cluster::shared();
    run(&cluster, "mkdir freed-trash").succeeds();
    run(&cluster, "quota freed-trash --bytes 1MiB --yes").succeeds();
    for name in ["d/a", "d/b"] {
        cluster.put(&format!("freed-trash/{name}"), &bytes(400 * KIB, 1));
    }
    run(&cluster, "rm -r freed-trash/d --yes").succeeds();

    run(&cluster, "quota freed-trash --bytes 600KiB --yes").succeeds();
    wait_until("the quota has purged a file", || {
        let trash = cluster.json(&["list", "--deleted", "freed-trash/d/"]);
        let items = trash["deleted_files"].as_array().unwrap();
        items.iter().filter(|item| item["type"] == "file").count() == 1
    });
    run(&cluster, "quota freed-trash --bytes 100MiB --yes").succeeds();

    let client_file = add_user(&cluster, "restorer");
    run(&cluster, "grant freed-trash --user restorer --allow list,read,write").succeeds();
    let warns = |options: &[&str]| {
        let mut command = executable();
        command.args(["undelete", "-r", "freed-trash/d"]).args(options);
        command.env("DFS_CLUSTER", &client_file);
        CommandResult::run(command).stderr.contains("may be missing")
    };
    assert!(warns(&[]));
    assert!(warns(&["--since", "1h"]) && warns(&["--as-of", "1h"]));

    run(&cluster, "rm -r freed-trash/d --yes").succeeds();
    assert!(!warns(&[]));
    assert_eq!(cluster.names("freed-trash/d/").len(), 1);
}
