//! Steps that suspend clients, and steps that take nodes out of service.

use super::{Nodes, Stage, require};
use crate::workload::held_upload::HeldUpload;
use crate::workload::sleeper::Sleeper;
use dfs_client::FileName;
use dfs_core::health::MachineChoice;
use dfs_core::types::time::ClusterTime;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::Instant;

/// The length of each maintenance that these steps request.
const MAINTENANCE: Duration = Duration::from_secs(3600);

/// Uploads the first `initial_bytes` of `length` bytes from a pipe, and suspends the upload.
pub async fn hold_upload<'s>(
    stage: &Stage<'s>,
    name: &str,
    initial_bytes: u64,
    length: u64,
) -> HeldUpload<'s> {
    let begin =
        async { HeldUpload::begin(stage.user, FileName::new(name)?, initial_bytes, length).await };
    stage.step(format_args!("hold the upload of {name}"), begin).await
}

/// Resumes a suspended upload, and requires that it succeeds.
pub async fn finish_upload<'s>(stage: &Stage<'s>, upload: HeldUpload<'s>) {
    stage.step("finish the upload", upload.finish()).await;
}

/// Sends requests of every kind, and suspends the client before it receives the replies.
///
/// The cluster has executed the requests by then.
pub async fn fall_asleep<'s>(stage: &Stage<'s>) -> Sleeper<'s> {
    let suspend = async {
        let sleeper =
            Sleeper::fall_asleep(&mut stage.cluster(), stage.user.user, stage.users[1]).await?;
        // `untested` lists the requests whose replies were not lost, and which would not be
        // retried.
        require(sleeper.untested().is_empty(), || {
            format!("no reply was lost of {:?}", sleeper.untested())
        })?;
        Ok(sleeper)
    };

    stage.step("the client stands still", suspend).await
}

/// Resumes the client, which retries its requests. Requires that none is executed twice.
pub async fn wake<'s>(stage: &Stage<'s>, sleeper: Sleeper<'s>) {
    stage.step("the client wakes up", sleeper.wake()).await;
}

/// Requires that exactly these files block a drain because their replication is too high.
pub async fn expect_drain_blocked_by(stage: &Stage<'_>, node: Nodes, names: &[&str]) {
    let check = async {
        let progress = stage
            .observer()
            .admin()
            .drain_progress(stage.find(node).await?[0].id, Instant::now())
            .await?;
        let reported_names: Vec<String> =
            progress.oversized.iter().map(ToString::to_string).collect();
        require(reported_names == names, || format!("it names {reported_names:?}"))
    };

    stage.step(format_args!("the drain waits for {names:?}"), check).await;
}

/// Requests maintenance for the host of a metadata node.
///
/// Requires an error that contains `refusal`, or success if `refusal` is `None`.
pub async fn ask_for_reboot(stage: &Stage<'_>, member: Nodes, refusal: Option<&str>) {
    let request = async {
        let node = stage.find(member).await?[0];
        let admin = stage.observer().admin();
        let host = stage.cluster().machine(node)?.address().to_string();
        let nodes = admin.nodes().await?;
        let members =
            admin.members_on(&nodes, MachineChoice { host: Some(&host), zone: None }).await?;

        // Only the metadata nodes on this host take part, so the list of storage nodes is
        // empty.
        let error = admin
            .begin_joint_maintenance(&[], &members, MAINTENANCE)
            .await
            .err()
            .map(|error| error.to_string());
        let is_expected = match refusal {
            Some(refusal) => error.as_ref().is_some_and(|error| error.contains(refusal)),
            None => error.is_none(),
        };
        require(members.iter().eq([&node.id]) && is_expected, || {
            format!("for {members:?}: {error:?}")
        })
    };

    stage.step(format_args!("ask for the reboot of {member:?}"), request).await;
}

/// Ends the maintenance that [`ask_for_reboot`] has begun.
pub async fn cancel_reboot(stage: &Stage<'_>, member: Nodes) {
    let cancel = async {
        let node = stage.find(member).await?[0];
        // A deadline in the past ends the maintenance.
        Ok(stage.observer().admin().excuse_members([node.id], ClusterTime(0)).await.map(drop)?)
    };

    stage.step(format_args!("cancel the reboot of {member:?}"), cancel).await;
}

/// Requests maintenance for all these nodes concurrently.
///
/// At most `granted_max` requests may succeed, and the others must fail with an error that
/// contains `refusal`. If `refusal` is `None`, all must succeed.
pub async fn ask_for_maintenance(
    stage: &Stage<'_>,
    nodes: Nodes,
    granted_max: usize,
    refusal: Option<&str>,
) {
    let request = async {
        let nodes = stage.find(nodes).await?;
        let results = join_all(
            nodes
                .iter()
                .map(|node| stage.observer().admin().begin_maintenance(node.id, MAINTENANCE)),
        )
        .await;

        let errors: Vec<String> =
            results.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect();
        let are_expected =
            errors.iter().all(|error| refusal.is_some_and(|refusal| error.contains(refusal)));
        let granted_count = nodes.len() - errors.len();
        require(granted_count <= granted_max && are_expected, || {
            format!("{granted_count} were granted; {errors:?}")
        })
    };

    stage.step(format_args!("ask for the maintenance of {nodes:?}"), request).await;
}
