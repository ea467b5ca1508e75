mod agreement;
mod derived_state;
mod fuzz;
mod members;
mod older_copy;
#[path = "../../../transport/tests/port/restartable.rs"]
mod port;
mod reads;
mod recovery;
mod transfer;
mod upgrade;

use super::wire::AskVote;
use super::*;
use crate::chunk_store::tests::machine::Machine;
use crate::disk::directory::DirectoryDisk;
use crate::key_value::fjall::FjallStores;
use crate::key_value::memory::MemoryStores;
use dfs_core::format::build::Build;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::TokenSecret;
use dfs_core::settings::ClusterSettings;
use dfs_core::types::id::{BootId, ClusterId, Incarnation, Role, StoreId};
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::NodeDescription;
use dfs_core::wire::{NodeAddress, Service};
use dfs_formats::Catalog;
use dfs_metadata::{self as meta, LogCommand, RegisterNode, StateReader, Tick};
use dfs_transport::authority::Authority;
use dfs_transport::endpoint::{Dispatch, Endpoint, EndpointSettings, InboundRequest};
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::peers::{ConnectionClass, Destination};
use openraft::async_runtime::watch::WatchReceiver;
use port::restartable_address;
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Bound;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::Instant;

const SECRET: TokenSecret = TokenSecret([1; 32]);
const CLUSTER: ClusterId = ClusterId(42);
/// The longest time that a test waits for anything.
const PATIENCE: Duration = Duration::from_secs(30);

/// Metadata nodes in one process. They communicate over real sockets.
struct Cluster {
    authority: Authority,
    directories: BTreeMap<NodeId, NodeData>,
    /// The running nodes.
    nodes: BTreeMap<NodeId, Node>,
    /// The build of the nodes that start next.
    build: Build,
}

/// The files and key-value stores of a node, which survive its restarts.
struct NodeData {
    directory: TempDir,
    stores: MemoryStores,
}

impl NodeData {
    fn empty() -> NodeData {
        NodeData { directory: tempfile::tempdir().unwrap(), stores: MemoryStores::default() }
    }
}

struct Node {
    world: World,
    endpoint: Endpoint,
    address: SocketAddr,
    raft: RaftHandle,
}

/// Passes requests to Raft once it is open, and answers node requests with the node's build.
struct ToRaft {
    world: World,
    raft: Arc<OnceLock<RaftHandle>>,
    build: Build,
}

impl Dispatch for ToRaft {
    /// Answers a node request with this node's build. Passes any other to Raft, or drops it if Raft
    /// is not open yet.
    fn dispatch(&self, inbound: InboundRequest) {
        if inbound.service == Service::Node {
            let description =
                NodeDescription { build: self.build, ..Catalog::default().sample().value };
            self.world
                .scope
                .spawn_request(async move { drop(inbound.exchange.reply(&description).await) });
        } else if let Some(raft) = self.raft.get().cloned() {
            self.world.scope.spawn_request(async move { raft.serve(inbound).await });
        }
    }
}

impl Cluster {
    /// Starts the nodes 1 to `count`, and initialises the cluster.
    async fn start(count: u64) -> Cluster {
        Cluster::start_with(Build::default(), count).await
    }

    /// Like [`Cluster::start`], at the newest format level of `build`.
    async fn start_with(build: Build, count: u64) -> Cluster {
        let authority = Authority::create(&World::production("authority")).unwrap();
        let mut cluster =
            Cluster { authority, directories: BTreeMap::new(), nodes: BTreeMap::new(), build };
        for id in 1..=count {
            cluster.directories.insert(NodeId(id), NodeData::empty());
            cluster.start_node(NodeId(id), restartable_address()).await;
        }

        let members = cluster.nodes.iter().map(|(id, node)| (*id, node.address)).collect();
        cluster
            .node(1)
            .initialise(members, CLUSTER, ClusterSettings::default(), SECRET, None)
            .await
            .unwrap();
        cluster
    }

    /// Issues a certificate for `role` and `name`, and binds an endpoint that uses it.
    fn endpoint(&self, world: &World, role: Role, name: &str, listen: SocketAddr) -> Endpoint {
        let credentials = self
            .authority
            .issue(role, name, Duration::from_secs(3600), world.wall_clock.now())
            .unwrap();
        let identity = Identity::from_pem(
            self.authority.certificate_pem(),
            &credentials.certificate_pem,
            &credentials.key_pem,
        )
        .unwrap();
        Endpoint::bind(
            world,
            identity,
            EndpointSettings { listen, build: self.build, ..EndpointSettings::default() },
        )
        .unwrap()
    }

