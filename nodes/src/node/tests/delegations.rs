//! Tests the leader's side of delegations, with a mount that sends single requests.

use super::*;
use dfs_core::format::encoding;
use dfs_core::limit::{
    DELEGATION_RETURN_MAX, METADATA_REQUESTS_PER_CLIENT_MAX, STILL_WORKING_INTERVAL_MS,
};
use dfs_core::types::id::{BlobNumber, DelegationId, Epoch, MountId};
use dfs_core::wire::metadata::{
    BatchResult, BatchedChange, Change, ChangeBatch, DelegationMode, DelegationRequest,
    DelegationStep, ForwardRequest, HolderHeader, Recall, Recalls, RenewLeases, ServeHolder,
    ShowTime, StartLeases,
};
use futures_util::stream::{FuturesUnordered, StreamExt};

const MOUNT: MountId = MountId(1);

/// A mount that has the root directory's delegation.
struct TestMount {
    client: TestClient,
    holder: HolderHeader,
    delegation: DelegationId,
    /// When the mount asked for the lease on which the delegation depends.
    started_at: Instant,
}

/// Runs `test` with a new cluster and mount, and repeats it if the mount's lease expires.
async fn within_one_term(test: impl AsyncFn(&ServingCluster, &TestMount) -> Result<(), LeaseLost>) {
    repeat_after_expiry(async || {
        let serving = TestCluster::serving().await;
        let mount = TestMount::start(&serving.cluster).await;
        Box::pin(test(&serving, &mount)).await.inspect_err(|_| assert_term_passed(mount.started_at))
    })
    .await;
}

impl TestClient {
    async fn send_batch(
        &self,
        changes: Vec<BatchedChange<UploadedBytes>>,
        delegation: DelegationStep,
    ) -> BatchResult {
        let request = ForwardRequest::new(&ChangeBatch { changes, delegation });
        let envelope = ServeHolder { mount: MOUNT, holder: None, intent: None, request };
        let reply = self.call(&envelope).await.unwrap();
        encoding::decode_at(reply.level, &reply.reply).unwrap()
    }
}

impl TestMount {
    async fn start(cluster: &TestCluster) -> TestMount {
        let client = cluster.client();
        let end = Instant::now() + PATIENCE;

        // The leader grants nothing before the storage nodes have reported their free space.
        loop {
            let started_at = Instant::now();
            let id = client.call(&StartLeases { mount: MOUNT }).await.unwrap().unwrap();
            let holder = HolderHeader { id, acknowledged: 0, expired: 0, abandoned: 0 };
            if let Some(grant) = client.send_batch(Vec::new(), ask_for_root(holder)).await.grant {
                return TestMount { client, holder, delegation: grant.id, started_at };
            }
            assert!(Instant::now() < end, "the delegation is granted");
            sleep(Duration::from_millis(200)).await;
        }
    }

    async fn await_recall(&self) -> Result<(), LeaseLost> {
        let recall =
            Recalls::Listed { last: 1, recalls: vec![Recall::Delegation(self.delegation)] };
        let renewal = RenewLeases { holder: self.holder };
        let end = Instant::now() + PATIENCE;
        loop {
            match self.client.call(&renewal).await.unwrap().recalls {
                Recalls::Ended => return Err(LeaseLost),
                recalls if recalls == recall => return Ok(()),
                _ => assert!(Instant::now() < end, "the delegation is recalled"),
            }
        }
    }

    /// Sends a deferred commit, and returns the delegation.
    async fn drain(&self, commit: Commit) -> BatchResult {
        let fence = Some(self.delegation);
        let change = BatchedChange { key: key(1), fence, change: Change::Commit(Box::new(commit)) };
        self.client.send_batch(vec![change], DelegationStep::Return(self.delegation)).await
    }

    async fn store_file_on_recall(&self) -> Result<(), LeaseLost> {
        self.await_recall().await?;
        match self.drain(empty_file()).await.refusal {
            None => Ok(()),
            Some(Refusal::DelegationLost) => Err(LeaseLost),
            Some(refusal) => panic!("the deferred file was refused: {refusal:?}"),
        }
    }
}

