//! Measures what the heartbeats of many storage nodes cost the metadata leader.

use crate::cluster::{Cluster, CommandResult, THIS_BUILD, build};
use crate::metrics::{metrics, value};
use crate::peer::{TestPeer, destination};
use dfs_core::id::{BootId, Role, StoreId};
use dfs_core::location::Location;
use dfs_core::wire::membership::{Heartbeat, Register};
use dfs_core::wire::metadata::StorageLoad;
use dfs_transport::peers::Destination;
use dfs_transport::world::World;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::time::Duration;
use tokio::time::sleep;

const NODES: u16 = 1000;
const SECONDS: u32 = 40;

/// Behaves like an idle storage node.
async fn send_heartbeats(peer: TestPeer, leader: Destination, number: u16) {
    let load = StorageLoad { capacity_bytes: 1 << 40, available_bytes: 1 << 40, ..StorageLoad::default() };
    let (boot, store, address) = (BootId(number.into()), StoreId(number.into()), ([127, 0, 0, 2], number).into());
    let request =
        Register { boot, store, may_replace: false, cluster: None, address, load, location: Location::default() };
    let registered = peer.call(&leader, &request).await.unwrap();
    let (incarnation, (reports, slow, unreached)) = (registered.incarnation, Default::default());
    let heartbeat = Heartbeat {
        incarnation,
        load,
        reports,
        leaving: false,
        slow,
        unreached,
        deleted_before: 0,
        is_deleting: false,
        backup: None,
    };
    loop {
        sleep(Duration::from_millis(registered.settings.heartbeat_interval_ms)).await;
        peer.call(&leader, &heartbeat).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "a measurement; DFS_CLI names a release build for the nodes"]
async fn a_thousand_nodes_stay_alive() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
    let (cluster, world) = (Cluster::empty(), World::production("nodes"));
    let mut up = build(&std::env::var("DFS_CLI").unwrap_or(THIS_BUILD.to_owned()));
    up.args(["cluster", "up", "-d", "-s", "1", "--dir"]).arg(cluster.path());
    CommandResult::run(up).succeeds();
    let peers: Vec<_> =
        (2..=NODES).map(|number| (TestPeer::new(&cluster, Role::Storage, &number.to_string()), number)).collect();
    let leader = destination(&cluster, &cluster.leader());
    for (peer, number) in peers {
        world.scope.spawn(send_heartbeats(peer, leader, number));
        sleep(Duration::from_millis(20)).await;
    }
    let sample = |name| value(&metrics(&leader.address.to_string()), name);
    let before = sample("process_cpu_seconds_total");
    sleep(Duration::from_secs(SECONDS.into())).await;
    println!(
        "the leader used {:.1} % of a core",
        100.0 * (sample("process_cpu_seconds_total") - before) / f64::from(SECONDS)
    );
    assert_eq!(sample("dfs_storage_nodes{state=\"alive\"}"), f64::from(NODES));
}
