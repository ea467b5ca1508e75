#[path = "../../tests/port/restartable.rs"]
mod port;

use super::*;
use crate::authority::Authority;
use crate::endpoint::{Endpoint, EndpointSettings, Rejection};
use crate::fixture::{
    Echo, Fixture, StoppedClock, Warnings, YEAR, bind, echo, eventually, loopback, serve, storage,
    storage_at, within,
};
use crate::identity::{Identity, TrustDomain};
use crate::world::World;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::ClusterId;
use dfs_core::types::time::WallTime;
use port::restartable_address;
use std::net::Ipv4Addr;
use std::time::Duration;

fn request() -> Echo {
    Echo(vec![5; 10])
}

async fn call(from: &Endpoint, to: &Destination) -> Result<Echo, CallError> {
    from.peers().call(to, ConnectionClass::Control, &request(), within(5)).await
}

/// Asserts that a call fails with `reason`, and that both sides log their warning.
async fn assert_refused(
    from: &Endpoint,
    to: &Destination,
    reason: UnreachableReason,
    client_warning: &str,
    server_warning: &str,
) {
    let warnings = Warnings::capture();
    assert_eq!(call(from, to).await, Err(CallError::Unreachable(reason)));
    warnings.wait_for(client_warning).await;
    warnings.wait_for(server_warning).await;
}

/// A node can call a peer both before and after it learns their common cluster id.
#[tokio::test]
async fn peers_of_one_authority_and_cluster_talk() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    server.set_cluster(ClusterId(7).into());
    let client = fixture.endpoint(Role::Storage, "2");
    assert_eq!(call(&client, &storage(1, &server)).await, Ok(request()));

    client.set_cluster(ClusterId(7).into());
    let any_node = Destination { node: None, ..storage(1, &server) };
    assert_eq!(call(&client, &any_node).await, Ok(request()));
}

#[tokio::test]
async fn a_peer_of_another_cluster_is_refused_on_both_sides() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    server.set_cluster(ClusterId(7).into());
    let client = fixture.endpoint(Role::Storage, "2");
    client.set_cluster(ClusterId(8).into());

    let reason = UnreachableReason::Hello(Refusal::WrongCluster);
    let server_warning = "the peer belongs to another cluster";
    let client_warning = "connection refused: the peer belongs to another cluster";
    assert_refused(&client, &storage(1, &server), reason, client_warning, server_warning).await;
    assert_eq!(server.rejected(Rejection::Hello), 1);
}

#[tokio::test]
async fn a_certificate_of_another_authority_is_refused_on_both_sides() {
    let fixture = Fixture::new();
    let other = Fixture::new();
    let server = fixture.echo_server(1);

    let client = other.endpoint(Role::Client, "mallory");
    let reason = UnreachableReason::PeerCertificate(CertificateFault::UnknownAuthority);
    let client_warning = "refused the peer's certificate: it was issued by another authority";
    let server_warning =
        "the peer refused this side's certificate: it was issued by another authority";
    assert_refused(&client, &storage(1, &server), reason, client_warning, server_warning).await;
}

/// Creates an identity in `domain` with a certificate that `issuer` signed.
///
/// The identity still trusts the fixture's authority.
fn forged(
    fixture: &Fixture,
    issuer: &Authority,
    domain: TrustDomain,
    role: Role,
    name: &str,
) -> Identity {
    let credentials = issuer
        .with_forged_domain(domain)
        .issue(role, name, YEAR, fixture.world.wall_clock.now())
        .unwrap();
    Identity::from_pem_unchecked(
        fixture.authority.certificate_pem(),
        &credentials.certificate_pem,
        &credentials.key_pem,
    )
}

#[tokio::test]
async fn a_name_of_this_domain_from_another_authority_is_refused_on_both_sides() {
    let fixture = Fixture::new();
    let other = Fixture::new();
    let domain = fixture.authority.domain();
    let server = fixture.echo_server(1);
    let client =
        bind(&fixture.world, forged(&fixture, &other.authority, domain, Role::Client, "mallory"));

    let reason = UnreachableReason::OwnCertificate(CertificateFault::UnknownAuthority);
    let client_warning =
        "the peer refused this side's certificate: it was issued by another authority";
    let server_warning = "refused the peer's certificate: it was issued by another authority";
    assert_refused(&client, &storage(1, &server), reason, client_warning, server_warning).await;
    assert_eq!(server.rejected(Rejection::Handshake), 1);
}

