//! A burst of everyday changes in one mount, long enough for the mount to get a delegation.
//!
//! Two [local users](user) work in a new directory among the common files, while a
//! [visitor] reads and writes there through the other interfaces. Then the mount is
//! unmounted or killed, and the cluster's tree is compared with each user's [history].

mod history;
mod task;
mod user;
mod visitor;

pub use visitor::BucketAccess;

use super::interface::{mount_settings, mount_with};
use super::kernel::Program;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::{CheckedUser, OPERATION_TIMEOUT, OPERATIONS_END};
use crate::workload::common_files;
use crate::world::random::Random;
use dfs_client::{ClientError, FileName};
use dfs_core::model::{DelegationMode, IfNotEmpty};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{FileAttributes, Quota};
use dfs_mount::MountSettings;
use futures_util::future::try_join_all;
use history::UserHistory;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use user::LocalUser;

/// Name of the guarantee that the cluster has a prefix of each local user's changes.
///
/// It includes all closed files, or with write-back all that was synced.
pub const MOUNTS_STORE_A_PREFIX: &str = "mounts-store-a-prefix";
/// Name of the guarantee that programs cannot tell whether their mount has stored a change.
pub const DEFERRAL_IS_INVISIBLE: &str = "deferral-is-invisible";
/// Name of the guarantee that only one exclusive create of a name succeeds.
pub const ONE_CREATOR_WINS: &str = "one-creator-wins";
/// Name of the guarantee that a neighbour's change to another name voids no deferred change.
pub const NEIGHBOURS_VOID_NOTHING: &str = "neighbours-void-nothing";

/// The user ids of the programs.
const LOCAL_USERS: [u32; 2] = [1001, 1002];
/// The users begin no new task after this many changes in all.
const CHANGES: u64 = 70;
/// Nor after this many changes in a row that were not deferred, as on nearly full disks.
const DIRECT_CHANGES_MAX: u64 = 30;
/// The numbers of changes after which a burst is disturbed. The first ones earn the delegation.
const DISTURBED_AFTER: RangeInclusive<u64> = 20..=CHANGES - 15;
/// The memory for each mount's metadata. The whole directory fits.
const CACHE_BYTES: usize = 1 << 20;
/// How long the steps around a burst are retried. It exceeds the faults of a round.
const RETRY_TIME: Duration = OPERATION_TIMEOUT.saturating_mul(2);

/// What can go wrong during a burst.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BurstFaults {
    None,
    /// The mount may lose its delegation to a client that uses other names. Its calls must succeed.
    Neighbour,
    /// Calls may fail, and the mount may lose its delegation and its changes.
    Any,
}

/// The circumstances of a burst.
#[derive(Clone)]
pub struct BurstPlan<'w> {
    pub mode: DelegationMode,
    /// The machine with the users' mount.
    pub holder: CheckedUser<'w>,
    /// The machine of the other clients.
    pub visitor: CheckedUser<'w>,
    /// Present if the common files are a bucket.
    pub bucket: Option<BucketAccess>,
    pub faults: BurstFaults,
    /// True if the mount is killed in the middle of the burst.
    pub is_killed: bool,
    /// True if other clients use the directory during the burst.
    pub has_visits: bool,
    /// Maximum pause of a user between two tasks, in milliseconds.
    pub pause_ms_max: u64,
}

impl BurstPlan<'_> {
    fn expects_faults(&self) -> bool {
        self.faults != BurstFaults::None
    }
}

/// One burst, with what its clients were told.
pub struct Burst<'w> {
    plan: BurstPlan<'w>,
    /// The directory's name among the common files.
    name: String,
    /// The directory's full name.
    root: FileName,
    histories: [RefCell<UserHistory>; LOCAL_USERS.len()],
    progress: watch::Sender<Progress>,
    /// Notified whenever a call has promised that a user's changes are on stable storage.
    durable_points: Notify,
    /// The number of the last lock file that a local user has tried to create.
    last_lock_file: Cell<u64>,
    /// The lock files and the visitor's files whose creation was acknowledged. None is removed.
    permanent_names: RefCell<BTreeSet<String>>,
}

/// How far the local users have got.
#[derive(Clone, Copy, Default)]
struct Progress {
    changes: u64,
    /// The number of changes since the last one that returned without a request to the leader.
    direct_changes: u64,
    is_over: bool,
}

