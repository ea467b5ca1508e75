//! The child processes of the service.
//!
//! Each process has an actor, which starts it and fails when it exits. The supervisor then restarts
//! the actor. The handle of the process is kept outside the actor, so after a panic the next actor
//! adopts the running process.

use super::{TICK, tree};
use crate::directory::MachineDirectory;
use crate::file::MachineNode;
use crate::node::STOP_TIMEOUT;
use crate::probe::DiskCondition;
use crate::system::NodeProcess;
use dfs_client::failure::Failure;
use dfs_core::types::id::{InodeId, NodeName, Role};
use dfs_supervision::supervisor::DynamicChildren;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{Entropy, World};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A restarted process counts as down until it has run for this long.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);
/// A gateway counts as down after this many ticks without a heartbeat, which is 10 s.
///
/// Ticks are counted instead of time, so that a pause of the service is not taken for silence.
const SILENT_TICKS_MAX: u32 = 40;
/// How long a node may take to stop before it is killed: slightly more than its own
/// [`STOP_TIMEOUT`].
const NODE_STOP_TIMEOUT: Duration = STOP_TIMEOUT.saturating_add(Duration::from_secs(1));
/// How long a gateway may take to stop. It gives its running requests a minute to finish.
const GATEWAY_STOP_TIMEOUT: Duration = Duration::from_secs(65);
/// How long the service waits for a killed node. A node that hangs on its disk never exits.
pub const KILL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the test of a disk may delay the restart of its node.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two tests of a disk that belongs to an earlier release.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// The lifecycle of a child process.
enum ProcessState {
    /// No attempt to start the process has been made yet.
    New,
    /// The process is not running, but may start again.
    Down,
    Running {
        process: Box<dyn NodeProcess>,
        /// From when the process counts as healthy.
        healthy_from: Instant,
        /// The ticks since the last heartbeat. `None` if the service expects no heartbeats.
        silent_ticks: Option<u32>,
    },
    /// The process was asked to stop, and has not exited yet.
    Stopping { process: Box<dyn NodeProcess>, since: Instant },
    /// The process never starts again.
    Stopped,
}

/// What a child process runs.
#[derive(Clone, PartialEq)]
enum Job {
    Node(MachineNode),
    /// The mirror of this directory.
    Mirror(InodeId),
}

/// The process of one node or mirror, across its restarts.
pub struct ChildProcess {
    job: Job,
    directory: MachineDirectory,
    state: Mutex<ProcessState>,
}

/// The processes of the nodes and the mirrors of a machine.
pub struct Children {
    directory: MachineDirectory,
    entropy: Entropy,
    actors: DynamicChildren,
    processes: Mutex<Vec<Arc<ChildProcess>>>,
}

impl Children {
    pub fn new(world: &World, directory: &MachineDirectory, actors: DynamicChildren) -> Children {
        Children {
            directory: directory.clone(),
            entropy: world.entropy.clone(),
            actors,
            processes: Mutex::default(),
        }
    }

    /// Starts and stops children to match `nodes` and `mirrors`.
    ///
    /// Call this regularly, because stopping a process takes several steps.
    pub fn reconcile(&self, nodes: &[MachineNode], mirrors: &[InodeId]) {
        let node_jobs = nodes.iter().cloned().map(Job::Node);
        let mirror_jobs = mirrors.iter().copied().map(Job::Mirror);
        let jobs: Vec<Job> = node_jobs.chain(mirror_jobs).collect();
        let mut processes = self.processes.lock();

        // Stop the processes whose jobs were removed or changed, and continue with those already
        // stopping (`is_retired`). `stop` returns true once a process is gone.
        processes.retain(|process| {
            let is_obsolete = !jobs.contains(&process.job) || process.is_retired();
            let is_gone = is_obsolete && process.stop();
            if is_gone {
                self.actors.remove(&process.name());
            }
            !is_gone
        });

        // Start the missing jobs. Compare only names, so that a changed node starts after its old
        // process is gone.
        for job in jobs {
            if processes.iter().all(|process| process.name() != job.name()) {
                let state = Mutex::new(ProcessState::New);
                let process =
                    Arc::new(ChildProcess { job, directory: self.directory.clone(), state });

                self.actors.add(tree::process_actor(process.clone(), &self.entropy));
                processes.push(process);
            }
        }
    }

