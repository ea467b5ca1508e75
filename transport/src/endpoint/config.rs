//! The QUIC configuration: windows, streams, timeouts and packet sizes for each class of
//! connection.
//!
//! All flow-control windows are limited, unlike quinn's default for connections. The side that
//! opens a connection chooses the idle timeout: the other side does not know the connection's class
//! yet, and QUIC uses the shorter timeout of the two sides.

use super::congestion::{LargePackets, ShortQueueFactory};
use super::{BindError, EndpointSettings};
use crate::identity::Identity;
use crate::peers::ConnectionClass;
use crate::tls::{self, ResetKey, TlsClock};
use crate::world::{Entropy, World};
use dfs_core::limit::{
    BULK_IDLE_MS, CONTROL_IDLE_MS, CONTROL_KEEP_ALIVE_MS, STORAGE_IDLE_MS, STORAGE_KEEP_ALIVE_MS,
};
use dfs_core::types::id::Role;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{
    ClientConfig, ConnectionId, ConnectionIdGenerator, EndpointConfig, IdleTimeout,
    MtuDiscoveryConfig, NoneTokenStore, ServerConfig, TransportConfig, ValidationTokenConfig,
    VarInt,
};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of bytes that a peer may send on one stream before the receiver reads them.
const STREAM_WINDOW_BYTES: u32 = 2 * 1024 * 1024;
/// The maximum number of bytes that a peer may send on one connection before the receiver reads
/// them.
const CONNECTION_WINDOW_BYTES: u32 = 8 * 1024 * 1024;
/// The maximum number of unacknowledged bytes on one connection. The buffers of the UDP socket hold
/// more than that.
const SEND_WINDOW_BYTES: u64 = 3 * 1024 * 1024;
/// The throughput for which a bulk connection's windows are sized, given its round-trip time.
const WINDOW_BYTES_PER_SECOND: f64 = 160.0 * 1024.0 * 1024.0;
/// The maximum number of bytes by which the windows of one connection grow.
const GROWTH_BYTES_MAX: u64 = 13 * 1024 * 1024;
/// The maximum total growth of the windows of all connections of an endpoint.
pub(super) const ALL_GROWTH_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum number of concurrent requests on a connection for small messages.
const CONTROL_STREAMS_MAX: u32 = 512;
/// The maximum number of concurrent requests on a connection for bulk data.
const BULK_STREAMS_MAX: u32 = 128;
/// The maximum number of concurrent streams on a connection until its hello is accepted.
const NEW_STREAMS_MAX: u32 = 2;
/// The assumed round-trip time before the first measurement.
///
/// A lost first packet is retransmitted after three times this value.
const INITIAL_RTT: Duration = Duration::from_millis(100);
/// The maximum number of bytes buffered for a connection that is not accepted yet.
const INCOMING_BYTES_MAX: u64 = 64 * 1024;
/// The maximum number of bytes buffered for all connections that are not accepted yet.
const ALL_INCOMING_BYTES_MAX: u64 = INCOMING_BYTES_MAX * 256;
/// MTU discovery stops when its next step would be smaller than this, in bytes.
const MTU_STEP_MIN: u16 = 10;
/// The combined size of the IPv4 and UDP headers.
const IPV4_UDP_HEADER_BYTES: usize = 28;
/// The combined size of the IPv6 and UDP headers.
const IPV6_UDP_HEADER_BYTES: usize = 48;
const CONNECTION_ID_BYTES: usize = 8;

/// The QUIC configurations of an endpoint, for incoming connections and for each class of outgoing
/// connection.
pub(crate) struct QuicConfigs {
    pub(super) endpoint: EndpointConfig,
    /// The template for incoming connections. Each gets its own transport configuration.
    pub(super) server: ServerConfig,
    /// The template for outgoing connections. Each gets its own transport configuration.
    client: ClientConfig,
    world: World,
    role: Role,
    max_udp_payload: u16,
    /// One permit for each byte by which windows may still grow.
    window_growth: Arc<Semaphore>,
    /// Set when the endpoint is closed.
    pub(super) is_closed: Arc<AtomicBool>,
}

