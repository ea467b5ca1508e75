//! Settings of the whole cluster. They are part of the replicated state.
//!
//! [`CLUSTER_SETTINGS`] lists all settings with units, bounds and descriptions, for the command
//! line, the manual and the checks. [`ClusterSettings::check`] checks how the values relate. Times
//! are in milliseconds.

mod change;
mod table;

pub use change::{InvalidSettingChange, SettingChange};
pub use table::{CLUSTER_SETTINGS, ClusterSetting, SettingKey, SettingUnit};

use crate::format::FormatLevel;
use crate::limit::REPLICATION_MAX;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The settings of the whole cluster.
///
/// They are stored and sent as a list of key numbers and values. An absent setting has its default,
/// and an unknown one is ignored. So adding a setting does not change the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Vec<(u16, u64)>", try_from = "Vec<(u16, u64)>")]
pub struct ClusterSettings {
    /// The number of replicas of each chunk, unless a file or its directory overrides it.
    pub replication: u8,
    /// Interval between the heartbeats of a storage node, in milliseconds.
    pub heartbeat_interval_ms: u64,
    /// Time without a heartbeat after which a storage node is suspect and gets no new work, in
    /// milliseconds.
    pub suspect_after_ms: u64,
    /// Time without a heartbeat after which a storage node is dead and repair replaces its
    /// replicas, in milliseconds.
    pub dead_after_ms: u64,
    /// Time without progress after which an upload expires, in milliseconds of cluster time.
    pub upload_expiry_ms: u64,
    /// Interval between backups of the metadata on storage nodes, in milliseconds.
    pub backup_interval_ms: u64,
    /// The lifetime of a write token, in milliseconds of cluster time.
    ///
    /// Clients then ask the metadata leader for a new one. Read tokens last
    /// [`READ_TOKEN_MS`](crate::limit::READ_TOKEN_MS).
    pub token_lifetime_ms: u64,
    /// Time for which deleted and replaced files can be restored, in milliseconds of cluster time.
    pub delete_grace_ms: u64,
    /// Time in which each storage node reads all its chunks once to find damage, in milliseconds.
    pub scrub_period_ms: u64,
    /// The percentage of time that a host spends on repair while clients use any of its disks.
    ///
    /// The leader pauses between the host's orders to stay within this share. Chunks with a single
    /// replica are copied without pauses.
    pub repair_share: u64,
    /// MiB per second that each disk sends or receives to balance nodes and failure domains; 0
    /// moves nothing.
    pub rebalance_mib_per_s: u64,
    /// Two storage nodes count as balanced if fewer MiB than this would have to move.
    pub rebalance_min_mib: u64,
    /// A storage node is drained after this many damaged chunks and read errors in a day; 0
    /// disables this.
    pub drain_after_errors: u64,
    /// Caps the number of hosts, racks or zones that a write must reach before it is acknowledged.
    ///
    /// The default does not limit [`WriteQuorum`](crate::placement::quorum::WriteQuorum).
    pub write_domains_max: u64,
    /// Time without a renewal after which a mount loses its session and its locks, in milliseconds.
    pub session_lease_ms: u64,
    /// How long repair waits for a host that seems to be rebooting, in milliseconds.
    ///
    /// See [`HostAbsences`](crate::health::HostAbsences).
    pub host_repair_delay_ms: u64,
    /// For this long after a deletion, only administrators can purge the file. In milliseconds of
    /// cluster time.
    pub purge_after_ms: u64,
    /// 1 if [erasure coding](crate::placement::erasure) is on, and 0 if it is off.
    pub erasure: u64,
    /// The age at which a blob is erasure-coded, in milliseconds of cluster time.
    pub erasure_after_ms: u64,
    /// 1 if mounts get [read leases](crate::lease::read_lease), and 0 if they do not.
    pub read_leases: u64,
    /// 1 if nodes without `metrics_listen` also serve metrics to other machines, otherwise 0.
    pub remote_metrics: u64,
    /// The time after a user's last sign-in with its provider at which all its credentials pause,
    /// in milliseconds of wall time.
    pub sign_in_pause_ms: u64,
    /// 1 if the health checks expect the hosts, racks and zones of removed storage nodes too.
    pub warn_if_shrunk: u64,
    /// How long the feed of a watched directory keeps an event, in milliseconds of cluster time.
    pub feed_kept_ms: u64,
    /// The size at which the feed of a watched directory drops its oldest events, in MiB.
    pub feed_max_mib: u64,
    /// 1 if the metadata nodes write audit logs, and 0 if they do not.
    pub audit: u64,
    /// A setting for tests only. It belongs to
    /// [`FormatLevel::TRIAL`](crate::format::FormatLevel::TRIAL).
    pub trial_note_max: u64,
    /// True if the data disks and the backups are encrypted.
    ///
    /// This is decided when the cluster is created. It has no [`SettingKey`], so nothing changes it.
    pub is_encrypted: bool,
}

