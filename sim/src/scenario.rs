//! Scenarios: the simulations that `dfs-sim` can run.

mod calls;
mod failing;
mod idle;
mod leak;
pub(crate) mod machines;
pub(crate) mod mirrors;
pub(crate) mod random_run;
mod reports;
pub mod scripted;
mod seams;
pub(crate) mod stage;

pub use failing::Failing;
pub use leak::Leak;
pub use random_run::{Feature, FeatureSet, InvalidFeatures};

use crate::check::verdict::{Failure, Verdict};
use crate::scenario::scripted::ScriptedScenario;
use crate::world::network::Link;
use crate::world::{SimWorld, WorldSettings};

/// A simulation that `dfs-sim` can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// Random features work on a random cluster with random faults.
    RandomRun,
    /// Machines join, change their disks and leave, with power cuts at any step.
    Machines,
    /// A cluster without user operations.
    Idle,
    /// A mirror over a long distance.
    MirrorSpeed,
    /// A mirror abandons snapshots that it cannot copy.
    MirrorAbandonedGoal,
    /// Two processes compete to run the rounds of one mirror.
    MirrorLateRun,
    /// A mirror is resynced while its source has too many snapshots.
    MirrorHeldSnapshots,
    /// A mirror's source loses the last snapshot that both sites had in common.
    MirrorLostBase,
    /// The scripted scenario with this name.
    Scripted(&'static str),
    /// A client reports replicas that cannot exist, and the metadata nodes must refuse them.
    Reports,
    /// Nodes that call each other over a bad network: tests the transport alone.
    Calls,
    /// Tests the simulator itself, using every simulated part and source of randomness.
    Seams,
    /// Fails on purpose, to test how failures are reported. Hidden from `dfs-sim list`.
    Failing(Failing),
    /// Breaks determinism on purpose, to test its detection. Hidden from `dfs-sim list`.
    Leak(Leak),
}

/// The error for an unknown scenario name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "there is no scenario {0:?}; there are: {known}",
    known = Scenario::all().iter().map(|scenario| scenario.name()).collect::<Vec<_>>().join(", ")
)]
pub struct UnknownScenario(String);

impl Scenario {
    /// The scenario that runs if the command line names none.
    pub const DEFAULT: Scenario = Scenario::RandomRun;

    /// Returns all scenarios that `dfs-sim list` shows.
    #[must_use]
    pub fn all() -> Vec<Scenario> {
        let scripted_tests =
            ScriptedScenario::all().into_iter().map(|scripted| Scenario::Scripted(scripted.name()));
        let component_tests = [Scenario::Reports, Scenario::Calls, Scenario::Seams];
        let cluster_tests = [
            Scenario::RandomRun,
            Scenario::Machines,
            Scenario::Idle,
            Scenario::MirrorSpeed,
            Scenario::MirrorAbandonedGoal,
            Scenario::MirrorLateRun,
            Scenario::MirrorHeldSnapshots,
            Scenario::MirrorLostBase,
        ];

        cluster_tests.into_iter().chain(scripted_tests).chain(component_tests).collect()
    }

