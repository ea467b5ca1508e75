//! Serves requests about targets and notifications.

use super::{LeaderHandle, MetadataParts};
use crate::metadata::notifier::{Channel, Webhook};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{ClientSecret, NotificationRefusal};
use dfs_core::wire::metadata::{
    AddTarget, AddedTarget, ChangeNotifications, DeliveryFault, Once, RemoveBucket, TargetInfo,
    TestTarget,
};
use dfs_metadata::{self as meta, Caller, OpenTarget};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A request waits this long for a target, and so ends before its client would repeat it.
const TARGET_WAIT_MAX: Duration = Duration::from_secs(4);
/// How often the removal of a bucket looks whether its events are delivered.
const DELIVERY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The handlers of requests about notifications.
#[derive(Clone, Copy)]
pub(super) struct NotificationServer<'r> {
    pub node: &'r MetadataParts,
    pub leader: &'r LeaderHandle,
}

impl NotificationServer<'_> {
    pub(super) async fn add_target(
        self,
        Once { key, request }: Once<AddTarget>,
        client: &Caller,
    ) -> Result<AddedTarget, Refusal> {
        Webhook::check(&request.address, request.settings.allows_http)?;
        let name = request.settings.name.clone();
        let before = self.open(name.clone()).await.ok();
        let random = ClientSecret(self.node.entropy.bytes::<32>().into());
        let seal = self.leader.raft.read(move |view| meta::seal_target(view, &request, random));

        let is_new = self.leader.write_if_space(key.of(seal.await?), client).await?;
        self.node.deliveries.edits.send_replace(());

        // Read the secret back, because a retry gets the result of its first attempt.
        let after = self.open(name).await?;
        let is_changed = is_new || before.as_ref() != Some(&after);
        let (_, secret) = after.secrets.ok_or(Refusal::Internal)?;
        Ok(AddedTarget { is_new, is_changed, secret })
    }

    async fn open(self, name: String) -> Result<OpenTarget, Refusal> {
        let targets = self.leader.raft.look_up(meta::open_targets).await?;
        let target = targets.into_iter().find(|target| target.settings.name == name);
        Ok(target.ok_or(NotificationRefusal::UnknownTarget(name))?)
    }

    pub(super) async fn test_target(
        self,
        request: TestTarget,
        client: &Caller,
    ) -> Result<Option<DeliveryFault>, Refusal> {
        self.leader.look_up(client, |access| Ok(access.require_admin()?)).await?;
        let webhook = Webhook::new(self.node, self.open(request.name).await?, Channel::Events);
        let outcome = timeout(TARGET_WAIT_MAX, webhook.post_test()).await;
        Ok(outcome.unwrap_or(Err(DeliveryFault::Silent)).err())
    }

    pub(super) async fn list_targets(self, client: &Caller) -> Result<Vec<TargetInfo>, Refusal> {
        let targets = self.leader.read(client, meta::list_targets).await?;
        let now = self.leader.now();
        let describe = |meta::TargetRecord { settings, last_gap, .. }| TargetInfo {
            progress: self.node.deliveries.progress(&settings.name, now),
            settings,
            last_gap,
        };
        Ok(targets.into_iter().map(describe).collect())
    }

    /// Removes a bucket, after giving its targets time to accept the events of its emptying.
    pub(super) async fn remove_bucket(
        self,
        request: Once<RemoveBucket>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        let bucket = request.request.bucket;
        let delivery = async {
            while self
                .leader
                .read(client, move |access| meta::removal_awaits_events(access, bucket))
                .await
                .unwrap_or(false)
            {
                sleep(DELIVERY_CHECK_INTERVAL).await;
            }
        };

        // The command checks again, and refuses if events are left.
        let _ = timeout(TARGET_WAIT_MAX, delivery).await;
        self.leader.raft.write_for(client, request).await
    }

    pub(super) async fn change(
        self,
        request: Once<ChangeNotifications>,
        client: &Caller,
    ) -> Result<(), Refusal> {
        if !request.request.added.is_empty() {
            self.leader.check_space_for(request.key).await?;
        }
        self.leader.raft.write_for(client, request).await?;
        self.node.deliveries.edits.send_replace(());
        Ok(())
    }
}
