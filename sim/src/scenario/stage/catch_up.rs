//! Steps around a metadata node that has to catch up.

use super::{Nodes, Stage, eventually, require};
use crate::check::claims::write_during_maintenance;
use crate::check::verdict::AnyError;
use dfs_client::FileName;
use dfs_core::model::{AttributeChange, ExtendedChange, SetAttributes};
use std::ops::RangeInclusive;

/// Bytes of metadata that [`Stage::grow_metadata`] adds to each file.
const ATTRIBUTE_BYTES: usize = 50_000;

impl Stage<'_> {
    /// Adds about `bytes` to the metadata, as extended attributes of new files.
    pub async fn grow_metadata(&self, prefix: &str, bytes: u64) {
        let count = bytes / ATTRIBUTE_BYTES as u64;
        self.upload_many(prefix, count, 0).await;

        let grow = async {
            for number in 0..count {
                let value = Some(vec![b'a'; ATTRIBUTE_BYTES]);
                let request = SetAttributes {
                    target: FileName::new(format!("{prefix}/{number}"))?.into(),
                    change: AttributeChange::default(),
                    owner: None,
                    extended: Some(ExtendedChange { name: "user.filler".to_owned(), value }),
                };
                self.user.user.client().tree().update(request).await?;
            }
            Ok(())
        };
        self.step(format_args!("add {bytes} bytes of metadata"), grow).await;
    }

    /// Makes the leader write a Raft snapshot of its current state.
    pub async fn take_raft_snapshot(&self) {
        let take = async { Ok(self.observer().admin().take_raft_snapshot().await?) };
        self.step("take a Raft snapshot", take).await;
    }

    /// Requests the maintenance of these metadata nodes at once, and writes `name` without the
    /// released ones. Requires that their number is in `granted`.
    pub async fn reboot_if_allowed(
        &self,
        members: &[Nodes],
        name: &str,
        granted: RangeInclusive<usize>,
    ) {
        let reboot = async {
            let mut nodes = Vec::new();
            for member in members {
                nodes.push(self.find(*member).await?[0].id);
            }

            let name = FileName::new(name)?;
            let count =
                write_during_maintenance(&mut self.cluster(), self.user, &nodes, &name).await?;
            require(granted.contains(&count), || format!("{count} requests were granted"))
        };
        self.step(format_args!("reboot {members:?} if that is allowed"), reboot).await;
    }

    /// Waits until the metadata nodes have sent `bytes_min` to a node since the scenario began.
    ///
    /// Returns the bytes that they have sent.
    pub async fn until_members_sent(&self, node: Nodes, bytes_min: u64) -> u64 {
        let wait = async {
            let node = self.find(node).await?[0];
            let members = self.find(Nodes::AllMetadata).await?;

            let network = self.cluster().network.clone();
            let address_of = |node| Ok(self.cluster().machine(node)?.address());
            let to = address_of(node)?;
            let senders: Vec<_> =
                members.into_iter().map(address_of).collect::<Result<_, AnyError>>()?;

            let total = || senders.iter().map(|from| network.delivered_bytes(*from, to)).sum();
            eventually(async || Some(total()).filter(|bytes: &u64| *bytes >= bytes_min)).await
        };
        self.step(format_args!("{node:?} has received {bytes_min} bytes"), wait).await
    }

    /// Requires that the metadata nodes have sent at most `bytes_max` to a node since the scenario
    /// began.
    pub async fn expect_members_sent_at_most(&self, node: Nodes, bytes_max: u64) {
        let bytes = self.until_members_sent(node, 0).await;
        let check = async { require(bytes <= bytes_max, || format!("it has received {bytes}")) };
        self.step(format_args!("{node:?} has received at most {bytes_max} bytes"), check).await;
    }
}