    /// Starts a metadata node from its data directory, with the running nodes as its seeds.
    async fn start_node(&mut self, id: NodeId, listen: SocketAddr) {
        let world = World::production(&format!("metadata-{id}"));
        let endpoint = self.endpoint(&world, Role::Metadata, &id.to_string(), listen);
        let address = endpoint.local_address().unwrap();

        // The listener starts first, and gets the Raft handle through this cell once it is open.
        let raft = Arc::new(OnceLock::new());
        world.scope.spawn_transient(
            TaskName::Listener,
            endpoint.serve(Arc::new(ToRaft {
                world: world.clone(),
                raft: raft.clone(),
                build: self.build,
            })),
        );

        let NodeData { directory, stores } = &self.directories[&id];
        let seeds: Vec<SocketAddr> = self.nodes.values().map(|node| node.address).collect();
        let stores = Arc::new(stores.clone());
        let handle =
            open(&world, id, address, &endpoint, directory.path(), stores, &seeds).await.unwrap();
        let _ = raft.set(handle.clone());
        world.scope.spawn_request(handle.clone().watch_members());

        self.nodes.insert(id, Node { world, endpoint, address, raft: handle });
    }

    /// Kills a node, waits until its address is free again, and returns the address.
    #[allow(
        clippy::disallowed_methods,
        reason = "it asks the operating system whether a socket is closed"
    )]
    async fn kill(&mut self, id: NodeId) -> SocketAddr {
        let node = self.nodes.remove(&id).unwrap();
        node.world.scope.kill();
        let address = node.address;
        let scope = node.world.scope.clone();
        drop(node);

        wait_until("all tasks end", || scope.task_count() == 0).await;
        wait_until("the socket is closed", || std::net::UdpSocket::bind(address).is_ok()).await;
        address
    }

    fn node(&self, id: u64) -> &RaftHandle {
        &self.nodes[&NodeId(id)].raft
    }

    /// Waits until some node is the leader, and returns its id.
    async fn leader(&self) -> NodeId {
        let mut leader = None;
        wait_until("there is one leader", || {
            leader = self.nodes.iter().find(|(_, node)| node.raft.is_leader()).map(|(id, _)| *id);
            leader.is_some()
        })
        .await;
        leader.unwrap()
    }

    /// Waits until a node leads in the latest term, and keeps the running nodes from replacing it.
    ///
    /// On a busy machine, the leader can otherwise change at any time. A node that starts later can
    /// vote and stand for election again.
    async fn pinned_leader(&self) -> NodeId {
        let mut leader = None;
        wait_until("a node leads in the latest term", || {
            let term = self.nodes.values().map(|node| node.raft.state().term).max();
            let leads = |node: &Node| node.raft.is_leader() && Some(node.raft.state().term) == term;
            leader = self.nodes.iter().find(|(_, node)| leads(node)).map(|(id, _)| *id);
            leader.is_some()
        })
        .await;

        // Require a log entry that no candidate has.
        let unreachable_entry = codec::LogIdForm { term: u64::MAX, index: 0 };
        for node in self.nodes.values() {
            node.raft.local.elections.require(Some(unreachable_entry), None);
        }
        leader.unwrap()
    }

    /// Writes to the leader, and retries if the leader changes.
    async fn write<C: LogCommand + Clone>(&self, command: C) -> C::Outcome {
        let attempts = async {
            loop {
                let leader = self.leader().await;
                if let Ok(outcome) = self.nodes[&leader].raft.write(command.clone()).await {
                    return outcome;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, attempts).await.expect("a majority takes writes")
    }

    async fn wait_for_equal_states(&self) {
        let states = || self.nodes.values().map(|node| bytes(&node.raft)).collect::<Vec<_>>();
        wait_until("all nodes have the same state", || {
            states().windows(2).all(|pair| pair[0] == pair[1])
        })
        .await;
    }
}

/// Opens the Raft engine of one node.
async fn open(
    world: &World,
    node: NodeId,
    address: SocketAddr,
    endpoint: &Endpoint,
    directory: &Path,
    stores: Arc<dyn KeyValueStores>,
    seeds: &[SocketAddr],
) -> Result<RaftHandle, RaftOpenError> {
    let disk = Arc::new(DirectoryDisk::open(directory).unwrap());
    let peers = endpoint.peers();
    let open = OpenRaft {
        levels: endpoint.build().levels,
        world,
        node,
        address,
        seeds: seeds.iter().copied().map(Into::into).collect(),
        peers,
        disk,
        stores,
        snapshot_entries: 20_000,
    };
    RaftEngine::open(open).await
}

/// Polls `holds` until it returns true. Panics with `description` after [`PATIENCE`].
async fn wait_until(description: &str, mut holds: impl FnMut() -> bool) {
    let poll = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, poll)
        .await
        .unwrap_or_else(|_| panic!("not in time: {description}"));
}

