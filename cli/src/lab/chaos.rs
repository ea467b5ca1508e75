//! `chaos`: injects faults into a local cluster beside a workload, and measures how the cluster recovers.

mod experiment;
pub mod verdict;
mod workload;

use super::cluster::DirectoryArgs;
use crate::command::interrupt::Interrupt;
use crate::command::runtime::run;
use crate::view::output::{note, show};
use clap::{Args, ValueEnum};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::report::moment::parse_span;
use dfs_client::{ClientSettings, World};
use dfs_core::id::{NodeName, Role};
use experiment::Experiments;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;
use verdict::Verdict;
use workload::Workload;

const EXAMPLES: &str = "\
Examples:
  dfs-cli chaos kill storage-2
  dfs-cli chaos partition metadata-1 --for 20s
  dfs-cli chaos kill gateway-1
  dfs-cli chaos tour --for 10m --seed 7

Each fault is undone, also after Ctrl-C. A fault is refused if a node is down, or if it would take the last copy of a chunk or a majority. Exits with code 7 if acknowledged data was lost. A gateway can be killed, paused and restarted; the workload does not use it, so run your S3 clients meanwhile.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ChaosArgs {
    /// What to do
    fault: Fault,
    /// The node, such as storage-2; none for a tour
    node: Option<NodeName>,
    /// How long the fault or the tour lasts [default: until the cluster has reacted; 10m for a tour]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_span)]
    time: Option<Duration>,
    /// Determines the faults and the operations, but not their timing [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Print JSON (described in docs/JSON.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    directory: DirectoryArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// Kill the process
    Kill,
    /// Suspend the process
    Pause,
    /// Stop the node in order, and start it again
    Restart,
    /// Flip a bit in a new chunk on the disk of a storage node
    Corrupt,
    /// Let the disk of a storage node be full
    Fill,
    /// Start the node again with an empty disk
    Wipe,
    /// Delay each read and fsync by 400 ms
    SlowDisk,
    /// Drop all packets from and to the node
    Partition,
    /// All of these, one after the other, sometimes two at once; each step also kills a gateway
    Tour,
}

impl Fault {
    fn fits(self, role: Role) -> bool {
        match self {
            Fault::Kill | Fault::Pause | Fault::Restart => true,
            Fault::Wipe | Fault::SlowDisk | Fault::Partition => role != Role::Gateway,
            Fault::Corrupt | Fault::Fill => role == Role::Storage,
            Fault::Tour => false,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().unwrap_or_default().get_name())
    }
}

impl ChaosArgs {
    pub fn run(self) -> Result<(), Failure> {
        let wrong = match (self.fault, self.node) {
            (Fault::Tour, None) => None,
            (Fault::Tour, Some(_)) => Some("a tour chooses its nodes itself".to_owned()),
            (fault, Some(node)) if fault.fits(node.role) => None,
            (_, Some(node)) if node.role == Role::Gateway => {
                Some("a gateway can only be killed, paused or restarted".to_owned())
            }
            (fault, Some(_)) => Some(format!("{fault} needs a storage node")),
            (fault, None) => Some(format!("name a node, as in `dfs-cli chaos {fault} storage-2`")),
        };
        wrong.map_or_else(
            || run(async |world| self.inject(&world).await),
            |wrong| Err(Failure::new(FailureKind::Usage, wrong)),
        )
    }

    async fn inject(&self, world: &World) -> Result<(), Failure> {
        let launcher = self.directory.launcher(world)?;
        let _lock = launcher.lock_faults()?;
        let mut interrupt = Interrupt::listen()?;
        let seed = self.seed.unwrap_or_else(|| world.entropy.number() % 1_000_000);
        let workload = Workload::new(world, launcher.client(ClientSettings::default())?);
        let experiments = Experiments::new(&launcher, &workload)?;
        tokio::select! {
            checked = experiments.check_budget(self.node) => checked?,
            () = interrupt.received() => return Err(Failure::interrupted()),
        }
        let faults = async {
            let series = async {
                match self.node {
                    Some(node) => experiments.run(&[(self.fault, node)], self.time).await,
                    None => tour(&experiments, seed, self.time.unwrap_or(Duration::from_secs(600))).await,
                }
            };
            let outcome = tokio::select! {
                outcome = series => outcome,
                () = interrupt.received() => Err(Failure::interrupted()),
            };
            workload.stop();
            experiments.undo_all().await.and(outcome)
        };
        let (outcome, ()) = tokio::join!(faults, workload.run(seed));
        note("checking all files of the workload");
        let totals = tokio::select! {
            totals = workload.conclude() => totals,
            () = interrupt.received() => return Err(Failure::interrupted()),
        };
        let verdict = Verdict { seed, faults: experiments.results(), totals };
        show(self.json, || verdict.json(), || verdict.text())?;
        verdict.check().and(outcome).and(verdict.totals.unchecked.map_or(Ok(()), Err))
    }
}

/// Returns a random number below `bound`, which must not be zero.
fn below(random: &mut ChaCha8Rng, bound: usize) -> usize {
    random.next_u32() as usize % bound
}

/// Injects each kind of fault once in a random order, and again, until the time is over.
async fn tour(experiments: &Experiments<'_>, seed: u64, time: Duration) -> Result<(), Failure> {
    let (began, mut random) = (Instant::now(), ChaCha8Rng::seed_from_u64(seed));
    let [metadata, storage, gateways] = [Role::Metadata, Role::Storage, Role::Gateway]
        .map(|role| Vec::from_iter(experiments.nodes().iter().copied().filter(|node| node.role == role)));
    let (mut for_metadata, mut for_storage) = (Vec::new(), Vec::new());
    let draw = |left: &mut Vec<Fault>, role, random: &mut ChaCha8Rng| {
        if left.is_empty() {
            left.extend(Fault::value_variants().iter().filter(|fault| fault.fits(role)));
        }
        left.swap_remove(below(random, left.len()))
    };
    while began.elapsed() < time {
        let mut faults: Vec<(Fault, NodeName)> =
            vec![(draw(&mut for_storage, Role::Storage, &mut random), storage[below(&mut random, storage.len())])];
        if metadata.len() >= 3 && below(&mut random, 2) == 0 {
            let node = match below(&mut random, 2) {
                0 => experiments.leader().await?,
                _ => metadata[below(&mut random, metadata.len())],
            };
            faults.push((draw(&mut for_metadata, Role::Metadata, &mut random), node));
        }
        if !gateways.is_empty() {
            faults.push((Fault::Kill, gateways[below(&mut random, gateways.len())]));
        }
        for (_, node) in &faults {
            experiments.wait_for_budget(*node).await?;
        }
        experiments.run(&faults, None).await?;
    }
    Ok(())
}
