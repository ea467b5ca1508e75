//! The address of a machine, and whether others can reach its ports.

use super::file::MachineFile;
use dfs_client::Client;
use dfs_client::failure::{Failure, plain};
use dfs_core::limit::JOINED_NODES_MAX;
use dfs_core::types::id::Role;
use dfs_transport::address::HostAddress;
use dfs_transport::world::{TestSocket, World};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep};

/// The default port of a metadata node. Storage nodes use the following ports.
pub const PORT_DEFAULT: u16 = 7001;
/// How long to retry probes of a port. The leader backs off after a failed connection attempt.
const PROBE_TIME: Duration = Duration::from_secs(6);
/// The pause between two rounds of probes.
const PROBE_PAUSE: Duration = Duration::from_millis(200);
/// An address that only the default route leads to (RFC 5737). Nothing is sent to it.
const ELSEWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);

/// An IPv4 network interface of this machine.
struct Interface {
    address: Ipv4Addr,
    mask: Ipv4Addr,
}

/// A port that the leader has not reached yet.
struct UnconfirmedPort {
    role: Role,
    port: u16,
    /// Receives the leader's packets. `None` if the port could not be bound, usually because its
    /// node runs.
    socket: Option<TestSocket>,
}

/// Returns the wildcard address of the same IP version as `address`.
fn wildcard(address: IpAddr) -> IpAddr {
    if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// Returns this machine's source address for packets to `peer`, or for the default route.
///
/// Without a route, falls back to the machine's address if it has exactly one.
pub async fn own_address(peer: Option<SocketAddr>) -> Result<IpAddr, Failure> {
    // Connecting a UDP socket sends nothing, but makes the kernel choose a source address.
    let peer = peer.unwrap_or(ELSEWHERE);
    if let Ok(socket) = UdpSocket::bind((wildcard(peer.ip()), 0)).await
        && let Ok(local) = socket.connect(peer).await.and_then(|()| socket.local_addr())
    {
        return Ok(local.ip());
    }

    match interfaces().as_slice() {
        [interface] => Ok(interface.address.into()),
        _ => Err(Failure::usage("cannot determine which address others use to reach this machine")
            .hint("specify it with --address")),
    }
}

/// Returns this machine's IPv4 interfaces, except loopback.
fn interfaces() -> Vec<Interface> {
    let entries = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let interfaces = entries.filter_map(|entry| {
        let address = entry.address?.as_sockaddr_in()?.ip();
        let mask = entry.netmask?.as_sockaddr_in()?.ip();
        Some(Interface { address, mask })
    });

    interfaces.filter(|interface| !interface.address.is_loopback()).collect()
}

/// Lists the addresses of this machine for a message, such as `10.0.0.4/24 and 172.17.0.1/16`.
pub fn own_addresses() -> String {
    let addresses: Vec<_> = interfaces()
        .iter()
        .map(|Interface { address, mask }| format!("{address}/{}", mask.to_bits().count_ones()))
        .collect();
    if addresses.is_empty() { "only loopback".to_owned() } else { addresses.join(" and ") }
}

/// Returns true if this machine has several IPv4 addresses, not counting loopback.
pub fn has_choice() -> bool {
    interfaces().len() > 1
}

/// Explains why `peer` looks like a wrong address for another machine, if it does.
pub fn suspicious_address_reason(peer: IpAddr) -> Option<String> {
    let interfaces = interfaces();
    let IpAddr::V4(peer) = peer else { return None };

    if peer.is_loopback() || interfaces.iter().any(|interface| interface.address == peer) {
        return Some(format!("{peer} is one of this machine's own addresses"));
    }

    let shares_subnet =
        interfaces.iter().any(|&Interface { address, mask }| address & mask == peer & mask);
    if shares_subnet {
        return None;
    }
    Some(format!("{peer} is not on any of this machine's networks; it has {}", own_addresses()))
}

/// Fails if other machines could not use an address.
pub fn check_address(address: IpAddr) -> Result<(), Failure> {
    if address.is_unspecified() || address.is_multicast() {
        return Err(Failure::usage(format_args!("others cannot reach this machine at {address}"))
            .hint("specify one of this machine's own addresses"));
    }
    Ok(())
}

/// Returns the IP from which this machine reaches the cluster, if it advertises a different one.
///
/// That suggests that the advertised address is wrong. Returns `None` behind NAT, where the two
/// always differ.
pub async fn unadvertised_source_address(file: &MachineFile) -> Option<IpAddr> {
    if file.listen != file.address {
        return None;
    }

    // Find a metadata node on another machine, and ask the kernel for the source address of that
    // route.
    let peer = file.metadata.iter().find_map(|address| match address {
        HostAddress::Ip(peer) if peer.ip() != file.address => Some(*peer),
        _ => None,
    })?;
    own_address(Some(peer)).await.ok().filter(|source| *source != file.address)
}

/// Returns the address to bind to: `address`, or the wildcard if it is not local, as behind NAT.
pub fn listen_address(world: &World, address: IpAddr) -> IpAddr {
    match world.network.bind((address, 0).into()) {
        Err(cause) if cause.kind() == ErrorKind::AddrNotAvailable => wildcard(address),
        _ => address,
    }
}

/// Binds a UDP port, to check that it is free or that packets reach it.
pub fn bind(world: &World, file: &MachineFile, port: u16) -> Result<TestSocket, Failure> {
    TestSocket::bind(world, (file.listen, port).into()).map_err(|cause| {
        // A machine that has not joined yet has the id 0, and no `machine.toml` to edit.
        let choice = if file.id == 0 { "--port" } else { "the first `port` in machine.toml" };
        Failure::other(format_args!(
            "cannot use UDP port {port} of {}: {}",
            file.listen,
            plain(&cause)
        ))
        .hint(format_args!(
            "stop the program that is using it, or choose other ports with {choice}"
        ))
    })
}

/// Returns the `ports` of this machine that the metadata leader cannot reach.
///
/// A port is open if its node responds to the leader. If the node is not running, a test socket
/// must receive a packet instead.
pub async fn closed_ports(
    world: &World,
    client: &Client,
    file: &MachineFile,
    ports: &[(Role, u16)],
) -> Result<Vec<u16>, Failure> {
    // Listen on each port. Binding fails if the port's node is running, and then that node answers
    // the probe itself.
    let mut candidates = Vec::new();
    for &(role, port) in ports {
        candidates.push(UnconfirmedPort { role, port, socket: bind(world, file, port).ok() });
    }

    let deadline = Instant::now() + PROBE_TIME;
    loop {
        // Ask the leader to send a packet to each port that is not confirmed yet.
        let mut responses = Vec::new();
        for batch in candidates.chunks(JOINED_NODES_MAX) {
            let targets = batch
                .iter()
                .map(|target| (target.role, SocketAddr::new(file.address, target.port)))
                .collect();
            responses.extend(client.joining().probe(targets).await?.responded);
        }

        // Keep only the ports where neither a node responded nor the test socket received a packet.
        let mut responses = responses.into_iter();
        candidates.retain(|candidate| {
            let has_responded = responses.next() == Some(true);
            !has_responded && candidate.socket.as_ref().is_none_or(|socket| !socket.has_received())
        });

        if candidates.is_empty() || Instant::now() >= deadline {
            return Ok(candidates.into_iter().map(|candidate| candidate.port).collect());
        }
        sleep(PROBE_PAUSE).await;
    }
}

/// Lists the ports that a firewall has to open, such as `UDP 7001-7003, TCP 9000`.
pub fn ports_to_open(file: &MachineFile) -> String {
    // Gateways use TCP, and all other nodes UDP.
    let ports = |is_tcp| {
        file.nodes
            .iter()
            .filter(move |node| (node.name.role == Role::Gateway) == is_tcp)
            .map(|node| node.port)
    };

    let lists = [("UDP", port_list(ports(false))), ("TCP", port_list(ports(true)))];
    let lists = lists
        .iter()
        .filter(|(_, list)| !list.is_empty())
        .map(|(protocol, list)| format!("{protocol} {list}"));
    lists.collect::<Vec<_>>().join(", ")
}

/// Formats ports as a list in which consecutive ports form a range, such as `7001-7003,7005`.
pub fn port_list(ports: impl IntoIterator<Item = u16>) -> String {
    let mut ports = Vec::from_iter(ports);
    ports.sort_unstable();

    let ranges = ports.chunk_by(|previous, next| next - previous == 1).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    ranges.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    #[test]
    fn consecutive_ports_are_a_range() {
        assert_eq!(super::port_list([7003, 7001, 7002, 7005, 65535]), "7001-7003,7005,65535");
    }
}
