//! A scenario that tests the simulator itself. Machines use everything that could differ from run to run: packet loss,
//! workers for blocking calls, power cuts of disks and stores, hash maps, `select!`, and the randomness of the TLS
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

#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error("{machine} lost durable numbers: {durable} were durable, {found} are left")]
    Lost { machine: String, durable: u64, found: u64 },
}

pub(super) async fn play(world: &mut SimWorld) -> Verdict {
    let mut random = world.random("crashes");
    let mut machines: Vec<Machine> = (0..MACHINES).map(|number| world.add_machine(&format!("m{number}"))).collect();
    let addresses: Vec<SocketAddr> = machines.iter().map(|machine| machine.socket_address(PORT)).collect();
    let durable: Vec<Arc<AtomicU64>> = (0..MACHINES).map(|_| Arc::default()).collect();
    for (machine, durable) in machines.iter_mut().zip(&durable) {
        start(world, machine, &addresses, durable)?;
    }
    draw_on_libraries(world).await?;
    for _ in 0..CRASHES {
        tokio::time::sleep(Duration::from_millis(random.within(1..=500))).await;
        let number = usize::try_from(random.within(0..=MACHINES as u64 - 1))?;
        let machine = &mut machines[number];
        machine.crash(if random.chance(700_000) { Crash::Power } else { Crash::Process }, || {});
        tokio::time::sleep(Duration::from_millis(random.within(1..=500))).await;
        start(world, machine, &addresses, &durable[number])?;
    }
    Ok(())
}

/// Uses the random numbers of hash maps, `select!` and the TLS library.
async fn draw_on_libraries(world: &SimWorld) -> Verdict {
    #[allow(clippy::disallowed_methods, reason = "this tests that the order is deterministic")]
    let order: Vec<u64> = (0..100).collect::<HashSet<u64>>().iter().copied().collect();
    world.trace().record("hash", format_args!("{order:?}"));
    let key = rustls::crypto::ring::kx_group::X25519.start().map_err(|_| Killed)?;
    world.trace().record("ring", format_args!("{:02x?}", key.pub_key()));
    let mut left = 0;
    for _ in 0..100 {
        tokio::select! {
            () = std::future::ready(()) => left += 1,
            () = std::future::ready(()) => {}
        }
    }
    world.trace().record("select", format_args!("{left}"));
    Ok(())
}

/// Boots a machine, checks its durable data, and starts its tasks.
fn start(world: &SimWorld, machine: &mut Machine, peers: &[SocketAddr], durable: &Arc<AtomicU64>) -> Verdict {
    let random_run = machine.boot();
    let found = check(machine.name(), &random_run, durable.load(Ordering::Relaxed))?;
    world.trace().record("found", format_args!("{} {found}", machine.name()));
    random_run.world.scope.spawn_request(chatter(
        random_run.clone(),
        machine.socket_address(PORT),
        peers.to_vec(),
        world.trace().clone(),
    ));
    random_run.world.scope.spawn_request(write(random_run.clone(), found, durable.clone()));
    Ok(())
}

/// Returns how many numbers are in both the file and the key-value store of the machine. Fails if there are fewer than
/// `durable`, the count of numbers that must survive a crash.
fn check(machine: &str, random_run: &MachineResources, durable: u64) -> Result<u64, AnyError> {
    let file = random_run.disk.open("numbers", true)?;
    let store = random_run.stores.open("numbers")?;
    let mut found = 0;
    let mut bytes = [0; 8];
    while file.read_at(found * 8, &mut bytes)? == bytes.len()
        && u64::from_le_bytes(bytes) == found + 1
        && store.get(&(found + 1).to_be_bytes())?.is_some()
    {
        found += 1;
    }
    if found < durable {
        return Err(Broken::Lost { machine: machine.to_owned(), durable, found }.into());
    }
    Ok(found)
}

/// Writes consecutive numbers to the file and to the key-value store. Updates `durable`, the count of durable numbers.
async fn write(random_run: MachineResources, first: u64, durable: Arc<AtomicU64>) {
    let worker = random_run.world.scope.worker(dfs_core::task::TaskName::ChunkWrites);
    let store = random_run.stores.open("numbers").map(Arc::new);
    let Ok(store) = store else { return };
    for number in first.. {
        let (disk, store) = (random_run.disk.clone(), store.clone());
        let step = worker.run(move || -> Result<(), AnyError> {
            let file = disk.open("numbers", true)?;
            file.write_at(number * 8, &[IoSlice::new(&(number + 1).to_le_bytes())])?;
            let mut batch = Batch::new();
            batch.put((number + 1).to_be_bytes(), "");
            store.commit(batch, Durability::Buffered)?;
            if number % 4 == 3 {
                file.sync_data()?;
                disk.sync_directory("")?;
                store.persist()?;
            }
            Ok(())
        });
        match step.await {
            Ok(Ok(())) if number % 4 == 3 => durable.store(number + 1, Ordering::Relaxed),
            Ok(Ok(())) => {}
            _ => return,
        }
        tokio::time::sleep(random_run.world.entropy.jitter(Duration::from_millis(20))).await;
    }
}

/// Sends random packets to random machines, and records the packets that arrive.
async fn chatter(
    random_run: MachineResources,
    address: SocketAddr,
    peers: Vec<SocketAddr>,
    trace: crate::world::trace::Trace,
) {
    let Ok(socket) = random_run.world.network.bind(address) else { return };
    let mut tick = tokio::time::interval(Duration::from_millis(10));
    let mut buffer = vec![0; 2 * PACKET_BYTES];
    loop {
        let mut metas = [RecvMeta::default()];
        let receive = std::future::poll_fn(|cx| socket.poll_recv(cx, &mut [IoSliceMut::new(&mut buffer)], &mut metas));
        tokio::select! {
            _ = tick.tick() => {
                let mut contents = vec![0; PACKET_BYTES];
                contents[..8].copy_from_slice(&random_run.world.entropy.number().to_le_bytes());
                let destination = peers[usize::from(contents[0]) % peers.len()];
                let packet = Transmit { destination, ecn: None, contents: &contents, segment_size: None, src_ip: None };
                let _ = socket.try_send(&packet);
            }
            _ = receive => trace.record("heard", format_args!("{address} {}", metas[0].addr)),
        }
    }
}
