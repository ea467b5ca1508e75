//! The process of a node: starts the node, and runs it until a signal arrives or the node fails.

pub mod background;
pub mod environment;
pub mod gateway;
mod service_disk;
mod watchdog;

pub use service_disk::ServiceDisk;

use crate::interrupt::Interrupt;
use dfs_client::ShellCommand;
use dfs_client::failure::{Failure, USE_CLUSTER_RELEASE};
use dfs_core::format::build::Build;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::Role;
use dfs_nodes::fault::FaultSwitch;
use dfs_nodes::logging::Repeats;
use dfs_nodes::settings::NodeSettings;
use dfs_nodes::{Environment, InitialiseCluster, InitialiseError, Node, StartError};
use dfs_transport::world::{Scope, World};
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a node may take to shut down.
///
/// After that, the process exits anyway, and the next start recovers unfinished work.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause between two attempts to reach the members of the new cluster.
const INITIALISE_RETRY: Duration = Duration::from_secs(1);

/// Makes the kernel kill this process when the thread that started it exits.
///
/// `parent` is the parent's process id.
pub fn end_with(parent: i32) -> Result<(), Failure> {
    let outcome = set_parent_process_death_signal(Some(Signal::KILL)).map_err(std::io::Error::from);
    outcome.map_err(|cause| {
        Failure::other(format_args!("cannot watch the parent process: {cause}"))
    })?;

    // Check that the parent still runs: if it exited before the call above, no signal comes.
    if getppid() == Pid::from_raw(parent) { Ok(()) } else { Err(Failure::interrupted()) }
}

/// Runs a node under a hang watchdog, until a signal stops it or the node fails.
///
/// `disk` is set if the machine's service started the node. `repeats` counts suppressed duplicate
/// log lines.
pub async fn run(
    settings: NodeSettings,
    disk: Option<&ServiceDisk>,
    initialisation: Option<InitialiseCluster>,
    build: Build,
    repeats: Repeats,
) -> Result<(), Failure> {
    let mut interrupt = Interrupt::listen()?;
    // Only the nodes of a local test cluster have a file through which faults are injected.
    let fault_file = disk.and_then(|disk| Some(disk.home.as_ref()?.join(crate::local::FAULT)));

    // `open` opens the node's environment and starts its helper tasks. `tasks` keeps those alive
    // until this function returns.
    let mut tasks = Vec::new();
    let mut opened = None;
    let open = |settings: &NodeSettings| {
        let mut environment = environment::open(settings, build)?;
        let scope = environment.world.scope.clone();
        opened = Some(Environment { machine: None, ..environment.clone() });

        tasks.push(background::report_repeats(&scope, repeats));
        if let Some(path) = fault_file {
            let switch = FaultSwitch::install(&mut environment);
            tasks.push(background::inject_faults_on_signal(&scope, path, move |fault| {
                switch.set(fault)
            })?);
        }
        Ok(environment)
    };

    // Give the watchdog its own task scope. It must already run while the disk is opened, before
    // the node's scope exists.
    let watchdog_scope = World::production("watchdog").scope;
    let signal = async || interrupt.received().await;
    let node = operate(settings.clone(), disk, initialisation, open, signal);
    let outcome = watchdog::watch(&watchdog_scope, node).await.map_err(Failure::other)?;

    let is_failed_member = outcome.is_err() && settings.role.role() == Role::Metadata;
    if is_failed_member && let Some(environment) = opened {
        tokio::select! {
            () = interrupt.received() => {}
            () = report_full_disk(&settings, environment) => {}
        }
    }
    outcome
}

/// Delays the exit of a failed metadata node while its disk is full, to report that as the cause.
async fn report_full_disk(settings: &NodeSettings, environment: Environment) {
    // Release the node's socket.
    let scope = &environment.world.scope;
    scope.kill();
    scope.wait_until_idle().await;

    let world = World::production(scope.name());
    dfs_nodes::wait_for_space(settings, Environment { world, ..environment }).await;
}

/// A guard that kills the node when it is dropped, unless the node was stopped.
struct RunningNode(Option<Node>);

impl Drop for RunningNode {
    fn drop(&mut self) {
        if let Some(node) = self.0.take() {
            node.kill();
        }
    }
}

