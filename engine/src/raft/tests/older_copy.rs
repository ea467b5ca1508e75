//! Tests the loss of committed entries when a node is restored from an older copy and votes.

use super::*;
use dfs_core::types::id::NodeName;
use dfs_core::wire::metadata::MemberFault;

fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

/// Makes two nodes form a majority that lacks some committed entries.
///
/// Returns the id and address of the third node, which has these entries and is stopped.
async fn lose_entries(cluster: &mut Cluster) -> (NodeId, SocketAddr) {
    cluster.write(register(1)).await;
    cluster.wait_for_equal_states().await;

    let old_leader = cluster.pinned_leader().await;
    let followers: Vec<NodeId> =
        cluster.nodes.keys().copied().filter(|node| *node != old_leader).collect();
    let copy = tempfile::tempdir().unwrap();
    copy_directory(cluster.directories[&followers[0]].directory.path(), copy.path());

    // Commit entries on the leader and the first follower only.
    let lagging_address = cluster.kill(followers[1]).await;
    for node in 2..=6 {
        cluster.write(register(node)).await;
    }

    // Stop the leader, and roll that follower back to its copy.
    let address = cluster.kill(old_leader).await;
    let restored_address = cluster.kill(followers[0]).await;
    cluster
        .directories
        .insert(followers[0], NodeData { directory: copy, stores: MemoryStores::default() });
    cluster.start_node(followers[0], restored_address).await;
    cluster.start_node(followers[1], lagging_address).await;
    cluster.write(register(7)).await;

    (old_leader, address)
}

/// Asserts that the cluster refuses writes, and that `old_leader` still has the lost entries.
async fn expect_kept_entries(cluster: &Cluster, old_leader: NodeId) {
    wait_until("the leader reports the lost entries", || {
        let progress =
            cluster.nodes.values().find_map(|node| node.raft.member_progress().remove(&old_leader));
        progress.is_some_and(|progress| progress.fault == Some(MemberFault::HasLostEntries))
    })
    .await;

    let leader = &cluster.nodes[&cluster.pinned_leader().await].raft;
    wait_until("the metadata is stopped", || {
        leader.history().outdated_by == Some(NodeName::metadata(old_leader))
    })
    .await;
    assert_eq!(leader.write(register(9)).await, Err(Refusal::RecoveryNeeded));

    let old_raft = cluster.node(old_leader.0);
    let nodes: Vec<u64> =
        meta::all_nodes(&old_raft.view()).unwrap().iter().map(|record| record.node.0).collect();
    assert_eq!((nodes, old_raft.state().running), (vec![1, 2, 3, 4, 5, 6], Ok(())));
}

/// If only one node has some committed entries, it keeps them, and the cluster refuses writes.
#[tokio::test]
async fn the_only_node_with_committed_entries_keeps_them_and_stops_the_metadata() {
    let mut cluster = Cluster::start(3).await;
    let (old_leader, address) = lose_entries(&mut cluster).await;
    cluster.start_node(old_leader, address).await;
    expect_kept_entries(&cluster, old_leader).await;
}

/// A snapshot recognises earlier positions of its own log, but not those of a log that diverged.
#[tokio::test]
async fn a_snapshot_has_the_positions_of_its_own_history_only() {
    let mut cluster = Cluster::start(3).await;
    // The stopped old leader has committed entries that the other two nodes have lost.
    let (old_leader, address) = lose_entries(&mut cluster).await;
    let leader = cluster.nodes[&cluster.leader().await].raft.clone();
    let earlier_position = leader.history().position;
    let machine = &leader.local.network.machine;

    cluster.write(register(8)).await;
    leader.local.raft().trigger().snapshot().await.unwrap();
    wait_until("the snapshot is taken", || machine.current_snapshot().is_some()).await;
    let (_, snapshot) = machine.current_snapshot().unwrap();

    cluster.start_node(old_leader, address).await;
    assert!(snapshot.has_position(earlier_position).unwrap());
    assert!(!snapshot.has_position(cluster.node(old_leader.0).history().position).unwrap());
    expect_kept_entries(&cluster, old_leader).await;
}
