//! The simulated network: UDP between machines.
//!
//! Links delay, queue, lose, duplicate and reorder packets, and can be cut. A single task, the
//! pump, delivers each packet at its arrival time. Each boot of a machine gets a [`Host`], through
//! which it binds sockets. When a node is killed, its host is fenced: all its sockets are removed
//! at once, so that destructors cannot send. Packets to an unbound address are lost silently. Every
//! packet is traced with its bytes.

mod link;
mod socket;

pub use link::Link;

use crate::world::provider;
use crate::world::random::{Random, Seed};
use crate::world::receiver::{self, Receiver};
use crate::world::trace::Trace;
use dfs_transport::world::{HttpsClient, HttpsExchange, HttpsRequest, Network, Scope, TaskThread};
use link::{Fate, Wire};
use parking_lot::{Mutex, MutexGuard};
use quinn::AsyncUdpSocket;
use quinn::udp::{EcnCodepoint, Transmit};
use socket::{Port, SimSocket};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The first port that is assigned to sockets that ask for any free port (port 0).
const FIRST_EPHEMERAL_PORT: u16 = 49_152;

/// Size of a socket's receive buffer, in payload bytes. Packets that do not fit are dropped, as by
/// a real kernel.
const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// A simulated network. All clones refer to the same network.
#[derive(Clone)]
pub struct SimNetwork(Arc<NetworkShared>);

struct NetworkShared {
    trace: Trace,
    start: Instant,
    /// Wakes the delivery task when the earliest arrival time changes.
    arrivals: Notify,
    state: Mutex<NetworkState>,
}

struct NetworkState {
    random: Random,
    /// Number of packets that were scheduled so far. It orders packets with the same arrival time.
    packets: u64,
    /// Packets that have not arrived yet, sorted by arrival time and then by the order of sending.
    in_flight: BTreeMap<(Duration, u64), Packet>,
    /// The sockets at each address. Among several, the sender's port chooses.
    ports: BTreeMap<SocketAddr, Vec<Arc<Port>>>,
    next_port: BTreeMap<IpAddr, u16>,
    default_link: Link,
    /// Link settings for single directions. They take precedence over `links_of`.
    links: BTreeMap<Direction, Link>,
    /// Link settings for all links of a machine. If both ends have one, the sender's setting
    /// applies.
    links_of: BTreeMap<IpAddr, Link>,
    wires: BTreeMap<Direction, Wire>,
    cuts: BTreeSet<Direction>,
    /// Addresses of the machines that are cut off from all others.
    unplugged: BTreeSet<IpAddr>,
    statistics: NetworkStatistics,
    /// Number of payload bytes that were delivered to sockets, for each direction.
    delivered_bytes: BTreeMap<Direction, u64>,
    receiver: Receiver,
}

/// The addresses of the sender and the receiver.
type Direction = (IpAddr, IpAddr);

struct Packet {
    from: SocketAddr,
    to: SocketAddr,
    ecn: Option<EcnCodepoint>,
    payload: Arc<[u8]>,
}

/// Number and size of all packets that were sent over the simulated network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetworkStatistics {
    pub sent: u64,
    /// Payload bytes of all packets, without headers.
    pub sent_bytes: u64,
    /// Number of datagrams that carried a piece (a fragment) of a large packet.
    pub pieces: u64,
    /// Number of pieces of large packets that were lost, duplicated or reordered.
    pub disturbed_pieces: u64,
}

impl SimNetwork {
    /// Reads or changes the simulated receiver of webhooks.
    pub(crate) fn with_receiver<T>(&self, action: impl FnOnce(&mut Receiver) -> T) -> T {
        action(&mut self.state().receiver)
    }

    /// Creates a network without machines. `scope` owns the task that delivers the packets.
    pub fn new(scope: &Scope, seed: Seed, default_link: Link, trace: Trace) -> SimNetwork {
        let state = NetworkState {
            random: seed.random(),
            packets: 0,
            in_flight: BTreeMap::new(),
            ports: BTreeMap::new(),
            next_port: BTreeMap::new(),
            default_link,
            links: BTreeMap::new(),
            links_of: BTreeMap::new(),
            wires: BTreeMap::new(),
            cuts: BTreeSet::new(),
            unplugged: BTreeSet::new(),
            statistics: NetworkStatistics::default(),
            delivered_bytes: BTreeMap::new(),
            receiver: Receiver::default(),
        };

        let start = trace.start();
        let network = SimNetwork(Arc::new(NetworkShared {
            trace,
            start,
            arrivals: Notify::new(),
            state: Mutex::new(state),
        }));

        scope.spawn_request(network.clone().pump());
        network
    }

