//! Changes cluster settings for the duration of one task.

use crate::check::verdict::{AnyError, Verdict};
use crate::workload::checked_user::CheckedUser;
use dfs_client::Client;
use dfs_core::settings::{SettingChange, SettingKey};

/// A time that no task reaches, in milliseconds.
pub const NEVER_MS: u64 = 24 * 60 * 60 * 1000;

/// The earlier values of some changed settings.
#[must_use = "the settings stay changed until they are restored"]
pub struct SettingsOverride<'c> {
    client: &'c Client,
    old_values: Vec<SettingChange>,
}

/// Changes settings, and remembers their earlier values.
pub async fn override_settings<'c>(
    judge: CheckedUser<'c>,
    values: &[(SettingKey, u64)],
) -> Result<SettingsOverride<'c>, AnyError> {
    let client = judge.user.client();
    let settings = client.admin().settings().await?;
    let old_values =
        values.iter().map(|&(key, _)| SettingChange { key, value: settings.get(key) }).collect();

    let changes = values.iter().map(|&(key, value)| SettingChange { key, value }).collect();
    client.admin().change_settings(changes).await?;
    Ok(SettingsOverride { client, old_values })
}

impl SettingsOverride<'_> {
    /// Gives the settings their earlier values again.
    pub async fn restore(self) -> Verdict {
        self.client.admin().change_settings(self.old_values).await?;
        Ok(())
    }
}
