//! The simulated world: a network and machines, all determined by one seed.
//!
//! A [`Machine`] outlives its processes: it keeps its address, wall clock, disk and key-value stores. Each boot returns
//! new [`MachineResources`]. A crash first disables these resources, so that destructors can neither send nor write,
//! and then kills the tasks.

pub(crate) mod clock;
pub mod disk;
pub mod key_value;
pub(crate) mod network;
pub mod offload;
pub(crate) mod process;
pub mod random;
pub(crate) mod trace;

use crate::check::verdict::Tally;
use crate::world::clock::SimWallClock;
use crate::world::disk::{Crash, SimDisk};
use crate::world::key_value::ModelStores;
use crate::world::network::{Host, Link, SimNetwork};
use crate::world::offload::{SimOffload, WorkDelays};
use crate::world::process::Process;
use crate::world::random::{Random, Seed, SeededEntropy};
use crate::world::trace::Trace;
use dfs_engine::disk::Disk;
use dfs_engine::key_value::KeyValueStores;
use dfs_transport::world::{Entropy, Scope, World};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Settings that the links and machines of a simulated world have at first. Faults can change them during a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorldSettings {
    /// Settings of all network links that have no setting of their own.
    pub link: Link,
    /// How long blocking work, such as disk access, takes on every machine.
    pub work: WorkDelays,
    /// How long a scenario without a fixed end runs. `None` means the scenario's own default.
    pub length: Option<Duration>,
}

/// A simulated network and the machines on it.
#[derive(Debug)]
pub struct SimWorld {
    seed: Seed,
    settings: WorldSettings,
    trace: Trace,
    scope: Scope,
    network: SimNetwork,
    tally: Tally,
    machines: u32,
}

impl SimWorld {
    /// Creates a world without machines. Call this function inside a runtime with paused time.
    pub fn new(seed: u64, settings: WorldSettings, trace: Trace) -> SimWorld {
        let seed = Seed::new(seed);
        let scope = Scope::new("simulation", Arc::new(SimOffload::new(seed.fork("simulation"), settings.work)));
        let network = SimNetwork::new(&scope, seed.fork("network"), settings.link, trace.clone());
        SimWorld { seed, settings, trace, scope, network, tally: Tally::default(), machines: 0 }
    }

    /// Adds a machine. The machine is switched off.
    ///
    /// # Panics
    /// If the network has no free address.
    pub fn add_machine(&mut self, name: &str) -> Machine {
        self.machines += 1;
        let [_, second, third, fourth] = self.machines.to_be_bytes();
        assert!(self.machines < 1 << 24, "the network has an address for each machine");
        let seed = self.seed.fork(name);
        let disk = SimDisk::new(seed.fork("disk"));
        Machine {
            name: name.to_owned(),
            address: IpAddr::V4(Ipv4Addr::new(10, second, third, fourth)),
            seed,
            boots: 0,
            random: seed.fork("crashes").random(),
            wall_clock: SimWallClock::new(self.trace.start()),
            disk: disk.clone(),
            stores: ModelStores::default(),
            offload: SimOffload::new(seed.fork("work"), self.settings.work).with_disk(disk),
            network: self.network.clone(),
            trace: self.trace.clone(),
            running: None,
        }
    }

    /// Returns the random number stream of a scenario for `label`. Streams with different labels are independent.
    pub fn random(&self, label: &str) -> Random {
        self.seed.fork("scenario").fork(label).random()
    }

    /// Returns how long a scenario without a fixed end runs, if that was specified.
    pub fn length(&self) -> Option<Duration> {
        self.settings.length
    }

    pub fn network(&self) -> &SimNetwork {
        &self.network
    }

    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Returns the counts of what was done and checked during the run.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Returns the owner of all tasks that belong to no machine.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }
}

/// A simulated machine, running or switched off.
#[derive(Debug)]
pub struct Machine {
    name: String,
    address: IpAddr,
    seed: Seed,
    boots: u64,
    random: Random,
    wall_clock: SimWallClock,
    disk: SimDisk,
    stores: ModelStores,
    offload: SimOffload,
    network: SimNetwork,
    trace: Trace,
    running: Option<(Host, Process)>,
}

