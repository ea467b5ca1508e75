//! What the cluster and its operators have decided.

use super::{
    AccessKeyId, ChangedGrant, ChangedQuota, EventPlace, InvitedRole, KeyHolder, NodeAddress, NodeMode, Principal,
    Quota,
};
use crate::format::FormatLevel;
use crate::id::{History, KeyId, NodeId, SessionId};
use crate::liveness::HealthChange;
use crate::location::Location;
use crate::repair::{BalanceSummary, WaitReason};
use crate::settings::SettingChange;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// An entry in the log of decisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When it was made, by the clock of the leader's machine.
    pub at: WallTime,
    /// The decision and its evidence.
    pub decision: Decision,
}

/// A decision of the metadata leader or of an operator.
///
/// The metadata stores this type, so a change to it or to the type of a field changes the stored format. All fields
/// are short, so that a page of events fits into a log entry. Clients make the sentences.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// A metadata node became the leader.
    LeaderElected {
        /// The metadata node.
        leader: NodeId,
        /// The Raft term.
        term: u64,
    },
    /// An operator added a metadata node.
    MetadataNodeAdded {
        /// The name of the operator.
        by: String,
        /// The metadata node.
        member: NodeAddress,
    },
    /// An operator removed a metadata node.
    MetadataNodeRemoved {
        /// The name of the operator.
        by: String,
        /// The metadata node.
        member: NodeId,
    },
    /// A new process of a storage node registered.
    StorageNodeStarted {
        /// The storage node.
        node: NodeId,
        /// How the process relates to earlier ones.
        start: StartKind,
        /// Where the node listens.
        address: SocketAddr,
        /// The failure domains of the node.
        location: Location,
    },
    /// The health of a storage node changed.
    HealthChanged {
        /// The storage node.
        node: NodeId,
        /// The old and the new health, and the evidence.
        change: HealthChange,
    },
    /// An operator set the mode of a storage node.
    ModeSet {
        /// The name of the operator.
        by: String,
        /// The storage node.
        node: NodeId,
        /// The new mode.
        mode: NodeMode,
    },
    /// The leader began to drain a storage node because its disk is failing.
    DiskFailing {
        /// The storage node.
        node: NodeId,
        /// Number of errors of the disk within a day.
        errors: u64,
    },
    /// An operator changed settings.
    SettingsChanged {
        /// The name of the operator.
        by: String,
        /// The settings with their new values.
        changes: Vec<SettingChange>,
    },
    /// Repair found missing replicas.
    RepairBegan {
        /// Number of missing replicas.
        replicas: u64,
        /// Their total size.
        bytes: u64,
    },
    /// Repair cannot make some replicas.
    RepairStuck {
        /// What the chunks wait for.
        reason: WaitReason,
        /// Number of waiting chunks.
        chunks: u64,
    },
    /// No replica is missing any more.
    RepairEnded {
        /// Number of replicas that were made.
        replicas: u64,
        /// Time since the repair began.
        took: Duration,
    },
    /// Replicas began to move to emptier nodes or other failure domains.
    RebalanceBegan,
    /// Replicas stopped moving.
    RebalanceEnded {
        /// The new state, and the moves since the rebalancing began.
        balance: BalanceSummary,
    },
    /// The metadata was recovered, and later changes are lost.
    MetadataRecovered {
        /// Number of files in the recovered metadata.
        files: u64,
        /// The history that the recovery began.
        history: History,
    },
    /// An operator gave up the chunks of files that recoveries have lost.
    UnknownChunksDiscarded {
        /// The name of the operator.
        by: String,
    },
    /// An operator revoked a key.
    KeyRevoked {
        /// The name of the operator.
        by: String,
        /// The key.
        key: KeyId,
    },
    /// A storage node returned entries of the revocation list that a recovery had lost.
    RevocationsReturned {
        /// The storage node.
        node: NodeId,
        /// Number of entries that the metadata lacked.
        entries: u64,
    },
    /// A session that had locks or held files has ended.
    SessionEnded {
        /// The session.
        session: SessionId,
        /// How its client had described it.
        label: String,
        /// Who has ended it; absent if it has expired.
        by: Option<String>,
    },
    /// An administrator added a user.
    UserAdded {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        /// The directory on which it got all rights, and the quota that this got.
        home: Option<(EventPlace, Quota)>,
    },
    /// An administrator removed a user.
    UserRemoved {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
    },
    /// An administrator added a user to a group, or removed it.
    MembershipSet {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        /// The name of the group.
        group: String,
        /// True if the user is a member now.
        is_member: bool,
    },
    /// A grant was made, changed or removed.
    GrantChanged {
        /// Who has changed it.
        by: String,
        /// Whose grant it is.
        principal: Principal,
        /// The directory, and the rights before and after.
        change: ChangedGrant,
    },
    /// A quota was set, changed or lifted.
    QuotaChanged {
        /// Who has changed it.
        by: String,
        /// The directory, and the limits before and after.
        change: ChangedQuota,
    },
    /// The number of copies of a file or directory was set.
    RedundancySet {
        /// Who has set it.
        by: String,
        /// The file or directory.
        place: EventPlace,
        /// The number of copies.
        copies: u8,
        /// Number of other files that the same user gave the same number right afterwards.
        others: u64,
    },
    /// An access key was created or imported.
    AccessKeyCreated {
        /// Who has created it.
        by: String,
        /// The id of the key.
        id: AccessKeyId,
        /// The user whose rights it has.
        user: String,
        /// True if it comes from another system.
        is_imported: bool,
    },
    /// An access key was revoked.
    AccessKeyRevoked {
        /// Who has revoked it.
        by: String,
        /// The id of the key.
        id: AccessKeyId,
        /// The user whose rights it had.
        user: String,
    },
    /// An administrator received the secret from which those of access keys are derived.
    KeySecretExported {
        /// The name of the administrator.
        by: String,
    },
    /// An administrator gave that secret back after a recovery.
    KeySecretImported {
        /// The name of the administrator.
        by: String,
    },
    /// A bucket was created, or a directory became one.
    BucketCreated {
        /// Who has created it.
        by: String,
        /// Its directory.
        place: EventPlace,
        /// The user for whom it counts.
        owner: String,
    },
    /// A bucket was removed.
    BucketRemoved {
        /// Who has removed it.
        by: String,
        /// Its directory.
        place: EventPlace,
    },
    /// An administrator set how many buckets a user may own.
    BucketLimitSet {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        /// The number of buckets.
        buckets: u32,
    },
    /// An operator has finalized an upgrade.
    LevelRaised {
        /// The name of the operator.
        by: String,
        /// The new format level.
        level: FormatLevel,
    },
    /// An administrator made an invitation.
    Invited {
        /// The name of the administrator.
        by: String,
        /// The id of the invitation.
        invitation: KeyId,
        /// What it is for.
        role: InvitedRole,
        /// How often it can be used.
        uses: u32,
    },
    /// An administrator revoked an invitation.
    InvitationRevoked {
        /// The name of the administrator.
        by: String,
        /// The id of the invitation.
        invitation: KeyId,
    },
    /// The cluster certified the key of a user, or those of a host and its new nodes.
    Joined {
        /// The user or host.
        holder: KeyHolder,
        /// Its key.
        key: KeyId,
        /// Number of new nodes.
        nodes: u32,
        /// The id of the invitation; absent if a host added disks, or the recovery key had certified the key.
        invitation: Option<KeyId>,
    },
    /// A host was removed, and its keys were revoked.
    HostRemoved {
        /// The name of the administrator, or the host itself.
        by: String,
        /// The name of the host.
        host: String,
    },
    /// An administrator gave the cluster a new key to sign with.
    IssuerSet {
        /// The name of the administrator.
        by: String,
        /// The id of the key.
        key: KeyId,
    },
    /// Deleted files were purged, and can no longer be restored.
    Purged {
        /// Who has purged them.
        by: String,
        /// Their name, or the start of their names, as a name below the root.
        place: EventPlace,
        /// True if `place` has the start of their names.
        is_prefix: bool,
        /// Number of files and versions.
        files: u64,
        /// Their total size.
        bytes: u64,
    },
    /// An administrator gave up a reference whose bytes are lost.
    ReferenceAbandoned {
        /// The name of the administrator.
        by: String,
        /// Its file and its name.
        place: EventPlace,
        /// What it was.
        role: super::ReferenceRole,
        /// Number of further references that were given up right after it.
        others: u64,
    },
    /// An administrator made the cluster accept a key that it did not know.
    KeyAdmitted {
        /// The name of the administrator.
        by: String,
        /// The key.
        key: KeyId,
        /// What its certificate says.
        holder: KeyHolder,
    },
    /// After a recovery, an administrator stopped waiting for the revocation list of a storage node.
    RevocationListSkipped {
        /// The name of the administrator.
        by: String,
        /// The storage node.
        node: NodeId,
    },
    /// An administrator has changed the settings of a user.
    UserChanged {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        /// Its settings now.
        settings: super::UserSettings,
    },
    /// An administrator has given a bucket to another user.
    BucketOwnerSet {
        /// The name of the administrator.
        by: String,
        /// The directory of the bucket.
        place: EventPlace,
        /// The new owner.
        owner: String,
    },
    /// A session that had expired has got its locks back.
    SessionResumed {
        /// The session.
        session: SessionId,
        /// How its client has described it.
        label: String,
    },
    /// A user has taken or changed a snapshot, or set a schedule. Snapshots that a schedule takes or deletes cause no event.
    SnapshotsChanged {
        /// The name of the user.
        by: String,
        /// The directory.
        place: EventPlace,
        /// What was done.
        change: super::SnapshotEvent,
    },
}

