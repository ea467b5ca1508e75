//! Tests nodes that hang: the test pauses their processes with SIGSTOP.

use dfs_tests::cluster::{Cluster, bytes};
use dfs_tests::fault::PausedNode;

/// Tests guarantees A26 and A27 (`docs/reference/guarantees.md`).
///
/// The simulator checks how long a reader waits, because the test machine may be busy.
#[test]
fn a_file_is_read_while_nodes_hang() {
    let cluster = Cluster::start(1, 3);
    let content = bytes(12_000_000, 27);
    cluster.put_replicated("file", &content);

    for node in ["storage-1", "storage-2", "storage-3"] {
        let _paused = PausedNode::new(&cluster, node);
        assert!(cluster.get("file") == content, "{node}");
    }

    // While two of the three storage nodes are paused, the third one sends the whole file.
    let _paused_nodes =
        [PausedNode::new(&cluster, "storage-1"), PausedNode::new(&cluster, "storage-3")];
    assert!(cluster.get("file") == content);
}
