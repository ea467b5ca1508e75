//! The machine-readable fields of each type of event.

use crate::operator::report::UserSettingsReport;
use crate::operator::report::access::right_words;
use dfs_core::id::NodeName;
use dfs_core::liveness::HealthCause;
use dfs_core::settings::SettingChange;
use dfs_core::time::whole_milliseconds;
use dfs_core::wire::metadata::{Decision, StartKind};
use schemars::JsonSchema;
use serde::Serialize;
use std::net::SocketAddr;

/// An event's type and fields. The enclosing report names the storage node, if any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum EventDetails {
    /// A metadata node became the leader. The kind is `leader`.
    LeaderElected {
        /// The name of the metadata node.
        leader: String,
        /// The Raft term.
        term: u64,
    },
    /// An operator added a metadata node. The kind is `node`.
    MetadataNodeAdded {
        /// The name in the operator's certificate.
        by: String,
        /// The name of the metadata node.
        member: String,
        /// Where the node listens.
        address: SocketAddr,
    },
    /// An operator removed a metadata node. The kind is `node`.
    MetadataNodeRemoved {
        /// The name in the operator's certificate.
        by: String,
        /// The name of the metadata node.
        member: String,
    },
    /// A storage node started and registered. The kind is `node`.
    StorageNodeStarted {
        /// `joined`, `restarted` or `new_store` (with another data directory).
        start: &'static str,
        /// Where the node listens.
        address: SocketAddr,
        /// The name of the zone, or empty.
        zone: String,
        /// The name of the rack, or empty.
        rack: String,
        /// The name of the host.
        host: String,
    },
    /// The state of a storage node changed. The kind is `health`.
    HealthChanged {
        /// The old state.
        from: String,
        /// The new state.
        to: String,
        /// `heartbeat`, `shutdown`, `silence` or `never_heard` (by this leader).
        evidence: &'static str,
        /// Time without a heartbeat, if the evidence is `silence` or `never_heard`.
        silent_ms: Option<u64>,
    },
    /// An operator set the mode of a storage node. The kind is `mode`.
    ModeSet {
        /// The name in the operator's certificate.
        by: String,
        /// `active`, `maintenance`, `draining` or `removed`.
        mode: String,
    },
    /// The leader began to drain a storage node because its disk is failing. The kind is `mode`.
    DiskFailing {
        /// Number of disk errors within a day.
        disk_errors: u64,
    },
    /// An operator changed settings. The kind is `settings`.
    SettingsChanged {
        /// The name in the operator's certificate.
        by: String,
        /// The settings with their new values.
        settings: Vec<SettingValue>,
    },
    /// An operator revoked a key. The kind is `access`.
    KeyRevoked {
        /// The name in the operator's certificate.
        by: String,
        /// The id of the key, as in `certs show`.
        key: String,
    },
    /// An administrator made the cluster accept a key that it did not know. The kind is `access`.
    KeyAdmitted {
        /// The name of the administrator.
        by: String,
        /// The id of the key.
        key: String,
        /// The key's holder, such as `client alice`.
        holder: String,
    },
    /// After a recovery, an administrator stopped waiting for the revocation list of a storage
    /// node. The kind is `access`.
    RevocationListSkipped {
        /// The name of the administrator.
        by: String,
    },
    /// A storage node returned revocations that a recovery had lost. The kind is `access`.
    RevocationsReturned {
        /// Number of revoked users, keys and nodes that were missing from the metadata.
        revocations: u64,
    },
    /// Repair found missing replicas. The kind is `repair`.
    RepairBegan {
        /// Number of missing replicas.
        missing_copies: u64,
        /// The total size of the missing replicas.
        missing_bytes: u64,
    },
    /// Repair is blocked for some chunks. The kind is `repair`.
    RepairStuck {
        /// What the chunks are waiting for, as described in `status`.
        reason: String,
        /// Number of waiting chunks.
        chunks: u64,
    },
    /// Repair restored all missing replicas. The kind is `repair`.
    RepairEnded {
        /// Number of replicas that were made.
        copies_made: u64,
        /// Time since the repair began.
        duration_ms: u64,
    },
    /// Replicas began to move to emptier nodes or other failure domains. The kind is `rebalance`.
    RebalanceBegan,
    /// Replicas stopped moving. The kind is `rebalance`.
    RebalanceEnded {
        /// `balanced` or `off`.
        state: &'static str,
        /// Number of replicas that were moved.
        moves: u64,
        /// The total size of the moved replicas.
        bytes: u64,
    },
    /// The metadata was recovered, and later changes are lost. The kind is `recovery`.
    MetadataRecovered {
        /// Number of files in the recovered metadata.
        files: u64,
        /// The number of the new metadata history. Each recovery starts one.
        history: u64,
    },
    /// A mount's session ended, and the mount lost its locks. The kind is `session`.
    SessionEnded {
        /// The id of the session.
        session: u64,
        /// The host and the mount point, as reported by the mount.
        label: String,
        /// The operator who ended the session; null if the session expired.
        by: Option<String>,
    },
    /// A mount resumed its expired session and regained its locks. The kind is `session`.
    SessionResumed {
        /// The id of the session.
        session: u64,
        /// The host and the mount point, as reported by the mount.
        label: String,
    },
    /// A mount did not return its delegation in time, and lost it. The kind is `session`.
    DelegationRevoked {
        /// The mount's user.
        user: String,
        /// The directory with which the delegation began.
        directory: String,
    },
    /// A mount with `--write-back` could not store some changes. The kind is `session`.
    QueueStopped {
        /// The mount's user.
        user: String,
        /// The uid on the mount's host that made the first of the changes.
        local_user: u32,
        /// The number of changes that were not stored.
        changes: u32,
        /// The number of files that the mount saved on its local disk.
        saved_files: u32,
        /// The reason, as reported by the mount.
        reason: String,
    },
    /// A user took, deleted, held or released a snapshot, or set a schedule. The kind is
    /// `snapshot`.
    SnapshotsChanged {
        /// The user who made the change.
        by: String,
        /// The directory.
        directory: String,
        /// What was done, as text.
        change: String,
    },
    /// An operator ran `meta discard-unknown` to discard the chunks of files lost in a recovery.
    /// The kind is `recovery`.
    UnknownChunksDiscarded {
        /// The name in the operator's certificate.
        by: String,
    },
    /// An operator finalized an upgrade. The kind is `settings`.
    LevelRaised {
        /// The name in the operator's certificate.
        by: String,
        /// The new format level.
        level: u16,
    },
    /// An administrator created an invitation. The kind is `access`.
    Invited {
        /// The name of the administrator.
        by: String,
        /// The id of the invitation.
        invitation: String,
        /// The role that the invitation grants, such as `storage` or `user alice`.
        role: String,
        /// Number of times that the invitation can be used.
        uses: u32,
    },
    /// An administrator revoked an invitation. The kind is `access`.
    InvitationRevoked {
        /// The name of the administrator.
        by: String,
        /// The id of the invitation.
        invitation: String,
    },
    /// A user or host joined, or a host added disks. The kind is `access`.
    Joined {
        /// The user or host, such as `client alice` or `host oak`.
        holder: String,
        /// The id of the holder's key.
        key: String,
        /// Number of new nodes.
        nodes: u32,
        /// The id of the invitation, if one was used.
        invitation: Option<String>,
    },
    /// A host was removed. The kind is `node`.
    HostRemoved {
        /// The name of the user or host that requested the removal.
        by: String,
        /// The name of the host.
        host: String,
    },
    /// An administrator gave the cluster a new key to sign certificates with. The kind is `access`.
    IssuerSet {
        /// The name of the administrator.
        by: String,
        /// The id of the key.
        key: String,
    },
    /// An administrator added a user. The kind is `access`.
    UserAdded {
        /// The name in the administrator's certificate.
        by: String,
        /// The name of the user.
        user: String,
        /// The user's home directory, or `#` and its id if you are not allowed to list it.
        home: Option<String>,
        /// The home directory's quota.
        quota_bytes: Option<u64>,
    },
    /// An administrator removed a user. The kind is `access`.
    UserRemoved {
        /// The name in the administrator's certificate.
        by: String,
        /// The name of the user.
        user: String,
    },
    /// An administrator added or removed a group member. The kind is `access`.
    MembershipSet {
        /// The name in the administrator's certificate.
        by: String,
        /// The name of the user.
        user: String,
        /// The name of the group.
        group: String,
        /// True if the user is a member now.
        member: bool,
    },
    /// A grant was made, changed or removed. The kind is `access`.
    GrantChanged {
        /// The user who changed the grant.
        by: String,
        /// The name of the directory, or `#` and its id if you are not allowed to list it.
        directory: String,
        /// `user` or `group`.
        grantee_kind: &'static str,
        /// The user or group that the grant applies to.
        grantee: String,
        /// The rights before the change.
        rights_before: Vec<&'static str>,
        /// The rights after the change.
        rights: Vec<&'static str>,
    },
    /// A quota was set, changed or removed. The kind is `quota`.
    QuotaChanged {
        /// The user who changed the quota.
        by: String,
        /// The name of the directory, or `#` and its id if you are not allowed to list it.
        directory: String,
        /// The new limit on stored bytes.
        quota_bytes: Option<u64>,
        /// The new limit on files and directories.
        quota_files: Option<u64>,
    },
    /// A user changed the replication of a file or directory. The kind is `redundancy`.
    RedundancySet {
        /// The user who changed the replication.
        by: String,
        /// The name of the file or directory, or `#` and its id if you are not allowed to list it.
        name: String,
        /// The new number of replicas.
        copies: u8,
        /// Number of other files that this user set to the same replication within a second.
        others: u64,
    },
    /// An access key was created or imported. The kind is `access`.
    AccessKeyCreated {
        /// The user who created the key.
        by: String,
        /// The id of the key.
        access_key_id: String,
        /// The user whose rights the key has.
        user: String,
        /// True if the key was imported from another system.
        imported: bool,
    },
    /// An access key was revoked. The kind is `access`.
    AccessKeyRevoked {
        /// The user who revoked the key.
        by: String,
        /// The id of the key.
        access_key_id: String,
        /// The user whose rights the key had.
        user: String,
    },
    /// An administrator exported the master secret of all access keys. The kind is `access`.
    KeySecretExported {
        /// The name in the administrator's certificate.
        by: String,
    },
    /// An administrator imported the master secret of all access keys after a recovery. The kind is
    /// `access`.
    KeySecretImported {
        /// The name in the administrator's certificate.
        by: String,
    },
    /// A bucket was created, or a directory became one. The kind is `bucket`.
    BucketCreated {
        /// The user who created the bucket.
        by: String,
        /// The name of the bucket, or `#` and the id of its directory if you are not allowed to
        /// list it.
        bucket: String,
        /// The user who owns the bucket.
        owner: String,
    },
    /// A bucket was removed. The kind is `bucket`.
    BucketRemoved {
        /// The user who removed the bucket.
        by: String,
        /// The name of the bucket, or `#` and the id of its directory if you are not allowed to
        /// list it.
        bucket: String,
    },
    /// An administrator set how many buckets a user may own. The kind is `access`.
    BucketLimitSet {
        /// The name in the administrator's certificate.
        by: String,
        /// The name of the user.
        user: String,
        /// The number of buckets.
        buckets: u32,
    },
    /// An administrator changed a user's settings. The kind is `access`.
    UserChanged {
        /// The name in the administrator's certificate.
        by: String,
        /// The name of the user.
        user: String,
        /// All settings after the change.
        settings: UserSettingsReport,
    },
    /// An administrator transferred a bucket to another user. The kind is `bucket`.
    BucketOwnerSet {
        /// The name in the administrator's certificate.
        by: String,
        /// The name of the bucket.
        bucket: String,
        /// The name of the new owner.
        owner: String,
    },
    /// An administrator abandoned a file, version or other reference whose bytes are lost. The kind
    /// is `redundancy`.
    #[serde(rename = "keeper_given_up")]
    ReferenceAbandoned {
        /// The name of the administrator.
        by: String,
        /// The reference's name, with its version or part; absent if you are not allowed to list
        /// it.
        name: Option<String>,
        /// Number of other references that were abandoned right after this one.
        others: u64,
    },
    /// Deleted files were purged. The kind is `purge`.
    Purged {
        /// The user who purged the files.
        by: String,
        /// The name or name prefix of the purged files; absent if you are not allowed to list it.
        name: Option<String>,
        /// True if `name` is a prefix.
        prefix: bool,
        /// Number of files and versions.
        files: u64,
        /// The total size of the purged files and versions.
        bytes: u64,
    },
}