/// Error: a cluster setting is out of bounds, or two settings contradict each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum InvalidSettings {
    /// The value of a cluster setting is out of bounds.
    #[error("{key} = {} is not valid", key.setting().shown(*value))]
    OutOfBounds {
        /// The setting whose value is out of bounds.
        key: SettingKey,
        /// The value that is not valid, in the unit of the setting.
        value: u64,
    },
    /// The value of a cluster setting is too small in relation to another setting.
    #[error(
        "{key} = {} is too short for {other} = {}",
        key.setting().shown(*value),
        other.setting().shown(*other_value)
    )]
    TooShort {
        /// The setting that is too small.
        key: SettingKey,
        /// The value of the setting that is too small.
        value: u64,
        /// The minimum value that the other setting requires.
        least: u64,
        /// The setting that requires a larger value.
        other: SettingKey,
        /// The value of the setting that requires a larger value.
        other_value: u64,
    },
}

impl InvalidSettings {
    /// Returns one line of text that explains how to correct the settings.
    #[must_use]
    pub fn fix(&self) -> String {
        match self {
            InvalidSettings::OutOfBounds { key, .. } => {
                format!("set {key} to a value from {}", key.setting().bounds())
            }
            InvalidSettings::TooShort { key, least, other, .. } => {
                format!(
                    "set {key} to {} or more, or lower {other} as well",
                    key.setting().shown(*least)
                )
            }
        }
    }
}

impl Default for ClusterSettings {
    fn default() -> Self {
        ClusterSettings {
            replication: 3,
            heartbeat_interval_ms: 3_000,
            suspect_after_ms: 10_000,
            dead_after_ms: 30_000,
            upload_expiry_ms: 7 * 24 * 60 * 60 * 1000,
            backup_interval_ms: 60 * 60 * 1000,
            token_lifetime_ms: 10 * 60 * 60 * 1000,
            delete_grace_ms: 24 * 60 * 60 * 1000,
            scrub_period_ms: 14 * 24 * 60 * 60 * 1000,
            repair_share: 30,
            rebalance_mib_per_s: 32,
            rebalance_min_mib: 256,
            drain_after_errors: 100,
            write_domains_max: REPLICATION_MAX.into(),
            session_lease_ms: 25_000,
            host_repair_delay_ms: 10 * 60 * 1000,
            purge_after_ms: 0,
            erasure: 0,
            erasure_after_ms: 60 * 60 * 1000,
            read_leases: 1,
            remote_metrics: 0,
            sign_in_pause_ms: 30 * 24 * 60 * 60 * 1000,
            warn_if_shrunk: 1,
            feed_kept_ms: 7 * 24 * 60 * 60 * 1000,
            feed_max_mib: 256,
            audit: 0,
            trial_note_max: 1_000,
            is_encrypted: false,
        }
    }
}

