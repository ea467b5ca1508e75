//! How a leader confirms that it may answer reads.

use super::*;
use crate::raft::types::MemberId;
use crate::raft::wire::ShowTerm;
use dfs_core::limit::METADATA_SCANS_MAX;
use dfs_core::types::task::TaskName;
use std::sync::atomic::AtomicU64;

/// Pins a leader, waits until it serves reads, and returns it with the ids of its followers.
async fn leader_and_followers(cluster: &Cluster) -> (RaftHandle, Vec<NodeId>) {
    let leader = cluster.pinned_leader().await;
    let raft = cluster.nodes[&leader].raft.clone();
    confirm(&raft).await;
    (raft, cluster.nodes.keys().copied().filter(|node| *node != leader).collect())
}

/// A fake member that answers only [`ShowTerm`], so that no other reply reveals its term.
struct Voter {
    world: World,
    term: Arc<AtomicU64>,
}

impl Dispatch for Voter {
    fn dispatch(&self, inbound: InboundRequest) {
        if inbound.decode::<ShowTerm>().is_ok() {
            let term = self.term.load(Ordering::SeqCst);
            self.world.scope.spawn_request(async move { inbound.exchange.reply(&term).await });
        }
    }
}

#[tokio::test]
async fn a_member_that_has_voted_in_a_later_term_does_not_confirm_the_leader() {
    let mut cluster = Cluster::start(3).await;
    let (leader, followers) = leader_and_followers(&cluster).await;
    let term = leader.state().term;

    // Replace both followers with fakes whose term the test controls.
    let world = World::production("voters");
    let voter_term = Arc::new(AtomicU64::new(term));
    let mut endpoints = Vec::new();
    for follower in followers {
        let address = cluster.kill(follower).await;
        let endpoint = cluster.endpoint(&world, Role::Metadata, &follower.to_string(), address);
        let voter = Voter { world: world.clone(), term: voter_term.clone() };
        world.scope.spawn_transient(TaskName::Listener, endpoint.serve(Arc::new(voter)));
        endpoints.push(endpoint);
    }

    // Wait until the fakes confirm the leader's term.
    within(async {
        while !leader.reader.confirm_with_bare_majority(term).await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;

    let time = async || within(leader.look_up(|view| meta::time(view))).await;
    time().await.unwrap();

    // Once the fakes report a later term, the leader must refuse the same read.
    voter_term.store(term + 1, Ordering::SeqCst);
    assert_eq!(time().await, Err(Refusal::Unavailable));
    assert_eq!(within(leader.read_index()).await, Err(Refusal::Unavailable));
}

#[tokio::test]
async fn reads_go_on_without_either_follower() {
    for victim in 0..2 {
        let mut cluster = Cluster::start(3).await;
        cluster.write(register(1)).await;
        let (_, followers) = leader_and_followers(&cluster).await;
        cluster.kill(followers[victim]).await;
        let (leader, _) = leader_and_followers(&cluster).await;
        assert_eq!(
            within(leader.read(|view| meta::all_nodes(view))).await.map(|nodes| nodes.len()),
            Ok(1)
        );
    }
}

#[tokio::test]
async fn records_in_memory_are_looked_up_without_another_thread() {
    let cluster = Cluster::start(1).await;
    let (leader, _) = leader_and_followers(&cluster).await;
    let test_thread = std::thread::current().id();
    let is_test_thread = move || std::thread::current().id() == test_thread;

    // Returns whether storage node 7 exists, and whether the lookup ran on the test's thread.
    let find = async || {
        leader
            .look_up(move |view| {
                meta::node(view, NodeId(7)).map(|record| (record.is_some(), is_test_thread()))
            })
            .await
    };

    // The first lookup misses the cache. The write then puts the record into it.
    assert_eq!(find().await, Ok((false, false)));
    cluster.write(register(7)).await;
    assert_eq!(find().await, Ok((true, true)));

    // A scan needs another thread.
    let scan = leader
        .look_up(move |view| meta::all_nodes(view).map(|nodes| (nodes.len(), is_test_thread())));
    assert_eq!(scan.await, Ok((1, false)));
}

#[tokio::test]
async fn slow_scans_leave_threads_for_other_reads() {
    let cluster = Cluster::start(1).await;
    let (leader, _) = leader_and_followers(&cluster).await;

    // Each scan blocks its thread until `release` is dropped.
    let started_scans = Arc::new(AtomicU64::new(0));
    let (release, gate) = std::sync::mpsc::channel::<()>();
    let gate = Arc::new(dfs_transport::lock::Mutex::new(gate));
    let scans = (0..3 * METADATA_SCANS_MAX).map(|_| {
        let started_scans = started_scans.clone();
        let gate = gate.clone();
        leader.read(move |view| {
            started_scans.fetch_add(1, Ordering::SeqCst);
            let _ = gate.lock().recv();
            meta::all_nodes(view)
        })
    });

    // While the scans are at their limit, a point lookup still succeeds.
    let lookup = async {
        wait_until("scans run", || {
            started_scans.load(Ordering::SeqCst) >= METADATA_SCANS_MAX as u64
        })
        .await;
        assert_eq!(within(leader.look_up(|view| meta::node(view, NodeId(7)))).await, Ok(None));
        assert_eq!(started_scans.load(Ordering::SeqCst), METADATA_SCANS_MAX as u64);
        drop(release);
    };
    let (results, ()) = tokio::join!(futures_util::future::join_all(scans), lookup);
    assert!(results.iter().all(Result::is_ok));
}

/// A member id includes the id of the node's log. `ShowTerm` for any other log is refused.
#[tokio::test]
async fn a_node_reports_its_term_only_for_its_present_log() {
    let cluster = Cluster::start(1).await;
    let (leader, _) = leader_and_followers(&cluster).await;
    let world = World::production("other");
    let peers = cluster.endpoint(&world, Role::Metadata, "2", ([127, 0, 0, 1], 0).into()).peers();
    let node = Destination {
        address: cluster.nodes[&NodeId(1)].address,
        role: Role::Metadata,
        node: Some(NodeId(1)),
    };
    let ask = async |to| {
        peers
            .call(&node, ConnectionClass::Control, &ShowTerm { to }, Instant::now() + PATIENCE)
            .await
    };

    assert_eq!(ask(leader.local.member()).await, Ok(leader.state().term));
    let old_member = MemberId { log: !leader.local.member().log, ..leader.local.member() };
    assert_eq!(ask(old_member).await, Err(CallError::Refused(Refusal::NotPermitted)));
}