/// Awaits `future`, and panics if it takes longer than [`PATIENCE`].
async fn within<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(PATIENCE, future).await.expect("it happens in time")
}

/// Waits until a quorum confirms the leader. On a busy machine, an attempt can time out.
async fn confirm(leader: &RaftHandle) {
    within(async {
        while leader.read_index().await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

/// Returns all key-value pairs of the replicated state, including the id of the last applied entry.
fn bytes(raft: &RaftHandle) -> Vec<(Vec<u8>, Vec<u8>)> {
    raft.view().scan(Bound::Unbounded, Bound::Unbounded, usize::MAX).unwrap()
}

/// Returns a command that registers storage node `node`. Tests use it as a countable write.
fn register(node: u64) -> RegisterNode {
    let number = u128::from(node);
    RegisterNode {
        class: Default::default(),
        build: Default::default(),
        location: Default::default(),
        node: NodeId(node),
        boot: BootId(number),
        store: StoreId(number),
        address: ([10, 0, 0, 1], 4000).into(),
    }
}

/// Returns the number of registered storage nodes.
fn registered(raft: &RaftHandle) -> usize {
    meta::all_nodes(&raft.view()).unwrap().len()
}

#[tokio::test]
async fn three_nodes_elect_a_leader_that_writes_and_the_others_name_it() {
    let cluster = Cluster::start(3).await;
    assert_eq!(cluster.write(register(7)).await, Incarnation(1));
    cluster.wait_for_equal_states().await;

    let leader = cluster.pinned_leader().await;
    let leader_address = NodeAddress { node: leader, address: cluster.nodes[&leader].address };
    let raft = &cluster.nodes[&leader].raft;
    confirm(raft).await;
    assert_eq!(registered(raft), 1);

    // The cluster cannot be initialised twice.
    let members = cluster.nodes.values().map(|node| node.address).collect();
    let second_attempt = raft
        .initialise(members_of(members), CLUSTER, ClusterSettings::default(), SECRET, None)
        .await;
    assert_eq!(second_attempt, Err(InitialiseError::AlreadyInitialised));

    // Followers redirect writes and reads to the leader.
    for (_, follower) in cluster.nodes.iter().filter(|(id, _)| **id != leader) {
        wait_until("the follower knows the leader", || {
            follower.raft.leadership().leader == Some(leader_address)
        })
        .await;

        let redirect = Refusal::NotLeader { leader: Some(leader_address) };
        assert_eq!(follower.raft.write(Tick).await, Err(redirect.clone()));
        assert_eq!(follower.raft.read_index().await, Err(redirect));
        assert!(follower.raft.is_initialised());
        let leadership = follower.raft.leadership();
        assert_eq!(
            (leadership.leader, leadership.cluster, leadership.members.len()),
            (Some(leader_address), Some(CLUSTER.into()), 3)
        );
        assert!(follower.raft.member_progress().is_empty());
    }

    wait_until("the leader knows how far the others are", || {
        let progress = raft.member_progress();
        let last = progress[&leader].matched;
        progress.len() == 3
            && progress.values().all(|member| member.matched == last && member.silent_ms.is_some())
    })
    .await;
}

/// Assigns node ids to `addresses`, starting at 1.
fn members_of(addresses: Vec<SocketAddr>) -> BTreeMap<NodeId, SocketAddr> {
    (1..).map(NodeId).zip(addresses).collect()
}

#[tokio::test]
async fn nothing_acknowledged_is_lost_with_the_leader_and_cluster_time_never_goes_back() {
    let mut cluster = Cluster::start(3).await;
    for node in 1..=20 {
        cluster.write(register(node)).await;
    }

    let old_leader = cluster.leader().await;
    let time_before = cluster.nodes[&old_leader].raft.cluster_time();
    let address = cluster.kill(old_leader).await;
    cluster.write(register(21)).await;

    let new_leader = cluster.pinned_leader().await;
    let raft = &cluster.nodes[&new_leader].raft;
    confirm(raft).await;
    assert_eq!(registered(raft), 21);
    let time_after = raft.state().cluster_time;
    // The comparison has a tolerance of one second.
    assert!(time_after.0 + 1000 > time_before.0, "{time_after:?} after {time_before:?}");

    cluster.start_node(old_leader, address).await;
    cluster.wait_for_equal_states().await;
    assert_eq!(registered(cluster.node(old_leader.0)), 21);
}

#[tokio::test]
async fn a_follower_that_fell_behind_the_log_catches_up_by_snapshot() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(register(1)).await;

    let leader = cluster.leader().await;
    let follower = *cluster.nodes.keys().find(|id| **id != leader).unwrap();
    let address = cluster.kill(follower).await;
    for node in 2..=300 {
        cluster.write(register(node)).await;
    }

    // Purge the missed entries from both running nodes.
    for node in cluster.nodes.values() {
        let raft = &node.raft.local.raft();
        let applied = node.raft.state().applied;
        raft.trigger().snapshot().await.unwrap();
        let metrics = raft.metrics();
        wait_until("the snapshot is taken", || {
            metrics.borrow_watched().snapshot.is_some_and(|last| last.index >= applied)
        })
        .await;

        raft.trigger().purge_log(applied).await.unwrap();
        wait_until("the log is cut", || {
            metrics.borrow_watched().purged.is_some_and(|last| last.index >= applied)
        })
        .await;
    }

    cluster.start_node(follower, address).await;
    cluster.write(register(301)).await;
    cluster.wait_for_equal_states().await;
    assert_eq!(registered(cluster.node(follower.0)), 301);
    let snapshot = cluster.node(follower.0).local.raft().metrics().borrow_watched().snapshot;
    assert!(snapshot.is_some(), "it came as a snapshot");

    // The node continues from the snapshot after another restart.
    let address = cluster.kill(follower).await;
    cluster.start_node(follower, address).await;
    cluster.write(register(302)).await;
    cluster.wait_for_equal_states().await;
}

/// Identical concurrent writes share one log entry. A later repetition gets its own.
#[tokio::test]
async fn a_request_that_is_repeated_while_it_is_written_gets_the_result_of_the_same_entry() {
    let cluster = Cluster::start(1).await;
    let raft = cluster.node(1);
    let last = || raft.log_progress().last.unwrap();
    let initial_index = last();

    // Register storage node 1 twice and node 2 once. Each gets its first incarnation.
    let results =
        tokio::join!(raft.write(register(1)), raft.write(register(2)), raft.write(register(1)));
    assert_eq!(results, (Ok(Incarnation(1)), Ok(Incarnation(1)), Ok(Incarnation(1))));
    assert_eq!(last(), initial_index + 2);

    raft.write(register(1)).await.unwrap();
    assert_eq!(last(), initial_index + 3, "the first write has ended");
}

#[tokio::test]
async fn a_leader_without_a_quorum_serves_neither_reads_nor_writes() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(register(1)).await;

    let leader = cluster.pinned_leader().await;
    for id in [1, 2, 3].map(NodeId) {
        if id != leader {
            cluster.kill(id).await;
        }
    }

    let raft = cluster.nodes[&leader].raft.clone();
    let read = within(raft.read_index()).await;
    assert!(matches!(read, Err(Refusal::Unavailable | Refusal::NotLeader { .. })), "{read:?}");
    let write = within(raft.write(register(2))).await;
    assert!(matches!(write, Err(Refusal::Unavailable | Refusal::NotLeader { .. })), "{write:?}");

    // Once the leader knows that it has no quorum, it refuses a write without trying it.
    wait_until("the leader misses its quorum", || raft.check_leadership().is_err()).await;
    let last_entry = raft.log_progress().last;
    let write = within(raft.write(register(3))).await;
    assert!(matches!(write, Err(Refusal::Unavailable | Refusal::NotLeader { .. })), "{write:?}");
    assert_eq!(raft.log_progress().last, last_entry);
    assert_eq!(registered(&raft), 1);
}

#[tokio::test]
async fn a_leader_shuts_down_without_waiting_for_a_silent_follower() {
    let cluster = Cluster::start(3).await;
    cluster.write(register(1)).await;
    cluster.wait_for_equal_states().await;

    // A starting member ends the leader's stream of entries, and leaves the next one unanswered.
    let leader = cluster.pinned_leader().await;
    let (_, follower) = cluster.nodes.iter().find(|(id, _)| **id != leader).unwrap();
    follower.raft.local.participation.send_replace(participation::Participation::Starting);
    for node in 2..5 {
        cluster.write(register(node)).await;
    }

    // The stream would time out after five seconds.
    let raft = &cluster.nodes[&leader].raft;
    let shutdown = tokio::time::timeout(Duration::from_secs(3), raft.shutdown()).await;
    assert!(shutdown.is_ok() && raft.local.own().log.is_closed());
}

#[tokio::test]
async fn a_single_node_on_fjall_keeps_everything_over_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::create(&World::production("authority")).unwrap();
    let cluster = Cluster {
        authority,
        directories: BTreeMap::new(),
        nodes: BTreeMap::new(),
        build: Build::default(),
    };

    // The first round initialises the cluster. Each later one must find the previous round's state.
    let mut previous_state = None;
    for round in 1..=3 {
        let world = World::production("metadata-1");
        let endpoint = cluster.endpoint(&world, Role::Metadata, "1", ([127, 0, 0, 1], 0).into());
        let address: SocketAddr = ([127, 0, 0, 1], 4000).into();
        let stores = Arc::new(FjallStores::new(directory.path()));
        let raft = open(&world, NodeId(1), address, &endpoint, directory.path(), stores, &[])
            .await
            .unwrap();
        if let Some(previous_state) = previous_state.take() {
            assert_eq!(bytes(&raft), previous_state);
        } else {
            let members = BTreeMap::from([(NodeId(1), address)]);
            raft.initialise(members, CLUSTER, ClusterSettings::default(), SECRET, None)
                .await
                .unwrap();
        }

        wait_until("the node leads", || raft.is_leader()).await;
        raft.write(register(round)).await.unwrap();
        raft.read_index().await.unwrap();
        assert_eq!(registered(&raft), usize::try_from(round).unwrap());

        previous_state = Some(bytes(&raft));
        raft.shutdown().await;
        assert_eq!(within(raft.failed()).await, RaftFailure::Stopped);
        assert_eq!(raft.write(Tick).await, Err(Refusal::Stopping));
        assert!(meta::time(&raft.view()).is_err(), "a view of a closed engine shows nothing");
    }
}

