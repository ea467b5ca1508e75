//! A scenario that tests network calls.
//!
//! Nodes call each other while some of them crash and restart. The network loses, duplicates and
//! reorders packets, and is sometimes partitioned.
//!
//! A call must return the right reply or an error, all nodes must reach each other once the network
//! is healthy, and a crashed node must leave no task behind.

use super::{alive_tasks, check_tasks};
use crate::check::verdict::{AnyError, Verdict};
use crate::world::disk::Crash;
use crate::world::network::Link;
use crate::world::trace::Trace;
use crate::world::{Machine, SimWorld};
use bytes::Bytes;
use dfs_core::types::checksum::Digest;
use dfs_core::types::id::{NodeId, Role};
use dfs_core::types::task::TaskName;
use dfs_core::wire::{Request, Service};
use dfs_transport::authority::Authority;
use dfs_transport::endpoint::{Dispatch, Endpoint, EndpointSettings, InboundRequest};
use dfs_transport::exchange::CallError;
use dfs_transport::identity::Identity;
use dfs_transport::peers::{ConnectionClass, Destination, Peers};
use dfs_transport::world::{Scope, World};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const NODES: u64 = 5;
const PORT: u16 = 4433;
const ROUNDS: u64 = 8;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const CERTIFICATE_VALIDITY: Duration = Duration::from_secs(30 * 24 * 3600);
const PAYLOAD_BYTES_MAX: u64 = 300_000;

/// A guarantee of the transport that was broken.
#[derive(Debug, thiserror::Error)]
enum Violation {
    #[error("the reply of {0} is not the digest of what it was sent")]
    WrongReply(Destination),
    #[error("the network is healthy, but {from} cannot call {to}: {error}")]
    Unreachable { from: u64, to: Destination, error: Box<CallError> },
}

/// A request for the digest of the payload that follows it.
#[derive(Debug, Serialize, Deserialize)]
struct Hash {
    length: u64,
}

impl Request for Hash {
    const SERVICE: Service = Service::Node;
    // No production method has this number.
    const METHOD: u8 = 255;
    type Reply = Digest;
}

/// A node that serves [`Hash`] requests and sends them to the other nodes.
struct Node {
    number: u64,
    machine: Machine,
    identity: Identity,
    peers: Peers,
}

/// Lets nodes call each other through partitions and crashes, and checks that they reconnect.
pub(super) async fn play(world: &mut SimWorld) -> Verdict {
    let mut random = world.random("faults");
    let tasks_before = alive_tasks();
    let (mut nodes, destinations) = start_all(world)?;
    let addresses: Vec<IpAddr> = nodes.iter().map(|node| node.machine.address()).collect();

    for _ in 0..ROUNDS {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let victim = usize::try_from(random.within(0..=NODES - 1))?;
        // Split the network in two, cut one link in one direction, or reboot a node.
        match random.within(0..=2) {
            0 => world.network().partition(&addresses[..victim], &addresses[victim..]),
            1 => world.network().cut(addresses[victim], addresses[(victim + 1) % addresses.len()]),
            _ => {
                let node = &mut nodes[victim];
                node.machine.crash(Crash::Power, || {});
                tokio::time::sleep(Duration::from_millis(random.within(0..=3000))).await;
                node.peers = start(
                    node.number,
                    &mut node.machine,
                    &node.identity,
                    &destinations,
                    world.trace(),
                )?;
            }
        }

        tokio::time::sleep(Duration::from_secs(5)).await;
        world.network().heal();
    }

    // Fix the network, and wait for the nodes that are still backing off.
    world.network().set_default_link(Link::default());
    tokio::time::sleep(Duration::from_secs(15)).await;

    // Every node must now reach every node.
    for node in &nodes {
        for to in destinations.iter().copied() {
            let outcome = call(&node.peers, &to, ConnectionClass::Control, vec![7; 100]).await?;
            let outcome = outcome.map_err(Box::new);
            outcome.map_err(|error| Violation::Unreachable { from: node.number, to, error })?;
        }
    }

    for node in &mut nodes {
        node.machine.crash(Crash::Power, || {});
    }
    drop(nodes);
    tokio::time::sleep(Duration::from_secs(1)).await;
    check_tasks(tasks_before)
}

