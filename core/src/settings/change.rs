//! Changes of cluster settings, written as `KEY=VALUE`.

use super::{CLUSTER_SETTINGS, SettingKey, SettingUnit};
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// A new value for one cluster setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingChange {
    /// The setting to change.
    pub key: SettingKey,
    /// The new value, in the unit of the setting.
    pub value: u64,
}

/// Error: the text is not a valid change of a cluster setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSettingChange {
    /// The text has no `=`.
    #[error("{0:?} is not KEY=VALUE, such as dead_after_ms=5min")]
    NoValue(String),
    /// No cluster setting has this name.
    #[error("there is no setting {key:?}; the settings are {}", names())]
    Unknown {
        /// The name that the user wrote.
        key: String,
    },
    /// The value is not valid for this setting.
    #[error(
        "{key} cannot be {value:?}; use {}, from {}",
        value_syntax(.key),
        .key.setting().bounds()
    )]
    Value {
        /// The setting to change.
        key: SettingKey,
        /// The value that the user wrote.
        value: String,
    },
}

/// Lists the names of all settings, for an error message.
fn names() -> String {
    CLUSTER_SETTINGS.iter().map(|setting| setting.name).collect::<Vec<_>>().join(", ")
}

/// Describes how to write a value of this setting, for an error message.
fn value_syntax(key: &SettingKey) -> &'static str {
    match key.setting().unit {
        SettingUnit::Count => "a whole number",
        SettingUnit::Milliseconds => "a whole number with ms, s, min, h or d",
    }
}

impl FromStr for SettingChange {
    type Err = InvalidSettingChange;

    fn from_str(text: &str) -> Result<Self, InvalidSettingChange> {
        let (key, value) =
            text.split_once('=').ok_or_else(|| InvalidSettingChange::NoValue(text.to_owned()))?;
        let key = key.trim();
        let value = value.trim();

        let setting = CLUSTER_SETTINGS.iter().find(|setting| setting.name == key);
        let setting =
            setting.ok_or_else(|| InvalidSettingChange::Unknown { key: key.to_owned() })?;

        let number =
            setting.read(value).filter(|value| (setting.min..=setting.max).contains(value));
        let value = number.ok_or_else(|| InvalidSettingChange::Value {
            key: setting.key,
            value: value.to_owned(),
        })?;
        Ok(SettingChange { key: setting.key, value })
    }
}