/// A panic while applying stops Raft and names the entry. A restart applies the entry again.
#[tokio::test]
async fn a_panic_while_applying_is_told_apart_and_ends_raft() {
    let cluster = Cluster::start(1).await;
    let raft = cluster.node(1);
    let NodeData { directory, stores } = &cluster.directories[&NodeId(1)];
    let applied = raft.state().applied;

    stores.store("raft-state-0").panics.store(true, Ordering::SeqCst);
    assert!(raft.write(register(1)).await.is_err());
    assert_eq!(within(raft.failed()).await, RaftFailure::EntryPanicked { index: applied + 1 });
    assert_eq!(raft.write(register(1)).await, Err(Refusal::Stopping));

    let node = &cluster.nodes[&NodeId(1)];
    raft.shutdown().await;
    stores.store("raft-state-0").panics.store(false, Ordering::SeqCst);
    let restarted_raft = open(
        &node.world,
        NodeId(1),
        node.address,
        &node.endpoint,
        directory.path(),
        Arc::new(stores.clone()),
        &[],
    );
    let restarted_raft = restarted_raft.await.unwrap();
    wait_until("the entry is applied after all", || registered(&restarted_raft) == 1).await;
}

#[tokio::test]
async fn a_leader_whose_store_hangs_reports_it_and_hands_over() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let raft = cluster.node(leader.0);
    let stores = &cluster.directories[&leader].stores;
    let store = stores.store(&stores.names().unwrap()[0]);

    store.hangs.store(true, Ordering::SeqCst);
    let until_reported = wait_until("the hang is reported", || {
        // Check faster than the node does, which would take 20 s.
        raft.local.network.machine.check_progress(Duration::from_secs(1));
        raft.own_fault() == Some(dfs_core::wire::metadata::MemberFault::DiskHangs)
    });
    let stuck_write = raft.write(register(1));
    tokio::join!(until_reported, async { drop(stuck_write.await) });

    let others = || cluster.nodes.iter().filter(|(id, _)| **id != leader);
    wait_until("another node leads", || others().any(|(_, node)| node.raft.is_leader())).await;
    store.hangs.store(false, Ordering::SeqCst);
    wait_until("the fault ends", || raft.own_fault().is_none()).await;
    cluster.write(register(2)).await;
    cluster.wait_for_equal_states().await;
}