#[tokio::test]
async fn a_name_of_another_domain_is_refused_on_both_sides() {
    let fixture = Fixture::new();
    let domain = TrustDomain(1);
    let server = fixture.echo_server(1);
    let client =
        bind(&fixture.world, forged(&fixture, &fixture.authority, domain, Role::Client, "mallory"));

    // Use a bare QUIC connection, because a normal client would refuse the server too.
    let connection = client.shared.quinn.connect_with(
        client.shared.configs.client(
            ConnectionClass::Control,
            server.local_address().unwrap(),
            None,
        ),
        server.local_address().unwrap(),
        "dfs",
    );

    let warnings = Warnings::capture();
    let error = connection.unwrap().await.unwrap().closed().await;
    assert_eq!(
        UnreachableReason::from(&error),
        UnreachableReason::OwnCertificate(CertificateFault::OtherDomain)
    );
    warnings
        .wait_for("refused the peer's certificate: it names a peer of another trust domain")
        .await;

    // Conversely, a client refuses a server from the other domain.
    let server =
        bind(&fixture.world, forged(&fixture, &fixture.authority, domain, Role::Storage, "2"));
    serve(&fixture.world, &server, echo);
    let client = fixture.endpoint(Role::Client, "alice");
    let reason = UnreachableReason::PeerCertificate(CertificateFault::OtherDomain);
    assert_eq!(call(&client, &storage(2, &server)).await, Err(CallError::Unreachable(reason)));
}

#[tokio::test]
async fn an_expired_certificate_is_refused_on_both_sides() {
    let fixture = Fixture::new();
    let now = fixture.world.wall_clock.now();
    let past = WallTime(now.0 - 2 * u64::try_from(YEAR.as_millis()).unwrap());
    let server = fixture.echo_server(1);
    let client = bind(&fixture.world, fixture.identity_at(Role::Client, "alice", past));

    let reason = UnreachableReason::OwnCertificate(CertificateFault::Expired);
    let client_warning =
        "the peer refused this side's certificate: it has expired or is not valid yet";
    let server_warning = "refused the peer's certificate: it has expired or is not valid yet";
    assert_refused(&client, &storage(1, &server), reason, client_warning, server_warning).await;

    // Now the server has the expired certificate, and the client refuses it.
    let server = bind(&fixture.world, fixture.identity_at(Role::Storage, "2", past));
    serve(&fixture.world, &server, echo);
    let client = fixture.endpoint(Role::Client, "alice");
    let reason = UnreachableReason::PeerCertificate(CertificateFault::Expired);
    let client_warning = "refused the peer's certificate: it has expired or is not valid yet";
    let server_warning =
        "the peer refused this side's certificate: it has expired or is not valid yet";
    assert_refused(&client, &storage(2, &server), reason, client_warning, server_warning).await;
}

/// A client whose injected clock is two years ahead considers the server's certificate expired.
#[tokio::test]
async fn validity_is_judged_by_the_wall_clock_of_the_world() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let later = fixture.world.wall_clock.now().0 + 2 * u64::try_from(YEAR.as_millis()).unwrap();
    let world = World {
        wall_clock: std::sync::Arc::new(StoppedClock(WallTime(later))),
        ..fixture.world.clone()
    };
    let client = bind(&world, fixture.identity_at(Role::Client, "alice", WallTime(later)));

    let reason = UnreachableReason::PeerCertificate(CertificateFault::Expired);
    assert_eq!(call(&client, &storage(1, &server)).await, Err(CallError::Unreachable(reason)));
}

#[tokio::test]
async fn a_clients_certificate_cannot_serve() {
    let fixture = Fixture::new();
    let server = fixture.endpoint(Role::Client, "1");
    serve(&fixture.world, &server, echo);
    let client = fixture.endpoint(Role::Client, "alice");

    let reason = UnreachableReason::PeerCertificate(CertificateFault::WrongUse);
    let client_warning = "refused the peer's certificate: its role does not allow this use";
    let server_warning =
        "the peer refused this side's certificate: its role does not allow this use";
    assert_refused(&client, &storage(1, &server), reason, client_warning, server_warning).await;
}

