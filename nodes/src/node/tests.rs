//! Whole nodes in one process, on real sockets and disks.

use super::*;
use crate::settings::{CACHE_DEFAULT, LogFilter, LogFormat, MetricsListen, SNAPSHOT_ENTRIES_DEFAULT};
use bytes::Bytes;
use client::{TestClient, key, new_file};
use dfs_core::checksum::ChunkSums;
use dfs_core::id::{
    BlobId, BootId, ChunkIndex, GroupIndex, Incarnation, InodeId, OperationId, RequestId, Role, UploadNonce,
};
use dfs_core::limit::STORE_READS_PER_CLIENT_MAX;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::time::{ClusterTime, FileTime};
use dfs_core::unit::ChunkSize;
use dfs_core::wire::Request;
use dfs_core::wire::chunk::{
    ChunkWritten, HeldChunks, ReadAnswer, ReadChunk, ReadTrailer, WriteAnswer, WriteChunk, WriteReply, WriteTrailer,
};
use dfs_core::wire::membership::Register;
use dfs_core::wire::metadata::{
    ChunkReport, Commit, CommitTarget, CreateBlob, Expect, FileAttributes, FileInfo, FilePath, FileTarget,
    FinishedUpload, GroupPage, GroupReport, ListNodes, LocateGroups, NodePage, RequestKey, StatFile, UploadTarget,
    UploadedBytes, WhoLeads,
};
use dfs_engine::disk::Disk;
use dfs_engine::disk::directory::DirectoryDisk;
use dfs_engine::key_value::fjall::FjallStores;
use dfs_transport::authority::Authority;
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

mod checks;
mod client;
mod commits;
mod extents;
mod forwarded;
mod objects;
mod panics;
mod restarts;
mod revocation;

const PATIENCE: Duration = Duration::from_secs(20);

struct TestCluster {
    directory: TempDir,
    world: World,
    authority: Authority,
    metadata: SocketAddr,
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

impl TestCluster {
    fn new() -> TestCluster {
        let world = World::production("test");
        let authority = Authority::create(&world).unwrap();
        TestCluster { directory: TempDir::new().unwrap(), world, authority, metadata: "127.0.0.1:0".parse().unwrap() }
    }

    fn identity(&self, role: Role, name: &str) -> Identity {
        let day = Duration::from_secs(86_400);
        let issued = self.authority.issue(role, name, day, self.world.wall_clock.now()).unwrap();
        Identity::from_pem(self.authority.certificate_pem(), &issued.certificate_pem, &issued.key_pem).unwrap()
    }

    fn settings(&self, role: RoleSettings, node: u64) -> NodeSettings {
        let data = self.directory.path().join(format!("{}-{node}", role.role()));
        NodeSettings {
            location: Default::default(),
            role,
            node: NodeId(node),
            listen: "127.0.0.1:0".parse().unwrap(),
            advertise: None,
            data,
            may_be_empty: true,
            ca: "unused".into(),
            certificate: "unused".into(),
            key: "unused".into(),
            cache: CACHE_DEFAULT,
            max_udp_payload: 6500,
            large_packets: true,
            metrics_listen: MetricsListen::Off,
            log_level: LogFilter::default(),
            log_format: LogFormat::default(),
            audit_log: None,
        }
    }

    async fn start(&self, settings: NodeSettings) -> Node {
        let disk = Arc::new(DirectoryDisk::open(&settings.data).unwrap());
        self.start_on(settings, disk).await
    }

    async fn start_on(&self, settings: NodeSettings, disk: Arc<dyn Disk>) -> Node {
        let (role, node) = (settings.role.role(), settings.node);
        let stores: &Path = &settings.data.join("stores");
        let environment = Environment {
            build: Default::default(),
            world: World::production(&format!("{role}-{node}")),
            identity: self.identity(role, &node.to_string()),
            disk,
            stores: Arc::new(FjallStores::new(stores)),
            machine: None,
        };
        start(settings, environment).await.unwrap()
    }

