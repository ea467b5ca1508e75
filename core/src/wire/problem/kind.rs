//! The list of all kinds of problems: their names, what they mean for the cluster, and who finds
//! them.

use strum::IntoStaticStr;

/// One row of the table of problem kinds.
struct KindRow {
    name: &'static str,
    impact: Impact,
    finder: Finder,
}

/// Defines [`ProblemKind`] from a table.
macro_rules! problem_kinds {
    ($($kind:ident $name:literal $impact:ident $finder:ident;)+) => {
        /// A kind of [`Problem`](super::Problem). `docs/reference/problems.md` explains each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $(#[doc = concat!("`", $name, "`")] $kind,)+
        }

        impl ProblemKind {
            /// All kinds.
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$kind),+];

            fn row(self) -> KindRow {
                match self {
                    $(ProblemKind::$kind => {
                        KindRow { name: $name, impact: Impact::$impact, finder: Finder::$finder }
                    })+
                }
            }
        }
    };
}

problem_kinds! {
    NoLeader               "no_leader"                 Unavailable Client;
    Unreachable            "unreachable"               Unavailable Client;
    MetadataOutdated       "metadata_outdated"         Unavailable Leader;
    UploadsRefused         "uploads_refused"           Unavailable Leader;
    RevocationsAwaited     "revocations_awaited"       Unavailable Leader;
    RightsUnconfirmed      "rights_unconfirmed"        Unavailable Leader;
    ChunksUnavailable      "chunks_unavailable"        DataAtRisk  Leader;
    JournalsWaiting        "journals_waiting"          DataAtRisk  Leader;
    ChunksWithLastCopy     "chunks_with_last_copy"     DataAtRisk  Leader;
    HistoryRefused         "history_refused"           DataAtRisk  Leader;
    MetadataEntriesLost    "metadata_entries_lost"     DataAtRisk  Leader;
    MetadataNodesDiverged  "metadata_nodes_diverged"   DataAtRisk  Leader;
    ChunksUnderReplicated  "chunks_under_replicated"   Degraded    Leader;
    ChunksOnOneHost        "chunks_on_one_host"        Degraded    Leader;
    MajorityOnOneHost      "majority_on_one_host"      Degraded    Leader;
    ChunksNeedOneDomain    "chunks_need_one_domain"    Degraded    Leader;
    MajorityInOneDomain    "majority_in_one_domain"    Degraded    Leader;
    BackupsNotRecovered    "backups_not_recovered"     Degraded    Leader;
    NoRecentBackup         "no_recent_backup"          Degraded    Leader;
    NoSpaceForBackup       "no_space_for_backup"        Degraded    Leader;
    MetadataNodesDegraded  "metadata_nodes_degraded"   Degraded    Leader;
    MetadataNodeStalled    "metadata_node_stalled"     Degraded    Leader;
    MetadataNodeRunsTwice  "metadata_node_runs_twice"  Degraded    Leader;
    MetadataDiskHangs      "metadata_disk_hangs"       Degraded    Leader;
    MetadataDisksFull      "metadata_disks_full"       Degraded    Leader;
    StorageNodesDegraded   "storage_nodes_degraded"    Degraded    Leader;
    HostDown               "host_down"                 Degraded    Leader;
    DiskFailed             "disk_failed"               Degraded    Leader;
    StorageDisksHang       "storage_disks_hang"        Degraded    Leader;
    StorageNodesAwaitKey   "storage_nodes_await_key"   Degraded    Leader;
    StorageDisksFull       "storage_disks_full"        Degraded    Leader;
    DrainStuck             "drain_stuck"               Degraded    Leader;
    RepairIndexIncomplete  "repair_index_incomplete"   Degraded    Leader;
    WriteDomainsLowered    "write_domains_lowered"     Degraded    Leader;
    GatewaysDown           "gateways_down"             Degraded    Leader;
    SessionsNearlyFull     "sessions_nearly_full"      Degraded    Leader;
    CertificateExpires     "certificate_expires"       Degraded    Leader;
    KeysExpire             "keys_expire"               Degraded    Leader;
    AuthorityExpires       "authority_expires"         Degraded    Leader;
    IssuerExposed          "issuer_exposed"            Degraded    Leader;
    IssuerLost             "issuer_lost"               Degraded    Leader;
    KeysUnknown            "keys_unknown"              Degraded    Leader;
    KeysWaiting            "keys_waiting"              Degraded    Leader;
    RevocationsFull        "revocations_full"          Degraded    Leader;
    LocksUnconfirmed       "locks_unconfirmed"         Degraded    Leader;
    AccessSecretLost       "access_secret_lost"        Degraded    Leader;
    ClocksDisagree         "clocks_disagree"           Degraded    Leader;
    SnapshotsLate          "snapshots_late"            Degraded    Leader;
    MirrorUnconfirmed      "mirror_unconfirmed"        Degraded    Leader;
    MirrorDiffers          "mirror_differs"            Degraded    Leader;
    MirrorKeepsAccess      "mirror_keeps_access"       Degraded    Leader;
    MirrorFails            "mirror_fails"              Degraded    Leader;
    MirrorLate             "mirror_late"               Degraded    Leader;
    TargetLags             "target_lags"               Degraded    Leader;
    AuditLogFails          "audit_log_fails"           Degraded    Leader;
    CopiesUnchecked        "copies_unchecked"          Unchecked   Leader;
    StorageNodesUnchecked  "storage_nodes_unchecked"   Unchecked   Leader;
    Incomplete             "incomplete"                Notice      Leader;
    FewHosts               "few_hosts"                 Notice      Leader;
    FewMetadataNodes       "few_metadata_nodes"        Notice      Leader;
    SingleCopies           "single_copies"             Notice      Leader;
    RecoveryKeyOnHost      "recovery_key_on_host"      Notice      Leader;
    SpaceLow               "space_low"                 Notice      Leader;
    TrashAtRisk            "trash_at_risk"             Notice      Leader;
    TrashFreedEarly        "trash_freed_early"         Notice      Leader;
    NoSpaceForRepair       "no_space_for_repair"       Notice      Leader;
    MetadataDisksLow       "metadata_disks_low"        Notice      Leader;
    ClientClockDiffers     "client_clock_differs"      Notice      Client;
    IdleKeys               "idle_keys"                 Notice      Leader;
    SignInsDue             "sign_ins_due"              Notice      Leader;
    BucketModesOpen        "bucket_modes_open"         Notice      Leader;
    QuotasNearlyFull       "quotas_nearly_full"        Notice      Leader;
    WastefulFiles          "wasteful_files"            Notice      Leader;
    UnknownChunks          "unknown_chunks"            Notice      Leader;
    StorageNodesDraining   "storage_nodes_draining"    Notice      Leader;
    StorageNodesSlow       "storage_nodes_slow"        Notice      Leader;
    StorageDiskErrors      "storage_disk_errors"       Notice      Leader;
    ParityDisputed         "parity_disputed"           Notice      Leader;
    CodingHeldBack         "coding_held_back"          Notice      Leader;
    GatewayOverloaded      "gateway_overloaded"        Notice      Leader;
    TargetMissedEvents     "target_missed_events"      Notice      Leader;
    UpgradeNotFinalized    "upgrade_not_finalized"     Notice      Leader;
    NodeOverloaded         "node_overloaded"           Notice      Alarm;
    ActorRestarts          "actor_restarts"            Notice      Alarm;
    InvalidRequests        "invalid_requests"          Notice      Alarm;
}