#[tokio::test]
async fn another_role_or_node_than_expected_is_refused_on_both_sides() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let client = fixture.endpoint(Role::Client, "alice");

    let found = PeerKind { role: Role::Storage, node: Some(NodeId(1)) };
    let expected = PeerKind { role: Role::Storage, node: Some(NodeId(2)) };
    let server_warning = "the peer expected another node here";
    let client_warning = "expected storage node 2 at this address, found storage node 1";
    let reason = UnreachableReason::WrongPeer { expected, found };
    assert_refused(
        &client,
        &Destination { node: Some(NodeId(2)), ..storage(1, &server) },
        reason,
        client_warning,
        server_warning,
    )
    .await;

    let expected = PeerKind { role: Role::Metadata, node: None };
    let client_warning = "expected a metadata node at this address, found storage node 1";
    let reason = UnreachableReason::WrongPeer { expected, found };
    let to = Destination { role: Role::Metadata, node: None, ..storage(1, &server) };
    assert_refused(&client, &to, reason, client_warning, server_warning).await;
}

#[tokio::test]
async fn a_peer_without_a_certificate_is_refused() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let warnings = Warnings::capture();
    let mut anonymous = quinn::Endpoint::client((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    anonymous.set_default_client_config(crate::tls::anonymous_client(
        &fixture.identity(Role::Client, "nobody"),
    ));
    let address = server.local_address().unwrap();

    // The handshake seems to succeed at the client, but no stream ever works.
    let outcome = async {
        let connection = anonymous.connect(address, "dfs").unwrap().await?;
        let (mut send, mut receive) = connection.open_bi().await?;
        send.write_all(b"hello").await.ok();
        receive.read_to_end(100).await.ok();
        Err::<(), _>(connection.closed().await)
    };

    let error = outcome.await.unwrap_err();
    assert_eq!(
        UnreachableReason::from(&error),
        UnreachableReason::OwnCertificate(CertificateFault::Missing),
        "{error}"
    );
    warnings.wait_for("refused the peer's certificate: there is none; every peer needs one").await;
    assert_eq!(server.rejected(Rejection::Handshake), 1);
}

#[tokio::test]
async fn plaintext_gets_no_response() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let address = server.local_address().unwrap();
    let plain = tokio::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();

    let mut payload = crate::frame::RequestHeader {
        service: 6,
        method: 200,
        version: 1,
        deadline_ms: 1,
        length: 0,
    }
    .encode()
    .to_vec();
    payload.resize(1300, 0);
    plain.send_to(&payload, address).await.unwrap();
    plain.send_to(b"GET / HTTP/1.1\r\n\r\n", address).await.unwrap();

    let mut answer = [0; 2000];
    if let Ok(Ok((length, _))) =
        tokio::time::timeout(Duration::from_millis(300), plain.recv_from(&mut answer)).await
    {
        // QUIC responds to packets of an unknown version or connection, but never with data.
        assert!(length < 1300, "{length} bytes came back");
        assert_ne!(answer[..length], payload[..length], "nothing of ours comes back");
    }

    assert_eq!(
        call(&fixture.endpoint(Role::Client, "alice"), &storage(1, &server)).await,
        Ok(request())
    );
}

#[tokio::test]
async fn a_dead_peer_does_not_delay_calls_to_others() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let silent = tokio::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let dead = storage_at(2, silent.local_addr().unwrap());
    let client = fixture.endpoint(Role::Client, "alice");

    // Each future returns the time at which it finished.
    let to_dead = async {
        let deadline = Instant::now() + Duration::from_millis(700);
        let outcome =
            client.peers().call(&dead, ConnectionClass::Control, &request(), deadline).await;
        assert_eq!(outcome, Err(CallError::Unreachable(UnreachableReason::Silent)));
        Instant::now()
    };
    let to_living = async {
        for _ in 0..20 {
            assert_eq!(call(&client, &storage(1, &server)).await, Ok(request()));
        }
        Instant::now()
    };

    let (dead_done, living_done) = tokio::join!(to_dead, to_living);
    assert!(living_done < dead_done);
}

