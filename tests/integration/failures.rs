//! Tests what happens when data is damaged or nodes fail.

use dfs_tests::cluster::{Cluster, bytes};
use dfs_tests::fault::{PausedNode, flip_bits};

/// Tests guarantees A26 and A28 (`docs/reference/guarantees.md`).
///
/// Two of the three replicas are damaged, and the client reads the
/// third.
#[test]
fn damaged_data_is_never_returned_and_another_replica_is_read() {
    let cluster = Cluster::start(1, 3);
    // Use a separate file for the loss of all replicas, because reading a damaged replica starts
    // its repair.
    let lost_content = bytes(300_000, 280);
    let content = bytes(300_000, 28);
    cluster.put_replicated("lost", &lost_content);
    cluster.put_replicated("file", &content);

    let pattern = &content[150_000..150_032];
    assert_eq!(flip_bits(&cluster, "storage-1", pattern), 1);
    assert_eq!(flip_bits(&cluster, "storage-2", pattern), 1);
    for _ in 0..3 {
        assert!(cluster.get("file") == content);
    }

    // Pause the leader. Otherwise scrubbing could find the first damaged replica, and repair could
    // replace it too early.
    let paused_leader = PausedNode::new(&cluster, "metadata-1");
    for node in ["storage-1", "storage-2", "storage-3"] {
        assert_eq!(flip_bits(&cluster, node, &lost_content[150_000..150_032]), 1);
    }
    drop(paused_leader);

    let scratch = cluster.scratch();
    let file = scratch.path().join("copy");
    // The error names the damaged chunk: blob 1, chunk 0.
    cluster.download("lost", &file).fails(7, "1:0");
    assert!(!file.exists());
}