impl Progress {
    /// Returns true if the users should begin another task.
    fn needs_changes(&self) -> bool {
        self.changes < CHANGES && self.direct_changes < DIRECT_CHANGES_MAX
    }
}

impl<'w> Burst<'w> {
    /// Creates the directory. Waits for the end of any faults that prevent this.
    pub async fn prepare(plan: BurstPlan<'w>, random: &mut Random) -> Result<Burst<'w>, AnyError> {
        let name = format!("burst-{:x}", random.number());
        let burst = Burst {
            plan,
            root: FileName::new(format!("{}/{name}", common_files::ROOT))?,
            name,
            histories: LOCAL_USERS.map(|user| RefCell::new(UserHistory::new(user))),
            progress: watch::Sender::default(),
            durable_points: Notify::new(),
            last_lock_file: Cell::new(0),
            permanent_names: RefCell::default(),
        };

        let tree = burst.plan.visitor.user.client().tree();
        let attributes = FileAttributes { mode: Some(0o777.into()), ..FileTime(1).into() };
        burst
            .retry(async || Ok(tree.make_directory(burst.root.clone(), attributes).await?))
            .await?;
        Ok(burst)
    }

    /// Runs the users and the visitor, checks what the cluster has, and removes the directory.
    ///
    /// `disturbance` begins at a moment at which the mount defers changes, or else at the end.
    ///
    /// # Errors
    /// A guarantee is violated.
    pub async fn run(
        &self,
        mut random: Random,
        disturbance: impl Future<Output = Verdict>,
    ) -> Verdict {
        let work = Box::pin(self.run_mount(random.fork()));
        let visits = Box::pin(self.keep_visiting(random.fork()));
        let delayed_disturbance = async {
            self.until_deferring(random.within(DISTURBED_AFTER)).await;
            disturbance.await
        };
        tokio::try_join!(biased; work, visits, delayed_disturbance)?;

        self.check_stored_tree().await?;
        self.retry(async || self.remove_directory().await).await
    }

    /// Mounts the directory, lets the users work, and unmounts it or kills the mount.
    async fn run_mount(&self, mut random: Random) -> Verdict {
        let mount = self.retry(async || self.mount(self.plan.holder, self.plan.mode).await).await?;
        let users = LOCAL_USERS.into_iter().zip(&self.histories).map(|(id, history)| {
            LocalUser::new(self, mount.spawn_as(id), history, random.fork()).run()
        });
        let work = try_join_all(users);

        let kill = async {
            self.until_deferring(random.within(DISTURBED_AFTER)).await;

            // Sometimes let the batch leave first, or strike right after a promise of durability.
            match random.index(3) {
                0 => sleep(Duration::from_millis(random.within(1..=30))).await,
                1 => self.durable_points.notified().await,
                _ => {}
            }
        };
        tokio::select! {
            biased;
            () = kill, if self.plan.is_killed => {}
            outcome = work => drop(outcome?),
        }
        self.progress.send_modify(|progress| progress.is_over = true);

        if self.plan.is_killed {
            self.count("burst", "killed");
            return Ok(());
        }
        self.unmount(&mount).await
    }

    async fn mount(
        &self,
        machine: CheckedUser<'w>,
        mode: DelegationMode,
    ) -> Result<Program<'w>, AnyError> {
        let mut settings = MountSettings {
            delegations: Some(mode),
            inode_cache_bytes: CACHE_BYTES,
            ..mount_settings(&self.root)
        };
        if self.plan.faults == BurstFaults::Neighbour {
            // Let the calls outlast a revocation and the reconnection after it.
            settings.timeout = OPERATION_TIMEOUT;
        }
        Ok(Program::first_on(machine, Box::pin(mount_with(machine.user, settings)).await?))
    }

    /// Stops the users' mount. A user who has seen no error by then must have lost nothing.
    async fn unmount(&self, mount: &Program<'_>) -> Verdict {
        let result = self.plan.holder.user.process().run(Box::pin(mount.files().stop())).await;
        self.count("burst", if result.is_ok() { "done" } else { "loss reported" });
        if self.plan.faults == BurstFaults::Neighbour {
            self.require(NEIGHBOURS_VOID_NOTHING, result.is_ok(), format_args!("{result:?}"))?;
        }
        if let Err(error) = result {
            return self.excuse(format_args!("umount fails: {error}"));
        }

        for history in &self.histories {
            let mut history = history.borrow_mut();
            if !history.has_failed {
                history.durable = history.latest();
            }
        }
        Ok(())
    }

