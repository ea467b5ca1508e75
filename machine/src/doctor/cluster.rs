//! Checks the service, and the network path between this machine and the cluster.

use super::{Finding, disk, gateway, nodes, replace_keys};
use crate::directory::{HOST, MachineDirectory, start_command};
use crate::file::MachineFile;
use crate::network::PORT_DEFAULT;
use crate::{encryption, network, original};
use dfs_client::diagnosis::EXPIRY_WARNING;
use dfs_client::failure::{Failure, FailureKind, SET_CLOCK};
use dfs_client::report::moment::{span_ms, utc};
use dfs_client::report::words::names;
use dfs_client::{Client, ClientError, Identity, ShellCommand, advice};
use dfs_core::limit::JOIN_CLOCK_DIFFERENCE_MAX_MS;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{NodeName, Role};
use dfs_core::types::time::whole_milliseconds;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::Health;
use dfs_nodes::settings::UDP_PAYLOAD_BYTES_DEFAULT;
use dfs_transport::world::World;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use std::net::SocketAddr;

/// The largest clock difference that gets no warning. A larger one makes file times misleading.
const CLOCK_DIFFERENCE_MAX_MS: u64 = 2000;
/// The number of nodes that are called at once.
const CALLS_AT_ONCE: usize = 32;
/// QUIC needs datagrams of 1200 bytes (RFC 9000, section 14).
const PAYLOAD_MIN: usize = 1200;
/// The tolerance for path MTU discovery, in bytes. Its result can be this much too low.
const PAYLOAD_SLACK: usize = 32;
/// The combined size of the IPv4 and UDP headers.
const IPV4_HEADERS_BYTES: usize = 28;
/// The combined size of the IPv6 and UDP headers.
const IPV6_HEADERS_BYTES: usize = 48;

/// Checks the service, the disks, the keys and the network of a machine that has joined.
pub async fn check_machine(
    world: &World,
    directory: &MachineDirectory,
    findings: &mut Vec<Finding>,
) {
    let file = match directory.read() {
        Ok(file) => file,
        Err(failure) => return findings.push(Finding::failure("service", failure)),
    };

    findings.push(match directory.service_lock().is_held() {
        Ok(true) => Finding::ok("service", format_args!("it is running on {}", file.name)),
        Ok(false) => {
            Finding::problem("service", "it is not running", start_command(directory.root()))
        }
        Err(failure) => Finding::failure("service", failure),
    });

    // Check that a local interface still has the configured address. If not, suggest a new one.
    let has_address_changed = network::listen_address(world, file.listen) != file.listen;
    if has_address_changed {
        let text = format!(
            "this machine no longer has the address {}; it now has {}",
            file.address,
            network::own_addresses()
        );
        let new_address = network::unadvertised_source_address(&file)
            .await
            .or(network::own_address(None).await.ok());
        let new_address = new_address.map_or("ADDRESS".to_owned(), |address| address.to_string());
        findings.push(Finding::problem(
            "address",
            text,
            ShellCommand::dfs("set-address").operand(new_address),
        ));
    }

    let check_disk = async |node| {
        let data = directory.data_of(node)?;
        Some(
            disk::check(&data, Some(file.label_of(node)), file.reserve(), Some(directory.root()))
                .await,
        )
    };
    findings.extend(join_all(file.nodes.iter().map(check_disk)).await.into_iter().flatten());

    // Skip the network checks if the address has changed: they would all fail, and report a wrong
    // cause.
    if has_address_changed {
        return;
    }

    for node in file.nodes_of(Role::Gateway) {
        let finding = gateway::check(world, directory, &file, node).await;
        findings.push(finding.unwrap_or_else(|failure| Finding::failure("nodes", failure)));
    }

    // Load all certificates, check the one that expires first, and then connect to the cluster.
    let key_names = file.nodes.iter().map(|node| node.name.to_string()).chain([HOST.to_owned()]);
    let identities = key_names.map(|name| directory.identity(name)).collect::<Result<Vec<_>, _>>();
    match identities.and_then(|identities| Ok((identities, directory.client(world, &file)?))) {
        Ok((identities, client)) => {
            if let Some(first_to_expire) =
                identities.iter().min_by_key(|identity| identity.expires())
            {
                findings.push(check_certificate(
                    world,
                    first_to_expire,
                    &ShellCommand::dfs("certs renew --recovery-key FILE").to_string(),
                ));
            }
            check_connection(world, &client, Some((directory, &file)), findings).await;
        }
        Err(failure) => findings.push(Finding::failure("certificate", failure)),
    }
}

