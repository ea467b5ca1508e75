//! A simulated cluster with fault injection.
//!
//! A failure is excused if an injected fault explains it: for example, a node may exit because its
//! disk failed. Any other failure ends the run.

mod damage;
mod deleted_files;
mod failure_domains;
mod free_space;
mod honest_status;
mod metadata_copy;
mod partition;
mod parts;
mod recovery;
mod speed;

pub use deleted_files::LOST_FILES_ARE_NOTICED;
pub use failure_domains::{Disks, FailureDomains};
pub use free_space::FULL_DISK_BYTES;
pub use honest_status::{KnownDefects, STATUS_IS_HONEST};
pub use metadata_copy::ONE_PROCESS_PER_LOG;

use crate::check::invariant::destroyed_copies::DestroyedCopies;
use crate::check::invariant::{GroundTruth, Invariants, NodeLoad};
use crate::check::oracle::Oracle;
use crate::check::verdict::{AnyError, Failure, Tally, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::inspect::{
    ByteLocation, InspectedNode, InspectionDepth, StoredBackup, read_intact_records,
};
use crate::cluster::task_panic::tasks_of;
use crate::cluster::{Cluster, Member, NodeName, SETTLE_TIMEOUT, Shutdown, User};
use crate::scenario::NO_TASK_IS_LEFT;
use crate::world::disk::{CAPACITY_BYTES_DEFAULT, Crash};
use crate::world::network::{Link, SimNetwork};
use crate::world::offload::WorkDelays;
use crate::world::process::Process;
use crate::world::random::Random;
use crate::world::trace::Trace;
use crate::world::{Machine, MachineSnapshot, SimWorld};
use dfs_core::types::id::Role;
use dfs_engine::chunk_store::inspect::owner;
use dfs_transport::world::{Intensity, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long [`FaultKind::CutSync`] waits for an fsync.
const SYNC_WITHIN: Duration = Duration::from_secs(2);

/// Name of the guarantee that a node exits by itself only if its disk or its store failed.
pub const NODES_STAY: &str = "nodes-stay";

/// Name of the guarantee that actors fail only because of an injected fault.
pub const ACTORS_STAY: &str = "actors-stay";

/// Name of the guarantee that the cluster recovers without help once all faults are over.
pub const RECOVERS: &str = "recovers";

/// Name of the guarantee that a node stops within [`STOP_WITHIN`] of the request.
pub const STOPS: &str = "stops-in-order";

const STOP_WITHIN: Duration = Duration::from_secs(60);

/// Time between two checks while waiting for the cluster to settle.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time between two checks of the invariants in [`TestCluster::check_for`].
pub const CHECK_INTERVAL: Duration = Duration::from_secs(8);

/// A probability of one half, in parts per million.
const HALF_PPM: u32 = 500_000;

/// The probability that a bad sector is in the `STORE` file, in parts per million.
const BAD_STORE_FILE_PPM: u32 = 250_000;

/// The largest jump of a wall clock, in milliseconds: six hours.
const CLOCK_JUMP_MS_MAX: u64 = 6 * 3600 * 1000;
/// The errors of a clock with a wrong date, in days. Certificates are still valid after 60 days.
const WRONG_DATE_DAYS: [i64; 6] = [60, 60, 20 * 365, -60, -2 * 365, -20 * 365];

/// Free space on a metadata node's disk during [`FaultKind::FullDisk`], in bytes.
const NEARLY_FULL_BYTES: u64 = 48 * 1024 * 1024;

/// How many reads fail on a disk with [`FaultKind::FailingReads`], in parts per million.
const FAILING_READS_PPM: u32 = 20_000;

/// How many reads return too few bytes on a disk with [`FaultKind::ShortReads`], in parts per
/// million.
const SHORT_READS_PPM: u32 = 300_000;

/// Maximum number of bits that one [`FaultKind::Rot`] flips.
const ROTTEN_BITS_MAX: u64 = 12;

/// Maximum number of steps that a task takes before a [`FaultKind::TaskPanic`].
const STEPS_BEFORE_PANIC_MAX: u64 = 6;

/// A running cluster with its injected faults and its invariant checks.
pub struct TestCluster {
    /// The nodes and their machines.
    pub cluster: Cluster,
    /// The network between nodes and users.
    pub network: SimNetwork,
    trace: Trace,
    tally: Tally,
    random: Random,
    /// Faults that were injected and not yet undone.
    faults: Vec<Fault>,
    /// Nodes that a fault allows to exit by themselves, until their next start.
    excused: BTreeSet<NodeName>,
    /// Saved disk images, which [`FaultKind::OlderDisk`] restores.
    snapshots: BTreeMap<NodeName, MachineSnapshot>,
    /// Running clones of metadata nodes, each on its own machine.
    clones: BTreeMap<NodeName, Member>,
    /// The addresses of the users, followed by those of the gateways.
    users: Vec<IpAddr>,
    user_processes: Vec<Process>,
    /// Owns the tasks that belong to no machine.
    scope: Scope,
    invariants: Invariants,
    /// The replicas that faults have destroyed.
    losses: DestroyedCopies,
    /// The bytes that [`TestCluster::flip_bit`] has damaged.
    flipped: Vec<(NodeName, ByteLocation)>,
    defects: KnownDefects,
}

impl TestCluster {
    /// Adds fault injection to a running cluster.
    #[must_use]
    pub fn new(world: &SimWorld, cluster: Cluster, users: &[User]) -> TestCluster {
        let gateways = cluster.gateways.iter().map(|gateway| gateway.address());
        let addresses = users.iter().map(User::address).chain(gateways).collect();

        TestCluster {
            cluster,
            network: world.network().clone(),
            trace: world.trace().clone(),
            tally: world.tally().clone(),
            random: world.random("stage"),
            faults: Vec::new(),
            excused: BTreeSet::new(),
            snapshots: BTreeMap::new(),
            clones: BTreeMap::new(),
            users: addresses,
            user_processes: users.iter().map(|user| user.process().clone()).collect(),
            scope: world.scope().clone(),
            invariants: Invariants::new(),
            losses: DestroyedCopies::default(),
            flipped: Vec::new(),
            defects: KnownDefects::default(),
        }
    }

    /// Checks all invariants on the data of every machine.
    ///
    /// Also updates the list of defects that `status` is expected to report.
    ///
    /// # Errors
    /// An invariant does not hold, or a node has exited and no injected fault explains it.
    pub fn check_invariants(&mut self, oracle: &Oracle, depth: InspectionDepth) -> Verdict {
        self.check()?;

        let files = [oracle.acknowledged_files(), oracle.retained_files()].concat();
        let nodes: Vec<InspectedNode> = self.cluster.members().map(InspectedNode::of).collect();
        let peers = (nodes.len() + self.users.len()) as u64;
        let running_nodes = self.cluster.members().filter(|member| member.runs());
        let loads: Vec<NodeLoad> = running_nodes.map(|member| load(member, peers)).collect();

        let truth = GroundTruth { acknowledged: &files, destroyed: &self.losses, loads: &loads };
        self.invariants.check(&nodes, depth, truth, &self.tally)?;
        self.find_defects()
    }

    /// Waits for `time`, and checks the invariants at regular intervals and at the end.
    pub async fn check_for(&mut self, oracle: &Oracle, time: Duration) -> Verdict {
        let end = Instant::now() + time;
        while Instant::now() < end {
            tokio::time::sleep_until(end.min(Instant::now() + CHECK_INTERVAL)).await;
            self.check_invariants(oracle, InspectionDepth::Changes)?;
        }
        Ok(())
    }

    /// Returns the data that the last invariant check read.
    #[must_use]
    pub fn view(&self) -> &crate::cluster::inspect::ClusterView {
        self.invariants.view()
    }

    /// Describes each stored chunk that no file uses.
    ///
    /// # Errors
    /// The data of a node cannot be read.
    pub fn find_garbage(&mut self) -> Result<Vec<String>, Failure> {
        let nodes: Vec<InspectedNode> = self.cluster.members().map(InspectedNode::of).collect();
        self.invariants.find_garbage(&nodes, &self.losses)
    }

    /// Saves an image of a node's disk, for a later [`FaultKind::OlderDisk`] to restore.
    pub fn snapshot(&mut self, node: NodeName) -> Verdict {
        let image = self.machine(node)?.snapshot();
        self.snapshots.insert(node, image);
        Ok(())
    }

    /// Injects a fault into the cluster.
    ///
    /// # Errors
    /// The affected node does not exist, or does not stop in time.
    pub async fn inject(&mut self, fault: Fault) -> Verdict {
        let Fault { kind, node, .. } = fault;
        self.trace.record("fault", format_args!("{fault}"));
        self.tally.fault(kind.name());
        self.faults.push(fault);

        match kind {
            FaultKind::Crash => self.cluster.member_mut(node)?.crash(Crash::Process),
            FaultKind::PowerCut => self.cluster.member_mut(node)?.crash(Crash::Power),
            FaultKind::CutSync => self.cut_sync(node).await?,
            FaultKind::DamagedStores => {
                self.cluster.member_mut(node)?.crash(Crash::Process);
                self.machine(node)?.stores().damage();
            }
            FaultKind::Blackout => {
                for member in self.cluster.members_mut() {
                    member.crash(Crash::Power);
                }
            }
            FaultKind::Stop => self.stop(node).await?,
            FaultKind::Pause | FaultKind::NarrowLink | FaultKind::Starved => {
                self.slow_down(fault)?
            }
            FaultKind::Isolate
            | FaultKind::CutOff
            | FaultKind::Unplug
            | FaultKind::Mute
            | FaultKind::LostReplies => {
                self.disconnect(&fault)?;
            }
            FaultKind::SlowLink => {
                self.network.set_links_of(self.machine(node)?.address(), Some(Link::slow()))
            }
            FaultKind::BadLink => {
                self.network.set_links_of(self.machine(node)?.address(), Some(Link::bad()))
            }
            FaultKind::SlowDisk => self.machine(node)?.set_work_delays(WorkDelays::slow()),
            FaultKind::StallingDisk => self.machine(node)?.set_work_delays(WorkDelays::stalling()),
            FaultKind::SlowSync => {
                let time = Duration::from_millis(self.random.within(250..=1_000));
                self.machine(node)?.disk().set_sync_time(time);
            }
            FaultKind::HungSync => self.machine(node)?.disk().hang_syncs(true),
            // Leave a metadata node a little free space, because it exits when its disk is
            // completely full.
            FaultKind::FullDisk if node.role == Role::Metadata => {
                self.machine(node)?.disk().leave_free(NEARLY_FULL_BYTES)
            }
            FaultKind::FullDisk => self.machine(node)?.disk().set_capacity(0),
            FaultKind::FilledDisk => self.machine(node)?.disk().leave_free(0),
            FaultKind::LostSegment => self.lose_random_segment(node)?,
            FaultKind::FailingSync => {
                self.excused.insert(node);
                let count = u32::try_from(self.random.within(1..=3))?;
                self.machine(node)?.disk().fail_syncs(count);
            }
            FaultKind::FailingReads => {
                self.excused.insert(node);
                self.machine(node)?.disk().fail_reads(FAILING_READS_PPM);
            }
            FaultKind::ShortReads => self.machine(node)?.disk().set_short_reads(SHORT_READS_PPM),
            FaultKind::Rot => self.flip_random_bits(node)?,
            FaultKind::BadSector => self.break_random_sector(node)?,
            FaultKind::ClockJump => {
                let jump = i64::try_from(self.random.within(0..=2 * CLOCK_JUMP_MS_MAX))?;
                self.machine(node)?.jump_clock(jump - i64::try_from(CLOCK_JUMP_MS_MAX)?);
            }
            FaultKind::WrongDate => {
                let days = WRONG_DATE_DAYS[self.random.index(WRONG_DATE_DAYS.len())];
                self.machine(node)?.set_clock_error(days);
            }
            FaultKind::NewAddress => {
                self.stop(node).await?;
                self.cluster.member_mut(node)?.move_to_next_port();
            }
            FaultKind::OlderLog => self.restore_older_log(node)?,
            FaultKind::TaskPanic => self.inject_random_panic(node)?,
            FaultKind::Cloned => self.clone_running(node).await?,
            FaultKind::DeletedFiles => self.delete_files(node).await?,
            FaultKind::RottenSnapshot => self.rot_snapshot(node)?,
            FaultKind::OlderDisk | FaultKind::EmptyDisk => self.replace_disk(kind, node)?,
        }

        Ok(())
    }

    /// Undoes a fault, except for effects that another active fault also causes.
    ///
    /// # Errors
    /// A node does not start again.
    pub async fn undo(&mut self, fault: Fault) -> Verdict {
        let Some(index) = self.faults.iter().position(|active_fault| *active_fault == fault) else {
            return Ok(());
        };
        self.faults.remove(index);
        self.trace.record("heal", format_args!("{fault}"));

        // Handle the faults that can target a user first: slowdowns, and then cut links.
        if fault.kind.affects_users() {
            return self.speed_up(fault);
        }
        let node = fault.node;
        if node.role == Role::Client {
            return self.reconnect();
        }

        let machine = self.machine(node)?;
        match fault.kind {
            kind if kind.stops_node() => self.start(node).await?,
            FaultKind::Blackout => {
                for name in self.cluster.names() {
                    self.start(name).await?;
                }
            }
            FaultKind::Cloned => self.remove_clone(node),
            FaultKind::WrongDate => machine.set_clock_error(0),
            FaultKind::Isolate
            | FaultKind::CutOff
            | FaultKind::Unplug
            | FaultKind::Mute
            | FaultKind::LostReplies => {
                self.reconnect()?;
            }
            FaultKind::SlowLink | FaultKind::BadLink => {
                self.network.set_links_of(machine.address(), None)
            }
            FaultKind::SlowDisk | FaultKind::StallingDisk => {
                machine.set_work_delays(WorkDelays::default())
            }
            FaultKind::SlowSync => machine.disk().set_sync_time(Duration::ZERO),
            FaultKind::HungSync => {
                // Syncs keep hanging if the node has a second fault of this kind.
                machine.disk().hang_syncs(self.has_fault(FaultKind::HungSync, node));
                self.start(node).await?;
            }
            FaultKind::FullDisk | FaultKind::FilledDisk => {
                machine.disk().set_capacity(CAPACITY_BYTES_DEFAULT);
                self.start(node).await?;
            }
            FaultKind::FailingSync => {
                machine.disk().fail_syncs(0);
                self.restart_if_failed(node).await?;
            }
            FaultKind::FailingReads => {
                machine.disk().fail_reads(0);
                self.restart_if_failed(node).await?;
            }
            FaultKind::ShortReads => machine.disk().set_short_reads(0),
            FaultKind::TaskPanic => {
                self.cluster.member(node)?.cancel_panic();
                self.start(node).await?;
            }
            // The other faults leave nothing to undo.
            _ => {}
        }

        Ok(())
    }

    /// Undoes every fault of a node, and starts the node if it is not running.
    ///
    /// # Errors
    /// The node does not start.
    pub async fn recover(&mut self, node: NodeName) -> Verdict {
        for fault in self.faults.clone().into_iter().filter(|fault| fault.node == node) {
            self.undo(fault).await?;
        }
        if node.role == Role::Client { Ok(()) } else { self.start(node).await }
    }

    /// Undoes every fault, and starts every node that is not running.
    ///
    /// # Errors
    /// A node does not start, or has stopped and no injected fault explains it.
    pub async fn recover_all(&mut self) -> Verdict {
        self.trace.record("heal", format_args!("{} faults", self.faults.len()));
        let faults = std::mem::take(&mut self.faults);
        self.network.heal();
        self.run_all_processes();

        for name in self.cluster.names() {
            self.remove_clone(name);
            self.cluster.member(name)?.cancel_panic();

            let machine = self.machine(name)?;
            let slows_disk = |kind| matches!(kind, FaultKind::SlowDisk | FaultKind::StallingDisk);
            if faults.iter().any(|fault| fault.node == name && slows_disk(fault.kind)) {
                machine.set_work_delays(WorkDelays::default());
            }
            if machine.wall_clock().skew_ms() != 0 {
                machine.jump_clock(-machine.wall_clock().skew_ms());
            }

            let disk = machine.disk();
            disk.set_capacity(CAPACITY_BYTES_DEFAULT);
            disk.set_sync_time(Duration::ZERO);
            disk.hang_syncs(false);
            disk.fail_syncs(0);
            disk.fail_reads(0);
            disk.set_short_reads(0);

            self.restart_if_failed(name).await?;
            self.start(name).await?;
        }

        self.excused.clear();
        Ok(())
    }

    /// Allows a node to exit by itself, until its next start.
    pub fn excuse(&mut self, node: NodeName) {
        self.excused.insert(node);
    }

    /// Stops all nodes and users, and checks for failed actors and leaked tasks.
    ///
    /// `tasks_before` is the number of Tokio tasks before the nodes were started.
    ///
    /// # Errors
    /// An actor has failed, or tasks are left.
    pub async fn end(self, users: Vec<User>, tasks_before: usize, shutdown: Shutdown) -> Verdict {
        self.tally.checked(ACTORS_STAY, 1);
        self.tally.checked(NO_TASK_IS_LEFT, 1);
        self.cluster.shut_down(users, tasks_before, shutdown).await
    }

    /// Returns a new random number generator that is derived from the run's seed.
    pub fn fork_random(&mut self) -> Random {
        self.random.fork()
    }

    /// Checks that no node has exited unexpectedly.
    ///
    /// # Errors
    /// A node has exited, and no injected fault explains it.
    pub fn check(&self) -> Verdict {
        self.tally.checked(NODES_STAY, 1);

        let is_excused = |member: &Member| {
            self.excused.contains(&member.name()) || member.has_exited_after_panic()
        };
        for member in self.cluster.members().filter(|member| !is_excused(member)) {
            member.check().map_err(|error| Failure::crash(NODES_STAY, error))?;
        }
        Ok(())
    }

    /// Waits until the cluster is healthy, and returns how long that took.
    ///
    /// Every node must be running and up to date, and every chunk must have all its replicas.
    ///
    /// # Errors
    /// The wait takes longer than [`SETTLE_TIMEOUT`], or a node exits and no injected fault
    /// explains it.
    pub async fn until_healthy(&self, user: &User) -> Result<Duration, AnyError> {
        let start = Instant::now();
        loop {
            self.check()?;
            match self.cluster.find_problem(user).await {
                None => {
                    self.tally.checked(RECOVERS, 1);
                    return Ok(start.elapsed());
                }
                Some(problem) if start.elapsed() > SETTLE_TIMEOUT => {
                    return Err(Failure::liveness(
                        RECOVERS,
                        format!("after {SETTLE_TIMEOUT:?}: {problem}"),
                    )
                    .into());
                }
                Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the simulated machine of a node.
    ///
    /// # Errors
    /// The node does not exist.
    pub fn machine(&self, node: NodeName) -> Result<&Machine, AnyError> {
        Ok(self.cluster.member(node)?.machine())
    }

    fn has_fault(&self, kind: FaultKind, node: NodeName) -> bool {
        self.faults.iter().any(|fault| fault.kind == kind && fault.node == node)
    }

    /// Flips random bits in a storage node's segment files.
    fn flip_random_bits(&mut self, node: NodeName) -> Verdict {
        let bits = u32::try_from(self.random.within(1..=ROTTEN_BITS_MAX))?;
        let disk = self.machine(node)?.disk().clone();
        let old_records = read_intact_records(&disk.durable())?;

        for place in disk.flip_random_bits("segments/", &mut self.random, bits) {
            self.trace.record("rot", format_args!("{node} {} byte {}", place.path, place.offset));
        }

        // Record which replicas this destroyed, so that the invariants tolerate their loss.
        self.losses.record(
            node.id,
            &old_records,
            &read_intact_records(&*disk.durable_copy().mount())?,
        );
        Ok(())
    }

    /// Crashes a storage node, and makes a page of a segment or of its `STORE` file unreadable.
    fn break_random_sector(&mut self, node: NodeName) -> Verdict {
        let crash = if self.random.chance(HALF_PPM) { Crash::Power } else { Crash::Process };
        self.cluster.member_mut(node)?.crash(crash);
        let disk = self.machine(node)?.disk().clone();
        let old_records = read_intact_records(&disk.durable())?;

        let prefix = if self.random.chance(BAD_STORE_FILE_PPM) { "STORE" } else { "segments/" };
        if let Some((path, offset)) = disk.break_random_page(prefix, &mut self.random) {
            self.trace.record("unreadable", format_args!("{node} {path} byte {offset}"));
        }

        // Record which replicas this destroyed, so that the invariants tolerate their loss.
        self.losses.record(
            node.id,
            &old_records,
            &read_intact_records(&*disk.durable_copy().mount())?,
        );
        Ok(())
    }

    /// Cuts a node's power and wipes its disk.
    ///
    /// For [`FaultKind::OlderDisk`], restores the saved image instead if there is one.
    fn replace_disk(&mut self, kind: FaultKind, node: NodeName) -> Verdict {
        self.cluster.member_mut(node)?.crash(Crash::Power);
        let machine = self.machine(node)?;
        let old_records = read_intact_records(&machine.disk().durable())?;
        let old_backup = StoredBackup::newest(machine.disk());

        match self.snapshots.get(&node) {
            Some(image) if kind == FaultKind::OlderDisk => machine.restore(image),
            _ => machine.wipe(),
        }

        let new_records = read_intact_records(&machine.disk().durable())?;
        let lost_count = self.losses.record(node.id, &old_records, &new_records);
        if let Some(backup) = old_backup {
            self.losses.record_backup(node.id, backup);
        }
        self.trace.record("destroyed", format_args!("{node} loses {lost_count} chunks"));

        // The old image has older votes, which the invariants must not report as a violation.
        if kind == FaultKind::OlderDisk && node.role == Role::Metadata {
            self.invariants.forget_votes();
        }
        Ok(())
    }

    /// Makes a random task of a node panic, at once or in the middle of its work.
    fn inject_random_panic(&mut self, node: NodeName) -> Verdict {
        let tasks = tasks_of(node.role);
        let task = tasks[self.random.within(0..=tasks.len() as u64 - 1) as usize];
        let steps = if self.random.chance(HALF_PPM) {
            0
        } else {
            self.random.within(1..=STEPS_BEFORE_PANIC_MAX)
        };

        // Stay within the supervisor's restart budget, so that a node that exhausts it always
        // indicates a bug.
        let member = self.cluster.member_mut(node)?;
        if member.injected_panics() < Intensity::DEFAULT.restarts as u64 {
            self.trace.record("panic", format_args!("{node} {task} after {steps} steps"));
            member.inject_panic(task, u32::try_from(steps)?);
        }
        Ok(())
    }

    /// Cuts a machine's power during its next fsync, or after [`SYNC_WITHIN`] if none happens.
    async fn cut_sync(&mut self, node: NodeName) -> Verdict {
        let member = self.cluster.member_mut(node)?;
        let _ = timeout(SYNC_WITHIN, member.machine().disk().stop_in_next_sync()).await;
        member.crash(Crash::Power);
        Ok(())
    }

    /// Stops a node gracefully if possible. Fails if that takes longer than [`STOP_WITHIN`].
    async fn stop(&mut self, node: NodeName) -> Verdict {
        let is_stuck =
            self.has_fault(FaultKind::Pause, node) || self.has_fault(FaultKind::HungSync, node);
        let member = self.cluster.member_mut(node)?;
        if is_stuck {
            // A process cannot stop gracefully while it is paused or its disk hangs.
            member.crash(Crash::Process);
            return Ok(());
        }

        self.tally.checked(STOPS, 1);
        let result = timeout(STOP_WITHIN, member.stop()).await;
        Ok(result.map_err(|_| {
            Failure::liveness(STOPS, format!("{node} did not stop within {STOP_WITHIN:?}"))
        })?)
    }

    /// Starts a node, unless it is already running or another fault keeps it down.
    async fn start(&mut self, node: NodeName) -> Verdict {
        let keeps_down = |fault: &Fault| match fault.kind {
            FaultKind::Blackout => true,
            FaultKind::HungSync | FaultKind::FailingSync | FaultKind::FailingReads => {
                fault.node == node
            }
            kind => kind.stops_node() && fault.node == node,
        };
        let is_disk_full = self.has_fault(FaultKind::FullDisk, node)
            || self.has_fault(FaultKind::FilledDisk, node);
        // A storage node cannot create its store on a full disk.
        let lacks_store = node.role == Role::Storage
            && matches!(owner(&self.machine(node)?.disk().durable()), Ok(None));
        if self.faults.iter().any(keeps_down) || (is_disk_full && lacks_store) {
            return Ok(());
        }

        // A node that exited after a panic still counts as running until its machine is switched
        // off.
        let member = self.cluster.member_mut(node)?;
        if member.has_exited_after_panic() {
            member.crash(Crash::Process);
        }

        if !member.runs() {
            self.trace.record("start", format_args!("{node}"));
            self.excused.remove(&node);
            let result = member.start().await;
            result.map_err(|error| {
                Failure::crash(NODES_STAY, format!("{node} does not start: {error}"))
            })?;
        }
        Ok(())
    }

    /// Restarts a node that exited because its disk failed.
    ///
    /// In half of the cases, its machine loses power first.
    async fn restart_if_failed(&mut self, node: NodeName) -> Verdict {
        // Skip a node that had no fault that allows it to exit.
        if !self.excused.contains(&node) {
            return Ok(());
        }

        let loses_power = self.random.chance(HALF_PPM);
        let member = self.cluster.member_mut(node)?;
        if let Err(error) = member.check() {
            self.trace.record("ended", format_args!("{error}"));
            member.crash(if loses_power { Crash::Power } else { Crash::Process });
        } else if member.runs() && node.role == Role::Metadata {
            // Restart the node anyway: its store has failed, even if it has not noticed yet.
            member.crash(Crash::Process);
        }

        self.start(node).await
    }
}

/// Returns a running node's load, for the `bounded-queues` invariant.
fn load(member: &Member, peers: u64) -> NodeLoad {
    let machine = member.machine();
    NodeLoad {
        name: member.name(),
        peers,
        tasks: machine.task_count() as u64,
        queued_jobs: machine.offload().most_queued(),
    }
}
