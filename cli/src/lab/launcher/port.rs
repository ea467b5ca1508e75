//! Chooses free ports for the nodes of a local cluster.

use super::Shape;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use dfs_core::id::{NodeName, Role};
use dfs_transport::world::World;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// The ports to choose from. Linux assigns ports from 32768 to clients, so the port of a stopped node stays free.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// The port of each node.
pub type Ports = BTreeMap<NodeName, u16>;

/// Maximum number of ports that are tried for each node.
const ATTEMPTS: usize = 1000;

/// Adds a free port on 127.0.0.1 for each node of a cluster that has none in `ports`.
pub fn choose(world: &World, shape: Shape, mut ports: Ports) -> Result<Ports, Failure> {
    for name in shape.names() {
        if ports.contains_key(&name) {
            continue;
        }
        let free = (0..ATTEMPTS).find_map(|_| {
            let offset = world.entropy.number() % u64::from(PORTS.end - PORTS.start);
            let port = PORTS.start + u16::try_from(offset).unwrap_or_default();
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            let is_free = !ports.values().any(|other| *other == port)
                && world.network.bind(address).is_ok()
                && (name.role != Role::Gateway || TcpListener::bind(address).is_ok());
            is_free.then_some(port)
        });
        let port = free.ok_or_else(|| Failure::new(Exit::Failure, format_args!("found no free port for {name}")))?;
        ports.insert(name, port);
    }
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_node_has_a_port_of_its_own() {
        let world = World::production("test");
        let shape = Shape::new(3, 20).unwrap();
        let mut ports: Vec<u16> = {
            let first = choose(&world, shape, Ports::new()).unwrap();
            let more = choose(&world, shape.with_gateways(2).unwrap(), first.clone()).unwrap();
            assert!(first.iter().all(|(name, port)| more[name] == *port));
            more.into_values().collect()
        };
        assert!(ports.iter().all(|port| PORTS.contains(port)));
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 25);
    }
}