    /// Returns network access for one boot of the machine at `address`.
    pub fn host(&self, address: IpAddr) -> Host {
        Host { network: self.clone(), address, fenced: Arc::default(), bound: Arc::default() }
    }

    /// Changes all links that have no setting of their own.
    pub fn set_default_link(&self, link: Link) {
        self.state().default_link = link;
    }

    /// Changes the link from one machine to another, in that direction only.
    ///
    /// `None` restores the link from [`SimNetwork::set_links_of`], or else the default.
    pub fn set_link(&self, from: IpAddr, to: IpAddr, link: Option<Link>) {
        self.0.trace.record("link", format_args!("{from} > {to} {}", LinkText(link)));
        set(&mut self.state().links, (from, to), link);
    }

    /// Gives a machine a single link, whose bandwidth all its peers share.
    ///
    /// Directions with their own setting are not affected. `None` restores the default.
    pub fn set_links_of(&self, machine: IpAddr, link: Option<Link>) {
        self.0.trace.record("link", format_args!("{machine} <> all {}", LinkText(link)));
        set(&mut self.state().links_of, machine, link);
    }

    /// Drops all packets from one machine to another, including packets in flight.
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.0.trace.record("cut", format_args!("{from} > {to}"));
        self.state().cuts.insert((from, to));
    }

    /// Cuts a machine off from all others.
    pub fn unplug(&self, machine: IpAddr) {
        self.0.trace.record("unplug", format_args!("{machine}"));
        self.state().unplugged.insert(machine);
    }

    /// Undoes all cuts and reconnects unplugged machines. Link settings do not change.
    pub fn reconnect(&self) {
        let mut state = self.state();
        state.cuts.clear();
        state.unplugged.clear();
    }

    /// Cuts all links between two groups of machines, in both directions.
    pub fn partition(&self, one: &[IpAddr], other: &[IpAddr]) {
        for &left in one {
            for &right in other {
                self.cut(left, right);
                self.cut(right, left);
            }
        }
    }

    /// Undoes the cut from one machine to another.
    pub fn fix(&self, from: IpAddr, to: IpAddr) {
        self.0.trace.record("heal", format_args!("{from} > {to}"));
        self.state().cuts.remove(&(from, to));
    }

    /// Undoes all cuts, reconnects unplugged machines, and restores the default link everywhere.
    pub fn heal(&self) {
        self.0.trace.record("heal", format_args!("all"));
        let mut state = self.state();
        state.cuts.clear();
        state.unplugged.clear();
        state.links.clear();
        state.links_of.clear();
    }

    pub fn statistics(&self) -> NetworkStatistics {
        self.state().statistics
    }

    /// Returns the number of payload bytes that machine `to` has received from machine `from`.
    pub fn delivered_bytes(&self, from: IpAddr, to: IpAddr) -> u64 {
        self.state().delivered_bytes.get(&(from, to)).copied().unwrap_or(0)
    }

    fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.0.state.lock()
    }

    fn now(&self) -> Duration {
        self.0.start.elapsed()
    }

    /// Sends the packets in `transmit`. All have the same size, but the last may be smaller.
    fn send(&self, port: &Arc<Port>, transmit: &Transmit<'_>) {
        let segment_bytes = transmit.segment_size.unwrap_or(transmit.contents.len()).max(1);
        let now = self.now();
        let mut state = self.state();
        if !state.is_bound(port) {
            // The socket's machine has crashed.
            return;
        }

        let earliest_arrival = state.earliest_arrival();
        for payload in transmit.contents.chunks(segment_bytes) {
            let packet = Packet {
                from: port.address,
                to: transmit.destination,
                ecn: transmit.ecn,
                payload: payload.into(),
            };
            let fate = state.send(packet, now);
            self.0.trace.packet(fate, port.address, transmit.destination, payload.len(), payload);
        }

        // Wake the delivery task if a new packet arrives before the one that it is waiting for.
        if state.earliest_arrival() != earliest_arrival {
            self.0.arrivals.notify_one();
        }
    }

    /// Delivers each packet at its arrival time. Never returns.
    async fn pump(self) {
        let mut timer = pin!(sleep_until(self.0.start));
        loop {
            let next_arrival = self.deliver(self.now());
            let schedule_changed = self.0.arrivals.notified();
            match next_arrival {
                None => schedule_changed.await,
                Some(next_arrival) => {
                    timer.as_mut().reset(self.0.start + next_arrival);
                    // Use `biased`, so that the run does not depend on the random choice of
                    // `select!`.
                    tokio::select! {
                        biased;
                        () = schedule_changed => {}
                        () = timer.as_mut() => {}
                    }
                }
            }
        }
    }

    /// Delivers all packets that are due by `now`. Returns the next packet's arrival time, if any.
    fn deliver(&self, now: Duration) -> Option<Duration> {
        let mut state = self.state();
        while let Some(entry) = state.in_flight.first_entry()
            && entry.key().0 <= now
        {
            let packet = entry.remove();
            let from = packet.from;
            let to = packet.to;
            let bytes = packet.payload.len();

            // `outcome` is the word for the trace. `receive` fails if the socket's buffer is full.
            let is_cut = state.is_cut((from.ip(), to.ip()));
            let ports = state.ports.get(&to);
            let outcome = match ports.map(|ports| &ports[usize::from(from.port()) % ports.len()]) {
                _ if is_cut => "cut-off",
                None => "unbound",
                Some(port) if port.receive(packet) => {
                    *state.delivered_bytes.entry((from.ip(), to.ip())).or_default() += bytes as u64;
                    "deliver"
                }
                Some(_) => "overflow",
            };
            self.0.trace.packet(outcome, from, to, bytes, &[]);
        }

        state.earliest_arrival()
    }

    /// Unbinds a socket and those that share its address, unless another socket has taken that.
    fn unbind(&self, port: &Arc<Port>) {
        let mut state = self.state();
        if state.is_bound(port) {
            state.ports.remove(&port.address);
        }
    }
}