    /// Takes the next step to stop the gateways. Returns true once they are gone.
    pub fn stop_gateways(&self) -> bool {
        let processes = self.processes.lock();
        let gateways = processes.iter().filter(|process| process.job.is_gateway());
        gateways.filter(|process| !process.stop()).count() == 0
    }

    /// Returns true if all nodes belong to a local cluster, and none is running or asked to start.
    pub fn are_idle(&self) -> bool {
        let processes = self.processes.lock();
        let mut nodes = processes.iter().filter(|process| process.job.node().is_some()).peekable();

        nodes.peek().is_some() && nodes.all(|node| node.is_idle())
    }

    /// Returns the nodes that do not run, keep exiting, or have stopped sending heartbeats.
    pub fn down(&self) -> BTreeSet<NodeName> {
        let processes = self.processes.lock();
        processes
            .iter()
            .filter(|process| !process.is_healthy())
            .filter_map(|process| Some(process.job.node()?.name))
            .collect()
    }

    /// Returns true if no child process is left.
    pub fn are_stopped(&self) -> bool {
        self.processes.lock().is_empty()
    }

    /// Describes the processes in one line.
    pub fn status(&self) -> String {
        let names = |processes: Vec<&Arc<ChildProcess>>| {
            processes.iter().map(|process| process.name()).collect::<Vec<_>>().join(", ")
        };

        let processes = self.processes.lock();
        let (healthy_processes, down_processes): (Vec<_>, Vec<_>) =
            processes.iter().partition(|process| process.is_healthy());

        if down_processes.is_empty() {
            format!("running: {}", names(healthy_processes))
        } else {
            format!("not running: {}; running: {}", names(down_processes), names(healthy_processes))
        }
    }
}

impl Job {
    fn node(&self) -> Option<&MachineNode> {
        if let Job::Node(node) = self { Some(node) } else { None }
    }

    fn is_gateway(&self) -> bool {
        self.node().is_some_and(|node| node.name.role == Role::Gateway)
    }

    fn name(&self) -> String {
        match self {
            Job::Node(node) => node.name.to_string(),
            Job::Mirror(root) => format!("mirror-{root}"),
        }
    }
}

impl ChildProcess {
    pub fn name(&self) -> String {
        self.job.name()
    }

    /// Starts the process if needed, and watches it. Returns the failure when it exits or cannot
    /// start.
    ///
    /// For a node of a local test cluster, this only logs the failure, and waits for the next
    /// request to start the node.
    pub async fn run(self: Arc<Self>) -> Failure {
        // A restart does not help until the operator mounts another disk.
        while self.has_refused_disk().await {
            sleep(REFUSED_PAUSE).await;
        }

        loop {
            match self.start_if_due().and_then(|()| self.check_exit()) {
                Ok(()) => {}
                Err(failure) if self.is_local() => tracing::info!("{failure}"),
                Err(failure) => return failure,
            }
            self.check_heartbeat();
            sleep(TICK).await;
        }
    }

    /// Returns true for a node that has exited, and whose disk belongs to an earlier release.
    async fn has_refused_disk(&self) -> bool {
        let has_exited = matches!(*self.state.lock(), ProcessState::Down);
        let Some(node) = self.job.node().filter(|_| has_exited) else { return false };
        let Some(data) = self.directory.data_of(node) else { return false };
        let Ok(file) = self.directory.read() else { return false };

        let condition = self.directory.system.probe(data, file.label_of(node), PROBE_TIMEOUT).await;
        matches!(condition, DiskCondition::OfEarlierRelease)
    }

    /// Starts the process if it is new or has exited.
    ///
    /// A node of a local test cluster starts only on request.
    fn start_if_due(&self) -> Result<(), Failure> {
        let mut state = self.state.lock();

        // After a crash, a process must run for a while before it counts as healthy again.
        let probation = match *state {
            ProcessState::Down if !self.is_local() => HEALTHY_AFTER,
            ProcessState::New | ProcessState::Down => Duration::ZERO,
            ProcessState::Running { .. }
            | ProcessState::Stopping { .. }
            | ProcessState::Stopped => return Ok(()),
        };

        // Set `Down` first, so that it remains if the process is not started below.
        *state = ProcessState::Down;
        if self.waits_for_request() {
            return Ok(());
        }

        // Spawn on the runtime's own thread, because the kernel kills a child when the thread that
        // spawned it exits.
        let machine = self.directory.root();
        let process = match &self.job {
            Job::Node(node) => self.directory.system.start(machine, node),
            Job::Mirror(root) => self.directory.system.start_mirror(machine, *root),
        };
        let process = process.map_err(|cause| {
            Failure::other(format_args!("cannot start {}: {cause}", self.name()))
        })?;

        // A local cluster can run an older build, so expect heartbeats there only after the first.
        let silent_ticks = (self.job.is_gateway() && !self.is_local()).then_some(0);
        let healthy_from = Instant::now() + probation;
        *state = ProcessState::Running { process, healthy_from, silent_ticks };
        Ok(())
    }