impl QuicConfigs {
    /// Builds the TLS and QUIC settings that all connections of an endpoint share.
    pub(super) fn new(
        world: &World,
        identity: &Identity,
        settings: &EndpointSettings,
        window_growth: Arc<Semaphore>,
    ) -> Result<QuicConfigs, BindError> {
        let clock = &world.wall_clock;

        let mut endpoint = EndpointConfig::new(Arc::new(ResetKey::of(identity)));
        let entropy = world.entropy.clone();
        endpoint
            .max_udp_payload_size(settings.max_udp_payload)
            .map_err(|_| BindError::PayloadSize)?
            .cid_generator(move || Box::new(RandomIds(entropy.clone())))
            .grease_quic_bit(false)
            .rng_seed(Some(world.entropy.bytes()));

        let crypto = tls::server_config(identity, clock).map_err(|_| BindError::Authority)?;
        let crypto = QuicServerConfig::try_from(crypto)
            .expect("the provider has QUIC's initial cipher suite");
        // Give clients no address-validation tokens for future connections.
        let mut tokens = ValidationTokenConfig::default();
        tokens.sent(0);

        let mut server = ServerConfig::with_crypto(Arc::new(crypto));
        server
            .validation_token_config(tokens)
            .time_source(Arc::new(TlsClock(clock.clone())))
            .max_incoming(settings.handshakes_max)
            .incoming_buffer_size(INCOMING_BYTES_MAX)
            .incoming_buffer_size_total(ALL_INCOMING_BYTES_MAX);

        let crypto = QuicClientConfig::try_from(tls::client_config(identity, clock))
            .expect("the provider has QUIC's initial cipher suite");
        let mut client = ClientConfig::new(Arc::new(crypto));
        client.token_store(Arc::new(NoneTokenStore));

        Ok(QuicConfigs {
            endpoint,
            server,
            client,
            world: world.clone(),
            role: identity.peer().role,
            max_udp_payload: settings.max_udp_payload,
            window_growth,
            is_closed: Arc::default(),
        })
    }

    /// Returns the configuration for an outgoing connection of this class.
    ///
    /// `large` is set if the connection sends large packets, each cut into several datagrams.
    pub(crate) fn client(
        &self,
        class: ConnectionClass,
        peer: SocketAddr,
        large: Option<LargePackets>,
    ) -> ClientConfig {
        let (idle_ms, keep_alive_ms) = match (class, self.role) {
            (ConnectionClass::Control, Role::Storage) => (STORAGE_IDLE_MS, STORAGE_KEEP_ALIVE_MS),
            (ConnectionClass::Control, _) => (CONTROL_IDLE_MS, CONTROL_KEEP_ALIVE_MS),
            // A transfer may pause while a disk flushes, so bulk connections need a longer idle
            // timeout.
            (ConnectionClass::Bulk, _) => (BULK_IDLE_MS, BULK_IDLE_MS / 4),
        };

        let mut config = self.client.clone();
        // Allow no incoming streams: only the side that opened a connection may open streams on it.
        let streams_max = 0;
        config.transport_config(Arc::new(self.transport(
            peer,
            large,
            idle_ms,
            Some(keep_alive_ms),
            streams_max,
        )));
        config
    }

    /// Returns the configuration for an incoming connection.
    ///
    /// `large` is set if the connection sends large packets, each cut into several datagrams.
    pub(super) fn server_for(
        &self,
        peer: SocketAddr,
        large: Option<LargePackets>,
    ) -> Arc<ServerConfig> {
        let mut config = self.server.clone();
        // Use the longest idle timeout and no keep-alives, so that the peer's settings decide.
        let keep_alive_ms = None;
        config.transport_config(Arc::new(self.transport(
            peer,
            large,
            BULK_IDLE_MS,
            keep_alive_ms,
            NEW_STREAMS_MAX,
        )));
        Arc::new(config)
    }