/// Starts a node, runs it until it fails or is asked to stop, and then shuts it down.
///
/// `open` opens the node's identity and data directory. `signal` waits for the next request to
/// stop. With `initialisation`, the node also creates a new cluster.
pub async fn operate(
    mut settings: NodeSettings,
    disk: Option<&ServiceDisk>,
    initialisation: Option<InitialiseCluster>,
    open: impl FnOnce(&NodeSettings) -> Result<Environment, Failure>,
    mut signal: impl AsyncFnMut(),
) -> Result<(), Failure> {
    let mut _lock = None;
    if let Some(disk) = disk {
        _lock = Some(disk.lock().await?);
        disk.check_label()?;
        // Allow an empty data directory only on a new disk, or in a local test cluster.
        settings.may_be_empty = disk.is_new() || disk.home.is_some();
    }

    let environment = open(&settings)?;
    let scope = environment.world.scope.clone();
    let node = scope.enter(dfs_nodes::start(settings, environment)).await;
    let node = node.map_err(|error| explain_start_error(error, disk))?;

    // The guard kills the node if this future is dropped.
    let mut guard = RunningNode(None);
    let node = &*guard.0.insert(node);
    let outcome = tokio::select! {
        biased;
        () = signal() => Ok(()),
        reason = node.ended() => Err(explain_exit(&reason.to_string())),
        failure = scope.enter(initialise(node, initialisation)) => Err(failure),
        never = maintain(node, &scope, disk) => never,
    };

    match &outcome {
        Ok(()) => tracing::info!("shutting down"),
        Err(failure) => tracing::error!("shutting down after a failure: {}", failure.message),
    }

    let Some(node) = guard.0.take() else { return outcome };
    // A second signal ends the process at once. This is safe: all acknowledged data is on stable
    // storage.
    tokio::select! {
        biased;
        stopped = timeout(STOP_TIMEOUT, scope.enter(node.stop())) => {
            if stopped.is_err() {
                tracing::warn!("the shutdown did not finish within {} s", STOP_TIMEOUT.as_secs());
            }
        }
        () = signal() => tracing::warn!("the shutdown was interrupted"),
    }
    outcome
}

/// Converts the reason for a node's exit, and adds advice if the cluster runs another release.
fn explain_exit(reason: &str) -> Failure {
    // The supervisor passes an actor's error on as text.
    let refusal = Refusal::UnsupportedVersion;
    if reason.ends_with(&refusal.to_string()) {
        let message = format!("cannot join the cluster: {refusal}");
        return Failure::usage(message).hint(USE_CLUSTER_RELEASE);
    }
    Failure::other(reason)
}

/// Converts a start error, and adds advice if the data directory is unexpectedly empty.
fn explain_start_error(error: StartError, disk: Option<&ServiceDisk>) -> Failure {
    if !matches!(error, StartError::Empty) {
        return Failure::other(error);
    }

    let advice = match disk {
        Some(disk) => {
            format!(
                "if it was replaced, run `{}`",
                ShellCommand::dfs("disks replace").local_path(&disk.path)
            )
        }
        None => "if the node is new or its disk was replaced, start it once with --join".to_owned(),
    };
    Failure::local(error).hint(format_args!("check that its disk is mounted; {advice}"))
}

/// Keeps the disk's label file and its copy of `machine.toml` up to date. Never returns.
///
/// Does nothing for a standalone node, which has no `disk`.
async fn maintain<T>(node: &Node, scope: &Scope, disk: Option<&ServiceDisk>) -> T {
    if let Some(disk) = disk {
        disk.maintain(node, scope).await;
    }
    std::future::pending().await
}

/// Initialises the cluster if requested. Returns only if that fails.
async fn initialise(node: &Node, initialisation: Option<InitialiseCluster>) -> Failure {
    let Some(cluster) = initialisation else { return std::future::pending().await };

    loop {
        match node.initialise(cluster.clone()).await {
            Ok(id) => tracing::info!(cluster = %id, "initialised the cluster"),
            // The other members may not have started yet.
            Err(error @ (InitialiseError::NoResponse(_) | InitialiseError::NoMajority)) => {
                tracing::warn!("the cluster is not initialised yet: {error}");
                sleep(INITIALISE_RETRY).await;
                continue;
            }
            Err(error @ InitialiseError::AlreadyInitialised) => {
                return Failure::already_exists(error).hint("start it without --init");
            }
            Err(error) => return Failure::other(error),
        }

        // The cluster is initialised. Never return, because the caller would take that for a
        // failure.
        return std::future::pending().await;
    }
}
