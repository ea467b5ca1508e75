//! The exit codes of `dfs-cli`, on which scripts can rely.

use dfs_client::failure::FailureKind;

/// All exit codes in ascending order, each with its kind of failure and its help text.
const CODES: [(u8, FailureKind, &str); 16] = [
    (0, FailureKind::OutputClosed, "success"),
    (1, FailureKind::Other, "any other error"),
    (2, FailureKind::Usage, "invalid command line or setting; nothing was done"),
    (3, FailureKind::NotFound, "the file, node or cluster does not exist"),
    (4, FailureKind::AlreadyExists, "the name or path already exists"),
    (5, FailureKind::Unavailable, "the cluster is not available; try again later"),
    (6, FailureKind::Refused, "not possible: too few nodes, or a range outside the file"),
    (7, FailureKind::Integrity, "stored data is damaged or cannot be read"),
    (8, FailureKind::LocalFile, "a local file cannot be read or written"),
    (9, FailureKind::SourceChanged, "a local file changed while it was being uploaded"),
    (
        10,
        FailureKind::Incomplete,
        "some nodes of the local cluster did not start, or copies are missing or misplaced",
    ),
    (11, FailureKind::Denied, "access denied"),
    (12, FailureKind::QuotaExceeded, "a quota was exceeded"),
    (13, FailureKind::Salvaged, "`download --salvage` saved zeros in place of unreadable bytes"),
    (24, FailureKind::Vanished, "files vanished from the source during a sync or copy"),
    (130, FailureKind::Interrupted, "interrupted by Ctrl-C or SIGTERM"),
];

/// Returns the exit code for this kind of failure.
pub fn code(kind: FailureKind) -> u8 {
    CODES.into_iter().find(|&(_, row_kind, _)| row_kind == kind).map_or(1, |(code, _, _)| code)
}

/// Returns the kind of failure that has this exit code.
pub fn kind_of(code: i32) -> Option<FailureKind> {
    CODES.into_iter().find(|&(row_code, _, _)| i32::from(row_code) == code).map(|(_, kind, _)| kind)
}

/// Formats the list of all exit codes for `--help`.
pub fn help() -> String {
    format!(
        "Exit codes:\n{}",
        CODES.map(|(code, _, meaning)| format!("  {code:>3}  {meaning}")).join("\n")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_own_exit_code_and_is_in_the_help() {
        // Each row holds an exit code, a kind of failure and a help text. `Interrupted` is the last
        // kind.
        assert!(
            CODES.iter().map(|&(_, kind, _)| kind as u8).eq(0..=FailureKind::Interrupted as u8)
        );
        assert!(CODES.iter().all(|(exit_code, _, _)| help().contains(&format!(" {exit_code}  "))));
        assert_eq!(
            CODES.map(|(_, kind, _)| code(kind)),
            [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 24, 130]
        );
    }
}
