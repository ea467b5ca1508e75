//! Tests restores that race with other users, and deletions that a snapshot prevents.

use dfs_client::{Client, ClientError, FileName, RollbackRequest};
use dfs_tests::cluster::Cluster;
use std::sync::Once;

#[tokio::test]
async fn a_directory_that_is_swapped_in_during_a_restore_gets_no_files() {
    let cluster = Cluster::shared();
    let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>()).succeeds();
    run("mkdir swapped");
    run("mkdir swapped/own");
    cluster.put("swapped/own/pay", b"secret");
    run("snapshot create swapped before");
    run("rm swapped/own/pay");

    // The first report of progress comes after the directory was checked.
    let swap = Once::new();
    let progress = || {
        swap.call_once(|| {
            run("mv swapped/own swapped/aside");
            run("mkdir swapped/own");
        });
    };
    let client = Client::connect(cluster.path()).await.unwrap();
    let request = RollbackRequest { snapshot: "before".into(), part: "own".parse().ok(), to: None };
    client.snapshots("swapped".parse().ok()).roll_back(&request, &progress).await.unwrap();

    assert_ne!(cluster.run(&["stat", "swapped/own/pay"]).code, 0);
    assert_eq!(cluster.get("swapped/aside/pay"), b"secret");
}

#[tokio::test]
async fn readers_fail_if_their_snapshot_is_taken_again_under_its_name() {
    let cluster = Cluster::shared();
    let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>()).succeeds();
    cluster.put("retaken/z/ledger", b"1");
    run("snapshot create retaken nightly");

    let client = Client::connect(cluster.path()).await.unwrap();
    let reader = client.pinning_snapshots();
    reader.get("retaken/.snapshots/nightly/z/ledger").await.unwrap();

    let retake = Once::new();
    let progress = || {
        retake.call_once(|| {
            run("mv retaken/z retaken/a");
            run("snapshot delete retaken nightly");
            run("snapshot create retaken nightly");
        });
    };
    let directory = "retaken".parse::<FileName>().ok();
    let request =
        RollbackRequest { snapshot: "nightly".into(), part: None, to: "retaken-copy".parse().ok() };

    let errors = [
        client.snapshots(directory.clone()).roll_back(&request, &progress).await.unwrap_err(),
        reader.get("retaken/.snapshots/nightly/a/ledger").await.unwrap_err(),
        reader.tree().list("retaken/.snapshots/nightly/z/").next().await.unwrap_err(),
        reader.snapshots(directory).diff("nightly", None).await.unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, ClientError::SnapshotGone { .. }), "{error}");
    }
}

#[test]
fn the_trash_of_a_moved_directory_is_listed_restored_and_purged_at_its_new_path() {
    let cluster = Cluster::shared();
    let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>());
    for directory in ["following/other/in", "following/top/out"] {
        cluster.put(&format!("{directory}/kept"), b"kept");
        cluster.put(&format!("{directory}/gone"), b"gone");
        run(&format!("rm {directory}/gone")).succeeds();
    }
    run("mv following/other/in following/top/came").succeeds();
    run("mv following/top/out following/went").succeeds();

    let listing = run("list --deleted following/top").succeeds().stdout;
    assert!(listing.contains("top/came/gone") && !listing.contains("out/"), "{listing}");
    run("purge -r following/top --yes").succeeds();
    run("undelete -r following/top").fails(3, "no deleted file");
    run("undelete -r following/other").fails(3, "no deleted file");

    let report = run("undelete -r following/went").succeeds().stderr;
    assert!(!report.contains("warning"), "{report}");
    assert_eq!(cluster.get("following/went/gone"), b"gone");
}

#[test]
fn deleting_a_directory_with_a_snapshot_advises_deleting_the_snapshot() {
    let cluster = Cluster::shared();
    cluster.run(&["mkdir", "undeletable"]).succeeds();
    cluster.run(&["snapshot", "create", "undeletable", "first"]).succeeds();

    cluster.run(&["rm", "-rf", "undeletable"]).fails(1, "dfs-cli snapshot delete");
}