    /// Returns the name that selects this scenario on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Scenario::RandomRun => "random",
            Scenario::Machines => "machines",
            Scenario::Idle => "idle",
            Scenario::MirrorSpeed => "mirror-speed",
            Scenario::MirrorAbandonedGoal => "mirror-abandoned-goal",
            Scenario::MirrorLateRun => "mirror-late-run",
            Scenario::MirrorHeldSnapshots => "mirror-held-snapshots",
            Scenario::MirrorLostBase => "mirror-lost-base",
            Scenario::Scripted(name) => name,
            Scenario::Reports => "reports",
            Scenario::Calls => "calls",
            Scenario::Seams => "seams",
            Scenario::Failing(how) => how.name(),
            Scenario::Leak(leak) => leak.name(),
        }
    }

    /// Describes in one sentence what the scenario shows.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Scenario::RandomRun => {
                "A random cluster with random users and faults keeps every guarantee."
            }
            Scenario::Machines => {
                "Machines join, change disks and leave through power cuts, and release no needed \
                 disk."
            }
            Scenario::Idle => {
                "A cluster without work keeps its leader and its nodes, for an hour or for --hours."
            }
            Scenario::MirrorSpeed => {
                "A mirror copies 100 MiB or 500 small files a second over a round trip of 80 ms."
            }
            Scenario::MirrorAbandonedGoal => {
                "A mirror continues within 30 s after an unreadable file is deleted."
            }
            Scenario::MirrorLateRun => {
                "A run that has missed a round of a mirror keeps that snapshot, and reports no \
                 false error."
            }
            Scenario::MirrorHeldSnapshots => {
                "A resync fails while holds prevent a new snapshot, and then catches up."
            }
            Scenario::MirrorLostBase => {
                "A mirror whose source lacks the common snapshot says so, and can be resynced."
            }
            Scenario::Scripted(name) => {
                ScriptedScenario::named(name).map_or("", |scripted| scripted.sentence())
            }
            Scenario::Reports => "Metadata refuses reports of replicas that cannot exist.",
            Scenario::Calls => "Nodes call each other over a bad network while some of them crash.",
            Scenario::Seams => {
                "Machines use every simulated part and every source of randomness, and lose power."
            }
            Scenario::Failing(_) => "Fails, to test how failures are reported.",
            Scenario::Leak(_) => "Breaks determinism, to test that this is detected.",
        }
    }

    /// True if the option `--hours` sets the duration of this scenario.
    #[must_use]
    pub fn accepts_hours(self) -> bool {
        matches!(self, Scenario::RandomRun | Scenario::Idle)
    }

    /// Finds the scenario with this name, even if `dfs-sim list` does not show it.
    ///
    /// # Errors
    /// No scenario has this name.
    pub fn named(name: &str) -> Result<Scenario, UnknownScenario> {
        let failing = Failing::ALL.map(Scenario::Failing);
        let leaks = Leak::ALL.map(Scenario::Leak);
        let mut all = Scenario::all().into_iter().chain(failing).chain(leaks);
        all.find(|scenario| scenario.name() == name).ok_or_else(|| UnknownScenario(name.to_owned()))
    }

    /// Returns the settings of the simulated world for this scenario.
    #[must_use]
    pub fn world(self) -> WorldSettings {
        match self {
            Scenario::RandomRun
            | Scenario::Machines
            | Scenario::Scripted(_)
            | Scenario::Calls
            | Scenario::Seams => WorldSettings { link: Link::lossy(), ..WorldSettings::default() },
            Scenario::Idle
            | Scenario::MirrorSpeed
            | Scenario::MirrorAbandonedGoal
            | Scenario::MirrorLateRun
            | Scenario::MirrorHeldSnapshots
            | Scenario::MirrorLostBase
            | Scenario::Reports
            | Scenario::Failing(_)
            | Scenario::Leak(_) => WorldSettings::default(),
        }
    }

    /// Runs the scenario. `features` replaces the features that a random run would draw.
    ///
    /// # Errors
    /// A guarantee of the system does not hold.
    pub async fn play(self, world: &mut SimWorld, features: Option<FeatureSet>) -> Verdict {
        match self {
            Scenario::RandomRun => crate::scenario::random_run::play(world, features).await,
            Scenario::Machines => crate::scenario::machines::play(world).await,
            Scenario::Idle => idle::play(world).await,
            Scenario::MirrorSpeed => crate::scenario::mirrors::speed::play(world).await,
            Scenario::MirrorAbandonedGoal => {
                crate::scenario::mirrors::abandoned_goal::play(world).await
            }
            Scenario::MirrorLateRun => crate::scenario::mirrors::late_run::play(world).await,
            Scenario::MirrorHeldSnapshots => {
                crate::scenario::mirrors::held_snapshots::play(world).await
            }
            Scenario::MirrorLostBase => crate::scenario::mirrors::lost_base::play(world).await,
            Scenario::Scripted(name) => match ScriptedScenario::named(name) {
                Some(scripted) => scripted.play(world).await,
                None => Err(UnknownScenario(name.to_owned()).into()),
            },
            Scenario::Reports => reports::play(world).await,
            Scenario::Calls => calls::play(world).await,
            Scenario::Seams => seams::play(world).await,
            Scenario::Failing(how) => failing::play(how, world).await,
            Scenario::Leak(leak) => leak::play(leak, world).await,
        }
    }
}

/// Name of the guarantee that no task is left once every node and user has exited.
pub const NO_TASK_IS_LEFT: &str = "no-task-is-left";

pub(crate) fn alive_tasks() -> usize {
    tokio::runtime::Handle::current().metrics().num_alive_tasks()
}

/// Fails if more tasks are alive now than before the nodes started.
pub(crate) fn check_tasks(tasks_before: usize) -> Verdict {
    let leaked_tasks = alive_tasks().saturating_sub(tasks_before);
    if leaked_tasks == 0 {
        return Ok(());
    }

    let detail = format!("{leaked_tasks} tasks are left after every node has exited");
    Err(Failure::crash(NO_TASK_IS_LEFT, detail).into())
}
