//! Tests that missing copies of chunks are replaced automatically.

use dfs_tests::cluster::{Cluster, bytes, wait_until, wait_within};
use dfs_tests::health::{REPAIRED_WITHIN, copies, health, start_cluster};

/// Returns the total number of chunk copies on all nodes that are alive.
fn count_copies(cluster: &Cluster) -> u64 {
    let nodes = cluster.json(&["nodes"]);
    let storage = nodes["storage"].as_array().expect("storage nodes").iter();
    let alive = storage.filter(|node| node["state"] == "alive");
    alive.filter_map(|node| node["chunks"].as_u64()).sum()
}

/// Tests promise A39 (`docs/GUARANTEES.md`). One of five storage nodes is killed. Every chunk gets three verified copies
/// on other nodes, and no unnecessary copies are made. The return of the killed node changes nothing.
#[test]
fn the_chunks_of_a_dead_node_are_copied_to_other_nodes() {
    let cluster = start_cluster(1, 5);
    let contents: Vec<Vec<u8>> = (0..6).map(|i| bytes(9_000_000 + i * 1_000, i as u64)).collect();
    let name = |i: usize| format!("file-{i}");
    for (i, content) in contents.iter().enumerate() {
        cluster.put(&name(i), content);
    }
    let all = |cluster: &Cluster| (0..contents.len()).flat_map(|i| copies(cluster, &name(i))).collect::<Vec<_>>();
    wait_until("every chunk has three copies", || all(&cluster).iter().all(|(holders, _)| holders.len() == 3));
    let before = all(&cluster);
    let victim = *before[0].0.first().expect("a holder");
    cluster.launcher(&["kill", &format!("storage-{victim}")]).succeeds();
    let is_repaired = |cluster: &Cluster| {
        all(cluster).iter().zip(&before).all(|((holders, verified), (had, _))| {
            let was_hit = had.contains(&victim);
            holders.len() == 3 && !holders.contains(&victim) && (!was_hit || verified == holders)
        })
    };
    wait_within(REPAIRED_WITHIN, "every chunk is back to three verified copies", || is_repaired(&cluster));
    wait_until("no unnecessary copy was made", || count_copies(&cluster) == 3 * before.len() as u64);
    for (i, content) in contents.iter().enumerate() {
        assert!(cluster.get(&name(i)) == *content);
    }
    let settled: Vec<_> = all(&cluster).into_iter().map(|(holders, _)| holders).collect();
    cluster.launcher(&["restart", &format!("storage-{victim}")]).succeeds();
    wait_until("the dead node is alive again", || health(&cluster, victim) == "alive");
    let now: Vec<_> = all(&cluster).into_iter().map(|(holders, _)| holders).collect();
    assert_eq!(now, settled);
}
