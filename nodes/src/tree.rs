//! Defines which actors (independent components) a node runs, in which order they start, and which restart together
//! after a failure.

use crate::parts::{NodeParts, RoleParts};
use dfs_actors::metadata::lifecycle_actor::{LifecycleActor, LifecycleArguments};
use dfs_actors::metadata::namespace::{self, NamespaceActor, NamespaceMessage, NamespaceServer};
use dfs_actors::metadata::node_watcher::{self, NodeWatcher, WatcherArguments};
use dfs_actors::metadata::raft_actor::{self, RaftActor, RaftArguments, RaftMessage};
use dfs_actors::metadata::repair_scheduler::{RepairArguments, RepairScheduler};
use dfs_actors::metadata::session_watcher::{SessionArguments, SessionWatcher};
use dfs_actors::metadata::snapshot_scheduler::{ScheduleArguments, SnapshotScheduler};
use dfs_actors::runtime::listener::{ListenerActor, ListenerArguments, ListenerMessage, Route};
use dfs_actors::runtime::metrics_endpoint::{MetricsActor, MetricsArguments, MetricsSeat, RenderMetrics};
use dfs_actors::runtime::renewal_actor::{RenewalActor, RenewalArguments};
use dfs_actors::storage::backup_actor::{BackupActor, BackupArguments};
use dfs_actors::storage::chunk_store_actor::{self, ChunkStoreActor, ChunkStoreMessage};
use dfs_actors::storage::heartbeat::{HeartbeatActor, HeartbeatArguments};
use dfs_actors::storage::replicator::ReplicatorActor;
use dfs_actors::storage::scrub_actor::{ScrubActor, ScrubArguments};
use dfs_supervision::seat::Seat;
use dfs_supervision::supervisor::{Child, Intensity, Strategy, Tree};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of actor restarts within a minute. After more restarts the process ends, so that it can start
/// again with clean memory or wait for an operator.
const INTENSITY: Intensity = Intensity { restarts: 5, within: Duration::from_secs(60) };

/// Returns all actors of a node, with the rules for restarting them.
pub fn of(parts: &Arc<NodeParts>) -> Tree {
    let (name, strategy, mut children) = match &parts.role {
        RoleParts::Metadata(namespace) => ("metadata", Strategy::RestForOne, metadata(parts, namespace)),
        RoleParts::Storage(heartbeat, backups) => ("storage", Strategy::OneForOne, storage(parts, heartbeat, backups)),
    };
    children.extend(renewal(parts));
    children.extend(metrics(parts));
    Tree { name, strategy, intensity: INTENSITY, children }
}

/// Returns the actors of a metadata node, in the order in which they start. Each actor needs the ones before it, so all
/// actors after a failed one restart too:
///
/// 1. `RaftActor`: replicates the log, which all other actors need;
/// 2. `RepairScheduler`: replaces lost copies; the `NodeWatcher` reports failed nodes to it;
/// 3. `NodeWatcher`: tracks which storage nodes are alive;
/// 4. `SessionWatcher`: ends the sessions that clients no longer renew;
/// 5. `NamespaceActor`: manages files, and asks the `NodeWatcher` which storage nodes to use;
/// 6. `ListenerActor`: accepts requests once the actors that serve them run;
/// 7. `LifecycleActor`: lets objects in buckets expire; no other actor needs it;
/// 8. `SnapshotScheduler`: takes and deletes scheduled snapshots; no other actor needs it;
/// 9. `RenewalActor`, if the cluster signs certificates;
/// 10. `MetricsActor`, if the Prometheus endpoint is on: no other actor needs it.
fn metadata(parts: &Arc<NodeParts>, namespace: &NamespaceServer) -> Vec<Child> {
    let (raft_seat, namespace_seat) = (Seat::<RaftMessage>::new(), Seat::<NamespaceMessage>::new());
    let (watcher_seat, repair_seat) = (namespace.watcher.0.clone(), namespace.repair.seat.clone());
    let NamespaceServer { scope, raft, repair, events, entropy, .. } = namespace.clone();
    let (endpoint, revocations) = (parts.endpoint.clone(), namespace.revocations.clone());
    let keys = namespace.keys.clone();
    let raft_arguments = RaftArguments { scope: scope.clone(), raft: raft.clone(), endpoint, revocations, keys };
    let repair_arguments =
        RepairArguments { scope: scope.clone(), raft: raft.clone(), handle: repair.clone(), events: events.clone() };
    let (session_seat, handle) = (namespace.sessions.seat.clone(), namespace.sessions.clone());
    let session_arguments =
        SessionArguments { scope: scope.clone(), raft: raft.clone(), handle, events: events.clone() };
    let lifecycle_arguments =
        LifecycleArguments { scope: scope.clone(), raft: raft.clone(), wall_clock: parts.world.wall_clock.clone() };
    let schedule_arguments =
        ScheduleArguments { scope: scope.clone(), raft: raft.clone(), wall_clock: parts.world.wall_clock.clone() };
    let watcher_arguments = WatcherArguments {
        scope,
        handle: namespace.watcher.clone(),
        raft,
        repair,
        endpoint: parts.endpoint.clone(),
        keys: namespace.keys.clone(),
        backups: namespace.backups.clone(),
        freed: namespace.freed.clone(),
        events,
        entropy,
    };
    let namespace = namespace.clone();
    let routes = {
        let (raft, watcher, namespace) = (raft_seat.clone(), watcher_seat.clone(), namespace_seat.clone());
        move || vec![raft_actor::route(&raft), node_watcher::route(&watcher), namespace::route(&namespace)]
    };
    vec![
        Child::new("RaftActor", &raft_seat, move || (RaftActor, raft_arguments.clone())),
        Child::new("RepairScheduler", &repair_seat, move || (RepairScheduler, repair_arguments.clone())),
        Child::new("NodeWatcher", &watcher_seat, move || (NodeWatcher, watcher_arguments.clone())),
        Child::new("SessionWatcher", &session_seat, move || (SessionWatcher, session_arguments.clone())),
        Child::new("NamespaceActor", &namespace_seat, move || (NamespaceActor, namespace.clone())),
        listener(parts, routes),
        Child::new("LifecycleActor", &Seat::new(), move || (LifecycleActor, lifecycle_arguments.clone())),
        Child::new("SnapshotScheduler", &Seat::new(), move || (SnapshotScheduler, schedule_arguments.clone())),
    ]
}

