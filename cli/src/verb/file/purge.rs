//! `purge`: removes deleted and replaced files from the trash early, to free their space.

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::command::name_argument::file_name;
use crate::command::remote_path::remote_path;
use crate::view::json;
use crate::view::output::{note, print};
use clap::Args;
use dfs_client::failure::{Failure, check_finished};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::PurgeReport;
use dfs_client::{Client, NameBytes, Selection, advice};
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::Purged;
use dfs_transport::world::World;

const EXAMPLES: &str = "\
Examples:
  dfs-cli list --deleted videos               what can be purged
  dfs-cli purge videos/raw.mkv                all deleted and replaced versions of this name
  dfs-cli purge -r videos
  dfs-cli purge --all --yes

Purged files cannot be restored, and any downloads of them in progress will fail. Existing files \
are not affected. If more is deleted after the question was asked, it asks again.

The space is freed within five minutes, except for data that snapshots, copies or links use.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct PurgeArgs {
    #[command(flatten)]
    target: Target,
    /// Also purge everything that was in a directory with this name
    #[arg(short, long, conflicts_with = "all")]
    recursive: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug, Default)]
#[group(required = true, multiple = false)]
struct Target {
    /// Name of the deleted file, or of a directory with -r
    #[arg(value_name = "NAME", value_parser = remote_path())]
    path: Option<RemotePath>,
    /// File or directory, taken literally
    #[arg(short, long, value_parser = file_name())]
    name: Option<FileName>,
    /// Purge everything that can be restored
    #[arg(long)]
    all: bool,
}

impl PurgeArgs {
    pub fn run(self) -> Result<(), Failure> {
        let selections = self.target.selections(self.recursive)?;
        check_can_confirm(self.yes)?;

        let totals = self
            .cluster
            .of(&self.target.path)?
            .run(async |world, client| self.purge(world, client, selections).await)?;

        if self.json {
            return print(format_args!("{}\n", json::line(&PurgeReport::from(totals))));
        }
        if !self.quiet {
            note(PurgeReport::from(totals));
        }
        Ok(())
    }

    /// Counts the selected files in the trash, asks for confirmation, and purges them.
    async fn purge(
        &self,
        world: &World,
        client: &Client,
        selections: Vec<Selection>,
    ) -> Result<Purged, Failure> {
        let mut tally = client.tree().trash().count_deleted(&selections).await?;
        if tally.totals.entries() == 0 {
            return self.target.nothing_found(&selections);
        }

        let mut purged = Purged::default();
        while tally.totals.entries() > 0 {
            if !self.yes && !confirmed(world, tally.totals.purge_question(&selections)).await? {
                let message = match purged.files {
                    0 => "nothing was purged".to_owned(),
                    _ => format!("the rest was not purged; {}", PurgeReport::from(purged)),
                };
                return Err(Failure::other(message));
            }

            // `--yes` is a consent to purge the names, and an answer only to the counted items.
            let round =
                client.tree().trash().purge_all(&selections, (!self.yes).then_some(&tally)).await?;
            purged.files += round.files;
            purged.bytes = purged.bytes.saturating_add(round.bytes);
            if !round.more {
                break;
            }

            note("more files were deleted since the question");
            tally = client.tree().trash().count_deleted(&selections).await?;
        }

        if let Some(file) = client.tree().trash().find_unpurged(&selections).await? {
            let consequence = format!(
                "S3 still serves its old contents, and they were not purged; otherwise {}",
                PurgeReport::from(purged.clone())
            );
            check_finished(client, &file, &file.name, &consequence).await?;
        }
        Ok(purged)
    }
}

impl Target {
    /// Returns the names to purge. Without a name, which means `--all`, it selects everything.
    fn selections(&self, is_recursive: bool) -> Result<Vec<Selection>, Failure> {
        let Some(path) = self.name.clone().map(RemotePath::from).or(self.path.clone()) else {
            return Ok(vec![Selection::Prefix(NameBytes::default())]);
        };
        // Refuse the root directory: purging everything requires `--all`.
        path.below_root()
            .map_err(|failure| failure.hint("specify a file or directory, or use --all"))?;
        path.check_not_local()?;

        match path.file() {
            _ if is_recursive => Ok(path.selections()),
            Some(name) => Ok(vec![Selection::File(name.clone())]),
            None => {
                Err(Failure::usage(format_args!("{path} is a directory")).hint("purge it with -r"))
            }
        }
    }

    /// Returns the result when there is nothing to purge: an error, except with `--all`.
    fn nothing_found(&self, selections: &[Selection]) -> Result<Purged, Failure> {
        if self.all {
            return Ok(Purged::default());
        }

        Err(Failure::not_found(format_args!(
            "there is no deleted file {}",
            Selection::describe(selections)
        ))
        .hint(advice!(
            "see {}; delete existing files first, and use -r for a directory",
            "list --deleted"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::remote_path::tests::path;
    use dfs_client::Removal;
    use dfs_client::failure::FailureKind;

    fn selections(name: &str, is_recursive: bool) -> Result<Vec<Selection>, Failure> {
        Target { path: Some(path(name)), ..Target::default() }.selections(is_recursive)
    }

    #[test]
    fn the_question_says_what_would_be_purged() {
        // The last argument of `selections` is `--recursive`.
        let totals = Removal { files: 3, bytes: 2048, ..Removal::default() };
        let question = totals.purge_question(&selections("a", false).unwrap());
        assert_eq!(
            question,
            "purge 3 deleted files (2 KiB) named a? This cannot be undone. [y/N] "
        );

        let all = Target { all: true, ..Target::default() }.selections(false).unwrap();
        assert!(totals.purge_question(&all).contains("(2 KiB) in the whole cluster?"));

        let question =
            Removal { directories: 1, ..totals }.purge_question(&selections("a", true).unwrap());
        assert!(question.contains("and 1 directory named a or below a/?"), "{question}");
    }

    /// Purging the root needs `--all`, and purging a directory needs `-r`.
    #[test]
    fn the_root_is_purged_only_with_all_and_a_directory_only_with_r() {
        for (name, is_recursive) in [("/", true), ("", true), ("a/", false)] {
            assert_eq!(
                selections(name, is_recursive).unwrap_err().kind,
                FailureKind::Usage,
                "{name}"
            );
        }
    }

    #[test]
    fn nothing_to_purge_is_an_error_unless_all_was_asked_for() {
        let kind = |all| {
            Target { all, ..Target::default() }.nothing_found(&[]).err().map(|failure| failure.kind)
        };
        assert_eq!([false, true].map(kind), [Some(FailureKind::NotFound), None]);
    }

    #[test]
    fn the_result_is_shown_as_text_and_as_json() {
        let purged = Purged { files: 2, bytes: 2048, ..Purged::default() };
        assert_eq!(
            PurgeReport::from(purged.clone()).to_string(),
            "purged 2 files (2 KiB); the space is freed within five minutes, unless snapshots or copies use it"
        );
        assert_eq!(json::line(&PurgeReport::from(purged)), r#"{"files":2,"file_bytes":2048}"#);
    }
}
