//! How a leader confirms that it may answer reads.

use super::*;
use crate::raft::types::MemberId;
use crate::raft::wire::ShowTerm;
use dfs_core::limit::METADATA_SCANS_MAX;
use dfs_core::task::TaskName;
use std::sync::atomic::AtomicU64;

/// Returns the leader after its first read, and the other nodes.
async fn settled(cluster: &Cluster) -> (RaftHandle, Vec<NodeId>) {
    within(async {
        loop {
            let leader = cluster.leader().await;
            let raft = cluster.nodes[&leader].raft.clone();
            if raft.read_index().await.is_ok() {
                return (raft, cluster.nodes.keys().copied().filter(|node| *node != leader).collect());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

/// Stands in for a member. It only reports its term, so the leader cannot learn that from another answer.
struct Voter(World, Arc<AtomicU64>);

impl Dispatch for Voter {
    fn dispatch(&self, inbound: InboundRequest) {
        if inbound.decode::<ShowTerm>().is_ok() {
            let term = self.1.load(Ordering::SeqCst);
            self.0.scope.spawn_request(async move { inbound.exchange.reply(&term).await });
        }
    }
}

#[tokio::test]
async fn a_member_that_has_voted_in_a_later_term_does_not_confirm_the_leader() {
    let mut cluster = Cluster::start(3).await;
    let (leader, others) = settled(&cluster).await;
    let (term, world) = (leader.state().term, World::production("voters"));
    let theirs = Arc::new(AtomicU64::new(term));
    let mut endpoints = Vec::new();
    for other in others {
        let address = cluster.kill(other).await;
        let endpoint = cluster.endpoint(&world, Role::Metadata, &other.to_string(), address);
        world.scope.spawn_transient(TaskName::Listener, endpoint.serve(Arc::new(Voter(world.clone(), theirs.clone()))));
        endpoints.push(endpoint);
    }
    within(async {
        while !leader.reader.ask_few(term).await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    let time = async || within(leader.look_up(|view| meta::time(view))).await;
    time().await.unwrap();
    theirs.store(term + 1, Ordering::SeqCst);
    assert_eq!(time().await, Err(Refusal::Unavailable));
    assert_eq!(within(leader.read_index()).await, Err(Refusal::Unavailable));
}

#[tokio::test]
async fn reads_go_on_without_either_follower() {
    for lost in 0..2 {
        let mut cluster = Cluster::start(3).await;
        cluster.write(register(1)).await;
        let (_, others) = settled(&cluster).await;
        cluster.kill(others[lost]).await;
        let (leader, _) = settled(&cluster).await;
        assert_eq!(within(leader.read(|view| meta::all_nodes(view))).await.map(|nodes| nodes.len()), Ok(1));
    }
}

#[tokio::test]
async fn records_in_memory_are_looked_up_without_another_thread() {
    let cluster = Cluster::start(1).await;
    let (leader, _) = settled(&cluster).await;
    let here = std::thread::current().id();
    let is_here = move || std::thread::current().id() == here;
    let find =
        async || leader.look_up(move |view| meta::node(view, NodeId(7)).map(|it| (it.is_some(), is_here()))).await;
    assert_eq!(find().await, Ok((false, false)));
    cluster.write(register(7)).await;
    assert_eq!(find().await, Ok((true, true)));
    let all = leader.look_up(move |view| meta::all_nodes(view).map(|nodes| (nodes.len(), is_here())));
    assert_eq!(all.await, Ok((1, false)));
}

#[tokio::test]
async fn slow_scans_leave_threads_for_other_reads() {
    let cluster = Cluster::start(1).await;
    let (leader, _) = settled(&cluster).await;
    let (begun, (release, held)) = (Arc::new(AtomicU64::new(0)), std::sync::mpsc::channel::<()>());
    let held = Arc::new(dfs_transport::lock::Mutex::new(held));
    let scans = (0..3 * METADATA_SCANS_MAX).map(|_| {
        let (begun, held) = (begun.clone(), held.clone());
        leader.read(move |view| {
            begun.fetch_add(1, Ordering::SeqCst);
            let _ = held.lock().recv();
            meta::all_nodes(view)
        })
    });
    let meanwhile = async {
        wait_until("scans run", || begun.load(Ordering::SeqCst) >= METADATA_SCANS_MAX as u64).await;
        assert_eq!(within(leader.look_up(|view| meta::node(view, NodeId(7)))).await, Ok(None));
        assert_eq!(begun.load(Ordering::SeqCst), METADATA_SCANS_MAX as u64);
        drop(release);
    };
    let (results, ()) = tokio::join!(futures_util::future::join_all(scans), meanwhile);
    assert!(results.iter().all(Result::is_ok));
}

#[tokio::test]
async fn a_node_reports_its_term_only_for_its_present_log() {
    let cluster = Cluster::start(1).await;
    let (leader, _) = settled(&cluster).await;
    let world = World::production("other");
    let peers = cluster.endpoint(&world, Role::Metadata, "2", ([127, 0, 0, 1], 0).into()).peers();
    let node = Destination { address: cluster.nodes[&NodeId(1)].address, role: Role::Metadata, node: Some(NodeId(1)) };
    let ask = async |to| peers.call(&node, ConnectionClass::Control, &ShowTerm { to }, Instant::now() + PATIENCE).await;
    assert_eq!(ask(leader.local.member()).await, Ok(leader.state().term));
    let earlier = MemberId { log: !leader.local.member().log, ..leader.local.member() };
    assert_eq!(ask(earlier).await, Err(CallError::Refused(Refusal::NotPermitted)));
}
