//! Makes the tasks of a machine's service panic.

use super::host::{Host, ServiceProcess};
use crate::check::verdict::{Failure, Tally, Verdict};
use crate::world::random::Random;
use dfs_core::types::task::TaskName;
use dfs_core::wire::metadata::ActorInfo;
use std::time::Duration;
use tokio::time::sleep;

/// The tasks that panic in each run of the scenario `machines`.
pub const SERVICE_TASKS: &[TaskName] = &[
    TaskName::MachineFile,
    TaskName::ServiceStatus,
    TaskName::ClusterLink,
    TaskName::ChildProcess,
];

/// Name of the guarantee that a panic in the service restarts one actor, and no node.
const SERVICES_SURVIVE_PANICS: &str = "services-survive-panics";

/// Maximum time for the restart of an actor with few earlier failures.
const RESTART_WITHIN: Duration = Duration::from_secs(7);
/// The maximum number of steps before a random panic. Most tasks take four steps a second.
const STEPS_MAX: u64 = 100;

/// Makes each service task panic, and checks that its actor restarts but no node does.
///
/// All nodes of the machine must be running.
pub(super) async fn check_each_task(host: &Host, tally: &Tally) -> Verdict {
    let ServiceProcess { scope, actors } =
        host.service.borrow().clone().ok_or("the service has never run")?;
    let node_starts = host.node_starts.get();

    for &task in SERVICE_TASKS {
        let restarts = actors.restarts();
        tally.fault("service-panic");
        let steps_before_panic = 0;
        scope.inject_panic(task, steps_before_panic);
        sleep(RESTART_WITHIN).await;

        let reason = format!("{task} panicked");
        let has_restarted = |actor: &ActorInfo| {
            actor.running
                && actor
                    .last_failure
                    .as_ref()
                    .is_some_and(|failure| failure.reason.contains(&reason))
        };
        if actors.restarts() != restarts + 1 || !actors.actors().iter().any(has_restarted) {
            let detail = format!("after a panic of {task}, the actors are {:?}", actors.actors());
            return Err(Failure::liveness(SERVICES_SURVIVE_PANICS, detail).into());
        }
        if host.node_starts.get() != node_starts {
            let detail = format!("a panic of {task} started the process of a node");
            return Err(Failure::correctness(SERVICES_SURVIVE_PANICS, detail).into());
        }
        tally.checked(SERVICES_SURVIVE_PANICS, 1);
    }
    Ok(())
}

/// Schedules panics in random services, to coincide with the operator's next commands.
pub(super) fn inject_at_random(hosts: &[Host], random: &mut Random) {
    for service in hosts.iter().filter_map(|host| host.service.borrow().clone()) {
        if random.chance(300_000) {
            let task = SERVICE_TASKS[random.index(SERVICE_TASKS.len())];
            service.scope.inject_panic(task, random.within(0..=STEPS_MAX) as u32);
        }
    }
}
