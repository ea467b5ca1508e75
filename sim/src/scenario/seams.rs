//! A scenario that tests the determinism of the simulator itself.
//!
//! Its machines use everything that could differ from run to run: packet loss, workers for blocking
//! calls, power cuts of disks and stores, hash maps, `select!`, and the randomness of the TLS
//! library.
//!
//! The trace records all results. Durable data must survive every crash.

use crate::check::verdict::{AnyError, Verdict};
use crate::world::disk::Crash;
use crate::world::{Machine, MachineResources, SimWorld};
use dfs_engine::key_value::{Batch, Durability};
use dfs_transport::world::Killed;
use quinn::udp::{RecvMeta, Transmit};
use std::collections::HashSet;
use std::io::{IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const MACHINES: usize = 3;
const CRASHES: u64 = 20;
const PORT: u16 = 9;
const PACKET_BYTES: usize = 1000;
/// A machine syncs its data each time it has written this many numbers.
const NUMBERS_PER_SYNC: u64 = 4;

#[derive(Debug, thiserror::Error)]
enum DurabilityError {
    #[error("{machine} lost durable numbers: {durable} were durable, {found} are left")]
    Lost { machine: String, durable: u64, found: u64 },
}

/// Starts the machines, and then crashes and restarts random ones.
pub(super) async fn play(world: &mut SimWorld) -> Verdict {
    let mut random = world.random("crashes");
    let mut machines: Vec<Machine> =
        (0..MACHINES).map(|number| world.add_machine(&format!("m{number}"))).collect();
    let addresses: Vec<SocketAddr> =
        machines.iter().map(|machine| machine.socket_address(PORT)).collect();
    let durable_counts: Vec<Arc<AtomicU64>> = (0..MACHINES).map(|_| Arc::default()).collect();

    for (machine, durable_count) in machines.iter_mut().zip(&durable_counts) {
        start(world, machine, &addresses, durable_count)?;
    }
    trace_library_randomness(world).await?;

    for _ in 0..CRASHES {
        tokio::time::sleep(Duration::from_millis(random.within(1..=500))).await;
        let number = usize::try_from(random.within(0..=MACHINES as u64 - 1))?;
        let machine = &mut machines[number];
        // 70% of the crashes are power cuts. The others only kill the process.
        machine.crash(if random.chance(700_000) { Crash::Power } else { Crash::Process }, || {});

        tokio::time::sleep(Duration::from_millis(random.within(1..=500))).await;
        start(world, machine, &addresses, &durable_counts[number])?;
    }

    Ok(())
}

/// Traces values that depend on the randomness of hash maps, the TLS library and `select!`.
async fn trace_library_randomness(world: &SimWorld) -> Verdict {
    #[allow(clippy::disallowed_methods, reason = "this tests that the order is deterministic")]
    let order: Vec<u64> = (0..100).collect::<HashSet<u64>>().iter().copied().collect();
    world.trace().record("hash", format_args!("{order:?}"));

    let key = rustls::crypto::ring::kx_group::X25519.start().map_err(|_| Killed)?;
    world.trace().record("ring", format_args!("{:02x?}", key.pub_key()));

    let mut first_arm_count = 0;
    for _ in 0..100 {
        tokio::select! {
            () = std::future::ready(()) => first_arm_count += 1,
            () = std::future::ready(()) => {}
        }
    }
    world.trace().record("select", format_args!("{first_arm_count}"));

    Ok(())
}

/// Boots a machine, checks its durable data, and starts its tasks.
fn start(
    world: &SimWorld,
    machine: &mut Machine,
    peers: &[SocketAddr],
    durable_count: &Arc<AtomicU64>,
) -> Verdict {
    let resources = machine.boot();
    let stored_count = check(machine.name(), &resources, durable_count.load(Ordering::Relaxed))?;
    world.trace().record("found", format_args!("{} {stored_count}", machine.name()));

    resources.world.scope.spawn_request(chatter(
        resources.clone(),
        machine.socket_address(PORT),
        peers.to_vec(),
        world.trace().clone(),
    ));
    resources.world.scope.spawn_request(write(
        resources.clone(),
        stored_count,
        durable_count.clone(),
    ));

    Ok(())
}

/// Counts the consecutive numbers that are in both the machine's file and its key-value store.
///
/// Fails if there are fewer than `durable_count`, which must have survived any crash.
fn check(machine: &str, resources: &MachineResources, durable_count: u64) -> Result<u64, AnyError> {
    let file = resources.disk.open_or_create("numbers")?;
    let store = resources.stores.open("numbers")?;

    // The file holds the numbers 1, 2, 3 and so on, in eight bytes each.
    let mut stored_count = 0;
    let mut bytes = [0; 8];
    while file.read_at(stored_count * 8, &mut bytes)? == bytes.len()
        && u64::from_le_bytes(bytes) == stored_count + 1
        && store.get(&(stored_count + 1).to_be_bytes())?.is_some()
    {
        stored_count += 1;
    }

    if stored_count < durable_count {
        let error = DurabilityError::Lost {
            machine: machine.to_owned(),
            durable: durable_count,
            found: stored_count,
        };
        return Err(error.into());
    }
    Ok(stored_count)
}

/// Writes consecutive numbers to the file and to the key-value store, until a write fails.
///
/// Updates `durable_count` after each sync.
async fn write(resources: MachineResources, first: u64, durable_count: Arc<AtomicU64>) {
    let worker = resources.world.scope.worker(dfs_core::types::task::TaskName::ChunkWrites);
    let store = resources.stores.open("numbers").map(Arc::new);
    let Ok(store) = store else { return };

    for number in first.. {
        let should_sync = (number + 1).is_multiple_of(NUMBERS_PER_SYNC);
        let disk = resources.disk.clone();
        let store = store.clone();
        let step = worker.run(move || -> Result<(), AnyError> {
            let file = disk.open_or_create("numbers")?;
            file.write_at(number * 8, &[IoSlice::new(&(number + 1).to_le_bytes())])?;

            let mut batch = Batch::new();
            batch.put((number + 1).to_be_bytes(), "");
            store.commit(batch, Durability::Buffered)?;

            if should_sync {
                file.sync_data()?;
                disk.sync_directory("")?;
                store.persist()?;
            }
            Ok(())
        });

        match step.await {
            Ok(Ok(())) if should_sync => durable_count.store(number + 1, Ordering::Relaxed),
            Ok(Ok(())) => {}
            _ => return,
        }

        tokio::time::sleep(resources.world.entropy.jitter(Duration::from_millis(20))).await;
    }
}

/// Sends random packets to random machines, and records the packets that arrive.
async fn chatter(
    resources: MachineResources,
    address: SocketAddr,
    peers: Vec<SocketAddr>,
    trace: crate::world::trace::Trace,
) {
    let Ok(socket) = resources.world.network.bind(address) else { return };
    let mut tick = tokio::time::interval(Duration::from_millis(10));
    let mut buffer = vec![0; 2 * PACKET_BYTES];

    loop {
        let mut metas = [RecvMeta::default()];
        let receive = std::future::poll_fn(|cx| {
            socket.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut metas)
        });

        tokio::select! {
            _ = tick.tick() => {
                let mut contents = vec![0; PACKET_BYTES];
                contents[..8].copy_from_slice(&resources.world.entropy.number().to_le_bytes());
                let destination = peers[usize::from(contents[0]) % peers.len()];
                let packet = Transmit { destination, ecn: None, contents: &contents, segment_size: None, src_ip: None };
                let _ = socket.try_send(&packet);
            }
            _ = receive => trace.record("heard", format_args!("{address} {}", metas[0].addr)),
        }
    }
}