impl ProblemKind {
    /// Returns the name in JSON, metrics and alarms.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns what a problem of this kind means for the cluster.
    #[must_use]
    pub fn impact(self) -> Impact {
        self.row().impact
    }

    /// Returns who finds problems of this kind.
    #[must_use]
    pub fn finder(self) -> Finder {
        self.row().finder
    }

    /// Returns how soon a problem of this kind needs an operator.
    #[must_use]
    pub fn severity(self) -> Severity {
        match self.impact() {
            Impact::Notice => Severity::Notice,
            Impact::Unchecked => Severity::Unknown,
            Impact::Degraded => Severity::Warning,
            Impact::DataAtRisk | Impact::Unavailable => Severity::Critical,
        }
    }
}

/// What a problem means for the cluster. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// The cluster is healthy.
    Notice,
    /// The leader has not finished its checks.
    Unchecked,
    /// Redundancy or a safeguard is reduced.
    Degraded,
    /// Some data cannot be read, or one more failure can lose it.
    DataAtRisk,
    /// The cluster serves no requests, or accepts no uploads.
    Unavailable,
}

/// The component that detects a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finder {
    /// The metadata leader. The problem is in its summary and in the metric `dfs_problems`.
    Leader,
    /// A client, when it cannot get a summary. The problem has its own alarm.
    Client,
    /// Only a monitoring alarm, which watches one node's counters over time.
    ///
    /// `status` cannot show such a problem, so it must be a notice.
    Alarm,
}

/// How soon a problem needs an operator. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Severity {
    /// The operator should know, but nothing is broken. The cluster counts as healthy.
    Notice,
    /// The leader has not finished its checks.
    Unknown,
    /// Redundancy or a safeguard is reduced.
    Warning,
    /// Data cannot be read or written, or may be lost.
    Critical,
}

impl Severity {
    /// Returns the name of the severity in `status` and in metrics.
    #[must_use]
    pub fn word(self) -> &'static str {
        self.into()
    }
}
