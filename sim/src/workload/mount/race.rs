//! Two mounts whose calls on one name overlap.
//!
//! Each race has a new directory, so a call that a fault has interrupted cannot disturb the next
//! one. The *victim* is the mount that caches names, is preempted, and loses its network. The
//! *rival* acts meanwhile, and so does a plain client on its machine.

mod lock_file;
mod old_path;
mod rename;

pub use lock_file::{Habit, Locker};

use super::call::{Call, split};
use super::interface::{errno, execute_with_client, mount_settings, mount_with};
use super::kernel::{Preemption, Program};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::Faults;
use crate::workload::checked_user::{CheckedUser, OPERATIONS_END};
use crate::world::random::Random;
use dfs_client::FileName;
use dfs_core::limit::BURST_CHANGES;
use dfs_core::model::DelegationMode;
use dfs_core::types::time::FileTime;
use dfs_mount::{Errno, MountSettings};
use std::cell::Cell;
use std::fmt::Display;
use std::time::Duration;

/// Name of the guarantee that only one of two equal renames succeeds.
pub const ONE_RENAME_WINS: &str = "one-rename-wins";
/// Name of the guarantee that no mount finds a directory's old path after a rename or a removal.
pub const OLD_PATHS_ARE_GONE: &str = "old-paths-are-gone";

/// The memory for each mount's metadata. All directories fit.
const CACHE_BYTES: usize = 1 << 20;
/// How long calls wait for the cluster. This default of real mounts outlasts a revocation.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Few calls pass more preemption points than this.
const PREEMPTION_POINTS: u64 = 6;

/// The options of both mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountOptions {
    Default,
    WriteBack,
    NoLeases,
}

impl MountOptions {
    pub const ALL: [MountOptions; 3] =
        [MountOptions::Default, MountOptions::WriteBack, MountOptions::NoLeases];

    pub fn delegations(self) -> Option<DelegationMode> {
        match self {
            MountOptions::Default => Some(DelegationMode::NewFiles),
            MountOptions::WriteBack => Some(DelegationMode::WriteBack),
            MountOptions::NoLeases => None,
        }
    }
}

/// The circumstances of some races.
#[derive(Clone, Copy)]
pub struct RacePlan<'w> {
    pub victim: CheckedUser<'w>,
    pub rival: CheckedUser<'w>,
    pub options: MountOptions,
    pub faults: Faults,
}

/// Two mounts of a new directory, with a program in each.
pub struct Races<'w> {
    plan: RacePlan<'w>,
    root: FileName,
    pub victim: Program<'w>,
    pub rival: Program<'w>,
    directory_count: Cell<u64>,
}

/// Why a race ends without a result.
#[derive(Debug, thiserror::Error)]
pub enum RaceError {
    #[error("a call fails: {0}")]
    Call(#[from] Errno),
    #[error("{0}")]
    Violation(#[from] Failure),
}

/// What has happened in a directory before a race in it.
#[derive(Clone, Copy, Debug)]
enum Activity {
    /// Nothing, so the victim can lease it.
    Quiet,
    /// Its leases were recalled so often that it gets no more.
    Busy,
    /// The rival has made enough changes to get a delegation.
    Burst,
}

/// How the victim's kernel learns a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Discovery {
    Creation,
    Lookup,
    Listing,
}

impl<'w> Races<'w> {
    /// Creates a directory, and mounts it twice.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn start(plan: RacePlan<'w>, random: &mut Random) -> Result<Races<'w>, AnyError> {
        let root = FileName::new(format!("races-{:x}", random.number()))?;
        plan.rival.user.client().tree().make_directory(root.clone(), FileTime(1)).await?;

        let mount = async |machine: CheckedUser<'w>| {
            let settings = MountSettings {
                delegations: plan.options.delegations(),
                uses_leases: plan.options != MountOptions::NoLeases,
                inode_cache_bytes: CACHE_BYTES,
                timeout: TIMEOUT,
                ..mount_settings(&root)
            };
            let kernel = Box::pin(mount_with(machine.user, settings)).await?;
            Ok::<_, AnyError>(Program::first_on(machine, kernel))
        };
        let victim = mount(plan.victim).await?;
        let rival = mount(plan.rival).await?;