/// How a new process of a storage node relates to earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartKind {
    /// The cluster did not know the node.
    Joined,
    /// The node has the same data directory as before.
    Restarted,
    /// The node has another data directory than before.
    NewStore,
}

impl Decision {
    /// Returns the file or directory that the decision names, so that the name can be hidden from a reader.
    pub fn place_mut(&mut self) -> Option<&mut EventPlace> {
        match self {
            Decision::GrantChanged { change: ChangedGrant { place, .. }, .. }
            | Decision::QuotaChanged { change: ChangedQuota { place, .. }, .. }
            | Decision::BucketCreated { place, .. }
            | Decision::BucketRemoved { place, .. }
            | Decision::BucketOwnerSet { place, .. }
            | Decision::Purged { place, .. }
            | Decision::SnapshotsChanged { place, .. }
            | Decision::ReferenceAbandoned { place, .. }
            | Decision::RedundancySet { place, .. } => Some(place),
            Decision::UserAdded { home: Some((place, _)), .. } => Some(place),
            _ => None,
        }
    }

    /// Counts `next` in this decision, if it does the same to further files. Otherwise, a change of many files would push all
    /// other events out of the log.
    pub fn absorb(&mut self, next: &Decision) -> bool {
        match (self, next) {
            (
                Decision::RedundancySet { by, copies, others, .. },
                Decision::RedundancySet { by: user, copies: number, .. },
            ) if by == user && copies == number => {
                *others += 1;
            }
            (
                Decision::Purged { by, place, is_prefix, files, bytes },
                Decision::Purged { by: user, place: name, is_prefix: kind, files: more, bytes: size },
            ) if (&*by, &*place, &*is_prefix) == (user, name, kind) => {
                (*files, *bytes) = (*files + more, bytes.saturating_add(*size));
            }
            (Decision::ReferenceAbandoned { by, others, .. }, Decision::ReferenceAbandoned { by: user, .. })
                if by == user =>
            {
                *others += 1;
            }
            _ => return false,
        }
        true
    }

