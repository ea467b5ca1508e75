//! Tests what happens when metadata nodes lose their disks or move to other addresses.

use super::super::member_view::ReplicationView;
use super::*;
use futures_util::FutureExt;

impl Cluster {
    /// Replaces the disk of a stopped node by an empty one.
    pub(super) fn wipe(&mut self, id: NodeId) {
        self.directories.insert(id, NodeData::empty());
    }

    /// Waits until the leader reports that all running nodes vote and have responded recently.
    pub(super) async fn wait_for_votes(&self) {
        wait_until("all metadata nodes have votes", || {
            let Some(leader) = self.nodes.values().find(|node| node.raft.is_leader()) else {
                return false;
            };
            let progress = leader.raft.member_progress();
            progress.len() == self.nodes.len()
                && progress.values().all(|member| member.votes && member.silent_ms < Some(1_000))
        })
        .await;
    }
}

#[tokio::test]
async fn all_disks_can_be_replaced_one_after_the_other() {
    let mut cluster = Cluster::start(3).await;
    for (id, storage_node) in [2, 3, 1].into_iter().zip(1..) {
        cluster.write(register(storage_node)).await;

        let id = NodeId(id);
        let address = cluster.kill(id).await;
        cluster.wipe(id);
        cluster.start_node(id, address).await;

        // The wiped node first loses its vote, and regains it after catching up.
        wait_until("the leader notices the new log", || {
            let leader = cluster.nodes.values().find(|node| node.raft.is_leader());
            leader.is_some_and(|leader| {
                leader.raft.member_progress().get(&id).is_some_and(|member| !member.votes)
            })
        })
        .await;
        cluster.wait_for_votes().await;
    }

    assert_eq!(cluster.write(register(4)).await, Incarnation(1));
    cluster.wait_for_equal_states().await;
    assert_eq!(registered(cluster.node(1)), 4);
}

/// Followers report `u64::MAX` as their last index, so a new leader cannot promote a learner early.
///
/// The leader checks its learners periodically, and promotes those that reached the last index of
/// the previous check. A new leader was still a follower at that check.
#[tokio::test]
async fn a_new_leader_gives_no_vote_before_its_second_check() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.pinned_leader().await;
    confirm(&cluster.nodes[&leader].raft).await;
    for (id, node) in &cluster.nodes {
        let ReplicationView { members, last_index: last } = node.raft.local.replication();
        assert_eq!(
            (members.len(), last == u64::MAX),
            if *id == leader { (3, false) } else { (0, true) }
        );
    }
}

/// When a node returns with an empty disk, the leader stops counting it as a voter at once.
#[tokio::test]
async fn a_lost_log_is_reported_as_soon_as_its_node_is_back() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(register(1)).await;
    cluster.wait_for_votes().await;

    // Retry if the restart was too slow. After two seconds of silence the leader probes the node
    // anyway, so such an attempt proves nothing.
    for _ in 0..5 {
        let leader = cluster.pinned_leader().await;
        let wiped_node = cluster.nodes.keys().copied().find(|id| *id != leader).unwrap();
        let address = cluster.kill(wiped_node).await;
        cluster.wipe(wiped_node);
        cluster.start_node(wiped_node, address).await;

        let raft = &cluster.nodes[&leader].raft;
        wait_until("the leader does not count the node's vote", || {
            raft.member_progress().get(&wiped_node).is_none_or(|member| !member.votes)
        })
        .await;

        let members = raft.local.members();
        cluster.wait_for_votes().await;
        if members.len() == 3 && members.iter().all(|member| member.responds) {
            return;
        }
    }

    panic!(
        "the leader counts a lost vote until it asks the node, and an operator could stop the \
         next node meanwhile"
    );
}

