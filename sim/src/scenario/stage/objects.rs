//! Steps of S3 users.

use super::{Nodes, Stage, require};
use crate::check::verdict::Verdict;
use crate::cluster::fault::FaultKind;
use crate::workload::Faults;
use crate::workload::matrix::{self, Place, SimulatedInterfaces};
use crate::workload::objects::ObjectUsers;
use crate::workload::work_gate::WorkGate;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between an S3 user's requests. It is short, because idle time is also costly to
/// simulate.
const PAUSE: Duration = Duration::from_millis(10);

/// The time that a new leader needs for one pass over the lifecycle rules.
const PASS_TIME: Duration = Duration::from_secs(35);

/// Adds the S3 users, with their buckets.
pub async fn add_object_users<'s>(stage: &Stage<'s>) -> ObjectUsers<'s> {
    let gateways = stage.cluster().cluster.gateways.clone();
    stage.step("add S3 users", ObjectUsers::start(stage.users[1], &gateways)).await
}

/// Runs random S3 requests for `time`. No request may fail unless its gateway is killed.
pub async fn let_object_users_work<'s>(stage: &Stage<'s>, users: &ObjectUsers<'s>, time: Duration) {
    let random = stage.cluster().fork_random();
    let gate = WorkGate::default();
    let timer = async {
        sleep(time).await;
        gate.is_over.set(true);
    };

    let work = async { tokio::join!(users.run(random, &gate, PAUSE, Faults::None), timer).0 };
    stage.step(format_args!("S3 users work for {time:?}"), work).await;
}

/// Runs each operation of each interface `rounds` times, in each kind of directory.
pub async fn run_matrix(stage: &Stage<'_>, rounds: usize) {
    let gateway = stage.cluster().cluster.gateways[0].clone();
    let admin = stage.users[1].user;

    for place in Place::ALL {
        let mut random = stage.cluster().fork_random();
        let run = async {
            let mut interfaces = SimulatedInterfaces::new(admin, &gateway, place).await?;
            let outcome =
                matrix::run(&mut interfaces, place, rounds, |count| random.index(count)).await;
            require(outcome.is_ok(), || outcome.unwrap_err())
        };

        stage
            .step(
                format_args!("all interfaces agree in {}", place.directory()),
                admin.process().run(Box::pin(run)),
            )
            .await;
    }
}

/// Runs an action of the S3 users as one step.
pub async fn object_step(stage: &Stage<'_>, sentence: &str, step: impl Future<Output = Verdict>) {
    stage.step(sentence, Box::pin(step)).await;
}

/// Revokes an access key and removes a person, each with a temporary key.
pub async fn revoke_credentials<'s>(stage: &Stage<'s>, users: &ObjectUsers<'s>) {
    let mut random = stage.cluster().fork_random();
    object_step(stage, "revoke credentials", users.revoke_credentials(&mut random)).await;
}

/// Races two gateways with the same conditional write on each key. Exactly one must win.
pub async fn race_conditions<'s>(stage: &Stage<'s>, users: &ObjectUsers<'s>) {
    let mut random = stage.cluster().fork_random();
    let race = async {
        let (decided_keys, keys) = users.race(&mut random).await?;
        require(decided_keys == keys, || {
            format!("only {decided_keys} of {keys} keys had exactly one winner")
        })
    };

    stage.step("race conditional writes", race).await;
}

/// Lets a client abandon a delete on a slow gateway, and write the key through another one.
pub async fn overtake_delete<'s>(stage: &Stage<'s>, users: &ObjectUsers<'s>) {
    let network = stage.cluster().network.clone();
    let mut random = stage.cluster().fork_random();
    object_step(stage, "overtake a delete", users.overtake_delete(&network, &mut random)).await;
}

/// Completes, aborts and abandons multipart uploads.
pub async fn end_uploads_in_every_way<'s>(stage: &Stage<'s>, users: &ObjectUsers<'s>) {
    let mut random = stage.cluster().fork_random();
    object_step(
        stage,
        "complete, abort and abandon uploads",
        users.end_uploads_in_every_way(&mut random),
    )
    .await;
}

/// Stores an unlocked object version, and checks that its bucket's lifecycle rule expires it.
///
/// The first lifecycle pass must turn it into an older version, and the second must delete it.
pub async fn let_version_expire<'s>(stage: &Stage<'s>, users: &ObjectUsers<'s>) {
    let is_gone = stage.step("store a version without a lock", users.store_expiring()).await;

    for passes in 1..=2 {
        // Restart the leader, because a new leader begins a lifecycle pass at once.
        let leader = stage.inject(FaultKind::Crash, Nodes::Leader).await;
        stage.recover(leader).await;
        stage.until_healthy().await;
        stage.wait(PASS_TIME).await;

        let check = async {
            require(is_gone().await == (passes == 2), || format!("not after {passes} passes"))
        };
        stage.step("only the second pass deletes the version", check).await;
    }
}

/// Shifts the wall clocks of all metadata nodes and gateways by `ms` milliseconds.
pub async fn jump_clocks(stage: &Stage<'_>, ms: i64) {
    for node in &stage.cluster().cluster.metadata {
        node.machine().jump_clock(ms);
    }
    for gateway in stage.cluster().cluster.gateways.iter() {
        gateway.jump_clock(ms);
    }

    stage.wait(Duration::from_secs(1)).await;
}

/// Runs the S3 users' final checks, and waits until all parts are freed.
pub async fn check_object_users<'s>(stage: &Stage<'s>, users: ObjectUsers<'s>) {
    let mut random = stage.cluster().fork_random();
    object_step(stage, "check objects, versions and locks", users.finish(&mut random)).await;

    stage
        .step("all parts are freed", async {
            stage.cluster().until_parts_are_freed(&stage.user.shared.oracle).await
        })
        .await;
}