    /// Returns the lowest format level whose builds can decode the decision.
    #[must_use]
    pub fn level(&self) -> FormatLevel {
        match self {
            Decision::Purged { .. }
            | Decision::ReferenceAbandoned { .. }
            | Decision::KeyAdmitted { .. }
            | Decision::UserChanged { .. }
            | Decision::BucketOwnerSet { .. }
            | Decision::SessionResumed { .. }
            | Decision::SnapshotsChanged { .. }
            | Decision::RevocationListSkipped { .. } => FormatLevel::SECOND,
            Decision::LeaderElected { .. }
            | Decision::MetadataNodeAdded { .. }
            | Decision::MetadataNodeRemoved { .. }
            | Decision::StorageNodeStarted { .. }
            | Decision::HealthChanged { .. }
            | Decision::ModeSet { .. }
            | Decision::DiskFailing { .. }
            | Decision::SettingsChanged { .. }
            | Decision::RepairBegan { .. }
            | Decision::RepairStuck { .. }
            | Decision::RepairEnded { .. }
            | Decision::RebalanceBegan
            | Decision::RebalanceEnded { .. }
            | Decision::MetadataRecovered { .. }
            | Decision::UnknownChunksDiscarded { .. }
            | Decision::KeyRevoked { .. }
            | Decision::RevocationsReturned { .. }
            | Decision::SessionEnded { .. }
            | Decision::UserAdded { .. }
            | Decision::UserRemoved { .. }
            | Decision::MembershipSet { .. }
            | Decision::GrantChanged { .. }
            | Decision::QuotaChanged { .. }
            | Decision::RedundancySet { .. }
            | Decision::AccessKeyCreated { .. }
            | Decision::AccessKeyRevoked { .. }
            | Decision::KeySecretExported { .. }
            | Decision::KeySecretImported { .. }
            | Decision::BucketCreated { .. }
            | Decision::BucketRemoved { .. }
            | Decision::BucketLimitSet { .. }
            | Decision::LevelRaised { .. }
            | Decision::Invited { .. }
            | Decision::InvitationRevoked { .. }
            | Decision::Joined { .. }
            | Decision::HostRemoved { .. }
            | Decision::IssuerSet { .. } => FormatLevel::FIRST,
        }
    }

