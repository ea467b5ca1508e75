//! The process of a node: starts the node, and runs it until a signal arrives or the node fails.

use super::service_disk::ServiceDisk;
use super::watchdog;
use crate::command::interrupt::Interrupt;
use crate::command::node_environment;
use crate::command::runtime::{THREADS_MAX, block_on_with};
use crate::lab::launcher::follow_faults;
use crate::view::logging::Repeats;
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::id::Role;
use dfs_core::limit::METADATA_THREADS_MAX;
use dfs_nodes::fault::FaultSwitch;
use dfs_nodes::settings::NodeSettings;
use dfs_nodes::{InitialiseCluster, InitialiseError, Node, StartError};
use dfs_transport::world::Scope;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Maximum time for a node to shut down. After that, the process ends anyway. The next start recovers unfinished work.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause between two attempts to reach the members of the new cluster.
const INITIALISE_RETRY: Duration = Duration::from_secs(1);

/// The new cluster that this node initialises at its start.
pub struct Initialisation {
    pub cluster: InitialiseCluster,
    /// If true, it is not an error that the cluster is already initialised.
    pub unless_done: bool,
}

/// Makes the operating system kill this process when the thread that started it ends. `parent` is the process id of the
/// parent.
pub fn end_with(parent: i32) -> Result<(), Failure> {
    let requested = set_parent_process_death_signal(Some(Signal::KILL)).map_err(std::io::Error::from);
    requested
        .map_err(|cause| Failure::new(FailureKind::Other, format_args!("cannot watch the parent process: {cause}")))?;
    // The parent may have ended before this request.
    if getppid() == Pid::from_raw(parent) { Ok(()) } else { Err(Failure::interrupted()) }
}

/// Runs a node until a signal stops it or the node fails.
pub fn run(
    mut settings: NodeSettings,
    disk: Option<&ServiceDisk>,
    initialisation: Option<Initialisation>,
    repeats: Repeats,
    fault_file: Option<PathBuf>,
) -> Result<(), Failure> {
    let threads = if settings.name().role == Role::Metadata { METADATA_THREADS_MAX } else { THREADS_MAX };
    let work = async move {
        let mut interrupt = Interrupt::listen()?;
        let mut _lock = None;
        if let Some(disk) = disk {
            _lock = Some(disk.lock().await?);
            disk.check_label()?;
            settings.may_be_empty = disk.is_new();
        }
        let mut environment = node_environment::open(&settings)?;
        let scope = environment.world.scope.clone();
        let _faults =
            fault_file.map(|path| scope.spawn(follow_faults(path, FaultSwitch::install(&mut environment))).owned());
        let _reporting = scope.spawn(repeats.report()).owned();
        let node = scope.enter(dfs_nodes::start(settings, environment)).await;
        let node = node.map_err(|error| match error {
            StartError::Empty => {
                let advice = match disk {
                    Some(disk) => format!("if it was replaced, run `dfs-cli disks replace {}`", disk.path.display()),
                    None => "if the node is new or its disk was replaced, start it once with --join".to_owned(),
                };
                Failure::new(FailureKind::LocalFile, error)
                    .hint(format_args!("check that its disk is mounted; {advice}"))
            }
            error => Failure::new(FailureKind::Other, error),
        })?;
        let outcome = tokio::select! {
            () = interrupt.received() => Ok(()),
            reason = node.ended() => Err(Failure::new(FailureKind::Other, reason)),
            failure = scope.enter(initialise(&node, initialisation)) => Err(failure),
            never = maintain(&node, &scope, disk) => never,
        };
        match &outcome {
            Ok(()) => tracing::info!("shutting down"),
            Err(failure) => tracing::error!("shutting down after a failure: {}", failure.message),
        }
        // A second signal ends the process at once. This is safe: all acknowledged data is on stable storage.
        tokio::select! {
            stopped = timeout(STOP_TIMEOUT, scope.enter(node.stop())) => {
                if stopped.is_err() {
                    tracing::warn!("the shutdown did not finish within {} s", STOP_TIMEOUT.as_secs());
                }
            }
            () = interrupt.received() => tracing::warn!("the shutdown was interrupted"),
        }
        outcome
    };
    block_on_with(threads, watchdog::watch(work))
}

/// Maintains the disk of a node that the service runs. Never returns.
async fn maintain<T>(node: &Node, scope: &Scope, disk: Option<&ServiceDisk>) -> T {
    if let Some(disk) = disk {
        disk.maintain(node, scope).await;
    }
    std::future::pending().await
}

/// Initialises the cluster if requested. Returns only if the initialisation fails, and otherwise waits forever.
async fn initialise(node: &Node, initialisation: Option<Initialisation>) -> Failure {
    let Some(Initialisation { cluster, unless_done }) = initialisation else { return std::future::pending().await };
    loop {
        match node.initialise(cluster.clone()).await {
            Ok(id) => tracing::info!(cluster = %id, "initialised the cluster"),
            Err(InitialiseError::AlreadyInitialised | InitialiseError::MemberInUse(_)) if unless_done => {
                tracing::info!("the cluster is already initialised");
            }
            // The other members may not have started yet.
            Err(error @ (InitialiseError::NoResponse(_) | InitialiseError::NoMajority)) => {
                tracing::warn!("the cluster is not initialised yet: {error}");
                sleep(INITIALISE_RETRY).await;
                continue;
            }
            Err(error @ InitialiseError::AlreadyInitialised) => {
                return Failure::new(FailureKind::AlreadyExists, error).hint("start it without --init");
            }
            Err(error) => return Failure::new(FailureKind::Other, error),
        }
        return std::future::pending().await;
    }
}
