//! The table of all cluster settings.

use super::{ClusterSettings, InvalidSettings};
use crate::format::FormatLevel;
use crate::limit::REPLICATION_MAX;
use crate::types::unit::{ByteCount, Milliseconds};
use serde::{Deserialize, Serialize};
use std::fmt;
use strum::IntoStaticStr;

/// Identifies a cluster setting.
///
/// Once released, variants can only be added at the end, because their order is the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SettingKey {
    /// The default number of replicas: [`ClusterSettings::replication`].
    Replication,
    /// The time between heartbeats: [`ClusterSettings::heartbeat_interval_ms`].
    HeartbeatIntervalMs,
    /// The silence after which a node is suspect: [`ClusterSettings::suspect_after_ms`].
    SuspectAfterMs,
    /// The silence after which a node is dead: [`ClusterSettings::dead_after_ms`].
    DeadAfterMs,
    /// The time after which an idle upload expires: [`ClusterSettings::upload_expiry_ms`].
    UploadExpiryMs,
    /// The time between backups of the metadata: [`ClusterSettings::backup_interval_ms`].
    BackupIntervalMs,
    /// The time after which a token expires: [`ClusterSettings::token_lifetime_ms`].
    TokenLifetimeMs,
    /// The time for which deleted files can be restored: [`ClusterSettings::delete_grace_ms`].
    DeleteGraceMs,
    /// The time in which each storage node reads all its chunks once:
    /// [`ClusterSettings::scrub_period_ms`].
    ScrubPeriodMs,
    /// The share of time for repair while clients are active: [`ClusterSettings::repair_share`].
    RepairShare,
    /// Each disk's bandwidth for rebalancing: [`ClusterSettings::rebalance_mib_per_s`].
    RebalanceMibPerS,
    /// The smallest imbalance worth correcting: [`ClusterSettings::rebalance_min_mib`].
    RebalanceMinMib,
    /// The disk errors per day that start a drain: [`ClusterSettings::drain_after_errors`].
    DrainAfterErrors,
    /// The most failure domains that a write must span: [`ClusterSettings::write_domains_max`].
    WriteDomainsMax,
    /// The lease of a mount's session: [`ClusterSettings::session_lease_ms`].
    SessionLeaseMs,
    /// How long repair waits for a rebooting host: [`ClusterSettings::host_repair_delay_ms`].
    HostRepairDelayMs,
    /// The delay before users may purge a deleted file: [`ClusterSettings::purge_after_ms`].
    PurgeAfterMs,
    /// Whether erasure coding is on: [`ClusterSettings::erasure`].
    Erasure,
    /// The age at which data is erasure-coded: [`ClusterSettings::erasure_after_ms`].
    ErasureAfterMs,
    /// Whether mounts get read leases: [`ClusterSettings::read_leases`].
    ReadLeases,
    /// Whether other machines can read metrics: [`ClusterSettings::remote_metrics`].
    RemoteMetrics,
    /// When users who do not sign in pause: [`ClusterSettings::sign_in_pause_ms`].
    SignInPauseMs,
    /// Whether removals may lower the expected spread: [`ClusterSettings::warn_if_shrunk`].
    WarnIfShrunk,
    /// How long a feed keeps an event: [`ClusterSettings::feed_kept_ms`].
    FeedKeptMs,
    /// The size of one feed: [`ClusterSettings::feed_max_mib`].
    FeedMaxMib,
    /// Whether the metadata nodes write audit logs: [`ClusterSettings::audit`].
    Audit,
    /// A setting that only upgrade tests use. This variant must remain the last.
    TrialNoteMax,
}

/// The unit of a cluster setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum SettingUnit {
    /// A plain number without a unit.
    Count,
    /// A time in milliseconds. Users write the time with a unit, such as `10s`.
    #[strum(to_string = "ms")]
    Milliseconds,
}

/// Describes a cluster setting, for the command line and the manual.
#[derive(Clone, Copy, Debug)]
pub struct ClusterSetting {
    /// Identifies the setting that is described.
    pub key: SettingKey,
    /// The name of the setting, as users write it.
    pub name: &'static str,
    /// The unit of the setting's values.
    pub unit: SettingUnit,
    /// The minimum value of the setting.
    pub min: u64,
    /// The maximum value of the setting.
    pub max: u64,
    /// Explains how the value must relate to other settings or to the cluster, if there is such a
    /// rule.
    pub relation: Option<&'static str>,
    /// Explains in one line what the setting does.
    pub about: &'static str,
}

