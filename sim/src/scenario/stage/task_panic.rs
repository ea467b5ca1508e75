//! Steps that make a background task of a node panic, and check the node's reaction.

use super::{Nodes, Stage, eventually, require};
use crate::check::verdict::Verdict;
use crate::cluster::Member;
use crate::cluster::fault::FaultKind;
use crate::cluster::task_panic::{Reaction, reaction_to};
use crate::cluster::test_cluster::TestCluster;
use dfs_core::types::id::NodeName;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::{ActorInfo, DescribeNode};

/// Makes `task` panic on each of these nodes, as soon as it runs there.
pub async fn inject_panic(stage: &Stage<'_>, task: TaskName, nodes: Nodes) -> Nodes {
    let inject = async |cluster: &mut TestCluster, node| {
        stage.user.shared.tally.fault(FaultKind::TaskPanic.name());
        let delay_steps = 0;
        cluster.cluster.member_mut(node)?.inject_panic(task, delay_steps);
        Ok(())
    };

    stage.change(&format!("inject a panic of {task} into"), nodes, inject).await
}

/// Waits until the injected panic happens on one of these nodes, and returns that node.
///
/// Cancels the panic on the other nodes. Checks how the node reacts, and that an operator can
/// see the reaction.
pub async fn expect_panic(stage: &Stage<'_>, task: TaskName, nodes: Nodes) -> Nodes {
    let check = async {
        let candidates = stage.find(nodes).await?;
        let cluster = stage.cluster();
        let members: Vec<_> = cluster
            .cluster
            .members()
            .filter(|member| candidates.contains(&member.name()))
            .collect();

        // An injected panic stays pending until it happens.
        let has_panicked =
            |member: &&Member| member.scope().is_some_and(|scope| !scope.is_panic_pending());
        let member = eventually(async || members.iter().copied().find(has_panicked)).await?;
        for candidate in &members {
            candidate.cancel_panic();
        }

        let reason = format!("the task {task} panicked");
        match reaction_to(task) {
            Reaction::RestartsActor(actor) => check_restart(stage, member, actor, &reason).await?,
            Reaction::RestartsTask => check_restart(stage, member, task.as_str(), &reason).await?,
            Reaction::Exits => check_exit(stage, member, &reason).await?,
        }
        Ok(member.name())
    };

    let node: NodeName = stage.step(format_args!("{task} panics on {nodes:?}"), check).await;
    node.into()
}

/// Makes a restartable task of the user's client panic, and waits for its restart.
pub async fn panic_in_client(stage: &Stage<'_>, task: TaskName) {
    let scope = &stage.user.user.world().scope;
    let restarts =
        || scope.task_statistics().restarts.get(&task).map_or(0, |restarts| restarts.count);

    let earlier_restarts = restarts();
    let delay_steps = 0;
    scope.inject_panic(task, delay_steps);

    let restart = eventually(async || (restarts() > earlier_restarts).then_some(()));
    stage.step(format_args!("{task} restarts in the client"), restart).await;
}

/// Checks that all actors run again, and that `status --actors` and the metrics show the
/// restart of `name`.
async fn check_restart(stage: &Stage<'_>, member: &Member, name: &str, reason: &str) -> Verdict {
    let has_restarted = |actor: &ActorInfo| {
        let has_reason =
            actor.last_failure.as_ref().is_some_and(|failure| failure.reason.contains(reason));
        actor.name == name && actor.restarts > 0 && has_reason
    };
    let actor = eventually(async || {
        let actors = stage.users[1].user.call(member, &DescribeNode {}).await.ok()?.actors;
        let all_run = actors.iter().all(|actor| actor.running);
        if all_run { actors.into_iter().find(has_restarted) } else { None }
    })
    .await?;

    let metric = format!("dfs_actor_restarts_total{{actor=\"{name}\"}} {}", actor.restarts);
    require(member.metrics().await.contains(&metric), || format!("the metrics lack {metric}"))?;

    Ok(member.check()?)
}

/// Checks that the node exits with `reason`, and that `status` names it.
async fn check_exit(stage: &Stage<'_>, member: &Member, reason: &str) -> Verdict {
    let message = member.check().err().ok_or("the node keeps running")?.to_string();
    require(message.contains(reason), || message.clone())?;

    eventually(async || {
        let status = stage.observer().admin().status().await.ok()?;
        let metadata =
            status.metadata_troubled.iter().map(|node| NodeName::metadata(node.address.node));
        let storage =
            status.storage_troubled.iter().map(|node| NodeName::storage(node.address.node));
        let is_named = metadata.chain(storage).any(|node| node == member.name());
        (is_named && !status.is_healthy()).then_some(())
    })
    .await
}