/// Issues a certificate for each node and starts it. Returns the nodes and their addresses.
fn start_all(world: &mut SimWorld) -> Result<(Vec<Node>, Arc<[Destination]>), AnyError> {
    let mut authority_machine = world.add_machine("authority");
    let authority_process = authority_machine.boot();
    let authority = Authority::create(&authority_process.world)?;

    let machines: Vec<Machine> =
        (1..=NODES).map(|number| world.add_machine(&format!("n{number}"))).collect();
    let destinations: Arc<[Destination]> = (1..=NODES)
        .zip(&machines)
        .map(|(number, machine)| Destination {
            address: machine.socket_address(PORT),
            role: Role::Storage,
            node: Some(NodeId(number)),
        })
        .collect();

    let mut nodes = Vec::new();
    for (number, mut machine) in (1..=NODES).zip(machines) {
        let now = authority_process.world.wall_clock.now();
        let credentials =
            authority.issue(Role::Storage, &number.to_string(), CERTIFICATE_VALIDITY, now)?;
        let identity = Identity::from_pem(
            authority.certificate_pem(),
            &credentials.certificate_pem,
            &credentials.key_pem,
        )?;
        let peers = start(number, &mut machine, &identity, &destinations, world.trace())?;
        nodes.push(Node { number, machine, identity, peers });
    }

    authority_machine.crash(Crash::Process, || {});
    Ok((nodes, destinations))
}

/// Boots a machine. Until it crashes, it serves requests and calls all nodes, including itself.
fn start(
    number: u64,
    machine: &mut Machine,
    identity: &Identity,
    destinations: &Arc<[Destination]>,
    trace: &Trace,
) -> Result<Peers, AnyError> {
    let world = machine.boot().world;
    let settings =
        EndpointSettings { listen: machine.socket_address(PORT), ..EndpointSettings::default() };
    let endpoint = Endpoint::bind(&world, identity.clone(), settings)?;

    world
        .scope
        .spawn_transient(TaskName::Listener, endpoint.serve(Arc::new(Hasher(world.scope.clone()))));
    world.scope.spawn_request(call_forever(
        world.clone(),
        endpoint.peers(),
        number,
        destinations.clone(),
        trace.clone(),
    ));
    Ok(endpoint.peers())
}

/// Calls random nodes with random payload until the machine stops.
async fn call_forever(
    world: World,
    peers: Peers,
    number: u64,
    destinations: Arc<[Destination]>,
    trace: Trace,
) {
    loop {
        // Derive the destination, the class and the payload from one random number.
        let draw = world.entropy.number();
        let destination = destinations[usize::try_from(draw % NODES).unwrap_or_default()];
        let (class, bytes_max) = if draw & 1024 == 0 {
            (ConnectionClass::Control, 2000)
        } else {
            (ConnectionClass::Bulk, PAYLOAD_BYTES_MAX)
        };
        let length = usize::try_from((draw >> 16) % bytes_max).unwrap_or_default();
        let payload = vec![draw.to_le_bytes()[7]; length];

        let outcome = match call(&peers, &destination, class, payload).await {
            Ok(Ok(())) => "replied".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(violation) => panic!("{violation}"),
        };
        trace.record("call", format_args!("{number} > {destination}: {length} bytes, {outcome}"));

        tokio::time::sleep(world.entropy.jitter(Duration::from_millis(200))).await;
    }
}

/// Sends a payload to a node and checks the reply.
///
/// The outer error means a wrong reply, and the inner error means no reply.
async fn call(
    peers: &Peers,
    to: &Destination,
    class: ConnectionClass,
    payload: Vec<u8>,
) -> Result<Result<(), CallError>, Violation> {
    let expected_digest = Digest::of(&payload);
    let attempt = async {
        let request = Hash { length: payload.len() as u64 };
        let mut exchange = peers.open(to, class, &request, Instant::now() + CALL_TIMEOUT).await?;
        exchange.send_payload(payload.into()).await?;
        exchange.finish().await?;
        exchange.receive_message::<Digest>().await
    };

    match attempt.await {
        Ok(reply) if reply == expected_digest => Ok(Ok(())),
        Ok(_) => Err(Violation::WrongReply(*to)),
        Err(error) => Ok(Err(error)),
    }
}

/// Serves [`Hash`] requests.
struct Hasher(Scope);

impl Dispatch for Hasher {
    fn dispatch(&self, inbound: InboundRequest) {
        self.0.spawn_request(async move {
            // Ignore errors: they reset the stream, so the caller sees them.
            let _ = serve(inbound).await;
        });
    }
}

/// Receives the payload of one [`Hash`] request, and replies with its digest.
async fn serve(inbound: InboundRequest) -> Result<(), CallError> {
    let request = match inbound.decode::<Hash>() {
        Ok(request) => request,
        Err(refusal) => return inbound.into_exchange().refuse(refusal).await,
    };

    let mut exchange = inbound.into_exchange();
    exchange.expect_payload(request.length);
    let mut payload: Vec<Bytes> = Vec::new();
    while let Some(piece) = exchange.receive_payload(64 * 1024).await? {
        payload.push(piece);
    }

    exchange.reply(&Digest::of(&payload.concat())).await
}
