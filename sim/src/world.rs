//! The simulated world: a network and machines, all determined by one seed.
//!
//! A [`Machine`] outlives its processes: it keeps its address, wall clock, disk and key-value
//! stores. Each boot returns new [`MachineResources`]. A crash first disables these resources, so
//! that destructors can neither send nor write, and then kills the tasks.

pub(crate) mod clock;
pub mod disk;
pub mod key_value;
pub(crate) mod meter;
pub(crate) mod network;
pub mod nonce;
pub mod offload;
pub(crate) mod process;
pub(crate) mod provider;
pub mod random;
pub(crate) mod receiver;
pub(crate) mod trace;

use crate::check::verdict::Tally;
use crate::world::clock::SimWallClock;
use crate::world::disk::{Crash, SimDisk};
use crate::world::key_value::ModelStores;
use crate::world::network::{Host, Link, SimNetwork};
use crate::world::nonce::UsedNonces;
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

/// The initial settings of a world's links and machines. Faults can change them during a run.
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
    nonces: UsedNonces,
    /// Number of machines so far. A machine's address is derived from its number.
    machines: u32,
}

impl SimWorld {
    /// Creates a world without machines. Call this function inside a runtime with paused time.
    pub fn new(seed: u64, settings: WorldSettings, trace: Trace) -> SimWorld {
        let seed = Seed::new(seed);
        let scope = Scope::new(
            "simulation",
            Arc::new(SimOffload::new(seed.fork("simulation"), settings.work)),
        );
        let network = SimNetwork::new(&scope, seed.fork("network"), settings.link, trace.clone());
        SimWorld {
            seed,
            settings,
            trace,
            scope,
            network,
            tally: Tally::default(),
            nonces: UsedNonces::default(),
            machines: 0,
        }
    }

    /// Adds a machine that is switched off.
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
            nonces: self.nonces.clone(),
            running: None,
        }
    }

    /// Returns a scenario's random stream for `label`. Different labels give independent streams.
    pub fn random(&self, label: &str) -> Random {
        self.seed.fork("scenario").fork(label).random()
    }

    /// Returns how long a scenario without a fixed end runs, if that was specified.
    pub fn length(&self) -> Option<Duration> {
        self.settings.length
    }

    /// Returns the network that connects all machines.
    pub fn network(&self) -> &SimNetwork {
        &self.network
    }

    /// Returns the trace of this run.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Returns the run's counters of operations, faults and checks.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Returns the keys and nonces with which the machines have encrypted.
    pub fn nonces(&self) -> &UsedNonces {
        &self.nonces
    }

    /// Returns the scope that owns all tasks outside of machines.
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
    /// Decides which unsynced data a power cut loses.
    random: Random,
    wall_clock: SimWallClock,
    disk: SimDisk,
    stores: ModelStores,
    offload: SimOffload,
    network: SimNetwork,
    trace: Trace,
    nonces: UsedNonces,
    /// The current boot's network access and process. `None` while the machine is off.
    running: Option<(Host, Process)>,
}

/// The resources that a machine's software can use, from boot until the machine stops.
#[derive(Clone)]
pub struct MachineResources {
    /// Provides tasks, clocks, randomness and sockets.
    pub world: World,
    /// The data directory on the machine's disk.
    pub disk: Arc<dyn Disk>,
    /// The machine's key-value stores.
    pub stores: Arc<dyn KeyValueStores>,
}

/// The durable data of a machine at one moment.
#[derive(Clone, Debug)]
pub struct MachineSnapshot {
    disk: SimDisk,
    stores: ModelStores,
}

impl MachineSnapshot {
    /// Returns the disk as it was when the snapshot was taken.
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }
}

impl Machine {
    /// Returns an empty, switched-off machine on which a copy of this one can run.
    ///
    /// All copies of a machine share one address, which no other machine has. `number` determines
    /// the copy's random numbers.
    pub fn duplicate(&self, number: u64) -> Machine {
        let IpAddr::V4(address) = self.address else {
            unreachable!("machines have IPv4 addresses")
        };
        // Machines are in 10.0.0.0/8, and their copies in 11.0.0.0/8.
        let [_, second, third, fourth] = address.octets();
        let address = IpAddr::V4(Ipv4Addr::new(11, second, third, fourth));

        Machine {
            name: format!("{}-copy", self.name),
            address,
            ..self.beside(&format!("copy {number}"))
        }
    }

