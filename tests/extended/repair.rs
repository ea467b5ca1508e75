//! Tests that missing copies of chunks are replaced automatically.

use dfs_core::id::NodeId;
use dfs_core::meta::{self, CopyChange, ReceiptRecord};
use dfs_core::wire::membership::CopyReason;
use dfs_engine::disk::directory::DirectoryDisk;
use dfs_engine::key_value::KeyValueStores;
use dfs_engine::key_value::fjall::FjallStores;
use dfs_engine::raft::inspect::{self, StoreView};
use dfs_tests::cluster::{Cluster, bytes, wait_until, wait_within};
use dfs_tests::health::{REPAIRED_WITHIN, copies, health, start_cluster};
use std::collections::{BTreeMap, BTreeSet};

/// Tests promise A45 (`docs/GUARANTEES.md`). No node can store the missing copies until another node returns.
#[test]
fn repair_starts_as_soon_as_a_node_can_store_copies() {
    let cluster = start_cluster(1, 4);
    cluster.launcher(&["kill", "storage-4"]).succeeds();
    wait_until("node 4 is dead", || health(&cluster, 4) == "dead");
    let content = bytes(9_000_000, 45);
    cluster.put_replicated("file", &content);
    cluster.launcher(&["kill", "storage-1"]).succeeds();
    wait_until("node 1 is dead", || health(&cluster, 1) == "dead");
    assert!(copies(&cluster, "file").iter().all(|(holders, _)| holders.contains(&1)), "its copies are still listed");
    cluster.launcher(&["restart", "storage-4"]).succeeds();
    let expected = BTreeSet::from([2, 3, 4]);
    wait_within(REPAIRED_WITHIN, "node 4 has the copies", || {
        copies(&cluster, "file").iter().all(|(holders, verified)| *holders == expected && *verified == expected)
    });
    assert!(cluster.get("file") == content);
}

/// Tests promises A23 and A40 (`docs/GUARANTEES.md`). A file is uploaded while a node is down. When that node returns, it
/// gets the third copy, even if all other nodes were restarted and have forgotten the missing copy. The restarts lose
/// no copy.
#[test]
fn a_degraded_upload_is_repaired_even_if_all_nodes_restart() {
    let cluster = start_cluster(1, 3);
    cluster.launcher(&["kill", "storage-3"]).succeeds();
    wait_until("node 3 is not alive", || health(&cluster, 3) != "alive");
    let content = bytes(9_000_000, 23);
    cluster.put("file", &content);
    assert!(copies(&cluster, "file").iter().all(|(holders, _)| holders.len() == 2));
    for node in ["storage-1", "storage-2"] {
        cluster.launcher(&["restart", node]).succeeds();
    }
    cluster.launcher(&["restart", "storage-3"]).succeeds();
    wait_within(REPAIRED_WITHIN, "node 3 has its copies", || {
        copies(&cluster, "file").iter().all(|(holders, _)| holders.len() == 3)
    });
    for node in 1..=3 {
        cluster.launcher(&["restart", &format!("storage-{node}")]).succeeds();
        wait_until("the node is alive again", || health(&cluster, node) == "alive");
        assert!(copies(&cluster, "file").iter().all(|(holders, _)| holders.len() == 3));
    }
    assert!(cluster.get("file") == content);
}

/// Returns the receipts (reports about finished copies) that a stopped metadata node has stored, oldest first.
fn receipts(cluster: &Cluster, node: &str) -> Vec<ReceiptRecord> {
    let data = cluster.data(node);
    let name = inspect::state_store(&DirectoryDisk::open(&data).expect("a data directory")).expect("a state");
    let store = FjallStores::new(&data.join("stores")).open(&name).expect("its store");
    let view = store.snapshot();
    let (mut receipts, mut after) = (Vec::new(), None);
    loop {
        let page = meta::receipts(&StoreView(&*view), after, 256).expect("a page");
        let Some((last, _)) = page.last() else { return receipts };
        after = Some(*last);
        receipts.extend(page.into_iter().map(|(_, receipt)| receipt));
    }
}

