//! `settings`: shows and changes cluster-wide settings.

use crate::command::connect::ClusterArgs;
use crate::command::deletion::DeletionArgs;
use crate::view::output::{note, show};
use clap::{Args, Subcommand};
use dfs_client::failure::Failure;
use dfs_client::report::SettingsReport;
use dfs_core::settings::{
    CLUSTER_SETTINGS, ClusterSettings, SettingChange, SettingKey, write_quorum,
};
use std::collections::BTreeSet;

const EXAMPLES: &str = "\
Examples:
  dfs-cli settings show
  dfs-cli settings set dead_after_ms=5min

Each node also has its own settings: see dfs-cli node --help.";

const SHOW_EXAMPLES: &str = "\
Examples:
  dfs-cli settings show
  dfs-cli settings show --json | jq '.settings[] | select(.value != .default) | .key'";

const SET_EXAMPLES: &str = "\
Examples:
  dfs-cli settings set replication=2
  dfs-cli settings set heartbeat_interval_ms=1s suspect_after_ms=3s dead_after_ms=10s

Multiple settings are changed atomically. Durations need a unit: ms, s, min, h or d.

If a lower delete_grace_ms or upload_expiry_ms would delete data, the command lists it and asks \
for confirmation.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct SettingsArgs {
    #[command(subcommand)]
    verb: SettingsVerb,
}

#[derive(Debug, Subcommand)]
enum SettingsVerb {
    /// Show all settings
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        /// Print JSON (described in docs/reference/json.md)
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Change one or more settings
    #[command(after_help = SET_EXAMPLES)]
    Set {
        /// Settings to change, with their new values
        #[arg(required = true, value_name = "KEY=VALUE")]
        changes: Vec<SettingChange>,
        /// Print errors only
        #[arg(short, long)]
        quiet: bool,
        /// Accept more copies than there are zones
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        deletion: DeletionArgs,
        #[command(flatten)]
        cluster: ClusterArgs,
    },
}

impl SettingsArgs {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            SettingsVerb::Show { json, cluster } => cluster.run(async |_, client| {
                let settings = client.admin().settings().await?;
                show(json, || SettingsReport::from(&settings), || settings_text(&settings))
            }),
            SettingsVerb::Set { changes, quiet, force, deletion, cluster } => {
                check_unique(&changes)?;

                cluster.run(async |world, client| {
                    // Unless forced, refuse a replication factor above the number of zones.
                    let replication =
                        changes.iter().find(|change| change.key == SettingKey::Replication);
                    if !force && let Some(replication) = replication {
                        client.admin().check_zones(replication.value).await?;
                    }

                    let losses = client.deletions_by_settings(&changes).await?;
                    deletion.confirm(world, &losses).await?;

                    let settings = client.admin().change_settings(changes.clone()).await?;
                    if !quiet {
                        for SettingChange { key, .. } in &changes {
                            note(format_args!(
                                "{key} = {}",
                                key.setting().shown(settings.get(*key))
                            ));
                        }
                    }
                    Ok(())
                })
            }
        }
    }
}

/// Fails if the same setting is given twice.
fn check_unique(changes: &[SettingChange]) -> Result<(), Failure> {
    let mut keys = BTreeSet::new();
    match changes.iter().find(|change| !keys.insert(change.key)) {
        Some(change) => Err(Failure::usage(format_args!("{} is given twice", change.key))),
        None => Ok(()),
    }
}

/// Formats each setting with its value, default, description and bounds.
fn settings_text(settings: &ClusterSettings) -> String {
    let mut text = String::new();
    for setting in CLUSTER_SETTINGS {
        let value = setting.shown(settings.get(setting.key));
        let default = setting.shown(setting.default());
        text += &format!("{} = {value} (default: {default})\n", setting.name);
        text += &format!("    {}\n    {}\n", setting.about, setting.bounds());
    }

    let replicas = settings.replication;
    let quorum = write_quorum(settings.replication);
    text + &format!(
        "\nAn upload succeeds once {quorum} of {replicas} copies of every chunk are durable.\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::json::tests::value;
    use dfs_client::failure::FailureKind;

    #[test]
    fn the_operators_manual_has_every_setting_of_the_cluster() {
        let manual = include_str!("../../../../docs/reference/settings.md");
        for setting in CLUSTER_SETTINGS {
            let name = setting.name;
            let about = setting.about;
            let bounds = setting.bounds();
            let expected_row =
                format!("| `{name}` | {} | {bounds} | {about} |", setting.shown(setting.default()));
            assert!(
                manual.contains(&expected_row),
                "docs/reference/settings.md lacks: {expected_row}"
            );
        }
    }

    #[test]
    fn values_are_shown_with_their_units_beside_their_defaults() {
        let settings =
            ClusterSettings { replication: 2, dead_after_ms: 90_000, ..ClusterSettings::default() };
        let screen = settings_text(&settings);
        assert!(screen.contains("dead_after_ms = 90 s (default: 30 s)\n"), "{screen}");
        assert!(screen.contains("2 of 2 copies"), "{screen}");

        let json = value(&SettingsReport::from(&settings));
        // `dead_after_ms` is the fourth setting.
        let setting = &json["settings"][3];
        assert_eq!((&setting["key"], &setting["value"]), (&"dead_after_ms".into(), &90_000.into()));
        assert_eq!((&setting["default"], &setting["unit"]), (&30_000.into(), &"ms".into()));
    }

    #[test]
    fn a_setting_is_named_once() {
        let changes =
            |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<_>>();
        assert!(check_unique(&changes(&["replication=1", "dead_after_ms=1min"])).is_ok());

        let failure = check_unique(&changes(&["replication=1", "replication=2"])).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Usage);
        assert!(failure.message.contains("replication"), "{failure}");
    }
}