/// What software can use on a machine, from boot until the machine stops.
#[derive(Clone)]
pub struct MachineResources {
    /// Provides tasks, clocks, randomness and sockets.
    pub world: World,
    /// The data directory on the machine's disk.
    pub disk: Arc<dyn Disk>,
    pub stores: Arc<dyn KeyValueStores>,
}

/// The durable data of a machine at one moment.
#[derive(Clone, Debug)]
pub struct MachineSnapshot {
    disk: SimDisk,
    stores: ModelStores,
}

impl MachineSnapshot {
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }
}

impl Machine {
    /// Returns an empty machine that is switched off, for a copy of this one. All copies of a machine have the same
    /// address, which no other machine has. Their random numbers depend on `number`.
    pub fn duplicate(&self, number: u64) -> Machine {
        let IpAddr::V4(address) = self.address else { unreachable!("machines have IPv4 addresses") };
        let [_, second, third, fourth] = address.octets();
        let address = IpAddr::V4(Ipv4Addr::new(11, second, third, fourth));
        Machine { name: format!("{}-copy", self.name), address, ..self.beside(&format!("copy {number}")) }
    }

    /// Returns another process with a disk of its own at the address of this machine. It is switched off.
    pub fn beside(&self, label: &str) -> Machine {
        let seed = self.seed.fork(label);
        let disk = SimDisk::new(seed.fork("disk"));
        Machine {
            name: format!("{}/{label}", self.name),
            address: self.address,
            seed,
            boots: 0,
            random: seed.fork("crashes").random(),
            wall_clock: SimWallClock::new(self.trace.start()),
            disk: disk.clone(),
            stores: ModelStores::default(),
            offload: SimOffload::new(seed.fork("work"), WorkDelays::default()).with_disk(disk),
            network: self.network.clone(),
            trace: self.trace.clone(),
            running: None,
        }
    }

    /// Switches the machine on. Returns what its software can use.
    ///
    /// # Panics
    /// If the machine is already running.
    pub fn boot(&mut self) -> MachineResources {
        assert!(self.running.is_none(), "{} is running", self.name);
        self.boots += 1;
        self.trace.record("boot", format_args!("{} boot {}", self.name, self.boots));
        let host = self.network.host(self.address);
        let scope = Scope::new(self.name.as_str(), Arc::new(self.offload.clone()));
        self.running = Some((host.clone(), Process::new(scope.clone())));
        let entropy = SeededEntropy::new(self.seed.fork("entropy").fork(&self.boots.to_string()));
        MachineResources {
            world: World {
                scope,
                wall_clock: Arc::new(self.wall_clock.clone()),
                entropy: Entropy::new(entropy),
                network: Arc::new(host),
            },
            disk: self.disk.mount(),
            stores: self.stores.mount(),
        }
    }

    /// Stops the machine at once. If the machine is already off, a power cut still loses unsynced data.
    ///
    /// `kill_root` stops what does not end with the machine's tasks, such as a root actor. It runs when the machine can
    /// no longer send or write. The tasks end when the runtime polls them next.
    pub fn crash(&mut self, crash: Crash, kill_root: impl FnOnce()) {
        self.trace.record("crash", format_args!("{} {crash:?}", self.name));
        let running = self.running.take();
        if let Some((host, _)) = &running {
            host.fence();
        }
        self.disk.crash(crash, &mut self.random);
        self.stores.crash(crash, &mut self.random);
        kill_root();
        if let Some((_, process)) = running {
            process.end_starvation();
            process.scope().kill();
        }
    }

    /// Suspends the machine as SIGSTOP does: tasks and blocking jobs stop, and sockets only buffer incoming packets.
    ///
    /// The message loops of actors belong to the library ractor and keep running. That has little effect, because only
    /// tasks use the network and the disk.
    pub fn pause(&self) {
        if let Some(process) = self.process() {
            self.trace.record("pause", format_args!("{}", self.name));
            process.set_suspended(true);
        }
    }