    /// Fails if the process has exited without being asked to.
    fn check_exit(&self) -> Result<(), Failure> {
        let mut state = self.state.lock();
        let ProcessState::Running { process, .. } = &mut *state else { return Ok(()) };
        let Some(status) = process.exit() else { return Ok(()) };

        *state = ProcessState::Down;
        Err(Failure::other(format_args!("{} exited ({status})", self.name())))
    }

    /// Counts a tick of silence, unless the process has sent a heartbeat.
    fn check_heartbeat(&self) {
        let mut state = self.state.lock();
        let ProcessState::Running { process, silent_ticks, .. } = &mut *state else { return };
        let was_silent = *silent_ticks == Some(SILENT_TICKS_MAX);

        *silent_ticks = if process.take_heartbeat() {
            Some(0)
        } else {
            silent_ticks.map(|ticks| SILENT_TICKS_MAX.min(ticks + 1))
        };

        match (was_silent, *silent_ticks == Some(SILENT_TICKS_MAX)) {
            (false, true) => tracing::error!("{} does not respond", self.name()),
            (true, false) => tracing::info!("{} responds again", self.name()),
            _ => {}
        }
    }

    /// Returns true for a node of a local test cluster. Only those have a home directory.
    fn is_local(&self) -> bool {
        self.job.node().is_some_and(|node| node.home.is_some())
    }

    /// Returns true for a node of a local cluster that has no request to start.
    fn waits_for_request(&self) -> bool {
        let home = self.job.node().and_then(|node| self.directory.home_of(node));
        home.is_some_and(|home| !self.directory.system.has(&home.join(crate::local::START)))
    }

    /// Returns true for a stopped node of a local test cluster that was not asked to start.
    fn is_idle(&self) -> bool {
        matches!(*self.state.lock(), ProcessState::Down) && self.waits_for_request()
    }

    /// Returns true if the process responds or is about to start. After a failure, it must have
    /// run for a while.
    fn is_healthy(&self) -> bool {
        match *self.state.lock() {
            ProcessState::New => true,
            ProcessState::Running { healthy_from, silent_ticks, .. } => {
                healthy_from <= Instant::now() && silent_ticks != Some(SILENT_TICKS_MAX)
            }
            ProcessState::Down | ProcessState::Stopping { .. } | ProcessState::Stopped => false,
        }
    }

    /// Returns true once the service has begun to stop the process for good.
    fn is_retired(&self) -> bool {
        matches!(*self.state.lock(), ProcessState::Stopping { .. } | ProcessState::Stopped)
    }

    /// Takes the next step to stop the process: first SIGTERM, and after a timeout SIGKILL.
    ///
    /// Returns true once the process has exited, or the service has abandoned it.
    fn stop(&self) -> bool {
        let limit = self.job.node().map_or(NODE_STOP_TIMEOUT, |node| stop_time(node.name.role));
        let mut state = self.state.lock();

        // The state stays `Stopped`, unless an arm below sets it to `Stopping`.
        match std::mem::replace(&mut *state, ProcessState::Stopped) {
            ProcessState::New | ProcessState::Down | ProcessState::Stopped => return true,
            ProcessState::Running { mut process, .. } => {
                process.terminate();
                *state = ProcessState::Stopping { process, since: Instant::now() };
            }
            ProcessState::Stopping { mut process, since } => {
                if process.exit().is_some() {
                    return true;
                } else if since.elapsed() > limit + KILL_TIMEOUT {
                    tracing::error!(
                        "{} cannot be killed; its disk is probably hanging",
                        self.name()
                    );
                    return true;
                } else if since.elapsed() > limit {
                    process.kill();
                }
                *state = ProcessState::Stopping { process, since };
            }
        }
        false
    }
}

/// Returns how long a node has to stop before it is killed.
pub fn stop_time(role: Role) -> Duration {
    if role == Role::Gateway { GATEWAY_STOP_TIMEOUT } else { NODE_STOP_TIMEOUT }
}