/// Checks a user's certificate and connection to the cluster.
///
/// `is_chosen` is true if the user named the cluster explicitly. Only then is a missing client file
/// a problem.
pub async fn check_client(
    world: &World,
    client: Result<Client, Failure>,
    is_chosen: bool,
    findings: &mut Vec<Finding>,
) {
    match client {
        Ok(client) => {
            findings.push(check_certificate(
                world,
                client.joining().credentials(),
                "ask an administrator for a new invitation or client file",
            ));
            check_connection(world, &client, None, findings).await;
        }
        Err(failure) if failure.kind == FailureKind::NotFound && !is_chosen => {
            findings.push(Finding::ok(
                "cluster",
                format_args!(
                    "this user has no cluster; a machine needs UDP {PORT_DEFAULT} and one more \
                     port for each disk"
                ),
            ))
        }
        Err(failure) => findings.push(Finding::failure("cluster", failure)),
    }
}

/// Reports whether a certificate has expired or expires soon.
fn check_certificate(world: &World, identity: &Identity, fix: &str) -> Finding {
    let owner = identity.peer();
    let expiry = utc(identity.expires());

    // Match on the remaining validity in milliseconds. Zero means that the certificate has expired.
    match identity.expires().0.saturating_sub(world.wall_clock.now().0) {
        0 => Finding::problem(
            "certificate",
            format_args!("the certificate of {owner} expired at {expiry} UTC"),
            format_args!("check the clock; then {fix}"),
        ),
        remaining_ms if remaining_ms < whole_milliseconds(EXPIRY_WARNING) => Finding::warning(
            "certificate",
            format_args!("the certificate of {owner} expires at {expiry} UTC"),
            fix,
        ),
        _ => Finding::ok("certificate", format_args!("valid until {expiry} UTC")),
    }
}

