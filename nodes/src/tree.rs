//! The supervision trees of metadata and storage nodes.
//!
//! A tree defines which actors a node runs, in which order they start, and which restart together
//! after a failure.

use crate::parts::{NodeParts, RoleParts};
use crate::{alerts, audit_log};
use dfs_actors::metadata::credential_watcher::{CredentialArguments, CredentialWatcher};
use dfs_actors::metadata::lease_watcher::{LeaseArguments, LeaseWatcher};
use dfs_actors::metadata::lifecycle_actor::{LifecycleActor, LifecycleArguments};
use dfs_actors::metadata::namespace::{
    self, MetadataParts, NamespaceActor, NamespaceArguments, NamespaceMessage,
};
use dfs_actors::metadata::node_watcher::inventory_turns::InventoryTurns;
use dfs_actors::metadata::node_watcher::{self, NodeWatcher, WatcherArguments};
use dfs_actors::metadata::notifier;
use dfs_actors::metadata::raft_actor::{self, RaftActor, RaftArguments, RaftMessage};
use dfs_actors::metadata::repair_scheduler::{RepairArguments, RepairScheduler};
use dfs_actors::metadata::scan_store::ScanStore;
use dfs_actors::metadata::session_watcher::{SessionArguments, SessionWatcher};
use dfs_actors::metadata::snapshot_scheduler::{ScheduleArguments, SnapshotScheduler};
use dfs_actors::runtime::listener::{ListenerActor, ListenerArguments, ListenerMessage, Route};
use dfs_actors::runtime::metrics_endpoint::{
    MetricsActor, MetricsArguments, MetricsSlot, RemoteAccess, RenderMetrics,
};
use dfs_actors::runtime::renewal_actor::{RenewalActor, RenewalArguments};
use dfs_actors::storage::backup_actor::{self, BackupActor, BackupArguments};
use dfs_actors::storage::chunk_store_actor::{self, ChunkStoreActor, TransferServer};
use dfs_actors::storage::heartbeat::{HeartbeatActor, HeartbeatArguments};
use dfs_actors::storage::replicator::ReplicatorActor;
use dfs_actors::storage::scrub_actor::{ScrubActor, ScrubArguments};
use dfs_core::types::task::TaskName;
use dfs_supervision::slot::ActorSlot;
use dfs_supervision::supervisor::{Child, Intensity, Strategy, Tree};
use dfs_transport::world::Scope;
use ractor::Actor;
use std::sync::Arc;

/// Returns a node's supervision tree: its actors, and the rules for restarting them.
pub fn of(parts: &Arc<NodeParts>) -> Tree {
    let intensity = Intensity::DEFAULT;
    let mut tree = match &parts.role {
        RoleParts::Metadata(metadata) => {
            let children = metadata_actors(parts, metadata);
            Tree { name: "metadata", strategy: Strategy::RestForOne, intensity, children }
        }
        RoleParts::Storage(heartbeat, backups) => {
            let children = storage_actors(parts, heartbeat, backups);
            Tree { name: "storage", strategy: Strategy::OneForOne, intensity, children }
        }
    };

    tree.children.extend(renewal(parts));
    tree.children.extend(metrics(parts));
    tree
}

