//! Everything that can be wrong with a cluster, as one closed list. See docs/internals/repair.md.
//!
//! [`ProblemKind`] is the list, and a [`Problem`] is an entry with its details. `status`, its exit
//! code, the dashboard, the metrics and the alarms all show this list, so they cannot disagree.
//! The module [`health`](crate::health) finds the problems.

mod kind;

pub use kind::{Finder, Impact, ProblemKind, Severity};

use crate::format::FormatLevel;
use crate::model::WithdrawalKind;
use crate::model::refusal::Refusal;
use crate::model::{BucketName, WaitReason};
use crate::placement::erasure::CodingObstacle;
use crate::placement::location::DomainKind;
use crate::placement::survival::Exposure;
use crate::types::id::{InodeId, NodeId, NodeName};
use crate::types::time::WallTime;
use crate::types::unit::ByteCount;
use crate::wire::journal::WaitingJournal;
use crate::wire::metadata::{EventPlace, ExpiringKeys, HeldBackups, MemberFault, TargetProgress};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use strum::VariantArray;

/// One thing that is wrong with the cluster.
///
/// The client library has the message and the advice for each problem. Variants can only be added
/// at the end. Lists of nodes are cut off at
/// [`TROUBLED_NODES_MAX`](crate::limit::TROUBLED_NODES_MAX).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    /// The metadata nodes stopped serving, because they lack commits that this node has seen.
    MetadataOutdated(NodeName),
    /// This many storage nodes reject the metadata, because they know of a later recovery.
    HistoryRefused(u64),
    /// Storage nodes still hold this many bytes of files that were lost in a recovery.
    UnknownChunks(ByteCount),
    /// These backups of earlier histories have changes that a recovery did not restore.
    BackupsNotRecovered(HeldBackups),
    /// The leader has not finished its search for missing replicas.
    CopiesUnchecked,
    /// This many chunks have no usable replica.
    ChunksUnavailable(u64),
    /// The disks of these storage nodes do not respond.
    StorageDisksHang(Vec<NodeId>),
    /// These storage nodes lack free space for the next metadata backup.
    NoSpaceForBackup(Vec<NodeId>),
    /// This many chunks have one live replica, and should have more.
    ChunksWithLastCopy(u64),
    /// This many chunks have too few replicas, but at least two.
    ChunksUnderReplicated(u64),
    /// This many metadata nodes do not respond or have no vote.
    MetadataNodesDegraded(u64),
    /// The state of this many metadata nodes differs from that of the others.
    MetadataNodesDiverged(u64),
    /// This metadata node has a fault.
    MetadataNodeFaulty(NodeId, MemberFault),
    /// This many active storage nodes are silent, unreachable, or read-only but not full.
    StorageNodesDegraded(u64),
    /// Uploads with the default replication are currently refused, for this reason.
    UploadsRefused(Refusal),
    /// The storage nodes are on this many hosts, which is less than the write quorum.
    FewHosts(u64),
    /// The setting `write_domains_max` has this value, which weakens acknowledgements.
    WriteDomainsLowered(u64),
    /// The cluster has fewer than [`MACHINES_MIN`](crate::health::MACHINES_MIN) metadata nodes or
    /// hosts with storage nodes.
    Incomplete {
        /// Number of metadata nodes.
        metadata_nodes: u64,
        /// Number of hosts with storage nodes.
        storage_hosts: u64,
    },
    /// This metadata node was removed, but still knows a key that can sign certificates.
    IssuerExposed(NodeId),
    /// The cluster's key for signing certificates was lost in a recovery.
    IssuerLost,
    /// These storage nodes cannot renew certificates: they joined after the restored backup.
    KeysUnknown(Vec<NodeId>),
    /// Metadata nodes respond, but have no leader.
    NoLeader,
    /// No metadata node responds, or the leader does not answer in time.
    Unreachable,
    /// This node's certificate is the next to expire, within
    /// [`EXPIRY_WARNING`](crate::health::EXPIRY_WARNING).
    CertificateExpires(NodeName, WallTime),
    /// The certificate of the authority expires within
    /// [`EXPIRY_WARNING`](crate::health::EXPIRY_WARNING).
    AuthorityExpires(WallTime),
    /// This many replicated chunks have all replicas on one host, although other hosts exist.
    ChunksOnOneHost(u64),
    /// The metadata nodes would lose their majority if this host failed.
    ///
    /// Reported only if there are enough hosts to avoid that, or if removals have left too few
    /// metadata nodes.
    MajorityOnOneHost(String),
    /// No live storage node has a recent backup of the metadata.
    NoRecentBackup,
    /// The disks of these metadata nodes are nearly full.
    MetadataDisksFull(Vec<NodeId>),
    /// The disks of these storage nodes have no free space for chunks.
    StorageDisksFull(Vec<NodeId>),
    /// The replicas of a draining node cannot move, for this reason.
    DrainStuck(WaitReason),
    /// This many groups of chunks were missing in an index of the metadata, which is a bug.
    RepairIndexIncomplete(u64),
    /// The revocation list is full.
    RevocationsFull,
    /// The cluster has this many sessions, which is close to the limit.
    SessionsNearlyFull(u64),
    /// The secret from which access keys are derived was lost in a recovery.
    AccessSecretLost,
    /// The cluster has only this many metadata nodes, so it stops if one of them fails.
    FewMetadataNodes(u64),
    /// New or existing files have a replication factor of 1.
    SingleCopies,
    /// Less than [`SPACE_LOW_PERCENT`](crate::health::SPACE_LOW_PERCENT) of the usable space is
    /// free.
    SpaceLow,
    /// This many quotas are nearly used up.
    QuotasNearlyFull(u64),
    /// These storage nodes are draining, or wait to be removed.
    StorageNodesDraining(Vec<NodeId>),
    /// Other nodes report these storage nodes as slow.
    StorageNodesSlow(Vec<NodeId>),
    /// These storage nodes have had disk errors or corrupt reads since they started.
    StorageDiskErrors(Vec<NodeId>),
    /// The leader supports this format level, but the cluster still runs at a lower one.
    UpgradeNotFinalized(FormatLevel),
    /// After a recovery, clients wait until these storage nodes have returned their revocation
    /// lists.
    RevocationsAwaited(Vec<NodeId>),
    /// This many keys have been refused since a recovery, and wait for an administrator.
    KeysWaiting(u64),
    /// Nothing on a host responds. Its nodes are not reported separately.
    HostDown(HostOutage),
    /// The machine's service reported that this storage node's disk failed.
    DiskFailed(NodeId),
    /// These gateways are not running, or do not respond.
    GatewaysDown(Vec<NodeId>),
    /// This many quotas are near their limit for unused bytes in the blobs of edited files.
    ///
    /// Also lists the most wasteful files under the worst quota.
    WastefulFiles(u64, Vec<EventPlace>),
    /// The schedules of this many directories have missed a snapshot.
    SnapshotsLate(u64),
    /// The mirror of this directory has a fault.
    /// [`ClusterSummary::mirrors`](super::metadata::ClusterSummary::mirrors) has its status.
    MirrorFaulty(InodeId, MirrorFault),
    /// No data is converted to or from stripes, for this reason.
    CodingHeldBack(CodingObstacle),
    /// These storage nodes computed different bytes for the same shard in the last day.
    ParityDisputed(Vec<NodeId>),
    /// If one failure domain of this kind failed, repair would lack this much disk space.
    NoSpaceForRepair(DomainKind, ByteCount),
    /// The loss of one of several zones, racks or hosts would make chunks unreadable.
    ChunksNeedOneDomain(Exposure),
    /// The metadata nodes would lose their majority if the zone or rack with this name failed.
    ///
    /// Reported only if there are enough of them to avoid that. The name is empty if the cause is
    /// machines without one.
    MajorityInOneDomain(DomainKind, String),
    /// These storage nodes have not compared their disks with the metadata yet.
    StorageNodesUnchecked(Vec<NodeId>),
    /// The gateway with this name keeps refusing requests at this limit.
    GatewayOverloaded(String, GatewayLimit),
    /// The disks of these metadata nodes will be nearly full if the metadata grows by a fifth.
    MetadataDisksLow(Vec<NodeId>),
    /// Keys of administrators or mirrors are within
    /// [`EXPIRY_WARNING`](crate::health::EXPIRY_WARNING) of their expiry.
    KeysExpire(Box<ExpiringKeys>),
    /// Keys of other users are near their expiry, or keys of the above expired long ago.
    IdleKeys(Box<ExpiringKeys>),
    /// This many users whose credentials are in use pause soon, first this one at this time.
    SignInsDue(u64, String, WallTime),
    /// This metadata node's clock is this far from the time that most of them have reached.
    ClocksDisagree(NodeId, Duration),
    /// The client's clock is this far from that time.
    ClientClockDiffers(Duration),
    /// Storage nodes have so little free space that deleted files may be freed early.
    TrashAtRisk,
    /// Deleted files that would not have expired yet may have been freed early.
    TrashFreedEarly,
    /// These storage nodes have encrypted disks, and are waiting for their keys.
    StorageNodesAwaitKey(Vec<NodeId>),
    /// This machine keeps the cluster's root key in its directory.
    RecoveryKeyOnHost(String),
    /// The modes of this many private buckets admit all local users of a shared mount.
    ///
    /// Only administrators get the names of the first ones.
    BucketModesOpen(u64, Vec<BucketName>),
    /// A recovery may have lost withdrawals of this kind, and waits for an administrator.
    RecoveryUnconfirmed(WithdrawalKind),
    /// This mirror target still gives access that its source has revoked.
    MirrorKeepsAccess(InodeId),
    /// The target with this name has not accepted its events or alerts in time.
    TargetLags(String, TargetProgress),
    /// The target with this name has missed events in the last day.
    TargetMissedEvents(String),
    /// This metadata node cannot write its audit log.
    AuditLogFails(NodeId),
    /// These journals cannot be replayed. Only the first ones are listed.
    JournalsWaiting(Vec<WaitingJournal>),
}