#[tokio::test]
async fn callers_share_one_attempt_and_fail_fast_while_backing_off() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let client = fixture.endpoint(Role::Client, "alice");
    let wrong_node = Destination { node: Some(NodeId(9)), ..storage(1, &server) };

    // The server is node 1, so all 50 calls fail, after a single shared handshake.
    let calls = (0..50).map(|_| call(&client, &wrong_node));
    for outcome in futures_util::future::join_all(calls).await {
        assert!(matches!(
            outcome,
            Err(CallError::Unreachable(UnreachableReason::WrongPeer { .. }))
        ));
    }
    assert_eq!(client.shared.quinn.stats().outgoing_handshakes, 1);

    // Each failure makes the next wait longer, up to a second and a half.
    let mut waits = Vec::new();
    let mut last_call_at = Instant::now();
    for attempt in 2..=7 {
        // Measure from before the previous failure, so that a stall of this thread cannot make the
        // wait look shorter.
        let start = last_call_at;
        while client.shared.quinn.stats().outgoing_handshakes < attempt {
            tokio::time::sleep(Duration::from_millis(2)).await;
            last_call_at = Instant::now();
            assert!(call(&client, &wrong_node).await.is_err());
        }
        waits.push(start.elapsed());
    }
    assert!(waits[5] > Duration::from_millis(350), "{waits:?}");

    // By now the client backs off for at least half a second, so a call fails without a handshake.
    assert!(call(&client, &wrong_node).await.is_err());
    if last_call_at.elapsed() < Duration::from_millis(400) {
        assert_eq!(client.shared.quinn.stats().outgoing_handshakes, 7);
    }
}

