//! Tests that a metadata node whose state differs from that of the others is noticed.

use super::*;
use crate::key_value::{Batch, Durability, KeyValueStores};
use dfs_core::meta::inspect::{StateRecord, record};

#[tokio::test]
async fn a_node_whose_state_differs_is_found() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(register(1)).await;
    cluster.wait_for_equal_states().await;
    let differing = *cluster.nodes.iter().find(|(_, node)| !node.raft.is_leader()).unwrap().0;
    // The record of storage node 1 disappears from one state, so the next registration has another result there.
    let rows = bytes(&cluster.nodes[&differing].raft);
    let is_node = |key: &[u8], value: &[u8]| matches!(record(key, value), Ok(Some(StateRecord::Node(..))));
    let (key, _) = rows.into_iter().find(|(key, value)| is_node(key, value)).unwrap();
    let address = cluster.kill(differing).await;
    let (directory, stores) = &cluster.directories[&differing];
    let name = inspect::state_store(&DirectoryDisk::open(directory.path()).unwrap()).unwrap();
    let mut lost = Batch::new();
    lost.delete(key);
    stores.open(&name).unwrap().commit(lost, Durability::Buffered).unwrap();
    cluster.start_node(differing, address).await;
    cluster.write(RegisterNode { boot: BootId(9), ..register(1) }).await;
    for _ in 0..64 {
        cluster.write(Tick).await;
    }
    wait_until("the leader finds the node", || {
        let leader = cluster.nodes.values().find(|node| node.raft.is_leader());
        leader.is_some_and(|leader| leader.raft.differing_members() == [differing].into())
    })
    .await;
}
