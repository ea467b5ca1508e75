//! The list of all background tasks and worker threads.
//!
//! A background task cannot be spawned without a name from this list. The names appear in the log,
//! in `status` and in the metrics. Each task is made to panic, by the simulator or by another test.
//! Tasks that serve one request have no name.

use std::fmt;

/// Defines [`TaskName`] from a table.
macro_rules! task_names {
    ($($(#[$doc:meta])+ $variant:ident = $name:literal,)+) => {
        /// The name of a background task or worker thread.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum TaskName {
            $($(#[$doc])+ $variant,)+
        }

        impl TaskName {
            /// All names.
            pub const ALL: &[TaskName] = &[$(TaskName::$variant),+];

            /// Returns the name as operators see it, such as `repair-scan`.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(TaskName::$variant => $name,)+
                }
            }
        }
    };
}

task_names! {
    // In every process that talks to a cluster.

    /// Receives the packets of a UDP socket, and passes them to their connections.
    QuicEndpoint = "quic-endpoint",
    /// Sends a batch of packets that was held back.
    PacketFlush = "packet-flush",
    /// Maintains the connection for large packets to one peer.
    LargePackets = "large-packets",
    /// Closes a connection once it is unused.
    IdleConnection = "idle-connection",
    /// Looks up the host names of the metadata nodes.
    NameLookup = "name-lookup",
    /// Measures how long the process was stalled.
    StallDetector = "stall-detector",
    /// Closes the connections whose certificates expire.
    CertificateExpiry = "certificate-expiry",
    /// Reloads the process's certificate when its files change.
    CertificateReload = "certificate-reload",
    /// Renews a client's certificate, and saves the addresses of the metadata nodes.
    ClientUpkeep = "client-upkeep",
    /// The thread of an additional async runtime.
    RuntimeThread = "runtime-thread",

    // In servers.

    /// Stops an actor when one of its tasks fails, or waits until its restart is due.
    ActorLink = "actor-link",
    /// Accepts QUIC connections.
    Listener = "listener",
    /// Accepts connections from Prometheus.
    MetricsListener = "metrics-listener",
    /// Renews a node's certificate.
    CertificateRenewal = "certificate-renewal",
    /// Logs how often suppressed log lines were repeated.
    LogRepeats = "log-repeats",
    /// Receives the faults that `dfs-cli chaos` injects.
    ChaosFaults = "chaos-faults",
    /// The thread that terminates a node whose runtime hangs.
    Watchdog = "watchdog",
    /// Checks that no other program has deleted or replaced the node's files.
    DirectoryCheck = "directory-check",

    // In metadata nodes.

    /// Any task of the Raft library.
    RaftLibrary = "raft-library",
    /// The thread that writes the Raft log.
    RaftLog = "raft-log",
    /// The thread that applies log entries.
    RaftApply = "raft-apply",
    /// Publishes the leader, the term and the members to the rest of the node.
    RaftState = "raft-state",
    /// Starts elections.
    RaftElections = "raft-elections",
    /// Sends log entries to one follower.
    RaftAppends = "raft-appends",
    /// Maintains the list of members, and checks this member's disk.
    RaftMembers = "raft-members",
    /// Waits until this node can no longer take part in Raft.
    RaftHealth = "raft-health",
    /// Passes the id of the cluster to the endpoint.
    ClusterId = "cluster-id",
    /// Writes the cluster time to the log.
    ClusterTime = "cluster-time",
    /// Passes the revocation list to the endpoint.
    Revocations = "revocations",
    /// Registers this node's key with the leader.
    KeyRegistration = "key-registration",
    /// Reads the groups of chunks that need repair.
    RepairScan = "repair-scan",
    /// Compares all groups of chunks with the indexes that repair relies on.
    Audit = "audit",
    /// Keeps track of the failures that all chunks survive.
    Census = "margin",
    /// Records the progress of erasure coding.
    CodingProgress = "coding-progress",
    /// Notices when this node gains or loses the leadership.
    Leadership = "leadership",
    /// Triggers the regular health check of the storage nodes.
    NodeHealth = "node-health",
    /// Frees the space of deleted files.
    SpaceReclaim = "space-reclaim",
    /// Writes events to the log.
    EventLog = "event-log",
    /// Starts to drain a disk that has too many errors.
    AutomaticDrain = "automatic-drain",
    /// Ends the sessions that clients no longer renew.
    SessionExpiry = "session-expiry",
    /// Expires the read leases that mounts no longer renew.
    LeaseExpiry = "lease-expiry",
    /// Replays the journals that mounts do not return, and releases the records of ended ones.
    JournalReplay = "journal-replay",
    /// Applies the lifecycle rules of buckets.
    Lifecycle = "lifecycle",
    /// Drops old events from the feeds, and ends silent watches and writers.
    FeedExpiry = "feed-expiry",
    /// Takes and deletes scheduled snapshots.
    SnapshotSchedules = "snapshot-schedules",
    /// Removes expired access keys, and pauses users who no longer sign in.
    CredentialExpiry = "credential-expiry",
    /// Sends the events of notifications to their targets.
    Notifications = "notifications",
    /// Sends the changes of the cluster's health to targets.
    Alerts = "alerts",
    /// Writes the audit log.
    AuditLog = "audit-log",

    // In storage nodes.

    /// The thread that writes chunks.
    ChunkWrites = "chunk-writes",
    /// The thread that makes chunks durable.
    ChunkFlushes = "chunk-flushes",
    /// Measures the free space, and saves checkpoints of the chunk index.
    Housekeeping = "housekeeping",
    /// Moves chunks out of segments that are mostly unused.
    Compaction = "compaction",
    /// Notices a disk that hangs.
    HangDetector = "hang-detector",
    /// Waits until the disk fails.
    StoreHealth = "store-health",
    /// Makes one missing replica.
    Replication = "replication",
    /// Wakes the replicator when its next pause ends.
    ReplicationTimer = "replication-timer",
    /// Fetches and stores a backup of the metadata.
    BackupFetch = "backup-fetch",
    /// Verifies a stored backup of the metadata.
    BackupCheck = "backup-check",
    /// Reads all chunks to find damage.
    Scrub = "scrub",
    /// Compares the disk with the metadata.
    Inventory = "inventory",
    /// Asks the leader whether recently written chunks are still needed.
    RecentWrites = "recent-writes",
    /// Sends heartbeats to the leader.
    Heartbeats = "heartbeats",
    /// Saves the newest Raft log position that a metadata leader has reported.
    LogPosition = "log-position",
    /// Checks whether another storage node responds.
    PeerProbe = "peer-probe",

    // In S3 gateways.

    /// Accepts the connections of S3 clients on one thread.
    S3Listener = "s3-listener",
    /// Reloads the certificate for HTTPS.
    HttpsReload = "https-reload",
    /// Accepts the connections of browsers, and closes the cluster connections of idle sessions.
    ConsoleListener = "console-listener",
    /// Polls the cluster's state for one session of the console.
    ConsolePoll = "console-poll",

    // In mounts.

    /// The threads that read the kernel's requests, and the command lines of their callers.
    Fuse = "fuse",
    /// The thread that moves written bytes between memory and the local disk.
    Spill = "spill",
    /// Renews the mount's session.
    SessionRenewal = "session-renewal",
    /// Starts, renews and returns the mount's read leases.
    LeaseRenewal = "lease-renewal",
    /// Stores the mount's deferred changes, and returns its delegation.
    ChangeQueue = "change-queue",
    /// Reports deferred changes that were lost, and saves their files on the local disk.
    QueueRescue = "queue-rescue",
    /// Resends lock changes that the cluster has not confirmed.
    ClaimRetry = "claim-retry",
    /// Reports where a mount's programs are writing.
    WriteReport = "write-report",
    /// Asks whether other machines have changed the files that the kernel has cached.
    CachedFileCheck = "cached-file-check",
    /// Starts the write-backs, merges, invalidations and checks of a mount that are due.
    MountTimer = "mount-timer",
    /// Uploads and commits the changes of one file.
    FileStore = "file-store",
    /// Uploads one file while a program writes it.
    StreamUpload = "stream-upload",
    /// Opens, folds and returns the journal of one file.
    FileJournal = "file-journal",
    /// Releases the handle and the locks of a closed file.
    FileRelease = "file-release",
    /// Writes back all modified files before the mount exits.
    FinalStore = "final-store",

    // In the service of a machine, in mirrors, and in the driver for Kubernetes.

    /// Follows the changes of `machine.toml` and of the list of mirrors.
    MachineFile = "machine-file",
    /// Reports the machine to the leader, and saves the addresses of the metadata nodes.
    ClusterLink = "cluster-link",
    /// Sends the service's status and keep-alives to systemd.
    ServiceStatus = "service-status",
    /// Starts the process of one node or mirror, and waits until it exits.
    ChildProcess = "child-process",
    /// Runs the rounds and the verifications of a mirror.
    MirrorRunner = "mirror-runner",
    /// Accepts gRPC connections.
    CsiListener = "csi-listener",
    /// Passes a new Secret on to running mounts, and warns if it is wrong or expires soon.
    SecretCheck = "secret-check",
    /// Gives volumes their quotas after the sites have switched.
    VolumeAdoption = "volume-adoption",
    /// Reads the kernel's table of mounts.
    MountTable = "mount-table",
    /// Mounts one volume, and waits until its mount process exits.
    VolumeMount = "volume-mount",
}

impl fmt::Display for TaskName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
