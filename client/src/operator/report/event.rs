//! The report about an event. The cluster stores typed events, which this module formats.

mod details;
mod disk_labels;

pub use details::{EventDetails, SettingValue};
pub use disk_labels::DiskLabels;

use super::timestamp::rfc3339;
use dfs_core::host::HostDisk;
use dfs_core::id::NodeName;
use dfs_core::repair::BalanceState;
use dfs_core::settings::SettingChange;
use dfs_core::unit::{ByteCount, count};
use dfs_core::wire::metadata::{ChangedGrant, ChangedQuota, Decision, Event, StartKind};
use schemars::JsonSchema;
use serde::Serialize;

/// A decision of the metadata leader or of an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct EventReport {
    /// The event's position in the event log.
    pub number: u64,
    /// When the decision was made, in RFC 3339 format.
    pub time: String,
    /// What the event is about: `leader`, `node`, `health`, `mode`, `settings`, `repair`,
    /// `rebalance`, `recovery`, `session`, `snapshot`, `access`, `bucket`, `quota`, `purge` or
    /// `redundancy`.
    pub kind: &'static str,
    /// The storage node that the event is about.
    pub node: Option<String>,
    /// The decision and its evidence as one line of text. The wording may change.
    pub text: String,
    /// The decision and its evidence as machine-readable fields.
    #[serde(flatten)]
    pub details: EventDetails,
}

impl EventReport {
    /// Describes the event with this number.
    #[must_use]
    pub fn new(number: u64, event: &Event, labels: &DiskLabels) -> EventReport {
        let Event { at, decision } = event;
        let disk = decision.storage_node().and_then(|node| labels.disk(node, number));

        EventReport {
            number,
            time: rfc3339(*at),
            kind: kind(decision),
            node: decision.storage_node().map(|node| NodeName::storage(node).to_string()),
            text: sentence(decision, disk),
            details: decision.into(),
        }
    }
}

/// Returns the category of an event, for [`EventReport::kind`].
fn kind(decision: &Decision) -> &'static str {
    match decision {
        Decision::LeaderElected { .. } => "leader",
        Decision::MetadataNodeAdded { .. }
        | Decision::MetadataNodeRemoved { .. }
        | Decision::HostRemoved { .. }
        | Decision::StorageNodeStarted { .. } => "node",
        Decision::HealthChanged { .. } => "health",
        Decision::ModeSet { .. } | Decision::DiskFailing { .. } => "mode",
        Decision::SettingsChanged { .. } | Decision::LevelRaised { .. } => "settings",
        Decision::RepairBegan { .. }
        | Decision::RepairStuck { .. }
        | Decision::RepairEnded { .. } => "repair",
        Decision::RebalanceBegan | Decision::RebalanceEnded { .. } => "rebalance",
        Decision::MetadataRecovered { .. } | Decision::UnknownChunksDiscarded { .. } => "recovery",
        Decision::SessionEnded { .. }
        | Decision::SessionResumed { .. }
        | Decision::DelegationRevoked { .. }
        | Decision::QueueStopped { .. } => "session",
        Decision::SnapshotsChanged { .. } => "snapshot",
        Decision::UserAdded { .. }
        | Decision::UserRemoved { .. }
        | Decision::MembershipSet { .. }
        | Decision::GrantChanged { .. }
        | Decision::KeyRevoked { .. }
        | Decision::KeyAdmitted { .. }
        | Decision::RevocationListSkipped { .. }
        | Decision::Invited { .. }
        | Decision::InvitationRevoked { .. }
        | Decision::Joined { .. }
        | Decision::IssuerSet { .. }
        | Decision::AccessKeyCreated { .. }
        | Decision::AccessKeyRevoked { .. }
        | Decision::KeySecretExported { .. }
        | Decision::KeySecretImported { .. }
        | Decision::BucketLimitSet { .. }
        | Decision::UserChanged { .. }
        | Decision::RevocationsReturned { .. } => "access",
        Decision::BucketCreated { .. }
        | Decision::BucketRemoved { .. }
        | Decision::BucketOwnerSet { .. } => "bucket",
        Decision::QuotaChanged { .. } => "quota",
        Decision::Purged { .. } => "purge",
        Decision::RedundancySet { .. } | Decision::ReferenceAbandoned { .. } => "redundancy",
    }
}

