//! A simulated machine with its processes: the service, its nodes, and commands.

use super::drive::Drive;
use super::system::{ProcessControl, SimSystem};
use crate::world::disk::Crash;
use crate::world::random::Random;
use crate::world::{Machine, MachineResources};
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::format::build::Build;
use dfs_core::types::id::NodeName;
use dfs_machine::directory::{DEFAULT, MachineDirectory};
use dfs_machine::node::{ServiceDisk, operate};
use dfs_machine::serve::{prepare, serve};
use dfs_machine::{Notes, Program};
use dfs_nodes::Environment;
use dfs_nodes::settings::NodeSettings;
use dfs_supervision::supervisor::TreeStatus;
use dfs_transport::world::{Scope, World};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// The delay before a node notices that its disk is gone, and before the service restarts.
const REACTION_DELAY: Duration = Duration::from_millis(500);
/// The longest time that a process needs to start, in milliseconds.
const START_MS_MAX: u64 = 3_000;

/// A simulated computer that runs the service, its nodes and the operator's commands.
pub struct Host {
    /// Provides the host's address, and is never booted.
    ///
    /// Each process is a separate `Machine` at the same address.
    machine: Machine,
    pub system: Arc<SimSystem>,
    pub directory: MachineDirectory,
    /// True while the service manager keeps the service running.
    pub is_enabled: watch::Sender<bool>,
    /// The service's requests to start node processes.
    starts: tokio::sync::Mutex<mpsc::UnboundedReceiver<(NodeName, Arc<ProcessControl>)>>,
    random: RefCell<Random>,
    /// The number of processes started so far, which makes their names unique.
    processes: Cell<u64>,
    /// The service's latest incarnation.
    pub service: RefCell<Option<ServiceProcess>>,
    /// The number of node processes started on this host, across restarts of the service.
    pub node_starts: Cell<u64>,
}

/// The tasks and the actors of a service.
#[derive(Clone)]
pub struct ServiceProcess {
    pub scope: Scope,
    pub actors: Arc<TreeStatus>,
}

/// A guard that kills a process, with its tasks and sockets, when dropped.
struct ProcessGuard(Arc<Mutex<Machine>>);

impl ProcessGuard {
    /// Boots `machine`. Returns its resources, and a guard that kills it when dropped.
    fn new(machine: Arc<Mutex<Machine>>) -> (MachineResources, ProcessGuard) {
        let resources = machine.lock().boot();
        (resources, ProcessGuard(machine))
    }
}

impl Drop for ProcessGuard {
    fn drop(&mut self) {
        self.0.lock().crash(Crash::Process, || {});
    }
}

impl Host {
    pub fn new(machine: Machine, random: Random) -> Host {
        let (sender, starts) = mpsc::unbounded_channel();
        let system = Arc::new(SimSystem::new(sender));
        let program =
            Program { build: Build::default(), notes: Notes(|text| tracing::info!("{text}")) };

        Host {
            machine,
            directory: MachineDirectory::on(system.clone(), DEFAULT.into(), program),
            system,
            is_enabled: watch::Sender::new(false),
            starts: starts.into(),
            random: random.into(),
            processes: Cell::new(0),
            service: RefCell::default(),
            node_starts: Cell::new(0),
        }
    }

    pub fn name(&self) -> &str {
        self.machine.name()
    }

    pub fn address(&self) -> IpAddr {
        self.machine.address()
    }

    /// Mounts a new disk at `point`, or else at a new directory. Returns that directory.
    pub fn mount(&self, point: Option<&Path>) -> PathBuf {
        let mut state = self.system.state.lock();
        let name = format!("disk{}", state.drives.len() + 1);
        let point = point.map_or_else(|| Path::new("/mnt").join(&name), Path::to_owned);

        // The new disk replaces any disk at this mount point. Its data lives in a simulated machine
        // of its own, at the host's address.
        if let Some(old_drive) = state.drive(&point) {
            old_drive.is_mounted = false;
        }
        let machine = Arc::new(Mutex::new(self.machine.beside(&name)));
        let files = Default::default();
        state.drives.push(Drive {
            machine,
            point: point.clone(),
            is_mounted: true,
            is_broken: false,
            files,
            release: None,
        });

        point
    }

    /// Returns the index in `drives` of the disk that is mounted at `point`.
    pub fn drive_index(&self, point: &Path) -> Option<usize> {
        self.system
            .state
            .lock()
            .drives
            .iter()
            .position(|drive| drive.is_mounted && drive.point == point)
    }

    /// Switches the machine on again after a power cut.
    pub fn restore_power(&self) {
        // First apply the power cut to the disks, which may lose unsynced data.
        for drive in &self.system.state.lock().drives {
            drive.machine.lock().crash(Crash::Power, || {});
        }
        self.system.has_power.send_replace(true);
    }

