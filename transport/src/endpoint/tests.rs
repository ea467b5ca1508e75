use super::*;
use crate::exchange::{CallError, UnreachableReason};
use crate::fixture::{Echo, Fixture, bind, echo, eventually, loopback, serve, storage, within};
use crate::frame::{FrameKind, RequestHeader, encode_frame, encode_request};
use crate::identity::TrustDomain;
use crate::peers::Destination;
use bytes::Bytes;
use dfs_core::limit::MESSAGE_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{ClusterId, Role};
use dfs_core::wire::{Request, Service};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Opens a bare QUIC connection and exchanges hellos, so that a test can send any bytes.
async fn raw_connection(from: &Endpoint, to: &Destination) -> quinn::Connection {
    let config = from.shared.configs.client(ConnectionClass::Control, to.address, None);
    let connection =
        from.shared.quinn.connect_with(config, to.address, "dfs").unwrap().await.unwrap();

    let hello =
        encode_frame(FrameKind::Message, &from.shared.hello(ConnectionClass::Control), 4096)
            .unwrap();
    assert!(!ask(&connection, &hello, SendSide::Finished).await.unwrap().is_empty());
    connection
}

/// The state of the sending side while a client waits for the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendSide {
    Finished,
    Open,
}

/// Sends `bytes` on a new stream and returns the response. `SendSide::Finished` closes the sending
/// side first.
async fn ask(
    connection: &quinn::Connection,
    bytes: &[u8],
    send_side: SendSide,
) -> Result<Vec<u8>, quinn::ReadToEndError> {
    let (mut send, mut receive) = connection.open_bi().await.unwrap();

    // The write fails if the server has already refused the request.
    let _ = send.write_all(bytes).await;
    if send_side == SendSide::Finished {
        let _ = send.finish();
    }

    receive.read_to_end(1 << 20).await
}

/// Returns a valid header for an [`Echo`] request.
fn header() -> RequestHeader {
    RequestHeader {
        service: Service::Node as u8,
        method: Echo::METHOD,
        version: 1,
        deadline_ms: 5000,
        length: 0,
    }
}

/// Returns the frame in which a server sends `refusal`.
fn refusal(refusal: &Refusal) -> Vec<u8> {
    encode_frame(FrameKind::Refusal, &refusal.for_peer(), 1000).unwrap().to_vec()
}

#[tokio::test]
async fn a_call_returns_the_reply() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let client = fixture.endpoint(Role::Client, "alice");

    // The largest size leaves three bytes for the vector's length prefix.
    for size in [0, 1, 1000, 100_000, MESSAGE_BYTES_MAX - 3] {
        let request = Echo(vec![7; size]);
        let reply = client
            .peers()
            .call(&storage(1, &server), ConnectionClass::Control, &request, within(10))
            .await;
        assert!(reply == Ok(request), "{size} bytes");
    }

    assert!(Rejection::ALL.iter().all(|(rejection, _)| server.rejected(*rejection) == 0));
}

#[tokio::test]
async fn a_call_returns_the_refusal() {
    let fixture = Fixture::new();
    let refusal = Refusal::TooFewNodes { needed: 2, available: 1 };
    let server_refusal = refusal.clone();
    let server = fixture.server(1, move |_, exchange| {
        let refusal = server_refusal.clone();
        async move { exchange.refuse(refusal).await.unwrap() }
    });
    let client = fixture.endpoint(Role::Client, "alice");

    let outcome = client
        .peers()
        .call(&storage(1, &server), ConnectionClass::Control, &Echo(vec![]), within(5))
        .await;
    assert_eq!(outcome, Err(CallError::Refused(refusal)));
}

