//! Tests the metrics that nodes report to Prometheus.

use dfs_tests::cluster::{Cluster, CommandResult, executable, wait_until};
use dfs_tests::metrics::{http_request, metrics, value};
use tokio::time::Instant;

#[test]
fn every_node_serves_metrics_and_refuses_invalid_requests() {
    let cluster = Cluster::start(1, 1);
    cluster.put("counted", &[7; 100_000]);
    let (metadata, storage) = (cluster.address("metadata-1"), cluster.address("storage-1"));
    for garbage in ["GET\r\n\r\n", "GET / HTTP/1.1\r\n\r\n", "\u{0}\u{1}\u{2}\r\n\r\n"] {
        assert!(http_request(&storage, garbage).starts_with("HTTP/1.1 4"), "{garbage:?}");
    }
    let page = metrics(&storage);
    let written = "dfs_requests_total{service=\"chunks\",method=\"write_chunk\",outcome=\"done\"}";
    assert_eq!(value(&page, written), 1.0);
    assert!(value(&page, "dfs_disk_bytes_total{operation=\"write\"}") >= 100_000.0);
    assert!(value(&page, "dfs_network_bytes_total{direction=\"received\"}") >= 100_000.0);
    assert!(value(&page, "process_cpu_seconds_total") > 0.0);
    assert!(value(&page, "process_resident_memory_bytes") > 1_000_000.0);
    wait_until("the leader counts the storage node", || {
        value(&metrics(&metadata), "dfs_storage_nodes{state=\"alive\"}") == 1.0
    });
    assert_eq!(value(&metrics(&metadata), "dfs_files"), 1.0);
}

/// A file of 4 KiB needs one entry in the Raft log and one fsync on each replica.
#[test]
fn a_small_file_needs_one_log_entry_and_one_fsync() {
    const FILES: u32 = 20;
    let cluster = Cluster::start(1, 3);
    let metadata = cluster.address("metadata-1");
    let storage = ["storage-1", "storage-2", "storage-3"].map(|name| cluster.address(name));
    let entries = || value(&metrics(&metadata), "dfs_raft_last_index");
    let total = |sample: &str| -> f64 { storage.iter().map(|storage| value(&metrics(storage), sample)).sum() };
    let fsyncs = || total("dfs_disk_operation_duration_seconds_count{operation=\"fsync\"}");
    let put = |number: u32| {
        cluster.put(&format!("small/{number}"), &[7; 4096]);
        // The upload does not wait for the last replica, and one that falls behind would flush two files together.
        wait_until("all replicas exist", || total("dfs_store_chunks") == f64::from(3 * (number + 1)));
    };
    // The first upload also creates new files on the storage nodes, which need additional fsyncs.
    put(0);
    let (began, entries_before, fsyncs_before) = (Instant::now(), entries(), fsyncs());
    (1..=FILES).for_each(put);
    let (entries, fsyncs) = (entries() - entries_before, fsyncs() - fsyncs_before);
    // The limits allow for a few more: sometimes the leader also logs the time, events or late copies, and each storage node
    // saves its index every ten seconds.
    let checkpoints = 3.0 * (2.0 + (began.elapsed().as_secs_f64() / 10.0).floor());
    assert!(entries < f64::from(2 * FILES), "{entries} entries for {FILES} files");
    assert!(fsyncs <= f64::from(3 * FILES) + checkpoints, "{fsyncs} fsyncs for {FILES} files");
    assert!(entries >= f64::from(FILES) && fsyncs >= f64::from(3 * FILES), "{entries} and {fsyncs}");
}

/// Tests promise A65 (`docs/PROMISES.md`). The error names the setting and the address.
#[test]
fn a_node_does_not_start_if_its_metrics_address_is_in_use() {
    let cluster = Cluster::start(1, 1);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = taken.local_addr().expect("its address").to_string();
    cluster.launcher(&["stop", "storage-1"]).succeeds();
    let node = cluster.path().join("nodes/storage-1");
    let mut command = executable();
    command.current_dir(&node).args(["node", "storage", "--config", "node.toml", "--metrics-listen", &taken]);
    let result = CommandResult::run(command);
    assert_eq!(result.code, 1, "{}", result.stderr);
    assert!(result.stderr.contains(&taken) && result.stderr.contains("metrics_listen"), "{}", result.stderr);
}
