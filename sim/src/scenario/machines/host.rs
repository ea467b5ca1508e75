//! A simulated machine with its processes: the service, its nodes, and commands.

use super::drive::Drive;
use super::system::{ProcessControl, SimSystem};
use crate::world::disk::Crash;
use crate::world::random::Random;
use crate::world::{Machine, MachineResources};
use dfs_client::failure::{Failure, FailureKind};
use dfs_core::build::Build;
use dfs_core::id::NodeName;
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

/// How soon a node ends when its disk is gone, and how soon the service is started again.
const REACTION: Duration = Duration::from_millis(500);
/// The longest time that a process needs to start, in milliseconds.
const START_MS_MAX: u64 = 3_000;

pub struct Host {
    /// Only provides the address, and never runs. Each process is a separate `Machine` at the same address.
    machine: Machine,
    pub system: Arc<SimSystem>,
    pub directory: MachineDirectory,
    /// True while the service manager keeps the service running.
    pub is_enabled: watch::Sender<bool>,
    starts: tokio::sync::Mutex<mpsc::UnboundedReceiver<(NodeName, Arc<ProcessControl>)>>,
    random: RefCell<Random>,
    processes: Cell<u64>,
    /// The newest process of the service.
    pub service: RefCell<Option<ServiceProcess>>,
    /// The number of processes that all services have started for nodes.
    pub node_starts: Cell<u64>,
}

/// The tasks and the actors of a service.
#[derive(Clone)]
pub struct ServiceProcess {
    pub scope: Scope,
    pub actors: Arc<TreeStatus>,
}

/// Ends the tasks and sockets of a process when it is dropped.
struct Booted(Arc<Mutex<Machine>>);

impl Booted {
    fn new(machine: Arc<Mutex<Machine>>) -> (MachineResources, Booted) {
        let resources = machine.lock().boot();
        (resources, Booted(machine))
    }
}

impl Drop for Booted {
    fn drop(&mut self) {
        self.0.lock().crash(Crash::Process, || {});
    }
}

impl Host {
    pub fn new(machine: Machine, random: Random) -> Host {
        let (sender, starts) = mpsc::unbounded_channel();
        let system = Arc::new(SimSystem::new(sender));
        let program = Program { build: Build::default(), notes: Notes(|text| tracing::info!("{text}")) };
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
        state.drive(&point).into_iter().for_each(|old| old.is_mounted = false);
        let (machine, files) = (Arc::new(Mutex::new(self.machine.beside(&name))), Default::default());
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
    pub fn place_of(&self, point: &Path) -> Option<usize> {
        self.system.state.lock().drives.iter().position(|drive| drive.is_mounted && drive.point == point)
    }

    /// Switches the machine on again after a power cut.
    pub fn restore_power(&self) {
        self.system.state.lock().drives.iter().for_each(|drive| drive.machine.lock().crash(Crash::Power, || {}));
        self.system.has_power.send_replace(true);
    }

    /// Runs `work` as a process. Returns `None` if the power fails.
    pub async fn process<T>(&self, name: &str, work: impl AsyncFnOnce(&World) -> T) -> Option<T> {
        self.processes.set(self.processes.get() + 1);
        let machine = self.machine.beside(&format!("{name}-{}", self.processes.get()));
        let (resources, _booted) = Booted::new(Arc::new(Mutex::new(machine)));
        let mut has_power = self.system.has_power.subscribe();
        let done = tokio::select! {
            biased;
            _ = has_power.wait_for(|has_power| !has_power) => None,
            done = Box::pin(work(&resources.world)) => Some(done),
        };
        done.filter(|_| *self.system.has_power.borrow())
    }

    /// Keeps the service running while it is enabled, and the machine has power. Never returns.
    pub async fn run(&self) {
        let mut is_enabled = self.is_enabled.subscribe();
        loop {
            drop(is_enabled.wait_for(|is_enabled| *is_enabled).await);
            self.process("serve", async |world| self.service(world).await).await;
            sleep(REACTION).await;
        }
    }

    /// Runs the service and its nodes, which end with it.
    async fn service(&self, world: &World) {
        let Ok(file) = prepare(&self.directory) else { return };
        let (mut starts, mut is_enabled) = (self.starts.lock().await, self.is_enabled.subscribe());
        while starts.try_recv().is_ok() {}

        let actors = Arc::new(TreeStatus::default());
        self.service.replace(Some(ServiceProcess { scope: world.scope.clone(), actors: actors.clone() }));

        let signal = async move || while is_enabled.changed().await.is_ok() && *is_enabled.borrow() {};
        let (mut service, mut nodes) =
            (Box::pin(serve(world, &self.directory, file, actors, signal)), FuturesUnordered::new());
        loop {
            tokio::select! {
                biased;
                _ = &mut service => return,
                Some((name, control)) = starts.recv() => nodes.push(self.node_process(name, control)),
                Some(()) = nodes.next() => {}
            }
        }
    }

    async fn node_process(&self, name: NodeName, control: Arc<ProcessControl>) {
        self.node_starts.set(self.node_starts.get() + 1);

        let exit = tokio::select! {
            biased;
            () = control.killed.notified() => "killed".to_owned(),
            ended = Box::pin(self.node(name, &control)) => ended.map_or_else(|failure| failure.message, |()| "stopped".to_owned()),
        };
        *control.exit.lock() = Some(exit);
    }

    async fn node(&self, name: NodeName, control: &ProcessControl) -> Result<(), Failure> {
        let delay = self.random.borrow_mut().within(0..=START_MS_MAX);
        sleep(Duration::from_millis(delay)).await;
        let (directory, file) = (&self.directory, self.directory.read()?);
        let node = file.nodes.iter().find(|node| node.name == name).ok_or_else(Failure::interrupted)?;
        let settings = directory.settings((&file, node), |sources| NodeSettings::load(name.role, sources))?;
        let disk = ServiceDisk::new(directory.clone(), &settings)?;
        let working = || {
            let mut state = self.system.state.lock();
            state.drive(&disk.path).filter(|drive| !drive.is_broken).map(|drive| drive.machine.clone())
        };
        let gone = || Failure::new(FailureKind::LocalFile, "the disk is gone");
        let (machine, mut _booted) = (working().ok_or_else(gone)?, None);
        let open = |_: &NodeSettings| {
            let identity = directory.identity(name)?;
            let (MachineResources { world, disk, stores }, booted) = Booted::new(machine.clone());
            _booted = Some(booted);
            Ok(Environment { world, identity, disk, stores, build: Build::default(), machine: None })
        };
        let lose_disk = async {
            while working().is_some_and(|present| Arc::ptr_eq(&present, &machine)) {
                sleep(REACTION).await;
            }
        };
        tokio::select! {
            biased;
            () = lose_disk => Err(gone()),
            ended = operate(settings, Some(&disk), None, open, async || control.terminated.notified().await) => ended,
        }
    }
}