#[tokio::test]
async fn the_dispatch_receives_the_identity_of_the_sender() {
    /// Keeps the last request for the test to inspect.
    struct Witness(Mutex<Option<InboundRequest>>);
    impl Dispatch for Witness {
        fn dispatch(&self, inbound: InboundRequest) {
            *self.0.lock() = Some(inbound);
        }
    }

    let fixture = Fixture::new();
    let server = fixture.endpoint(Role::Metadata, "1");
    let witness = Arc::new(Witness(Mutex::new(None)));
    server.world().scope.spawn_transient(TaskName::Listener, server.serve(witness.clone()));

    let client = fixture.endpoint(Role::Storage, "42");
    client.set_cluster(ClusterId(5).into());
    client.set_incarnation(Incarnation(9));

    let to =
        Destination { address: server.local_address().unwrap(), role: Role::Metadata, node: None };
    let _exchange =
        client.peers().open(&to, ConnectionClass::Bulk, &Echo(vec![1]), within(5)).await.unwrap();
    eventually("the request arrives", || witness.0.lock().is_some()).await;

    let inbound = witness.0.lock().take().unwrap();
    assert_eq!(inbound.peer.to_string(), "storage 42");
    assert_eq!(
        (inbound.cluster, inbound.incarnation),
        (Some(ClusterId(5).into()), Some(Incarnation(9)))
    );
    assert_eq!(
        (inbound.class, inbound.service, inbound.method),
        (ConnectionClass::Bulk, Service::Node, Echo::METHOD)
    );
    assert_eq!(inbound.address, client.local_address().unwrap());
    assert_eq!(inbound.decode::<Echo>(), Ok(Echo(vec![1])));
    assert_eq!(inbound.decode::<Newer>(), Err(Refusal::UnknownMethod));
}

/// A request with a known method number but a newer version.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Newer;

impl Request for Newer {
    const SERVICE: Service = Service::Node;
    const METHOD: u8 = Echo::METHOD;
    const VERSION: u8 = 2;
    type Reply = Newer;
}

#[tokio::test]
async fn a_thousand_concurrent_calls_succeed_on_one_connection() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let client = fixture.endpoint(Role::Client, "alice");
    let peers = client.peers();
    let to = storage(1, &server);

    let calls = (0..1000u32).map(|number| {
        let peers = peers.clone();
        let to = &to;
        async move {
            let request = Echo(number.to_le_bytes().repeat(100));
            peers.call(to, ConnectionClass::Control, &request, within(20)).await == Ok(request)
        }
    });
    assert!(futures_util::future::join_all(calls).await.into_iter().all(|echoed| echoed));

    assert_eq!(client.shared.quinn.stats().outgoing_handshakes, 1);
}

#[tokio::test]
async fn malformed_requests_are_refused_and_counted() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let client = fixture.endpoint(Role::Client, "mallory");
    let connection = raw_connection(&client, &storage(1, &server)).await;

    // `ask` sends raw bytes on a new stream. Its last argument says whether to end the stream.
    assert_eq!(
        ask(&connection, &[0; 16], SendSide::Finished).await.unwrap(),
        refusal(&Refusal::Malformed)
    );
    let unknown = RequestHeader { service: 99, ..header() }.encode();
    assert_eq!(
        ask(&connection, &unknown, SendSide::Finished).await.unwrap(),
        refusal(&Refusal::UnknownMethod)
    );
    let huge = RequestHeader { length: u32::MAX, ..header() }.encode();
    assert_eq!(ask(&connection, &huge, SendSide::Open).await.unwrap(), refusal(&Refusal::TooLarge));
    let truncated = RequestHeader { length: 1000, ..header() }.encode();
    assert!(ask(&connection, &truncated, SendSide::Finished).await.is_err());
    assert!(ask(&connection, &header().encode()[..7], SendSide::Finished).await.is_err());
    let wrong_message = encode_request(header(), &(1u8, 2u8, 3u8), 100).unwrap();
    assert_eq!(
        ask(&connection, &wrong_message, SendSide::Finished).await.unwrap(),
        refusal(&Refusal::Malformed)
    );

    // The zeros and the two truncated requests count as malformed.
    let rejections = [Rejection::Malformed, Rejection::UnknownService, Rejection::TooLarge];
    assert_eq!(rejections.map(|rejection| server.rejected(rejection)), [3, 1, 1]);

    // The connection still serves valid requests.
    let good = encode_request(header(), &Echo(vec![1]), 100).unwrap();
    assert!(!ask(&connection, &good, SendSide::Finished).await.unwrap().is_empty());
}

