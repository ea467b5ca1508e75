//! Tests the metrics that nodes report to Prometheus.

use dfs_tests::cluster::{Cluster, CommandResult, executable, wait_until};
use dfs_tests::metrics::{metrics, value};
use tokio::time::Instant;

/// A file of 4 KiB needs one entry in the Raft log and one fsync on each replica.
#[test]
fn a_small_file_needs_one_log_entry_and_one_fsync() {
    const FILES: u32 = 20;
    let cluster = Cluster::start(1, 3);
    let metadata = cluster.address("metadata-1");
    let storage = ["storage-1", "storage-2", "storage-3"].map(|name| cluster.address(name));
    let entries = || value(&metrics(&metadata), "dfs_raft_last_index");
    let total = |sample: &str| -> f64 {
        storage.iter().map(|storage| value(&metrics(storage), sample)).sum()
    };
    let fsyncs = || total("dfs_disk_operation_duration_seconds_count{operation=\"fsync\"}");
    let put = |number: u32| {
        cluster.put(&format!("small/{number}"), &[7; 4096]);
        // Wait for the last replica, which the upload does not do. A node that falls behind would
        // flush two files with one fsync.
        wait_until("all replicas exist", || {
            total("dfs_store_chunks") == f64::from(3 * (number + 1))
        });
    };

    // The first upload also creates new files on the storage nodes, which need additional fsyncs.
    put(0);
    let start = Instant::now();
    let entries_before = entries();
    let fsyncs_before = fsyncs();
    for number in 1..=FILES {
        put(number);
    }
    let entries = entries() - entries_before;
    let fsyncs = fsyncs() - fsyncs_before;

    // Allow some extra work: the leader sometimes logs the time, events or late replicas, and each
    // storage node saves its index every ten seconds.
    let checkpoints = 3.0 * (2.0 + (start.elapsed().as_secs_f64() / 10.0).floor());
    assert!(entries < f64::from(2 * FILES), "{entries} entries for {FILES} files");
    assert!(fsyncs <= f64::from(3 * FILES) + checkpoints, "{fsyncs} fsyncs for {FILES} files");
    assert!(
        entries >= f64::from(FILES) && fsyncs >= f64::from(3 * FILES),
        "{entries} and {fsyncs}"
    );
}

/// Tests guarantee A65 (`docs/reference/guarantees.md`).
///
/// The error names the setting and the address.
#[test]
fn a_node_does_not_start_if_its_metrics_address_is_in_use() {
    let cluster = Cluster::start(1, 1);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("its address").to_string();

    cluster.launcher(&["stop", "storage-1"]).succeeds();
    let node = cluster.path().join("nodes/storage-1");
    let mut command = executable();
    command.current_dir(&node).args([
        "node",
        "storage",
        "--config",
        "node.toml",
        "--metrics-listen",
        &address,
    ]);
    let result = CommandResult::run(command);

    assert_eq!(result.code, 1, "{}", result.stderr);
    assert!(
        result.stderr.contains(&address) && result.stderr.contains("metrics_listen"),
        "{}",
        result.stderr
    );
}
