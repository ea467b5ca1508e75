//! The exit codes of `dfs-cli`, on which scripts can rely.

use std::process::ExitCode;

/// How a command ended, as an exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded.
    Done = 0,
    /// The command failed for a reason that has no exit code of its own.
    Failure = 1,
    /// The command line or a setting is invalid. Nothing was done.
    Usage = 2,
    /// The requested file, node or cluster does not exist.
    NotFound = 3,
    /// The name or path to create already exists.
    AlreadyExists = 4,
    /// The cluster cannot be reached, or cannot respond now. Retrying later may help.
    Unavailable = 5,
    /// The request cannot be fulfilled: too few nodes, too many copies, or a byte range outside the file.
    Refused = 6,
    /// The contents of a file in the cluster cannot be read, or are damaged.
    Integrity = 7,
    /// A local file cannot be read or written.
    LocalFile = 8,
    /// A local file changed while it was being uploaded.
    SourceChanged = 9,
    /// The local cluster works, but some of its nodes did not start.
    Incomplete = 10,
    /// The user lacks a right, or the role of the certificate does not allow the command.
    Denied = 11,
    /// A quota is full.
    QuotaExceeded = 12,
    /// The command was interrupted by Ctrl-C or SIGTERM.
    Interrupted = 130,
}

impl Exit {
    /// All exit codes in ascending order, each with its description for the help.
    pub const ALL: [(Exit, &'static str); 14] = [
        (Exit::Done, "success"),
        (Exit::Failure, "any other error"),
        (Exit::Usage, "invalid command line or setting; nothing was done"),
        (Exit::NotFound, "the file, node or cluster does not exist"),
        (Exit::AlreadyExists, "the name or path already exists"),
        (Exit::Unavailable, "the cluster is not available; try again later"),
        (Exit::Refused, "not possible: too few nodes, or a range outside the file"),
        (Exit::Integrity, "stored data is damaged or cannot be read"),
        (Exit::LocalFile, "a local file cannot be read or written"),
        (Exit::SourceChanged, "a local file changed while it was uploaded"),
        (Exit::Incomplete, "some nodes of the local cluster did not start, or copies are missing or misplaced"),
        (Exit::Denied, "access denied: you lack a right"),
        (Exit::QuotaExceeded, "a quota is full"),
        (Exit::Interrupted, "interrupted by Ctrl-C or SIGTERM"),
    ];

    /// Returns the exit code as the number that the shell receives.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Formats the list of all exit codes for `--help`.
    #[must_use]
    pub fn help() -> String {
        let lines = Exit::ALL.map(|(exit, meaning)| format!("  {:>3}  {meaning}", exit.number()));
        format!("Exit codes:\n{}", lines.join("\n"))
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.number())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_exit_code_is_distinct_and_in_the_help() {
        let mut numbers = Exit::ALL.map(|(exit, _)| exit.number()).to_vec();
        let shown = Exit::help();
        assert!(numbers.iter().all(|number| shown.contains(&format!(" {number}  "))));
        numbers.dedup();
        assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 130]);
    }
}