impl Problem {
    /// Returns the kind of the problem.
    #[must_use]
    pub fn kind(&self) -> ProblemKind {
        match self {
            Problem::MetadataNodeFaulty(_, fault) => match fault {
                MemberFault::DiskHangs => ProblemKind::MetadataDiskHangs,
                MemberFault::DiskFailed => ProblemKind::DiskFailed,
                MemberFault::WrongClock => ProblemKind::ClocksDisagree,
                MemberFault::Stalled => ProblemKind::MetadataNodeStalled,
                MemberFault::HasLostEntries => ProblemKind::MetadataEntriesLost,
                MemberFault::RunsTwice(_) => ProblemKind::MetadataNodeRunsTwice,
            },
            Problem::MetadataOutdated(_) => ProblemKind::MetadataOutdated,
            Problem::HistoryRefused(_) => ProblemKind::HistoryRefused,
            Problem::BackupsNotRecovered(_) => ProblemKind::BackupsNotRecovered,
            Problem::UnknownChunks(_) => ProblemKind::UnknownChunks,
            Problem::CopiesUnchecked => ProblemKind::CopiesUnchecked,
            Problem::ChunksUnavailable(_) => ProblemKind::ChunksUnavailable,
            Problem::StorageDisksHang(_) => ProblemKind::StorageDisksHang,
            Problem::StorageNodesAwaitKey(_) => ProblemKind::StorageNodesAwaitKey,
            Problem::NoSpaceForBackup(_) => ProblemKind::NoSpaceForBackup,
            Problem::ChunksWithLastCopy(_) => ProblemKind::ChunksWithLastCopy,
            Problem::ChunksUnderReplicated(_) => ProblemKind::ChunksUnderReplicated,
            Problem::MetadataNodesDegraded(_) => ProblemKind::MetadataNodesDegraded,
            Problem::MetadataNodesDiverged(_) => ProblemKind::MetadataNodesDiverged,
            Problem::StorageNodesDegraded(_) => ProblemKind::StorageNodesDegraded,
            Problem::UploadsRefused(_) => ProblemKind::UploadsRefused,
            Problem::FewHosts(_) => ProblemKind::FewHosts,
            Problem::WriteDomainsLowered(_) => ProblemKind::WriteDomainsLowered,
            Problem::Incomplete { .. } => ProblemKind::Incomplete,
            Problem::IssuerExposed(_) => ProblemKind::IssuerExposed,
            Problem::IssuerLost => ProblemKind::IssuerLost,
            Problem::KeysUnknown(_) => ProblemKind::KeysUnknown,
            Problem::RevocationsAwaited(_) => ProblemKind::RevocationsAwaited,
            Problem::RecoveryUnconfirmed(WithdrawalKind::Rights) => ProblemKind::RightsUnconfirmed,
            Problem::RecoveryUnconfirmed(WithdrawalKind::Locks) => ProblemKind::LocksUnconfirmed,
            Problem::KeysWaiting(_) => ProblemKind::KeysWaiting,
            Problem::KeysExpire(_) => ProblemKind::KeysExpire,
            Problem::BucketModesOpen(..) => ProblemKind::BucketModesOpen,
            Problem::IdleKeys(_) => ProblemKind::IdleKeys,
            Problem::SignInsDue(..) => ProblemKind::SignInsDue,
            Problem::RecoveryKeyOnHost(_) => ProblemKind::RecoveryKeyOnHost,
            Problem::HostDown(_) => ProblemKind::HostDown,
            Problem::DiskFailed(_) => ProblemKind::DiskFailed,
            Problem::GatewaysDown(_) => ProblemKind::GatewaysDown,
            Problem::GatewayOverloaded(..) => ProblemKind::GatewayOverloaded,
            Problem::WastefulFiles(..) => ProblemKind::WastefulFiles,
            Problem::ClocksDisagree(..) => ProblemKind::ClocksDisagree,
            Problem::ClientClockDiffers(_) => ProblemKind::ClientClockDiffers,
            Problem::SnapshotsLate(_) => ProblemKind::SnapshotsLate,
            Problem::CodingHeldBack(_) => ProblemKind::CodingHeldBack,
            Problem::ParityDisputed(_) => ProblemKind::ParityDisputed,
            Problem::MirrorKeepsAccess(_) => ProblemKind::MirrorKeepsAccess,
            Problem::TargetLags(..) => ProblemKind::TargetLags,
            Problem::TargetMissedEvents(_) => ProblemKind::TargetMissedEvents,
            Problem::AuditLogFails(_) => ProblemKind::AuditLogFails,
            Problem::MirrorFaulty(_, fault) => match fault {
                MirrorFault::Late => ProblemKind::MirrorLate,
                MirrorFault::Fails => ProblemKind::MirrorFails,
                MirrorFault::Differs => ProblemKind::MirrorDiffers,
                MirrorFault::Unconfirmed => ProblemKind::MirrorUnconfirmed,
            },
            Problem::ChunksNeedOneDomain(_) => ProblemKind::ChunksNeedOneDomain,
            Problem::MajorityInOneDomain(..) => ProblemKind::MajorityInOneDomain,
            Problem::StorageNodesUnchecked(_) => ProblemKind::StorageNodesUnchecked,
            Problem::NoLeader => ProblemKind::NoLeader,
            Problem::Unreachable => ProblemKind::Unreachable,
            Problem::CertificateExpires(..) => ProblemKind::CertificateExpires,
            Problem::AuthorityExpires(_) => ProblemKind::AuthorityExpires,
            Problem::ChunksOnOneHost(_) => ProblemKind::ChunksOnOneHost,
            Problem::MajorityOnOneHost(_) => ProblemKind::MajorityOnOneHost,
            Problem::NoRecentBackup => ProblemKind::NoRecentBackup,
            Problem::MetadataDisksFull(_) => ProblemKind::MetadataDisksFull,
            Problem::MetadataDisksLow(_) => ProblemKind::MetadataDisksLow,
            Problem::StorageDisksFull(_) => ProblemKind::StorageDisksFull,
            Problem::DrainStuck(_) => ProblemKind::DrainStuck,
            Problem::RepairIndexIncomplete(_) => ProblemKind::RepairIndexIncomplete,
            Problem::JournalsWaiting(_) => ProblemKind::JournalsWaiting,
            Problem::RevocationsFull => ProblemKind::RevocationsFull,
            Problem::SessionsNearlyFull(_) => ProblemKind::SessionsNearlyFull,
            Problem::AccessSecretLost => ProblemKind::AccessSecretLost,
            Problem::FewMetadataNodes(_) => ProblemKind::FewMetadataNodes,
            Problem::SingleCopies => ProblemKind::SingleCopies,
            Problem::NoSpaceForRepair(..) => ProblemKind::NoSpaceForRepair,
            Problem::SpaceLow => ProblemKind::SpaceLow,
            Problem::TrashAtRisk => ProblemKind::TrashAtRisk,
            Problem::TrashFreedEarly => ProblemKind::TrashFreedEarly,
            Problem::QuotasNearlyFull(_) => ProblemKind::QuotasNearlyFull,
            Problem::StorageNodesDraining(_) => ProblemKind::StorageNodesDraining,
            Problem::StorageNodesSlow(_) => ProblemKind::StorageNodesSlow,
            Problem::StorageDiskErrors(_) => ProblemKind::StorageDiskErrors,
            Problem::UpgradeNotFinalized(_) => ProblemKind::UpgradeNotFinalized,
        }
    }