impl NetworkState {
    /// Returns true if `port` still owns its address.
    fn is_bound(&self, port: &Arc<Port>) -> bool {
        self.ports.get(&port.address).into_iter().flatten().any(|owner| Arc::ptr_eq(owner, port))
    }

    fn is_cut(&self, (from, to): Direction) -> bool {
        self.cuts.contains(&(from, to))
            || self.unplugged.contains(&from)
            || self.unplugged.contains(&to)
    }

    /// Returns the earliest arrival time of any packet in flight.
    fn earliest_arrival(&self) -> Option<Duration> {
        self.in_flight.first_key_value().map(|((arrival, _), _)| *arrival)
    }

    /// Returns the key of the send queue (wire) for packets in `direction`, and its link settings.
    fn route(&self, direction: Direction) -> (Direction, Link) {
        let (from, to) = direction;
        // All peers share a machine's link, so its queues have a wildcard in place of the peer.
        let any_peer = IpAddr::from([0; 4]);

        if let Some(link) = self.links.get(&direction) {
            (direction, *link)
        } else if let Some(link) = self.links_of.get(&from) {
            ((from, any_peer), *link)
        } else if let Some(link) = self.links_of.get(&to) {
            ((any_peer, to), *link)
        } else {
            (direction, self.default_link)
        }
    }

    /// Sends a packet. Returns a word for the trace that says what happened to the packet.
    fn send(&mut self, packet: Packet, now: Duration) -> &'static str {
        let direction = (packet.from.ip(), packet.to.ip());
        self.statistics.sent += 1;
        self.statistics.sent_bytes += packet.payload.len() as u64;

        let (wire, link) = self.route(direction);
        let fate = self.wires.entry(wire).or_default().carry(
            &link,
            now,
            packet.payload.len(),
            &mut self.random,
        );

        // A QUIC packet sets at least one of its first two bits (RFC 9000, section 17). Any other
        // datagram is a fragment of a large packet.
        let is_fragment = packet.payload.first().is_some_and(|first| *first < 0x40);
        self.statistics.pieces += u64::from(is_fragment);
        self.statistics.disturbed_pieces +=
            u64::from(is_fragment && !matches!(fate, Fate::Arrives { again: None, .. }));

        let is_blocked_by_firewall = is_fragment && link.passes_only_quic;
        if is_blocked_by_firewall || self.is_cut(direction) {
            return "cut-off";
        }

        match fate {
            Fate::Lost => "lose",
            Fate::TooLarge => "too-large",
            Fate::QueueFull => "queue-full",
            Fate::Overtaken { at } => {
                self.schedule(at, packet);
                "send-late"
            }
            Fate::Arrives { at, again: None } => {
                self.schedule(at, packet);
                "send"
            }
            Fate::Arrives { at, again: Some(second_arrival) } => {
                let copy = Packet { payload: packet.payload.clone(), ..packet };
                self.schedule(second_arrival, copy);
                self.schedule(at, packet);
                "send-twice"
            }
        }
    }

    /// Schedules a packet for delivery.
    fn schedule(&mut self, arrival: Duration, packet: Packet) {
        self.packets += 1;
        self.in_flight.insert((arrival, self.packets), packet);
    }

    /// Returns the next free ephemeral port at `address`.
    fn any_port(&mut self, address: IpAddr) -> u16 {
        loop {
            let next = self.next_port.entry(address).or_insert(FIRST_EPHEMERAL_PORT);
            let port = *next;
            *next = port.checked_add(1).unwrap_or(FIRST_EPHEMERAL_PORT);
            if !self.ports.contains_key(&SocketAddr::new(address, port)) {
                return port;
            }
        }
    }
}