/// A setting with its new value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SettingValue {
    /// The name of the setting, as in `settings show`.
    pub key: &'static str,
    /// The value, in the unit of the setting.
    pub value: u64,
}

impl From<&Decision> for EventDetails {
    fn from(decision: &Decision) -> EventDetails {
        let metadata = |node| NodeName::metadata(node).to_string();

        match decision.clone() {
            Decision::LeaderElected { leader, term } => {
                EventDetails::LeaderElected { leader: metadata(leader), term }
            }
            Decision::MetadataNodeAdded { by, member } => EventDetails::MetadataNodeAdded {
                by,
                member: metadata(member.node),
                address: member.address,
            },
            Decision::MetadataNodeRemoved { by, member } => {
                EventDetails::MetadataNodeRemoved { by, member: metadata(member) }
            }
            Decision::StorageNodeStarted { start, address, location, .. } => {
                let start = match start {
                    StartKind::Joined => "joined",
                    StartKind::Restarted => "restarted",
                    StartKind::NewStore => "new_store",
                };
                EventDetails::StorageNodeStarted {
                    start,
                    address,
                    zone: location.zone,
                    rack: location.rack,
                    host: location.host,
                }
            }
            Decision::HealthChanged { change, .. } => {
                let (evidence, silent_ms) = match change.cause {
                    HealthCause::Heartbeat { .. } => ("heartbeat", None),
                    HealthCause::Silence { silent_ms } => ("silence", Some(silent_ms)),
                    HealthCause::NeverHeard { listened_ms } => ("never_heard", Some(listened_ms)),
                    HealthCause::Leaving => ("shutdown", None),
                };
                let from = change.from.to_string();
                let to = change.to.to_string();
                EventDetails::HealthChanged { from, to, evidence, silent_ms }
            }
            Decision::ModeSet { by, mode, .. } => {
                EventDetails::ModeSet { by, mode: mode.to_string() }
            }
            Decision::DiskFailing { errors, .. } => {
                EventDetails::DiskFailing { disk_errors: errors }
            }
            Decision::SettingsChanged { by, changes } => {
                let setting =
                    |SettingChange { key, value }| SettingValue { key: key.setting().name, value };
                EventDetails::SettingsChanged {
                    by,
                    settings: changes.into_iter().map(setting).collect(),
                }
            }
            Decision::KeyRevoked { by, key } => {
                EventDetails::KeyRevoked { by, key: key.to_string() }
            }
            Decision::KeyAdmitted { by, key, holder } => {
                EventDetails::KeyAdmitted { by, key: key.to_string(), holder: holder.to_string() }
            }
            Decision::RevocationListSkipped { by, .. } => {
                EventDetails::RevocationListSkipped { by }
            }
            Decision::RevocationsReturned { entries, .. } => {
                EventDetails::RevocationsReturned { revocations: entries }
            }
            Decision::RepairBegan { replicas, bytes } => {
                EventDetails::RepairBegan { missing_copies: replicas, missing_bytes: bytes }
            }
            Decision::RepairStuck { reason, chunks } => {
                EventDetails::RepairStuck { reason: reason.to_string(), chunks }
            }
            Decision::RepairEnded { replicas, took } => EventDetails::RepairEnded {
                copies_made: replicas,
                duration_ms: whole_milliseconds(took),
            },
            Decision::RebalanceBegan => EventDetails::RebalanceBegan,
            Decision::RebalanceEnded { balance } => EventDetails::RebalanceEnded {
                state: balance.state.word(),
                moves: balance.moves,
                bytes: balance.bytes,
            },
            Decision::MetadataRecovered { files, history } => {
                EventDetails::MetadataRecovered { files, history: history.number() }
            }
            Decision::SessionEnded { session, label, by } => {
                EventDetails::SessionEnded { session: session.0, label, by }
            }
            Decision::UserAdded { by, user, home } => {
                let (home, quota) = home.map(|(place, quota)| (place.to_string(), quota)).unzip();
                EventDetails::UserAdded {
                    by,
                    user,
                    home,
                    quota_bytes: quota.and_then(|quota| quota.bytes),
                }
            }
            Decision::UserRemoved { by, user } => EventDetails::UserRemoved { by, user },
            Decision::MembershipSet { by, user, group, is_member } => {
                EventDetails::MembershipSet { by, user, group, member: is_member }
            }
            Decision::GrantChanged { by, principal, change } => EventDetails::GrantChanged {
                by,
                directory: change.place.to_string(),
                grantee_kind: principal.kind(),
                grantee: principal.name().to_owned(),
                rights_before: right_words(change.before),
                rights: right_words(change.after),
            },
            Decision::QuotaChanged { by, change } => EventDetails::QuotaChanged {
                by,
                directory: change.place.to_string(),
                quota_bytes: change.after.bytes,
                quota_files: change.after.files,
            },
            Decision::RedundancySet { by, place, copies, others } => {
                EventDetails::RedundancySet { by, name: place.to_string(), copies, others }
            }
            Decision::AccessKeyCreated { by, id, user, is_imported } => {
                EventDetails::AccessKeyCreated {
                    by,
                    access_key_id: id.to_string(),
                    user,
                    imported: is_imported,
                }
            }
            Decision::AccessKeyRevoked { by, id, user } => {
                EventDetails::AccessKeyRevoked { by, access_key_id: id.to_string(), user }
            }
            Decision::Purged { by, place, is_prefix, files, bytes } => EventDetails::Purged {
                by,
                name: place.name.map(|name| name.to_string()),
                prefix: is_prefix,
                files,
                bytes,
            },
            Decision::ReferenceAbandoned { by, place, role, others } => {
                EventDetails::ReferenceAbandoned {
                    by,
                    name: place.name.map(|name| format!("{name}{}", role.suffix())),
                    others,
                }
            }
            Decision::SessionResumed { session, label } => {
                EventDetails::SessionResumed { session: session.0, label }
            }
            Decision::DelegationRevoked { user, place } => {
                EventDetails::DelegationRevoked { user, directory: place.to_string() }
            }
            Decision::QueueStopped { user, local_user, changes, saved_files, reason } => {
                EventDetails::QueueStopped { user, local_user, changes, saved_files, reason }
            }
            Decision::SnapshotsChanged { by, place, change } => EventDetails::SnapshotsChanged {
                by,
                directory: place.to_string(),
                change: change.to_string(),
            },
            Decision::KeySecretExported { by } => EventDetails::KeySecretExported { by },
            Decision::KeySecretImported { by } => EventDetails::KeySecretImported { by },
            Decision::BucketCreated { by, place, owner } => {
                EventDetails::BucketCreated { by, bucket: place.to_string(), owner }
            }
            Decision::BucketRemoved { by, place } => {
                EventDetails::BucketRemoved { by, bucket: place.to_string() }
            }
            Decision::BucketOwnerSet { by, place, owner } => {
                EventDetails::BucketOwnerSet { by, bucket: place.to_string(), owner }
            }
            Decision::UserChanged { by, user, settings } => {
                EventDetails::UserChanged { by, user, settings: settings.into() }
            }
            Decision::BucketLimitSet { by, user, buckets } => {
                EventDetails::BucketLimitSet { by, user, buckets }
            }
            Decision::Invited { by, invitation, role, uses } => EventDetails::Invited {
                by,
                invitation: invitation.to_string(),
                role: role.to_string(),
                uses,
            },
            Decision::InvitationRevoked { by, invitation } => {
                EventDetails::InvitationRevoked { by, invitation: invitation.to_string() }
            }
            Decision::Joined { holder, key, nodes, invitation } => {
                let invitation = invitation.map(|id| id.to_string());
                EventDetails::Joined {
                    holder: holder.to_string(),
                    key: key.to_string(),
                    nodes,
                    invitation,
                }
            }
            Decision::HostRemoved { by, host } => EventDetails::HostRemoved { by, host },
            Decision::IssuerSet { by, key } => EventDetails::IssuerSet { by, key: key.to_string() },
            Decision::LevelRaised { by, level } => EventDetails::LevelRaised { by, level: level.0 },
            Decision::UnknownChunksDiscarded { by } => EventDetails::UnknownChunksDiscarded { by },
        }
    }
}