/// Checks the leader, the nodes, the ports in both directions, the MTU and the clock.
///
/// `machine` is `None` when checking a user's client, which has no nodes or ports of its own.
async fn check_connection(
    world: &World,
    client: &Client,
    machine: Option<(&MachineDirectory, &MachineFile)>,
    findings: &mut Vec<Finding>,
) {
    let (directory, machine) = machine.unzip();
    let ports_advice = machine
        .map_or_default(|file| format!("; this machine needs {}", network::ports_to_open(file)));
    let address_advice = machine.map_or_default(|_| {
        advice!("; if their addresses have changed, run {}", "set-address --metadata ADDRESS")
    });

    let leadership = match client.admin().who_leads().await {
        Ok(leadership) => leadership,
        Err(ClientError::Refused(Refusal::Revoked)) if machine.is_some() => {
            return findings.push(Finding::problem(
                "cluster",
                "it has revoked host.key",
                replace_keys(),
            ));
        }
        Err(error @ ClientError::Refused(Refusal::Revoked)) => {
            return findings.push(Finding::failure("cluster", error.into()));
        }
        Err(error) => {
            let fix = format!(
                "start the metadata nodes, and allow UDP traffic to \
                 them{ports_advice}{address_advice}"
            );
            return findings.push(Finding::problem("cluster", Failure::from(error).message, fix));
        }
    };

    let mut nodes: Vec<(Role, NodeAddress)> =
        leadership.members.iter().map(|member| (Role::Metadata, *member)).collect();
    let Some(leader) = leadership.leader else {
        findings.push(Finding::problem(
            "cluster",
            "it has no leader",
            advice!("start a majority of the metadata nodes; see {}", "status"),
        ));
        return findings.push(check_outbound_ports(client, &nodes).await);
    };
    findings.push(Finding::ok(
        "cluster",
        format_args!("{} is the leader at {}", NodeName::metadata(leader.node), leader.address),
    ));

    // Check the nodes' health, and that the cluster knows this machine's nodes at their configured
    // addresses.
    let listing = client.admin().nodes().await;
    let live_nodes = listing
        .iter()
        .flat_map(|cluster_nodes| &cluster_nodes.storage)
        .filter(|node| node.health == Health::Alive);
    nodes.extend(live_nodes.map(|node| (Role::Storage, node.address)));
    if let (Some(file), Ok(cluster_nodes)) = (machine, &listing) {
        let address_conflicts =
            file.nodes.iter().filter_map(|node| original::check(file, node, cluster_nodes).err());
        findings.extend(address_conflicts.map(|failure| Finding::failure("nodes", failure)));
    }
    let own_names = machine.iter().flat_map(|file| &file.nodes).map(|node| node.name);
    let own_nodes: Vec<_> = own_names.filter(|name| name.role != Role::Gateway).collect();
    findings.extend(nodes::check(listing, &own_nodes));

    findings.push(check_outbound_ports(client, &nodes).await);
    if let Some(file) = machine {
        findings.push(check_inbound_ports(world, client, file).await);
    }

    // Measure the MTU to another machine if possible, because packets to this one never cross the
    // network.
    let is_remote =
        |node: &NodeAddress| machine.is_none_or(|file| node.address.ip() != file.address);
    let (role, peer) =
        nodes.iter().copied().find(|(_, node)| is_remote(node)).unwrap_or((Role::Metadata, leader));
    findings.push(check_mtu(world, client, role, peer.address).await);

    findings.push(check_clock(world, client).await);

    if let Some((directory, file)) = directory.zip(machine) {
        let fix = "give the data a disk of its own, or put this disk on LUKS";
        let warnings = encryption::unprotected_disks(directory, file);
        match client.admin().settings().await {
            Ok(settings) if settings.is_encrypted => {
                findings.extend(warnings.iter().map(|text| Finding::warning("disk", text, fix)));
            }
            Err(error) if !warnings.is_empty() => {
                findings.push(Finding::failure("encryption", error.into()));
            }
            _ => {}
        }
    }
    client.close().await;
}

/// Checks that this machine can reach all `nodes`. Each node gets two tries.
pub async fn check_outbound_ports(client: &Client, nodes: &[(Role, NodeAddress)]) -> Finding {
    // `call` returns the node's name and address if both attempts fail.
    let call = async |&(role, NodeAddress { node, address }): &(Role, NodeAddress)| {
        let describe = || client.admin().describe_node(address, role);
        let is_silent = describe().await.is_err() && describe().await.is_err();
        is_silent.then_some((NodeName { role, id: node }, address))
    };
    let outcomes: Vec<_> = stream::iter(nodes).map(call).buffered(CALLS_AT_ONCE).collect().await;
    let (silent_nodes, addresses): (Vec<NodeName>, Vec<SocketAddr>) =
        outcomes.into_iter().flatten().unzip();

    match addresses.first() {
        None => Finding::ok(
            "ports out",
            format_args!("all {} nodes that were tried responded", nodes.len()),
        ),
        Some(first) => Finding::problem(
            "ports out",
            format_args!("no response from {}", names(&silent_nodes)),
            format_args!(
                "start them if they are down; otherwise allow UDP traffic to them, for example to \
                 {first}"
            ),
        ),
    }
}