#[tokio::test]
async fn a_peer_that_was_away_is_used_again() {
    let fixture = Fixture::new();
    let address = restartable_address();
    let reserved = tokio::net::UdpSocket::bind(address).await.unwrap();
    let client = fixture.endpoint(Role::Client, "alice");
    let deadline = Instant::now() + Duration::from_millis(300);
    let outcome = client
        .peers()
        .call(&storage_at(1, address), ConnectionClass::Control, &request(), deadline)
        .await;
    assert_eq!(outcome, Err(CallError::Unreachable(UnreachableReason::Silent)));

    // Start the server on the address that was silent.
    drop(reserved);
    let settings = EndpointSettings { listen: address, ..loopback() };
    let server =
        Endpoint::bind(&fixture.world, fixture.identity(Role::Storage, "1"), settings).unwrap();
    serve(&fixture.world, &server, echo);

    let start = Instant::now();
    while call(&client, &storage_at(1, address)).await.is_err() {
        assert!(start.elapsed() < Duration::from_secs(60));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn the_restart_of_a_killed_peer_is_noticed_at_once() {
    let fixture = Fixture::new();
    let identity = fixture.identity(Role::Storage, "1");
    let first_world = World::production("first");
    let settings = EndpointSettings { listen: restartable_address(), ..loopback() };
    let server = Endpoint::bind(&first_world, identity.clone(), settings.clone()).unwrap();
    serve(&first_world, &server, |_, exchange| async move {
        tokio::time::sleep(Duration::from_secs(60)).await;
        drop(exchange);
    });

    let to = storage(1, &server);
    let client = fixture.endpoint(Role::Client, "alice");
    let mut exchange =
        client.peers().open(&to, ConnectionClass::Bulk, &request(), within(30)).await.unwrap();

    // Kill the server, and restart it on the same address.
    first_world.scope.kill();
    drop(server);
    let server = loop {
        // The old socket closes when the last of the killed tasks has been dropped.
        match Endpoint::bind(&fixture.world, identity.clone(), settings.clone()) {
            Ok(server) => break server,
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    };
    serve(&fixture.world, &server, echo);

    // The old exchange breaks, and the next call reconnects.
    let start = Instant::now();
    exchange.send_message(&1u8).await.unwrap();
    assert_eq!(exchange.receive_message::<u8>().await, Err(CallError::Broken));
    assert_eq!(
        client.peers().call(&to, ConnectionClass::Bulk, &request(), within(5)).await,
        Ok(request())
    );
    // The client notices the restart much earlier than by a timeout.
    assert!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
}

#[tokio::test]
async fn a_silent_control_connection_is_lost_after_two_seconds() {
    let fixture = Fixture::new();
    let world = World::production("peer");
    let server = bind(&world, fixture.identity(Role::Storage, "1"));
    serve(&world, &server, |_, exchange| async move {
        tokio::time::sleep(Duration::from_secs(60)).await;
        drop(exchange);
    });
    let client = fixture.endpoint(Role::Client, "alice");
    let to = storage(1, &server);
    let mut exchange =
        client.peers().open(&to, ConnectionClass::Control, &request(), within(30)).await.unwrap();

    // Kill the server but keep its socket open, so that the kernel reports no error to the client.
    world.scope.kill();
    let start = Instant::now();
    assert_eq!(exchange.receive_message::<u8>().await, Err(CallError::Broken));
    assert!(start.elapsed() < Duration::from_secs(4), "{:?}", start.elapsed());
}

#[tokio::test]
async fn a_peer_that_shuts_down_reports_it() {
    let fixture = Fixture::new();
    let server = fixture.server(1, |_, exchange| async move {
        tokio::time::sleep(Duration::from_secs(60)).await;
        drop(exchange);
    });
    let client = fixture.endpoint(Role::Client, "alice");
    let to = storage(1, &server);
    let mut exchange =
        client.peers().open(&to, ConnectionClass::Control, &request(), within(30)).await.unwrap();

    let start = Instant::now();
    server.close().await;
    assert_eq!(exchange.receive_message::<u8>().await, Err(CallError::Broken));
    assert!(start.elapsed() < Duration::from_millis(1500));

    client.close().await;
    let reason = UnreachableReason::LocallyStopping;
    assert_eq!(call(&client, &to).await, Err(CallError::Unreachable(reason)));
}

#[tokio::test]
async fn a_client_that_ends_right_after_closing_has_notified_its_peers() {
    let fixture = Fixture::new();
    let server = fixture.server(1, echo);
    let world = World::production("client");
    let client = bind(&world, fixture.identity(Role::Client, "alice"));
    client
        .peers()
        .call(&storage(1, &server), ConnectionClass::Bulk, &request(), within(30))
        .await
        .unwrap();
    assert_eq!(server.connections(Role::Client), 1);

    client.close().await;
    world.scope.kill();

    // The server must drop the connection well before the idle timeout.
    let before_idle = Instant::now() + Duration::from_millis(dfs_core::limit::BULK_IDLE_MS / 2);
    while server.connections(Role::Client) > 0 {
        assert!(Instant::now() < before_idle, "the server still has the connection");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_killed_world_leaves_no_task() {
    let fixture = Fixture::new();
    let world = World::production("peer");
    let server = bind(&world, fixture.identity(Role::Storage, "1"));
    serve(&world, &server, echo);
    let client = fixture.endpoint(Role::Client, "alice");
    assert_eq!(call(&client, &storage(1, &server)).await, Ok(request()));
    assert!(world.scope.task_count() > 0);

    world.scope.kill();
    eventually("no task is left", || world.scope.task_count() == 0).await;
}

/// The connection cache, which has one slot per peer and class, evicts old slots when it is full.
#[tokio::test]
async fn slots_are_bounded() {
    let fixture = Fixture::new();
    let client = fixture.endpoint(Role::Client, "alice");
    let peers = client.peers();

    for id in 0..SLOTS_MAX as u64 + 50 {
        peers.slot(&storage_at(id, (Ipv4Addr::LOCALHOST, 1).into()), ConnectionClass::Control);
    }

    assert_eq!(peers.slots.map.lock().len(), SLOTS_MAX);
    let newest = storage_at(SLOTS_MAX as u64 + 49, (Ipv4Addr::LOCALHOST, 1).into());
    assert!(peers.slots.map.lock().contains_key(&(newest, ConnectionClass::Control)));
}
