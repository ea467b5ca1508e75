//! Tests that missing replicas are replaced automatically.

use dfs_core::model::{CopyChange, ReceiptRecord};
use dfs_core::types::id::NodeId;
use dfs_core::wire::membership::CopyReason;
use dfs_engine::disk::directory::DirectoryDisk;
use dfs_engine::key_value::KeyValueStores;
use dfs_engine::key_value::fjall::FjallStores;
use dfs_engine::raft::inspect::{self, StoreView};
use dfs_metadata as meta;
use dfs_tests::cluster::{Cluster, bytes, wait_until, wait_within};
use dfs_tests::health::{REPAIRED_WITHIN, copies, health, start_cluster};
use std::collections::{BTreeMap, BTreeSet};

/// Tests guarantee A45 (`docs/reference/guarantees.md`).
///
/// No node can store the missing replicas until another node returns.
#[test]
fn repair_starts_as_soon_as_a_node_can_store_copies() {
    let cluster = start_cluster(1, 4);
    cluster.launcher(&["kill", "storage-4"]).succeeds();
    wait_until("node 4 is dead", || health(&cluster, 4) == "dead");

    let content = bytes(9_000_000, 45);
    cluster.put_replicated("file", &content);

    // Only nodes 2 and 3 stay alive, and both already have a replica, so repair has no target.
    cluster.launcher(&["kill", "storage-1"]).succeeds();
    wait_until("node 1 is dead", || health(&cluster, 1) == "dead");
    assert!(
        copies(&cluster, "file").iter().all(|chunk| chunk.holders.contains(&1)),
        "its copies are still listed"
    );

    cluster.launcher(&["restart", "storage-4"]).succeeds();
    let expected = BTreeSet::from([2, 3, 4]);
    wait_within(REPAIRED_WITHIN, "node 4 has the copies", || {
        copies(&cluster, "file")
            .iter()
            .all(|chunk| chunk.holders == expected && chunk.verified == expected)
    });
    assert!(cluster.get("file") == content);
}

/// Tests guarantees A23 and A40 (`docs/reference/guarantees.md`).
///
/// A file is uploaded while a node is down. When that node returns, it gets the third replica, even
/// if the other storage nodes have restarted and forgotten that it is missing. The restarts lose no
/// replica.
#[test]
fn a_degraded_upload_is_repaired_even_if_all_nodes_restart() {
    let cluster = start_cluster(1, 3);
    cluster.launcher(&["kill", "storage-3"]).succeeds();
    wait_until("node 3 is not alive", || health(&cluster, 3) != "alive");

    let content = bytes(9_000_000, 23);
    cluster.put("file", &content);
    assert!(copies(&cluster, "file").iter().all(|chunk| chunk.holders.len() == 2));

    for node in ["storage-1", "storage-2"] {
        cluster.launcher(&["restart", node]).succeeds();
    }
    cluster.launcher(&["restart", "storage-3"]).succeeds();
    wait_within(REPAIRED_WITHIN, "node 3 has its copies", || {
        copies(&cluster, "file").iter().all(|chunk| chunk.holders.len() == 3)
    });

    for node in 1..=3 {
        cluster.launcher(&["restart", &format!("storage-{node}")]).succeeds();
        wait_until("the node is alive again", || health(&cluster, node) == "alive");
        assert!(copies(&cluster, "file").iter().all(|chunk| chunk.holders.len() == 3));
    }
    assert!(cluster.get("file") == content);
}

/// Returns a stopped metadata node's records of replica changes (receipts), oldest first.
fn receipts(cluster: &Cluster, node: &str) -> Vec<ReceiptRecord> {
    let data = cluster.data(node);
    let name = inspect::state_store(&DirectoryDisk::open(&data).expect("a data directory"))
        .expect("a state");
    let store = FjallStores::new(&data.join("stores")).open(&name).expect("its store");
    let view = store.snapshot();

    let mut receipts = Vec::new();
    let mut cursor = None;
    loop {
        let page = meta::receipts(&StoreView(&*view), cursor, 256).expect("a page");
        let Some((last_key, _)) = page.last() else { return receipts };
        cursor = Some(*last_key);
        receipts.extend(page.into_iter().map(|(_, receipt)| receipt));
    }
}