const HOUR_MS: u64 = 60 * 60 * 1000;

/// Descriptions of the user-visible cluster settings, in the order of [`SettingKey`].
pub const CLUSTER_SETTINGS: &[ClusterSetting] =
    ALL_SETTINGS.split_at(SettingKey::TrialNoteMax as usize).0;

/// [`CLUSTER_SETTINGS`], followed by the test setting of [`FormatLevel::TRIAL`].
pub(super) const ALL_SETTINGS: &[ClusterSetting] = &[
    ClusterSetting {
        key: SettingKey::Replication,
        name: "replication",
        unit: SettingUnit::Count,
        min: 1,
        max: REPLICATION_MAX as u64,
        relation: Some("at most the number of storage nodes"),
        about: "default number of copies of each chunk; existing files keep theirs",
    },
    ClusterSetting {
        key: SettingKey::HeartbeatIntervalMs,
        name: "heartbeat_interval_ms",
        unit: SettingUnit::Milliseconds,
        min: 50,
        max: 60_000,
        relation: None,
        about: "interval between a storage node's heartbeats",
    },
    ClusterSetting {
        key: SettingKey::SuspectAfterMs,
        name: "suspect_after_ms",
        unit: SettingUnit::Milliseconds,
        min: 100,
        max: HOUR_MS,
        relation: Some("at least twice heartbeat_interval_ms"),
        about: "time without a heartbeat after which a storage node is suspect and gets no new \
                work",
    },
    ClusterSetting {
        key: SettingKey::DeadAfterMs,
        name: "dead_after_ms",
        unit: SettingUnit::Milliseconds,
        min: 150,
        max: 24 * HOUR_MS,
        relation: Some("at least suspect_after_ms plus heartbeat_interval_ms"),
        about: "time without a heartbeat after which a storage node is dead and its copies do not \
                count",
    },
    ClusterSetting {
        key: SettingKey::UploadExpiryMs,
        name: "upload_expiry_ms",
        unit: SettingUnit::Milliseconds,
        // An upload must outlast its pending replication, which takes up to
        // `PENDING_COPY_WITHIN_MS`.
        min: HOUR_MS / 4,
        max: 30 * 24 * HOUR_MS,
        relation: None,
        about: "time without progress after which an upload expires",
    },
    ClusterSetting {
        key: SettingKey::BackupIntervalMs,
        name: "backup_interval_ms",
        unit: SettingUnit::Milliseconds,
        min: 1_000,
        max: 30 * 24 * HOUR_MS,
        relation: None,
        about: "interval between metadata backups to storage nodes",
    },
    ClusterSetting {
        key: SettingKey::TokenLifetimeMs,
        name: "token_lifetime_ms",
        unit: SettingUnit::Milliseconds,
        // A token must outlast pending replication (ten minutes) plus the lag of a new leader's
        // clock (five minutes).
        min: HOUR_MS / 4,
        max: 30 * 24 * HOUR_MS,
        relation: None,
        about: "how long a client can write to storage nodes without asking the metadata leader \
                again",
    },
    ClusterSetting {
        key: SettingKey::DeleteGraceMs,
        name: "delete_grace_ms",
        unit: SettingUnit::Milliseconds,
        // The minimum gives running downloads of a deleted file time to finish.
        min: HOUR_MS / 4,
        max: 365 * 24 * HOUR_MS,
        relation: None,
        about: "how long deleted and replaced files can be restored",
    },
    ClusterSetting {
        key: SettingKey::ScrubPeriodMs,
        name: "scrub_period_ms",
        unit: SettingUnit::Milliseconds,
        min: HOUR_MS / 4,
        max: 365 * 24 * HOUR_MS,
        relation: None,
        about: "how often each storage node reads all its chunks to check for damage",
    },
    ClusterSetting {
        key: SettingKey::RepairShare,
        name: "repair_share",
        unit: SettingUnit::Count,
        min: 1,
        max: 100,
        relation: None,
        about: "how much repair a host does while clients use it, in percent; 100 for no pauses",
    },
    ClusterSetting {
        key: SettingKey::RebalanceMibPerS,
        name: "rebalance_mib_per_s",
        unit: SettingUnit::Count,
        min: 0,
        max: 1 << 20,
        relation: None,
        about: "MiB per second that each disk sends or receives to balance nodes and failure \
                domains; 0 turns this off",
    },
    ClusterSetting {
        key: SettingKey::RebalanceMinMib,
        name: "rebalance_min_mib",
        unit: SettingUnit::Count,
        min: 0,
        max: 1 << 30,
        relation: None,
        about: "two storage nodes count as balanced if fewer MiB than this would have to move",
    },
    ClusterSetting {
        key: SettingKey::DrainAfterErrors,
        name: "drain_after_errors",
        unit: SettingUnit::Count,
        min: 0,
        max: 1 << 30,
        relation: None,
        about: "number of damaged chunks and read errors in a day at which a storage node is \
                drained; 0 for never",
    },
    ClusterSetting {
        key: SettingKey::WriteDomainsMax,
        name: "write_domains_max",
        unit: SettingUnit::Count,
        min: 1,
        max: REPLICATION_MAX as u64,
        relation: None,
        about: "upper limit on the hosts, racks or zones that a write must reach to be \
                acknowledged; with 1, losing one host can lose files",
    },
    ClusterSetting {
        key: SettingKey::SessionLeaseMs,
        name: "session_lease_ms",
        unit: SettingUnit::Milliseconds,
        min: 5000,
        max: HOUR_MS,
        relation: None,
        about: "time without contact after which a mount loses its locks",
    },
    ClusterSetting {
        key: SettingKey::HostRepairDelayMs,
        name: "host_repair_delay_ms",
        unit: SettingUnit::Milliseconds,
        min: 0,
        max: 24 * HOUR_MS,
        relation: None,
        about: "how long repair waits for a host that appears to be rebooting; outages within an \
                hour add up",
    },
    ClusterSetting {
        key: SettingKey::PurgeAfterMs,
        name: "purge_after_ms",
        unit: SettingUnit::Milliseconds,
        min: 0,
        max: 365 * 24 * HOUR_MS,
        relation: None,
        about: "how long after deletion only administrators can purge a file; `init` sets it to \
                one day",
    },
    ClusterSetting {
        key: SettingKey::Erasure,
        name: "erasure",
        unit: SettingUnit::Count,
        min: 0,
        max: 1,
        relation: None,
        about: "1 if large files are erasure coded; prefer the command for erasure coding, which \
                runs checks first",
    },
    ClusterSetting {
        key: SettingKey::ErasureAfterMs,
        name: "erasure_after_ms",
        unit: SettingUnit::Milliseconds,
        min: 0,
        max: 30 * 24 * HOUR_MS,
        relation: None,
        about: "age at which data is erasure coded",
    },
    ClusterSetting {
        key: SettingKey::ReadLeases,
        name: "read_leases",
        unit: SettingUnit::Count,
        min: 0,
        max: 1,
        relation: None,
        about: "1 if mounts cache metadata under read leases; with 0, no change waits for a mount",
    },
    ClusterSetting {
        key: SettingKey::RemoteMetrics,
        name: "remote_metrics",
        unit: SettingUnit::Count,
        min: 0,
        max: 1,
        relation: None,
        about: "1 if other machines can read the nodes' Prometheus metrics, without authentication",
    },
    ClusterSetting {
        key: SettingKey::SignInPauseMs,
        name: "sign_in_pause_ms",
        unit: SettingUnit::Milliseconds,
        min: 10_000,
        max: 365 * 24 * HOUR_MS,
        relation: None,
        about: "how long after the last sign-in with a provider all of a user's credentials pause",
    },
    ClusterSetting {
        key: SettingKey::WarnIfShrunk,
        name: "warn_if_shrunk",
        unit: SettingUnit::Count,
        min: 0,
        max: 1,
        relation: None,
        about: "1 if the cluster stays degraded when removals leave it dependent on one host, \
                rack or zone",
    },
    ClusterSetting {
        key: SettingKey::FeedKeptMs,
        name: "feed_kept_ms",
        unit: SettingUnit::Milliseconds,
        min: 10_000,
        max: 365 * 24 * HOUR_MS,
        relation: None,
        about: "how long the changes in a watched directory are kept",
    },
    ClusterSetting {
        key: SettingKey::FeedMaxMib,
        name: "feed_max_mib",
        unit: SettingUnit::Count,
        min: 1,
        max: 65_536,
        relation: None,
        about: "MiB of changes that each watched directory keeps",
    },
    ClusterSetting {
        key: SettingKey::Audit,
        name: "audit",
        unit: SettingUnit::Count,
        min: 0,
        max: 1,
        relation: None,
        about: "1 if each metadata node writes an audit log of all changes and refusals",
    },
    ClusterSetting {
        key: SettingKey::TrialNoteMax,
        name: "trial_note_max",
        unit: SettingUnit::Count,
        min: 0,
        max: 1_000_000,
        relation: None,
        about: "highest note of a user",
    },
];