    async fn metadata_node(&mut self) -> Node {
        self.metadata_node_on(|disk| Arc::new(disk)).await
    }

    async fn metadata_node_on(&mut self, wrap: impl FnOnce(DirectoryDisk) -> Arc<dyn Disk>) -> Node {
        let role = RoleSettings::Metadata { metadata: Vec::new(), snapshot_entries: SNAPSHOT_ENTRIES_DEFAULT };
        let settings = self.settings(role, 1);
        let disk = wrap(DirectoryDisk::open(&settings.data).unwrap());
        let node = self.start_on(settings, disk).await;
        self.metadata = node.address();
        let settings = ClusterSettings { heartbeat_interval_ms: 200, ..ClusterSettings::default() };
        let members = BTreeMap::from([(NodeId(1), node.address())]);
        node.initialise(InitialiseCluster { members, settings }).await.unwrap();
        node
    }

    async fn storage_node(&self, node: u64) -> Node {
        self.storage_node_at(node, "127.0.0.1:0".parse().unwrap()).await
    }

    async fn storage_node_at(&self, node: u64, listen: SocketAddr) -> Node {
        let metadata = format!("localhost:{}", self.metadata.port()).parse().unwrap();
        let role = RoleSettings::Storage { metadata: vec![metadata], reserve: Some(Default::default()) };
        self.start(NodeSettings { listen, ..self.settings(role, node) }).await
    }

    /// Starts one metadata node and three storage nodes, waits until they are alive, and connects a client.
    async fn serving() -> (TestCluster, Node, Vec<Node>, TestClient) {
        let mut cluster = TestCluster::new();
        let metadata = cluster.metadata_node().await;
        let mut storage = Vec::new();
        for node in 1..=3 {
            storage.push(cluster.storage_node(node).await);
        }
        let client = cluster.client();
        client.wait_for_storage(3).await;
        (cluster, metadata, storage, client)
    }

