//! Chooses free ports for the nodes of a local cluster, and keeps other launchers from choosing
//! them too.

use super::{Launcher, Shape};
use dfs_client::failure::{Failure, plain};
use dfs_core::types::id::NodeName;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The ports to choose from.
///
/// The range is below Linux's ephemeral ports, which start at 32768, so no client takes the port of
/// a stopped node.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// The port of each node.
pub type Ports = BTreeMap<NodeName, u16>;

/// Keeps other launchers from choosing some ports, even while no node listens on them.
///
/// A reservation is a Unix socket with an abstract name (`unix(7)`). Like a port, the name belongs
/// to the network namespace. It is released when this value is dropped or the process exits.
#[derive(Debug, Default)]
pub struct PortReservations(Mutex<Vec<UnixDatagram>>);

impl PortReservations {
    /// Reserves ports that were chosen earlier. Skips ports that are already reserved.
    pub fn reserve(&self, ports: impl IntoIterator<Item = u16>) {
        let sockets: Vec<_> = ports.into_iter().flat_map(reservation).collect();
        self.0.lock().extend(sockets);
    }

    /// Reserves a port that is free for UDP and TCP. `random` picks the first port to try.
    ///
    /// # Errors
    /// All ports are taken, or no socket can be opened.
    #[allow(clippy::disallowed_methods, reason = "local clusters are never simulated")]
    pub fn reserve_free(&self, random: u16) -> std::io::Result<u16> {
        let first = PORTS.start + random % (PORTS.end - PORTS.start);
        for port in (first..PORTS.end).chain(PORTS.start..first) {
            // Reserve the port before probing it. The probe binds the port for a moment, which
            // could make another launcher's node fail to start.
            let probe = reservation(port).and_then(|socket| {
                UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
                TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
                Ok(socket)
            });

            match probe {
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

/// Binds the socket that reserves `port`. Fails if the port is already reserved.
fn reservation(port: u16) -> std::io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("dfs-port-{port}"))?)
}

impl Launcher {
    /// Chooses and reserves a port for `user`.
    pub(super) fn free_port(&self, user: impl std::fmt::Display) -> Result<u16, Failure> {
        let result = self.reservations.reserve_free(u16::from_le_bytes(self.world.entropy.bytes()));
        result.map_err(|cause| {
            Failure::other(format_args!("cannot find a free port for {user}: {}", plain(&cause)))
        })
    }

    /// Chooses a free port for each node that `ports` lacks. Reserves old and new ports.
    pub(super) fn choose_ports(&self, shape: Shape, mut ports: Ports) -> Result<Ports, Failure> {
        self.reservations.reserve(ports.values().copied());

        for name in shape.names() {
            while !ports.contains_key(&name) {
                let port = self.free_port(name)?;

                // Accept the port only if none of our nodes has it. An old port can be drawn again
                // if another process briefly held its reservation above.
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
    use crate::launcher::Lifetime;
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
            Lifetime::Independent,
            dfs_machine::Program { build: Default::default(), notes: dfs_machine::Notes(|_| ()) },
        )
        .unwrap()
    }

    #[tokio::test]
    async fn clusters_that_start_together_get_different_ports() {
        // Both launchers draw the same random numbers, and each needs ports for 3 + 7 nodes.
        let launchers = [launcher(1), launcher(1)];
        let shape = Shape::new(3, 7).unwrap();
        let chosen = launchers
            .iter()
            .flat_map(|launcher| launcher.choose_ports(shape, Ports::new()).unwrap());
        let ports: BTreeSet<_> = chosen.map(|(_, port)| port).collect();

        assert_eq!(ports.len(), 20);
        assert!(ports.iter().all(|port| PORTS.contains(port)));
    }

    #[tokio::test]
    async fn a_new_node_does_not_get_the_port_of_a_stopped_one() {
        // Start with three nodes, then add two gateways. Both launchers draw the same random
        // numbers, so the second one tries the old ports first.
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

        for busy_port in [udp.local_addr(), tcp.local_addr()].map(|address| address.unwrap().port())
        {
            // The argument is an offset into `PORTS`, so the search starts at the busy port.
            let port = PortReservations::default().reserve_free(busy_port - PORTS.start).unwrap();
            assert!(port != busy_port && PORTS.contains(&port), "{port}");
        }
    }
}