    /// Returns a switched-off machine with the same address as this one, but its own disk.
    ///
    /// It models a second process on the same host.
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
            nonces: self.nonces.clone(),
            running: None,
        }
    }

    /// Switches the machine on, and returns the resources for this boot.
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

        let seed = self.seed.fork("entropy").fork(&self.boots.to_string());
        let entropy = SeededEntropy::new(seed, self.nonces.clone());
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

    /// Stops the machine at once.
    ///
    /// If the machine is already off, a power cut still loses unsynced data.
    ///
    /// `kill_root` must stop anything that would outlive the machine's tasks, such as a root actor.
    /// It runs once the machine can no longer send or write. The tasks exit when the runtime next
    /// polls them.
    pub fn crash(&mut self, crash: Crash, kill_root: impl FnOnce()) {
        self.trace.record("crash", format_args!("{} {crash:?}", self.name));

        // Cut off the network and the storage first, so that destructors can neither send nor
        // write.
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

    /// Suspends the machine, as SIGSTOP does.
    ///
    /// Tasks and blocking jobs stop, and sockets only buffer incoming packets. Actors' message
    /// loops keep running, because the ractor library owns them. That has little effect, because
    /// only tasks use the network and the disk.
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

    /// Returns true if the machine has a process, and that process is suspended.
    pub fn is_paused(&self) -> bool {
        self.process().is_some_and(Process::is_suspended)
    }

    /// Returns the process of a running machine.
    pub fn process(&self) -> Option<&Process> {
        self.running.as_ref().map(|(_, process)| process)
    }

    /// Copies the machine's durable data, which would survive any power cut.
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
        self.restore(&MachineSnapshot {
            disk: SimDisk::new(Seed::new(0)),
            stores: ModelStores::default(),
        });
    }

    /// Changes how long blocking work takes on this machine.
    pub fn set_work_delays(&self, delays: WorkDelays) {
        self.trace.record("work", format_args!("{} {delays:?}", self.name));
        self.offload.set_delays(delays);
    }

    /// Moves the machine's wall clock forward by `ms` milliseconds, or back if `ms` is negative.
    pub fn jump_clock(&self, ms: i64) {
        self.wall_clock.jump_ms(ms);
        self.trace.record(
            "clock",
            format_args!("{} {ms:+} ms, {:+} ms in all", self.name, self.wall_clock.skew_ms()),
        );
    }

    /// Sets the wall clock this many days ahead of the correct time, or behind it if negative.
    pub fn set_clock_error(&self, days: i64) {
        self.jump_clock(days * 24 * 3600 * 1000 - self.wall_clock.skew_ms());
    }

    /// Returns the number of the machine's live tasks.
    pub fn task_count(&self) -> usize {
        self.process().map_or(0, |process| process.scope().task_count())
    }

    /// Returns the name under which the machine appears in the trace.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the machine's address in the simulated network.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Returns the address of `port` on this machine.
    pub fn socket_address(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.address, port)
    }

    /// Returns the machine's wall clock, which faults can skew.
    pub fn wall_clock(&self) -> &SimWallClock {
        &self.wall_clock
    }

    /// Returns the machine's disk, for inspection and fault injection.
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Returns the machine's key-value stores, for inspection and fault injection.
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
        // Store a file and a row durably, start an endless task, and bind port 9.
        let first_boot = machine.boot();
        first_boot.disk.open_or_create("file").unwrap();
        first_boot.disk.sync_directory("").unwrap();
        let store = first_boot.stores.open("s").unwrap();
        let mut batch = Batch::new();
        batch.put("key", "value");
        store.commit(batch, Durability::Synced).unwrap();

        let task = first_boot.world.scope.spawn_request(std::future::pending::<()>());
        first_boot.world.network.bind(machine.socket_address(9)).unwrap();

        // The closure runs in the middle of the crash, when the disk and network must already fail.
        let mut fence_checks = Vec::new();
        machine.crash(Crash::Power, || {
            fence_checks.push(
                first_boot.disk.open_or_create("late").is_err()
                    && first_boot.world.network.bind(([0, 0, 0, 0], 0).into()).is_err(),
            );
        });
        assert_eq!(fence_checks, [true], "the machine is fenced before its tasks are killed");
        assert!(task.await.is_err());
        assert_eq!(first_boot.world.scope.task_count(), 0);

        let second_boot = machine.boot();
        assert_eq!(second_boot.disk.list("").unwrap(), ["file"]);
        assert_eq!(second_boot.stores.open("s").unwrap().get(b"key").unwrap().unwrap(), b"value");
        assert_ne!(second_boot.world.entropy.number(), first_boot.world.entropy.number());
        second_boot.world.network.bind(machine.socket_address(9)).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_machine_does_nothing_but_buffer_packets() {
        let mut world = SimWorld::new(1, WorldSettings::default(), Trace::new(None));
        let mut one = world.add_machine("one");
        let mut other = world.add_machine("other");
        let resources = one.boot();
        let peer = other.boot();
        let socket = resources.world.network.bind(one.socket_address(9)).unwrap();
        let sender = peer.world.network.bind(other.socket_address(9)).unwrap();

        // One task counts the packets that it receives, and one blocking job counts its own run.
        let packet_count = Arc::new(AtomicU32::new(0));
        let job_count = Arc::new(AtomicU32::new(0));
        let count = packet_count.clone();
        resources.world.scope.spawn_request(async move {
            let mut buffer = [0; 2048];
            let mut metas = [RecvMeta::default()];
            loop {
                let mut next = [IoSliceMut::new(&mut buffer)];
                std::future::poll_fn(|cx| socket.poll_recv(cx, &mut next, &mut metas))
                    .await
                    .unwrap();
                count.fetch_add(1, Ordering::Relaxed);
            }
        });

        let worker = resources.world.scope.worker(dfs_core::types::task::TaskName::ChunkWrites);
        let count = job_count.clone();

        one.pause();
        assert!(one.is_paused() && !other.is_paused());
        worker.post(move || count.fetch_add(1, Ordering::Relaxed), |_| {});
        for _ in 0..3 {
            let destination = one.socket_address(9);
            let packet = Transmit {
                destination,
                ecn: None,
                contents: b"packet",
                segment_size: None,
                src_ip: None,
            };
            sender.try_send(&packet).unwrap();
        }

        sleep(Duration::from_secs(60)).await;
        // The three packets of six bytes reach the socket, but neither the task nor the job runs.
        let counts = || (packet_count.load(Ordering::Relaxed), job_count.load(Ordering::Relaxed));
        let delivered_bytes = world.network().delivered_bytes(other.address(), one.address());
        assert_eq!((counts(), delivered_bytes), ((0, 0), 3 * 6));

        one.resume();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(counts(), (3, 1));

        one.pause();
        one.crash(Crash::Process, || {});
        assert!(!one.is_paused());
        one.boot().world.scope.spawn_request(async {}).await.expect("a pause ends with a crash");
    }

    /// Durably creates a file and a store row, both named `key`.
    fn put(resources: &MachineResources, key: &str) {
        resources.disk.open_or_create(key).unwrap().sync_data().unwrap();
        resources.disk.sync_directory("").unwrap();

        let mut batch = Batch::new();
        batch.put(key, "");
        resources.stores.open("s").unwrap().commit(batch, Durability::Synced).unwrap();
    }

    /// Returns whether the file and the store row named `key` exist, in that order.
    fn has(resources: &MachineResources, key: &str) -> [bool; 2] {
        let store = resources.stores.open("s").unwrap();
        [resources.disk.open(key).is_ok(), store.get(key.as_bytes()).unwrap().is_some()]
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_that_is_off_can_be_restored_or_wiped() {
        let mut world = SimWorld::new(1, WorldSettings::default(), Trace::new(None));
        let mut machine = world.add_machine("m");
        put(&machine.boot(), "old");
        let snapshot = machine.snapshot();

        machine.crash(Crash::Process, || {});
        let resources = machine.boot();
        put(&resources, "new");
        // Each pair says whether the file and the store row exist.
        assert_eq!([has(&resources, "old"), has(&resources, "new")], [[true; 2]; 2]);

        machine.crash(Crash::Process, || {});
        machine.restore(&snapshot);
        let resources = machine.boot();
        assert_eq!([has(&resources, "old"), has(&resources, "new")], [[true; 2], [false; 2]]);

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
