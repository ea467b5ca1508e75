//! Finds the storage nodes on the client's own machine, whose replicas reads prefer.
//!
//! A node is local if the client can bind a socket to the IP address that the node advertises. That
//! is true for loopback and for every address of every interface, whatever the node listens on.
//!
//! A node behind NAT or in another network namespace looks remote. With `ip_nonlocal_bind`, every
//! node looks local. In both cases reads are spread over all replicas.
//!
//! Large reads from a local node take a short circuit, unless one to that node has just failed.

use super::peer_health::PeerHealth;
use dfs_core::types::id::NodeId;
use dfs_core::wire::NodeAddress;
use dfs_transport::exchange::LocalReceiver;
use dfs_transport::lock::Mutex;
use dfs_transport::world::{TestSocket, World};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// How long the results of address tests are kept. An address can move to another machine.
const LIFETIME: Duration = Duration::from_secs(60);
/// Maximum number of short circuits at once. Each needs two file descriptors.
const SHORT_CIRCUITS_MAX: usize = 64;

/// Remembers which addresses of storage nodes belong to this machine.
#[derive(Debug)]
pub(crate) struct Locality {
    tested: Mutex<TestedAddresses>,
    short_circuits: Semaphore,
}

/// The addresses that reads have used within one [`LIFETIME`], which bounds their number.
#[derive(Debug)]
struct TestedAddresses {
    is_local: BTreeMap<IpAddr, bool>,
    /// The addresses of the nodes to which a short circuit has failed.
    without_short_circuit: BTreeSet<SocketAddr>,
    expires_at: Instant,
}

impl TestedAddresses {
    fn new() -> TestedAddresses {
        TestedAddresses {
            is_local: BTreeMap::new(),
            without_short_circuit: BTreeSet::new(),
            expires_at: Instant::now() + LIFETIME,
        }
    }
}

impl Locality {
    pub(crate) fn new() -> Locality {
        Locality {
            tested: Mutex::new(TestedAddresses::new()),
            short_circuits: Semaphore::new(SHORT_CIRCUITS_MAX),
        }
    }

    /// Returns the `holders` on this machine, or no node if one of them may be slow.
    ///
    /// A node ranks as slow only by comparison, so the client must then read from the others too.
    /// All local holders lose the preference together, or the quickest would get all the load.
    pub(crate) fn preferred_nodes(
        &self,
        world: &World,
        health: &PeerHealth,
        holders: impl IntoIterator<Item = NodeAddress>,
    ) -> Vec<NodeId> {
        let local_nodes: Vec<NodeId> = holders
            .into_iter()
            .filter(|holder| self.is_local(world, holder.address))
            .map(|holder| holder.node)
            .collect();

        if health.may_be_slow(&local_nodes) { Vec::new() } else { local_nodes }
    }

    /// Prepares a short circuit from the node at `address`, if it can have one.
    pub(crate) fn open_short_circuit(
        &self,
        world: &World,
        address: SocketAddr,
    ) -> Option<(LocalReceiver, SemaphorePermit<'_>)> {
        let is_possible = world.network.has_unix_sockets()
            && self.is_local(world, address)
            && !self.tested.lock().without_short_circuit.contains(&address);
        if !is_possible {
            return None;
        }

        let permit = self.short_circuits.try_acquire().ok()?;
        Some((LocalReceiver::listen(world)?, permit))
    }

    /// Opens no short circuit from the node at `address` for up to one [`LIFETIME`].
    pub(crate) fn avoid_short_circuit(&self, address: SocketAddr) {
        self.tested.lock().without_short_circuit.insert(address);
    }

    fn is_local(&self, world: &World, mut address: SocketAddr) -> bool {
        let mut tested = self.tested.lock();
        if tested.expires_at <= Instant::now() {
            *tested = TestedAddresses::new();
        }

        // Ask for any free port, because a local node occupies its own. The socket sends nothing.
        address.set_port(0);
        let can_bind = || TestSocket::bind(world, address).is_ok();
        *tested.is_local.entry(address.ip()).or_insert_with(can_bind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::connection::hedging::ReadTiming;
    use dfs_core::health::slowness::{REMEMBERED, SAMPLES_MIN};
    use dfs_transport::world::Network;
    use std::io;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use tokio::time::advance;

    /// A network that has only loopback addresses, and counts the attempts to bind.
    struct Loopback {
        network: Arc<dyn Network>,
        binds: AtomicU32,
    }

    impl Network for Loopback {
        fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
            assert_eq!(address.port(), 0);
            self.binds.fetch_add(1, Ordering::Relaxed);
            if !address.ip().is_loopback() {
                return Err(io::ErrorKind::AddrNotAvailable.into());
            }
            self.network.bind(address)
        }

        fn route_mtu(&self, _: SocketAddr) -> Option<usize> {
            None
        }

        fn resolve(&self, _: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    /// A reader on the machine of nodes 1 and 2. Node 3 is on another machine.
    struct Reader {
        world: World,
        network: Arc<Loopback>,
        health: PeerHealth,
        locality: Locality,
    }

    impl Reader {
        fn new() -> Reader {
            let world = World::production("test");
            let network = Arc::new(Loopback { network: world.network.clone(), binds: 0.into() });
            let world = World { network: network.clone(), ..world };
            Reader { world, network, health: PeerHealth::new(), locality: Locality::new() }
        }

        fn preferred(&self) -> Vec<u64> {
            let holders = [(1, "127.0.0.1:7001"), (2, "127.0.0.1:7002"), (3, "192.0.2.1:7001")]
                .map(|(id, text)| NodeAddress { node: NodeId(id), address: text.parse().unwrap() });
            let nodes = self.locality.preferred_nodes(&self.world, &self.health, holders);
            nodes.into_iter().map(|node| node.0).collect()
        }

        /// Records enough reads of 1 MiB to compare a node. Times are in milliseconds.
        fn record_reads(&self, node: u64, first_byte: u64, transfer: u64) {
            let timing = ReadTiming {
                first_byte: Duration::from_millis(first_byte),
                transfer: Duration::from_millis(transfer),
                bytes: 1 << 20,
            };
            for _ in 0..SAMPLES_MIN {
                self.health.record_read(NodeId(node), &timing);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn local_nodes_are_preferred_and_each_address_is_tested_once_a_minute() {
        let reader = Reader::new();
        let binds = || reader.network.binds.load(Ordering::Relaxed);

        assert_eq!([reader.preferred(), reader.preferred()], [[1, 2], [1, 2]]);
        assert_eq!(binds(), 2);

        advance(LIFETIME).await;
        assert_eq!(reader.preferred(), [1, 2]);
        assert_eq!(binds(), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn no_node_is_preferred_while_a_local_one_may_be_slow() {
        for (first_byte, transfer) in [(80, 0), (1, 80)] {
            let reader = Reader::new();
            reader.record_reads(1, first_byte, transfer);
            assert!(reader.health.ranks().is_empty(), "no other node was read");
            assert!(reader.preferred().is_empty());

            // Neither a quick local node nor a slow remote one ends the preference.
            advance(REMEMBERED).await;
            reader.record_reads(1, 5, 5);
            reader.record_reads(3, first_byte, transfer);
            assert_eq!(reader.preferred(), [1, 2]);
        }
    }
}
