//! The `dfs-cli` command line: name, version, help and commands.

use crate::command::change::{self, Change};
use crate::verb::{Verb, help, synonyms};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory, FromArgMatches, Parser};
use dfs_client::naming::cluster_name::ClusterName;
use dfs_client::{PROGRAM, ShellCommand, advice};
use std::ffi::OsString;

/// A fault-tolerant distributed file system.
#[derive(Debug, Parser)]
#[command(name = PROGRAM, arg_required_else_help = true, max_term_width = 100)]
#[command(after_help = after_help())]
#[command(version = crate::command::build::version())]
#[command(mut_subcommands = |verb| change::with_options(verb, ""))]
pub struct CommandLine {
    #[command(subcommand)]
    pub verb: Verb,
    #[arg(skip)]
    pub change: Option<Change>,
}

impl CommandLine {
    /// Parses the arguments of the process.
    ///
    /// The output of `--help` and `--version` is returned as an error too.
    pub fn from_arguments(arguments: Vec<OsString>) -> Result<CommandLine, clap::Error> {
        let arguments = synonyms::rewrite(arguments);
        let verb = arguments.get(1);
        let command = without_short_name(synonyms::with_aliases(CommandLine::command()), verb);

        let mut command = help::grouped(command);
        let matches = command
            .try_get_matches_from_mut(&arguments)
            .map_err(|error| with_syntax_tip(without_bad_tips(error), verb))?;
        let change = Change::of(&command, &matches);
        Ok(CommandLine { change, ..CommandLine::from_arg_matches(&matches)? })
    }
}

/// Removes `-n` as the short form of `--name` if `verb` is an alias such as `rm`, `put` or `get`.
///
/// Users of these aliases expect `-n` to mean a dry run, as in rclone and in our `sync`.
fn without_short_name(command: Command, verb: Option<&OsString>) -> Command {
    let is_alias = |candidate: &Command| {
        verb.is_some_and(|verb| candidate.get_all_aliases().any(|alias| alias == verb))
    };
    let is_name = |argument: &Arg| argument.get_id() == "name";

    command.mut_subcommands(|candidate| {
        if !is_alias(&candidate) {
            return candidate;
        }
        candidate
            .mut_args(|argument| if is_name(&argument) { argument.short(None) } else { argument })
    })
}

/// Removes misleading tips from a clap error, and adds one if the user typed a cluster's name.
fn without_bad_tips(mut error: clap::Error) -> clap::Error {
    let (input_key, suggestion_key) = match error.kind() {
        ErrorKind::UnknownArgument => (ContextKind::InvalidArg, ContextKind::SuggestedArg),
        ErrorKind::InvalidSubcommand => {
            (ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand)
        }
        _ => return error,
    };
    let input = error.get(input_key).map_or_default(ToString::to_string);

    // Keep only completions and corrections of a single typo. Clap would suggest `--exclude` for
    // `--include`.
    let is_close =
        |word: &String| word.starts_with(&input) || strsim::damerau_levenshtein(&input, word) < 2;
    let suggestions: Vec<String> = match error.remove(suggestion_key) {
        Some(ContextValue::String(word)) => [word].into_iter().filter(is_close).collect(),
        Some(ContextValue::Strings(words)) => words.into_iter().filter(is_close).collect(),
        _ => Vec::new(),
    };
    if suggestions.is_empty() {
        // Remove the usage line too, because it repeats the suggestion.
        error.remove(ContextKind::Usage);
    } else {
        error.insert(suggestion_key, ContextValue::Strings(suggestions));
    }

    // Remove clap's tip to put `--` before an unknown option, which would turn it into a file name.
    error.remove(ContextKind::Suggested);

    // If the unknown word is the name of a configured cluster, suggest `--cluster`.
    if let Ok(cluster) = input.trim_end_matches(':').parse::<ClusterName>()
        && cluster.path().is_ok()
    {
        let option = ShellCommand::of_option("--cluster", cluster.to_string());
        let tip = format!("to use the cluster {cluster}, write '{option}'");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }

    error
}

