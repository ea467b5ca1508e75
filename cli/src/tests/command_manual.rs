//! Generates the reference of all commands from their help, and checks the commands on the other
//! pages of the manual.

use crate::verb::command_line::CommandLine;
use crate::verb::help;
use clap::{Command, CommandFactory};
use std::fs;
use std::path::Path;

const INTRODUCTION: &str = "# Commands

This page has the help of every command, as `dfs-cli COMMAND --help` prints it.
[JSON output](json.md) describes the output of `--json`.
";

/// Returns the complete definition of the command line.
fn program() -> Command {
    let mut program = CommandLine::command().bin_name("dfs-cli").disable_help_subcommand(true);
    program.build();
    program
}

/// Appends the help of a command as a code block.
fn append_help(command: &Command, page: &mut String) {
    let help = command.clone().term_width(100).render_long_help().to_string();
    let help = Vec::from_iter(help.trim_end().lines().map(str::trim_end)).join("\n");
    page.extend(["\n```text\n", &help, "\n```\n"]);
}

/// Appends a section for each visible command below `parent`, whose headings have this `level`.
fn describe(parent: &Command, level: usize, page: &mut String) {
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = command.get_bin_name().unwrap().trim_start_matches("dfs-cli ");
        page.extend(["\n", &"#".repeat(level), " `", name, "`\n"]);
        append_help(command, page);
        describe(command, level + 1, page);
    }
}

#[test]
fn the_page_is_up_to_date() {
    let program = program();
    let mut page = INTRODUCTION.to_owned();
    append_help(&help::grouped(CommandLine::command()), &mut page);
    describe(&program, 2, &mut page);
    super::check_generated("commands.md", "the commands' help", &page);
}

/// Returns the arguments of each `dfs-cli` command in a page's code blocks and inline code.
fn commands_in(markdown: &str) -> Vec<String> {
    let mut commands = Vec::new();
    // After splitting at backticks, every second piece is code.
    for code in markdown.split('`').skip(1).step_by(2) {
        let is_block = code.trim_end_matches(' ').ends_with('\n');
        let code = code.replace(if is_block { "\\\n" } else { "\n" }, " ");
        for rest in code.split("dfs-cli ").skip(1) {
            let ends = ['\n', '|', '&', ';', '>', '#', '(', ')', '"', '\''];
            commands.extend(rest.split(ends).next().map(str::to_owned));
        }
    }
    commands
}

/// Returns the first word that should be a command or an option, and is none.
///
/// The manual has placeholders and incomplete commands, so values are not checked.
fn unknown_word<'a>(mut command: &Command, arguments: &'a str) -> Option<&'a str> {
    let mut words = arguments.split_whitespace().take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        if let Some(option) = word.strip_prefix("--") {
            let name = option.split('=').next();
            let Some(known) = command.get_arguments().find(|known| known.get_long() == name) else {
                return Some(word);
            };
            if known.get_action().takes_values() && !option.contains('=') {
                words.next();
            }
        } else if let Some(letters) = word.strip_prefix('-') {
            let letter = letters.chars().next().filter(char::is_ascii_alphabetic);
            if letter.is_some() && command.get_arguments().all(|known| known.get_short() != letter)
            {
                return Some(word);
            }
        } else if let Some(inner) = command.find_subcommand(word) {
            command = inner;
        } else if command.is_subcommand_required_set() {
            // A word in capitals is a placeholder for any command.
            return word.starts_with(char::is_lowercase).then_some(word);
        }
    }
    None
}

#[test]
fn the_manual_uses_only_commands_and_options_that_exist() {
    let program = program();
    let sample =
        "`dfs-cli nodes\ndrain --x`\n```sh\ndfs-cli list --cluster -c \\\n -Z | dfs-cli x\n```";
    let sample = commands_in(sample);
    let words = Vec::from_iter(sample.iter().map(|command| unknown_word(&program, command)));
    assert_eq!(words, ["--x", "-Z", "x"].map(Some));

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folders = ["concepts", "internals", "operating", "reference", "start", "using"];
    let entries = folders.iter().flat_map(|name| root.join("docs").join(name).read_dir().unwrap());
    let pages = entries.map(|entry| entry.unwrap().path()).chain([root.join("README.md")]);

    let mut findings = Vec::new();
    // One of these pages is generated, and the other has the commands of earlier releases.
    let exempt = ["commands.md", "migrate-earlier-release.md"];
    for page in pages.filter(|page| !exempt.iter().any(|name| page.ends_with(name))) {
        for command in commands_in(&fs::read_to_string(&page).unwrap()) {
            let word = unknown_word(&program, &command);
            findings.extend(word.map(|word| format!("{}: {word} in {command}", page.display())));
        }
    }
    assert!(findings.is_empty(), "{findings:#?}");
}
