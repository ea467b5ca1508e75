//! How each type of field appears in an event's JSON.

use super::StartKind;
use crate::format::FormatLevel;
use crate::model::{
    AccessKeyId, BalanceSummary, ChangedGrant, ChangedQuota, EventPlace, HealthCause, HealthChange,
    HostDisk, InvitedRole, KeyHolder, NodeAddress, NodeMode, Principal, Quota, ReferenceRole,
    SnapshotEvent, UserSettings, UserSettingsReport, WaitReason,
};
use crate::placement::location::Location;
use crate::settings::SettingChange;
use crate::types::id::{History, KeyId, NodeId, NodeName, SessionId};
use crate::types::time::whole_milliseconds;
use schemars::JsonSchema;
use serde::Serialize;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

/// A type that a field of an event can have.
pub trait EventField {
    /// The field's type in JSON.
    type Json;

    /// Converts the field for JSON.
    fn to_json(&self) -> Self::Json;

    /// Returns the path in the field, which is hidden from users who may not list it.
    fn place_mut(&mut self) -> Option<&mut EventPlace> {
        None
    }
}

/// Implements [`EventField`] for types that contain no path.
macro_rules! pathless_fields {
    ($($($type:ty),+ => $json:ty, $convert:expr;)+) => {$($(
        impl EventField for $type {
            type Json = $json;

            fn to_json(&self) -> $json {
                let convert: fn(&Self) -> $json = $convert;
                convert(self)
            }
        }
    )+)+};
}

pathless_fields! {
    bool, u8, u32, u64, String, Option<String>, SocketAddr => Self, Self::clone;
    AccessKeyId, InvitedRole, KeyHolder, KeyId, NodeMode => String, Self::to_string;
    SnapshotEvent, WaitReason => String, Self::to_string;
    Option<KeyId> => Option<String>, |key| key.map(|key| key.to_string());
    ReferenceRole => String, |role| role.suffix().trim_start().to_owned();
    StartKind => &'static str, |start| start.into();
    Duration => u64, |duration| whole_milliseconds(*duration);
    FormatLevel => u16, |level| level.0;
    History => u64, |history| history.number();
    SessionId => u64, |session| session.0;
    UserSettings => UserSettingsReport, |settings| (*settings).into();

    // The event table marks storage nodes with `@`, so these are metadata nodes.
    NodeId => String, |node| NodeName::metadata(*node).to_string();
    NodeAddress => MemberFields, |member| MemberFields {
        member: member.node.to_json(),
        address: member.address,
    };

    Location => LocationFields, |location| {
        let Location { zone, rack, host } = location.clone();
        LocationFields { zone, rack, host }
    };
    HealthChange => HealthFields, |HealthChange { from, to, cause, .. }| {
        let (evidence, silent_ms) = match *cause {
            HealthCause::Heartbeat { .. } => ("heartbeat", None),
            HealthCause::Silence { silent_ms } => ("silence", Some(silent_ms)),
            HealthCause::NeverHeard { listened_ms } => ("never_heard", Some(listened_ms)),
            HealthCause::Leaving => ("shutdown", None),
        };
        HealthFields { from: from.to_string(), to: to.to_string(), evidence, silent_ms }
    };
    Vec<SettingChange> => Vec<SettingValue>, |changes| {
        let setting =
            |&SettingChange { key, value }| SettingValue { key: key.setting().name, value };
        changes.iter().map(setting).collect()
    };
    BalanceSummary => BalanceFields, |&BalanceSummary { state, moves, bytes }| {
        BalanceFields { state: state.word(), moves, bytes }
    };
    Principal => GranteeFields, |principal| GranteeFields {
        grantee_kind: principal.kind(),
        grantee: principal.name().to_owned(),
    };
}

impl EventField for EventPlace {
    type Json = String;

    fn to_json(&self) -> String {
        self.to_string()
    }

    fn place_mut(&mut self) -> Option<&mut EventPlace> {
        Some(self)
    }
}

