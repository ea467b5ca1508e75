//! Chooses free ports for the nodes of a local cluster, and keeps other launchers from choosing them too.

use super::{Launcher, Shape};
use dfs_client::failure::{Failure, FailureKind, plain};
use dfs_core::id::NodeName;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The ports to choose from. Linux assigns ports from 32768 to clients, so no client takes the port of a stopped node.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// The port of each node.
pub type Ports = BTreeMap<NodeName, u16>;

/// Ports of 127.0.0.1 that no launcher chooses until this value is dropped, even while no node listens on them.
///
/// A reservation is a Unix socket with an abstract name (`unix(7)`). Like a port, the name belongs to the network namespace and
/// is free again when the process ends.
#[derive(Debug, Default)]
pub struct PortReservations(Mutex<Vec<UnixDatagram>>);

impl PortReservations {
    /// Reserves ports that were chosen earlier. Skips those that are already reserved.
    pub fn reserve(&self, ports: impl IntoIterator<Item = u16>) {
        let sockets = Vec::from_iter(ports.into_iter().flat_map(reservation));
        self.0.lock().extend(sockets);
    }

    /// Reserves a port that is free for UDP and TCP. The search starts at a port that depends on `random`.
    ///
    /// # Errors
    /// All ports are taken, or no socket can be opened.
    #[allow(clippy::disallowed_methods, reason = "local clusters are never simulated")]
    pub fn reserve_free(&self, random: u16) -> std::io::Result<u16> {
        let first = PORTS.start + random % (PORTS.end - PORTS.start);
        for port in (first..PORTS.end).chain(PORTS.start..first) {
            // The reservation comes first: trying a port takes it for a moment, in which another launcher's node may need it.
            let free = reservation(port).and_then(|socket| {
                UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
                TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
                Ok(socket)
            });
            match free {
                Ok(socket) => {
                    self.0.lock().push(socket);
                    return Ok(port);
                }
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                Err(error) => return Err(error),
            }
        }
        Err(ErrorKind::AddrInUse.into())
    }
}

fn reservation(port: u16) -> std::io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("dfs-port-{port}"))?)
}

impl Launcher {
    /// Adds a free port for each node of a cluster that has none in `ports`. Reserves the old and the new ports.
    pub(super) fn choose_ports(&self, shape: Shape, mut ports: Ports) -> Result<Ports, Failure> {
        self.reservations.reserve(ports.values().copied());
        for name in shape.names() {
            while !ports.contains_key(&name) {
                let free = self.reservations.reserve_free(u16::from_le_bytes(self.world.entropy.bytes()));
                let port = free.map_err(|cause| {
                    Failure::new(FailureKind::Other, format_args!("found no free port for {name}: {}", plain(&cause)))
                })?;
                // An old port is not reserved if another process held its reservation a moment ago.
                if !ports.values().any(|old| *old == port) {
                    ports.insert(name, port);
                }
            }
        }
        Ok(ports)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_transport::world::{Entropy, EntropySource, World};
    use std::collections::BTreeSet;
    use std::path::Path;

    struct Constant(u8);

    impl EntropySource for Constant {
        fn fill(&self, bytes: &mut [u8]) {
            bytes.fill(self.0);
        }
    }

    /// Returns a launcher that always draws the same port.
    fn launcher(byte: u8) -> Launcher {
        let world = World { entropy: Entropy::new(Constant(byte)), ..World::production("test") };
        Launcher::new(
            &world,
            Path::new("/cluster"),
            false,
            dfs_machine::Program { build: Default::default(), notes: dfs_machine::Notes(|_| ()) },
        )
        .unwrap()
    }

    #[tokio::test]
    async fn clusters_that_start_together_get_different_ports() {
        let (launchers, shape) = ([launcher(1), launcher(1)], Shape::new(3, 7).unwrap());
        let chosen = launchers.iter().flat_map(|launcher| launcher.choose_ports(shape, Ports::new()).unwrap());
        let ports = BTreeSet::from_iter(chosen.map(|(_, port)| port));
        assert_eq!(ports.len(), 20);
        assert!(ports.iter().all(|port| PORTS.contains(port)));
    }

    #[tokio::test]
    async fn a_new_node_does_not_get_the_port_of_a_stopped_one() {
        let shape = Shape::new(1, 2).unwrap();
        let old = launcher(2).choose_ports(shape, Ports::new()).unwrap();
        let all = launcher(2).choose_ports(shape.with_gateways(2).unwrap(), old.clone()).unwrap();
        assert!(old.iter().all(|(name, port)| all[name] == *port));
        assert_eq!(BTreeSet::from_iter(all.into_values()).len(), 5);
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "it stands for another program")]
    fn ports_of_other_programs_are_skipped() {
        let addresses = || PORTS.map(|port| (Ipv4Addr::LOCALHOST, port));
        let udp = addresses().find_map(|address| UdpSocket::bind(address).ok()).unwrap();
        let tcp = addresses().rev().find_map(|address| TcpListener::bind(address).ok()).unwrap();
        for taken in [udp.local_addr(), tcp.local_addr()].map(|address| address.unwrap().port()) {
            let port = PortReservations::default().reserve_free(taken - PORTS.start).unwrap();
            assert!(port != taken && PORTS.contains(&port), "{port}");
        }
    }
}
