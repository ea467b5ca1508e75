//! Stops the nodes of a local cluster, and deletes the cluster.

use super::{DirectoryLock, LOCK_TIMEOUT, Launcher, Process};
use dfs_client::failure::{Failure, FailureKind, plain};
use dfs_core::id::NodeName;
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
/// Interval between checks whether a process has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

type Processes = Vec<(NodeName, Process)>;

impl Launcher {
    /// Kills a node with SIGKILL, to simulate a crash.
    pub async fn kill(&self, name: NodeName) -> Result<(), Failure> {
        self.record_with(name)?;
        let process = self.running(name).ok_or_else(|| not_running(name))?;
        self.signal(vec![(name, process)], Signal::KILL, KILL_TIMEOUT).await.and_then(all_ended)
    }

    /// Shuts a node down with SIGTERM. Fails if the node is not running or does not end in time.
    pub async fn stop(&self, name: NodeName) -> Result<(), Failure> {
        self.record_with(name)?;
        let _lock = DirectoryLock::acquire(&self.layout, LOCK_TIMEOUT).await?;
        let process = self.running(name).ok_or_else(|| not_running(name))?;
        self.terminate(name, process).await
    }

    pub(super) async fn terminate(&self, name: NodeName, process: Process) -> Result<(), Failure> {
        self.signal(vec![(name, process)], Signal::TERM, STOP_TIMEOUT).await.and_then(all_ended)
    }

    /// Shuts all nodes down, and kills those that take too long. Returns the nodes that were running.
    pub async fn down(&self) -> Result<Vec<NodeName>, Failure> {
        self.record()?;
        let _lock = DirectoryLock::acquire(&self.layout, LOCK_TIMEOUT).await?;
        self.stop_all().await
    }

    /// Stops all nodes and deletes the cluster directory with all data. Returns the nodes that were running.
    pub async fn purge(&self) -> Result<Vec<NodeName>, Failure> {
        self.record()?;
        let _lock = DirectoryLock::acquire(&self.layout, LOCK_TIMEOUT).await?;
        let stopped = self.stop_all().await?;
        self.remove_directory()?;
        Ok(stopped)
    }

    async fn stop_all(&self) -> Result<Vec<NodeName>, Failure> {
        let processes = self.processes()?;
        let names = processes.iter().map(|(name, _)| *name).collect();
        self.stop_or_kill(processes).await?;
        let end = Instant::now() + KILL_TIMEOUT;
        while Instant::now() < end && self.running_services().iter().any(|service| service.signal(Signal::KILL).is_ok())
        {
            sleep(POLL_INTERVAL).await;
        }
        // Crashed nodes leave their pid files behind.
        for name in self.record()?.shape.names() {
            let _ = std::fs::remove_file(self.layout.pid(name));
        }
        Ok(names)
    }

    /// Stops only the nodes that this launcher has started.
    pub async fn stop_started(&self) -> Result<(), Failure> {
        let started = self.started.lock().clone();
        started.iter().for_each(|name| drop(std::fs::remove_file(self.layout.node(*name).join(local::START))));
        self.stop_or_kill(started.into_iter().filter_map(|name| Some((name, self.running(name)?))).collect()).await
    }

    /// Returns the services that are running. That of a cluster of 0.1.0 is in the directory of the certificates.
    fn running_services(&self) -> Vec<Process> {
        let hosts = std::fs::read_dir(self.layout.hosts()).into_iter().flatten().flatten().map(|host| host.path());
        hosts.chain([self.layout.certificates()]).filter_map(|host| self.process(&host.join(local::PID))).collect()
    }

    /// Kills all running nodes with SIGKILL.
    pub async fn kill_all(&self) -> Result<(), Failure> {
        self.signal(self.processes()?, Signal::KILL, KILL_TIMEOUT).await.and_then(all_ended)
    }

    /// Kills all nodes and deletes the cluster directory. Ignores errors and returns quickly, so that a destructor can
    /// call it.
    pub fn destroy(&self) {
        let Ok(processes) = self.processes() else { return };
        let processes: Vec<_> =
            self.running_services().into_iter().chain(processes.into_iter().map(|(_, it)| it)).collect();
        processes.iter().for_each(|process| drop(process.signal(Signal::KILL)));
        let end = Instant::now() + KILL_TIMEOUT;
        while Instant::now() < end && processes.iter().any(Process::is_running) {
            std::thread::yield_now();
        }
        let _ = self.remove_directory();
    }

    fn processes(&self) -> Result<Processes, Failure> {
        Ok(self.record()?.shape.names().filter_map(|name| Some((name, self.running(name)?))).collect())
    }

    async fn stop_or_kill(&self, processes: Processes) -> Result<(), Failure> {
        let left = self.signal(processes, Signal::TERM, STOP_TIMEOUT).await?;
        self.signal(left, Signal::KILL, KILL_TIMEOUT).await.and_then(all_ended)
    }

    /// Sends a signal to processes and waits until they end. Returns the processes that are still running after
    /// `timeout`.
    async fn signal(&self, mut processes: Processes, signal: Signal, timeout: Duration) -> Result<Processes, Failure> {
        for (name, process) in &processes {
            let failed = |cause| {
                Failure::new(FailureKind::Other, format_args!("cannot send a signal to {name}: {}", plain(&cause)))
            };
            // A suspended process has to run before it can stop.
            process.signal(signal).and_then(|_| process.signal(Signal::CONT)).map_err(failed)?;
        }
        let deadline = Instant::now() + timeout;
        loop {
            processes.retain(|(name, process)| {
                let (path, is_running) = (self.layout.pid(*name), process.is_running());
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

    /// Deletes the files of the cluster. The record `cluster.toml` is deleted after all data, so an interrupted
    /// deletion can be repeated.
    fn remove_directory(&self) -> Result<(), Failure> {
        let root = self.layout.root();
        let check = |path: &Path, removed: io::Result<()>| match removed {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(Failure::local_file("remove", path, &cause)),
            _ => Ok(()),
        };
        for directory in [root.join("nodes"), self.layout.hosts(), self.layout.certificates()] {
            check(&directory, std::fs::remove_dir_all(&directory))?;
        }
        for file in [self.layout.access_key(), self.layout.client(), self.layout.record(), self.layout.lock()] {
            check(&file, std::fs::remove_file(&file))?;
        }
        match std::fs::remove_dir(root) {
            // If the user has put other files into the directory, it stays.
            Err(cause) if cause.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            removed => check(root, removed),
        }
    }
}

pub(super) fn not_running(name: NodeName) -> Failure {
    Failure::new(FailureKind::NotFound, format_args!("{name} is not running"))
        .hint(format_args!("start it with `dfs-cli cluster restart {name}`"))
}

fn all_ended(left: Processes) -> Result<(), Failure> {
    match left.first() {
        None => Ok(()),
        Some((name, _)) => Err(Failure::new(FailureKind::Other, format_args!("{name} did not stop in time"))
            .hint(format_args!("kill it with `dfs-cli cluster kill {name}`"))),
    }
}
