//! Runs a mount: connects to the cluster, serves until the mount ends, and flushes its writes.

use super::MountArgs;
use super::background::leave_terminal;
use super::settings::absolute;
use crate::command::connect;
use crate::command::remote_path::accept_bucket;
use crate::view::output::note;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::mount_point::MountPoint;
use dfs_client::naming::location::Location;
use dfs_client::{Client, ClientSettings, World};
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::task::TaskName;
use dfs_machine::interrupt::Interrupt;
use dfs_mount::Mount;
use std::path::Path;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

/// Pause between attempts at the first contact. It grows only after refusals, because an attempt
/// that gets no response backs off by itself, and takes a few seconds.
const START_BACKOFF: Backoff = Backoff::new(1_000, 20_000);
/// How long a new mount tries to find out whether the cluster allows `--write-back`.
const WRITE_BACK_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

impl MountArgs {
    /// Mounts the cluster, and serves it until it is unmounted or a signal arrives.
    pub(super) async fn serve(&self, world: &World) -> Result<(), Failure> {
        let timeout = self.timeout;
        let mut interrupt = Interrupt::listen()?;

        let cluster = absolute(&self.cluster.path()?)?;
        let client_settings = ClientSettings {
            operation_timeout: timeout,
            too_few_nodes_timeout: timeout,
            repair_timeout: timeout,
            read_timeout: timeout,
            threads: self.threads.map(usize::from),
            is_own_thread_busy: true,
            ..ClientSettings::default()
        };
        let client = connect::open(world, &cluster, self.bandwidth.limit(client_settings))?;
        self.check_not_hidden(&cluster)?;

        if !self.read_only
            && let Some(Ok(Location::Cluster(source))) = self.source.as_deref().map(Location::parse)
        {
            accept_bucket(&source, &client).await?;
        }

        let mut log = if self.detached { Some(self.open_log()?) } else { None };
        let settings = self.mount_settings(&cluster)?;
        // Do not list an earlier mount, which may be waiting for its cluster.
        let hides_files = MountPoint::find(&self.directory).is_none()
            && self.directory.read_dir().is_ok_and(|mut entries| entries.next().is_some());
        let directory = absolute(&self.directory)?;

        let mount = Mount::start(world, client.clone(), &directory, settings)
            .map_err(|error| self.explain(error))?;
        if hides_files {
            note(format_args!(
                "the files in {} are hidden until it is unmounted",
                self.directory.display()
            ));
        }
        if let Some(log) = log.take_if(|_| self.wait_in_background) {
            leave_terminal(log);
        }

        let contact = tokio::select! {
            outcome = self.connect(world, &mount) => outcome,
            () = mount.ended() => {
                Err(Failure::other("unmounted before the cluster responded"))
            }
            () = interrupt.received() => Err(Failure::interrupted()),
        };
        if let Err(failure) = contact {
            mount.stop().await.map_err(|error| self.explain(error))?;
            return Err(failure);
        }

        let panics = inject_panics(world, self.panic_on_signal);
        if self.write_back
            && let Ok(Some(obstacle)) =
                tokio::time::timeout(WRITE_BACK_CHECK_TIMEOUT, self.write_back_obstacle(&client))
                    .await
        {
            note(format_args!("warning: --write-back has no effect {obstacle}"));
        }
        // A background process that still has its `log` has not detached from the terminal yet.
        match log {
            Some(log) => leave_terminal(log),
            None if self.detached => note(format_args!("mounted on {}", directory.display())),
            None => note(format_args!(
                "mounted on {}; press Ctrl-C to unmount",
                self.directory.display()
            )),
        }

        let was_interrupted = tokio::select! {
            () = mount.ended() => false,
            never = panics => never,
            () = interrupt.received() => true,
        };

        // Flush pending writes to the cluster. Only a second signal gives up, because a shutdown
        // sends the first one right after it has unmounted the directory.
        if let Some(pending) = mount.status().describe_pending() {
            let signal = if was_interrupted { "Ctrl-C" } else { "a second Ctrl-C" };
            note(format_args!("waiting until {pending} stored; {signal} stops waiting"));
        }
        let abandonment = mount.abandonment();
        let second_signal = async {
            if !was_interrupted {
                interrupt.received().await;
            }
            interrupt.received().await;
            abandonment.await;
        };
        tokio::select! {
            outcome = mount.stop() => outcome.map_err(|error| self.explain(error))?,
            () = second_signal => {
                note("stopped waiting; the remaining changes were not stored");
                return Err(Failure::interrupted());
            }
        }

        client.close().await;
        Ok(())
    }

    /// Fails if the mount would hide its client file, which it keeps reading and renewing.
    ///
    /// It would then use the cluster's file at that path, which other users may have written.
    fn check_not_hidden(&self, cluster: &Path) -> Result<(), Failure> {
        let Ok(directory) = self.directory.canonicalize() else { return Ok(()) };
        let mut steps = cluster.ancestors().filter_map(|path| path.canonicalize().ok());

        if steps.any(|path| path.starts_with(&directory)) {
            let message = format!("the mount would hide its client file {}", cluster.display());
            return Err(Failure::usage(message).hint("move the client file out of the directory"));
        }
        Ok(())
    }

    /// Makes the first contact with the cluster, and retries for as long as the options allow.
    async fn connect(&self, world: &World, mount: &Mount) -> Result<(), Failure> {
        let start_time = Instant::now();
        let mut refusals = 0;
        let mut last_kind = None;

        while let Err(error) = mount.connect().await {
            let reason = error.to_string();
            let failure = self.explain(error);
            let is_unavailable = failure.kind == FailureKind::Unavailable;
            let may_wait = self.wait && is_unavailable && start_time.elapsed() < self.timeout;
            if !may_wait && !self.wait_in_background {
                return Err(failure);
            }

            if self.wait_in_background && last_kind.replace(failure.kind) != Some(failure.kind) {
                note(format_args!("cannot connect, and will keep trying: {reason}"));
            }
            refusals = if is_unavailable { 0 } else { refusals + 1 };
            sleep(START_BACKOFF.after(refusals, world.entropy.number())).await;
        }
        Ok(())
    }

    /// Returns what keeps this mount from writing back for now, as far as the cluster tells.
    async fn write_back_obstacle(&self, client: &Client) -> Option<&'static str> {
        if self.read_only {
            return Some("while the mount is read-only");
        }

        let settings = client.admin().settings().await.ok()?;
        (!settings.has_read_leases()).then_some("while the cluster's read_leases setting is off")
    }
}

/// Returns a future that makes `task` panic at each SIGUSR1, for tests.
///
/// The signal handler is installed at once, and only if there is a `task`.
fn inject_panics(world: &World, task: Option<TaskName>) -> impl Future<Output = !> {
    let signals = if task.is_some() { signal(SignalKind::user_defined1()).ok() } else { None };

    async move {
        if let Some((task, mut signals)) = task.zip(signals) {
            while signals.recv().await.is_some() {
                let delay_steps = 0;
                world.scope.inject_panic(task, delay_steps);
                note(format_args!("injected a panic into {task}"));
            }
        }
        std::future::pending().await
    }
}