impl EventField for Option<(EventPlace, Quota)> {
    type Json = HomeFields;

    fn to_json(&self) -> HomeFields {
        HomeFields {
            home: self.as_ref().map(|(place, _)| place.to_string()),
            quota_bytes: self.as_ref().and_then(|(_, quota)| quota.bytes),
        }
    }

    fn place_mut(&mut self) -> Option<&mut EventPlace> {
        self.as_mut().map(|(place, _)| place)
    }
}

impl EventField for ChangedGrant {
    type Json = GrantFields;

    fn to_json(&self) -> GrantFields {
        GrantFields {
            directory: self.place.to_string(),
            rights_before: self.before.words(),
            rights: self.after.words(),
        }
    }

    fn place_mut(&mut self) -> Option<&mut EventPlace> {
        Some(&mut self.place)
    }
}

impl EventField for ChangedQuota {
    type Json = QuotaFields;

    fn to_json(&self) -> QuotaFields {
        QuotaFields {
            directory: self.place.to_string(),
            quota_bytes: self.after.bytes,
            quota_files: self.after.files,
        }
    }

    fn place_mut(&mut self) -> Option<&mut EventPlace> {
        Some(&mut self.place)
    }
}

/// A metadata node and its address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct MemberFields {
    /// The metadata node.
    member: String,
    /// Where the node listens.
    address: SocketAddr,
}

/// A node's failure domains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct LocationFields {
    /// The name of the zone, or empty.
    zone: String,
    /// The name of the rack, or empty.
    rack: String,
    /// The name of the host.
    host: String,
}

/// A change of a node's state, and its evidence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct HealthFields {
    /// The old state.
    from: String,
    /// The new state.
    to: String,
    /// `heartbeat`, `shutdown`, `silence` or `never_heard` (by this leader).
    evidence: &'static str,
    /// Time without a heartbeat, if the evidence is `silence` or `never_heard`.
    silent_ms: Option<u64>,
}

/// A setting with its new value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SettingValue {
    /// The name of the setting, as in `settings show`.
    key: &'static str,
    /// The value, in the unit of the setting.
    value: u64,
}

/// The result of rebalancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct BalanceFields {
    /// `balanced` or `off`.
    state: &'static str,
    /// Number of replicas that were moved.
    moves: u64,
    /// The total size of the moved replicas.
    bytes: u64,
}

/// The holder of a grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct GranteeFields {
    /// `user` or `group`.
    grantee_kind: &'static str,
    /// The user or group that the grant applies to.
    grantee: String,
}

/// A new user's home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct HomeFields {
    /// The user's home directory, or `#` and its id if you are not allowed to list it.
    home: Option<String>,
    /// The home directory's quota.
    quota_bytes: Option<u64>,
}

/// A changed grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct GrantFields {
    /// The directory, or `#` and its id if you are not allowed to list it.
    directory: String,
    /// The rights before the change.
    rights_before: Vec<&'static str>,
    /// The rights after the change.
    rights: Vec<&'static str>,
}

/// A changed quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct QuotaFields {
    /// The directory, or `#` and its id if you are not allowed to list it.
    directory: String,
    /// The new limit on stored bytes.
    quota_bytes: Option<u64>,
    /// The new limit on files and directories.
    quota_files: Option<u64>,
}

/// Names a storage node in a sentence: by its disk if known, otherwise by node name.
pub(super) struct NodeLabel<'a> {
    pub node: NodeId,
    pub disk: Option<&'a HostDisk>,
}

impl NodeLabel<'_> {
    /// Gives both names, so that readers can match the disk with events that name the node.
    pub fn with_both_names(&self) -> String {
        let name = NodeName::storage(self.node);
        self.disk.map_or_else(|| name.to_string(), |disk| format!("{disk} ({name})"))
    }
}

impl fmt::Display for NodeLabel<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HostDisk::label(self.disk, self.node))
    }
}