impl SettingKey {
    /// Returns the description of this setting.
    #[must_use]
    pub fn setting(self) -> &'static ClusterSetting {
        &ALL_SETTINGS[self as usize]
    }

    /// Returns the format level from which the setting can be changed.
    #[must_use]
    pub fn level(self) -> FormatLevel {
        match self {
            SettingKey::WarnIfShrunk
            | SettingKey::FeedKeptMs
            | SettingKey::FeedMaxMib
            | SettingKey::Audit => FormatLevel::RELEASE_0_5,
            SettingKey::TrialNoteMax => FormatLevel::TRIAL,
            _ => FormatLevel::BASE,
        }
    }
}

impl fmt::Display for SettingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.setting().name)
    }
}

impl ClusterSetting {
    /// Formats a value of this setting with its unit, such as `30 s`.
    #[must_use]
    pub fn shown(&self, value: u64) -> String {
        match self.unit {
            SettingUnit::Count => value.to_string(),
            SettingUnit::Milliseconds => Milliseconds(value).to_string(),
        }
    }

    /// Parses a value of this setting, or returns `None` if the text is not valid. A time needs a
    /// unit.
    #[must_use]
    pub fn read(&self, text: &str) -> Option<u64> {
        match self.unit {
            SettingUnit::Count if self.name.contains("_mib") => parse_mebibytes(text),
            SettingUnit::Count => text.parse().ok(),
            SettingUnit::Milliseconds => text.parse().ok().map(|Milliseconds(value)| value),
        }
    }

