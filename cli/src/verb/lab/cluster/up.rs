//! `cluster up`: starts a local cluster. In the foreground, it also reports nodes that exit or
//! restart.

use super::env;
use crate::command::connect::ClusterChoice;
use crate::view::output::{Format, failure_text, note};
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::cluster_name::ClusterName;
use dfs_client::{NameBytes, ShellCommand, advice};
use dfs_core::types::id::NodeName;
use dfs_lab::launcher::{DEV_USER, Launcher, ReadyCluster, RequestedShape};
use dfs_machine::interrupt::Interrupt;
use std::time::Duration;
use tokio::time::sleep;

/// Interval at which the command checks which nodes are running.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Starts the cluster and prints how to use it. Without `detach`, runs until it stops.
pub async fn up(
    launcher: &Launcher,
    name: Option<ClusterName>,
    requested_shape: RequestedShape,
    detach: bool,
) -> Result<(), Failure> {
    let mut interrupt = Interrupt::listen()?;
    let root = launcher.layout().root();
    note(format_args!("starting the cluster in {}", root.display()));

    let outcome = tokio::select! {
        outcome = launcher.up(requested_shape) => outcome,
        () = interrupt.received() => Err(Failure::interrupted()),
    };
    // `shape` has the numbers of nodes, `started` lists the nodes that this command started, and
    // `missing` maps each node that did not start to its error.
    let ReadyCluster { shape, started, missing, removed, secrets } = match outcome {
        Ok(ready) => ready,
        Err(failure) => {
            launcher.stop_started().await?;
            return Err(failure);
        }
    };

    // The suggested commands need `--cluster`, unless they would use this cluster anyway.
    let is_current = ClusterChoice::default().path_without_note().is_ok_and(|path| path == root);
    let selector =
        name.map_or_else(|| NameBytes::from(root.as_os_str()), |name| name.to_string().into());
    let command =
        |words| ShellCommand::dfs(words).optional("--cluster", (!is_current).then_some(&selector));

    for reason in missing.values() {
        note(&reason.message);
    }
    for name in &removed {
        note(format_args!("{name} is not in service, because it was removed from the cluster"));
    }
    let outcome = check_complete(missing.keys(), &command("cluster restart NODE"));
    match &outcome {
        Ok(()) if started.is_empty() => note(format_args!("already running: {shape}")),
        Ok(()) => note(format_args!("ready: {shape}")),
        // With `detach`, the failure is returned below, and printed on exit.
        Err(_) if detach => {}
        Err(failure) => note(failure_text(failure).trim_end()),
    }

    if shape.is_encrypted() {
        note("it is encrypted, but only for trials: its keys are in the same directory");
    }
    if !is_current {
        note(format_args!("to use it: {}", ShellCommand::export("DFS_CLUSTER", &selector)));
    } else if let Some(joined) = ClusterChoice::default().joined_default() {
        note(format_args!(
            "commands now use this cluster; for the one you joined: {}",
            ShellCommand::export("DFS_CLUSTER", joined)
        ));
    }
    if shape.gateways() > 0 && !secrets.is_key_valid {
        note(format_args!(
            "the access key of {DEV_USER} was revoked; for a new one, delete {} and run this again",
            launcher.layout().access_key().display()
        ));
    } else if shape.gateways() > 0 {
        note(format_args!("for S3 clients (`{}` prints this again):", command("cluster env")));
        // Print a failure instead of returning it: the cluster is already running and must be
        // watched.
        if let Err(failure) = launcher.s3().and_then(|s3| env::print(&s3, Format::Text)) {
            note(failure_text(&failure).trim_end());
        }
    }
    match launcher.console() {
        Some((url, password)) if secrets.is_password_valid => note(format_args!(
            "to use it in a browser: open {url}, and sign in as {DEV_USER} with {password}"
        )),
        Some((url, _)) => note(format_args!(
            "to use it in a browser: open {url}; for a new password: {}",
            command("users password").operand(DEV_USER)
        )),
        None => note(advice!("to see it in a browser: {:#}", "dashboard")),
    }

    if detach {
        note(format_args!("to stop it: {}", command("cluster down")));
        return outcome;
    }

    note("press Ctrl-C to stop it; its data is kept");
    supervise(launcher, &mut interrupt).await
}

/// Watches the cluster until it stops. The first Ctrl-C shuts it down, and the second kills it.
async fn supervise(launcher: &Launcher, interrupt: &mut Interrupt) -> Result<(), Failure> {
    tokio::select! {
        result = watch(launcher) => return result,
        () = interrupt.received() => note("stopping the cluster; press Ctrl-C again to kill it"),
    }

    tokio::select! {
        result = launcher.down() => result.map(drop),
        () = interrupt.received() => launcher.kill_all().await,
    }
}

/// Fails if any node did not start, and suggests the command `restart`.
fn check_complete<'a>(
    missing: impl Iterator<Item = &'a NodeName>,
    restart: &ShellCommand,
) -> Result<(), Failure> {
    let names: Vec<String> = missing.map(ToString::to_string).collect();
    if names.is_empty() {
        return Ok(());
    }

    let message = format!("the cluster is running, but {} did not start", names.join(", "));
    let hint = format!("fix the problem above, then run `{restart}`");
    Err(Failure::new(FailureKind::Incomplete, message).hint(hint))
}

/// Reports every node that exits or restarts. Returns when no node is running.
async fn watch(launcher: &Launcher) -> Result<(), Failure> {
    let mut previous_nodes = launcher.running_nodes()?;
    loop {
        sleep(WATCH_INTERVAL).await;
        let Ok(current_nodes) = launcher.running_nodes() else {
            note("the cluster was removed");
            return Ok(());
        };

        let mut has_crashed = false;
        for name in previous_nodes.difference(&current_nodes) {
            match launcher.failure_of(*name) {
                Some(message) => note(format_args!("{name} crashed; last log message: {message}")),
                None => note(format_args!("{name} was stopped")),
            }
            has_crashed |= launcher.failure_of(*name).is_some();
        }
        for name in current_nodes.difference(&previous_nodes) {
            note(format_args!("{name} is running again"));
        }

        if current_nodes.is_empty() && has_crashed {
            return Err(
                Failure::other("no node is running").hint(advice!("{} shows why", "cluster logs"))
            );
        }
        if current_nodes.is_empty() && !previous_nodes.is_empty() {
            note("the cluster was stopped");
            return Ok(());
        }
        previous_nodes = current_nodes;
    }
}
