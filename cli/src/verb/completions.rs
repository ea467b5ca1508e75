//! `completions`: generates the script with which a shell completes commands, options and names.
//!
//! On each Tab, the script runs this program with the variable `COMPLETE` and the words that were
//! typed.

mod candidate;

use crate::verb::command_line::CommandLine;
use crate::view::output::print_bytes;
use clap::{Args, CommandFactory};
use clap_complete::env::{CompleteEnv, Shells};
use dfs_client::PROGRAM;
use dfs_client::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  source <(dfs-cli completions bash)
  dfs-cli completions bash > ~/.local/share/bash-completion/completions/dfs-cli
  echo 'source <(dfs-cli completions zsh)' >> ~/.zshrc
  dfs-cli completions fish > ~/.config/fish/completions/dfs-cli.fish

Completion also covers cluster names, node names and paths in the cluster.";

/// The environment variable with which a shell script requests completions.
const VARIABLE: &str = "COMPLETE";
/// Our own completion scripts, by shell.
///
/// The scripts of `clap_complete` do not handle names with spaces, quotes or colons.
const SCRIPTS: [(&str, &str); 3] = [
    ("bash", include_str!("completions/dfs-cli.bash")),
    ("fish", include_str!("completions/dfs-cli.fish")),
    ("zsh", include_str!("completions/dfs-cli.zsh")),
];

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct CompletionsArgs {
    /// Shell that will use the completions
    #[arg(value_parser = ["bash", "elvish", "fish", "powershell", "zsh"])]
    shell: String,
}

impl CompletionsArgs {
    pub fn run(self) -> Result<(), Failure> {
        print_bytes(&script(&self.shell).map_err(|cause| Failure::output(&cause))?)
    }
}

/// Prints the candidates and returns true if a shell ran this process to complete a word.
pub fn answer_shell() -> Result<bool, Failure> {
    // Require the `--` that the scripts pass, because other programs may set the same variable.
    if std::env::args_os().nth(1).is_none_or(|first| first != "--") {
        return Ok(false);
    }

    let completion =
        CompleteEnv::with_factory(|| candidate::with_completers(CommandLine::command()))
            .var(VARIABLE);
    let outcome =
        completion.try_complete(std::env::args_os(), std::env::current_dir().ok().as_deref());
    outcome.map_err(|_| Failure::usage(""))
}

/// Returns our completion script for `shell`, or else the one from `clap_complete`.
fn script(shell: &str) -> std::io::Result<Vec<u8>> {
    let mut script = Vec::new();
    if let Some((_, own_script)) = SCRIPTS.iter().find(|(name, _)| *name == shell) {
        script.extend_from_slice(own_script.as_bytes());
    } else if let Some(completer) = Shells::builtins().completer(shell) {
        // `PROGRAM` is the script's name, the command to complete, and the program that completes
        // it.
        completer.write_registration(VARIABLE, PROGRAM, PROGRAM, PROGRAM, &mut script)?;
    }
    Ok(script)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each shell's script calls back into this program by setting the `COMPLETE` variable.
    #[test]
    fn every_shell_asks_the_program() {
        for shell in Shells::builtins().names() {
            let script = String::from_utf8(script(shell).unwrap()).unwrap();
            assert!(script.contains(VARIABLE) && script.contains(shell), "{script}");
        }
    }

    #[test]
    fn every_verb_is_completed() {
        let mut command = candidate::with_completers(CommandLine::command());
        for verb in CommandLine::command().get_subcommands().filter(|verb| !verb.is_hide_set()) {
            let words = vec![PROGRAM.into(), verb.get_name().into()];
            let cursor_word = 1;
            let candidates =
                clap_complete::engine::complete(&mut command, words, cursor_word, None).unwrap();
            assert!(
                candidates.iter().any(|candidate| candidate.get_value() == verb.get_name()),
                "{verb}"
            );
        }
    }
}
