//! Tests that concern all commands.

mod advice;
mod command_manual;
mod json_manual;

use crate::verb::command_line::CommandLine;
use clap::{Command, CommandFactory, Parser};
use dfs_core::types::job::Cost;
use std::{env, fs};

/// Checks that the page `name` in `docs/reference` has this text, which is generated from `source`.
///
/// Writes the page first if `DFS_UPDATE_DOCS` is set.
fn check_generated(name: &str, source: &str, text: &str) {
    let update_command = "DFS_UPDATE_DOCS=1 cargo test -p dfs-cli --lib manual";
    let page = format!("<!-- Generated from {source}: {update_command} -->\n\n{text}");
    let path = format!("{}/../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));

    if env::var_os("DFS_UPDATE_DOCS").is_some() {
        fs::write(&path, &page).unwrap();
    }
    assert!(
        fs::read_to_string(&path).unwrap() == page,
        "docs/reference/{name} is out of date; to write it, run: {update_command}"
    );
}

#[test]
fn every_command_that_the_dashboard_suggests_is_valid() {
    for command in include_str!("../../interfaces/console/src/page/tests/commands.txt").lines() {
        // Ignore errors that go to stdout, because clap also returns the output of --help as an
        // error.
        let error =
            CommandLine::try_parse_from(command.split(' ')).err().filter(clap::Error::use_stderr);
        assert_eq!(error.map(|error| error.to_string()), None, "{command}");
    }
}

/// Removes the subcommands of `parent` from `entries`, and fails if one is missing.
fn tick_off(parent: &Command, prefix: &str, entries: &mut Vec<&str>) {
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = format!("{prefix}{}", command.get_name());
        let position = entries.iter().position(|entry| *entry == name);
        let own_entry = position.map(|position| entries.remove(position));

        let inner_prefix = format!("{name} ");
        if entries.iter().any(|entry| entry.starts_with(&inner_prefix)) {
            tick_off(command, &inner_prefix, entries);
        } else {
            assert!(own_entry.is_some(), "add `{name}` to core/src/types/job.rs");
        }
    }
}

#[test]
fn every_command_has_exactly_one_cost() {
    let mut entries = Cost::ALL.map(Cost::commands).concat();
    tick_off(&CommandLine::command(), "", &mut entries);

    // An entry with an option describes a costlier form of a listed command.
    entries.retain(|entry| !entry.contains(" --"));
    assert!(entries.is_empty(), "these are listed twice, or do not exist: {entries:?}");
}