/// Tests promise A46 (`docs/GUARANTEES.md`). Two of five storage nodes are killed at the same time. Each remaining node
/// first copies the chunks of which it has the only copy.
#[test]
fn chunks_with_one_copy_are_repaired_before_those_with_two() {
    // The file has many small chunks, in groups that are stored on different nodes.
    const CHUNKS: usize = 24 * 16;
    let cluster = Cluster::start(1, 5);
    let scratch = cluster.scratch();
    let (file, content) = (scratch.path().join("source"), bytes(CHUNKS * 65_536, 46));
    std::fs::write(&file, &content).expect("a file");
    let file = file.to_str().expect("a path");
    cluster.run(&["upload", "-f", file, "-n", "file", "--chunk-size", "64KiB"]).succeeds();
    let holders =
        || -> Vec<BTreeSet<u64>> { copies(&cluster, "file").into_iter().map(|(holders, _)| holders).collect() };
    wait_until("three copies of each", || holders().iter().all(|holders| holders.len() == 3));
    let before = holders();
    assert_eq!(before.len(), CHUNKS);
    let lost = BTreeSet::from_iter(before[0].iter().copied().take(2));
    let left = &BTreeSet::from_iter(1..=5) - &lost;
    let alone = before.iter().filter(|holders| holders.intersection(&left).count() == 1).count();
    assert!(alone > 0 && alone < CHUNKS, "by chance, {alone} of {CHUNKS} chunks have one copy left");

    // With this long limit, the killed nodes are not declared dead one after the other. The test shortens the limit
    // later.
    cluster
        .run(&["settings", "set", "heartbeat_interval_ms=300ms", "suspect_after_ms=1s", "dead_after_ms=1h"])
        .succeeds();
    for node in lost {
        cluster.launcher(&["kill", &format!("storage-{node}")]).succeeds();
    }
    cluster.run(&["settings", "set", "dead_after_ms=4s"]).succeeds();
    // After this restart, the metadata leader declares both nodes dead at the same time.
    cluster.launcher(&["restart", "metadata-1"]).succeeds();
    wait_within(REPAIRED_WITHIN, "every chunk has three copies again", || {
        let status = cluster.run(&["status", "--json"]);
        let status: serde_json::Value = serde_json::from_str(&status.stdout).unwrap_or_default();
        status["repair"]["missing_copies"] == 0 && status["repair"]["copies_made"].as_u64() > Some(0)
    });
    assert!(holders().iter().all(|holders| *holders == left));
    assert!(cluster.get("file") == content);

    cluster.launcher(&["stop", "metadata-1"]).succeeds();
    let receipts = receipts(&cluster, "metadata-1");
    let new_copies = || {
        receipts
            .iter()
            .filter(|receipt| matches!(receipt.change, CopyChange::Made { reason: CopyReason::NodeDead, .. }))
    };
    let mut made: BTreeMap<_, usize> = BTreeMap::new();
    for receipt in new_copies() {
        *made.entry(receipt.chunk).or_default() += 1;
    }
    // For the first new copy of each chunk, the number of copies that the chunk had before.
    let mut sent: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for receipt in new_copies().filter(|receipt| seen.insert(receipt.chunk)) {
        sent.entry(receipt.source).or_default().push(3 - made[&receipt.chunk]);
    }
    assert_eq!(made.values().filter(|copies| **copies == 2).count(), alone, "two copies for each that had one left");
    assert!(made.values().all(|copies| *copies <= 2));
    for (source, left) in sent {
        // A less urgent copy starts only when all urgent ones have started. Then at most the others that run at the same
        // time can still be urgent.
        let late = left.iter().skip_while(|left| **left == 1).filter(|left| **left == 1).count();
        assert!(late < dfs_core::limit::COPIES_AT_ONCE_MAX, "node {source}: {left:?}");
    }
}