/// Sets the link for `key`, or removes it if `link` is `None`.
fn set<K: Ord>(links: &mut BTreeMap<K, Link>, key: K, link: Option<Link>) {
    match link {
        Some(link) => links.insert(key, link),
        None => links.remove(&key),
    };
}

/// Formats a link setting for the trace.
struct LinkText(Option<Link>);

impl fmt::Display for LinkText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("as before"),
            Some(Link { delay, bandwidth, loss_ppm, duplicate_ppm, reorder_ppm, .. }) => write!(
                f,
                "{delay:?}, {bandwidth} B/s, loses {loss_ppm}, repeats {duplicate_ppm}, reorders \
                 {reorder_ppm} ppm"
            ),
        }
    }
}

/// Network access of a machine during one boot. All clones refer to the same machine and boot.
#[derive(Clone)]
pub struct Host {
    network: SimNetwork,
    address: IpAddr,
    fenced: Arc<AtomicBool>,
    /// The ports that this boot has bound. Other processes may bind other ports at the same
    /// address.
    bound: Arc<Mutex<Vec<Weak<Port>>>>,
}

impl Host {
    /// Unbinds all sockets of this boot, and refuses new ones.
    ///
    /// The next boot uses a new [`Host`].
    pub fn fence(&self) {
        let was_fenced = self.fenced.swap(true, Ordering::Relaxed);
        if was_fenced {
            return;
        }

        let ports = std::mem::take(&mut *self.bound.lock());
        for port in ports.iter().filter_map(Weak::upgrade) {
            self.network.unbind(&port);
        }
    }

    /// Binds `count` sockets to one address.
    fn bind_all(
        &self,
        address: SocketAddr,
        count: usize,
    ) -> io::Result<Vec<Arc<dyn AsyncUdpSocket>>> {
        let is_local_address = address.ip().is_unspecified() || address.ip() == self.address;
        if self.fenced.load(Ordering::Relaxed) || !is_local_address {
            return Err(io::ErrorKind::AddrNotAvailable.into());
        }

        let mut state = self.network.state();
        let number =
            if address.port() == 0 { state.any_port(self.address) } else { address.port() };
        let address = SocketAddr::new(self.address, number);
        if state.ports.contains_key(&address) {
            return Err(io::ErrorKind::AddrInUse.into());
        }

        let ports: Vec<_> = (0..count).map(|_| Arc::new(Port::new(address))).collect();
        state.ports.insert(address, ports.clone());
        self.bound.lock().extend(ports.iter().map(Arc::downgrade));
        let open = |port| Arc::new(SimSocket::new(self.network.clone(), port)) as _;
        Ok(ports.into_iter().map(open).collect())
    }
}

impl Network for Host {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(self.bind_all(address, 1)?.remove(0))
    }

    fn bind_shared(
        &self,
        address: SocketAddr,
        threads: &[TaskThread],
    ) -> io::Result<Vec<Arc<dyn AsyncUdpSocket>>> {
        self.bind_all(address, threads.len())
    }

    /// Returns the MTU of the default link. A fault can give the path a smaller one.
    fn route_mtu(&self, _: SocketAddr) -> Option<usize> {
        Some(self.network.state().default_link.udp_payload_max + link::HEADER_BYTES)
    }

    /// Fails: simulated machines have no host names.
    fn resolve(&self, _: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
        Err(io::ErrorKind::NotFound.into())
    }

    /// Reaches the simulated provider or receiver. A machine that is cut off gets no response.
    fn https(&self, request: HttpsRequest, _: Arc<HttpsClient>) -> HttpsExchange {
        let network = self.network.clone();
        let is_cut_off = self.network.state().unplugged.contains(&self.address);
        Box::pin(async move {
            if is_cut_off {
                return std::future::pending().await;
            }
            tokio::time::sleep(provider::RESPONSE_TIME).await;
            if request.uri() == receiver::URL {
                return Ok(network.with_receiver(|receiver| receiver.respond(&request)));
            }
            provider::respond(&request)
        })
    }
}

impl fmt::Debug for SimNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimNetwork")
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Host({})", self.address)
    }
}

#[cfg(test)]
mod tests;
