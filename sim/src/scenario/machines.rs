//! The `machines` scenario: an operator changes the cluster's hardware while a user writes.
//!
//! Machines join and leave, and their disks are added, removed and replaced.
//!
//! The real commands, service and node processes of `dfs_machine` run on a simulated operating
//! system. The power can fail at any step of a command, which is then repeated. Half of the files
//! have a single replica, so that every disk is needed.

mod drive;
mod host;
mod operator;
pub mod panics;
mod stored_files;
mod system;

use crate::check::verdict::Verdict;
use crate::cluster::{Cluster, ClusterShape};
use crate::world::SimWorld;
use dfs_core::settings::ClusterSettings;
use futures_util::future::join_all;
use host::Host;
use operator::Operator;
use stored_files::StoredFiles;

/// Name of the guarantee that no file needs a disk that a command declared safe to wipe.
pub const RELEASED_DISKS_ARE_SPARE: &str = "released-disks-are-spare";
/// Name of the guarantee that commands on a cloned machine do not retire the original's nodes.
pub const CLONES_CHANGE_NOTHING: &str = "clones-change-nothing";
/// Name of the guarantee that a command succeeds when it is repeated after a power cut.
pub const COMMANDS_CAN_BE_REPEATED: &str = "commands-can-be-repeated";

/// The number of machines that a run can use, including clones.
const HOSTS: usize = 16;
/// The number of random operations after the first machines have joined.
const EPISODES: usize = 10;

/// Runs the `machines` scenario: an operator adds and removes hardware while a user writes.
pub async fn play(world: &mut SimWorld) -> Verdict {
    let mut random = world.random("machines");
    let recovers_metadata = random.chance(600_000);
    let metadata_nodes = if recovers_metadata { 1 } else { 3 };
    // Start without storage nodes: the joining machines provide them.
    let storage_nodes = 0;
    let user_count = 1;
    let shape = ClusterShape {
        has_root: true,
        ..ClusterShape::of(metadata_nodes, storage_nodes, user_count)
    };
    let (mut cluster, users) = Cluster::prepare(world, shape)?;
    cluster.start().await?;
    cluster.initialise(0, ClusterSettings { replication: 2, ..ClusterSettings::default() }).await?;

    // Give the cluster a certificate issuer, so that it can sign the keys of joining machines.
    let user = &users[0];
    user.client()
        .joining()
        .set_issuer(&cluster.authority.new_issuer(user.world(), Default::default())?)
        .await?;

    let new_host = |number: usize| {
        Host::new(world.add_machine(&format!("h{number}")), world.random(&format!("h{number}")))
    };
    let hosts: Vec<Host> = (1..=HOSTS).map(new_host).collect();
    let files = StoredFiles::new(world.tally().clone());
    let operator = Operator::new(world, user, &hosts, &files);
    let mut panic_random = world.random("panics");

    let work = async {
        for _ in 0..3 {
            operator.join().await?;
        }
        operator.until_alive().await?;
        panics::check_each_task(&hosts[0], world.tally()).await?;

        for _ in 0..EPISODES {
            panics::inject_at_random(&hosts, &mut panic_random);
            operator.act().await?;
            cluster.check()?;
            files.check(&hosts)?;
        }

        operator.until_alive().await?;
        files.read_back(user.client()).await?;
        if recovers_metadata {
            operator.retire_forgotten_disk(&mut cluster).await?;
        }
        files.check(&hosts)
    };

    // The hosts and the writing user run in the background until the operator's work is done.
    tokio::select! {
        biased;
        _ = join_all(hosts.iter().map(Host::run)) => unreachable!("hosts never end"),
        never = files.write(user, random, &operator.is_busy) => never,
        verdict = work => verdict,
    }
}
