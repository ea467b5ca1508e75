//! The `task-panic` fault: each node's background tasks, and the expected reaction when one panics.

use dfs_core::types::id::Role;
use dfs_core::types::task::TaskName;

/// How a node reacts to the panic of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// The supervisor restarts the actor with this name.
    RestartsActor(&'static str),
    /// Only the task restarts.
    RestartsTask,
    /// The process exits and reports the panic.
    Exits,
}

/// Tasks whose panics have the same effect.
struct TaskGroup {
    /// The role of the nodes that have these tasks. `None` for all nodes.
    role: Option<Role>,
    reaction: Reaction,
    tasks: &'static [TaskName],
}

const NODE_TASKS: &[TaskGroup] = {
    use Reaction::{Exits, RestartsActor, RestartsTask};
    use TaskName::*;

    const ALL: Option<Role> = None;
    const METADATA: Option<Role> = Some(Role::Metadata);
    const STORAGE: Option<Role> = Some(Role::Storage);

    const fn group(
        role: Option<Role>,
        reaction: Reaction,
        tasks: &'static [TaskName],
    ) -> TaskGroup {
        TaskGroup { role, reaction, tasks }
    }

    &[
        group(
            ALL,
            Exits,
            &[QuicEndpoint, IdleConnection, StallDetector, ActorLink, DirectoryCheck],
        ),
        group(ALL, RestartsTask, &[CertificateExpiry]),
        group(ALL, RestartsActor("ListenerActor"), &[Listener]),
        group(ALL, RestartsActor("RenewalActor"), &[CertificateRenewal]),
        group(
            METADATA,
            Exits,
            &[RaftLibrary, RaftLog, RaftApply, RaftState, RaftElections, RaftAppends, RaftMembers],
        ),
        group(
            METADATA,
            RestartsActor("RaftActor"),
            &[RaftHealth, ClusterId, ClusterTime, Revocations, KeyRegistration],
        ),
        group(
            METADATA,
            RestartsActor("RepairScheduler"),
            &[RepairScan, Audit, Census, CodingProgress],
        ),
        group(
            METADATA,
            RestartsActor("NodeWatcher"),
            &[Leadership, NodeHealth, SpaceReclaim, EventLog, AutomaticDrain],
        ),
        group(METADATA, RestartsActor("SessionWatcher"), &[SessionExpiry]),
        group(METADATA, RestartsActor("LeaseWatcher"), &[LeaseExpiry, JournalReplay]),
        group(METADATA, RestartsActor("LifecycleActor"), &[Lifecycle, FeedExpiry]),
        group(METADATA, RestartsActor("SnapshotScheduler"), &[SnapshotSchedules]),
        group(METADATA, RestartsActor("CredentialWatcher"), &[CredentialExpiry]),
        group(METADATA, RestartsActor("AuditLog"), &[AuditLog]),
        group(METADATA, RestartsActor("Alerter"), &[Alerts]),
        group(METADATA, RestartsActor("Notifier"), &[Notifications]),
        group(STORAGE, Exits, &[ChunkWrites, ChunkFlushes, Housekeeping, Compaction, HangDetector]),
        group(STORAGE, RestartsTask, &[LargePackets]),
        group(STORAGE, RestartsActor("ChunkStoreActor"), &[StoreHealth]),
        group(STORAGE, RestartsActor("ReplicatorActor"), &[Replication, ReplicationTimer]),
        group(STORAGE, RestartsActor("BackupActor"), &[BackupFetch, BackupCheck]),
        group(STORAGE, RestartsActor("ScrubActor"), &[Scrub, Inventory, RecentWrites]),
        group(STORAGE, RestartsActor("HeartbeatActor"), &[Heartbeats, LogPosition, PeerProbe]),
    ]
};

/// Returns the background tasks of a simulated node with this role.
pub fn tasks_of(role: Role) -> Vec<TaskName> {
    let groups =
        NODE_TASKS.iter().filter(|group| group.role.is_none_or(|group_role| group_role == role));
    groups.flat_map(|group| group.tasks).copied().collect()
}

/// Returns how a node must react to a panic of `task`.
///
/// # Panics
/// If no simulated node has this task.
pub fn reaction_to(task: TaskName) -> Reaction {
    let group = NODE_TASKS.iter().find(|group| group.tasks.contains(&task));
    group.expect("the task belongs to a node").reaction
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MIRROR_TASKS;
    use crate::SERVICE_TASKS;
    use crate::scenario::scripted::mount_panics::MOUNT_TASKS;
    use TaskName::*;

    /// The scenario `panics-in-a-client` covers these tasks.
    const CLIENT_TASKS: &[TaskName] = &[ClientUpkeep];

    /// Tasks that the simulator cannot run, because they need TCP, signals, threads or a kernel.
    ///
    /// The comment above each group names the file whose tests make them panic.
    const UNSIMULATED_TASKS: &[&[TaskName]] = &[
        // nodes/src/node/tests/panics.rs
        &[
            S3Listener,
            HttpsReload,
            ConsoleListener,
            ConsolePoll,
            MetricsListener,
            CertificateReload,
            NameLookup,
            RuntimeThread,
        ],
        // transport/src/endpoint/tests.rs
        &[PacketFlush],
        // interfaces/csi/src/mounter/tests.rs
        &[CsiListener, SecretCheck, MountTable, VolumeMount],
        // interfaces/csi/src/tree.rs
        &[VolumeAdoption],
        // machine/src/node/background.rs
        &[ChaosFaults, LogRepeats],
        // machine/src/node/watchdog.rs
        &[Watchdog],
        // tests/extended/mount/panics.rs
        &[Fuse],
    ];

    #[test]
    fn every_named_task_is_made_to_panic() {
        let mut covered_tasks = [MOUNT_TASKS, SERVICE_TASKS, MIRROR_TASKS, CLIENT_TASKS].concat();
        covered_tasks.extend(NODE_TASKS.iter().flat_map(|group| group.tasks));
        covered_tasks.extend(UNSIMULATED_TASKS.concat());

        for task in TaskName::ALL {
            assert!(covered_tasks.contains(task), "nothing injects a panic into {task}");
        }
    }
}
