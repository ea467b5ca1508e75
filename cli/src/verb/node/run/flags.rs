//! One command-line option for each setting of a node, generated from [`SETTINGS`].

use clap::{Arg, ArgMatches, Command, Error, FromArgMatches};
use dfs_nodes::settings::{SETTINGS, Setting};

/// The node settings given as command-line options, as pairs of key and value.
///
/// The values are validated later, together with the settings from other sources.
#[derive(Debug)]
pub struct SettingFlags(pub Vec<(&'static str, String)>);

impl clap::Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        command.args(SETTINGS.iter().map(|setting| {
            let name = setting.key.replace('_', "-");
            Arg::new(setting.key)
                .long(name)
                .value_name("VALUE")
                .allow_hyphen_values(true)
                .help(help(setting))
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        SettingFlags::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<SettingFlags, Error> {
        let key_and_value = |setting: &Setting| {
            Some((setting.key, matches.get_one::<String>(setting.key)?.clone()))
        };
        Ok(SettingFlags(SETTINGS.iter().filter_map(key_and_value).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = SettingFlags::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Formats a setting's help text: its description, bounds and default.
fn help(setting: &Setting) -> String {
    let role_note = match setting.roles {
        [role] => format!(" ({role} nodes only)"),
        _ => String::new(),
    };

    let (first_letter, rest) = setting.about.split_at(1);
    format!(
        "{}{rest}{role_note}: {} [default: {}]",
        first_letter.to_uppercase(),
        setting.bounds,
        setting.default
    )
}
