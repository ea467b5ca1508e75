//! Chooses free UDP ports for the nodes of a local cluster.

use super::Shape;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use dfs_core::id::NodeName;
use dfs_transport::world::World;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

/// The ports to choose from. Linux assigns ports from 32768 to clients, so the port of a stopped node stays free.
const PORTS: std::ops::Range<u16> = 20_000..32_000;

/// Maximum number of ports that are tried for each node.
const ATTEMPTS: usize = 1000;

/// Chooses a free UDP port on 127.0.0.1 for each node of a cluster.
pub fn choose(world: &World, shape: Shape) -> Result<BTreeMap<NodeName, u16>, Failure> {
    let mut ports = BTreeMap::new();
    // All sockets stay open until the last port is chosen, so that no port is chosen twice.
    let mut sockets = Vec::new();
    for name in shape.names() {
        let free = (0..ATTEMPTS).find_map(|_| {
            let offset = world.entropy.number() % u64::from(PORTS.end - PORTS.start);
            let port = PORTS.start + u16::try_from(offset).unwrap_or_default();
            Some((port, world.network.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).ok()?))
        });
        let (port, socket) =
            free.ok_or_else(|| Failure::new(Exit::Failure, format_args!("found no free UDP port for {name}")))?;
        sockets.push(socket);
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
        let mut ports: Vec<u16> = choose(&world, shape).unwrap().into_values().collect();
        assert!(ports.iter().all(|port| PORTS.contains(port)));
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 23);
    }
}
