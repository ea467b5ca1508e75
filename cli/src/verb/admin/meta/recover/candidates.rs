//! Shows the metadata that `meta recover` found, and lets the operator choose.

use crate::view::output::{note, print};
use crate::view::table::Table;
use dfs_client::ShellCommand;
use dfs_client::failure::Failure;
use dfs_core::operator::survey::{Candidate, Doubt, Survey};
use std::io;

/// What an older state costs.
pub const LOSS_WARNING: &str = "newer files are missing, deleted files reappear, and files that \
    were deleted, overwritten, edited in place or erasure coded since then may be unreadable";

/// Returns the value of `--from` that selects a candidate.
pub fn name(candidate: &Candidate) -> String {
    if candidate.is_own() {
        candidate.node.to_string()
    } else {
        format!("{}:{}", candidate.node, candidate.backup.id)
    }
}

/// Prints the candidates, newest first, and the storage nodes that did not respond.
pub fn show(survey: &Survey) -> Result<(), Failure> {
    let mut table = Table::new([">#", "--from", "HOST", ">LOG ENTRY", "AGE", "NOTE"]);
    for (number, candidate) in (1..).zip(&survey.candidates) {
        let id = candidate.backup.id;
        let host = candidate.host.as_deref().unwrap_or("-");
        let age = if survey.has_newer_than(id) { "older" } else { "newest" };
        table.row([&number, &name(candidate), &host, &id.entry, &age, &candidate.note]);
    }
    for (node, reason) in &survey.silent {
        table.row([&"-", node, &"-", &"-", &"unknown", &format!("no list of backups: {reason}")]);
    }

    print(table)?;
    if survey.histories.is_empty() {
        note("warning: no storage node responded; start them, or name one with --storage IP:PORT");
    }
    Ok(())
}

/// Asks on the terminal for one of the listed candidates. Returns its [`name`].
pub fn ask(doubt: Doubt, survey: &Survey) -> Option<String> {
    note(doubt);
    note("enter the number of the metadata to recover, or nothing to cancel:");

    let mut answer = String::new();
    io::stdin().read_line(&mut answer).ok()?;
    let number: usize = answer.trim().parse().ok()?;
    survey.candidates.get(number.checked_sub(1)?).map(name)
}

/// Returns the refusal, with the command that recovers the best candidate.
pub fn refusal(doubt: Doubt, survey: &Survey) -> Failure {
    let Some(best) = survey.candidates.iter().find(|candidate| candidate.is_usable) else {
        return Failure::refused(doubt)
            .hint("specify a backup file with --from, or an intact part with --until");
    };
    let is_older = survey.has_newer_than(best.backup.id);

    let risk = if is_older || matches!(doubt, Doubt::Older(_)) {
        format!("; going back needs --allow-older, because {LOSS_WARNING}")
    } else if survey.candidates.iter().any(|candidate| !candidate.is_usable) {
        // The next run does not know of this damage, and may advise the same backup again.
        "; if all backups are damaged, use a saved one, or --until with --allow-older".to_owned()
    } else {
        String::new()
    };

    let advice = if doubt == Doubt::Silent || !survey.silent.is_empty() {
        "start all storage nodes and try again; if they are lost"
    } else {
        "to take the newest usable metadata"
    };
    // The command compares nothing once a node is named, so any backup could be a forgery.
    let caution = if best.is_own() {
        String::new()
    } else {
        format!(" (choose another row if {} may have been stolen)", best.node)
    };

    let flag = if is_older { "--allow-older" } else { "" };
    let command = command_without_choice().option("--from", name(best)).words(flag);
    Failure::refused(format_args!("{doubt}{risk}"))
        .hint(format!("{advice}{caution}, run: {command}"))
}

/// Returns this command line without `--from`, `--until` and `--allow-older`.
fn command_without_choice() -> ShellCommand {
    let mut arguments = std::env::args_os().skip(1);
    let mut command = ShellCommand::dfs("");

    while let Some(word) = arguments.next() {
        match word.to_string_lossy().split_inclusive('=').next().unwrap_or_default() {
            "--from" | "--until" => drop(arguments.next()),
            "--from=" | "--until=" | "--allow-older" => {}
            _ => command = command.word(word.as_os_str()),
        }
    }
    command
}