    /// Returns the storage nodes that the problem names.
    #[must_use]
    pub fn storage_nodes(&self) -> &[NodeId] {
        match self {
            Problem::DiskFailed(node) => std::slice::from_ref(node),
            Problem::StorageDisksHang(nodes)
            | Problem::StorageNodesAwaitKey(nodes)
            | Problem::NoSpaceForBackup(nodes)
            | Problem::KeysUnknown(nodes)
            | Problem::StorageDisksFull(nodes)
            | Problem::StorageNodesDraining(nodes)
            | Problem::StorageNodesSlow(nodes)
            | Problem::StorageDiskErrors(nodes)
            | Problem::ParityDisputed(nodes)
            | Problem::StorageNodesUnchecked(nodes)
            | Problem::RevocationsAwaited(nodes) => nodes,
            _ => &[],
        }
    }

    /// Returns how soon the problem needs an operator.
    #[must_use]
    pub fn severity(&self) -> Severity {
        self.kind().severity()
    }
}

/// What is wrong with a mirror. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MirrorFault {
    /// The mirror's last complete snapshot is too old.
    Late,
    /// The mirror's last attempt to synchronise failed.
    Fails,
    /// The last verification found differences.
    Differs,
    /// The mirrored directory is read-only after a metadata recovery.
    Unconfirmed,
}