/// Tests guarantee A46 (`docs/reference/guarantees.md`).
///
/// Two of five storage nodes are killed at the same time. Each remaining node first copies the
/// chunks whose last replica it holds.
#[test]
fn chunks_with_one_copy_are_repaired_before_those_with_two() {
    // The file has many small chunks, in groups that are stored on different nodes.
    const CHUNKS: usize = 24 * 16;
    let cluster = Cluster::start(1, 5);
    let scratch = cluster.scratch();
    let file = scratch.path().join("source");
    let content = bytes(CHUNKS * 65_536, 46);
    std::fs::write(&file, &content).expect("a file");
    let file = file.to_str().expect("a path");
    cluster.run(&["upload", "-f", file, "-n", "file", "--chunk-size", "64KiB"]).succeeds();

    let holders = || -> Vec<BTreeSet<u64>> {
        copies(&cluster, "file").into_iter().map(|chunk| chunk.holders).collect()
    };
    wait_until("three copies of each", || holders().iter().all(|holders| holders.len() == 3));
    let holders_before = holders();
    assert_eq!(holders_before.len(), CHUNKS);

    // Choose two holders of the first chunk, so that at least this chunk is left with one replica.
    let victims = BTreeSet::from_iter(holders_before[0].iter().copied().take(2));
    let survivors = &BTreeSet::from_iter(1..=5) - &victims;
    let urgent_chunks = holders_before
        .iter()
        .filter(|holders| holders.intersection(&survivors).count() == 1)
        .count();
    assert!(
        urgent_chunks > 0 && urgent_chunks < CHUNKS,
        "by chance, {urgent_chunks} of {CHUNKS} chunks have one copy left"
    );

    // Use a long timeout while killing the nodes, so that the leader does not declare one dead
    // before the other.
    cluster
        .run(&[
            "settings",
            "set",
            "heartbeat_interval_ms=300ms",
            "suspect_after_ms=1s",
            "dead_after_ms=1h",
        ])
        .succeeds();
    for node in victims {
        cluster.launcher(&["kill", &format!("storage-{node}")]).succeeds();
    }
    cluster.run(&["settings", "set", "dead_after_ms=4s"]).succeeds();
    // After this restart, the metadata leader declares both nodes dead at the same time.
    cluster.launcher(&["restart", "metadata-1"]).succeeds();

    wait_within(REPAIRED_WITHIN, "every chunk has three copies again", || {
        let status = cluster.run(&["status", "--json"]);
        let status: serde_json::Value = serde_json::from_str(&status.stdout).unwrap_or_default();
        status["repair"]["missing_copies"] == 0
            && status["repair"]["copies_made"].as_u64() > Some(0)
    });
    assert!(holders().iter().all(|holders| *holders == survivors));
    assert!(cluster.get("file") == content);

    cluster.launcher(&["stop", "metadata-1"]).succeeds();
    let receipts = receipts(&cluster, "metadata-1");
    let new_copies = || {
        receipts.iter().filter(|receipt| {
            matches!(receipt.change, CopyChange::Made { reason: CopyReason::NodeDead, .. })
        })
    };

    // Count the replicas that repair created for each chunk.
    let mut copies_per_chunk: BTreeMap<_, usize> = BTreeMap::new();
    for receipt in new_copies() {
        *copies_per_chunk.entry(receipt.chunk).or_default() += 1;
    }

    // For each source node, list how many replicas each chunk had left, in the order of the chunks'
    // first repairs.
    let mut counts_by_source: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    let mut seen_chunks = BTreeSet::new();
    for receipt in new_copies().filter(|receipt| seen_chunks.insert(receipt.chunk)) {
        counts_by_source
            .entry(receipt.source)
            .or_default()
            .push(3 - copies_per_chunk[&receipt.chunk]);
    }

    assert_eq!(
        copies_per_chunk.values().filter(|copies| **copies == 2).count(),
        urgent_chunks,
        "two copies for each that had one left"
    );
    assert!(copies_per_chunk.values().all(|copies| *copies <= 2));
    for (source, replica_counts) in counts_by_source {
        // A node starts all urgent copies before any other. So an urgent copy can finish after a
        // less urgent one only if they ran at the same time.
        let late_copies = replica_counts
            .iter()
            .skip_while(|count| **count == 1)
            .filter(|count| **count == 1)
            .count();
        assert!(
            late_copies < dfs_core::limit::COPIES_AT_ONCE_MAX,
            "node {source}: {replica_counts:?}"
        );
    }
}
