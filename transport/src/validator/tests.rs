use super::*;
use crate::endpoint::{Endpoint, EndpointSettings};
use crate::exchange::CallError;
use crate::fixture::{Echo, Fixture, bind, echo, eventually, loopback, serve, storage, within};
use crate::peers::{ConnectionClass, Destination};
use crate::world::World;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::ClusterId;
use dfs_core::types::time::WallTime;
use std::sync::atomic::{AtomicU64, Ordering};

async fn call(from: &Endpoint, to: &Destination) -> Result<(), CallError> {
    from.peers().call(to, ConnectionClass::Control, &Echo(Vec::new()), within(10)).await.map(drop)
}

async fn connect(from: &Endpoint, to: &Destination) -> quinn::Connection {
    from.peers().connection(to, ConnectionClass::Control).await.unwrap()
}

/// Waits until the peer closes `connection`, and returns the reason.
async fn end(connection: &quinn::Connection) -> UnreachableReason {
    eventually("the connection is closed", || connection.close_reason().is_some()).await;
    UnreachableReason::of_lost(connection)
}

/// Returns the result of a call whose certificate the server refused because of `fault`.
fn refused(fault: CertificateFault) -> Result<(), CallError> {
    Err(CallError::Unreachable(UnreachableReason::OwnCertificate(fault)))
}

#[tokio::test]
async fn a_revocation_closes_and_refuses_only_the_connections_that_it_applies_to() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let to = storage(1, &server);
    let peers = [
        (Role::Client, "alice"),
        (Role::Client, "7"),
        (Role::Admin, "7"),
        (Role::Client, "alice"),
        (Role::Storage, "7"),
        (Role::Gateway, "7"),
    ];
    let peers = peers.map(|(role, name)| fixture.endpoint(role, name));
    let mut connections = Vec::new();
    for peer in &peers {
        connections.push(connect(peer, &to).await);
    }

    // These entries apply to the first three peers only. `Member` applies to metadata nodes, so it
    // does not affect storage node 7.
    let entries = [
        Revoked::Key(peers[0].key_id()),
        Revoked::User("7".to_owned()),
        Revoked::Member(NodeId(7)),
    ];
    server.validator().revoke(&entries);
    for (peer, connection) in peers.iter().zip(&connections).take(3) {
        assert_eq!(
            end(connection).await,
            UnreachableReason::OwnCertificate(CertificateFault::Revoked)
        );
        assert_eq!(call(peer, &to).await, refused(CertificateFault::Revoked));
    }
    for (peer, connection) in peers.iter().zip(&connections).skip(3) {
        assert_eq!((call(peer, &to).await, connection.close_reason()), (Ok(()), None));
    }

    // The server revokes the gateway's key.
    server.validator().revoke(&[Revoked::Key(peers[5].key_id())]);
    assert_eq!(
        end(&connections[5]).await,
        UnreachableReason::OwnCertificate(CertificateFault::Revoked)
    );

    // The storage node revokes the server's key.
    peers[4].validator().revoke(&[Revoked::Key(server.key_id())]);
    let reason = UnreachableReason::PeerCertificate(CertificateFault::Revoked);
    assert_eq!(
        call(&peers[4], &to).await,
        Err(CallError::Unreachable(reason)),
        "nothing is sent to a revoked server"
    );
}

/// A revoked metadata node can connect only while it is in the Raft membership.
#[tokio::test]
async fn a_removed_metadata_node_cannot_connect_unless_it_is_a_member() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    let node = fixture.endpoint(Role::Metadata, "3");
    let to = storage(1, &server);

    let members = BTreeSet::from([NodeId(3)]);
    server.validator().set_members(members.clone());
    server.validator().revoke(&[Revoked::Member(NodeId(3))]);
    let connection = connect(&node, &to).await;

    // Once node 3 leaves the membership, the revocation closes its connection and refuses new ones.
    server.validator().set_members(BTreeSet::new());
    assert_eq!(
        end(&connection).await,
        UnreachableReason::OwnCertificate(CertificateFault::Removed)
    );
    assert_eq!(call(&node, &to).await, refused(CertificateFault::Removed));
    timeout(CHECK_INTERVAL, server.validator().refused_member()).await.unwrap();

    // Calls to the removed node still work.
    serve(&fixture.world, &node, echo);
    call(&server, &Destination { role: Role::Metadata, ..storage(3, &node) })
        .await
        .expect("it can be added again");

    // As a member again, node 3 can connect despite the revocation.
    server.validator().set_members(members);
    call(&fixture.endpoint(Role::Metadata, "3"), &to).await.unwrap();
}

/// A wall clock that changes only when the test sets it.
struct SetClock(AtomicU64);

impl WallClock for SetClock {
    fn now(&self) -> WallTime {
        WallTime(self.0.load(Ordering::Relaxed))
    }

    fn since_boot(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}

/// After a renewal, calls use a new connection. The old one closes when its certificate expires.
#[tokio::test]
async fn a_connection_ends_with_its_certificate_and_a_renewed_one_takes_over_before() {
    let fixture = Fixture::new();
    let identity = fixture.identity(Role::Client, "alice");
    let expiry = identity.expires();
    let last_moment = WallTime(identity.expires().0 - 20);
    let clock = Arc::new(SetClock(last_moment.0.into()));
    let world = World { wall_clock: clock.clone(), ..fixture.world.clone() };
    let server = bind(&world, fixture.identity_at(Role::Storage, "1", last_moment));
    serve(&world, &server, echo);
    let client = bind(&world, identity.clone());
    let to = storage(1, &server);

    let mut open_exchange = client
        .peers()
        .open(&to, ConnectionClass::Control, &Echo(Vec::new()), within(10))
        .await
        .unwrap();
    open_exchange.receive_message::<Echo>().await.unwrap();
    let old_connection = connect(&client, &to).await;

    assert!(
        identity
            .renew(&fixture.identity_at(Role::Client, "alice", last_moment), last_moment)
            .unwrap()
    );
    let new_connection = connect(&client, &to).await;
    assert_eq!(old_connection.close_reason(), None, "running requests can finish");

    clock.0.store(expiry.0, Ordering::Relaxed);
    assert_eq!(
        end(&old_connection).await,
        UnreachableReason::OwnCertificate(CertificateFault::Expired)
    );
    assert_eq!((call(&client, &to).await, new_connection.close_reason()), (Ok(()), None));
}

#[tokio::test]
async fn a_client_refuses_another_cluster_than_the_one_that_it_expects() {
    let fixture = Fixture::new();
    let server = fixture.echo_server(1);
    server.set_cluster(ClusterId(1).into());

    let refusal = Err(CallError::Unreachable(UnreachableReason::Hello(Refusal::WrongCluster)));
    for (cluster, expected) in [(1, Ok(())), (2, refusal)] {
        let settings = EndpointSettings { cluster: Some(ClusterId(cluster)), ..loopback() };
        let client =
            Endpoint::bind(&fixture.world, fixture.identity(Role::Client, "alice"), settings)
                .unwrap();
        assert_eq!(call(&client, &storage(1, &server)).await, expected);
    }
}