fn ask_for_root(holder: HolderHeader) -> DelegationStep {
    let mode = DelegationMode::NewFiles;
    let directories = vec![InodeId::ROOT];
    DelegationStep::Extend(DelegationRequest { holder: holder.id, mode, directories })
}

fn file_name() -> FileName {
    FileName::new("file").unwrap()
}

fn empty_file() -> Commit {
    new_file(file_name().into(), 0)
}

#[tokio::test]
async fn readers_wait_for_a_deferred_file_without_using_up_their_users_share() {
    within_one_term(async |serving, mount| {
        // All readers belong to the mount's user. Each group starts once the last is on its way.
        let clients = [(); 4].map(|()| serving.cluster.client());
        let stat = StatFile { target: file_name().into() };
        let mut reads = FuturesUnordered::new();
        for client in &clients {
            client.call(&WhoLeads {}).await.unwrap();
            let group_size = METADATA_REQUESTS_PER_CLIENT_MAX / 3;
            reads.extend((0..group_size).map(|_| client.call_patiently(&stat)));

            tokio::select! {
                biased;
                Some(result) = reads.next() => {
                    assert_eq!(result, Err(Refusal::NotFound.into()), "the reply came too early");
                    return Err(LeaseLost);
                }
                reply = client.call_patiently(&ShowTime {}) => assert!(reply.is_ok()),
            }
        }

        let (results, stored) =
            tokio::join!(reads.collect::<Vec<_>>(), mount.store_file_on_recall());
        stored?;
        assert_eq!(results.into_iter().find_map(Result::err), None);

        let second_attempt = mount.client.send_batch(Vec::new(), ask_for_root(mount.holder)).await;
        assert_eq!(second_attempt.grant, None, "the directory is barred");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_write_runs_again_after_the_deferred_changes() {
    within_one_term(async |serving, mount| {
        let rival = key(2).of(empty_file());
        let (result, stored) =
            tokio::join!(serving.client.call_patiently(&rival), mount.store_file_on_recall());
        stored?;
        assert_eq!(result, Err(Refusal::NameExists.into()));
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_write_that_is_cancelled_during_a_recall_has_no_effect() {
    within_one_term(async |serving, mount| {
        let cancelled = key(2).of(empty_file());
        tokio::select! {
            biased;
            result = serving.client.call_patiently(&cancelled) => {
                panic!("{result:?} came too early")
            }
            recalled = mount.await_recall() => recalled?,
        }

        // The leader notices the cancellation with its next keep-alive.
        sleep(Duration::from_millis(6 * STILL_WORKING_INTERVAL_MS)).await;
        mount.client.send_batch(Vec::new(), DelegationStep::Return(mount.delegation)).await;
        serving.client.call(&key(3).of(empty_file())).await.expect("the name is still free");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_delegation_that_is_not_returned_is_revoked() {
    let serving = TestCluster::serving().await;
    let started_at = Instant::now();
    let mount = TestMount::start(&serving.cluster).await;

    // The test client's deadline is shorter than the wait.
    while let Err(error) = serving.client.call(&key(2).of(empty_file())).await {
        assert!(error.is_retryable() && started_at.elapsed() < PATIENCE, "{error}");
    }
    assert!(started_at.elapsed() >= DELEGATION_RETURN_MAX);
    assert!(mount.drain(empty_file()).await.refusal.is_some());
}

#[tokio::test]
async fn a_batch_that_is_cut_does_not_return_the_delegation() {
    let serving = TestCluster::serving().await;
    let mount = TestMount::start(&serving.cluster).await;

    // The leader refuses reports about an unknown blob before it proposes anything.
    let reports =
        vec![GroupReport { group: GroupIndex(0), epoch: Epoch::FIRST, chunks: Vec::new() }];
    let upload =
        FinishedUpload { blob: BlobNumber(u64::MAX), nonce: UploadNonce(1), size: 0, reports };
    let result = mount.drain(empty_file().with_upload(Some(UploadedBytes::Open(upload)))).await;
    assert_eq!(result.refusal, Some(Refusal::UploadGone));
    assert_eq!(result.grant.map(|grant| grant.id), Some(mount.delegation));
}