#[tokio::test]
async fn the_server_survives_any_bytes() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let client = fixture.endpoint(Role::Client, "mallory");
    let to = storage(1, &server);
    let connection = raw_connection(&client, &to).await;

    // Alternate between random bytes, a truncated request and a request with one wrong byte.
    for round in 0..300usize {
        let noise: Vec<u8> = (0..4).flat_map(|_| fixture.world.entropy.bytes::<32>()).collect();
        let mut bytes = encode_request(header(), &Echo(noise.clone()), 1000).unwrap().to_vec();
        match round % 3 {
            0 => bytes = noise,
            1 => bytes.truncate(round % 100),
            _ => {
                let index = usize::from(noise[0]) % bytes.len();
                bytes[index] ^= noise[1];
            }
        }
        let _ = tokio::time::timeout(
            Duration::from_millis(100),
            ask(&connection, &bytes, SendSide::Finished),
        )
        .await;
    }

    let request = Echo(vec![1]);
    assert_eq!(
        client.peers().call(&to, ConnectionClass::Control, &request, within(5)).await,
        Ok(request)
    );
    assert!(server.rejected(Rejection::Malformed) > 50);
}

#[tokio::test]
async fn an_invalid_hello_ends_the_connection() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let client = fixture.endpoint(Role::Client, "mallory");
    let to = storage(1, &server);
    let other = crate::identity::PeerIdentity::new(TrustDomain(0), Role::Storage, "3").unwrap();
    // An oversized frame, a message that is not a hello, and the hello of another peer.
    let hellos = [
        Bytes::from_static(&[1, 255, 255, 255, 255]),
        Bytes::from_static(b"\x01\x04\x00\x00\x00none"),
        encode_frame(FrameKind::Message, &Hello::new(&other), 4096).unwrap(),
    ];

    for (index, hello) in hellos.into_iter().enumerate() {
        let config = client.shared.configs.client(ConnectionClass::Control, to.address, None);
        let connection =
            client.shared.quinn.connect_with(config, to.address, "dfs").unwrap().await.unwrap();
        assert!(ask(&connection, &hello, SendSide::Finished).await.is_err());
        eventually("the connection ends", || connection.close_reason().is_some()).await;
        assert_eq!(server.rejected(Rejection::Hello), index as u64 + 1);
    }
}

#[tokio::test]
async fn connections_and_messages_beyond_the_bounds_are_refused() {
    let fixture = Fixture::new();
    let settings =
        EndpointSettings { client_connections_max: 1, request_bytes_max: 2000, ..loopback() };
    let server =
        Endpoint::bind(&fixture.world, fixture.identity(Role::Storage, "1"), settings).unwrap();
    serve(&fixture.world, &server, echo);
    let to = storage(1, &server);
    let first = fixture.endpoint(Role::Client, "alice");
    let call = |from: &Endpoint, size| {
        let peers = from.peers();
        async move { peers.call(&to, ConnectionClass::Control, &Echo(vec![0; size]), within(5)).await }
    };

    // Only the first of these two requests fits into `request_bytes_max`.
    assert!(call(&first, 1000).await.is_ok());
    assert_eq!(call(&first, 3000).await, Err(CallError::Refused(Refusal::Overloaded)));

    // Alice already has the only connection that clients may use.
    let second = fixture.endpoint(Role::Client, "bob");
    let outcome = call(&second, 10).await;
    assert_eq!(outcome, Err(CallError::Unreachable(UnreachableReason::Hello(Refusal::Overloaded))));

    let node = fixture.endpoint(Role::Storage, "2");
    assert!(call(&node, 10).await.is_ok(), "clients do not use up the connections of nodes");

    assert_eq!(
        [Rejection::Connection, Rejection::Memory].map(|rejection| server.rejected(rejection)),
        [1, 1]
    );
}

