//! Tests that missing replicas are replaced automatically.

use dfs_tests::cluster::{Cluster, bytes, wait_until, wait_within};
use dfs_tests::health::{REPAIRED_WITHIN, copies, health, start_cluster};

/// Returns the total number of replicas on all live nodes.
fn count_copies(cluster: &Cluster) -> u64 {
    let nodes = cluster.json(&["nodes"]);
    let storage = nodes["storage"].as_array().expect("storage nodes").iter();
    let live_nodes = storage.filter(|node| node["state"] == "alive");
    live_nodes.filter_map(|node| node["chunks"].as_u64()).sum()
}

/// Tests guarantee A39 (`docs/reference/guarantees.md`).
///
/// One of five storage nodes is killed. Its chunks get three verified replicas on other nodes, and
/// no more. The return of the killed node changes nothing.
#[test]
fn the_chunks_of_a_dead_node_are_copied_to_other_nodes() {
    let cluster = start_cluster(1, 5);
    let contents: Vec<Vec<u8>> = (0..6).map(|i| bytes(9_000_000 + i * 1_000, i as u64)).collect();
    let name = |i: usize| format!("file-{i}");
    for (i, content) in contents.iter().enumerate() {
        cluster.put(&name(i), content);
    }

    let all_chunks = |cluster: &Cluster| {
        (0..contents.len()).flat_map(|i| copies(cluster, &name(i))).collect::<Vec<_>>()
    };
    wait_until("every chunk has three copies", || {
        all_chunks(&cluster).iter().all(|chunk| chunk.holders.len() == 3)
    });

    let chunks_before = all_chunks(&cluster);
    let victim = *chunks_before[0].holders.first().expect("a holder");
    cluster.launcher(&["kill", &format!("storage-{victim}")]).succeeds();

    let is_repaired = |cluster: &Cluster| {
        all_chunks(cluster).iter().zip(&chunks_before).all(|(chunk, chunk_before)| {
            let lost_replica = chunk_before.holders.contains(&victim);
            let is_complete = chunk.holders.len() == 3 && !chunk.holders.contains(&victim);
            is_complete && (!lost_replica || chunk.verified == chunk.holders)
        })
    };
    wait_within(REPAIRED_WITHIN, "every chunk is back to three verified copies", || {
        is_repaired(&cluster)
    });
    wait_until("no unnecessary copy was made", || {
        count_copies(&cluster) == 3 * chunks_before.len() as u64
    });

    for (i, content) in contents.iter().enumerate() {
        assert!(cluster.get(&name(i)) == *content);
    }

    let holders_after_repair: Vec<_> =
        all_chunks(&cluster).into_iter().map(|chunk| chunk.holders).collect();
    cluster.launcher(&["restart", &format!("storage-{victim}")]).succeeds();
    wait_until("the dead node is alive again", || health(&cluster, victim) == "alive");
    let holders_after_return: Vec<_> =
        all_chunks(&cluster).into_iter().map(|chunk| chunk.holders).collect();
    assert_eq!(holders_after_return, holders_after_repair);
}
