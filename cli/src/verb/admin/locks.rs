//! `locks`: lists the sessions, locks and delegations of mounts, and ends a session.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::view::output::{note, print, print_lines};
use crate::view::table::{Table, count};
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::report::{DelegationReport, LockReport, SessionReport};
use dfs_client::{Client, SessionId, World, advice};

const EXAMPLES: &str = "\
Examples:
  dfs-cli locks
  dfs-cli locks --end 7      release the locks of a hung mount
  dfs-cli locks --delegations --json

A mount opens a session when it takes its first lock. If the mount dies, its session expires \
after session_lease_ms.

When a session ends, the programs that held its locks get I/O errors and lose any changes that \
were not yet stored. Other programs are not affected.

During a burst of writes, a mount holds a delegation on the directories involved. The delegation \
ends automatically, at most 5 s after another client needs them, or 25 s with --write-back.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct LocksArgs {
    /// End this session and release its locks
    #[arg(long, value_name = "SESSION")]
    end: Option<SessionId>,
    /// Do not ask for confirmation
    #[arg(short, long, requires = "end")]
    yes: bool,
    /// List only delegations. Without this, --json lists only sessions
    #[arg(long, conflicts_with = "end")]
    delegations: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long, conflicts_with = "end")]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl LocksArgs {
    pub fn run(self) -> Result<(), Failure> {
        // Listing needs no confirmation; only `--end` does.
        check_can_confirm(self.yes || self.end.is_none())?;

        self.cluster.run(async |world, client| match self.end {
            Some(session) => self.end(world, client, session).await,
            None if self.delegations => self.list_delegations(client).await,
            None => self.list(client).await,
        })
    }

    /// Prints each mount's session, with the files that it locks or holds open (its claims).
    ///
    /// A table of the delegations follows, if there are any.
    async fn list(&self, client: &Client) -> Result<(), Failure> {
        let mut reports = Vec::new();
        for session in client.sessions().list().await? {
            let claims = if session.files > 0 {
                client.sessions().claims(session.id).await?
            } else {
                Vec::new()
            };
            reports.push(SessionReport::new(session, claims));
        }

        if self.json {
            return print_lines(&reports);
        }
        if reports.is_empty() {
            note("there are no sessions and no locks");
        } else {
            print(table(&reports))?;
        }

        let delegations = fetch_delegations(client).await?;
        if delegations.is_empty() {
            return Ok(());
        }
        print(format!("\n{}", delegation_table(&delegations)))
    }

    async fn list_delegations(&self, client: &Client) -> Result<(), Failure> {
        let reports = fetch_delegations(client).await?;

        if self.json {
            return print_lines(&reports);
        }
        if reports.is_empty() {
            note("there are no delegations");
            return Ok(());
        }
        print(delegation_table(&reports))
    }

    /// Ends the session `id` after a confirmation, which releases its locks.
    async fn end(&self, world: &World, client: &Client, id: SessionId) -> Result<(), Failure> {
        let Some(session) =
            client.sessions().list().await?.into_iter().find(|session| session.id == id)
        else {
            // The session may have expired. End it anyway, so that its mount cannot reclaim the
            // locks.
            client.sessions().end(id).await?;
            return Err(Failure::not_found(format_args!("there is no session {id}")).hint(
                advice!("see {}; if it has expired, its locks can no longer be reclaimed", "locks"),
            ));
        };

        let label = session.label.escape_debug();
        let files = count(session.files.into(), "file", "files");
        let question = format!(
            "end session {id} of {label}, which locks or holds {files}? Its programs will get I/O \
             errors. [y/N] "
        );
        if !self.yes && !confirmed(world, question).await? {
            return Err(Failure::other("the session was not ended"));
        }

        client.sessions().end(id).await?;
        note(format_args!("ended session {id} of {label}"));
        Ok(())
    }
}

/// Returns the delegations that this user may see.
async fn fetch_delegations(client: &Client) -> Result<Vec<DelegationReport>, Failure> {
    Ok(client.sessions().delegations().await?.into_iter().map(DelegationReport::from).collect())
}

fn delegation_table(reports: &[DelegationReport]) -> Table<6> {
    let mut table = Table::new([">DELEGATION", "USER", "MODE", "STATE", ">DIRECTORIES", "FIRST"]);
    for report in reports {
        let DelegationReport { delegation, user, directories, first_directory, .. } = report;
        let mode = if report.write_back { "write-back" } else { "default" };
        let state = if report.revoked { "revoked" } else { "held" };
        table.row([delegation, user, &mode, &state, directories, first_directory]);
    }
    table
}

/// Builds a table with one row per lock. A session or file without locks gets one row too.
fn table(sessions: &[SessionReport]) -> Table<7> {
    let mut table = Table::new([">SESSION", "USER", "MOUNT", ">PID", "LOCK", "BYTES", "FILE"]);
    for SessionReport { session, user, label, files, .. } in sessions {
        let label = label.escape_debug();
        if files.is_empty() {
            table.row([session, user, &label, &"-", &"-", &"-", &"-"]);
        }

        for file in files {
            let name = format!("{}{}", file.name, if file.deleted { " (deleted)" } else { "" });
            // A file without locks is listed because the mount holds it open.
            if file.locks.is_empty() {
                table.row([session, user, &label, &"-", &"open", &"-", &name]);
            }
            for lock in &file.locks {
                let remark = if file.cached { " (cached)" } else { "" };
                let lock_type = format!("{} {}{remark}", lock.mode, lock.kind);
                table.row([
                    session,
                    user,
                    &label,
                    &lock.process,
                    &lock_type,
                    &byte_range(lock),
                    &name,
                ]);
            }
        }
    }
    table
}

/// Formats the byte range of a lock, with an inclusive end.
fn byte_range(lock: &LockReport) -> String {
    match (lock.offset, lock.length) {
        (0, None) => "all".to_owned(),
        (offset, None) => format!("{offset}-"),
        (offset, Some(length)) => format!("{offset}-{}", offset + length.saturating_sub(1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::{FileName, InodeId};
    use dfs_core::types::time::FileTime;
    use dfs_core::wire::metadata::{ClaimInfo, Lock, LockKind, LockMode, SessionInfo};

    /// A held file is a deleted file that a mount still has open. Its row says `open`.
    #[test]
    fn each_lock_and_each_held_file_has_a_line() {
        let user = "alice".to_owned();
        let label = "web\n:/mnt".to_owned();
        let session = SessionInfo { id: SessionId(7), user, label, opened: FileTime(0), files: 2 };
        let lock =
            Lock { kind: LockKind::Record, mode: LockMode::Shared, range: 5..8, process: 41 };
        let locks =
            vec![lock.clone(), Lock { kind: LockKind::Flock, range: Lock::WHOLE_FILE, ..lock }];
        let locked_file = ClaimInfo {
            inode: InodeId(2),
            name: FileName::new("db").unwrap(),
            is_linked: true,
            is_cached: false,
            locks,
        };
        let held_file = ClaimInfo { is_linked: false, locks: Vec::new(), ..locked_file.clone() };

        let report = SessionReport::new(session, vec![locked_file, held_file]);
        let expected = "\
SESSION  USER   MOUNT       PID  LOCK          BYTES  FILE
      7  alice  web\\n:/mnt   41  shared fcntl  5-7    db
      7  alice  web\\n:/mnt   41  shared flock  all    db
      7  alice  web\\n:/mnt    -  open          -      db (deleted)
";
        assert_eq!(table(&[report]).to_string(), expected);
    }
}
