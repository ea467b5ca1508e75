//! One command-line option for each setting of a node, generated from [`SETTINGS`].

use clap::{Arg, ArgMatches, Command, Error, FromArgMatches};
use dfs_nodes::settings::{SETTINGS, Setting};

/// The node settings given as command-line options, by key. Their values are checked together with those from other
/// sources.
#[derive(Debug)]
pub struct SettingFlags(pub Vec<(&'static str, String)>);

impl clap::Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        command.args(SETTINGS.iter().map(|setting| {
            let name = setting.key.replace('_', "-");
            Arg::new(setting.key).long(name).value_name("VALUE").allow_hyphen_values(true).help(help(setting))
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        SettingFlags::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<SettingFlags, Error> {
        let given = |setting: &Setting| Some((setting.key, matches.get_one::<String>(setting.key)?.clone()));
        Ok(SettingFlags(SETTINGS.iter().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = SettingFlags::from_arg_matches(matches)?;
        Ok(())
    }
}

fn help(setting: &Setting) -> String {
    let only = match setting.roles {
        [role] => format!(" ({role} nodes only)"),
        _ => String::new(),
    };
    let (first, rest) = setting.about.split_at(1);
    format!("{}{rest}{only}: {} [default: {}]", first.to_uppercase(), setting.bounds, setting.default)
}