    fn client(&self) -> TestClient {
        let identity = self.identity(Role::Admin, "tester");
        let settings = EndpointSettings { listen: "127.0.0.1:0".parse().unwrap(), ..EndpointSettings::default() };
        let endpoint = Endpoint::bind(&self.world, identity, settings).unwrap();
        TestClient { peers: endpoint.peers(), metadata: self.metadata }
    }
}

#[tokio::test]
async fn a_chunk_is_written_to_three_nodes_and_read_from_each() {
    let (_cluster, metadata, storage, client) = TestCluster::serving().await;

    let content: Vec<u8> = (0..200_000_u32).map(|place| (place % 251) as u8).collect();
    let (commit, request, to) = client.create("a/b", content.len()).await;
    assert_eq!((request.placement.nodes.len(), request.placement.write_quorum.copies), (3, 2));
    let written = client.write(&request, to, &content).await.unwrap();
    assert_eq!(written.checksum, ChunkSums::of(&content).checksum());
    assert!(written.holders.len() >= 2);
    let info = client.commit(commit, &request, &written).await;

    let give_up = tokio::time::Instant::now() + PATIENCE;
    let located = loop {
        let located = client.holders(&info).await;
        if located.groups[0].holders.len() == 3 {
            break located;
        }
        assert!(tokio::time::Instant::now() < give_up, "a late copy is reported");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    let (chunk, epoch) = (request.chunk(), request.placement.epoch);
    for (holder, token) in located.addresses.iter().zip(located.tokens) {
        let from = Destination { address: holder.address, role: Role::Storage, node: Some(holder.node) };
        let read = ReadChunk { chunk, epoch, offset: 70_000, length: 70_000, token };
        let mut exchange = client.peers.open(&from, ConnectionClass::Bulk, &read, deadline()).await.unwrap();
        let ReadAnswer::Found(answer) = exchange.receive_message().await.unwrap() else { panic!("there is no queue") };
        assert_eq!((answer.offset, answer.length), (65_536, 131_072), "whole blocks around what was asked for");
        exchange.expect_payload(u64::from(answer.length));
        let mut payload = Vec::new();
        while let Some(piece) = exchange.receive_payload(1 << 20).await.unwrap() {
            payload.extend_from_slice(&piece);
        }
        assert_eq!(exchange.receive_message::<ReadTrailer>().await.unwrap().length, answer.length);
        assert!(payload == content[65_536..196_608]);
    }
    let leadership = client.call(&WhoLeads {}).await.unwrap();
    assert!(leadership.leader.is_some() && leadership.cluster.is_some());

    for node in storage {
        node.stop().await;
    }
    metadata.stop().await;
}

/// Tests promise A93 (`docs/GUARANTEES.md`).
#[tokio::test]
async fn a_clone_of_a_storage_node_is_refused() {
    let mut cluster = TestCluster::new();
    let metadata = cluster.metadata_node().await;
    let first = cluster.storage_node(1).await;
    let client = cluster.client();
    client.wait_for_storage(1).await;
    let role = RoleSettings::Storage { metadata: vec![cluster.metadata.into()], reserve: Some(Default::default()) };
    let settings = cluster.settings(role, 1);
    let clone = NodeSettings { data: cluster.directory.path().join("another"), ..settings };
    let refusal = async |cluster: &mut TestCluster, may_be_empty| {
        let node = cluster.start(NodeSettings { may_be_empty, ..clone.clone() }).await;
        let why = tokio::time::timeout(3 * PATIENCE, node.ended()).await.expect("it ends").to_string();
        node.stop().await;
        why
    };
    let why = refusal(&mut cluster, true).await;
    assert!(why.contains("has the same node number"), "{why}");
    first.stop().await;
    let why = refusal(&mut cluster, false).await;
    assert!(why.contains("--join"), "{why}");
    let page = client.call(&ListNodes { after: None }).await.unwrap();
    assert_eq!(page.storage[0].incarnation, Incarnation(1));
    metadata.stop().await;
}

#[tokio::test]
async fn a_process_that_another_has_replaced_ends() {
    let mut cluster = TestCluster::new();
    let metadata = cluster.metadata_node().await;
    let first = cluster.storage_node(1).await;
    let client = cluster.client();
    client.wait_for_storage(1).await;
    let known = client.call(&ListNodes { after: None }).await.unwrap().storage.remove(0);
    let second =
        Endpoint::bind(&cluster.world, cluster.identity(Role::Storage, "1"), EndpointSettings::default()).unwrap();
    let to = Destination { address: cluster.metadata, role: Role::Metadata, node: None };
    let (store, address) = (known.store, known.address.address);
    let register = Register {
        position: None,
        location: Default::default(),
        boot: BootId(1),
        store,
        may_replace: false,
        cluster: None,
        address,
        load: Default::default(),
    };
    second.peers().call(&to, ConnectionClass::Control, &register, deadline()).await.unwrap();
    let why = tokio::time::timeout(PATIENCE, first.ended()).await.expect("it ends").to_string();
    assert!(why.contains("refuses this node"), "{why}");
    let page = client.call(&ListNodes { after: None }).await.unwrap();
    assert_eq!(page.storage[0].incarnation, Incarnation(2), "the first process does not register again");
    first.stop().await;
    metadata.stop().await;
}

#[tokio::test]
async fn a_read_beyond_the_share_of_its_client_gets_keep_alives_while_it_waits() {
    let (cluster, metadata, storage, client) = TestCluster::serving().await;
    let content = vec![7; 4_000_000];
    let (commit, request, to) = client.create("large", content.len()).await;
    let written = client.write(&request, to, &content).await.unwrap();
    let info = client.commit(commit, &request, &written).await;
    let located = client.holders(&info).await;
    let place = located.addresses.iter().position(|holder| Some(holder.node) == to.node).unwrap();
    let (chunk, epoch, token) = (request.chunk(), request.placement.epoch, located.tokens[place]);
    let read = ReadChunk { chunk, epoch, offset: 0, length: u32::MAX, token };
    let end = Instant::now() + PATIENCE;
    let open = async |client: &TestClient| client.peers.open(&to, ConnectionClass::Control, &read, end).await.unwrap();

    // Each read holds its permit while its payload is not received. The window of a connection has room for three
    // reads.
    let mut held = Vec::new();
    while held.len() < STORE_READS_PER_CLIENT_MAX {
        let same = cluster.client();
        for _ in 0..3 {
            let mut exchange = open(&same).await;
            assert!(matches!(exchange.receive_message().await, Ok(ReadAnswer::Found(_))));
            held.push(exchange);
        }
    }
    let mut further = open(&client).await;
    for _ in 0..3 {
        assert_eq!(further.receive_message::<ReadAnswer>().await.unwrap(), ReadAnswer::Waiting);
    }
    drop(held);
    while further.receive_message::<ReadAnswer>().await.unwrap() == ReadAnswer::Waiting {}
    for node in storage {
        node.stop().await;
    }
    metadata.stop().await;
}

#[tokio::test]
async fn a_missed_copy_is_made_and_reported_when_its_node_returns() {
    let (cluster, metadata, mut storage, client) = TestCluster::serving().await;
    let content = vec![7; 3_000_000];
    let (commit, request, to) = client.create("degraded", content.len()).await;

    // Stops the last storage node that should get a copy.
    let away = request.placement.primary_and_replicas(request.index).unwrap().1[1];
    let place = usize::try_from(away.node.0 - 1).unwrap();
    storage.remove(place).stop().await;
    let written = client.write(&request, to, &content).await.unwrap();
    assert_eq!(written.holders.len(), 2, "one of three nodes may be away");
    assert!(!written.holders.contains(&away.node));
    let info = client.commit(commit, &request, &written).await;
    assert_eq!(client.holders(&info).await.groups[0].holders.len(), 2);

    storage.push(cluster.storage_node_at(away.node.0, away.address).await);
    let end = Instant::now() + PATIENCE;
    while client.holders(&info).await.groups[0].holders.len() < 3 {
        assert!(Instant::now() < end, "the third copy is made and reported in time");
        sleep(Duration::from_millis(50)).await;
    }
    for node in storage {
        node.stop().await;
    }
    metadata.stop().await;
}

#[tokio::test]
async fn a_write_with_too_few_replicas_is_refused_before_its_payload() {
    let (_cluster, metadata, mut storage, client) = TestCluster::serving().await;
    let (_, request, to) = client.create("refused", 100_000).await;
    for replica in &request.placement.primary_and_replicas(request.index).unwrap().1 {
        let place = storage.iter().position(|node| node.address() == replica.address).unwrap();
        storage.remove(place).stop().await;
    }
    let mut exchange = client.peers.open(&to, ConnectionClass::Bulk, &request, deadline()).await.unwrap();
    let answer = loop {
        match exchange.receive_message::<WriteAnswer>().await {
            Ok(WriteAnswer::Waiting) => {}
            answer => break answer,
        }
    };
    let Err(CallError::Refused(Refusal::TooFewCopies { needed: 2, durable: 0, failed })) = answer else {
        panic!("{answer:?}");
    };
    assert_eq!(failed.len(), 2);
    let held = HeldChunks { placement: request.placement };
    let held = client.peers.call(&to, ConnectionClass::Bulk, &held, deadline()).await.unwrap();
    assert_eq!(held.chunks, [], "nothing is stored");
    for node in storage {
        node.stop().await;
    }
    metadata.stop().await;
}

/// Returns the names of all metrics in a text. Names of histograms are without their suffixes.
fn metric_names(text: &str) -> std::collections::BTreeSet<String> {
    let words = text.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'));
    let is_log_target = |word| ["dfs_actors", "dfs_gateway"].contains(&word);
    let ours = words.filter(|word| word.starts_with("dfs_") && !is_log_target(*word) || word.starts_with("process_"));
    let endings = ["_bucket", "_sum", "_count"];
    ours.map(|word| endings.iter().find_map(|ending| word.strip_suffix(ending)).unwrap_or(word).to_owned()).collect()
}

#[tokio::test]
async fn every_metric_in_the_alarms_the_grafana_dashboard_and_the_manual_exists() {
    const GRAFANA: &str = include_str!("../../../docs/grafana.json");
    serde_json::from_str::<serde_json::Value>(GRAFANA).expect("the dashboard is JSON");
    let (_cluster, metadata, storage, client) = TestCluster::serving().await;
    let metrics = metadata.metrics().await + &storage[0].metrics().await;
    let types: String =
        metrics.lines().filter(|line| line.starts_with("# TYPE ")).map(|line| format!("{line}\n")).collect();
    let mut there = metric_names(&types);
    // Only a node on a real machine has these. A test with real processes reads them.
    there.extend(["process_cpu_seconds_total", "process_resident_memory_bytes"].map(str::to_owned));
    for (file, text) in [
        ("docs/alarms.yml", include_str!("../../../docs/alarms.yml")),
        ("docs/grafana.json", GRAFANA),
        ("docs/MONITORING.md", include_str!("../../../docs/MONITORING.md")),
    ] {
        let named = metric_names(text);
        assert!(!named.is_empty(), "{file} names none");
        let missing: Vec<_> = named.difference(&there).collect();
        assert!(missing.is_empty(), "{file} names {missing:?}, which no node has");
    }
    // Nodes without a machine, as in simulation, do not report their process.
    assert!(!metrics.contains("process_cpu_seconds_total ") && there.contains("dfs_requests_total"));
    drop(client);
}

#[tokio::test]
async fn metrics_count_the_work_of_the_node() {
    let (_cluster, metadata, storage, client) = TestCluster::serving().await;
    let value = |page: &str, sample: &str| -> f64 {
        let line = page.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("no {sample} in:\n{page}")).parse().unwrap()
    };
    let leader = "dfs_requests_total{service=\"namespace\",method=\"stat_file\",outcome=\"refused\"}";
    let missing = client.call(&StatFile { target: FileTarget::Inode(InodeId(77)) }).await;
    assert_eq!(missing.unwrap_err(), CallError::Refused(Refusal::NotFound));
    let page = metadata.metrics().await;
    assert_eq!(value(&page, leader), 1.0);
    assert_eq!(value(&page, "dfs_raft_is_leader"), 1.0);
    assert_eq!(value(&page, "dfs_storage_nodes{state=\"alive\"}"), 3.0);
    assert!(value(&page, "dfs_raft_applied_index") >= 4.0, "initialised, and three registrations");
    assert!(value(&page, "dfs_disk_operation_duration_seconds_count{operation=\"fsync\"}") >= 4.0);
    assert_eq!(value(&page, "dfs_permits_held{pool=\"namespace\"}"), 0.0);
    assert!(value(&page, "dfs_disk_free_bytes") <= value(&page, "dfs_disk_size_bytes"));
    for queue in ["NamespaceActor", "raft-log", "raft-apply"] {
        // The leader may be writing its first events.
        assert!(value(&page, &format!("dfs_queue_length{{queue=\"{queue}\"}}")) <= 2.0);
    }
    for direction in ["received", "sent"] {
        let bytes = format!("dfs_service_bytes_total{{service=\"membership\",direction=\"{direction}\"}}");
        assert!(value(&page, &bytes) > 50.0, "registrations and heartbeats: {page}");
    }
    assert!(value(&page, "dfs_connections{role=\"storage\"}") >= 3.0);
    let page = storage[0].metrics().await;
    assert!(value(&page, "dfs_heartbeats_total{outcome=\"done\"}") >= 1.0);
    assert_eq!(value(&page, "dfs_permits_limit{pool=\"primary_writes\"}"), 32.0);
    for queue in ["chunk-writes", "chunk-flushes"] {
        assert_eq!(value(&page, &format!("dfs_queue_length{{queue=\"{queue}\"}}")), 0.0);
    }
    assert_eq!(value(&page, "dfs_actor_running{actor=\"ChunkStoreActor\"}"), 1.0);
}
