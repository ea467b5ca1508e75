//! Tests `chaos`, which injects faults.

use dfs_tests::cluster::{Cluster, CommandResult, TIMEOUT, executable, finish, signal, wait_until};
use dfs_tests::health::{copies, health};
use rustix::process::Signal;
use std::process::Child;

/// Starts `dfs-cli chaos` on the cluster.
fn chaos(cluster: &Cluster, arguments: &[&str]) -> Child {
    executable().arg("chaos").args(arguments).arg("--dir").arg(cluster.path()).spawn().unwrap()
}

/// Waits for a `chaos` command, which takes longer than other commands.
fn result(child: Child) -> CommandResult {
    finish(child, 6 * TIMEOUT).into()
}

/// Tests guarantee A100 (`docs/reference/guarantees.md`).
///
/// `chaos` reports how long detection and repair took, and refuses faults that would lose data.
#[test]
fn a_fault_is_measured_but_never_takes_a_last_copy() {
    let cluster = Cluster::start(1, 4);

    let verdict = result(chaos(&cluster, &["corrupt", "storage-2", "--json"])).succeeds().stdout;
    let fault = &serde_json::from_str::<serde_json::Value>(&verdict).unwrap()["faults"][0];
    assert!(
        fault["detected_ms"].is_u64()
            && fault["detected_ms"].as_u64() < fault["replicated_ms"].as_u64(),
        "{verdict}"
    );
    // `chaos` has removed its test files.
    assert_eq!(cluster.names(""), [""; 0]);

    // Refuse to wipe a chunk's only replica, or the only metadata node.
    cluster.run(&["mkdir", "-n", "single"]).succeeds();
    cluster.run(&["replication", "-n", "single", "--copies", "1"]).succeeds();
    cluster.put("single/a", b"content");
    let holder = format!("storage-{}", copies(&cluster, "single/a")[0].holders.first().unwrap());

    result(chaos(&cluster, &["wipe", &holder])).fails(6, "the only copy of 1 chunk");
    result(chaos(&cluster, &["wipe", "metadata-1"])).fails(6, "cannot do without");
    assert_eq!(cluster.get("single/a"), b"content");
}

/// Tests guarantee A100 (`docs/reference/guarantees.md`).
///
/// After SIGINT, `chaos` heals its partition, and exits with code 7 if its test files were lost.
#[test]
fn a_loss_is_reported_and_an_interruption_undoes_the_fault() {
    let cluster = Cluster::start(1, 3);
    let partition = chaos(&cluster, &["partition", "storage-1", "--for", "2m"]);
    wait_until("the node is cut off", || health(&cluster, 1) != "alive");

    // Delete the files that `chaos` wrote, so that it finds them lost.
    cluster.run(&["delete", "--prefix", "chaos-", "--yes"]);
    signal(&partition, Signal::INT);

    let outcome = result(partition);
    assert_eq!(outcome.code, 7, "{outcome:?}");
    wait_until("the node is back", || health(&cluster, 1) == "alive");
}
