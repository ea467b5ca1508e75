//! The supervision tree of the service.
//!
//! ```text
//! service              one for one
//! ├── machine-file     adds and removes the actors of the child processes
//! ├── service-status   reports to systemd
//! ├── cluster-link     reports to the leader, and follows the metadata nodes
//! └── storage-1, …     one for each node and mirror: starts its process, and fails when that exits
//! ```
//!
//! If the service exits, all nodes die with it. So every child restarts with a back-off, which
//! never exhausts the supervisor's restart limit.

use super::child::ChildProcess;
use super::{ServiceState, link};
use dfs_core::limit::backoff::Backoff;
use dfs_core::types::task::TaskName;
use dfs_supervision::supervisor::{Child, Intensity, Strategy, Tree};
use dfs_transport::world::{Entropy, Scope};
use std::fmt::Display;
use std::sync::Arc;

/// The pause before a child process starts again.
const PROCESS_BACKOFF: Backoff = Backoff::new(500, 30_000);
/// The pause before one of the service's internal actors restarts.
///
/// It is short, because systemd expects regular keep-alives from one of them.
const ACTOR_BACKOFF: Backoff = Backoff::new(100, 5_000);

/// Builds the service's supervision tree.
///
/// The actors that run the child processes are added later.
pub(super) fn of(service: &Arc<ServiceState>) -> Tree {
    let children = vec![
        actor(service, TaskName::MachineFile, |service, _| service.follow_file()),
        actor(service, TaskName::ServiceStatus, |service, _| service.report_status()),
        actor(service, TaskName::ClusterLink, link::run),
    ];

    Tree { name: "service", strategy: Strategy::OneForOne, intensity: Intensity::DEFAULT, children }
}

/// Returns a supervised actor that runs a child process, and restarts it with a back-off.
pub(super) fn process_actor(process: Arc<ChildProcess>, entropy: &Entropy) -> Child {
    Child::task(&process.name(), TaskName::ChildProcess, move |_| process.clone().run())
        .with_backoff(PROCESS_BACKOFF, entropy)
}

/// Returns an actor that calls `run`, and restarts after [`ACTOR_BACKOFF`].
fn actor<F>(
    service: &Arc<ServiceState>,
    task: TaskName,
    run: fn(Arc<ServiceState>, Scope) -> F,
) -> Child
where
    F: Future<Output: Display> + Send + 'static,
{
    let entropy = &service.world.entropy;
    let service = service.clone();

    Child::task(task.as_str(), task, move |scope| run(service.clone(), scope))
        .with_backoff(ACTOR_BACKOFF, entropy)
}
