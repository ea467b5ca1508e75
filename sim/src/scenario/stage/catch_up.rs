//! Steps around a metadata node that has to catch up.

use super::{Nodes, Stage, eventually, require};
use crate::check::claims::write_during_maintenance;
use crate::check::verdict::AnyError;
use dfs_client::FileName;
use dfs_core::model::{AttributeChange, ExtendedChange, SetAttributes};
use std::ops::RangeInclusive;

/// Bytes of metadata that [`grow_metadata`] adds to each file.
const ATTRIBUTE_BYTES: usize = 50_000;

/// Adds about `bytes` to the metadata, as extended attributes of new files.
pub async fn grow_metadata(stage: &Stage<'_>, prefix: &str, bytes: u64) {
    let count = bytes / ATTRIBUTE_BYTES as u64;
    stage.upload_many(prefix, count, 0).await;

    let grow = async {
        for number in 0..count {
            let value = Some(vec![b'a'; ATTRIBUTE_BYTES]);
            let request = SetAttributes {
                target: FileName::new(format!("{prefix}/{number}"))?.into(),
                change: AttributeChange::default(),
                owner: None,
                extended: Some(ExtendedChange { name: "user.filler".to_owned(), value }),
            };
            stage.user.user.client().tree().update(request).await?;
        }
        Ok(())
    };
    stage.step(format_args!("add {bytes} bytes of metadata"), grow).await;
}

/// Makes the leader write a Raft snapshot of its current state.
pub async fn take_raft_snapshot(stage: &Stage<'_>) {
    let take = async { Ok(stage.observer().admin().take_raft_snapshot().await?) };
    stage.step("take a Raft snapshot", take).await;
}

/// Requests the maintenance of these metadata nodes at once, and writes `name` without the
/// released ones. Requires that their number is in `granted`.
pub async fn reboot_if_allowed(
    stage: &Stage<'_>,
    members: &[Nodes],
    name: &str,
    granted: RangeInclusive<usize>,
) {
    let reboot = async {
        let mut nodes = Vec::new();
        for member in members {
            nodes.push(stage.find(*member).await?[0].id);
        }

        let name = FileName::new(name)?;
        let count =
            write_during_maintenance(&mut stage.cluster(), stage.user, &nodes, &name).await?;
        require(granted.contains(&count), || format!("{count} requests were granted"))
    };
    stage.step(format_args!("reboot {members:?} if that is allowed"), reboot).await;
}

/// Waits until the metadata nodes have sent `bytes_min` to a node since the scenario began.
///
/// Returns the bytes that they have sent.
pub async fn until_members_sent(stage: &Stage<'_>, node: Nodes, bytes_min: u64) -> u64 {
    let wait = async {
        let node = stage.find(node).await?[0];
        let members = stage.find(Nodes::AllMetadata).await?;

        let network = stage.cluster().network.clone();
        let address_of = |node| Ok(stage.cluster().machine(node)?.address());
        let to = address_of(node)?;
        let senders: Vec<_> =
            members.into_iter().map(address_of).collect::<Result<_, AnyError>>()?;

        let total = || senders.iter().map(|from| network.delivered_bytes(*from, to)).sum();
        eventually(async || Some(total()).filter(|bytes: &u64| *bytes >= bytes_min)).await
    };
    stage.step(format_args!("{node:?} has received {bytes_min} bytes"), wait).await
}

/// Requires that the metadata nodes have sent at most `bytes_max` to a node since the scenario
/// began.
pub async fn expect_members_sent_at_most(stage: &Stage<'_>, node: Nodes, bytes_max: u64) {
    let bytes = until_members_sent(stage, node, 0).await;
    let check = async { require(bytes <= bytes_max, || format!("it has received {bytes}")) };
    stage.step(format_args!("{node:?} has received at most {bytes_max} bytes"), check).await;
}
