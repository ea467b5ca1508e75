//! Tests nodes that hang: the test pauses their processes with SIGSTOP.

use dfs_tests::cluster::{Cluster, TIMEOUT, bytes, finish};
use dfs_tests::fault::PausedNode;
use std::time::{Duration, Instant};

/// Tests promises A26 and A27 (`docs/GUARANTEES.md`). The time limit is longer than promised, because the test machine
/// may be busy. Simulated tests check the promised limit.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn a_hanging_node_hardly_delays_readers() {
    let cluster = Cluster::start(1, 3);
    let content = bytes(12_000_000, 27);
    cluster.put_replicated("file", &content);
    let took = |what: &str| {
        let began = Instant::now();
        // A download into a file would also measure how long this machine's disk takes for an fsync.
        let output = finish(cluster.command(&["download", "-n", "file", "-o", "-"]).spawn().unwrap(), TIMEOUT);
        assert!(output.status.success() && output.stdout == content, "{what}");
        began.elapsed()
    };
    let usual = took("no node paused");
    for node in ["storage-1", "storage-2", "storage-3"] {
        let paused = PausedNode::new(&cluster, node);
        let slow = took(node);
        drop(paused);
        assert!(slow < usual + Duration::from_secs(3), "{node}: {slow:?} instead of {usual:?}");
    }
    // While two of the three storage nodes are paused, the third one sends the whole file.
    let _two = [PausedNode::new(&cluster, "storage-1"), PausedNode::new(&cluster, "storage-3")];
    let slow = took("two nodes paused");
    assert!(slow < usual + Duration::from_secs(4), "{slow:?} instead of {usual:?}");
}
