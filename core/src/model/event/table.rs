//! All types of events, in one table.
//!
//! A row has the event's name, its kind, its fields and its sentence, which is in the simple past.
//! The row order defines the stored format, so new rows go last.
//!
//! `@node` is the storage node that the event is about. The other fields also appear in JSON, in
//! the form that [`EventField`] gives them. Serde attributes in brackets apply only to JSON. The
//! doc comments become the manual's description of the JSON, so they address users.

use super::StartKind;
use super::field::{EventField, NodeLabel};
use crate::format::FormatLevel;
use crate::model::{
    AccessKeyId, BalanceState, BalanceSummary, ChangedGrant, ChangedQuota, EventPlace,
    HealthChange, HostDisk, InvitedRole, KeyHolder, NodeAddress, NodeMode, Principal, Quota,
    ReferenceRole, SnapshotEvent, UserSettings, UserSettingsReport, WaitReason,
};
use crate::placement::location::Location;
use crate::settings::SettingChange;
use crate::types::id::{History, KeyId, NodeId, NodeName, SessionId};
use crate::types::unit::{ByteCount, count, span};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::time::Duration;

/// Generates [`Decision`] and [`EventDetails`] from the event table.
macro_rules! events {
    ($(
        $(#[$doc:meta])+
        $name:ident($kind:ident) $({
            $(@$node:ident,)?
            $($(#[$field_doc:meta])* $field:ident: $type:ty $([$($json:tt)+])?,)*
        })? => $sentence:expr;
    )+) => {
        /// A decision of the metadata leader or of an operator.
        ///
        /// The metadata stores this type, so a change to it or to the type of a field changes the
        /// stored format. All fields are short, so that a page of events fits into a log entry.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[allow(missing_docs, reason = "a flattened field is documented at its JSON form")]
        pub enum Decision {$(
            $(#[$doc])+
            $name $({ $($node: NodeId,)? $($(#[$field_doc])* $field: $type,)* })?,
        )+}

        /// An event's type and fields in JSON. The enclosing report names the storage node, if any.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
        #[serde(tag = "type", rename_all = "snake_case")]
        #[allow(missing_docs, reason = "a flattened field is documented at its JSON form")]
        pub enum EventDetails {$(
            $(#[$doc])+
            #[doc = concat!("The kind is `", stringify!($kind), "`.")]
            $name $({
                $($(#[$field_doc])* $(#[serde($($json)+)])?
                $field: <$type as EventField>::Json,)*
            })?,
        )+}

        impl Decision {
            /// Returns the event's category, such as `repair`.
            #[must_use]
            pub fn kind(&self) -> &'static str {
                match self { $(Decision::$name { .. } => stringify!($kind),)+ }
            }

            /// Returns the storage node that the decision is about, if any.
            #[must_use]
            pub fn storage_node(&self) -> Option<NodeId> {
                match self {
                    $($($(Decision::$name { $node, .. } => Some(*$node),)?)?)+
                    _ => None,
                }
            }

            /// Returns the event's file or directory, so that its path can be hidden from users.
            pub fn place_mut(&mut self) -> Option<&mut EventPlace> {
                match self {$(
                    Decision::$name $({ $($field,)* .. })? => None $($(.or($field.place_mut()))*)?,
                )+}
            }

            /// Describes the event in one sentence. `disk` is its storage node's disk.
            #[must_use]
            pub fn sentence(&self, disk: Option<&HostDisk>) -> String {
                match self {$(
                    Decision::$name $({ $($node,)? $($field,)* })? => {
                        $($(let $node = NodeLabel { node: *$node, disk };)?)?
                        $sentence
                    }
                )+}
            }

            /// Returns the event's type and fields in JSON.
            #[must_use]
            pub fn details(&self) -> EventDetails {
                match self {$(
                    Decision::$name $({ $($field,)* .. })? => {
                        EventDetails::$name $({ $($field: $field.to_json(),)* })?
                    }
                )+}
            }
        }
    };
}

events! {
    /// A metadata node became the leader.
    LeaderElected(leader) {
        /// The metadata node.
        leader: NodeId,
        /// The Raft term.
        term: u64,
    } => format!("{} became the leader in term {term}", NodeName::metadata(*leader));

    /// An operator added a metadata node.
    MetadataNodeAdded(node) {
        /// The name of the operator.
        by: String,
        member: NodeAddress [flatten],
    } => format!("{by} added {} at {}", NodeName::metadata(member.node), member.address);

    /// An operator removed a metadata node.
    MetadataNodeRemoved(node) {
        /// The name of the operator.
        by: String,
        /// The metadata node.
        member: NodeId,
    } => format!("{by} removed {}", NodeName::metadata(*member));

    /// A storage node started and registered.
    StorageNodeStarted(node) {
        @node,
        /// `joined`, `restarted` or `new_store` (with another data directory).
        start: StartKind,
        /// Where the node listens.
        address: SocketAddr,
        location: Location [flatten],
    } => {
        let action = match start {
            StartKind::Joined => "joined",
            StartKind::Restarted => "started",
            StartKind::NewStore => "started with a different data directory",
        };
        format!("{} {action} at {address}, in {location}", node.with_both_names())
    };

    /// The state of a storage node changed.
    HealthChanged(health) {
        @node,
        change: HealthChange [flatten],
    } => format!("{node} was marked {}: {}", change.to, change.cause);

    /// An operator set the mode of a storage node.
    ModeSet(mode) {
        @node,
        /// The name of the operator.
        by: String,
        /// `active`, `maintenance`, `draining` or `removed`.
        mode: NodeMode,
    } => format!("{by} set {node} to {mode}");

    /// The leader began to drain a storage node because its disk is failing.
    DiskFailing(mode) {
        @node,
        /// Number of disk errors within a day.
        errors: u64 [rename = "disk_errors"],
    } => format!("{node} started draining after {errors} disk errors within a day");

    /// An operator changed settings.
    SettingsChanged(settings) {
        /// The name of the operator.
        by: String,
        /// The settings with their new values.
        changes: Vec<SettingChange> [rename = "settings"],
    } => {
        let assignment = |SettingChange { key, value }: &SettingChange| {
            format!("{key}={}", key.setting().shown(*value))
        };
        format!("{by} set {}", changes.iter().map(assignment).collect::<Vec<_>>().join(" "))
    };

    /// Repair found missing replicas.
    RepairBegan(repair) {
        /// Number of missing replicas.
        replicas: u64 [rename = "missing_copies"],
        /// The total size of the missing replicas.
        bytes: u64 [rename = "missing_bytes"],
    } => {
        let copies = count(*replicas, "missing copy", "missing copies");
        format!("repair found {copies} ({})", ByteCount(*bytes))
    };

    /// Repair is blocked for some chunks.
    RepairStuck(repair) {
        /// What the chunks are waiting for, as described in `status`.
        reason: WaitReason,
        /// Number of waiting chunks.
        chunks: u64,
    } => format!("repair stalled on {}: {reason}", count(*chunks, "chunk", "chunks"));

    /// Repair restored all missing replicas.
    RepairEnded(repair) {
        /// Number of replicas that were made.
        replicas: u64 [rename = "copies_made"],
        /// Time since the repair began.
        took: Duration [rename = "duration_ms"],
    } => {
        let copies = count(*replicas, "copy", "copies");
        format!("repair finished after creating {copies} in {}", span(*took))
    };

    /// Replicas began to move to emptier nodes or other failure domains.
    RebalanceBegan(rebalance)
        => "rebalancing started moving copies to emptier nodes or other failure domains".to_owned();

    /// Replicas stopped moving.
    RebalanceEnded(rebalance) {
        balance: BalanceSummary [flatten],
    } => {
        let outcome =
            if balance.state == BalanceState::Off { "was turned off" } else { "finished" };
        let moves = count(balance.moves, "move", "moves");
        format!("rebalancing {outcome} after {moves} ({})", ByteCount(balance.bytes))
    };

    /// The metadata was recovered, and later changes are lost.
    MetadataRecovered(recovery) {
        /// Number of files in the recovered metadata.
        files: u64,
        /// The number of the new metadata history. Each recovery starts one.
        history: History,
    } => format!(
        "the metadata was recovered with {}, as history {}; later changes were lost",
        count(*files, "file", "files"),
        history.number()
    );

    /// An operator ran `meta discard-unknown` to discard the chunks of files lost in a recovery.
    UnknownChunksDiscarded(recovery) {
        /// The name of the operator.
        by: String,
    } => format!("{by} discarded the chunks of files lost in metadata recoveries");

    /// An operator revoked a key.
    KeyRevoked(access) {
        /// The name of the operator.
        by: String,
        /// The id of the key, as in `certs show`.
        key: KeyId,
    } => format!("{by} revoked key {key}");

    /// A storage node returned revocations that a recovery had lost.
    RevocationsReturned(access) {
        @node,
        /// Number of revoked users, keys and nodes that were missing from the metadata.
        entries: u64 [rename = "revocations"],
    } => {
        let entries = count(*entries, "revocation", "revocations");
        format!("{node} restored {entries} lost in a recovery")
    };

    /// A mount's session ended while it had file locks or kept deleted files open.
    SessionEnded(session) {
        /// The id of the session.
        session: SessionId,
        /// The host and the mount point, as reported by the mount.
        label: String,
        /// The user who ended the session; null if the session expired.
        by: Option<String>,
    } => match by {
        Some(by) => format!("{by} ended session {session} ({label:?}) and released its locks"),
        None => format!("session {session} ({label:?}) expired and lost its locks"),
    };

    /// An administrator added a user.
    UserAdded(access) {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        home: Option<(EventPlace, Quota)> [flatten],
    } => match home {
        Some((place, quota)) => {
            format!("{by} added the user {user} with full access to {place}; quota: {quota}")
        }
        None => format!("{by} added the user {user}"),
    };

    /// An administrator removed a user.
    UserRemoved(access) {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
    } => format!("{by} removed the user {user}");

    /// An administrator added or removed a group member.
    MembershipSet(access) {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        /// The name of the group.
        group: String,
        /// True if the user is a member now.
        is_member: bool [rename = "member"],
    } => if *is_member {
        format!("{by} added {user} to the group {group}")
    } else {
        format!("{by} removed {user} from the group {group}")
    };

    /// A grant was made, changed or removed.
    GrantChanged(access) {
        /// The user who changed the grant.
        by: String,
        principal: Principal [flatten],
        change: ChangedGrant [flatten],
    } => {
        let ChangedGrant { place, before, after } = change;
        format!("{by} changed the access for {principal} on {place} from {before} to {after}")
    };

    /// A quota was set, changed or removed.
    QuotaChanged(quota) {
        /// The user who changed the quota.
        by: String,
        change: ChangedQuota [flatten],
    } => {
        let ChangedQuota { place, before, after } = change;
        format!("{by} changed the quota on {place} from {before} to {after}")
    };

    /// A user changed the replication of a file or directory.
    RedundancySet(redundancy) {
        /// The user who changed the replication.
        by: String,
        /// The file or directory, or `#` and its id if you are not allowed to list it.
        place: EventPlace [rename = "name"],
        /// The new number of replicas.
        copies: u8,
        /// Number of other files that this user set to the same replication right afterwards.
        others: u64,
    } => {
        let copies = count((*copies).into(), "copy", "copies");
        format!("{by} set {place}{} to {copies}", and_others(*others, "other path", "other paths"))
    };

    /// An access key was created or imported.
    AccessKeyCreated(access) {
        /// The user who created the key.
        by: String,
        /// The id of the key.
        id: AccessKeyId [rename = "access_key_id"],
        /// The user whose rights the key has.
        user: String,
        /// True if the key was imported from another system.
        is_imported: bool [rename = "imported"],
    } => {
        let action = if *is_imported { "imported" } else { "created" };
        match id.device_name() {
            Some(device) => format!("{by} {action} a password for {user}'s drive on {device}"),
            None => format!("{by} {action} the access key {id} for {user}"),
        }
    };

    /// An access key was revoked.
    AccessKeyRevoked(access) {
        /// The user who revoked the key.
        by: String,
        /// The id of the key.
        id: AccessKeyId [rename = "access_key_id"],
        /// The user whose rights the key had.
        user: String,
    } => match id.device_name() {
        Some(device) => format!("{by} revoked the password of {user}'s drive on {device}"),
        None => format!("{by} revoked {user}'s access key {id}"),
    };

    /// An administrator exported the master secret of all access keys.
    KeySecretExported(access) {
        /// The name of the administrator.
        by: String,
    } => format!("{by} exported the secret for all access keys");

    /// An administrator imported the master secret of all access keys after a recovery.
    KeySecretImported(access) {
        /// The name of the administrator.
        by: String,
    } => format!("{by} imported the secret for all access keys");

    /// A bucket was created, or a directory became one.
    BucketCreated(bucket) {
        /// The user who created the bucket.
        by: String,
        /// The bucket, or `#` and the id of its directory if you are not allowed to list it.
        place: EventPlace [rename = "bucket"],
        /// The user who owns the bucket.
        owner: String,
    } => format!("{by} created the bucket {place} for {owner}");

    /// A bucket was removed.
    BucketRemoved(bucket) {
        /// The user who removed the bucket.
        by: String,
        /// The bucket, or `#` and the id of its directory if you are not allowed to list it.
        place: EventPlace [rename = "bucket"],
    } => format!("{by} removed the bucket {place}");

    /// An administrator set how many buckets a user may own.
    BucketLimitSet(access) {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        /// The number of buckets.
        buckets: u32,
    } => format!("{by} allowed {user} to own {}", count((*buckets).into(), "bucket", "buckets"));

    /// An operator finalized an upgrade.
    LevelRaised(settings) {
        /// The name of the operator.
        by: String,
        /// The new format level.
        level: FormatLevel,
    } => format!("{by} raised the format level to {level}");

    /// An administrator created an invitation.
    Invited(access) {
        /// The name of the administrator.
        by: String,
        /// The id of the invitation.
        invitation: KeyId,
        /// The role that the invitation grants, such as `storage` or `user alice`.
        role: InvitedRole,
        /// Number of times that the invitation can be used.
        uses: u32,
    } => {
        let uses = count((*uses).into(), "use", "uses");
        format!("{by} created the invitation {invitation} for {role}, valid for {uses}")
    };

    /// An administrator revoked an invitation.
    InvitationRevoked(access) {
        /// The name of the administrator.
        by: String,
        /// The id of the invitation.
        invitation: KeyId,
    } => format!("{by} revoked the invitation {invitation}");

    /// A user or host joined, or a host added disks.
    Joined(access) {
        /// The user or host, such as `client alice` or `host oak`.
        holder: KeyHolder,
        /// The id of the holder's key.
        key: KeyId,
        /// Number of new nodes.
        nodes: u32,
        /// The id of the invitation; null if a host added disks, or if the recovery key was used.
        invitation: Option<KeyId>,
    } => {
        let node_count = count((*nodes).into(), "node", "nodes");
        match (invitation, nodes) {
            (None, 0) => format!("{holder} joined with key {key}, using the recovery key"),
            (None, _) => format!("{holder} added {node_count}"),
            (Some(id), 0) => format!("{holder} joined with key {key}, using invitation {id}"),
            (Some(id), _) => format!("{holder} joined with {node_count}, using invitation {id}"),
        }
    };

    /// A host was removed, and its keys were revoked.
    HostRemoved(node) {
        /// The name of the administrator, or the host itself.
        by: String,
        /// The name of the host.
        host: String,
    } => format!("{by} removed the host {host} and revoked its keys");

    /// An administrator gave the cluster a new key to sign certificates with.
    IssuerSet(access) {
        /// The name of the administrator.
        by: String,
        /// The id of the key.
        key: KeyId,
    } => format!("{by} set the cluster's signing key to {key}");

    /// Deleted files were purged, and can no longer be restored.
    Purged(purge) {
        /// The user who purged the files.
        by: String,
        /// The name or prefix of the files, or `#` and an id if you are not allowed to list it.
        place: EventPlace [rename = "name"],
        /// True if the name is a prefix.
        is_prefix: bool [rename = "prefix"],
        /// Number of files and versions.
        files: u64,
        /// The total size of the files and versions.
        bytes: u64,
    } => {
        let files = count(*files, "file", "files");
        let summary = format!("{by} purged {files} ({})", ByteCount(*bytes));
        match &place.name {
            None => summary,
            Some(name) if name.is_empty() => format!("{summary} across the whole cluster"),
            Some(name) if *is_prefix => format!("{summary} whose names start with {name}"),
            Some(name) => format!("{summary} named {name}"),
        }
    };

    /// An administrator abandoned a file, version or other reference whose bytes are lost.
    ReferenceAbandoned(redundancy) {
        /// The name of the administrator.
        by: String,
        /// The file, or `#` and its id if you are not allowed to list it.
        place: EventPlace [rename = "name"],
        /// Which version, part or upload of the file was lost, as text. Empty for the file itself.
        role: ReferenceRole [rename = "reference"],
        /// Number of other references that were abandoned right after this one.
        others: u64,
    } => {
        let others = and_others(*others, "other", "others");
        format!("{by} abandoned {place}{}{others} as lost", role.suffix())
    };

    /// An administrator made the cluster accept a key that it did not know.
    KeyAdmitted(access) {
        /// The name of the administrator.
        by: String,
        /// The id of the key.
        key: KeyId,
        /// The key's holder, such as `client alice`.
        holder: KeyHolder,
    } => format!("{by} admitted key {key} for {holder}");

    /// After a recovery, an administrator stopped waiting for a storage node's revocation list.
    RevocationListSkipped(access) {
        @node,
        /// The name of the administrator.
        by: String,
    } => format!("{by} stopped waiting for the revocation list from {node}");

    /// An administrator changed a user's settings.
    UserChanged(access) {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        /// All settings after the change.
        settings: UserSettings,
    } => {
        let settings = UserSettingsReport::from(*settings).phrase();
        format!("{by} changed {user}'s settings: {settings}")
    };

    /// An administrator transferred a bucket to another user.
    BucketOwnerSet(bucket) {
        /// The name of the administrator.
        by: String,
        /// The bucket, or `#` and the id of its directory if you are not allowed to list it.
        place: EventPlace [rename = "bucket"],
        /// The name of the new owner.
        owner: String,
    } => format!("{by} transferred the bucket {place} to {owner}");

    /// A mount resumed its expired session and regained its locks.
    SessionResumed(session) {
        /// The id of the session.
        session: SessionId,
        /// The host and the mount point, as reported by the mount.
        label: String,
    } => format!("session {session} ({label:?}) got its locks back");

    /// A user took, deleted, held or released a snapshot, or set a schedule.
    ///
    /// Snapshots that a schedule takes or deletes cause no event.
    SnapshotsChanged(snapshot) {
        /// The user who made the change.
        by: String,
        /// The directory.
        place: EventPlace [rename = "directory"],
        /// What was done, as text.
        change: SnapshotEvent,
    } => format!("{by} {change} {} {place}", change.preposition());

    /// A mount did not return its delegation in time, and lost it.
    DelegationRevoked(session) {
        /// The mount's user.
        user: String,
        /// The directory with which the delegation began.
        place: EventPlace [rename = "directory"],
    } => format!("{user}'s mount did not return its delegation for {place} in time and lost it");

    /// A mount could not store changes that it had acknowledged.
    QueueStopped(session) {
        /// The mount's user.
        user: String,
        /// The uid on the mount's host that made the first of the changes.
        local_user: u32,
        /// Number of changes that were not stored.
        changes: u32,
        /// Number of files that the mount saved on its local disk.
        saved_files: u32,
        /// The reason, as reported by the mount.
        reason: String,
    } => format!(
        "{user}'s mount could not store changes made by uid {local_user} (changes: {changes}, \
         files saved on its disk: {saved_files}): {reason:?}"
    );

    /// A mount could not lock an SQLite database's `-shm` file, which another mount uses.
    WalIndexRefused(session) {
        /// The user of the mount that was refused.
        user: String,
        /// The `-shm` file.
        place: EventPlace [rename = "file"],
        /// The id of the session that has locked the file.
        session: SessionId,
        /// That session's host and mount point, as reported by its mount.
        label: String,
    } => format!(
        "{user}'s mount could not lock {place}, which session {session} ({label:?}) uses: \
         only one mount at a time can open an SQLite database in WAL mode"
    );

    /// A user's mounts kept other clients waiting, and all of them are slower for two minutes.
    UserBanned(session) {
        /// The user.
        user: String,
        /// What the mounts do not get: `read leases` or `delegations`.
        withheld: String,
    } => format!("{user}'s mounts kept other clients waiting and were denied {withheld} for a while");

    /// Storage nodes ran so low on space that the trash may be freed early.
    TrashAtRisk(purge)
        => "storage nodes ran low on space, so deleted files may be freed early".to_owned();

    /// The oldest deleted files were freed early to make space. One event covers up to a day.
    TrashFreedEarly(purge) {
        /// Number of files and versions.
        files: u64,
        /// The total size of the files and versions.
        bytes: u64,
    } => format!(
        "the leader freed {} ({}) early, because storage nodes were low on space",
        count(*files, "deleted file", "deleted files"),
        ByteCount(*bytes)
    );

    /// An administrator added an identity provider, or changed its settings.
    ProviderSet(access) {
        /// The name of the administrator.
        by: String,
        /// The provider's issuer.
        issuer: String,
    } => format!("{by} set up sign-on with {issuer}");

    /// An administrator removed an identity provider.
    ProviderRemoved(access) {
        /// The name of the administrator.
        by: String,
        /// The provider's issuer.
        issuer: String,
    } => format!("{by} removed the provider {issuer}");

    /// An administrator bound a user to a person at a provider, or removed the binding.
    UserBound(access) {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        /// The subject and the issuer, as text; null if the user is now a local one.
        identity: Option<String>,
    } => match identity {
        Some(identity) => format!("{by} bound {user} to {identity}"),
        None => format!("{by} made {user} a local user"),
    };

    /// A user's credentials paused, because the user had not signed in for too long.
    UserPaused(access) {
        /// The name of the user.
        user: String,
    } => format!("{user} was paused until the next sign-in");

    /// An administrator gave a user a new password for the console, or removed it.
    PasswordSet(access) {
        /// The name of the administrator.
        by: String,
        /// The name of the user.
        user: String,
        /// True if the user no longer has a password.
        is_removed: bool,
    } => format!("{by} {} the password of {user}", if *is_removed { "removed" } else { "set" });

    /// A journal was replayed without some of its records, so synced writes may be lost.
    JournalIncomplete(session) {
        /// The user of the mount that wrote the journal.
        user: String,
        /// The file.
        place: EventPlace [rename = "file"],
    } => format!("{place} may lack the last writes that {user}'s mount synced to its journal");

    /// A share link was created.
    LinkCreated(access) {
        /// The user who made it.
        by: String,
        /// The id of the link.
        id: String [rename = "link_id"],
        /// What it shares.
        place: EventPlace [rename = "file"],
        /// True if it takes uploads instead of giving downloads.
        is_drop_box: bool,
    } => format!("{by} created the {} {id} for {place}", if *is_drop_box { "drop box" } else { "link" });

    /// A share link was revoked.
    LinkRevoked(access) {
        /// The user who revoked it.
        by: String,
        /// The id of the link.
        id: String [rename = "link_id"],
        /// The user who made it.
        user: String,
    } => format!("{by} revoked {user}'s link {id}");
}

/// Returns a phrase such as ` and 2 others`, or nothing if there are none.
fn and_others(others: u64, singular: &str, plural: &str) -> String {
    if others == 0 { String::new() } else { format!(" and {}", count(others, singular, plural)) }
}