#[tokio::test]
async fn an_empty_disk_does_not_help_to_elect_an_old_log() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(register(1)).await;
    cluster.wait_for_equal_states().await;

    // Node 3 misses some entries.
    let third_address = cluster.kill(NodeId(3)).await;
    for node in 2..=6 {
        cluster.write(register(node)).await;
    }

    // Node 2 loses its disk, so only the offline node 1 still has those entries.
    let second_address = cluster.kill(NodeId(2)).await;
    cluster.wipe(NodeId(2));
    let first_address = cluster.kill(NodeId(1)).await;
    cluster.start_node(NodeId(3), third_address).await;
    cluster.start_node(NodeId(2), second_address).await;

    let mut states = cluster.node(3).states();
    let election = states.wait_for(|state| state.leads());
    assert!(
        tokio::time::timeout(Duration::from_secs(3), election).await.is_err(),
        "node 3 lacks acknowledged entries"
    );

    // Once node 1 returns, the cluster elects a leader and has all entries.
    cluster.start_node(NodeId(1), first_address).await;
    cluster.write(register(7)).await;
    cluster.wait_for_votes().await;
    cluster.wait_for_equal_states().await;
    assert_eq!(registered(cluster.node(2)), 7);
}

#[tokio::test]
async fn nodes_that_move_to_other_addresses_stay_members() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(register(1)).await;

    let moved_node = cluster.leader().await;
    cluster.kill(moved_node).await;
    cluster.start_node(moved_node, restartable_address()).await;
    let address = cluster.nodes[&moved_node].address;

    cluster.write(register(2)).await;
    cluster.wait_for_equal_states().await;
    wait_until("all members know the new address", || {
        let new_address = NodeAddress { node: moved_node, address };
        cluster.nodes.values().all(|node| node.raft.state().members.contains(&new_address))
    })
    .await;
}

/// A moved node advertises its new address even while no quorum can commit the change.
#[tokio::test]
async fn a_node_that_has_moved_names_its_new_address_before_the_log_has_it() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(register(1)).await;
    cluster.wait_for_equal_states().await;

    let nodes: Vec<NodeId> = cluster.nodes.keys().copied().collect();
    for node in &nodes {
        cluster.kill(*node).await;
    }
    cluster.start_node(nodes[0], restartable_address()).await;

    let moved_node = &cluster.nodes[&nodes[0]];
    wait_until("the node knows the members", || moved_node.raft.state().members.len() == 3).await;
    let new_address = NodeAddress { node: nodes[0], address: moved_node.address };
    // `state` has the addresses from the log, and `leadership` those that the node advertises.
    assert!(
        !moved_node.raft.state().members.contains(&new_address)
            && moved_node.raft.leadership().members.contains(&new_address)
    );
}

#[tokio::test]
async fn a_node_with_a_damaged_log_joins_again_and_keeps_the_old_log() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(register(1)).await;
    cluster.wait_for_equal_states().await;

    let damaged_node = NodeId(2);
    let address = cluster.kill(damaged_node).await;
    let directory = cluster.directories[&damaged_node].directory.path().join("raft");
    let segment = std::fs::read_dir(directory.join("log")).unwrap().next().unwrap().unwrap().path();
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[10] ^= 1;
    std::fs::write(&segment, &bytes).unwrap();

    cluster.write(register(2)).await;
    cluster.start_node(damaged_node, address).await;
    // The node first rejoins as a non-voter, and is then promoted.
    wait_until("it has a new vote", || {
        let leader = cluster.nodes.values().find(|node| node.raft.is_leader());
        leader.is_some_and(|leader| {
            leader.raft.member_progress().get(&damaged_node).is_some_and(|member| !member.votes)
        })
    })
    .await;
    cluster.wait_for_votes().await;
    cluster.wait_for_equal_states().await;
    assert_eq!(registered(cluster.node(2)), 2);

    let old_segment = directory.join("old-log-1").join(segment.file_name().unwrap());
    assert_eq!(std::fs::read(old_segment).unwrap(), bytes);
}