        Ok(Races { plan, root, victim, rival, directory_count: Cell::new(0) })
    }

    /// Unmounts both mounts. The loser of a race may have lost a change, which is no error here.
    pub async fn unmount(self) {
        for program in [self.victim, self.rival] {
            let stop = Box::pin(program.files().stop());
            drop(program.machine().user.process().run(stop).await);
        }
    }

    /// Creates a directory for one race, and returns its path.
    async fn new_directory(&self) -> Result<String, Errno> {
        self.directory_count.update(|count| count + 1);
        let directory = format!("/d{}", self.directory_count.get());
        self.call_with_client(Call::MakeDirectory(directory.clone())).await?;
        Ok(directory)
    }

    /// Causes a random kind of activity in the directory of `path`, and returns that kind.
    async fn cause_activity(&self, path: &str, random: &mut Random) -> Result<Activity, Errno> {
        let (directory, _) = split(path);
        let make_directory = |number| Call::MakeDirectory(format!("{directory}d-other{number}"));
        let mut victim = self.victim.spawn();

        // Bursts are rare, because they take many log entries.
        match random.index(8) {
            0..4 => Ok(Activity::Quiet),
            4..7 => {
                for number in 0..2 {
                    victim.call(Call::List(directory.to_owned())).await?;
                    self.call_with_client(make_directory(number)).await?;
                }
                Ok(Activity::Busy)
            }
            _ => {
                // Give the victim a lease that the delegation must recall. The name may not exist.
                let _ = victim.size_at(path).await;

                let mut rival = self.rival.spawn();
                for number in 0..BURST_CHANGES + 2 {
                    rival.call(make_directory(number)).await?;
                }
                Ok(Activity::Burst)
            }
        }
    }

    async fn call_with_client(&self, call: Call) -> Result<(), Errno> {
        let user = self.plan.rival.user;
        let execute = Box::pin(execute_with_client(user, &self.root, &call));
        user.process().run(execute).await.map(drop).map_err(errno)
    }

    /// Turns the outcome of a race into a verdict. Only a fault excuses a failed call.
    fn judge(&self, guarantee: &'static str, outcome: Result<(), RaceError>) -> Verdict {
        let tally = &self.plan.rival.shared.tally;
        tally.operation("race", if outcome.is_ok() { "done" } else { "unknown" });

        match outcome {
            Ok(()) => Ok(()),
            Err(RaceError::Violation(failure)) => Err(failure.into()),
            Err(RaceError::Call(Errno::TIMEDOUT)) => {
                Err(Failure::liveness(OPERATIONS_END, "a call in a race hangs").into())
            }
            Err(error) => {
                let is_excused = self.plan.faults == Faults::Expected;
                Ok(self.require(guarantee, is_excused, format_args!("without a fault, {error}"))?)
            }
        }
    }

    /// Requires that at most one call succeeded. Without faults, the other fails with `refusal`.
    fn require_one_winner(
        &self,
        guarantee: &'static str,
        results: [Result<(), Errno>; 2],
        refusal: Errno,
        case: impl Display,
    ) -> Result<(), RaceError> {
        if results.contains(&Err(Errno::TIMEDOUT)) {
            return Err(Errno::TIMEDOUT.into());
        }

        let holds = match self.plan.faults {
            Faults::None => results.contains(&Ok(())) && results.contains(&Err(refusal)),
            Faults::Expected => results.iter().any(Result::is_err),
        };
        let detail = format_args!("{case}: the victim and the rival get {results:?}");
        Ok(self.require(guarantee, holds, detail)?)
    }

    fn require(
        &self,
        guarantee: &'static str,
        holds: bool,
        detail: impl Display,
    ) -> Result<(), Failure> {
        self.plan.rival.shared.tally.checked(guarantee, 1);
        if holds {
            return Ok(());
        }

        let detail = format!("{} ({:?}): {detail}", self.root, self.plan.options);
        Err(Failure::correctness(guarantee, detail))
    }
}

impl RacePlan<'_> {
    /// Waits until no fault can undo a program's changes.
    async fn secure_changes(self, program: &Program<'_>) -> Result<(), Errno> {
        if self.options == MountOptions::WriteBack && self.faults == Faults::Expected {
            program.sync_directory("/").await?;
        }
        Ok(())
    }
}

impl Discovery {
    fn draw(random: &mut Random) -> Discovery {
        [Discovery::Creation, Discovery::Lookup, Discovery::Listing][random.index(3)]
    }

    /// Lets a program create, look up or list `path`.
    async fn execute(self, program: &mut Program<'_>, path: &str) -> Result<(), Errno> {
        match self {
            Discovery::Creation => program.call(creation_of(path)).await.map(drop),
            Discovery::Lookup => program.size_at(path).await.map(drop),
            Discovery::Listing => {
                program.call(Call::List(split(path).0.to_owned())).await.map(drop)
            }
        }
    }
}

/// Returns the call that creates an empty file, or a directory if the name begins with `d`.
fn creation_of(path: &str) -> Call {
    if split(path).1.starts_with('d') {
        Call::MakeDirectory(path.to_owned())
    } else {
        Call::WriteFile(path.to_owned(), "".into())
    }
}

/// Draws the point of a pause of this length. Some calls end before they reach it.
fn draw_preemption(time: Duration, random: &mut Random) -> Preemption {
    Preemption { points_before: random.within(0..=PREEMPTION_POINTS), time }
}
