//! `move`: renames a file or a directory.

use crate::command::connect::ClusterArgs;
use crate::command::name_argument::file_name;
use crate::command::operands::for_each;
use crate::command::remote_path::{accept_bucket, remote_path};
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::operation::name::{move_name, moved_sources};
use dfs_client::{Client, advice};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::MovedName;
use dfs_transfer::operand::{check_distinct, check_target};

const EXAMPLES: &str = "\
Examples:
  dfs-cli move photos/cat.jpg photos/tom.jpg
  dfs-cli mv photos/2025 photos/2026 archive/

All names must be in the same cluster. Each move is atomic, even for a whole directory tree. It \
never replaces an existing file. Uploads that are in progress keep their names.

A directory cannot be moved into or out of one that has snapshots. Copy it and delete the source \
instead.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct MoveArgs {
    /// Files and directories to move. The last argument is the new name, or a directory to move
    /// them into
    #[arg(value_name = "NAME", value_parser = remote_path(), num_args = 2.., required_unless_present = "from")]
    paths: Vec<RemotePath>,
    /// One file or directory to move, taken literally
    #[arg(long, value_name = "NAME", value_parser = file_name(), conflicts_with = "paths", requires = "to")]
    from: Option<FileName>,
    /// Its exact new name
    #[arg(long, value_name = "NAME", value_parser = file_name(), conflicts_with = "paths")]
    to: Option<FileName>,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl MoveArgs {
    /// Renames or moves each source within one cluster. Rejects local paths.
    pub fn run(self) -> Result<(), Failure> {
        // A bare path has no `CLUSTER:` prefix. If only some paths are bare, or one is `.`, the
        // user meant a local path.
        let looks_local = |path: &RemotePath| {
            path.is_bare() != self.paths[0].is_bare() || path.is_current_directory()
        };
        if self.paths.iter().any(looks_local) {
            return Err(Failure::usage("files cannot be moved to or from this machine",
            )
            .hint(advice!(
                "use {} and delete the source; within a cluster, use the same prefix on all names, \
                 and write the root as /",
                "cp"
            )));
        }
        if let Some((target, sources)) = self.paths.split_last() {
            RemotePath::check_none_local(sources, target)?;
            // Reject a mistyped `CLUSTER:` prefix.
            target.check_new()?;
        }

        self.cluster.of(&self.paths)?.run(async |_, client| {
            let mut directories = Vec::new();
            let outcome = for_each(&self.plan(client).await?, async |(from, to)| {
                if matches!(self.rename(client, from, to).await?, MovedName::Directory) {
                    directories.push(to.clone());
                }
                Ok(())
            })
            .await;

            let is_offline =
                outcome.as_ref().is_err_and(|failure| failure.kind == FailureKind::Unavailable);
            if !self.quiet && !is_offline {
                moved_sources(client, &directories).await.into_iter().for_each(note);
            }
            outcome
        })
    }

    /// Returns each source with its new name.
    async fn plan(&self, client: &Client) -> Result<Vec<(RemotePath, FileName)>, Failure> {
        let Some((target, sources)) = self.paths.split_last() else {
            // Without positional arguments, `--from` and `--to` describe a single move.
            let single_move = self.from.clone().map(RemotePath::from).zip(self.to.clone());
            return Ok(single_move.into_iter().collect());
        };
        accept_bucket(target, client).await?;

        let is_directory = target.means_directory(client).await?;
        check_target(sources.len(), target, is_directory)?;

        let mut moves = Vec::new();
        for source in sources {
            let base = source.below_root()?.base();
            let new_name =
                if is_directory { target.join(base)? } else { target.below_root()?.clone() };
            moves.push((source.clone(), new_name));
        }

        check_distinct(moves.iter().map(|(_, to)| to), ToString::to_string)?;
        Ok(moves)
    }

    /// Moves one file or directory to the name `to`, and reports it.
    async fn rename(
        &self,
        client: &Client,
        source: &RemotePath,
        to: &FileName,
    ) -> Result<MovedName, Failure> {
        let from = source.below_root()?;
        if source.is_directory() {
            // The name ends with a slash, so fail unless it is a directory.
            source.select(client).await?;
        }

        let moved_name = move_name(client, from, to).await?;

        let slash = if matches!(moved_name, MovedName::Directory) { "/" } else { "" };
        if !self.quiet {
            note(format_args!("moved {from}{slash} to {to}{slash}"));
        }
        Ok(moved_name)
    }
}