    /// Returns the default value of this setting.
    #[must_use]
    pub fn default(&self) -> u64 {
        ClusterSettings::default().get(self.key)
    }

    /// Describes the allowed values of this setting, such as `1 to 8`.
    #[must_use]
    pub fn bounds(&self) -> String {
        let bounds = format!("{} to {}", self.shown(self.min), self.shown(self.max));
        match self.relation {
            Some(relation) => format!("{bounds}; {relation}"),
            None => bounds,
        }
    }
}

/// Parses a plain number of MiB, or a size such as `1GB`.
///
/// Rounds up, so that a small rate does not become zero, which would stop rebalancing.
fn parse_mebibytes(text: &str) -> Option<u64> {
    let size = || text.parse().ok().map(|ByteCount(bytes)| bytes.div_ceil(1 << 20));
    text.parse().ok().or_else(size)
}

impl ClusterSettings {
    /// Returns the value of a setting, in the unit of the setting.
    #[must_use]
    pub fn get(&self, key: SettingKey) -> u64 {
        match key {
            SettingKey::Replication => u64::from(self.replication),
            SettingKey::HeartbeatIntervalMs => self.heartbeat_interval_ms,
            SettingKey::SuspectAfterMs => self.suspect_after_ms,
            SettingKey::DeadAfterMs => self.dead_after_ms,
            SettingKey::UploadExpiryMs => self.upload_expiry_ms,
            SettingKey::BackupIntervalMs => self.backup_interval_ms,
            SettingKey::TokenLifetimeMs => self.token_lifetime_ms,
            SettingKey::DeleteGraceMs => self.delete_grace_ms,
            SettingKey::ScrubPeriodMs => self.scrub_period_ms,
            SettingKey::RepairShare => self.repair_share,
            SettingKey::RebalanceMibPerS => self.rebalance_mib_per_s,
            SettingKey::RebalanceMinMib => self.rebalance_min_mib,
            SettingKey::DrainAfterErrors => self.drain_after_errors,
            SettingKey::WriteDomainsMax => self.write_domains_max,
            SettingKey::SessionLeaseMs => self.session_lease_ms,
            SettingKey::HostRepairDelayMs => self.host_repair_delay_ms,
            SettingKey::PurgeAfterMs => self.purge_after_ms,
            SettingKey::Erasure => self.erasure,
            SettingKey::ErasureAfterMs => self.erasure_after_ms,
            SettingKey::ReadLeases => self.read_leases,
            SettingKey::RemoteMetrics => self.remote_metrics,
            SettingKey::SignInPauseMs => self.sign_in_pause_ms,
            SettingKey::WarnIfShrunk => self.warn_if_shrunk,
            SettingKey::FeedKeptMs => self.feed_kept_ms,
            SettingKey::FeedMaxMib => self.feed_max_mib,
            SettingKey::Audit => self.audit,
            SettingKey::TrialNoteMax => self.trial_note_max,
        }
    }

