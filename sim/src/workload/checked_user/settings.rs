//! Changing and reading the settings of the cluster.

use super::CheckedUser;
use crate::check::history::{Operation, Outcome};
use crate::check::verdict::{AnyError, Failure};
use crate::world::random::Random;
use dfs_client::ClientError;
use dfs_core::settings::SettingKey::{self, DeadAfterMs, HeartbeatIntervalMs, SuspectAfterMs};
use dfs_core::settings::{ClusterSettings, SettingChange};
use dfs_core::types::name::FileName;

/// Name of the guarantee that a change of several settings takes effect entirely or not at all.
pub const SETTINGS_ARE_ATOMIC: &str = "settings-are-atomic";

/// One of a few fixed combinations of failure detection timeouts, identified by its index.
///
/// The timeouts determine when a silent storage node becomes suspect or dead. Simulated users
/// switch between the combinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DetectionWindows(u64);

impl DetectionWindows {
    const ALL: [[(SettingKey, u64); 3]; 3] = [
        [(HeartbeatIntervalMs, 3_000), (SuspectAfterMs, 10_000), (DeadAfterMs, 30_000)],
        [(HeartbeatIntervalMs, 1_000), (SuspectAfterMs, 3_000), (DeadAfterMs, 8_000)],
        [(HeartbeatIntervalMs, 4_000), (SuspectAfterMs, 15_000), (DeadAfterMs, 40_000)],
    ];

    /// The combination that a new cluster has.
    pub const DEFAULT: DetectionWindows = DetectionWindows(0);

    /// Returns a random combination.
    pub fn draw(random: &mut Random) -> DetectionWindows {
        DetectionWindows(random.within(0..=DetectionWindows::ALL.len() as u64 - 1))
    }

    /// Returns the setting changes that switch to this combination.
    fn changes(self) -> Vec<SettingChange> {
        DetectionWindows::ALL[self.0 as usize]
            .map(|(key, value)| SettingChange { key, value })
            .to_vec()
    }

    /// Returns the combination that `settings` contain, if any.
    fn of(settings: &ClusterSettings) -> Option<DetectionWindows> {
        let is_in_effect = |values: &[(SettingKey, u64); 3]| {
            values.iter().all(|(key, value)| settings.get(*key) == *value)
        };
        DetectionWindows::ALL
            .iter()
            .position(is_in_effect)
            .map(|index| DetectionWindows(index as u64))
    }
}

impl CheckedUser<'_> {
    /// Changes these settings atomically, and returns the resulting settings.
    pub async fn change_settings(
        &self,
        changes: &[SettingChange],
    ) -> Result<Result<ClusterSettings, ClientError>, AnyError> {
        let request = self.user.client().admin().change_settings(changes.to_vec());
        let result =
            self.run_with_timeout("settings", &FileName::new("settings")?, request).await?;

        let outcome = if result.is_ok() { "done" } else { "refused" };
        self.shared.tally.operation("settings", outcome);
        self.shared
            .trace
            .record("settings", format_args!("user-{} {changes:?}: {result:?}", self.number));
        Ok(result)
    }

    /// Changes the failure detection timeouts.
    ///
    /// The history records this as an overwrite of a reserved file name, so that the
    /// linearizability check covers it.
    pub async fn set_windows(&self, windows: DetectionWindows) -> Result<Outcome, AnyError> {
        let operation = Operation::Overwrite { content: windows.0 };
        let call = self.shared.history.invoke(self.number, &recorded_name()?, operation);

        let outcome = match self.change_settings(&windows.changes()).await? {
            Ok(settings) => {
                // Fail if the reply mixes the timeouts of several combinations.
                self.windows_of(&settings)?;
                Outcome::Done
            }
            Err(_) => Outcome::Unknown,
        };

        self.shared.history.respond(call, outcome);
        Ok(outcome)
    }

    /// Reads the failure detection timeouts, and records the result in the history.
    ///
    /// Fails if the settings are a mixture that no user has set.
    pub async fn read_windows(&self) -> Result<Outcome, AnyError> {
        let name = recorded_name()?;
        let call = self.shared.history.invoke(self.number, &name, Operation::Read);

        let outcome = match self
            .run_with_timeout("settings", &name, self.user.client().admin().settings())
            .await?
        {
            // The history treats the index of the timeout combination as the file's content.
            Ok(settings) => Outcome::Found(self.windows_of(&settings)?.0),
            Err(_) => Outcome::Unknown,
        };

        self.shared.history.respond(call, outcome);
        Ok(outcome)
    }

    /// Returns which of the fixed timeout combinations `settings` contain. Fails if they mix
    /// several.
    fn windows_of(&self, settings: &ClusterSettings) -> Result<DetectionWindows, Failure> {
        self.shared.tally.checked(SETTINGS_ARE_ATOMIC, 1);
        DetectionWindows::of(settings).ok_or_else(|| {
            Failure::correctness(
                SETTINGS_ARE_ATOMIC,
                format!("no user set these windows: {settings:?}"),
            )
        })
    }
}

/// Returns the file name under which the history records changes and reads of the
/// [`DetectionWindows`].
fn recorded_name() -> Result<FileName, AnyError> {
    Ok(FileName::new("detection windows")?)
}