/// Shows the syntax if the user guessed a subcommand or a positional value, as in `quota set a 1T`.
fn with_syntax_tip(mut error: clap::Error, verb: Option<&OsString>) -> clap::Error {
    let tip = match verb.and_then(|verb| verb.to_str()) {
        Some("quota") => super::file::quota::syntax(),
        Some("replication") => {
            advice!("to set the number of copies: {:#}", "replication NAME --copies 3")
        }
        Some("grant") => {
            advice!("to grant access: {:#}", "grant DIRECTORY --user NAME --allow read")
        }
        Some("revoke") => advice!("to revoke access: {:#}", "revoke DIRECTORY --user NAME"),
        Some("grants") => advice!("to see who has access: {:#}", "grants NAME"),
        _ => return error,
    };

    if error.kind() == ErrorKind::UnknownArgument && error.get(ContextKind::Suggested).is_none() {
        error
            .insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.to_string().into()]));
    }
    error
}

/// Returns the end of the top-level help: examples and exit codes.
fn after_help() -> String {
    const EXAMPLES: &str = "\
Examples:
  dfs-cli cluster up -d                     start a local cluster
  dfs-cli put photo.jpg photos/             upload a file
  dfs-cli ls -l photos                      list a directory
  dfs-cli get photos/photo.jpg copy.jpg     download a file
  dfs-cli cluster down                      stop the cluster

";
    EXAMPLES.to_owned() + &crate::command::exit::help()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<CommandLine, clap::Error> {
        CommandLine::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn the_command_line_is_consistent() {
        synonyms::with_aliases(CommandLine::command()).debug_assert();
    }

    #[test]
    fn every_verb_has_examples_in_its_help() {
        fn check(command: &clap::Command) {
            for verb in command.get_subcommands() {
                let help = verb.get_after_help().map_or_default(ToString::to_string);
                assert!(help.contains("Example"), "{} has no examples", verb.get_name());
                check(verb);
            }
        }

        check(&CommandLine::command());
    }

    #[test]
    fn the_verbs_of_the_manual_are_understood() {
        for line in [
            "dfs-cli cluster up",
            "dfs-cli cluster up -m 3 -s 5 --dir here -d",
            "dfs-cli cluster status --dir here",
            "dfs-cli cluster logs metadata-1 --dir here",
            "dfs-cli cluster kill storage-2",
            "dfs-cli cluster stop storage-2",
            "dfs-cli cluster restart storage-2",
            "dfs-cli cluster down --purge",
            "dfs-cli node metadata --config node.toml",
            "dfs-cli node metadata --config node.toml --init --members \
             1=10.0.0.1:7001,2=10.0.0.2:7001",
            "dfs-cli node metadata --init --members 1=10.0.0.1:7001 --set replication=1",
            "dfs-cli node storage --node 1 --listen 10.0.0.4:7002 --metadata \
             10.0.0.1:7001,10.0.0.2:7001",
            "dfs-cli node gateway --config gateway.toml",
            "dfs-cli cluster up -g 2",
            "dfs-cli cluster kill gateway-2",
            "dfs-cli bench s3 --keys 1000000 --json",
            "dfs-cli certs dev",
            "dfs-cli certs ca --dir certs",
            "dfs-cli certs issue --role storage --name 4",
            "dfs-cli certs show certs/ca.pem",
            "dfs-cli upload --file a --name b --replication 2 --chunk-size 1MiB --parallel 4",
            "dfs-cli upload -f - -n b --cluster here",
            "dfs-cli upload -f a --checksum --json",
            "dfs-cli upload -f a --no-resume",
            "dfs-cli upload -r a -n b --overwrite --json",
            "dfs-cli upload -f a -n b --overwrite",
            "dfs-cli download --name b --out - --parallel 4",
            "dfs-cli download -n b -o c",
            "dfs-cli download -n b --range 0-1023",
            "dfs-cli download -n b --range -1023 -o -",
            "dfs-cli download -n b --no-resume --json",
            "dfs-cli download -n b --verify-only --range 5-",
            "dfs-cli download -r photos -o pictures --json",
            "dfs-cli download --recursive photos --verify-only",
            "dfs-cli list --prefix photos/ --limit 10 --json",
            "dfs-cli list -p photos/",
            "dfs-cli stat --name b --json",
            "dfs-cli verify --name b",
            "dfs-cli verify -p photos/ --json",
            "dfs-cli verify --all --quiet",
            "dfs-cli move --from a --to b/c",
            "dfs-cli delete --name b",
            "dfs-cli mkdir -n a/b",
            "dfs-cli rmdir --name a/b --quiet",
            "dfs-cli delete --id 7",
            "dfs-cli delete -r photos/ --yes",
            "dfs-cli undelete --id 17",
            "dfs-cli undelete --id 17@230 --to a",
            "dfs-cli undelete -r photos/ --since 2h",
            "dfs-cli purge a/b",
            "dfs-cli purge --name a/b --yes",
            "dfs-cli purge -r photos/ --json",
            "dfs-cli purge --all -y -q",
            "dfs-cli download -r system --privileged",
            "dfs-cli list --prefix photos/ --delimiter / --all",
            "dfs-cli status --json",
            "dfs-cli status --actors --json",
            "dfs-cli nodes --json",
            "dfs-cli nodes storage-2 --json",
            "dfs-cli demo file --keep",
            "dfs-cli sim",
            "dfs-cli sim --help",
            "dfs-cli sim run storm --seed 7 --json",
            "dfs-cli bench",
            "dfs-cli bench small metadata --parallel 64 --duration 3s --json",
            "dfs-cli settings show --json",
            "dfs-cli settings set heartbeat_interval_ms=1s dead_after_ms=5min",
            "dfs-cli completions zsh",
            "dfs-cli put a b c/",
            "dfs-cli get -r a b",
            "dfs-cli ls -lahR a b/",
            "dfs-cli mv a b c/",
            "dfs-cli rm -rf a b",
            "dfs-cli rm --prefix a --yes",
            "dfs-cli undelete --prefix a --since 2h",
            "dfs-cli mkdir -p a b/",
            "dfs-cli df -h",
            "dfs-cli size a",
            "dfs-cli sync a dfs:b --progress",
            "dfs-cli mount here -d",
            "dfs-cli mount -d here --prefix a",
            "dfs-cli mount dfs:a here --daemon",
            "dfs-cli cluster down --cluster prod",
            "dfs-cli man",
            "dfs-cli man --dir man1",
        ] {
            parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn only_typing_errors_get_a_tip() {
        let has_tip = |line: &str| {
            let error = CommandLine::from_arguments(line.split(' ').map(OsString::from).collect())
                .unwrap_err();
            error.to_string().contains("tip:")
        };

        // A typo or an abbreviation gets a suggestion.
        assert_eq!(
            ["dfs-cli stauts", "dfs-cli sync a b --exlude c", "dfs-cli sync a b --dry"]
                .map(has_tip),
            [true; 3]
        );

        // A word that only resembles another command or option gets none.
        assert_eq!(
            ["dfs-cli rb", "dfs-cli sync a b --include c", "dfs-cli mv a b --dry-run"].map(has_tip),
            [false; 3]
        );
    }

    #[test]
    fn a_guessed_syntax_gets_the_real_one_as_a_tip() {
        for (line, tip) in [
            ("dfs-cli quota set photos 1T", "quota DIRECTORY --bytes"),
            ("dfs-cli quota photos 1T", "quota DIRECTORY --bytes"),
            ("dfs-cli replication photos 2", "--copies 3"),
        ] {
            let outcome = CommandLine::from_arguments(line.split(' ').map(Into::into).collect());
            let error = outcome.unwrap_err().to_string();
            assert!(error.contains(tip), "{line}: {error}");
        }
    }

    /// `rm -n` and `put -n` are rejected, because users may mean a dry run. `delete -n` means
    /// `--name`.
    #[test]
    fn what_looks_like_a_dry_run_deletes_nothing() {
        let is_understood = |line: &str| {
            CommandLine::from_arguments(line.split(' ').map(Into::into).collect()).is_ok()
        };
        assert_eq!(
            ["dfs-cli rm -n a", "dfs-cli rm -rn a", "dfs-cli put -n a b"].map(is_understood),
            [false; 3]
        );
        assert_eq!(
            ["dfs-cli rm --name a", "dfs-cli delete -n a", "dfs-cli mv a b"].map(is_understood),
            [true; 3]
        );
    }

    #[test]
    fn wrong_values_are_refused_with_the_reason() {
        for (line, reason) in [
            ("dfs-cli upload -f a -n /b", "must not begin with '/'"),
            ("dfs-cli upload -f a -n a/../b", "'.' or '..'"),
            ("dfs-cli upload -f a --chunk-size 0", "multiple of 64 KiB"),
            ("dfs-cli upload -f a --chunk-size=-1", "is not a size"),
            ("dfs-cli upload -f a --chunk-size 1KiB", "multiple of 64 KiB"),
            ("dfs-cli upload -f a --chunk-size 128MiB", "multiple of 64 KiB"),
            ("dfs-cli upload -f a --chunk-size 1MB", "multiple of 64 KiB"),
            ("dfs-cli upload -f a --replication 0", "1..=8"),
            ("dfs-cli upload -f a --replication 9", "1..=8"),
            ("dfs-cli upload -f a --parallel 0", "1..="),
            ("dfs-cli upload -f a --checksum --no-resume", "cannot be used with"),
            ("dfs-cli upload -f a -r b", "cannot be used with"),
            ("dfs-cli upload -n a", "required arguments"),
            ("dfs-cli download -n a//b", "empty components"),
            ("dfs-cli download -n a --range 5-4", "not a byte range"),
            ("dfs-cli download", "required arguments"),
            ("dfs-cli download -n a -r b", "cannot be used with"),
            ("dfs-cli download -r a --range 1-2", "cannot be used with"),
            ("dfs-cli download -n a --verify-only -o b", "cannot be used with"),
            ("dfs-cli stat -n ../b", "'.' or '..'"),
            ("dfs-cli move --from a", "--to <NAME>"),
            ("dfs-cli move --from a --to ../b", "'.' or '..'"),
            ("dfs-cli delete", "--name <NAME>|--id <ID>|--prefix <TEXT>"),
            ("dfs-cli delete --name a --id 7", "cannot be used with"),
            ("dfs-cli delete --recursive a --id 7", "cannot be used with"),
            ("dfs-cli delete --prefix=", "must not be empty"),
            ("dfs-cli delete --name a --yes", "cannot be used with"),
            ("dfs-cli undelete --id 17:3", "a revision such as 17@230"),
            ("dfs-cli undelete -n a --since 2h", "cannot be used with"),
            ("dfs-cli undelete -r a --since yesterday", "is not a time"),
            ("dfs-cli purge", "--name <NAME>|--all"),
            ("dfs-cli purge a --all", "cannot be used with"),
            ("dfs-cli purge -r //a", "invalid value"),
            ("dfs-cli delete --prefix /", "must not be empty"),
            ("dfs-cli grant . --user a", "for the root"),
            ("dfs-cli verify", "--name <NAME>|--prefix <PREFIX>|--all"),
            ("dfs-cli verify --name a --all", "cannot be used with"),
            ("dfs-cli verify --prefix=", "must not be empty"),
            ("dfs-cli list --delimiter x", "possible values: /"),
            ("dfs-cli list a --prefix b", "cannot be used with"),
            ("dfs-cli undelete a --since 2h", "--recursive"),
            ("dfs-cli list --limit x", "invalid digit"),
            ("dfs-cli cluster kill storage-x", "metadata-1 or storage-2"),
            (
                "dfs-cli certs issue --role king --name 1",
                "metadata, storage, gateway, client or admin",
            ),
            ("dfs-cli s3 bucket create My_Photos", "lower-case letters"),
            (
                "dfs-cli s3 key import KEY a-secret-in-an-argument --user alice",
                "unexpected argument",
            ),
            ("dfs-cli s3 presign photos", "BUCKET/KEY"),
            ("dfs-cli s3 presign photos/a --expires 8d", "from 1s to 7d"),
            ("dfs-cli users set alice", "--buckets"),
            ("dfs-cli node metadata --members 1=10.0.0.1:7001", "--init"),
            ("dfs-cli nodes client-1", "storage-2 or metadata-1, or a disk"),
            ("dfs-cli bench everything", "possible values"),
            ("dfs-cli bench --parallel 0", "1..=256"),
            ("dfs-cli settings set", "KEY=VALUE"),
            ("dfs-cli settings set replicas=3", "there is no setting"),
            ("dfs-cli settings set dead_after_ms=5", "with ms, s, min, h or d"),
            ("dfs-cli completions tcsh", "possible values"),
            ("dfs-cli frobnicate", "unrecognized subcommand"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.to_string().contains(reason), "{line}: {error}");
            assert_eq!(
                error.exit_code(),
                i32::from(crate::command::exit::code(dfs_client::failure::FailureKind::Usage))
            );
        }
    }
}