    /// Sets the value of a setting, in the unit of the setting.
    ///
    /// Fails only if the value does not fit into the field.
    /// [`ClusterSettings::check`] checks the bounds and how the value relates to other settings.
    pub(super) fn set(&mut self, key: SettingKey, value: u64) -> Result<(), InvalidSettings> {
        match key {
            SettingKey::Replication => {
                self.replication =
                    u8::try_from(value).map_err(|_| InvalidSettings::OutOfBounds { key, value })?;
            }
            SettingKey::HeartbeatIntervalMs => self.heartbeat_interval_ms = value,
            SettingKey::SuspectAfterMs => self.suspect_after_ms = value,
            SettingKey::DeadAfterMs => self.dead_after_ms = value,
            SettingKey::UploadExpiryMs => self.upload_expiry_ms = value,
            SettingKey::BackupIntervalMs => self.backup_interval_ms = value,
            SettingKey::TokenLifetimeMs => self.token_lifetime_ms = value,
            SettingKey::DeleteGraceMs => self.delete_grace_ms = value,
            SettingKey::ScrubPeriodMs => self.scrub_period_ms = value,
            SettingKey::RepairShare => self.repair_share = value,
            SettingKey::RebalanceMibPerS => self.rebalance_mib_per_s = value,
            SettingKey::RebalanceMinMib => self.rebalance_min_mib = value,
            SettingKey::DrainAfterErrors => self.drain_after_errors = value,
            SettingKey::WriteDomainsMax => self.write_domains_max = value,
            SettingKey::SessionLeaseMs => self.session_lease_ms = value,
            SettingKey::HostRepairDelayMs => self.host_repair_delay_ms = value,
            SettingKey::PurgeAfterMs => self.purge_after_ms = value,
            SettingKey::Erasure => self.erasure = value,
            SettingKey::ErasureAfterMs => self.erasure_after_ms = value,
            SettingKey::ReadLeases => self.read_leases = value,
            SettingKey::RemoteMetrics => self.remote_metrics = value,
            SettingKey::SignInPauseMs => self.sign_in_pause_ms = value,
            SettingKey::WarnIfShrunk => self.warn_if_shrunk = value,
            SettingKey::FeedKeptMs => self.feed_kept_ms = value,
            SettingKey::FeedMaxMib => self.feed_max_mib = value,
            SettingKey::Audit => self.audit = value,
            SettingKey::TrialNoteMax => self.trial_note_max = value,
        }
        Ok(())
    }
}

/// The entry that marks the encoded settings of an encrypted cluster.
const ENCRYPTED: (u16, u64) = (u16::MAX, 1);

/// Converts the settings to their stored form.
///
/// The settings of the base format level are always listed, so that they do not depend on the
/// reader's defaults. A newer setting is listed only if it differs from its default, so that old
/// and new builds write the same bytes until then. Its default is therefore part of the format.
impl From<ClusterSettings> for Vec<(u16, u64)> {
    /// Lists (key, value) for all settings of the base format level, and for changed newer ones.
    fn from(settings: ClusterSettings) -> Vec<(u16, u64)> {
        let is_listed = |setting: &&ClusterSetting| {
            setting.key.level() == FormatLevel::BASE
                || settings.get(setting.key) != setting.default()
        };
        ALL_SETTINGS
            .iter()
            .filter(is_listed)
            .map(|setting| (setting.key as u16, settings.get(setting.key)))
            .chain(settings.is_encrypted.then_some(ENCRYPTED))
            .collect()
    }
}

impl TryFrom<Vec<(u16, u64)>> for ClusterSettings {
    type Error = InvalidSettings;

    fn try_from(list: Vec<(u16, u64)>) -> Result<ClusterSettings, InvalidSettings> {
        let is_encrypted = list.contains(&ENCRYPTED);
        let mut settings = ClusterSettings { is_encrypted, ..ClusterSettings::default() };
        for (number, value) in list {
            // Ignore unknown settings, which come from a newer build.
            if let Some(setting) = ALL_SETTINGS.get(usize::from(number)) {
                settings.set(setting.key, value)?;
            }
        }
        Ok(settings)
    }
}
