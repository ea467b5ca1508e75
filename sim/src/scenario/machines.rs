//! The `machines` scenario: an operator joins machines, adds, removes and replaces their disks, and lets them leave, while a user writes.
//!
//! The commands, the service and the processes of the nodes are those of `dfs_machine`, on a simulated operating system. The power can
//! fail at any step of a command, which is then repeated. Half of the files have a single copy, so that every disk is needed.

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

pub const RELEASED_DISKS_ARE_SPARE: &str = "released-disks-are-spare";
pub const CLONES_CHANGE_NOTHING: &str = "clones-change-nothing";
pub const COMMANDS_CAN_BE_REPEATED: &str = "commands-can-be-repeated";

/// The number of machines that a run can use, with clones.
const HOSTS: usize = 16;
/// The number of things that the operator does after the first machines have joined.
const EPISODES: usize = 10;

pub async fn play(world: &mut SimWorld) -> Verdict {
    let mut random = world.random("machines");
    let recovers = random.chance(600_000);
    let shape = ClusterShape { has_root: true, ..ClusterShape::of(if recovers { 1 } else { 3 }, 0, 1) };
    let (mut cluster, users) = Cluster::prepare(world, shape)?;
    cluster.start().await?;
    cluster.initialise(0, ClusterSettings { replication: 2, ..ClusterSettings::default() }).await?;
    let user = &users[0];
    user.client().joining().set_issuer(&cluster.authority.new_issuer(user.world(), Default::default())?).await?;

    let host = |number: usize| Host::new(world.add_machine(&format!("h{number}")), world.random(&format!("h{number}")));
    let hosts: Vec<Host> = (1..=HOSTS).map(host).collect();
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
        if recovers {
            operator.retire_forgotten_disk(&mut cluster).await?;
        }
        files.check(&hosts)
    };
    tokio::select! {
        biased;
        _ = join_all(hosts.iter().map(Host::run)) => unreachable!("hosts never end"),
        never = files.write(user, random, &operator.is_busy) => never,
        verdict = work => verdict,
    }
}