impl ClusterSettings {
    /// Checks the bounds of each setting, and whether the settings contradict each other.
    ///
    /// # Errors
    /// Returns the first setting that is out of bounds. If all are within bounds, returns the first
    /// that contradicts another.
    pub fn check(&self) -> Result<(), InvalidSettings> {
        for setting in table::ALL_SETTINGS {
            let value = self.get(setting.key);
            if !(setting.min..=setting.max).contains(&value) {
                return Err(InvalidSettings::OutOfBounds { key: setting.key, value });
            }
        }

        // One lost heartbeat must not make a node suspect, and a node must be suspect before it is
        // dead.
        let suspect_after_ms_min = self.heartbeat_interval_ms.saturating_mul(2);
        let dead_after_ms_min = self.suspect_after_ms.saturating_add(self.heartbeat_interval_ms);
        self.check_minimum(
            SettingKey::SuspectAfterMs,
            suspect_after_ms_min,
            SettingKey::HeartbeatIntervalMs,
        )?;
        self.check_minimum(SettingKey::DeadAfterMs, dead_after_ms_min, SettingKey::SuspectAfterMs)
    }

    /// Checks that the setting `key` is at least `least`, a minimum derived from the setting
    /// `other`.
    fn check_minimum(
        &self,
        key: SettingKey,
        least: u64,
        other: SettingKey,
    ) -> Result<(), InvalidSettings> {
        let value = self.get(key);
        if value < least {
            let other_value = self.get(other);
            return Err(InvalidSettings::TooShort { key, value, least, other, other_value });
        }
        Ok(())
    }

    /// Returns a copy of the settings with `changes` applied.
    ///
    /// # Errors
    /// Fails if the changed settings are not valid, as in [`ClusterSettings::check`].
    pub fn changed(&self, changes: &[SettingChange]) -> Result<ClusterSettings, InvalidSettings> {
        let mut settings = self.clone();
        for change in changes {
            settings.set(change.key, change.value)?;
        }

        settings.check()?;
        Ok(settings)
    }

    /// Returns these settings, but with the time-outs of `old` where those are longer.
    ///
    /// Use the result just after a change of settings, until every live node has received the new
    /// heartbeat interval. This takes at most [`ClusterSettings::suspect_after`] of the old
    /// settings.
    #[must_use]
    pub fn lenient(&self, old: &ClusterSettings) -> ClusterSettings {
        ClusterSettings {
            suspect_after_ms: self.suspect_after_ms.max(old.suspect_after_ms),
            dead_after_ms: self.dead_after_ms.max(old.dead_after_ms),
            ..self.clone()
        }
    }

    /// Returns true if erasure coding is on.
    #[must_use]
    pub fn is_coding(&self) -> bool {
        self.erasure == 1
    }

    /// Returns true if mounts may get read leases.
    #[must_use]
    pub fn has_read_leases(&self) -> bool {
        self.read_leases == 1
    }

    /// Returns true if nodes serve metrics on their own addresses as well as on loopback.
    #[must_use]
    pub fn has_remote_metrics(&self) -> bool {
        self.remote_metrics == 1
    }

    /// Returns true if the metadata nodes write audit logs.
    #[must_use]
    pub fn is_audited(&self) -> bool {
        self.audit == 1
    }

    /// Returns true if the health checks expect the failure domains of removed storage nodes too.
    ///
    /// Below the setting's format level, an operator could not turn the warnings off.
    #[must_use]
    pub fn expects_removed_domains(&self, level: FormatLevel) -> bool {
        self.warn_if_shrunk == 1 && level >= SettingKey::WarnIfShrunk.level()
    }

    /// Returns the interval between the heartbeats of a storage node.
    #[must_use]
    pub fn heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.heartbeat_interval_ms)
    }

    /// Returns the time without a heartbeat after which a storage node is suspect and gets no new
    /// work.
    #[must_use]
    pub fn suspect_after(&self) -> Duration {
        Duration::from_millis(self.suspect_after_ms)
    }

    /// Returns the time after which a token expires.
    #[must_use]
    pub fn token_lifetime(&self) -> Duration {
        Duration::from_millis(self.token_lifetime_ms)
    }

    /// Returns the time without a heartbeat after which a storage node is dead and repair replaces
    /// its replicas.
    #[must_use]
    pub fn dead_after(&self) -> Duration {
        Duration::from_millis(self.dead_after_ms)
    }
}

/// Returns how many durable replicas a write needs before it is acknowledged: a majority.
///
/// With three replicas, a write succeeds while one node is down, and survives the loss of one disk.
#[must_use]
pub fn write_quorum(replication: u8) -> u8 {
    replication / 2 + 1
}

#[cfg(test)]
mod tests;
