//! Generates the reference of all commands from their help, and checks that it is up to date.

use crate::verb::command_line::CommandLine;
use clap::{Command, CommandFactory};

const INTRODUCTION: &str = "# Commands

This page has the help of every command, as `dfs-cli COMMAND --help` prints it.
[JSON output](json.md) describes the output of `--json`.
";

/// Appends a section for each visible command below `parent`, whose headings have this `level`.
fn describe(parent: &Command, level: usize, page: &mut String) {
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = command.get_bin_name().unwrap().trim_start_matches("dfs-cli ");
        let help = command.clone().term_width(100).render_long_help().to_string();
        let help = Vec::from_iter(help.trim_end().lines().map(str::trim_end)).join("\n");

        page.extend(["\n", &"#".repeat(level), " `", name, "`\n\n```text\n", &help, "\n```\n"]);
        describe(command, level + 1, page);
    }
}

#[test]
fn the_page_is_up_to_date() {
    let mut program = CommandLine::command().bin_name("dfs-cli").disable_help_subcommand(true);
    program.build();

    let mut page = INTRODUCTION.to_owned();
    describe(&program, 2, &mut page);
    super::check_generated("commands.md", "the commands' help", &page);
}