    /// Resumes a machine that was suspended.
    pub fn resume(&self) {
        if let Some(process) = self.process() {
            self.trace.record("resume", format_args!("{}", self.name));
            process.set_suspended(false);
        }
    }

    pub fn is_paused(&self) -> bool {
        self.process().is_some_and(Process::is_suspended)
    }

    /// Returns the process of a running machine.
    pub fn process(&self) -> Option<&Process> {
        self.running.as_ref().map(|(_, process)| process)
    }

    /// Copies the machine's durable data: the data that no power cut can remove.
    pub fn snapshot(&self) -> MachineSnapshot {
        self.trace.record("snapshot", format_args!("{}", self.name));
        MachineSnapshot { disk: self.disk.durable_copy(), stores: self.stores.durable_copy() }
    }

    /// Replaces the machine's data with a snapshot of this machine or of another one.
    ///
    /// # Panics
    /// If the machine is running.
    pub fn restore(&self, snapshot: &MachineSnapshot) {
        assert!(self.running.is_none(), "{} is running", self.name);
        self.trace.record("restore", format_args!("{}", self.name));
        self.disk.restore(&snapshot.disk);
        self.stores.restore(&snapshot.stores);
    }

    /// Deletes all data of the machine.
    ///
    /// # Panics
    /// If the machine is running.
    pub fn wipe(&self) {
        self.restore(&MachineSnapshot { disk: SimDisk::new(Seed::new(0)), stores: ModelStores::default() });
    }

    /// Changes how long blocking work takes on this machine.
    pub fn set_work_delays(&self, delays: WorkDelays) {
        self.trace.record("work", format_args!("{} {delays:?}", self.name));
        self.offload.set_delays(delays);
    }

    /// Moves the machine's wall clock forward (positive) or back (negative) by this many milliseconds.
    pub fn jump_clock(&self, ms: i64) {
        self.wall_clock.jump_ms(ms);
        self.trace.record("clock", format_args!("{} {ms:+} ms, {:+} ms in all", self.name, self.wall_clock.skew_ms()));
    }

    /// Returns the number of the machine's tasks that have not ended.
    pub fn task_count(&self) -> usize {
        self.process().map_or(0, |process| process.scope().task_count())
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn address(&self) -> IpAddr {
        self.address
    }

    pub fn socket_address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.address, port)
    }

    pub fn wall_clock(&self) -> &SimWallClock {
        &self.wall_clock
    }

    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    pub fn stores(&self) -> &ModelStores {
        &self.stores
    }

    /// Returns the simulated workers that run the machine's blocking jobs.
    pub fn offload(&self) -> &SimOffload {
        &self.offload
    }
}