#[tokio::test]
async fn a_lone_leader_whose_store_hangs_has_no_majority() {
    let cluster = Cluster::start(1).await;
    let leader = cluster.leader().await;
    let raft = cluster.node(leader.0);
    let stores = &cluster.directories[&leader].stores;
    let store = stores.store(&stores.names().unwrap()[0]);
    wait_until("the leader can commit", || raft.majority().holds()).await;

    store.hangs.store(true, Ordering::SeqCst);
    let hang = async {
        wait_until("the majority is lost", || {
            // Check faster than the node does, which would take 20 s.
            raft.local.network.machine.check_progress(Duration::from_secs(1));
            !raft.majority().holds()
        })
        .await;
        store.hangs.store(false, Ordering::SeqCst);
    };
    tokio::join!(hang, async { drop(raft.write(register(1)).await) });

    wait_until("the majority is back", || raft.majority().holds()).await;
}

#[tokio::test]
async fn a_disk_that_fails_ends_raft() {
    // This cluster only issues the certificate. Node 2 forms its own, on a simulated disk.
    let cluster = Cluster::start(1).await;
    let machine = Machine::new();
    let world = World::production("metadata-2");
    let endpoint = cluster.endpoint(&world, Role::Metadata, "2", ([127, 0, 0, 1], 0).into());
    let node = NodeId(2);
    let address = endpoint.local_address().unwrap();

    let open = OpenRaft {
        world: &world,
        node,
        address,
        seeds: Vec::new(),
        peers: endpoint.peers(),
        disk: machine.disk(),
        stores: Arc::new(MemoryStores::default()),
        snapshot_entries: 20_000,
        levels: endpoint.build().levels,
    };
    let raft = RaftEngine::open(open).await.unwrap();
    raft.initialise(
        BTreeMap::from([(node, address)]),
        CLUSTER,
        ClusterSettings::default(),
        SECRET,
        None,
    )
    .await
    .unwrap();

    machine.fail_syncs();
    assert!(within(raft.write(register(1))).await.is_err());
    assert_eq!(within(raft.failed()).await, RaftFailure::Storage);
}

/// A vote request on behalf of metadata node 2 is refused from any other role or node.
#[tokio::test]
async fn only_metadata_nodes_speak_raft_and_only_for_themselves() {
    let cluster = Cluster::start(1).await;
    let vote = codec::VoteForm { term: 99, committed: false, node: 2.into() };
    let ask = AskVote { to: cluster.node(1).local.member(), vote, last: None, transfer: true };
    let to = Destination {
        address: cluster.nodes[&NodeId(1)].address,
        role: Role::Metadata,
        node: Some(NodeId(1)),
    };

    for (role, name) in [(Role::Storage, "2"), (Role::Client, "somebody"), (Role::Metadata, "3")] {
        let world = World::production(name);
        let endpoint = cluster.endpoint(&world, role, name, ([127, 0, 0, 1], 0).into());
        let answer = endpoint
            .peers()
            .call(&to, ConnectionClass::Control, &ask, Instant::now() + PATIENCE)
            .await;
        assert_eq!(answer.err(), Some(CallError::Refused(Refusal::NotPermitted)), "{role:?}");
    }

    assert!(cluster.node(1).state().term < 99);
}