/// A limit at which a gateway refuses requests with `SlowDown`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, VariantArray)]
pub enum GatewayLimit {
    /// The memory for transfers, or a user's share of it.
    Memory,
    /// The number of running requests, or a user's share of them.
    Requests,
    /// The memory for large signed chunks of `aws-chunked` bodies.
    SignedChunks,
    /// The rate of requests without a valid access key.
    Unsigned,
    /// The leader's capacity, or a user's share of it.
    Leader,
}

impl GatewayLimit {
    /// All limits.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.first_chunk().unwrap();

    /// Returns why a request is refused at this limit.
    #[must_use]
    pub fn reason(self) -> &'static str {
        match self {
            Self::Memory => "there is not enough free memory for uploads",
            Self::Requests => "too many requests are running",
            Self::SignedChunks => "too many uploads have large signed chunks",
            Self::Unsigned => "too many requests have no valid access key",
            Self::Leader => "too many requests are waiting for the metadata leader",
        }
    }
}

/// A host on which no node responds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostOutage {
    /// Its name.
    pub host: String,
    /// The number of its storage nodes.
    pub disks: u64,
    /// Its metadata nodes.
    pub members: Vec<NodeId>,
    /// How much longer repair waits for the host to return; absent if it is not waiting.
    pub repair_in: Option<Duration>,
}
