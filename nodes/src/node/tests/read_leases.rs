//! Tests the leader's side of read leases, with holders that send single requests.

use super::*;
use dfs_core::limit::{CONNECTION_WAITERS_MAX, INTENT_ITEMS_MAX};
use dfs_core::types::id::{HolderId, MountId};
use dfs_core::wire::metadata::{
    CachedItem, EndLeases, ForwardRequest, HolderHeader, LeaseQuery, ListUsers, Once, ReadLeased,
    Recall, Recalls, RenewLeases, ServeHolder, StartLeases, WriteIntent,
};
use futures_util::future::join_all;

/// Runs `test` on a new cluster, and repeats it if its lease expires.
async fn within_one_term(test: impl AsyncFn(&TestCluster) -> Result<(), LeaseLost>) {
    repeat_after_expiry(async || {
        let mut cluster = TestCluster::new();
        let metadata = cluster.metadata_node().await;

        let started_at = Instant::now();
        let result = Box::pin(test(&cluster)).await.inspect_err(|_| assert_term_passed(started_at));
        metadata.stop().await;
        result
    })
    .await;
}

impl TestClient {
    /// Starts a holder with a lease on the root directory.
    async fn lease_root(&self) -> Result<HolderHeader, LeaseLost> {
        let id = self.call(&StartLeases { mount: MountId(1) }).await.unwrap().ok_or(LeaseLost)?;
        let holder = HolderHeader { id, acknowledged: 0, expired: 0, abandoned: 0 };

        let read = ReadLeased { holder, query: LeaseQuery::Inode(InodeId::ROOT) };
        let facts = self.call(&read).await.unwrap().grants.facts;
        if facts.len() == 1 { Ok(holder) } else { Err(LeaseLost) }
    }

    /// Renews until the root directory is recalled, without acknowledging that.
    async fn await_recall(&self, holder: HolderHeader) -> Result<(), LeaseLost> {
        let recall = Recalls::Listed { last: 1, recalls: vec![Recall::Lease(InodeId::ROOT)] };
        let end = Instant::now() + PATIENCE;
        loop {
            match self.call(&RenewLeases { holder }).await.unwrap().recalls {
                Recalls::Ended => return Err(LeaseLost),
                recalls if recalls == recall => return Ok(()),
                _ => assert!(Instant::now() < end, "the lease is recalled"),
            }
        }
    }
}

fn name(text: &str) -> FileName {
    FileName::new(text).unwrap()
}

fn create_file() -> Once<Commit> {
    key(1).of(new_file(name("file").into(), 0))
}

#[tokio::test]
async fn a_silent_holder_delays_only_the_requests_that_would_reveal_a_change() {
    within_one_term(async |cluster| {
        let client = cluster.client();
        let stranger = cluster.client_as(Role::Client, "stranger");
        let expires_at = Instant::now() + READ_LEASE_TERM;
        let holder = client.lease_root().await?;

        let create = async |request: Once<Commit>| {
            let result = client.call_patiently(&request).await;
            assert!(Instant::now() >= expires_at, "{result:?} came too early");
            result
        };
        let read = async {
            client.call_patiently(&StatFile { target: name("file").into() }).await.unwrap();
            assert!(Instant::now() >= expires_at);
        };
        let later_requests = async {
            client.await_recall(holder).await?;

            // Another user can neither acknowledge the recall nor end the holder.
            let forgery = RenewLeases { holder: HolderHeader { acknowledged: 1, ..holder } };
            assert_eq!(stranger.call(&forgery).await.unwrap().recalls, Recalls::Ended);
            stranger.call(&EndLeases { holder: holder.id }).await.unwrap();

            // A lookup of another name returns while the recall is still pending.
            let query =
                LeaseQuery::Name { directory: InodeId::ROOT, name: name("other"), listing: None };
            client.call(&ReadLeased { holder, query }).await.unwrap();
            client.await_recall(holder).await?;

            let rival = key(2).of(create_file().request);
            let (retry, refusal, ()) = tokio::join!(create(create_file()), create(rival), read);
            assert!(retry.is_ok() && refusal.is_err());
            Ok(())
        };

        let (creation, result) = tokio::join!(create(create_file()), later_requests);
        creation.unwrap();
        result
    })
    .await;
}

#[tokio::test]
async fn waiting_requests_leave_a_permit_for_the_acknowledgement() {
    within_one_term(async |cluster| {
        let client = cluster.client();
        let holder = client.lease_root().await?;

        // One request more than can wait is refused, and then the holder acknowledges.
        let attempts = (0..=CONNECTION_WAITERS_MAX).map(async |_| {
            if client.call_patiently(&create_file()).await.is_ok() {
                return false;
            }
            let is_recall_pending = client.await_recall(holder).await.is_ok();
            client.call(&EndLeases { holder: holder.id }).await.unwrap();
            is_recall_pending
        });

        if join_all(attempts).await.contains(&true) { Ok(()) } else { Err(LeaseLost) }
    })
    .await;
}

#[tokio::test]
async fn a_announced_change_brings_facts_instead_of_a_recall() {
    within_one_term(async |cluster| {
        let client = cluster.client();
        let holder = client.lease_root().await?;

        let items =
            vec![CachedItem::Name(InodeId::ROOT, "file".into()), CachedItem::Inode(InodeId::ROOT)];
        let intent = Some(WriteIntent { number: 1, request: create_file().key.id, items });
        let request = ForwardRequest::new(&create_file());
        let reply = client
            .call(&ServeHolder { mount: MountId(1), holder: Some(holder), intent, request })
            .await
            .unwrap();
        if reply.recalls == Recalls::Ended {
            return Err(LeaseLost);
        }

        assert_eq!(reply.recalls, Recalls::Listed { last: 0, recalls: Vec::new() });
        assert_eq!(reply.grants.facts[0].names.len(), 1);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_holder_can_enclose_only_one_request_that_it_may_send_itself() {
    let mut cluster = TestCluster::new();
    let metadata = cluster.metadata_node().await;
    let client = cluster.client_as(Role::Client, "alice");
    let holder = HolderHeader { id: HolderId(1), acknowledged: 0, expired: 0, abandoned: 0 };
    let enclose =
        |request| ServeHolder { mount: MountId(1), holder: Some(holder), intent: None, request };

    let for_admins = enclose(ForwardRequest::new(&ListUsers { after: None }));
    assert_eq!(client.call(&for_admins).await, Err(Refusal::NotPermitted.into()));

    let change = enclose(ForwardRequest::new(&create_file()));
    let items = vec![CachedItem::Inode(InodeId::ROOT); INTENT_ITEMS_MAX + 1];
    let intent = Some(WriteIntent { number: 1, request: RequestId(1), items });
    for request in [
        enclose(ForwardRequest::new(&change)),
        enclose(ForwardRequest::new(&RenewLeases { holder })),
        ServeHolder { intent, ..change },
    ] {
        assert_eq!(client.call(&request).await, Err(Refusal::Malformed.into()));
    }
    metadata.stop().await;
}