/// Returns a metadata node's actors in start order.
///
/// Each actor depends on the ones before it, so all actors after a failed one restart too:
///
/// 1. `RaftActor`: replicates the log, which all other actors need;
/// 2. `RepairScheduler`: replaces lost replicas; the `NodeWatcher` reports failed nodes to it;
/// 3. `NodeWatcher`: tracks which storage nodes are alive;
/// 4. `SessionWatcher`: ends the sessions that clients no longer renew;
/// 5. `NamespaceActor`: manages files, and asks the `NodeWatcher` which storage nodes to use;
/// 6. `ListenerActor`: accepts requests once the actors that serve them run;
/// 7. `LeaseWatcher`: expires the read leases that mounts no longer renew;
/// 8. `LifecycleActor`: expires objects in buckets; no other actor needs it;
/// 9. `SnapshotScheduler`: takes and deletes scheduled snapshots; no other actor needs it;
/// 10. `CredentialWatcher`: removes and pauses credentials in time; no other actor needs it;
/// 11. `AuditLog`, `Alerter` and `Notifier`: report changes; no other actor needs them;
/// 12. `RenewalActor`, if the cluster signs certificates;
/// 13. `MetricsActor`, if the Prometheus endpoint is on: no other actor needs it.
fn metadata_actors(parts: &Arc<NodeParts>, metadata: &MetadataParts) -> Vec<Child> {
    let raft_slot = ActorSlot::<RaftMessage>::new();
    let namespace_slot = ActorSlot::<NamespaceMessage>::new();
    let routes = {
        let raft = raft_slot.clone();
        let watcher = metadata.watcher.0.clone();
        let namespace = namespace_slot.clone();
        move || {
            vec![
                raft_actor::route(&raft),
                node_watcher::route(&watcher),
                namespace::route(&namespace),
            ]
        }
    };

    // A silent holder of read leases must not delay the actors that keep the cluster healthy.
    let upkeep = &metadata.without_barriers();

    vec![
        child("RaftActor", &raft_slot, upkeep, |shared, scope| {
            let MetadataParts { raft, endpoint, revocations, keys, .. } = shared;
            (RaftActor, RaftArguments { scope, raft, endpoint, revocations, keys })
        }),
        child("RepairScheduler", &metadata.repair.slot, upkeep, |shared, scope| {
            let scans = scan_store(&shared);
            let MetadataParts { raft, repair: handle, events, .. } = shared;
            (RepairScheduler, RepairArguments { scope, raft, handle, events, scans })
        }),
        child("NodeWatcher", &metadata.watcher.0, upkeep, |shared, scope| {
            let MetadataParts {
                watcher: handle,
                raft,
                repair,
                endpoint,
                keys,
                revocations,
                backups,
                freed,
                events,
                entropy,
                ..
            } = shared;
            let arguments = WatcherArguments {
                inventory_turns: InventoryTurns::new(scope.cores()),
                scope,
                handle,
                raft,
                repair,
                endpoint,
                keys,
                revocations,
                backups,
                freed,
                events,
                entropy,
            };
            (NodeWatcher, arguments)
        }),
        child("SessionWatcher", &metadata.sessions.slot, upkeep, |shared, scope| {
            let MetadataParts { raft, sessions: handle, events, .. } = shared;
            (SessionWatcher, SessionArguments { scope, raft, handle, events })
        }),
        child("NamespaceActor", &namespace_slot, metadata, |shared, scope| {
            (NamespaceActor, NamespaceArguments { scope, node: Arc::new(shared) })
        }),
        listener(parts, routes),
        child("LeaseWatcher", &ActorSlot::new(), upkeep, |shared, scope| {
            (LeaseWatcher, LeaseArguments { scope, node: shared })
        }),
        child("LifecycleActor", &ActorSlot::new(), metadata, |shared, scope| {
            let scans = scan_store(&shared);
            (LifecycleActor, LifecycleArguments { scope, raft: shared.raft, scans })
        }),
        child("SnapshotScheduler", &ActorSlot::new(), metadata, |shared, scope| {
            (SnapshotScheduler, ScheduleArguments { scope, raft: shared.raft })
        }),
        child("CredentialWatcher", &ActorSlot::new(), metadata, |shared, scope| {
            let MetadataParts { raft, pausing, .. } = shared;
            (CredentialWatcher, CredentialArguments { scope, raft, pausing })
        }),
        task("AuditLog", TaskName::AuditLog, parts, upkeep, audit_log::run),
        task("Alerter", TaskName::Alerts, parts, upkeep, alerts::run),
        task("Notifier", TaskName::Notifications, parts, metadata, |_, node| notifier::run(node)),
    ]
}

/// Returns the store for the positions of the leader's scans.
fn scan_store(shared: &MetadataParts) -> ScanStore {
    ScanStore {
        raft: shared.raft.clone().without_barriers(),
        wall_clock: shared.endpoint.world().wall_clock.clone(),
        statuses: shared.repair.scans.clone(),
    }
}

/// Returns a storage node's actors in start order. Each can restart without the others.
///
/// 1. `ReplicatorActor`: creates the replicas that are still missing after a transfer;
/// 2. `ChunkStoreActor`: watches the disk; transfers start only while it runs;
/// 3. `BackupActor`: keeps backups of the metadata, if the leader has chosen this node for it;
/// 4. `ScrubActor`: checks the stored chunks;
/// 5. `HeartbeatActor`: registers the node with the metadata leader, which then assigns work;
/// 6. `ListenerActor`: accepts requests once the actors that serve them run;
/// 7. `RenewalActor`, if the cluster signs certificates;
/// 8. `MetricsActor`, if the Prometheus endpoint is on.
fn storage_actors(
    parts: &Arc<NodeParts>,
    heartbeat: &HeartbeatArguments,
    backups: &BackupArguments,
) -> Vec<Child> {
    let store_slot = ActorSlot::new();
    let node = &heartbeat.node;
    let routes = {
        let server = TransferServer::new(node.clone(), &parts.meter);
        let store = store_slot.clone();
        let backups = backups.handle.slot.clone();
        move || {
            let mut routes = chunk_store_actor::routes(&store, &server);
            routes.push(backup_actor::route(&backups));
            routes
        }
    };

    vec![
        child("ReplicatorActor", &node.replicator.slot, node, |node, scope| {
            (ReplicatorActor, node.with_scope(scope))
        }),
        child("ChunkStoreActor", &store_slot, node, |node, scope| {
            (ChunkStoreActor, node.with_scope(scope))
        }),
        child("BackupActor", &backups.handle.slot, backups, |shared, scope| {
            (BackupActor, BackupArguments { scope, ..shared })
        }),
        child("ScrubActor", &heartbeat.scrub.slot, heartbeat, |shared, scope| {
            let HeartbeatArguments { scrub: handle, node, endpoint, seeds, .. } = shared;
            (ScrubActor, ScrubArguments { handle, node: node.with_scope(scope), endpoint, seeds })
        }),
        child("HeartbeatActor", &heartbeat.handle.0, heartbeat, |shared, scope| {
            (HeartbeatActor, HeartbeatArguments { node: shared.node.with_scope(scope), ..shared })
        }),
        listener(parts, routes),
    ]
}

