//! Tests the heartbeats of many storage nodes, and measures what they and a dashboard cost the
//! metadata leader.

use dfs_core::placement::capacity::StorageLoad;
use dfs_core::placement::location::Location;
use dfs_core::types::id::{BootId, Role, StoreId};
use dfs_core::wire::membership::{Heartbeat, Register};
use dfs_tests::cluster::Cluster;
use dfs_tests::dashboard::Dashboard;
use dfs_tests::metrics::{metrics, value};
use dfs_tests::peer::{TestPeer, destination};
use dfs_transport::peers::Destination;
use dfs_transport::world::World;
use futures_util::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const NODES: u16 = 5000;
const NODES_PER_HOST: u16 = 12;
/// The duration of each measurement.
const SECONDS: u32 = 40;

/// The heartbeat that a registered node repeats, and how often.
struct Registration {
    heartbeat: Heartbeat,
    interval: Duration,
}

/// Registers `peer` as an idle storage node. `number` determines its ids, port and host.
async fn register(peer: &TestPeer, leader: &Destination, number: u16) -> Registration {
    let load =
        StorageLoad { capacity_bytes: 1 << 40, available_bytes: 1 << 40, ..StorageLoad::default() };
    let boot = BootId(number.into());
    let store = StoreId(number.into());
    let address = ([127, 0, 0, 2], number).into();
    let request = Register {
        class: Default::default(),
        boot,
        store,
        may_replace: false,
        cluster: None,
        position: None,
        address,
        load,
        location: Location {
            host: format!("host-{}", number / NODES_PER_HOST),
            ..Location::default()
        },
    };
    let response = peer.call(leader, &request).await.unwrap();

    let heartbeat = Heartbeat {
        position: None,
        incarnation: response.incarnation,
        load,
        reports: Default::default(),
        leaving: false,
        slow: Default::default(),
        unreached: Default::default(),
        deleted_before: 0,
        is_deleting: false,
        working_bytes: 0,
        repair: Default::default(),
        backup: None,
        held_backups: None,
    };
    Registration {
        heartbeat,
        interval: Duration::from_millis(response.settings.heartbeat_interval_ms),
    }
}

async fn send_heartbeats(peer: TestPeer, leader: Destination, registration: Registration) {
    loop {
        sleep(registration.interval).await;
        peer.call(&leader, &registration.heartbeat).await.unwrap();
    }
}

/// With 160 storage nodes, the leader batches heartbeats: each waits for the next time slot.
#[tokio::test]
async fn in_a_large_cluster_each_heartbeat_waits_for_the_next_slot() {
    let cluster = Cluster::start(1, 1);
    let leader = destination(&cluster, "metadata-1");
    let peer = |number: u16| TestPeer::new(&cluster, Role::Storage, &number.to_string());
    for number in 2..160 {
        register(&peer(number), &leader, number).await;
    }
    let last_peer = peer(160);
    let Registration { heartbeat, interval } = register(&last_peer, &leader, 160).await;

    let start = Instant::now();
    for _ in 0..31 {
        last_peer.call(&leader, &heartbeat).await.unwrap();
    }

    // An interval has 30 slots, so these heartbeats take about one interval. A slow machine only
    // takes longer.
    assert!(start.elapsed() > interval / 2, "{:?}", start.elapsed());
}

/// Measures the leader's CPU use with 5,000 simulated storage nodes, with and without a dashboard.
#[tokio::test]
#[ignore = "a measurement; DFS_CLI names a release build for the nodes"]
async fn five_thousand_nodes_stay_alive() {
    // Raise the limit on open files, because each simulated node has its own socket.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();

    let cluster = Cluster::start(3, 1);
    let world = World::production("nodes");
    let leader = destination(&cluster, &cluster.leader());

    // Register the nodes, one host at a time.
    let mut peers: Vec<_> = (2..=NODES)
        .map(|number| (TestPeer::new(&cluster, Role::Storage, &number.to_string()), number))
        .collect();
    while !peers.is_empty() {
        let host_peers = peers.split_off(peers.len().saturating_sub(NODES_PER_HOST.into()));
        let registrations =
            join_all(host_peers.iter().map(|(peer, number)| register(peer, &leader, *number)))
                .await;
        for ((peer, _), registration) in host_peers.into_iter().zip(registrations) {
            world.scope.spawn_request(send_heartbeats(peer, leader, registration));
        }
    }

    let sample = |name| value(&metrics(&leader.address.to_string()), name);
    // Returns the leader's CPU use over the next `SECONDS`, in percent of one core.
    let load = async || {
        let before = sample("process_cpu_seconds_total");
        sleep(Duration::from_secs(SECONDS.into())).await;
        100.0 * (sample("process_cpu_seconds_total") - before) / f64::from(SECONDS)
    };
    println!("the leader used {:.1} % of a core", load().await);
    assert_eq!(sample("dfs_storage_nodes{state=\"alive\"}"), f64::from(NODES));

    cluster.put("file", b"");
    let mut dashboard = Dashboard::start(&cluster);
    let session = dashboard.enter();

    // Simulate browsers that have every page open, and poll as often as the page's script does.
    let browsers = async {
        let pages = [
            "",
            "nodes",
            "node?name=storage-1",
            "files",
            "file?name=file",
            "at-risk",
            "trash",
            "events",
        ];
        let mut longest_times = pages.map(|page| (page, Duration::ZERO));
        for _ in 0..SECONDS / 2 {
            for (page, time) in &mut longest_times {
                let start = Instant::now();
                assert!(dashboard.get(&session, page).starts_with("HTTP/1.1 200"), "{page}");
                *time = start.elapsed().max(*time);
            }
            sleep(Duration::from_secs(2)).await;
        }
        longest_times
    };

    let (load, longest_times) = tokio::join!(load(), browsers);
    println!(
        "with a dashboard it used {load:.1} %\nthe longest times of the pages: {longest_times:.0?}"
    );
    assert_eq!(sample("dfs_storage_nodes{state=\"alive\"}"), f64::from(NODES));
}
