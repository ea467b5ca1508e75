//! Tests whole nodes in one process, on real sockets and disks.

use super::*;
use crate::settings::{
    CACHE_DEFAULT, LogFilter, LogFormat, MetricsListen, SNAPSHOT_ENTRIES_DEFAULT,
};
use bytes::Bytes;
use client::{TestClient, TestUpload, key, new_file};
use dfs_core::limit::{READ_LEASE_TERM, STORE_READS_PER_CLIENT_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::checksum::ChunkSums;
use dfs_core::types::id::{
    BlobId, BootId, ChunkIndex, GroupIndex, Incarnation, InodeId, OperationId, RequestId, Role,
    UploadNonce,
};
use dfs_core::types::name::FileName;
use dfs_core::types::time::{ClusterTime, FileTime};
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::Request;
use dfs_core::wire::chunk::{
    ChunkRead, ChunkWritten, HeldChunks, ReadAnswer, ReadChunks, ReadTrailer, WriteAnswer,
    WriteChunk, WriteReply, WriteTrailer,
};
use dfs_core::wire::membership::Register;
use dfs_core::wire::metadata::{
    ChunkReport, Commit, CommitTarget, CreateBlob, Expect, FileAttributes, FileInfo, FilePath,
    FileTarget, FinishedUpload, GroupPage, GroupReport, ListNodes, LocateGroups, NodePage,
    RequestKey, StatFile, UploadTarget, UploadedBytes, WhoLeads,
};
use dfs_engine::disk::Disk;
use dfs_engine::disk::directory::DirectoryDisk;
use dfs_engine::key_value::fjall::FjallStores;
use dfs_transport::authority::Authority;
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use std::fmt::Debug;
use std::ops::RangeBounds;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

mod checks;
mod client;
mod commits;
mod delegations;
mod extents;
mod forwarded;
mod objects;
mod panics;
#[path = "../../../transport/tests/port/restartable.rs"]
mod port;
mod read_leases;
mod restarts;
mod revocation;

/// The longest time that a test waits for a condition.
const PATIENCE: Duration = Duration::from_secs(20);

/// Starts nodes and clients that share a certificate authority and a temporary directory.
struct TestCluster {
    directory: TempDir,
    world: World,
    authority: Authority,
    /// The metadata node's address, once that node has started.
    metadata: SocketAddr,
}

/// A cluster whose nodes are ready, and a client for it.
struct ServingCluster {
    cluster: TestCluster,
    metadata: Node,
    storage: Vec<Node>,
    client: TestClient,
}

/// A lease ended before the steps that need it were done.
struct LeaseLost;

/// Fails the test unless a lease that was requested at `started_at` can have expired by now.
fn assert_term_passed(started_at: Instant) {
    let elapsed = started_at.elapsed();
    assert!(elapsed >= READ_LEASE_TERM, "the lease was lost after only {elapsed:?}");
}

/// Runs `attempt`, and repeats it if its lease expires, as on a starved machine.
async fn repeat_after_expiry(attempt: impl AsyncFn() -> Result<(), LeaseLost>) {
    const ATTEMPTS_MAX: usize = 5;

    for _ in 0..ATTEMPTS_MAX {
        if attempt().await.is_ok() {
            return;
        }
    }
    panic!("the lease expired in each of {ATTEMPTS_MAX} attempts");
}

/// Returns the deadline for a single request.
fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

impl TestCluster {
    fn new() -> TestCluster {
        let world = World::production("test");
        let authority = Authority::create(&world).unwrap();
        TestCluster {
            directory: TempDir::new().unwrap(),
            world,
            authority,
            metadata: "127.0.0.1:0".parse().unwrap(),
        }
    }

    fn identity(&self, role: Role, name: &str) -> Identity {
        let day = Duration::from_secs(86_400);
        let credentials =
            self.authority.issue(role, name, day, self.world.wall_clock.now()).unwrap();
        Identity::from_pem(
            self.authority.certificate_pem(),
            &credentials.certificate_pem,
            &credentials.key_pem,
        )
        .unwrap()
    }

    fn settings(&self, role: RoleSettings, node: u64) -> NodeSettings {
        let data = self.directory.path().join(format!("{}-{node}", role.role()));
        NodeSettings {
            location: Default::default(),
            role,
            node: NodeId(node),
            listen: port::restartable_address(),
            advertise: None,
            data,
            may_be_empty: true,
            ca: "unused".into(),
            certificate: "unused".into(),
            key: "unused".into(),
            cache: CACHE_DEFAULT,
            max_udp_payload: 6500,
            large_packets: true,
            threads: Some(1),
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
        let role = settings.role.role();
        let node = settings.node;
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

    /// Starts the metadata node on the disk that `wrap` returns, and initialises the cluster.
    async fn metadata_node_on(
        &mut self,
        wrap: impl FnOnce(DirectoryDisk) -> Arc<dyn Disk>,
    ) -> Node {
        let role = RoleSettings::Metadata {
            metadata: Vec::new(),
            snapshot_entries: SNAPSHOT_ENTRIES_DEFAULT,
        };
        let settings = self.settings(role, 1);
        let disk = wrap(DirectoryDisk::open(&settings.data).unwrap());
        let node = self.start_on(settings, disk).await;
        self.metadata = node.address();

        let settings = ClusterSettings { heartbeat_interval_ms: 200, ..ClusterSettings::default() };
        let members = BTreeMap::from([(NodeId(1), node.address())]);
        node.initialise(InitialiseCluster { members, settings, wrapping_key: None }).await.unwrap();
        node
    }

    async fn storage_node(&self, node: u64) -> Node {
        self.storage_node_at(node, port::restartable_address()).await
    }

    async fn storage_node_at(&self, node: u64, listen: SocketAddr) -> Node {
        let metadata = format!("localhost:{}", self.metadata.port()).parse().unwrap();
        let role = RoleSettings::Storage {
            metadata: vec![metadata],
            reserve: Some(Default::default()),
            disk_class: None,
        };
        self.start(NodeSettings { listen, ..self.settings(role, node) }).await
    }

    /// Starts one metadata node and three storage nodes, and waits until they are ready.
    async fn serving() -> ServingCluster {
        let mut cluster = TestCluster::new();
        let metadata = cluster.metadata_node().await;
        let mut storage = Vec::new();
        for node in 1..=3 {
            storage.push(cluster.storage_node(node).await);
        }

        let client = cluster.client();
        client.wait_for_storage(3).await;
        ServingCluster { cluster, metadata, storage, client }
    }

    fn client(&self) -> TestClient {
        self.client_as(Role::Admin, "tester")
    }

    fn client_as(&self, role: Role, name: &str) -> TestClient {
        let identity = self.identity(role, name);
        let settings = EndpointSettings {
            listen: "127.0.0.1:0".parse().unwrap(),
            ..EndpointSettings::default()
        };
        let endpoint = Endpoint::bind(&self.world, identity, settings).unwrap();
        TestClient { peers: endpoint.peers(), metadata: self.metadata }
    }
}

#[tokio::test]
async fn a_chunk_is_written_to_three_nodes_and_read_from_each() {
    let ServingCluster { cluster: _cluster, metadata, storage, client } =
        TestCluster::serving().await;

    let content: Vec<u8> = (0..200_000_u32).map(|offset| (offset % 251) as u8).collect();
    let TestUpload { commit, request, to } = client.create("a/b", content.len()).await;
    assert_eq!((request.placement.nodes.len(), request.placement.write_quorum.copies), (3, 2));

    let reply = client.write(&request, to, &content).await.unwrap();
    assert_eq!(reply.checksum, ChunkSums::of(&content).checksum());
    assert!(reply.holders.len() >= 2);
    let info = client.commit(commit, &request, &reply).await;

    // The write waited for only two replicas. Wait until the third is reported.
    let end = tokio::time::Instant::now() + PATIENCE;
    let locations = loop {
        let locations = client.holders(&info).await;
        if locations.groups[0].holders.len() == 3 {
            break locations;
        }
        assert!(tokio::time::Instant::now() < end, "a late copy is reported");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };

    let chunk = request.chunk();
    let epoch = request.placement.epoch;
    for (holder, token) in locations.addresses.iter().zip(locations.tokens) {
        let from =
            Destination { address: holder.address, role: Role::Storage, node: Some(holder.node) };
        let read =
            ChunkRead { chunk, epoch, offset: 70_000, length: 70_000, token, needs_digests: true };
        let missing_read = ChunkRead { epoch: dfs_core::types::id::Epoch(epoch.0 + 1), ..read };
        let last_byte = u32::try_from(content.len() - 1).unwrap();
        let reads = vec![missing_read, read, ChunkRead { offset: last_byte, ..read }];
        let open = async |reads| {
            let request = ReadChunks { reads };
            client.peers.open(&from, ConnectionClass::Bulk, &request, deadline()).await.unwrap()
        };

        // A missing chunk fails only its own read. The others get their leaves, and the first one
        // also gets the block digests.
        let mut exchange = open(reads).await;
        assert_eq!(
            exchange.receive_message().await,
            Ok(ReadAnswer::Refused(Refusal::ChunkMissing))
        );
        let sums = ChunkSums::of(&content);
        for (leaves, digests) in [
            (69_632..143_360, Some(sums.digests.clone())),
            (last_byte / 4096 * 4096..last_byte + 1, None),
        ] {
            let ReadAnswer::Found(answer) = exchange.receive_message().await.unwrap() else {
                panic!("there is no queue")
            };
            assert_eq!(answer.offset..answer.offset + answer.length, leaves);
            assert_eq!(answer.digests, digests);

            exchange.expect_payload(u64::from(answer.length));
            let mut payload = Vec::new();
            while let Some(piece) = exchange.receive_payload(1 << 20).await.unwrap() {
                payload.extend_from_slice(&piece);
            }
            let ReadTrailer { siblings } = exchange.receive_message().await.unwrap();
            assert!(sums.are_leaves_at(leaves.start, &payload, &siblings));
        }

        // The list is bounded, and each read needs a token for its own blob.
        let mut foreign_read = read;
        foreign_read.chunk.blob.random ^= 1;
        for (reads, refusal) in [
            (vec![], Refusal::Malformed),
            (vec![read; dfs_core::limit::READS_PER_REQUEST_MAX + 1], Refusal::Malformed),
            (vec![read, foreign_read], Refusal::TokenInvalid),
        ] {
            assert_eq!(
                open(reads).await.receive_message::<ReadAnswer>().await,
                Err(refusal.into())
            );
        }
    }

    let leadership = client.call(&WhoLeads {}).await.unwrap();
    assert!(leadership.leader.is_some() && leadership.cluster.is_some());

    for node in storage {
        node.stop().await;
    }
    metadata.stop().await;
}

/// A storage node with an existing node's id but an empty disk is refused (guarantee A93).
#[tokio::test]
async fn a_clone_of_a_storage_node_is_refused() {
    let mut cluster = TestCluster::new();
    let metadata = cluster.metadata_node().await;
    let original = cluster.storage_node(1).await;
    let client = cluster.client();
    client.wait_for_storage(1).await;

    let role = RoleSettings::Storage {
        metadata: vec![cluster.metadata.into()],
        reserve: Some(Default::default()),
        disk_class: None,
    };
    let settings = cluster.settings(role, 1);
    let clone = NodeSettings { data: cluster.directory.path().join("another"), ..settings };
    // Starts the clone, and returns why it exits. `may_be_empty` permits an empty data directory.
    let refusal = async |cluster: &mut TestCluster, may_be_empty| {
        let node = cluster.start(NodeSettings { may_be_empty, ..clone.clone() }).await;
        let reason =
            tokio::time::timeout(3 * PATIENCE, node.ended()).await.expect("it ends").to_string();
        node.stop().await;
        reason
    };

    let reason = refusal(&mut cluster, true).await;
    assert!(reason.contains("has the same node number"), "{reason}");

    // Even after the original stops, replacing its disk needs explicit permission.
    original.stop().await;
    let reason = refusal(&mut cluster, false).await;
    assert!(reason.contains("--join"), "{reason}");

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

    // Register the same store with another boot id, as a second process would.
    let node_info = client.call(&ListNodes { after: None }).await.unwrap().storage.remove(0);
    let second = Endpoint::bind(
        &cluster.world,
        cluster.identity(Role::Storage, "1"),
        EndpointSettings::default(),
    )
    .unwrap();
    let to = Destination { address: cluster.metadata, role: Role::Metadata, node: None };
    let store = node_info.store;
    let address = node_info.address.address;
    let register = Register {
        class: Default::default(),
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

    let reason = tokio::time::timeout(PATIENCE, first.ended()).await.expect("it ends").to_string();
    assert!(reason.contains("refuses this node"), "{reason}");
    let page = client.call(&ListNodes { after: None }).await.unwrap();
    assert_eq!(
        page.storage[0].incarnation,
        Incarnation(2),
        "the first process does not register again"
    );

    first.stop().await;
    metadata.stop().await;
}

/// A read beyond the client's limit of concurrent reads gets `Waiting` until a permit is free.
#[tokio::test]
async fn a_read_beyond_the_share_of_its_client_gets_keep_alives_while_it_waits() {
    let ServingCluster { cluster, metadata, storage, client } = TestCluster::serving().await;
    let content = vec![7; 4_000_000];
    let TestUpload { commit, request, to } = client.create("large", content.len()).await;
    let reply = client.write(&request, to, &content).await.unwrap();
    let info = client.commit(commit, &request, &reply).await;

    let locations = client.holders(&info).await;
    let primary_index =
        locations.addresses.iter().position(|holder| Some(holder.node) == to.node).unwrap();
    let chunk = request.chunk();
    let epoch = request.placement.epoch;
    let token = locations.tokens[primary_index];
    let read = ChunkRead { chunk, epoch, offset: 0, length: u32::MAX, token, needs_digests: true };
    let read = ReadChunks::from(read);
    let end = Instant::now() + PATIENCE;
    let open = async |client: &TestClient| {
        client.peers.open(&to, ConnectionClass::Control, &read, end).await.unwrap()
    };

    // Use up the client's permits: a read holds its permit until its payload is received. Each
    // connection's flow-control window fits only three reads.
    let mut stalled_reads = Vec::new();
    while stalled_reads.len() < STORE_READS_PER_CLIENT_MAX {
        let same_user = cluster.client();
        for _ in 0..3 {
            let mut exchange = open(&same_user).await;
            assert!(matches!(exchange.receive_message().await, Ok(ReadAnswer::Found(_))));
            stalled_reads.push(exchange);
        }
    }

    let mut extra_read = open(&client).await;
    for _ in 0..3 {
        assert_eq!(extra_read.receive_message::<ReadAnswer>().await.unwrap(), ReadAnswer::Waiting);
    }

    // Free the permits, so that the extra read can start.
    drop(stalled_reads);
    while extra_read.receive_message::<ReadAnswer>().await.unwrap() == ReadAnswer::Waiting {}

    for node in storage {
        node.stop().await;
    }
    metadata.stop().await;
}

#[tokio::test]
async fn a_missed_copy_is_made_and_reported_when_its_node_returns() {
    let ServingCluster { cluster, metadata, mut storage, client } = TestCluster::serving().await;
    let content = vec![7; 3_000_000];
    let TestUpload { commit, request, to } = client.create("degraded", content.len()).await;

    // Stop the last storage node that should get a replica.
    let offline_node = request.placement.primary_and_replicas(request.index).unwrap().1[1];
    let position = usize::try_from(offline_node.node.0 - 1).unwrap();
    storage.remove(position).stop().await;

    let reply = client.write(&request, to, &content).await.unwrap();
    assert_eq!(reply.holders.len(), 2, "one of three nodes may be away");
    assert!(!reply.holders.contains(&offline_node.node));

    let info = client.commit(commit, &request, &reply).await;
    assert_eq!(client.holders(&info).await.groups[0].holders.len(), 2);

    storage.push(cluster.storage_node_at(offline_node.node.0, offline_node.address).await);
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
    let ServingCluster { cluster: _cluster, metadata, mut storage, client } =
        TestCluster::serving().await;
    let TestUpload { request, to, .. } = client.create("refused", 100_000).await;

    // Stop both replicas, so that only the primary is left.
    for replica in &request.placement.primary_and_replicas(request.index).unwrap().1 {
        let position = storage.iter().position(|node| node.address() == replica.address).unwrap();
        storage.remove(position).stop().await;
    }

    let mut exchange =
        client.peers.open(&to, ConnectionClass::Bulk, &request, deadline()).await.unwrap();
    let answer = loop {
        match exchange.receive_message::<WriteAnswer>().await {
            Ok(WriteAnswer::Waiting) => {}
            answer => break answer,
        }
    };
    let Err(CallError::Refused(Refusal::TooFewCopies { needed: 2, durable: 0, failed })) = answer
    else {
        panic!("{answer:?}");
    };
    assert_eq!(failed.len(), 2);

    let query = HeldChunks { placement: request.placement };
    let reply = client.peers.call(&to, ConnectionClass::Bulk, &query, deadline()).await.unwrap();
    assert_eq!(reply.chunks, [], "nothing is stored");

    for node in storage {
        node.stop().await;
    }
    metadata.stop().await;
}

#[tokio::test]
async fn a_repeated_write_does_not_blame_replicas_for_their_tokens() {
    let ServingCluster { cluster: _cluster, metadata, storage, client } =
        TestCluster::serving().await;
    let TestUpload { mut request, to, .. } = client.create("repeated", 1000).await;
    client.write(&request, to, &[7; 1000]).await.unwrap();

    // The first node is the primary, which now has the chunk.
    for token in &mut request.placement.tokens[1..] {
        token.mac[0] ^= 1;
    }
    let mut exchange =
        client.peers.open(&to, ConnectionClass::Bulk, &request, deadline()).await.unwrap();
    while exchange.receive_message::<WriteAnswer>().await.unwrap() == WriteAnswer::Waiting {}
    let error = loop {
        if let Err(error) = exchange.receive_message::<WriteReply>().await {
            break error;
        }
    };
    let refusal = Refusal::TooFewCopies { needed: 2, durable: 1, failed: Vec::new() };
    assert_eq!(error, CallError::Refused(refusal));

    for node in storage {
        node.stop().await;
    }
    metadata.stop().await;
}

/// Returns the names of all metrics in a text, without the suffixes of histograms.
fn metric_names(text: &str) -> std::collections::BTreeSet<String> {
    let words = text.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'));
    let is_log_target = |word: &str| matches!(word, "dfs_actors" | "dfs_gateway");
    let is_metric = |word: &str| {
        (word.starts_with("dfs_") && !is_log_target(word)) || word.starts_with("process_")
    };

    let mut names = std::collections::BTreeSet::new();
    for word in words.filter(|word| is_metric(word)) {
        let histogram_name =
            ["_bucket", "_sum", "_count"].iter().find_map(|suffix| word.strip_suffix(suffix));
        names.insert(histogram_name.unwrap_or(word).to_owned());
    }
    names
}

#[tokio::test]
async fn every_metric_in_the_alarms_the_grafana_dashboard_and_the_manual_exists() {
    const GRAFANA: &str = include_str!("../../../docs/grafana.json");
    serde_json::from_str::<serde_json::Value>(GRAFANA).expect("the dashboard is JSON");

    let ServingCluster { cluster: _cluster, metadata, storage, client } =
        TestCluster::serving().await;
    let metrics = metadata.metrics().await + &storage[0].metrics().await;
    let types: String = metrics
        .lines()
        .filter(|line| line.starts_with("# TYPE "))
        .map(|line| format!("{line}\n"))
        .collect();
    let mut exported_names = metric_names(&types);
    // Add the metrics that only a node on a real machine exports. A test with real processes checks
    // them.
    exported_names
        .extend(["process_cpu_seconds_total", "process_resident_memory_bytes"].map(str::to_owned));

    for (file, text) in [
        ("docs/alarms.yml", include_str!("../../../docs/alarms.yml")),
        ("docs/grafana.json", GRAFANA),
        ("docs/reference/metrics.md", include_str!("../../../docs/reference/metrics.md")),
    ] {
        let documented_names = metric_names(text);
        assert!(!documented_names.is_empty(), "{file} names none");
        let missing_names: Vec<_> = documented_names.difference(&exported_names).collect();
        assert!(missing_names.is_empty(), "{file} names {missing_names:?}, which no node has");
    }

    // Nodes without a machine, as in the simulator, export no process metrics.
    assert!(
        !metrics.contains("process_cpu_seconds_total ")
            && exported_names.contains("dfs_requests_total")
    );
    drop(client);
}

/// Waits until one sample of a node's metrics is within `expected`.
///
/// A single reading would depend on luck, because the nodes also send requests to each other, and
/// a request is counted only after its reply has been sent.
async fn expect_sample(node: &Node, sample: &str, expected: impl RangeBounds<f64> + Debug) {
    let end = Instant::now() + PATIENCE;
    loop {
        let page = node.metrics().await;
        if sample_value(&page, sample).is_some_and(|value| expected.contains(&value)) {
            return;
        }

        assert!(Instant::now() < end, "{sample} is not within {expected:?}:\n{page}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the value of `sample`, which is a metric's name with its labels.
fn sample_value(page: &str, sample: &str) -> Option<f64> {
    let value = page.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' '))?;
    Some(value.parse().unwrap())
}

#[tokio::test]
async fn metrics_count_the_work_of_the_node() {
    let ServingCluster { cluster: _cluster, metadata, storage, client } =
        TestCluster::serving().await;

    let outcome = client.call(&StatFile { target: FileTarget::Inode(InodeId(77)) }).await;
    assert_eq!(outcome.unwrap_err(), CallError::Refused(Refusal::NotFound));
    let refusals =
        r#"dfs_requests_total{service="namespace",method="stat_file",outcome="refused"}"#;
    expect_sample(&metadata, refusals, 1.0..=1.0).await;

    expect_sample(&metadata, "dfs_raft_is_leader", 1.0..=1.0).await;
    expect_sample(&metadata, r#"dfs_storage_nodes{state="alive"}"#, 3.0..=3.0).await;
    expect_sample(&metadata, r#"dfs_connections{role="storage"}"#, 3.0..).await;

    // The cluster was initialised, and three storage nodes have registered.
    let flushes = r#"dfs_disk_operation_duration_seconds_count{operation="fsync"}"#;
    expect_sample(&metadata, flushes, 4.0..).await;
    expect_sample(&metadata, "dfs_raft_applied_index", 4.0..).await;
    for direction in ["received", "sent"] {
        let bytes =
            format!(r#"dfs_service_bytes_total{{service="membership",direction="{direction}"}}"#);
        expect_sample(&metadata, &bytes, 51.0..).await;
    }

    let disk_size = sample_value(&metadata.metrics().await, "dfs_disk_size_bytes").unwrap();
    expect_sample(&metadata, "dfs_disk_free_bytes", ..=disk_size).await;

    // Finished requests hold no permits, and are in no queue.
    expect_sample(&metadata, r#"dfs_permits_held{pool="namespace"}"#, 0.0..=0.0).await;
    for queue in ["NamespaceActor", "raft-log", "raft-apply"] {
        let length = format!(r#"dfs_queue_length{{queue="{queue}"}}"#);
        expect_sample(&metadata, &length, 0.0..=0.0).await;
    }

    let storage = &storage[0];
    expect_sample(storage, r#"dfs_heartbeats_total{outcome="done"}"#, 1.0..).await;
    expect_sample(storage, r#"dfs_permits_limit{pool="primary_writes"}"#, 32.0..=32.0).await;
    expect_sample(storage, r#"dfs_actor_running{actor="ChunkStoreActor"}"#, 1.0..=1.0).await;
    for queue in ["chunk-writes", "chunk-flushes"] {
        let length = format!(r#"dfs_queue_length{{queue="{queue}"}}"#);
        expect_sample(storage, &length, 0.0..=0.0).await;
    }
}