/// Defines a supervised actor.
///
/// At each start, `make` builds the actor and its arguments from a clone of `shared` and a new
/// scope.
fn child<A: Actor, S: Clone + Send + Sync + 'static>(
    name: &'static str,
    slot: &ActorSlot<A::Msg>,
    shared: &S,
    make: impl Fn(S, Scope) -> (A, A::Arguments) + Send + Sync + 'static,
) -> Child {
    let shared = shared.clone();
    Child::new(name, slot, move |scope| make(shared.clone(), scope))
}

/// Defines an actor of a metadata node that only runs one task.
fn task<F: Future<Output = !> + Send + 'static>(
    name: &str,
    task: TaskName,
    parts: &Arc<NodeParts>,
    metadata: &MetadataParts,
    run: fn(Arc<NodeParts>, MetadataParts) -> F,
) -> Child {
    let (parts, metadata) = (parts.clone(), metadata.clone());
    Child::task(name, task, move |_| run(parts.clone(), metadata.clone()))
}

/// Defines the actor that accepts requests, and passes them to other actors along `routes`.
fn listener(
    parts: &Arc<NodeParts>,
    routes: impl Fn() -> Vec<Route> + Send + Sync + 'static,
) -> Child {
    let parts = parts.clone();
    let slot = ActorSlot::<ListenerMessage>::new();
    let own_slot = slot.clone();

    Child::new("ListenerActor", &slot, move |scope| {
        let node = parts.clone();
        let arguments = ListenerArguments {
            scope,
            endpoint: parts.endpoint.clone(),
            slot: own_slot.clone(),
            routes: routes(),
            describe: Arc::new(move || node.describe()),
            gate: parts.gate.clone(),
            meter: parts.meter.clone(),
            audit: match &parts.role {
                RoleParts::Metadata(metadata) => Some(metadata.raft.audit().clone()),
                RoleParts::Storage(..) => None,
            },
        };
        (ListenerActor, arguments)
    })
}

/// Defines the actor that renews the node's certificate, if the cluster signs certificates.
fn renewal(parts: &NodeParts) -> Option<Child> {
    let raft = if let RoleParts::Metadata(metadata) = &parts.role {
        Some(metadata.raft.clone())
    } else {
        None
    };
    let renewer = parts.renewer.clone()?;

    Some(child("RenewalActor", &ActorSlot::new(), &parts.endpoint, move |endpoint, scope| {
        (
            RenewalActor,
            RenewalArguments { scope, endpoint, renewer: renewer.clone(), raft: raft.clone() },
        )
    }))
}

/// Defines the actor that serves metrics, if the Prometheus endpoint is on.
fn metrics(parts: &Arc<NodeParts>) -> Option<Child> {
    let parts = parts.clone();
    let machine = parts.machine.as_ref()?;
    let listener = machine.metrics.clone();
    let remote = machine.remote_metrics.map(|address| {
        let parts = parts.clone();
        RemoteAccess { address, is_allowed: Arc::new(move || parts.has_remote_metrics()) }
    });
    if listener.is_none() && remote.is_none() {
        return None;
    }

    let targets = match &parts.role {
        RoleParts::Metadata(metadata) => Some(crate::metrics::targets::of(metadata.clone())),
        RoleParts::Storage(..) => None,
    };
    let render: RenderMetrics = Arc::new(move || {
        let parts = parts.clone();
        Box::pin(async move { parts.metrics().await })
    });

    Some(child("MetricsActor", &MetricsSlot::new(), &listener, move |listener, scope| {
        (
            MetricsActor,
            MetricsArguments {
                scope,
                listener,
                remote: remote.clone(),
                render: render.clone(),
                targets: targets.clone(),
            },
        )
    }))
}
