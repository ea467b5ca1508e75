//! Steps of an operator.

use super::{Nodes, Stage, eventually, require};
use crate::cluster::operator;
use crate::cluster::operator::RecoverFrom;
use bytes::Bytes;
use dfs_client::report::{DiskLabels, EventReport};
use dfs_client::{ClientSettings, Deletion, FileName, Replace, UploadRequest};
use dfs_core::model::CopyChange;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::types::id::NodeName;
use dfs_core::types::time::WallTime;
use dfs_core::wire::metadata::{NodeMode, ReceiptFilter};
use std::time::Duration;

impl Stage<'_> {
    /// Changes the mode of a storage node. Returns the node.
    pub async fn set_mode(&self, node: Nodes, mode: NodeMode) -> Nodes {
        let set = async {
            let node = self.find(node).await?[0];
            self.observer().admin().set_node_mode(node.id, mode).await?;
            Ok(node.into())
        };

        self.step(format_args!("set {node:?} to {mode}"), set).await
    }

    /// Begins the maintenance of a storage node. Returns the node.
    pub async fn begin_maintenance(&self, node: Nodes, time: Duration) -> Nodes {
        let now = self.step("read the time", self.summary()).await.cluster_time;
        self.set_mode(node, NodeMode::Maintenance { until: now.plus(time) }).await
    }

    /// Waits until no chunk needs a draining storage node any more.
    pub async fn until_drained(&self, node: Nodes) {
        let wait =
            async { operator::until_drained(self.users[1], self.find(node).await?[0]).await };
        self.step(format_args!("{node:?} is drained"), wait).await;
    }

    /// Copies a file. The oracle, which tracks the expected files, does not learn of the copy.
    pub async fn copy(&self, from: &str, to: &str) {
        let copy = async {
            let from = FileName::new(from)?;
            Ok(self.observer().tree().copy(from, FileName::new(to)?, Replace::Any).await?)
        };

        self.step(format_args!("copy {from} to {to}"), copy).await;
    }

    /// Uploads 90 % of what `df` shows, with a client that waits for space, and deletes the file.
    pub async fn fill_free_space(&self, name: &str) {
        let fill = async {
            let client = self.user.user.new_client(ClientSettings::default())?;
            let free_bytes = client.admin().status().await?.usable.free_bytes;
            let content = Bytes::from(vec![1_u8; usize::try_from(free_bytes / 10 * 9)?]);

            client.upload(content, UploadRequest::new(FileName::new(name)?, WallTime(1))).await?;
            client.tree().delete(FileName::new(name)?, None).await?;
            client.close().await;
            Ok(())
        };

        self.step(format_args!("fill the free space with {name}"), fill).await;
    }

    /// Waits until exactly these files have chunks with too few live replicas.
    pub async fn expect_at_risk(&self, names: &[&str]) {
        let are_listed = async || {
            let mut listed_names = Vec::new();
            // `count_copies` calls the closure for each file that lacks replicas.
            self.observer()
                .admin()
                .count_copies(None, |file| listed_names.push(file.to_string()))
                .await
                .ok()?;
            (listed_names == names).then_some(())
        };

        self.step(format_args!("{names:?} lack copies"), eventually(are_listed)).await;
    }

    /// Wipes all metadata disks, and recovers from a backup that lacks one file.
    pub async fn recover_older_backup(&self, node: Nodes) {
        let recover = async |cluster: &mut _, node| {
            let call_number = 1;
            operator::recover_older_metadata(
                cluster,
                self.users[1],
                node,
                RecoverFrom::Backup,
                call_number,
            )
            .await
        };
        self.change("recover an older backup on", node, recover).await;
    }

    /// Restarts a storage node in another zone.
    pub async fn move_to_zone(&self, node: Nodes, zone: u64) {
        let restart = async |cluster: &mut _, node| {
            operator::move_to_zone(cluster, self.users[1], node, zone).await
        };
        self.change("change the zone of", node, restart).await;
    }

    /// Waits until rebalancing has stopped.
    pub async fn until_balanced(&self) {
        self.step("rebalancing stops", operator::until_balanced(self.users[1])).await;
    }

    /// Changes the replication factor of a file or directory.
    pub async fn set_replication(&self, name: &str, copies: u8) {
        let set = async {
            Ok(self.observer().tree().set_replication(FileName::new(name)?, Some(copies)).await?)
        };
        self.step(format_args!("{name} gets {copies} copies"), set).await;
    }

    /// Waits until `is_expected` accepts the chunk counts of the storage nodes, in node order.
    pub async fn expect_chunks(&self, description: &str, is_expected: impl Fn(&[u64]) -> bool) {
        let are_stored = async || {
            let nodes = self.observer().admin().nodes().await.ok()?.storage;
            let chunks: Vec<u64> =
                nodes.iter().map(|node| node.load.map_or(0, |load| load.chunk_count)).collect();
            is_expected(&chunks).then_some(())
        };

        self.step(description, eventually(are_stored)).await;
    }

    /// Requires that no replica on a storage node was ever recorded as damaged.
    pub async fn expect_no_damage(&self, node: Nodes) {
        let client = self.observer();
        let check = async |_: &mut _, node: NodeName| {
            let receipts =
                client.admin().receipts(ReceiptFilter::Node(node.id), usize::MAX).await?;
            let damage = receipts.iter().find(|receipt| receipt.change == CopyChange::Damaged);
            require(damage.is_none(), || format!("{damage:?}"))
        };

        self.change("look for damage on", node, check).await;
    }

    /// Checks that a new value of a setting would delete exactly these trash items or uploads.
    pub async fn expect_setting_to_delete(&self, key: SettingKey, value: u64, names: &[&str]) {
        let check = async {
            let changes = [SettingChange { key, value }];
            let listed_names: Vec<_> =
                match &self.observer().deletions_by_settings(&changes).await?[..] {
                    [Deletion::ExpiredTrash(items)] => {
                        items.first.iter().map(|item| item.entry.text().to_string()).collect()
                    }
                    [Deletion::IdleUploads(uploads)] => {
                        uploads.first.iter().map(|upload| upload.name.to_string()).collect()
                    }
                    others => others.iter().map(|other| format!("{other:?}")).collect(),
                };
            require(listed_names == names, || format!("it would delete {listed_names:?}"))
        };

        self.step(format_args!("{key} = {value} would delete {names:?}"), check).await;
    }

    /// Waits until there are events with these texts, in this order.
    pub async fn expect_events(&self, texts: &[&str]) {
        let are_listed = async || {
            let events = self.observer().admin().events(0).await.ok()?;
            let labels = DiskLabels::default();
            let mut events =
                events.iter().map(|(number, event)| EventReport::new(*number, event, &labels));

            // All searches share one iterator, so each text must come after the previous one.
            texts.iter().all(|text| events.any(|event| event.text.contains(text))).then_some(())
        };

        self.step(format_args!("the events {texts:?}"), eventually(are_listed)).await;
    }
}
