//! Requests that a metadata node forwards to the leader for a client.

use super::*;
use dfs_core::id::KeyId;
use dfs_core::wire::metadata::{
    BucketRefusal, EntryPage, ForwardRequest, ListBuckets, ListFiles, Right, ServeForwarded, ServeSigned, Signer,
};

impl TestCluster {
    /// Sends a request for files to the leader, directly or forwarded, with a certificate of this role and name.
    async fn list_as<R: Request>(&self, (role, name): (Role, &str), request: &R) -> Result<EntryPage, CallError> {
        let settings = EndpointSettings { listen: "127.0.0.1:0".parse().unwrap(), ..EndpointSettings::default() };
        let endpoint = Endpoint::bind(&self.world, self.identity(role, name), settings).unwrap();
        let to = Destination { address: self.metadata, role: Role::Metadata, node: None };
        let mut exchange = endpoint.peers().open(&to, ConnectionClass::Bulk, request, deadline()).await.unwrap();
        exchange.receive_message().await
    }
}

fn for_client<R: Request>(request: &R) -> ServeForwarded {
    ServeForwarded {
        build: Default::default(),
        client: "alice".to_owned(),
        role: Role::Client,
        key: KeyId([7; 16]),
        request: ForwardRequest::new(request),
    }
}

#[tokio::test]
async fn only_a_metadata_node_can_forward_and_only_what_the_client_may_send_itself() {
    let mut cluster = TestCluster::new();
    let metadata = cluster.metadata_node().await;
    let (follower, client) = ((Role::Metadata, "2"), (Role::Client, "alice"));
    let list = ListFiles { prefix: "".into(), after: None, limit: 1 };

    let listed = cluster.list_as(follower, &for_client(&list)).await;
    let denied = Refusal::AccessDenied { user: "alice".into(), right: Right::List, name: "".into() };
    assert_eq!(listed, Err(CallError::Refused(denied)), "the rights of the client apply");
    let listed = cluster
        .list_as(follower, &ServeForwarded { role: Role::Admin, key: KeyId([8; 16]), ..for_client(&list) })
        .await;
    assert!(listed.unwrap().entries.is_empty());
    let refused = Err(CallError::Refused(Refusal::NotPermitted));
    assert_eq!(cluster.list_as(client, &for_client(&list)).await, refused);
    // A metadata node may send this request, but a client may not.
    assert_eq!(cluster.list_as(follower, &for_client(&for_client(&list))).await, refused);
    let remove = key(1).of(dfs_core::wire::metadata::RemoveMetadataNode { node: NodeId(9) });
    assert_eq!(cluster.list_as(follower, &for_client(&remove)).await, refused);
    let twice = cluster.list_as(follower, &for_client(&ForwardRequest::new(&list))).await;
    assert_eq!(twice, Err(CallError::Refused(Refusal::Malformed)));
    let as_node = cluster
        .list_as(follower, &ServeForwarded { role: Role::Metadata, client: "3".into(), ..for_client(&list) })
        .await;
    assert_eq!(as_node, Err(CallError::Refused(Refusal::Malformed)));
    // A gateway keeps its role, and the leader looks up the key of its signer.
    let for_gateway = |request| {
        let signed = ServeSigned { signer: Signer::Key("unknown".parse().unwrap(), 1), request };
        ServeForwarded { role: Role::Gateway, key: KeyId([9; 16]), ..for_client(&signed) }
    };
    assert_eq!(cluster.list_as(follower, &for_gateway(ForwardRequest::new(&list))).await, refused);
    let buckets = for_gateway(ForwardRequest::new(&ListBuckets { after: None }));
    assert_eq!(cluster.list_as(follower, &buckets).await, Err(Refusal::from(BucketRefusal::NoSuchAccessKey).into()));
    assert_eq!(cluster.list_as(follower, &ServeForwarded { role: Role::Admin, ..buckets }).await, refused);
    // The leader itself does not forward. The client can reach it.
    let redirected = cluster.list_as(client, &ForwardRequest::new(&list)).await;
    let Err(CallError::Refused(Refusal::NotLeader { leader: Some(leader) })) = redirected else {
        panic!("{redirected:?}");
    };
    assert_eq!(leader.address, cluster.metadata);
    metadata.stop().await;
}