/// Returns the actors of a storage node, in the order in which they start. Each can restart without the others:
///
/// 1. `ReplicatorActor`: makes the copies that are still missing after a transfer;
/// 2. `ChunkStoreActor`: admits or refuses transfers;
/// 3. `BackupActor`: keeps backups of the metadata, if the leader has chosen this node for it;
/// 4. `ScrubActor`: checks the stored chunks;
/// 5. `HeartbeatActor`: registers the node with the metadata leader, which then assigns work;
/// 6. `ListenerActor`: accepts requests once the actors that serve them run;
/// 7. `RenewalActor`, if the cluster signs certificates;
/// 8. `MetricsActor`, if the Prometheus endpoint is on.
fn storage(parts: &Arc<NodeParts>, heartbeat: &HeartbeatArguments, backups: &BackupArguments) -> Vec<Child> {
    let store_seat = Seat::<ChunkStoreMessage>::new();
    let (node, meter) = (heartbeat.node.clone(), parts.meter.clone());
    let (replicator_seat, heartbeat_seat) = (node.replicator.seat.clone(), heartbeat.handle.0.clone());
    let (replicator_arguments, heartbeat_arguments) = (node.clone(), heartbeat.clone());
    let backup_arguments = backups.clone();
    let scrub_arguments = ScrubArguments {
        handle: heartbeat.scrub.clone(),
        node: node.clone(),
        endpoint: heartbeat.endpoint.clone(),
        seeds: heartbeat.seeds.clone(),
    };
    let routes = {
        let store = store_seat.clone();
        move || chunk_store_actor::routes(&store)
    };
    vec![
        Child::new("ReplicatorActor", &replicator_seat, move || (ReplicatorActor, replicator_arguments.clone())),
        Child::new("ChunkStoreActor", &store_seat, move || (ChunkStoreActor(meter.clone()), node.clone())),
        Child::new("BackupActor", &backups.handle.seat, move || (BackupActor, backup_arguments.clone())),
        Child::new("ScrubActor", &heartbeat.scrub.seat, move || (ScrubActor, scrub_arguments.clone())),
        Child::new("HeartbeatActor", &heartbeat_seat, move || (HeartbeatActor, heartbeat_arguments.clone())),
        listener(parts, routes),
    ]
}

fn listener(parts: &Arc<NodeParts>, routes: impl Fn() -> Vec<Route> + Send + Sync + 'static) -> Child {
    let (parts, seat) = (parts.clone(), Seat::<ListenerMessage>::new());
    let own_seat = seat.clone();
    Child::new("ListenerActor", &seat, move || {
        let described = parts.clone();
        let arguments = ListenerArguments {
            scope: parts.world.scope.clone(),
            endpoint: parts.endpoint.clone(),
            seat: own_seat.clone(),
            routes: routes(),
            describe: Arc::new(move || described.describe()),
            gate: parts.gate.clone(),
            meter: parts.meter.clone(),
        };
        (ListenerActor, arguments)
    })
}

fn renewal(parts: &NodeParts) -> Option<Child> {
    let raft = if let RoleParts::Metadata(namespace) = &parts.role { Some(namespace.raft.clone()) } else { None };
    let arguments = RenewalArguments { endpoint: parts.endpoint.clone(), renewer: parts.renewer.clone()?, raft };
    Some(Child::new("RenewalActor", &Seat::new(), move || (RenewalActor, arguments.clone())))
}

fn metrics(parts: &Arc<NodeParts>) -> Option<Child> {
    let (scope, parts) = (parts.world.scope.clone(), parts.clone());
    let listener = parts.machine.as_ref()?.metrics.clone()?;
    let targets = match &parts.role {
        RoleParts::Metadata(namespace) => Some(crate::metrics::targets::of(namespace.clone())),
        RoleParts::Storage(..) => None,
    };
    let render: RenderMetrics = Arc::new(move || {
        let parts = parts.clone();
        Box::pin(async move { parts.metrics().await })
    });
    let arguments = MetricsArguments { scope, listener, render, targets };
    Some(Child::new("MetricsActor", &MetricsSeat::new(), move || (MetricsActor, arguments.clone())))
}