/// During a 64 MiB transfer on loopback, MTU discovery raises the packet size above 6,400 bytes.
#[tokio::test]
async fn packets_grow_to_the_mtu_of_the_path() {
    let fixture = Fixture::new();
    let server = fixture.server(1, |_, mut exchange| async move {
        exchange.expect_payload(64 << 20);
        while exchange.receive_payload(1 << 20).await.unwrap().is_some() {}
        exchange.reply(&Echo(vec![])).await.unwrap();
    });
    let client = fixture.endpoint(Role::Client, "alice");
    let connection =
        client.peers().connection(&storage(1, &server), ConnectionClass::Bulk).await.unwrap();

    let mut exchange = client
        .peers()
        .open(&storage(1, &server), ConnectionClass::Bulk, &Echo(vec![]), within(60))
        .await
        .unwrap();
    let part = Bytes::from(vec![0; 1 << 20]);
    for _ in 0..64 {
        exchange.send_payload(part.clone()).await.unwrap();
    }
    assert_eq!(exchange.receive_message::<Echo>().await, Ok(Echo(vec![])));

    let stats = connection.stats();
    assert!(stats.path.current_mtu > 6400, "{:?}", stats.path);
    assert_eq!(stats.path.black_holes_detected, 0);
}

/// Clients save this list, and a mirror's source may be hostile.
#[tokio::test]
async fn the_list_of_members_is_bounded_and_never_emptied() {
    let endpoint = Fixture::new().endpoint(Role::Client, "alice");
    let member = |port| NodeAddress { node: NodeId(1), address: ([10, 0, 0, 1], port).into() };

    endpoint.set_members(&(1..1000).map(member).collect::<Vec<_>>());
    endpoint.set_members(&[]);
    assert_eq!(endpoint.members().len(), MEMBERS_KNOWN_MAX);
}

#[tokio::test]
async fn an_endpoint_that_does_not_serve_does_not_respond() {
    let fixture = Fixture::new();
    let idle = bind(&fixture.world, fixture.identity(Role::Storage, "1"));
    let client = fixture.endpoint(Role::Client, "alice");

    let deadline = Instant::now() + Duration::from_millis(300);
    let outcome = client
        .peers()
        .call(&storage(1, &idle), ConnectionClass::Control, &Echo(vec![]), deadline)
        .await;
    assert_eq!(outcome, Err(CallError::Unreachable(UnreachableReason::Silent)));
}

/// A server drops a handshake that takes too long. The client must report that cause, and retry.
#[tokio::test]
async fn an_abandoned_handshake_is_not_taken_for_another_protocol() {
    let fixture = Fixture::new();
    let server = bind(&fixture.world, fixture.identity(Role::Storage, "1"));
    server.shared.quinn.set_server_config(Some(server.shared.configs.server.clone()));
    let client = fixture.endpoint(Role::Client, "alice");

    let destination = storage(1, &server);
    let request = Echo(vec![]);
    let peers = client.peers();
    let call = peers.call(&destination, ConnectionClass::Control, &request, within(5));
    let abandon = async { drop(server.shared.quinn.accept().await.unwrap().accept().unwrap()) };
    let (outcome, ()) = tokio::join!(call, abandon);

    assert_eq!(outcome, Err(CallError::Unreachable(UnreachableReason::HandshakeTimedOut)));
    assert!(outcome.unwrap_err().is_retryable());
}

#[tokio::test]
async fn impossible_settings_are_refused() {
    let fixture = Fixture::new();
    let other_server = fixture.echo_server(1);
    let bind = |settings| {
        Endpoint::bind(&fixture.world, fixture.identity(Role::Storage, "1"), settings)
            .unwrap_err()
            .to_string()
    };

    assert!(
        bind(EndpointSettings { max_udp_payload: 100, ..loopback() })
            .contains("between 1200 and 65527")
    );
    let listen = other_server.local_address().unwrap();
    assert!(
        bind(EndpointSettings { listen, ..loopback() })
            .starts_with(&format!("cannot listen on {listen}: "))
    );
}

#[tokio::test]
async fn one_client_cannot_take_all_connections() {
    let fixture = Fixture::new();
    let settings = EndpointSettings { client_connections_max: 4, ..loopback() };
    let server =
        Endpoint::bind(&fixture.world, fixture.identity(Role::Storage, "1"), settings).unwrap();
    serve(&fixture.world, &server, echo);
    let clients = ["alice", "alice", "alice", "alice", "bob"]
        .map(|name| fixture.endpoint(Role::Client, name));

    let mut served = Vec::new();
    for client in &clients {
        served.push(
            client
                .peers()
                .call(&storage(1, &server), ConnectionClass::Control, &Echo(vec![]), within(5))
                .await
                .is_ok(),
        );
    }

    // Alice's fourth connection is refused, which leaves the last one for Bob.
    assert_eq!(served, [true, true, true, false, true]);
}