    /// Checks what is left in the cluster after the mount has gone.
    async fn check_stored_tree(&self) -> Verdict {
        let tree = self.retry(async || self.read_tree(&self.root).await).await?;

        for history in &self.histories {
            let mut history = history.borrow_mut();
            let oldest = history.durable;
            self.judge(MOUNTS_STORE_A_PREFIX, history.observe_tree(oldest, &tree))?;

            let is_complete = history.durable >= history.visible;
            self.count("burst-prefix", if is_complete { "whole" } else { "shorter" });
        }

        let names = self.permanent_names.borrow();
        let lost_name = names.iter().find(|name| !tree.contains_key(*name));
        self.require(MOUNTS_STORE_A_PREFIX, lost_name.is_none(), format!("{lost_name:?} is lost"))
    }

    async fn remove_directory(&self) -> Verdict {
        let tree = self.plan.visitor.user.client().tree();
        let removal = async {
            tree.set_quota(self.root.clone(), Quota { bytes: None, files: None }).await?;
            tree.remove_directory(self.root.clone(), IfNotEmpty::Defer, None).await
        };

        match removal.await {
            Ok(()) | Err(ClientError::NotFound { .. }) => Ok(()),
            Err(_) if tree.find(self.root.clone()).await?.is_none() => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until the mount defers a change with at least this number, or the burst is over.
    async fn until_deferring(&self, changes: u64) {
        let is_due =
            |now: &Progress| now.is_over || (now.direct_changes == 0 && now.changes >= changes);
        drop(self.progress.subscribe().wait_for(is_due).await);
    }

    /// Records that a client has created a name for good. No other client may have done so.
    fn record_creation(&self, name: &str) -> Verdict {
        let is_first = self.permanent_names.borrow_mut().insert(name.to_owned());
        self.require(ONE_CREATOR_WINS, is_first, format_args!("two clients created {name}"))
    }

    /// Repeats a step until it succeeds, for at most [`RETRY_TIME`].
    async fn retry<T>(&self, step: impl AsyncFn() -> Result<T, AnyError>) -> Result<T, AnyError> {
        let deadline = Instant::now() + RETRY_TIME;
        loop {
            match Box::pin(step()).await {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > deadline => {
                    let detail = format!("{}: {error}", self.name);
                    return Err(Failure::liveness(OPERATIONS_END, detail).into());
                }
                Err(error) => self.trace(format_args!("retrying after: {error}")),
            }
            sleep(Duration::from_secs(2)).await;
        }
    }

    /// Accepts an error if a fault can have caused it.
    fn excuse(&self, error: impl Display) -> Verdict {
        self.trace(&error);
        if self.plan.faults == BurstFaults::Neighbour {
            return self.judge(NEIGHBOURS_VOID_NOTHING, Err(error.to_string()));
        }

        let detail = format!("without a fault, {error}");
        self.require(DEFERRAL_IS_INVISIBLE, self.plan.expects_faults(), detail)
    }

    fn require(&self, guarantee: &'static str, holds: bool, detail: impl Display) -> Verdict {
        self.judge(guarantee, if holds { Ok(()) } else { Err(detail.to_string()) })
    }

    /// Counts a check, and turns its error into a failure of the run.
    fn judge(&self, guarantee: &'static str, result: Result<(), String>) -> Verdict {
        self.plan.holder.shared.tally.checked(guarantee, 1);
        result.map_err(|detail| {
            let detail = format!("{} ({:?}): {detail}", self.name, self.plan.mode);
            Failure::correctness(guarantee, detail).into()
        })
    }

    fn count(&self, operation: &'static str, outcome: &'static str) {
        self.trace(format_args!("{operation}: {outcome}"));
        self.plan.holder.shared.tally.operation(operation, outcome);
    }

    fn trace(&self, message: impl Display) {
        self.plan.holder.shared.trace.record("burst", format_args!("{}: {message}", self.name));
    }
}

/// Returns the name of a lock file for which all clients compete.
fn lock_file(number: u64) -> String {
    format!("lock-{number}")
}
