//! Injects faults into a local cluster while a workload runs, and measures the recovery.

mod experiment;
pub mod verdict;
mod workload;

use crate::launcher::Launcher;
use dfs_client::failure::Failure;
use dfs_client::{ClientSettings, ShellCommand, World};
use dfs_core::types::id::{NodeName, Role};
use dfs_machine::interrupt::Interrupt;
use experiment::Experiments;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use std::time::Duration;
use strum::{Display, EnumString, IntoStaticStr, VariantArray};
use tokio::time::Instant;
use verdict::Verdict;
use workload::Workload;

/// The default duration of a tour, which injects all kinds of faults in turn.
const TOUR_DURATION: Duration = Duration::from_secs(600);

/// A fault that can be injected into a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Fault {
    /// Kill the process.
    Kill,
    /// Suspend the process.
    Pause,
    /// Stop the node gracefully, and start it again.
    Restart,
    /// Flip a bit in a new chunk on the disk of a storage node.
    Corrupt,
    /// Make the disk of a storage node appear full.
    Fill,
    /// Start the node again with an empty disk.
    Wipe,
    /// Delay each read and fsync by 400 ms.
    SlowDisk,
    /// Drop all packets from and to the node.
    Partition,
    /// Inject all other faults in turn, sometimes two at once. Each step also kills a gateway.
    Tour,
}

impl Fault {
    /// All faults.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

    /// Returns true if this fault can be injected into a node with this role.
    fn applies_to(self, role: Role) -> bool {
        match self {
            Fault::Kill | Fault::Pause | Fault::Restart => true,
            Fault::Wipe | Fault::SlowDisk | Fault::Partition => role != Role::Gateway,
            Fault::Corrupt | Fault::Fill => role == Role::Storage,
            Fault::Tour => false,
        }
    }
}

/// A request to inject faults.
#[derive(Clone, Copy, Debug)]
pub struct Chaos {
    /// The fault to inject.
    pub fault: Fault,
    /// The node that gets the fault. Absent for a tour.
    pub node: Option<NodeName>,
    /// How long the fault or the tour lasts.
    ///
    /// By default, a fault lasts until the cluster has reacted, and a tour lasts ten minutes.
    pub time: Option<Duration>,
    /// Seeds the choice of faults and operations, but not their timing. Random if absent.
    pub seed: Option<u64>,
}

impl Chaos {
    /// Fails if the fault cannot be injected into the requested node.
    pub fn check(&self) -> Result<(), Failure> {
        let message = match (self.fault, self.node) {
            // A tour injects all kinds of faults in turn, into random nodes.
            (Fault::Tour, None) => return Ok(()),
            (Fault::Tour, Some(_)) => "a tour chooses its own nodes".to_owned(),
            (fault, Some(node)) if fault.applies_to(node.role) => return Ok(()),
            (_, Some(node)) if node.role == Role::Gateway => {
                "a gateway can only be killed, paused or restarted".to_owned()
            }
            (fault, Some(_)) => format!("{fault} needs a storage node"),
            (fault, None) => format!(
                "specify a node, as in `{}`",
                ShellCommand::dfs("chaos").operand(fault.to_string()).operand("storage-2")
            ),
        };
        Err(Failure::usage(message))
    }

    /// Injects the faults, undoes them, and checks the workload's files.
    ///
    /// Returns the verdict, and the error that cut the experiment short, if there was one.
    pub async fn inject(
        &self,
        world: &World,
        launcher: &Launcher,
    ) -> Result<(Verdict, Result<(), Failure>), Failure> {
        let _lock = launcher.lock_faults()?;
        let mut interrupt = Interrupt::listen()?;
        let seed = self.seed.unwrap_or_else(|| world.entropy.number() % 1_000_000);
        let workload = Workload::new(
            world,
            launcher.client(ClientSettings::default())?,
            launcher.program.notes,
        );
        let experiments = Experiments::new(launcher, &workload)?;

        tokio::select! {
            result = experiments.check_fault_tolerance(self.node) => result?,
            () = interrupt.received() => return Err(Failure::interrupted()),
        }

        // Without a chosen node, run a tour of all kinds of faults. Undo the faults even after an
        // error or an interruption.
        let faults = async {
            let series = async {
                match self.node {
                    Some(node) => experiments.run(&[(self.fault, node)], self.time).await,
                    None => tour(&experiments, seed, self.time.unwrap_or(TOUR_DURATION)).await,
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

        launcher.program.notes.tell("checking all the workload's files");
        let totals = tokio::select! {
            totals = workload.conclude() => totals,
            () = interrupt.received() => return Err(Failure::interrupted()),
        };
        Ok((Verdict { seed, faults: experiments.results(), totals }, outcome))
    }
}

/// Returns a random number below `bound`, which must not be zero.
fn random_below(random: &mut ChaCha8Rng, bound: usize) -> usize {
    random.next_u32() as usize % bound
}

/// Injects all kinds of faults in random order, repeatedly, until `time` has passed.
async fn tour(experiments: &Experiments<'_>, seed: u64, time: Duration) -> Result<(), Failure> {
    let start = Instant::now();
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let nodes_with_role = |role: Role| -> Vec<NodeName> {
        experiments.nodes().iter().copied().filter(|node| node.role == role).collect()
    };
    let metadata = nodes_with_role(Role::Metadata);
    let storage = nodes_with_role(Role::Storage);
    let gateways = nodes_with_role(Role::Gateway);

    // Draw faults as from a deck of cards, so that each kind occurs once before any repeats.
    let mut metadata_deck = Vec::new();
    let mut storage_deck = Vec::new();
    let draw = |deck: &mut Vec<Fault>, role, random: &mut ChaCha8Rng| {
        if deck.is_empty() {
            deck.extend(Fault::ALL.into_iter().filter(|fault| fault.applies_to(role)));
        }
        deck.swap_remove(random_below(random, deck.len()))
    };

    while start.elapsed() < time {
        let storage_fault = draw(&mut storage_deck, Role::Storage, &mut random);
        let storage_node = storage[random_below(&mut random, storage.len())];
        let mut faults = vec![(storage_fault, storage_node)];

        // Half of the steps also hit a metadata node, if the others still form a majority.
        if metadata.len() >= 3 && random_below(&mut random, 2) == 0 {
            let node = match random_below(&mut random, 2) {
                0 => experiments.leader().await?,
                _ => metadata[random_below(&mut random, metadata.len())],
            };
            faults.push((draw(&mut metadata_deck, Role::Metadata, &mut random), node));
        }

        if !gateways.is_empty() {
            faults.push((Fault::Kill, gateways[random_below(&mut random, gateways.len())]));
        }

        for (_, node) in &faults {
            experiments.wait_for_fault_tolerance(*node).await?;
        }
        experiments.run(&faults, None).await?;
    }
    Ok(())
}
