//! `undelete`: restores a deleted or replaced file, or all deleted files whose names begin with a prefix.

use crate::command::connect::ClusterArgs;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::command::many_files::{check_complete, failure_notes};
use crate::command::runtime::run_with_client;
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::{Client, ClientError, Restoration};
use dfs_core::id::FileId;
use dfs_core::name::FileName;
use dfs_core::unit::ByteCount;
use dfs_core::wire::metadata::{FileTarget, Replace};

const EXAMPLES: &str = "\
Examples:
  dfs-cli list --deleted                          what can be restored, and for how long
  dfs-cli undelete --name photos/cat.jpg
  dfs-cli undelete --name notes --overwrite       undo an overwrite
  dfs-cli undelete --id 7 --to notes-of-yesterday
  dfs-cli undelete -r photos/2026/

Deleted and replaced files can be restored for a day (`dfs-cli settings show` shows delete_grace_ms). With -r, only deleted files whose names are free are restored. Directories come back with their files, but without their permissions.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct UndeleteArgs {
    #[command(flatten)]
    target: Target,
    /// Restore the file under this name
    #[arg(long, value_name = "NAME", conflicts_with = "recursive")]
    to: Option<FileName>,
    /// Replace an existing file
    #[arg(long, conflicts_with = "recursive")]
    overwrite: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Target {
    /// Name of the file, to restore the version that was deleted or replaced last
    #[arg(short, long)]
    name: Option<FileName>,
    /// Id of the version to restore
    #[arg(long)]
    id: Option<FileId>,
    /// Restore all deleted files whose names begin with this text; end it with / for a directory
    #[arg(short, long, value_name = "PREFIX")]
    recursive: Option<String>,
}

impl UndeleteArgs {
    pub fn run(self) -> Result<(), Failure> {
        run_with_client(
            |world| self.cluster.client(world),
            async |_, client| {
                let restored = match &self.target {
                    Target { recursive: Some(prefix), .. } => restore_all(client, prefix).await?,
                    target => self.restore(client, target).await.map_err(explain)?,
                };
                if !self.quiet {
                    note(restored);
                }
                Ok(())
            },
        )
    }

    async fn restore(&self, client: &Client, target: &Target) -> Result<String, ClientError> {
        let replace = if self.overwrite { Replace::Any } else { Replace::Never };
        let file = match target {
            Target { name: Some(name), .. } => {
                let to = self.to.clone().unwrap_or_else(|| name.clone());
                client.tree().restore(name, to, replace).await?
            }
            Target { id, .. } => {
                let version = FileTarget::Id(id.unwrap_or_default());
                let to = match &self.to {
                    Some(to) => to.clone(),
                    None => client.tree().stat(version.clone()).await?.name,
                };
                client.tree().copy(version, to, replace).await?
            }
        };
        Ok(format!("restored {} ({})", file.name, ByteCount(file.size)))
    }
}

async fn restore_all(client: &Client, prefix: &str) -> Result<String, Failure> {
    let mut failed = failure_notes("not restored");
    summary(prefix, client.tree().restore_all(prefix, |file, error| failed(file.name.as_str(), error)).await)
}

/// Adds what the user can do to the error of a single file.
fn explain(error: ClientError) -> Failure {
    let failure = Failure::from(error);
    let hint = match failure.exit {
        Exit::NotFound => "see `dfs-cli list --deleted` for the files that can be restored",
        Exit::AlreadyExists => "restore it under another name with --to, or replace the existing file with --overwrite",
        _ => return failure,
    };
    failure.hint(hint)
}

/// Describes the result of `-r`. Fails if files with the prefix may be left, or if there were none.
fn summary(prefix: &str, restoration: Restoration) -> Result<String, Failure> {
    let Restoration { files, bytes, blocked, failed, stopped } = restoration;
    let mut restored = format!("restored {} ({})", count(files, "file", "files"), ByteCount(bytes));
    if blocked > 0 {
        restored += &format!("; skipped {} (name in use)", count(blocked, "file", "files"));
    }
    check_complete(&restored, "restored", failed, stopped)?;
    if files == 0 && blocked > 0 {
        return Err(
            Failure::new(Exit::AlreadyExists, restored).hint("restore single files under other names with --to")
        );
    }
    if files == 0 {
        return Err(Failure::new(
            Exit::NotFound,
            format_args!("no deleted file has a name that begins with {prefix:?}"),
        ));
    }
    Ok(restored)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_says_whether_all_is_restored() {
        let done = || Restoration { files: 2, bytes: 2048, ..Restoration::default() };
        assert_eq!(summary("a/", done()).unwrap(), "restored 2 files (2 KiB)");
        let some_blocked = summary("a/", Restoration { blocked: 3, ..done() }).unwrap();
        assert_eq!(some_blocked, "restored 2 files (2 KiB); skipped 3 files (name in use)");
        let all_blocked = summary("a/", Restoration { blocked: 1, ..Restoration::default() }).unwrap_err();
        assert_eq!(all_blocked.exit, Exit::AlreadyExists);
        assert_eq!(summary("a/", Restoration { failed: 1, ..done() }).unwrap_err().exit, Exit::Failure);
        assert_eq!(summary("a/", Restoration::default()).unwrap_err().exit, Exit::NotFound);
        let failure = summary("a/", Restoration { stopped: Some(ClientError::NoSeeds), ..done() }).unwrap_err();
        assert!(failure.message.starts_with("restored 2 files (2 KiB), then stopped: "), "{failure}");
    }
}
