use super::*;
use crate::endpoint::{Endpoint, EndpointSettings};
use crate::exchange::{CallError, Exchange, TransferLimits};
use crate::fixture::{Echo, Fixture, loopback, serve, storage};
use crate::world::{Network, World};
use dfs_core::types::id::Role;
use std::io;
use std::net::{Ipv6Addr, SocketAddr};

const PAYLOAD_BYTES: usize = 1024 * 1024;
const LIMITS: TransferLimits =
    TransferLimits { silence: Duration::from_secs(20), stall: Duration::from_secs(20) };

/// A loopback network that reports the MTU of Ethernet.
struct Ethernet(Arc<dyn Network>);

impl Network for Ethernet {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        self.0.bind(address)
    }

    fn route_mtu(&self, _: SocketAddr) -> Option<usize> {
        Some(1500)
    }

    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.0.resolve(host, port)
    }
}

/// A client, and a server that responds to each request with [`PAYLOAD_BYTES`].
struct Pair {
    client: Endpoint,
    server: Endpoint,
}

impl Pair {
    /// Binds a client and a server. Returns `None` if binding fails, for example without IPv6.
    fn new(client: EndpointSettings, server: EndpointSettings) -> Option<Pair> {
        let fixture = Fixture::new();
        let world = World {
            network: Arc::new(Ethernet(fixture.world.network.clone())),
            ..fixture.world.clone()
        };
        let client =
            Endpoint::bind(&world, fixture.identity(Role::Client, "alice"), client).ok()?;
        let server = Endpoint::bind(&world, fixture.identity(Role::Storage, "1"), server).ok()?;

        serve(&world, &server, |_, mut exchange: Exchange| async move {
            if exchange.send_payload(vec![7; PAYLOAD_BYTES].into()).await.is_ok() {
                let _ = exchange.finish().await;
            }
        });

        Some(Pair { client, server })
    }

    async fn open(&self) -> Result<Exchange, CallError> {
        let peers = self.client.peers();
        let to = storage(1, &self.server);
        peers.open_transfer(&to, &Echo(Vec::new()), LIMITS, LIMITS.stall).await
    }

    /// Runs transfers until one uses large packets, and returns that transfer unread.
    async fn open_large(&self) -> Exchange {
        let start = Instant::now();
        loop {
            let exchange = self.open().await.unwrap();
            // Only a connection with large packets has a size for the fragments of its packets.
            if crate::endpoint::piece_datagram_size(exchange.connection().quic().remote_address())
                .is_some()
            {
                return exchange;
            }

            read(exchange).await.unwrap();
            assert!(start.elapsed() < Duration::from_secs(120), "never: large packets");
        }
    }

    /// Tries to open a connection with large packets at once, without any earlier transfers.
    async fn force_large(&self) -> Result<PeerConnection, UnreachableReason> {
        let peers = self.client.peers();
        let to = storage(1, &self.server);
        let control_connection = peers.connection(&to, ConnectionClass::Control).await?;

        let packets =
            DatagramSize::new(1472).map(|size| LargePackets::beside(&control_connection, size));
        connect_once(&self.client.shared, &to, ConnectionClass::Bulk, packets).await
    }
}

/// Receives the server's payload and checks its bytes.
async fn read(mut exchange: Exchange) -> Result<(), CallError> {
    exchange.expect_payload(PAYLOAD_BYTES as u64);
    while let Some(bytes) = exchange.receive_payload(usize::MAX).await? {
        assert!(bytes == vec![7; bytes.len()]);
    }
    Ok(())
}

#[tokio::test]
async fn busy_transfers_get_large_packets_with_ipv4_and_ipv6() {
    let at = |ip: Ipv6Addr| EndpointSettings { listen: (ip, 0).into(), ..loopback() };
    let dual_stack = at(Ipv6Addr::UNSPECIFIED);

    for (client, server) in [
        (loopback(), loopback()),
        (dual_stack.clone(), loopback()),
        (dual_stack, at(Ipv6Addr::LOCALHOST)),
    ] {
        let Some(pair) = Pair::new(client, server) else { return println!("skipped: no IPv6") };
        read(pair.open_large().await).await.unwrap();
        let (_, received_bytes) = pair.client.large_packet_traffic().bytes();
        assert!(received_bytes > PAYLOAD_BYTES as u64);
    }
}

/// If the large-packet connection is lost, its transfer fails with `Rerouted` and a retry works.
#[tokio::test]
async fn a_transfer_whose_large_packets_end_is_told_to_repeat_itself() {
    let pair = Pair::new(loopback(), loopback()).unwrap();
    let exchange = pair.open_large().await;

    UnreachableReason::Lost.close(exchange.connection().quic());
    assert_eq!(read(exchange).await, Err(CallError::Rerouted));
    assert_eq!(read(pair.open().await.unwrap()).await, Ok(()));
}

#[tokio::test]
async fn a_peer_that_has_not_announced_large_packets_gets_none() {
    let off = || EndpointSettings { large_packets: false, ..loopback() };
    let limited = EndpointSettings { max_udp_payload: 9000, ..loopback() };
    for (client, server) in [(off(), loopback()), (loopback(), off()), (loopback(), limited)] {
        let pair = Pair::new(client, server).unwrap();
        assert!(!pair.open().await.unwrap().connection().allows_large_packets());
    }

    // Even with the feature on, the server requires an ordinary bulk connection first.
    let pair = Pair::new(loopback(), loopback()).unwrap();
    assert_eq!(
        pair.force_large().await.err(),
        Some(UnreachableReason::Busy),
        "there is no ordinary connection"
    );
}

/// A server refuses an extra connection for large packets once half of its limit is in use.
#[tokio::test]
async fn large_packets_leave_half_of_the_connections_to_others() {
    let pair = Pair::new(loopback(), EndpointSettings { client_connections_max: 4, ..loopback() })
        .unwrap();
    read(pair.open().await.unwrap()).await.unwrap();

    // This first opens a control connection. With the transfer's connection, that makes two of
    // four.
    assert_eq!(pair.force_large().await.err(), Some(UnreachableReason::Busy));
}