#[tokio::test]
#[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "an attacker's socket")]
async fn handshakes_that_never_continue_do_not_lock_out_clients() {
    let fixture = Fixture::new();
    let settings = EndpointSettings { handshakes_max: 8, ..loopback() };
    let server =
        Endpoint::bind(&fixture.world, fixture.identity(Role::Storage, "1"), settings).unwrap();
    serve(&fixture.world, &server, echo);
    let to = storage(1, &server);
    let call = async |to| {
        let client = fixture.endpoint(Role::Client, "alice");
        client.peers().call(&to, ConnectionClass::Control, &Echo(vec![]), within(5)).await
    };

    // Abandon twice as many handshakes as the server allows at once.
    let mut packet = [0; 2000];
    for _ in 0..16 {
        // Relay only the first packet of a handshake, and wait for the server's response.
        let relay = tokio::net::UdpSocket::bind(loopback().listen).await.unwrap();
        let length = tokio::select! {
            received = relay.recv(&mut packet) => received.unwrap(),
            outcome = call(crate::fixture::storage_at(1, relay.local_addr().unwrap())) => panic!("{outcome:?}"),
        };
        relay.send_to(&packet[..length], to.address).await.unwrap();
        while relay.recv_from(&mut packet).await.unwrap().1 != to.address {}
    }

    call(to).await.unwrap();
}

#[tokio::test]
async fn a_renewed_certificate_is_used_without_a_restart() {
    let fixture = Fixture::new();
    let now = fixture.world.wall_clock.now();
    let identity_in_years = |years: i64| {
        let issue_time =
            dfs_core::types::time::WallTime(now.0.saturating_add_signed(years * 366 * 86_400_000));
        fixture.identity_at(Role::Storage, "1", issue_time)
    };

    // The server starts with an expired certificate.
    let identity = identity_in_years(-1);
    let server = Endpoint::bind(&fixture.world, identity.clone(), loopback()).unwrap();
    serve(&fixture.world, &server, echo);
    let call = async || {
        let client = fixture.endpoint(Role::Client, "alice");
        client
            .peers()
            .call(&storage(1, &server), ConnectionClass::Control, &Echo(vec![]), within(5))
            .await
    };

    // A renewal must not be expired, start in the future or name another node.
    for wrong in [identity_in_years(-2), identity_in_years(1), fixture.identity(Role::Storage, "2")]
    {
        identity.renew(&wrong, now).unwrap_err();
    }
    call().await.unwrap_err();

    // After a valid renewal, the same server accepts the call.
    assert!(identity.renew(&identity_in_years(0), now).unwrap());
    call().await.unwrap();
}

#[tokio::test]
async fn the_certificate_of_a_reloaded_key_can_be_renewed() {
    let fixture = Fixture::new();
    let identity = fixture.identity(Role::Client, "alice");
    let replacement = fixture.identity(Role::Client, "alice");
    assert_ne!(identity.key_id(), replacement.key_id());

    identity.renew(&replacement, fixture.world.wall_clock.now()).unwrap();
    identity.with_certificate(replacement.chain()).unwrap();
}

/// A panic in the task that flushes batched packets is reported as a failure of its scope.
#[tokio::test]
async fn a_panic_before_held_packets_are_sent_fails_the_owner() {
    use quinn::AsyncUdpSocket;

    let scope = World::production("test").scope;
    let socket = BatchingSocket::new(Arc::new(socket::tests::Recorder::default()), scope.clone());
    let ten_packets = quinn::udp::Transmit {
        destination: ([127, 0, 0, 1], 2).into(),
        ecn: None,
        contents: &[0; 14_000],
        segment_size: Some(1400),
        src_ip: None,
    };

    let polls_before_panic = 0;
    scope.inject_panic(TaskName::PacketFlush, polls_before_panic);
    socket.try_send(&ten_packets).unwrap();
    scope.wait_until_idle().await;

    assert_eq!(
        scope.failure().unwrap().to_string(),
        "the task packet-flush panicked: injected fault"
    );
}
