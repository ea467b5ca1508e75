//! `append`: appends a local file or standard input to a file.

use super::upload;
use crate::command::bandwidth::TransferArgs;
use crate::command::name_argument::file_name;
use crate::command::remote_path::{accept_bucket, remote_path};
use crate::command::runtime::run_interruptible;
use crate::view::json;
use crate::view::output::print;
use crate::view::progress::{ProgressDisplay, Verbosity};
use clap::Args;
use dfs_client::failure::{Failure, FailureKind};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::FileReport;
use dfs_client::{ClientError, ParentCheck, Replace, ShellCommand, Source, UploadRequest, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::FileInfo;
use dfs_transport::world::World;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  dfs-cli append today.log logs/2026.log
  journalctl --since today | dfs-cli append - logs/journal

Appends are atomic. Several commands can append to the same file at the same time without \
interleaving their data. The file is created if it does not exist.

If the connection to the cluster breaks at the end, the command may fail even though the data was \
appended. In that case, check the file's size before retrying.

An append occasionally takes longer because it first merges the small pieces left by earlier \
appends.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct AppendArgs {
    /// File to append; - reads standard input
    #[arg(value_name = "PATH", required_unless_present = "file", requires = "target")]
    source: Option<PathBuf>,
    /// Name of the file to append to
    #[arg(value_name = "NAME", value_parser = remote_path())]
    target: Option<RemotePath>,
    /// The same as PATH
    #[arg(short, long, value_name = "PATH", conflicts_with = "source", requires = "name")]
    file: Option<PathBuf>,
    /// The same as NAME, taken literally
    #[arg(short, long, value_parser = file_name(), conflicts_with = "source")]
    name: Option<FileName>,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: TransferArgs,
}

impl AppendArgs {
    /// Appends a local file, or standard input for `-`, to a file in the cluster.
    pub fn run(self) -> Result<(), Failure> {
        let file = self.source.clone().or(self.file.clone()).unwrap_or_default();
        let target = self.target();
        // Reject a mistyped `CLUSTER:` prefix, which would become part of a new file's name.
        target.check_new()?;
        let Some(name) = target.file() else {
            return Err(Failure::usage(format_args!("cannot append to {target}: specify a file")));
        };

        run_interruptible(async |world| {
            let progress = ProgressDisplay::new(
                "appending to",
                &name.to_string(),
                Verbosity::quiet_if(self.quiet || self.json),
            );
            let request = UploadRequest {
                replace: Replace::Append,
                parent: ParentCheck::Unmoved,
                progress: &progress,
                ..UploadRequest::new(name.clone(), world.wall_clock.now())
            };

            let file_info = if file.as_os_str() == "-" {
                self.append(&world, upload::open_input(&world)?, request).await?
            } else {
                let source = upload::open(&world, &file).await?;
                self.append(&world, source, request).await?
            };

            progress.finish("appended to");
            if self.json {
                print(format_args!("{}\n", json::line(&FileReport::from(&file_info))))
            } else {
                Ok(())
            }
        })
        .map_err(|failure| match failure.kind {
            FailureKind::Interrupted => self.with_unknown_outcome_hint(failure),
            _ => failure,
        })
    }

    /// Returns the file to append to, from `--name` or the positional argument.
    fn target(&self) -> RemotePath {
        self.name.clone().map(RemotePath::from).or(self.target.clone()).unwrap_or_default()
    }

    /// Adds a hint to a failure that leaves it unknown whether the bytes were appended.
    fn with_unknown_outcome_hint(&self, failure: Failure) -> Failure {
        let advice = "the bytes may have been appended; before retrying, check the file's size";
        failure.hint(advice!("{advice} with {}", self.target().add_to(ShellCommand::dfs("stat"))))
    }

    /// Connects, uploads `source` with the append request, and rewords errors for the user.
    async fn append(
        &self,
        world: &World,
        source: impl Source,
        request: UploadRequest<'_>,
    ) -> Result<FileInfo, Failure> {
        let client = self.cluster.of(&self.target)?.client(world)?;
        if let Err(failure) = accept_bucket(&self.target(), &client).await {
            client.close().await;
            return Err(failure);
        }

        let outcome = client.upload(source, request).await;
        client.close().await;

        outcome.map_err(|error| match error {
            ClientError::Refused(Refusal::NameConflict) => {
                let reason = "it is a directory, or one of its parents is a file";
                Failure::already_exists(format_args!(
                    "cannot append to {}: {reason}",
                    self.target()
                ))
            }
            ClientError::Refused(Refusal::NotRegularFile) => Failure::already_exists(format_args!(
                "cannot append to {}: it is not a regular file",
                self.target()
            )),
            error @ ClientError::Unavailable { .. } => self.with_unknown_outcome_hint(error.into()),
            other => other.into(),
        })
    }
}