/// A membership change that was abandoned in joint consensus is completed automatically.
#[tokio::test]
async fn a_change_of_voters_that_its_leader_left_unfinished_is_completed() {
    let mut cluster = Cluster::start(3).await;
    cluster.directories.insert(NodeId(4), NodeData::empty());
    cluster.start_node(NodeId(4), restartable_address()).await;

    let raft = cluster.nodes[&cluster.pinned_leader().await].raft.clone();
    let new_voter = cluster.node(4).local.member();
    let address = cluster.nodes[&NodeId(4)].address;
    let engine = &raft.local.raft();
    let wait_until_caught_up = true;
    engine.add_learner(new_voter, types::Member { address }, wait_until_caught_up).await.unwrap();

    let old_voter = engine
        .metrics()
        .borrow_watched()
        .membership_config
        .voter_ids()
        .find(|id| *id != raft.local.member())
        .unwrap();
    let replacement = vec![
        openraft::ChangeMembers::AddVoterIds([new_voter].into()),
        openraft::ChangeMembers::RemoveVoters([old_voter].into()),
    ];

    // There are two sets of voters during joint consensus, and otherwise one.
    let sets = || engine.metrics().borrow_watched().membership_config.get_joint_config().clone();
    wait_until("the change is completed", || {
        if sets().iter().all(|set| set.contains(&old_voter)) {
            // Poll the change only once, so that its second step never runs. This may need retries:
            // the first step is refused while the leader gives the new member its vote.
            let change = openraft::ChangeMembers::Batch(replacement.clone());
            assert!(engine.change_membership(change, false).now_or_never().is_none());
        }
        matches!(&sets()[..], [voters] if voters.contains(&new_voter) && !voters.contains(&old_voter))
    })
    .await;
}

#[tokio::test]
async fn a_cluster_grows_from_one_node_to_five_and_shrinks_again() {
    let mut cluster = Cluster::start(1).await;
    cluster.write(register(1)).await;

    for id in (2..=5).map(NodeId) {
        cluster.directories.insert(id, NodeData::empty());
        cluster.start_node(id, restartable_address()).await;
        let node = NodeAddress { node: id, address: cluster.nodes[&id].address };
        for tries in 1.. {
            let leader = cluster.leader().await;
            // On a busy machine, the leader can change at any time.
            let Err(refusal) = cluster.nodes[&leader].raft.add_member(node).await else { break };
            assert!(refusal.is_retryable() && tries < 100, "{refusal}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        cluster.wait_for_votes().await;
    }
    cluster.write(register(2)).await;
    cluster.wait_for_equal_states().await;

    // A node that does not respond cannot be added.
    let silent_node = NodeAddress { node: NodeId(6), address: ([127, 0, 0, 1], 1).into() };
    for tries in 1.. {
        let leader = cluster.leader().await;
        match cluster.nodes[&leader].raft.add_member(silent_node).await.unwrap_err() {
            Refusal::NodeSilent => break,
            refusal => assert!(refusal.is_retryable() && tries < 100, "{refusal}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    for id in (1..=4).map(NodeId) {
        loop {
            let leader = cluster.leader().await;
            match cluster.nodes[&leader].raft.remove_member(id, &[], async { Ok(()) }).await {
                Ok(()) => break,
                // A leader first transfers its leadership, and its successor may not have heard
                // from the other nodes yet.
                Err(Refusal::MajorityNeeded { .. }) => {}
                Err(refusal) => assert!(refusal.is_retryable(), "{refusal}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        cluster.kill(id).await;
    }
    cluster.write(register(3)).await;
    assert_eq!(registered(cluster.node(5)), 3);

    // The last member cannot be removed.
    let last_removal = cluster
        .node(5)
        .remove_member(NodeId(5), &[], async { panic!("a refused removal is not prepared") })
        .await;
    assert_eq!(last_removal, Err(Refusal::MajorityNeeded { left: 0, needed: 1 }));
}
