//! Stops the nodes of a local cluster, and deletes the cluster.

use super::{DirectoryLock, LOCK_TIMEOUT, Launcher, Process};
use dfs_client::failure::{Failure, plain};
use dfs_client::{ShellCommand, advice};
use dfs_core::types::id::NodeName;
use dfs_machine::local;
use rustix::process::Signal;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time for a node to shut down after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time for the kernel to end a process after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between checks whether a process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

type Processes = Vec<(NodeName, Process)>;

impl Launcher {
    /// Kills a node with SIGKILL, to simulate a crash.
    pub async fn kill(&self, name: NodeName) -> Result<(), Failure> {
        // Fail if the cluster has no such node.
        self.record_with(name)?;
        let process = self.running(name).ok_or_else(|| not_running(name))?;
        self.signal(vec![(name, process)], Signal::KILL, KILL_TIMEOUT)
            .await
            .and_then(check_all_exited)
    }

    /// Shuts a node down with SIGTERM. Fails if it is not running or does not exit in time.
    pub async fn stop(&self, name: NodeName) -> Result<(), Failure> {
        // Fail if the cluster has no such node.
        self.record_with(name)?;
        let _lock = DirectoryLock::acquire(&self.layout, LOCK_TIMEOUT).await?;
        let process = self.running(name).ok_or_else(|| not_running(name))?;
        self.terminate(name, process).await
    }

    /// Sends SIGTERM to a node, and waits for it to exit. Does not lock the directory.
    pub(super) async fn terminate(&self, name: NodeName, process: Process) -> Result<(), Failure> {
        self.signal(vec![(name, process)], Signal::TERM, STOP_TIMEOUT)
            .await
            .and_then(check_all_exited)
    }

    /// Shuts all nodes down, and kills any node that takes too long.
    ///
    /// Returns the nodes that were running.
    pub async fn down(&self) -> Result<Vec<NodeName>, Failure> {
        // Fail if the directory has no cluster.
        self.record()?;
        let _lock = DirectoryLock::acquire(&self.layout, LOCK_TIMEOUT).await?;
        self.stop_all().await
    }

    /// Stops all nodes and deletes the cluster directory with all data.
    ///
    /// Returns the nodes that were running.
    pub async fn purge(&self) -> Result<Vec<NodeName>, Failure> {
        // Fail if the directory has no cluster.
        self.record()?;
        let _lock = DirectoryLock::acquire(&self.layout, LOCK_TIMEOUT).await?;
        let stopped_nodes = self.stop_all().await?;
        self.remove_directory()?;
        Ok(stopped_nodes)
    }

    /// Stops all nodes and their services. Returns the nodes that were running.
    async fn stop_all(&self) -> Result<Vec<NodeName>, Failure> {
        let processes = self.processes()?;
        let names = processes.iter().map(|(name, _)| *name).collect();
        self.stop_or_kill(processes).await?;

        // A service is the parent process of one machine's nodes. Kill one per iteration until none
        // is left.
        let kill_one_service =
            || self.running_services().iter().any(|service| service.signal(Signal::KILL).is_ok());
        let deadline = Instant::now() + KILL_TIMEOUT;
        while Instant::now() < deadline && kill_one_service() {
            sleep(POLL_INTERVAL).await;
        }

        // Remove the pid files that crashed nodes left behind.
        for name in self.record()?.shape.names() {
            let _ = std::fs::remove_file(self.layout.pid(name));
        }
        Ok(names)
    }

    /// Stops only the nodes that this launcher has started.
    pub async fn stop_started(&self) -> Result<(), Failure> {
        let names = self.started.lock().clone();

        // Withdraw the start requests that no service has consumed yet.
        for name in &names {
            let _ = std::fs::remove_file(self.layout.node(*name).join(local::START));
        }

        let processes =
            names.into_iter().filter_map(|name| Some((name, self.running(name)?))).collect();
        self.stop_or_kill(processes).await
    }

    /// Returns the running services of all machines.
    fn running_services(&self) -> Vec<Process> {
        let hosts = std::fs::read_dir(self.layout.hosts())
            .into_iter()
            .flatten()
            .flatten()
            .map(|host| host.path());
        hosts.filter_map(|host| self.process(&host.join(local::PID))).collect()
    }

