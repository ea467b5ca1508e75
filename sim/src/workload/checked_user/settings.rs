//! Changing and reading the settings of the cluster.

use super::CheckedUser;
use crate::check::history::{Operation, Outcome};
use crate::check::verdict::{AnyError, Failure};
use crate::world::random::Random;
use dfs_client::ClientError;
use dfs_core::name::FileName;
use dfs_core::settings::SettingKey::{self, DeadAfterMs, HeartbeatIntervalMs, SuspectAfterMs};
use dfs_core::settings::{ClusterSettings, SettingChange};

pub const SETTINGS_ARE_ATOMIC: &str = "settings-are-atomic";

/// One of a few fixed combinations of the cluster settings that determine how soon a silent storage node counts as
/// suspect or dead. Simulated users switch between these combinations.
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

    pub fn draw(random: &mut Random) -> DetectionWindows {
        DetectionWindows(random.within(0..=DetectionWindows::ALL.len() as u64 - 1))
    }

    fn changes(self) -> Vec<SettingChange> {
        DetectionWindows::ALL[self.0 as usize].map(|(key, value)| SettingChange { key, value }).to_vec()
    }

    fn of(settings: &ClusterSettings) -> Option<DetectionWindows> {
        let same = |values: &[(SettingKey, u64); 3]| values.iter().all(|(key, value)| settings.get(*key) == *value);
        DetectionWindows::ALL.iter().position(same).map(|number| DetectionWindows(number as u64))
    }
}

impl CheckedUser<'_> {
    /// Changes either all of these settings or none. Returns the settings that are then in force.
    pub async fn change_settings(
        &self,
        changes: &[SettingChange],
    ) -> Result<Result<ClusterSettings, ClientError>, AnyError> {
        let changing = self.user.client().admin().change_settings(changes.to_vec());
        let changed = self.finish("settings", &FileName::new("settings")?, changing).await?;
        let outcome = if changed.is_ok() { "done" } else { "refused" };
        self.shared.tally.operation("settings", outcome);
        self.shared.trace.record("settings", format_args!("user-{} {changes:?}: {changed:?}", self.number));
        Ok(changed)
    }

    /// Changes how soon a silent storage node counts as suspect or dead. The history records this as an overwrite of a
    /// file name that is not used otherwise.
    pub async fn set_windows(&self, windows: DetectionWindows) -> Result<Outcome, AnyError> {
        let operation = Operation::Overwrite { content: windows.0 };
        let call = self.shared.history.invoke(self.number, &recorded_name()?, operation);
        let outcome = match self.change_settings(&windows.changes()).await? {
            Ok(settings) => {
                self.windows_of(&settings)?;
                Outcome::Done
            }
            Err(_) => Outcome::Unknown,
        };
        self.shared.history.respond(call, outcome);
        Ok(outcome)
    }

    /// Reads which [`DetectionWindows`] the cluster has now, and records the result in the history. Fails if the
    /// settings are a mixture that no user has set.
    pub async fn read_windows(&self) -> Result<Outcome, AnyError> {
        let name = recorded_name()?;
        let call = self.shared.history.invoke(self.number, &name, Operation::Read);
        let outcome = match self.finish("settings", &name, self.user.client().admin().settings()).await? {
            Ok(settings) => Outcome::Found(self.windows_of(&settings)?.0),
            Err(_) => Outcome::Unknown,
        };
        self.shared.history.respond(call, outcome);
        Ok(outcome)
    }

    fn windows_of(&self, settings: &ClusterSettings) -> Result<DetectionWindows, Failure> {
        self.shared.tally.checked(SETTINGS_ARE_ATOMIC, 1);
        DetectionWindows::of(settings).ok_or_else(|| {
            Failure::correctness(SETTINGS_ARE_ATOMIC, format!("no user set these windows: {settings:?}"))
        })
    }
}

/// Returns the file name under which the history records changes and reads of the [`DetectionWindows`].
fn recorded_name() -> Result<FileName, AnyError> {
    Ok(FileName::new("detection windows")?)
}
