//! Tests the metrics that nodes report to Prometheus.

use dfs_tests::cluster::{Cluster, bytes, wait_until};
use dfs_tests::metrics::{http_request, metrics, sample, value};

#[test]
fn every_node_serves_metrics_and_refuses_invalid_requests() {
    let cluster = Cluster::start(1, 1);
    cluster.put("counted", &[7; 100_000]);
    let metadata = cluster.address("metadata-1");
    let storage = cluster.address("storage-1");

    for garbage in ["GET\r\n\r\n", "GET / HTTP/1.1\r\n\r\n", "\u{0}\u{1}\u{2}\r\n\r\n"] {
        assert!(http_request(&storage, garbage).starts_with("HTTP/1.1 4"), "{garbage:?}");
    }

    // The node counts a request only after it has sent the reply.
    let writes_metric =
        "dfs_requests_total{service=\"chunks\",method=\"write_chunk\",outcome=\"done\"}";
    wait_until("the write is counted", || value(&metrics(&storage), writes_metric) > 0.0);

    let page = metrics(&storage);
    assert!(value(&page, "dfs_disk_bytes_total{operation=\"write\"}") >= 100_000.0);
    assert!(value(&page, "dfs_network_bytes_total{direction=\"received\"}") >= 100_000.0);
    assert!(value(&page, "process_cpu_seconds_total") > 0.0);
    assert!(value(&page, "process_resident_memory_bytes") > 1_000_000.0);

    // A busy leader omits the cluster-wide metrics, so check a page that has them.
    let mut leader_page = String::new();
    wait_until("the leader counts the storage node", || {
        leader_page = metrics(&metadata);
        sample(&leader_page, "dfs_storage_nodes{state=\"alive\"}") == Some(1.0)
    });
    assert_eq!(value(&leader_page, "dfs_files"), 1.0);
}

#[test]
fn large_reads_from_a_local_node_bypass_the_network() {
    let cluster = Cluster::start(1, 1);
    let storage = cluster.address("storage-1");
    let content = bytes(9_000_000, 1);
    cluster.put("large", &content);
    assert!(cluster.get("large") == content);

    let reads = "dfs_requests_total{service=\"chunks\",method=\"read_local\",outcome=\"done\"}";
    wait_until("a read is counted", || sample(&metrics(&storage), reads) > Some(0.0));
    let sent_bytes = value(&metrics(&storage), "dfs_network_bytes_total{direction=\"sent\"}");
    assert!(sent_bytes < 1_000_000.0, "{sent_bytes}");
}
