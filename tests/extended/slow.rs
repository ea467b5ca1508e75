//! Tests nodes that hang: the test pauses their processes with SIGSTOP.

use dfs_tests::cluster::{Cluster, TIMEOUT, bytes, finish};
use dfs_tests::fault::PausedNode;
use std::time::{Duration, Instant};

/// Tests guarantees A26 and A27 (`docs/reference/guarantees.md`).
///
/// The time limit is longer than guaranteed, because the test machine may be busy. The simulator
/// checks the real limit.
#[test]
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn a_hanging_node_hardly_delays_readers() {
    let cluster = Cluster::start(1, 3);
    let content = bytes(12_000_000, 27);
    cluster.put_replicated("file", &content);

    let time_download = |case: &str| {
        let start = Instant::now();
        // Download to standard output, because a file would add the time of an fsync.
        let output = finish(
            cluster.command(&["download", "-n", "file", "-o", "-"]).spawn().unwrap(),
            TIMEOUT,
        );
        assert!(output.status.success() && output.stdout == content, "{case}");
        start.elapsed()
    };

    let baseline = time_download("no node paused");
    for node in ["storage-1", "storage-2", "storage-3"] {
        let paused = PausedNode::new(&cluster, node);
        let duration = time_download(node);
        drop(paused);
        assert!(
            duration < baseline + Duration::from_secs(3),
            "{node}: {duration:?} instead of {baseline:?}"
        );
    }

    // While two of the three storage nodes are paused, the third one sends the whole file.
    let _paused_nodes =
        [PausedNode::new(&cluster, "storage-1"), PausedNode::new(&cluster, "storage-3")];
    let duration = time_download("two nodes paused");
    assert!(duration < baseline + Duration::from_secs(4), "{duration:?} instead of {baseline:?}");
}