    /// Removes what a build cannot decode whose newest format level is `level`.
    pub fn limit_to(&mut self, level: FormatLevel) {
        if let Decision::SettingsChanged { changes, .. } = self {
            changes.retain(|change| change.key.setting().level <= level);
        }
    }

    /// Returns the storage node that the decision is about, if any.
    #[must_use]
    pub fn storage_node(&self) -> Option<NodeId> {
        match self {
            Decision::StorageNodeStarted { node, .. }
            | Decision::HealthChanged { node, .. }
            | Decision::ModeSet { node, .. }
            | Decision::RevocationsReturned { node, .. }
            | Decision::RevocationListSkipped { node, .. }
            | Decision::DiskFailing { node, .. } => Some(*node),
            Decision::LeaderElected { .. }
            | Decision::MetadataNodeAdded { .. }
            | Decision::MetadataNodeRemoved { .. }
            | Decision::SettingsChanged { .. }
            | Decision::LevelRaised { .. }
            | Decision::Invited { .. }
            | Decision::InvitationRevoked { .. }
            | Decision::Joined { .. }
            | Decision::HostRemoved { .. }
            | Decision::IssuerSet { .. }
            | Decision::KeyAdmitted { .. }
            | Decision::KeyRevoked { .. }
            | Decision::RepairBegan { .. }
            | Decision::RepairStuck { .. }
            | Decision::RepairEnded { .. }
            | Decision::RebalanceBegan
            | Decision::RebalanceEnded { .. }
            | Decision::MetadataRecovered { .. }
            | Decision::SessionEnded { .. }
            | Decision::UserAdded { .. }
            | Decision::UserRemoved { .. }
            | Decision::MembershipSet { .. }
            | Decision::GrantChanged { .. }
            | Decision::QuotaChanged { .. }
            | Decision::RedundancySet { .. }
            | Decision::AccessKeyCreated { .. }
            | Decision::AccessKeyRevoked { .. }
            | Decision::KeySecretExported { .. }
            | Decision::KeySecretImported { .. }
            | Decision::BucketCreated { .. }
            | Decision::BucketRemoved { .. }
            | Decision::BucketLimitSet { .. }
            | Decision::Purged { .. }
            | Decision::ReferenceAbandoned { .. }
            | Decision::UserChanged { .. }
            | Decision::BucketOwnerSet { .. }
            | Decision::SessionResumed { .. }
            | Decision::SnapshotsChanged { .. }
            | Decision::UnknownChunksDiscarded { .. } => None,
        }
    }
}