/// Checks that the leader can reach this machine's UDP ports.
async fn check_inbound_ports(world: &World, client: &Client, file: &MachineFile) -> Finding {
    let nodes = file.nodes.iter().filter(|node| node.name.role != Role::Gateway);
    let ports: Vec<(Role, u16)> = nodes.map(|node| (node.name.role, node.port)).collect();
    let required_ports = network::ports_to_open(file);

    match network::closed_ports(world, client, file, &ports).await {
        Ok(closed_ports) if closed_ports.is_empty() => Finding::ok(
            "ports in",
            format_args!("the leader can reach all UDP ports; keep {required_ports} open"),
        ),
        // Some ports are unreachable, and this machine sends from an address other than the one it
        // advertises. A wrong advertised address is then a likelier cause than the firewall.
        Ok(_) if let Some(source) = network::unadvertised_source_address(file).await => {
            Finding::problem(
                "address",
                format_args!(
                    "the leader cannot reach {}; this machine reaches it from {source}",
                    file.address
                ),
                ShellCommand::dfs("set-address").operand(source.to_string()),
            )
        }
        Ok(closed_ports) => Finding::problem(
            "ports in",
            format_args!(
                "the leader cannot reach UDP {} at {}",
                network::port_list(closed_ports),
                file.address
            ),
            format_args!("open {required_ports} in the firewall"),
        ),
        Err(failure) => Finding::failure("ports in", failure),
    }
}

/// Checks that packets as large as the route's MTU really reach the node at `address`.
async fn check_mtu(world: &World, client: &Client, role: Role, address: SocketAddr) -> Finding {
    let unknown = |cause: String| {
        let text = format!("the MTU of the route to {address} is unknown: {cause}");
        Finding::warning("mtu", text, "check the route and the node there, and run this again")
    };
    let Some(route_mtu) = world.network.route_mtu(address) else {
        return unknown("the kernel does not report one".to_owned());
    };

    let headers = if address.is_ipv4() { IPV4_HEADERS_BYTES } else { IPV6_HEADERS_BYTES };
    let payload = route_mtu.saturating_sub(headers).min(UDP_PAYLOAD_BYTES_DEFAULT.into());
    let peer = address.ip();
    if payload < PAYLOAD_MIN {
        let text = format!("the route to {peer} has an MTU of {route_mtu}, too small for QUIC");
        return Finding::problem("mtu", text, "raise it: ip link set DEVICE mtu 1500");
    }

    // Path MTU discovery can end slightly below the true value, so allow for some slack.
    let expected_payload =
        u16::try_from(payload - PAYLOAD_SLACK).expect("it is below the default payload");
    match client.admin().path_mtu(address, role, expected_payload).await {
        Err(error) => unknown(error.to_string()),
        Ok(measured_payload) if measured_payload >= expected_payload => Finding::ok(
            "mtu",
            format_args!(
                "the route to {peer} has an MTU of {route_mtu}, and large packets get through"
            ),
        ),
        Ok(measured_payload) => Finding::warning(
            "mtu",
            format_args!(
                "the route to {peer} has an MTU of {route_mtu}, but only packets of {} bytes got \
                 through",
                usize::from(measured_payload) + headers
            ),
            "give all machines, switches and tunnels on the path the same MTU",
        ),
    }
}

/// Compares this machine's clock with the leader's.
async fn check_clock(world: &World, client: &Client) -> Finding {
    let request_time = world.wall_clock.now().0;
    // A probe without any addresses to test just returns the leader's time.
    let leader_time = match client.joining().probe(Vec::new()).await {
        Ok(reply) => reply.time.0,
        Err(error) => return Finding::failure("clock", error.into()),
    };

    // The leader read its clock at some point between our request and its reply. So count as skew
    // only how far its time lies outside that interval.
    let ahead_ms = request_time.saturating_sub(leader_time);
    let behind_ms = leader_time.saturating_sub(world.wall_clock.now().0);
    let difference_ms = ahead_ms.max(behind_ms);
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let text = format!("it is {} {direction} the leader's clock", span_ms(difference_ms));

    if difference_ms <= CLOCK_DIFFERENCE_MAX_MS {
        Finding::ok("clock", "it agrees with the leader's clock")
    } else if difference_ms <= JOIN_CLOCK_DIFFERENCE_MAX_MS {
        Finding::warning("clock", text, SET_CLOCK)
    } else {
        Finding::problem("clock", text, SET_CLOCK)
    }
}
