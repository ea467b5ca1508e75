//! What the cluster does differently from one format level to the next.
//!
//! Raft members from two releases apply the same log, so `apply` must never change its behaviour at
//! a released level. Each change gets a variant here, and the code keeps the old behaviour for
//! lower levels. The recorded logs in `formats/` check this.

use super::FormatLevel;

/// A change of behaviour that takes effect at a certain format level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    /// `apply` itself records the events for rights, keys, quotas and purges.
    ///
    /// At lower levels, the leader records them in a later log entry.
    EventsInApply,
    /// An index maps each noncurrent object version and multipart part to its bucket and key.
    IndexesReferences,
    /// Removing an object version lowers its blob's replication to what the remaining users need.
    ///
    /// An operator can also abandon a reference whose data is lost.
    FollowsReferences,
    /// The cluster remembers removed top-level names.
    ///
    /// `apply` refuses a bucket with a reserved name, and a shared home directory.
    ReservedNames,
    /// Each credential records the key that created it.
    ///
    /// Access keys are revoked with that key, and user keys with their host.
    CredentialOrigins,
    /// The cluster records each key when it is first used.
    ///
    /// After a recovery, clients must wait for the revocation lists, and an administrator must
    /// admit unknown keys.
    KeyAdmission,
    /// The revocation list covers access keys, withdrawn rights and lost metadata node keys.
    AllCredentialsRevoked,
    /// One set of rules assigns owners, modes, access control lists and metadata to files.
    ///
    /// Extended attributes can also be larger, and an inode records when it got its name.
    CommonFacts,
    /// The trash lists versions that are unlinked in a bucket.
    ///
    /// Linking a version again removes the delete markers above it.
    RestoresVersions,
    /// Quotas count file data, and limit the unused bytes in blobs separately.
    ///
    /// A multipart upload may use the quota of the object that it will replace. The trash counts
    /// stored bytes.
    ChargesData,
    /// Users have settings, and need permission to enable object lock.
    ///
    /// A bucket also keeps working without its owner.
    UserSettings,
    /// A session that expires leaves a record of its locks, from which it can be resumed.
    ResumesSessions,
    /// After a recovery, parity that a storage node finds on its disk is recorded again.
    AdoptsParity,
    /// A replaced file keeps its owner, and its permissions can only shrink.
    ///
    /// New bytes drop capabilities, all S3 copies take their source's permissions, a sticky
    /// directory passes on no write access, and the trash records each item's parents.
    KeepsFilesPrivate,
    /// The revocation list covers [privileges](crate::model::Privilege), and reserves space for
    /// what administrators withdraw. Group memberships record their maker.
    ListsPrivileges,
    /// `apply` refuses a disabled administrator. At lower levels, only the leader does.
    DisablesAdministrators,
    /// An administrator's grant above a new user's home does not prevent that home.
    HomesBelowGrants,
    /// A mirror's rounds move and delete marked directories, and record what they delete.
    ///
    /// Homes, bucket policies and bucket ACLs can also be set in mirrored trees.
    MirrorsMarkedDirectories,
    /// Resuming a session needs the rights for its open files, not only for its locks.
    ChecksHeldFiles,
    /// Erasure coding no longer waits for the 0.1.0 clients that a 0.2.0 leader recorded.
    IgnoresOldClients,
    /// Every damaged replica stays recorded until its chunk gets a new one, not only the last.
    KeepsDamagedReplicas,
    /// A home that is another user's bucket counts for the home's user, or else for the owner.
    HomesKeepTheirQuota,
    /// The grants of a bucket policy stay at their paths when directories are moved or removed.
    PoliciesFollowPaths,
    /// `apply` refuses a bucket over an open upload, and `If-None-Match: *` over a symbolic link.
    ///
    /// At lower levels, the leader checks this before it proposes the entry.
    GuardsNamesInUse,
    /// Orders to encode or rebuild have read tokens for one group, instead of its whole blob.
    GroupReadTokens,
    /// The state sums up the disk space that only the trash and freed blobs occupy.
    CountsReclaimable,
    /// The state counts all chunks by the failures that they survive.
    KeepsCensus,
    /// A quota that purges trash records an event.
    ReportsQuotaPurges,
    /// A commit that replaces all bytes of its base does not read the base's extents.
    ///
    /// At lower levels, it is refused if the base has too many.
    SkipsReplacedBase,
    /// A mirror's target can have versioning, and directories with snapshots of their own.
    TargetsKeepHistory,
    /// A mirror's target records the setup of its source, and a source notes when that changes.
    MirrorSetups,
    /// One undo snapshot of each directory may exceed the limits. Snapshots record their data size.
    UndoSnapshots,
    /// A mirror's checkpoint outlasts an empty round, and a replaced one stays while it is read.
    KeepsCheckpoints,
    /// A mirror source records since when it waits for each target's first copy.
    TracksMirrorCopies,
    /// A mirror's held snapshots have a limit of their own.
    LimitsHeldMirrorSnapshots,
    /// A directory with its own quota has its own limits for a user's snapshots.
    SnapshotLimitsPerQuota,
    /// Mounts can get read leases, and the state records their holders.
    ReadLeases,
}

impl Behaviour {
    /// Returns the first level that has the behaviour.
    #[must_use]
    pub const fn level(self) -> FormatLevel {
        match self {
            Behaviour::AllCredentialsRevoked
            | Behaviour::ChargesData
            | Behaviour::CommonFacts
            | Behaviour::CredentialOrigins
            | Behaviour::EventsInApply
            | Behaviour::FollowsReferences
            | Behaviour::IndexesReferences
            | Behaviour::KeyAdmission
            | Behaviour::ReservedNames
            | Behaviour::RestoresVersions
            | Behaviour::ResumesSessions
            | Behaviour::UserSettings => FormatLevel::SECOND,
            Behaviour::AdoptsParity
            | Behaviour::ChecksHeldFiles
            | Behaviour::CountsReclaimable
            | Behaviour::DisablesAdministrators
            | Behaviour::GroupReadTokens
            | Behaviour::KeepsCensus
            | Behaviour::KeepsCheckpoints
            | Behaviour::GuardsNamesInUse
            | Behaviour::HomesBelowGrants
            | Behaviour::HomesKeepTheirQuota
            | Behaviour::IgnoresOldClients
            | Behaviour::KeepsDamagedReplicas
            | Behaviour::KeepsFilesPrivate
            | Behaviour::LimitsHeldMirrorSnapshots
            | Behaviour::ListsPrivileges
            | Behaviour::MirrorsMarkedDirectories
            | Behaviour::MirrorSetups
            | Behaviour::PoliciesFollowPaths
            | Behaviour::ReadLeases
            | Behaviour::ReportsQuotaPurges
            | Behaviour::SkipsReplacedBase
            | Behaviour::TracksMirrorCopies
            | Behaviour::TargetsKeepHistory
            | Behaviour::SnapshotLimitsPerQuota
            | Behaviour::UndoSnapshots => FormatLevel::THIRD,
        }
    }
}

impl FormatLevel {
    /// Returns true if a cluster at this level has the behaviour.
    #[must_use]
    pub fn has(self, behaviour: Behaviour) -> bool {
        behaviour.level() <= self
    }
}
