//! Accepts the words that other tools use for our commands, such as `snapshot ls` and `version`.

use clap::Command;
use std::ffi::OsString;

const LIST: &[&str] = &["list", "ls"];
const REMOVE: &[&str] = &["remove", "rm", "delete"];
const CREATE: &[&str] = &["create", "add"];

/// The commands that print a list without needing a subcommand.
const LISTING_COMMANDS: [&str; 4] = ["nodes", "events", "locks", "scans"];

/// Adds hidden aliases to the subcommands of every command group.
pub fn with_aliases(program: Command) -> Command {
    program.mut_subcommands(|group| {
        let group_name = group.get_name().to_owned();

        with_aliases(group).mut_subcommands(|verb| {
            let is_new = |word: &&str| {
                *word != verb.get_name() && verb.get_all_aliases().all(|alias| alias != *word)
            };
            let words = synonyms(&group_name, verb.get_name());
            let aliases: Vec<&'static str> = words.iter().copied().filter(is_new).collect();
            verb.aliases(aliases)
        })
    })
}

/// Returns the words that mean the same as `verb` in a command group.
fn synonyms(group: &str, verb: &str) -> &'static [&'static str] {
    match (group, verb) {
        (_, "list") | ("settings", "show") | ("mirror", "status") => LIST,
        (_, "remove" | "delete") | ("invite" | "key", "revoke") => REMOVE,
        (_, "create") | ("users" | "groups" | "watches", "add") => CREATE,
        _ => &[],
    }
}

/// Rewrites the forms that an alias cannot express: `version`, `nodes list` and `meta list`.
pub fn rewrite(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let word = |index: usize| arguments.get(index).and_then(|word| word.to_str()).unwrap_or("");
    let is_version = word(1) == "version";
    let has_needless_list = LISTING_COMMANDS.contains(&word(1)) && LIST.contains(&word(2));
    let lists_metadata_nodes = word(1) == "meta" && LIST.contains(&word(2));

    if is_version {
        arguments[1] = "--version".into();
    } else if has_needless_list {
        arguments.remove(2);
    } else if lists_metadata_nodes {
        arguments[1] = "nodes".into();
        arguments.remove(2);
    }
    arguments
}

#[cfg(test)]
mod tests {
    use crate::verb::command_line::CommandLine;

    /// Returns the parsed command, or the text that the parser prints instead.
    fn meaning(line: &str) -> String {
        let arguments = format!("dfs-cli {line}").split(' ').map(Into::into).collect();
        match CommandLine::from_arguments(arguments) {
            Ok(command_line) => format!("{command_line:?}"),
            Err(output) => {
                assert!(!output.use_stderr(), "{line}: {output}");
                output.to_string()
            }
        }
    }

    #[test]
    fn a_synonym_means_the_same_as_the_command() {
        for (synonym, command) in [
            ("version", "--version"),
            ("remove a", "delete a"),
            ("snapshot ls", "snapshot list"),
            ("snapshot rm a b", "snapshot delete a b"),
            ("users delete alice", "users remove alice"),
            ("s3 bucket rm s3://isos/", "s3 bucket remove isos"),
            ("invite rm 3f", "invite revoke 3f"),
            ("settings list", "settings show"),
            ("meta ls", "nodes"),
            ("nodes ls --json", "nodes --json"),
        ] {
            assert_eq!(meaning(synonym), meaning(command));
        }
    }
}