    /// Kills all running nodes with SIGKILL.
    pub async fn kill_all(&self) -> Result<(), Failure> {
        self.signal(self.processes()?, Signal::KILL, KILL_TIMEOUT).await.and_then(check_all_exited)
    }

    /// Kills all nodes and deletes the cluster directory.
    ///
    /// Ignores errors and returns quickly, so that a destructor can call it.
    pub fn destroy(&self) {
        let Ok(nodes) = self.processes() else { return };
        let mut processes = self.running_services();
        processes.extend(nodes.into_iter().map(|(_, process)| process));
        for process in &processes {
            let _ = process.signal(Signal::KILL);
        }

        let deadline = Instant::now() + KILL_TIMEOUT;
        while Instant::now() < deadline && processes.iter().any(Process::is_running) {
            std::thread::yield_now();
        }

        let _ = self.remove_directory();
    }

    /// Returns the processes of all running nodes.
    fn processes(&self) -> Result<Processes, Failure> {
        Ok(self
            .record()?
            .shape
            .names()
            .filter_map(|name| Some((name, self.running(name)?)))
            .collect())
    }

    /// Sends SIGTERM to processes, and then SIGKILL to any that do not exit in time.
    async fn stop_or_kill(&self, processes: Processes) -> Result<(), Failure> {
        let survivors = self.signal(processes, Signal::TERM, STOP_TIMEOUT).await?;
        self.signal(survivors, Signal::KILL, KILL_TIMEOUT).await.and_then(check_all_exited)
    }

    /// Sends a signal to processes, waits until they exit, and removes their pid files.
    ///
    /// Returns the processes that are still running after `timeout`.
    async fn signal(
        &self,
        mut processes: Processes,
        signal: Signal,
        timeout: Duration,
    ) -> Result<Processes, Failure> {
        for (name, process) in &processes {
            let failed = |cause| {
                Failure::other(format_args!("cannot send a signal to {name}: {}", plain(&cause)))
            };
            // Also send SIGCONT, because a suspended process cannot shut down.
            process.signal(signal).and_then(|_| process.signal(Signal::CONT)).map_err(failed)?;
        }

        let deadline = Instant::now() + timeout;
        loop {
            processes.retain(|(name, process)| {
                let path = self.layout.pid(*name);
                let is_running = process.is_running();
                // Remove an exited process's pid file, unless the file already names a newer
                // process.
                if !is_running && Process::read(&path).as_ref() == Some(process) {
                    let _ = std::fs::remove_file(path);
                }
                is_running
            });

            if processes.is_empty() || Instant::now() >= deadline {
                return Ok(processes);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes the files of the cluster.
    ///
    /// Deletes `cluster.toml` after all data, so that an interrupted deletion can be repeated.
    fn remove_directory(&self) -> Result<(), Failure> {
        let root = self.layout.root();
        // A path that is already missing counts as removed.
        let check = |path: &Path, result: io::Result<()>| match result {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
                Err(Failure::local_file("remove", path, &cause))
            }
            _ => Ok(()),
        };

        for directory in [root.join("nodes"), self.layout.hosts(), self.layout.certificates()] {
            check(&directory, std::fs::remove_dir_all(&directory))?;
        }
        for file in [
            self.layout.access_key(),
            self.layout.password(),
            self.layout.client(),
            self.layout.record(),
            self.layout.lock(),
        ] {
            check(&file, std::fs::remove_file(&file))?;
        }

        match std::fs::remove_dir(root) {
            // Keep the directory if the user has put other files into it.
            Err(cause) if cause.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            result => check(root, result),
        }
    }
}

pub(super) fn not_running(name: NodeName) -> Failure {
    Failure::not_found(format_args!("{name} is not running")).hint(advice!(
        "start it with {}",
        ShellCommand::dfs("cluster restart").operand(name.to_string())
    ))
}

/// Fails if a process survived a signal.
fn check_all_exited(survivors: Processes) -> Result<(), Failure> {
    match survivors.first() {
        None => Ok(()),
        Some((name, _)) => Err(Failure::other(format_args!("{name} did not stop in time")).hint(
            advice!("kill it with {}", ShellCommand::dfs("cluster kill").operand(name.to_string())),
        )),
    }
}
