//! Tests what happens when an older copy of a node has voted, and committed entries are lost.

use super::*;
use dfs_core::id::NodeName;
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

/// Lets two nodes continue without entries that only the third one has. Returns that node, which is not running.
async fn lose_entries(cluster: &mut Cluster) -> (NodeId, SocketAddr) {
    cluster.write(register(1)).await;
    cluster.wait_for_equal_states().await;
    let complete = cluster.leader().await;
    let others: Vec<NodeId> = cluster.nodes.keys().copied().filter(|node| *node != complete).collect();
    let copy = tempfile::tempdir().unwrap();
    copy_directory(cluster.directories[&others[0]].0.path(), copy.path());
    let behind = cluster.kill(others[1]).await;
    for node in 2..=6 {
        cluster.write(register(node)).await;
    }
    let (address, restored) = (cluster.kill(complete).await, cluster.kill(others[0]).await);
    cluster.directories.insert(others[0], (copy, MemoryStores::default()));
    cluster.start_node(others[0], restored).await;
    cluster.start_node(others[1], behind).await;
    cluster.write(register(7)).await;
    (complete, address)
}

async fn expect_kept_entries(cluster: &Cluster, complete: NodeId) {
    wait_until("the leader reports the lost entries", || {
        let progress = cluster.nodes.values().find_map(|node| node.raft.member_progress().remove(&complete));
        progress.is_some_and(|progress| progress.fault == Some(MemberFault::HasLostEntries))
    })
    .await;
    let leader = &cluster.nodes[&cluster.leader().await].raft;
    wait_until("the metadata is stopped", || leader.history().outdated_by == Some(NodeName::metadata(complete))).await;
    assert_eq!(leader.write(register(9)).await, Err(Refusal::RecoveryNeeded));
    let kept = cluster.node(complete.0);
    let nodes: Vec<u64> = meta::all_nodes(&kept.view()).unwrap().iter().map(|record| record.node.0).collect();
    assert_eq!((nodes, kept.state().running), (vec![1, 2, 3, 4, 5, 6], Ok(())));
}

#[tokio::test]
async fn the_only_node_with_committed_entries_keeps_them_and_stops_the_metadata() {
    let mut cluster = Cluster::start(3).await;
    let (complete, address) = lose_entries(&mut cluster).await;
    cluster.start_node(complete, address).await;
    expect_kept_entries(&cluster, complete).await;
}

#[tokio::test]
async fn a_snapshot_has_the_positions_of_its_own_history_only() {
    let mut cluster = Cluster::start(3).await;
    let (complete, address) = lose_entries(&mut cluster).await;
    let leader = cluster.nodes[&cluster.leader().await].raft.clone();
    let (earlier, machine) = (leader.history().position, &leader.local.network.machine);
    cluster.write(register(8)).await;
    leader.local.raft().trigger().snapshot().await.unwrap();
    wait_until("the snapshot is taken", || machine.current_snapshot().is_some()).await;
    let (_, snapshot) = machine.current_snapshot().unwrap();
    cluster.start_node(complete, address).await;
    assert!(snapshot.has_position(earlier).unwrap());
    assert!(!snapshot.has_position(cluster.node(complete.0).history().position).unwrap());
    expect_kept_entries(&cluster, complete).await;
}