    /// Enlarges a connection's windows to cover its bandwidth-delay product.
    ///
    /// The growth is limited by the endpoint's memory budget. The connection must hold the returned
    /// permit, which reserves its part of that budget. Returns `None` if the default windows
    /// suffice, or the memory cannot be reserved.
    pub(crate) fn grow_windows(
        &self,
        connection: &quinn::Connection,
    ) -> Option<OwnedSemaphorePermit> {
        let needed_bytes = (WINDOW_BYTES_PER_SECOND * connection.min_rtt().as_secs_f64()) as u64;
        let available_bytes = GROWTH_BYTES_MAX.min(self.window_growth.available_permits() as u64);
        let growth = needed_bytes.checked_sub(SEND_WINDOW_BYTES)?.min(available_bytes) as u32;

        let permit = self.window_growth.clone().try_acquire_many_owned(growth).ok()?;
        connection.set_send_window(SEND_WINDOW_BYTES + u64::from(growth));
        connection.set_receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES + growth));
        Some(permit)
    }

    /// Builds the transport configuration of one connection. The peer may open `streams_max`
    /// streams.
    fn transport(
        &self,
        peer: SocketAddr,
        large: Option<LargePackets>,
        idle_ms: u64,
        keep_alive_ms: Option<u64>,
        streams_max: u32,
    ) -> TransportConfig {
        let idle_timeout = IdleTimeout::try_from(Duration::from_millis(idle_ms))
            .expect("QUIC allows timeouts of this length");
        let mut config = TransportConfig::default();

        // Large packets have a fixed size. An ordinary connection discovers the path's MTU.
        if let Some(packet_bytes) = large.as_ref().map(|large| large.datagrams.packet_bytes()) {
            config.initial_mtu(packet_bytes).min_mtu(packet_bytes).mtu_discovery_config(None);
        } else {
            let mut discovery = MtuDiscoveryConfig::default();
            discovery.upper_bound(self.payload_max(peer)).minimum_change(MTU_STEP_MIN);
            config.mtu_discovery_config(Some(discovery));
        }

        config
            .stream_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES))
            .receive_window(VarInt::from_u32(CONNECTION_WINDOW_BYTES))
            .send_window(SEND_WINDOW_BYTES)
            .max_concurrent_bidi_streams(VarInt::from_u32(streams_max))
            .max_concurrent_uni_streams(VarInt::from_u32(0))
            .datagram_receive_buffer_size(None)
            .max_idle_timeout(Some(idle_timeout))
            .keep_alive_interval(keep_alive_ms.map(Duration::from_millis))
            .initial_rtt(INITIAL_RTT)
            .congestion_controller_factory(Arc::new(ShortQueueFactory {
                scope: self.world.scope.clone(),
                large,
                is_endpoint_closed: self.is_closed.clone(),
            }))
            .allow_spin(false);
        config
    }

    /// Returns the upper bound for MTU discovery with `peer`, in bytes of UDP payload.
    ///
    /// It respects the local route's MTU, because each oversized attempt would cost three lost
    /// probes.
    fn payload_max(&self, peer: SocketAddr) -> u16 {
        let is_ipv4 = peer.ip().to_canonical().is_ipv4();
        let header_bytes = if is_ipv4 { IPV4_UDP_HEADER_BYTES } else { IPV6_UDP_HEADER_BYTES };

        if let Some(mtu) = self.world.network.route_mtu(peer)
            && let Some(payload_bytes) = mtu.checked_sub(header_bytes)
            && let Ok(payload_bytes) = u16::try_from(payload_bytes)
        {
            payload_bytes.min(self.max_udp_payload)
        } else {
            self.max_udp_payload
        }
    }
}

/// Returns the maximum number of concurrent requests on a connection of this class.
pub(super) fn streams_max(class: ConnectionClass) -> VarInt {
    match class {
        ConnectionClass::Control => VarInt::from_u32(CONTROL_STREAMS_MAX),
        ConnectionClass::Bulk => VarInt::from_u32(BULK_STREAMS_MAX),
    }
}

/// Creates random connection ids, and treats every id as valid.
///
/// A packet with an unknown id may belong to an earlier incarnation of this node. It must trigger a
/// stateless reset, which closes the peer's old connection.
struct RandomIds(Entropy);

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&self.0.bytes::<CONNECTION_ID_BYTES>())
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
