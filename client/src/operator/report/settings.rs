//! The report about the settings of a cluster.

use dfs_core::settings::{CLUSTER_SETTINGS, ClusterSetting, ClusterSettings, write_quorum};
use schemars::JsonSchema;
use serde::Serialize;

/// All settings of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SettingsReport {
    /// The settings.
    pub settings: Vec<SettingReport>,
    /// Number of durable replicas that each chunk needs before an upload succeeds.
    pub write_quorum: u8,
}

impl From<&ClusterSettings> for SettingsReport {
    fn from(settings: &ClusterSettings) -> SettingsReport {
        let report =
            |setting: &ClusterSetting| SettingReport::new(setting, settings.get(setting.key));
        SettingsReport {
            settings: CLUSTER_SETTINGS.iter().map(report).collect(),
            write_quorum: write_quorum(settings.replication),
        }
    }
}

/// A setting with its value and its bounds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct SettingReport {
    /// The name of the setting.
    pub key: &'static str,
    /// The current value.
    pub value: u64,
    /// The default value.
    pub default: u64,
    /// `count` or `ms`.
    pub unit: &'static str,
    /// The lowest value that is allowed.
    pub min: u64,
    /// The highest value that is allowed.
    pub max: u64,
    /// How other settings limit the value, as text.
    pub constraint: Option<&'static str>,
    /// What the setting does.
    pub description: &'static str,
}

impl SettingReport {
    /// Describes a setting that has this value.
    #[must_use]
    pub fn new(setting: &ClusterSetting, value: u64) -> SettingReport {
        SettingReport {
            key: setting.name,
            value,
            default: setting.default(),
            unit: setting.unit.into(),
            min: setting.min,
            max: setting.max,
            constraint: setting.relation,
            description: setting.about,
        }
    }
}