/// Describes an event in one sentence, in the simple past. `disk` is its storage node's disk.
fn sentence(decision: &Decision, disk: Option<&HostDisk>) -> String {
    let metadata = NodeName::metadata;
    let storage = |node| HostDisk::label(disk, node);

    match decision {
        Decision::LeaderElected { leader, term } => {
            format!("{} became the leader in term {term}", metadata(*leader))
        }
        Decision::MetadataNodeAdded { by, member } => {
            format!("{by} added {} at {}", metadata(member.node), member.address)
        }
        Decision::MetadataNodeRemoved { by, member } => {
            format!("{by} removed {}", metadata(*member))
        }
        Decision::StorageNodeStarted { node, start, address, location } => {
            let action = match start {
                StartKind::Joined => "joined",
                StartKind::Restarted => "started",
                StartKind::NewStore => "started with a different data directory",
            };

            // Give both names, so that readers can match the disk with events that name the node.
            let name = NodeName::storage(*node);
            match disk {
                Some(disk) => format!("{disk} ({name}) {action} at {address}, in {location}"),
                None => format!("{name} {action} at {address}, in {location}"),
            }
        }
        Decision::HealthChanged { node, change } => {
            format!("{} was marked {}: {}", storage(*node), change.to, change.cause)
        }
        Decision::ModeSet { by, node, mode } => {
            format!("{by} set {} to {mode}", storage(*node))
        }
        Decision::DiskFailing { node, errors } => {
            format!("{} started draining after {errors} disk errors within a day", storage(*node))
        }
        Decision::SettingsChanged { by, changes } => {
            let assignment = |SettingChange { key, value }: &SettingChange| {
                format!("{key}={}", key.setting().shown(*value))
            };
            format!("{by} set {}", changes.iter().map(assignment).collect::<Vec<_>>().join(" "))
        }
        Decision::KeyAdmitted { by, key, holder } => {
            format!("{by} admitted key {key} for {holder}")
        }
        Decision::RevocationListSkipped { by, node } => {
            format!("{by} stopped waiting for the revocation list from {}", storage(*node))
        }
        Decision::KeyRevoked { by, key } => format!("{by} revoked key {key}"),
        Decision::RevocationsReturned { node, entries } => {
            let entries = count(*entries, "revocation", "revocations");
            format!("{} restored {entries} lost in a recovery", storage(*node))
        }
        Decision::RepairBegan { replicas, bytes } => {
            let copies = count(*replicas, "missing copy", "missing copies");
            format!("repair found {copies} ({})", ByteCount(*bytes))
        }
        Decision::RepairStuck { reason, chunks } => {
            format!("repair stalled on {}: {reason}", count(*chunks, "chunk", "chunks"))
        }
        Decision::RepairEnded { replicas, took } => {
            let copies = count(*replicas, "copy", "copies");
            format!("repair finished after creating {copies} in {} s", took.as_secs())
        }
        Decision::RebalanceBegan => {
            "rebalancing started moving copies to emptier nodes or other failure domains".to_owned()
        }
        Decision::RebalanceEnded { balance } => {
            let outcome =
                if balance.state == BalanceState::Off { "was turned off" } else { "finished" };
            let moves = count(balance.moves, "move", "moves");
            format!("rebalancing {outcome} after {moves} ({})", ByteCount(balance.bytes))
        }
        Decision::MetadataRecovered { files, history } => {
            let files = count(*files, "file", "files");
            let history = history.number();
            format!(
                "the metadata was recovered with {files}, as history {history}; later changes \
                 were lost"
            )
        }
        Decision::SessionEnded { session, label, by } => match by {
            Some(by) => {
                format!("{by} ended session {session} ({label:?}) and released its locks")
            }
            None => format!("session {session} ({label:?}) expired and lost its locks"),
        },
        Decision::SessionResumed { session, label } => {
            format!("session {session} ({label:?}) got its locks back")
        }
        Decision::DelegationRevoked { user, place } => {
            format!("{user}'s mount did not return its delegation for {place} in time and lost it")
        }
        Decision::QueueStopped { user, local_user, changes, saved_files, reason } => format!(
            "{user}'s mount could not store changes made by uid {local_user} (changes: {changes}, \
             files saved on its disk: {saved_files}): {reason:?}"
        ),
        Decision::SnapshotsChanged { by, place, change } => {
            format!("{by} {change} {} {place}", change.preposition())
        }
        Decision::UserAdded { by, user, home: None } => format!("{by} added the user {user}"),
        Decision::UserAdded { by, user, home: Some((place, quota)) } => {
            format!("{by} added the user {user} with full access to {place}; quota: {quota}")
        }
        Decision::UserRemoved { by, user } => format!("{by} removed the user {user}"),
        Decision::MembershipSet { by, user, group, is_member: true } => {
            format!("{by} added {user} to the group {group}")
        }
        Decision::MembershipSet { by, user, group, .. } => {
            format!("{by} removed {user} from the group {group}")
        }
        Decision::GrantChanged { by, principal, change: ChangedGrant { place, before, after } } => {
            format!("{by} changed the access for {principal} on {place} from {before} to {after}")
        }
        Decision::QuotaChanged { by, change: ChangedQuota { place, before, after } } => {
            format!("{by} changed the quota on {place} from {before} to {after}")
        }
        Decision::RedundancySet { by, place, copies, others } => {
            let copies = count((*copies).into(), "copy", "copies");
            match others {
                0 => format!("{by} set {place} to {copies}"),
                _ => format!(
                    "{by} set {place} and {} to {copies}",
                    count(*others, "other path", "other paths")
                ),
            }
        }
        Decision::AccessKeyCreated { by, id, user, is_imported } => {
            format!(
                "{by} {} the access key {id} for {user}",
                if *is_imported { "imported" } else { "created" }
            )
        }
        Decision::AccessKeyRevoked { by, id, user } => {
            format!("{by} revoked {user}'s access key {id}")
        }
        Decision::ReferenceAbandoned { by, place, role, others } => {
            let others = if *others > 0 {
                format!(" and {}", count(*others, "other", "others"))
            } else {
                String::new()
            };
            format!("{by} gave up {place}{}{others} as lost", role.suffix())
        }
        Decision::Purged { by, place, is_prefix, files, bytes } => {
            let summary =
                format!("{by} purged {} ({})", count(*files, "file", "files"), ByteCount(*bytes));
            match &place.name {
                None => summary,
                Some(name) if name.is_empty() => format!("{summary} across the whole cluster"),
                Some(name) if *is_prefix => format!("{summary} whose names start with {name}"),
                Some(name) => format!("{summary} named {name}"),
            }
        }
        Decision::KeySecretExported { by } => {
            format!("{by} exported the secret for all access keys")
        }
        Decision::KeySecretImported { by } => {
            format!("{by} imported the secret for all access keys")
        }
        Decision::BucketCreated { by, place, owner } => {
            format!("{by} created the bucket {place} for {owner}")
        }
        Decision::BucketRemoved { by, place } => format!("{by} removed the bucket {place}"),
        Decision::BucketOwnerSet { by, place, owner } => {
            format!("{by} transferred the bucket {place} to {owner}")
        }
        Decision::UserChanged { by, user, settings } => {
            format!(
                "{by} changed {user}'s settings: {}",
                super::UserSettingsReport::from(*settings).phrase()
            )
        }
        Decision::BucketLimitSet { by, user, buckets } => {
            format!("{by} allowed {user} to own {}", count((*buckets).into(), "bucket", "buckets"))
        }
        Decision::Invited { by, invitation, role, uses } => {
            format!(
                "{by} created the invitation {invitation} for {role}, valid for {}",
                count((*uses).into(), "use", "uses")
            )
        }
        Decision::InvitationRevoked { by, invitation } => {
            format!("{by} revoked the invitation {invitation}")
        }
        Decision::Joined { holder, key, nodes, invitation } => {
            let node_count = count((*nodes).into(), "node", "nodes");
            // Without an invitation, the holder either used the recovery key, or is a known host
            // that added nodes.
            match (invitation, *nodes) {
                (None, 0) => format!("{holder} joined with key {key}, using the recovery key"),
                (None, _) => format!("{holder} added {node_count}"),
                (Some(invitation), 0) => {
                    format!("{holder} joined with key {key}, using invitation {invitation}")
                }
                (Some(invitation), _) => {
                    format!("{holder} joined with {node_count}, using invitation {invitation}")
                }
            }
        }
        Decision::HostRemoved { by, host } => {
            format!("{by} removed the host {host} and revoked its keys")
        }
        Decision::IssuerSet { by, key } => {
            format!("{by} set the cluster's signing key to {key}")
        }
        Decision::LevelRaised { by, level } => {
            format!("{by} raised the format level to {level}")
        }
        Decision::UnknownChunksDiscarded { by } => {
            format!("{by} discarded the chunks of files lost in metadata recoveries")
        }
    }
}

/// Formats an event as one line with its time, kind and description.
pub fn event_line(number: u64, event: &Event, labels: &DiskLabels) -> String {
    let EventReport { kind, text, .. } = EventReport::new(number, event, labels);
    format!("{}  {kind:<9}  {text}", super::moment::utc(event.at))
}