impl std::fmt::Debug for MachineResources {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MachineResources").field("world", &self.world).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_engine::key_value::{Batch, Durability};
    use quinn::udp::{RecvMeta, Transmit};
    use std::io::IoSliceMut;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_crash_keeps_durable_data_and_ends_tasks() {
        let mut world = SimWorld::new(1, WorldSettings::default(), Trace::new(None));
        let mut machine = world.add_machine("m");
        let booted = machine.boot();
        booted.disk.open("file", true).unwrap();
        booted.disk.sync_directory("").unwrap();
        let store = booted.stores.open("s").unwrap();
        let mut batch = Batch::new();
        batch.put("key", "value");
        store.commit(batch, Durability::Synced).unwrap();
        let task = booted.world.scope.spawn_request(std::future::pending::<()>());
        booted.world.network.bind(machine.socket_address(9)).unwrap();

        let mut order = Vec::new();
        machine.crash(Crash::Power, || {
            order.push(
                booted.disk.open("late", true).is_err() && booted.world.network.bind(([0, 0, 0, 0], 0).into()).is_err(),
            );
        });
        assert_eq!(order, [true], "the machine is fenced before its tasks are killed");
        assert!(task.await.is_err());
        assert_eq!(booted.world.scope.task_count(), 0);

        let again = machine.boot();
        assert_eq!(again.disk.list("").unwrap(), ["file"]);
        assert_eq!(again.stores.open("s").unwrap().get(b"key").unwrap().unwrap(), b"value");
        assert_ne!(again.world.entropy.number(), booted.world.entropy.number());
        again.world.network.bind(machine.socket_address(9)).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_machine_does_nothing_but_buffer_packets() {
        let mut world = SimWorld::new(1, WorldSettings::default(), Trace::new(None));
        let (mut one, mut other) = (world.add_machine("one"), world.add_machine("other"));
        let (booted, peer) = (one.boot(), other.boot());
        let socket = booted.world.network.bind(one.socket_address(9)).unwrap();
        let sender = peer.world.network.bind(other.socket_address(9)).unwrap();
        let (received, worked) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
        let count = received.clone();
        booted.world.scope.spawn_request(async move {
            let (mut buffer, mut metas) = ([0; 2048], [RecvMeta::default()]);
            loop {
                let mut next = [IoSliceMut::new(&mut buffer)];
                std::future::poll_fn(|cx| socket.poll_recv(cx, &mut next, &mut metas)).await.unwrap();
                count.fetch_add(1, Ordering::Relaxed);
            }
        });
        let (worker, count) = (booted.world.scope.worker(dfs_core::task::TaskName::ChunkWrites), worked.clone());
        one.pause();
        assert!(one.is_paused() && !other.is_paused());
        worker.post(move || count.fetch_add(1, Ordering::Relaxed), |_| {});
        for _ in 0..3 {
            let destination = one.socket_address(9);
            let packet = Transmit { destination, ecn: None, contents: b"packet", segment_size: None, src_ip: None };
            sender.try_send(&packet).unwrap();
        }
        sleep(Duration::from_secs(60)).await;
        let counts = || (received.load(Ordering::Relaxed), worked.load(Ordering::Relaxed));
        let delivered = world.network().delivered_bytes(other.address(), one.address());
        assert_eq!((counts(), delivered), ((0, 0), 3 * 6));
        one.resume();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(counts(), (3, 1));
        one.pause();
        one.crash(Crash::Process, || {});
        assert!(!one.is_paused());
        one.boot().world.scope.spawn_request(async {}).await.expect("a pause ends with a crash");
    }

    fn put(booted: &MachineResources, key: &str) {
        booted.disk.open(key, true).unwrap().sync_data().unwrap();
        booted.disk.sync_directory("").unwrap();
        let mut batch = Batch::new();
        batch.put(key, "");
        booted.stores.open("s").unwrap().commit(batch, Durability::Synced).unwrap();
    }

    fn has(booted: &MachineResources, key: &str) -> [bool; 2] {
        let store = booted.stores.open("s").unwrap();
        [booted.disk.open(key, false).is_ok(), store.get(key.as_bytes()).unwrap().is_some()]
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_that_is_off_can_be_restored_or_wiped() {
        let mut world = SimWorld::new(1, WorldSettings::default(), Trace::new(None));
        let mut machine = world.add_machine("m");
        put(&machine.boot(), "old");
        let snapshot = machine.snapshot();
        machine.crash(Crash::Process, || {});
        let booted = machine.boot();
        put(&booted, "new");
        assert_eq!([has(&booted, "old"), has(&booted, "new")], [[true; 2]; 2]);
        machine.crash(Crash::Process, || {});
        machine.restore(&snapshot);
        let booted = machine.boot();
        assert_eq!([has(&booted, "old"), has(&booted, "new")], [[true; 2], [false; 2]]);
        machine.crash(Crash::Process, || {});
        machine.wipe();
        assert_eq!(has(&machine.boot(), "old"), [false; 2]);
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "m is running")]
    async fn a_running_machine_cannot_be_wiped() {
        let mut world = SimWorld::new(1, WorldSettings::default(), Trace::new(None));
        let mut machine = world.add_machine("m");
        machine.boot();
        machine.wipe();
    }
}