    /// Runs `work` as a process. Returns `None` if the power fails.
    pub async fn process<T>(&self, name: &str, work: impl AsyncFnOnce(&World) -> T) -> Option<T> {
        self.processes.set(self.processes.get() + 1);
        let machine = self.machine.beside(&format!("{name}-{}", self.processes.get()));
        let (resources, _guard) = ProcessGuard::new(Arc::new(Mutex::new(machine)));

        let mut has_power = self.system.has_power.subscribe();
        let output = tokio::select! {
            biased;
            _ = has_power.wait_for(|has_power| !has_power) => None,
            output = Box::pin(work(&resources.world)) => Some(output),
        };

        // Discard the output if the power failed during the last step of the work.
        if *self.system.has_power.borrow() { output } else { None }
    }

    /// Keeps the service running while it is enabled and the machine has power. Never returns.
    pub async fn run(&self) {
        let mut is_enabled = self.is_enabled.subscribe();
        loop {
            drop(is_enabled.wait_for(|is_enabled| *is_enabled).await);
            self.process("serve", async |world| self.service(world).await).await;
            sleep(REACTION_DELAY).await;
        }
    }

    /// Runs the service and its nodes. The nodes are killed when the service exits.
    async fn service(&self, world: &World) {
        let Ok(file) = prepare(&self.directory) else { return };
        let mut starts = self.starts.lock().await;
        let mut is_enabled = self.is_enabled.subscribe();

        // Discard start requests that the previous incarnation left behind.
        while starts.try_recv().is_ok() {}

        let actors = Arc::new(TreeStatus::default());
        self.service
            .replace(Some(ServiceProcess { scope: world.scope.clone(), actors: actors.clone() }));

        // Signal the service to stop when it is disabled.
        let signal =
            async move || while is_enabled.changed().await.is_ok() && *is_enabled.borrow() {};
        let mut service = Box::pin(serve(world, &self.directory, file, actors, signal));
        let mut nodes = FuturesUnordered::new();

        // Run the service, and a process for each node that it asks to start.
        loop {
            tokio::select! {
                biased;
                _ = &mut service => return,
                Some((name, control)) = starts.recv() => nodes.push(self.node_process(name, control)),
                Some(()) = nodes.next() => {}
            }
        }
    }

    /// Runs a node until it exits or is killed, and records the reason for the service.
    async fn node_process(&self, name: NodeName, control: Arc<ProcessControl>) {
        self.node_starts.set(self.node_starts.get() + 1);

        let exit = tokio::select! {
            biased;
            () = control.killed.notified() => "killed".to_owned(),
            outcome = Box::pin(self.node(name, &control)) => match outcome {
                Ok(()) => "stopped".to_owned(),
                Err(failure) => failure.message,
            },
        };
        *control.exit.lock() = Some(exit);
    }

    /// Starts a node after a random delay, and runs it until it stops or loses its disk.
    async fn node(&self, name: NodeName, control: &ProcessControl) -> Result<(), Failure> {
        let delay = self.random.borrow_mut().within(0..=START_MS_MAX);
        sleep(Duration::from_millis(delay)).await;

        let directory = &self.directory;
        let file = self.directory.read()?;
        let node =
            file.nodes.iter().find(|node| node.name == name).ok_or_else(Failure::interrupted)?;
        let settings =
            directory.settings(&file, node, |sources| NodeSettings::load(name.role, sources))?;
        let disk = ServiceDisk::new(directory.clone(), &settings)?;

        // Returns the simulated machine that holds the node's disk, unless that disk is broken or
        // unmounted.
        let working_drive = || {
            let mut state = self.system.state.lock();
            state
                .drive(&disk.path)
                .filter(|drive| !drive.is_broken)
                .map(|drive| drive.machine.clone())
        };
        let disk_gone = || Failure::new(FailureKind::LocalFile, "the disk is gone");
        let machine = working_drive().ok_or_else(disk_gone)?;

        // Keep the guard outside the closure, so that the process lives until this function
        // returns.
        let mut _process_guard = None;
        let open = |_: &NodeSettings| {
            let identity = directory.identity(name)?;
            let (MachineResources { world, disk, stores }, guard) =
                ProcessGuard::new(machine.clone());
            _process_guard = Some(guard);
            Ok(Environment {
                world,
                identity,
                disk,
                stores,
                build: Build::default(),
                machine: None,
            })
        };

        // Resolves when the disk breaks, or is swapped for another one.
        let disk_loss = async {
            while working_drive().is_some_and(|current_drive| Arc::ptr_eq(&current_drive, &machine))
            {
                sleep(REACTION_DELAY).await;
            }
        };

        tokio::select! {
            biased;
            () = disk_loss => Err(disk_gone()),
            outcome = operate(settings, Some(&disk), None, open, async || control.terminated.notified().await) => outcome,
        }
    }
}
