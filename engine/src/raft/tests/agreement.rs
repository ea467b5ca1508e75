//! Tests that a diverged metadata node is detected, and rebuilt from the leader's state.

use super::*;
use crate::key_value::{Batch, Durability, KeyValueStores};
use crate::raft::snapshot::SnapshotFile;
use dfs_core::format::build::Version;
use dfs_metadata::inspect::{StateRecord, record};

impl Cluster {
    async fn follower(&self) -> NodeId {
        let leader = self.leader().await;
        *self.nodes.keys().find(|node| **node != leader).unwrap()
    }

    /// Restarts a node without its record of storage node 1.
    ///
    /// The next registration then has a different result on this node than on the others.
    async fn damage(&mut self, node: NodeId) {
        self.write(register(1)).await;
        self.wait_for_equal_states().await;

        let rows = bytes(&self.nodes[&node].raft);
        let is_node = |key: &[u8], value: &[u8]| {
            matches!(record(key, value), Ok(Some(StateRecord::Node(..))))
        };
        let (key, _) = rows.into_iter().find(|(key, value)| is_node(key, value)).unwrap();

        let address = self.kill(node).await;
        let NodeData { directory, stores } = &self.directories[&node];
        let name = inspect::state_store(&DirectoryDisk::open(directory.path()).unwrap()).unwrap();
        let mut deletion = Batch::new();
        deletion.delete(key);
        stores.open(&name).unwrap().commit(deletion, Durability::Buffered).unwrap();

        self.start_node(node, address).await;
    }

    fn has_diverged(&self, node: NodeId) -> bool {
        self.nodes[&node].raft.local.network.machine.has_diverged()
    }

    /// Returns the incarnation of storage node 1 in each diverged state that `node` saved.
    fn kept_incarnations(&self, node: NodeId) -> Vec<Incarnation> {
        let disk = DirectoryDisk::open(self.directories[&node].directory.path()).unwrap();
        let names =
            disk.list(DIRECTORY).unwrap().into_iter().filter(|name| name.starts_with("diverged-"));
        let files =
            names.map(|name| SnapshotFile::open(&disk, &format!("{DIRECTORY}/{name}")).unwrap());
        files.map(|file| meta::all_nodes(&file).unwrap()[0].incarnation).collect()
    }

    /// Waits until a diverged node is rebuilt, and checks that it is still the voter `member`.
    ///
    /// `kept_incarnation` is the incarnation of storage node 1 in the saved, diverged state.
    async fn wait_for_rebuild(
        &self,
        node: NodeId,
        member: types::MemberId,
        kept_incarnation: Incarnation,
    ) {
        let raft = &self.nodes[&node].raft;

        // Allow extra time: the nodes compare their states twice, and then the leader sends a
        // snapshot.
        let rebuild = async {
            while self.kept_incarnations(node).is_empty() || self.has_diverged(node) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(4 * PATIENCE, rebuild).await.expect("the state is rebuilt");

        self.write(register(2)).await;
        self.wait_for_equal_states().await;
        assert_eq!(
            (raft.local.member(), raft.has_vote(), self.kept_incarnations(node)),
            (member, true, vec![kept_incarnation])
        );

        wait_until("no node is reported", || {
            self.nodes.values().all(|node| node.raft.differing_members().is_empty())
        })
        .await;
        assert!(
            self.nodes
                .values()
                .all(|node| node.raft.check_history().is_ok() && node.raft.own_fault().is_none())
        );
    }
}

/// Returns the registration that storage node 1 sends after a restart, with a new boot id.
fn restart_of_storage_node() -> RegisterNode {
    RegisterNode { boot: BootId(9), ..register(1) }
}

/// A follower whose state diverged is rebuilt. It stays a voter, and saves the diverged state.
#[tokio::test]
async fn a_diverged_follower_is_rebuilt_and_keeps_its_log_its_vote_and_its_old_state() {
    let mut cluster = Cluster::start(3).await;
    let node = cluster.follower().await;
    let member = cluster.nodes[&node].raft.local.member();

    cluster.write(restart_of_storage_node()).await;

    // Delete the follower's record of storage node 1. Repeating that node's registration then
    // changes the state only on this follower.
    cluster.damage(node).await;
    cluster.write(register(1)).await;
    cluster.wait_for_rebuild(node, member, Incarnation(1)).await;
}

/// A diverged node is rebuilt only once it runs the same version as the others.
///
/// Until then it votes, but does not lead.
#[tokio::test]
async fn a_diverged_node_of_another_build_votes_but_never_leads_until_the_builds_are_the_same() {
    let mut cluster = Cluster::start(3).await;
    let node = cluster.follower().await;
    let member = cluster.nodes[&node].raft.local.member();

    // Restart only this node with another version, and with a record missing from its state.
    cluster.build.version = Version([9, 9, 9]);
    cluster.damage(node).await;
    cluster.build = Build::default();

    // Keep asking the current leader to transfer its leadership to the damaged node.
    wait_until("the damaged node leads", || {
        if let Some(leader) = cluster.nodes.values().find(|other| other.raft.is_leader()) {
            let raft = leader.raft.local.raft();
            if leader.raft.local.member() != member {
                leader.world.scope.spawn_request(async move {
                    drop(raft.trigger().transfer_leader(member).await)
                });
            }
        }
        cluster.nodes[&node].raft.is_leader()
    })
    .await;

    // This write has a different result on the damaged node.
    cluster.write(restart_of_storage_node()).await;
    wait_until("the node notices it", || cluster.has_diverged(node)).await;
    wait_until("another node leads, and reports it", || {
        let mut leaders =
            cluster.nodes.iter().filter(|(id, other)| **id != node && other.raft.is_leader());
        leaders.any(|(_, leader)| leader.raft.differing_members() == [node].into())
    })
    .await;

    // Let the logs become equally long: once the leader is killed, the third node needs the
    // diverged node's vote.
    wait_until("all nodes have the same entries", || {
        cluster
            .nodes
            .values()
            .all(|other| other.raft.log_progress().last == Some(cluster.node(1).state().applied))
    })
    .await;

    let leader = cluster.leader().await;
    let address = cluster.kill(leader).await;
    cluster.write(Tick).await;
    assert_ne!(cluster.leader().await, node);

    cluster.start_node(leader, address).await;
    assert_eq!((cluster.has_diverged(node), cluster.kept_incarnations(node)), (true, vec![]));

    // Restart the node with the same version as the others.
    let address = cluster.kill(node).await;
    cluster.start_node(node, address).await;
    assert!(cluster.has_diverged(node), "a restart does not forget it");
    cluster.wait_for_rebuild(node, member, Incarnation(1)).await;
}
