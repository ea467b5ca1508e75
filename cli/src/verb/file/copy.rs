//! `copy`: copies a file or a directory inside the cluster.

use crate::command::connect::ClusterArgs;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::command::name_argument::file_name;
use crate::command::runtime::run_with_client;
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::{Client, ClientError, Replace};
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::unit::ByteCount;

const EXAMPLES: &str = "\
Examples:
  dfs-cli copy --from photos/cat.jpg --to photos/backup.jpg
  dfs-cli copy --from photos --to archive/photos

Copies take no time and no space: both files use the same data until one of them changes. Copying a file is atomic; copying a directory is not. If the new directory exists, the files are added to it. Hard links become separate files.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct CopyArgs {
    /// File or directory to copy
    #[arg(long, value_name = "NAME", value_parser = file_name())]
    from: FileName,
    /// Name of the copy
    #[arg(long, value_name = "NAME", value_parser = file_name())]
    to: FileName,
    /// Replace existing files
    #[arg(long)]
    overwrite: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl CopyArgs {
    pub fn run(self) -> Result<(), Failure> {
        run_with_client(
            |world| self.cluster.client(world),
            async |_, client| {
                let done = self.copy(client).await.map_err(|error| explain(error, &self.from, &self.to))?;
                if !self.quiet {
                    note(done);
                }
                Ok(())
            },
        )
    }

    /// Copies the file or the directory. Returns a line that says what was copied.
    async fn copy(&self, client: &Client) -> Result<String, ClientError> {
        let CopyArgs { from, to, .. } = self;
        let replace = if self.overwrite { Replace::Any } else { Replace::Never };
        let missing = match client.tree().copy(from.clone(), to.clone(), replace).await {
            Ok(file) => return Ok(format!("copied {from} to {to}: {}", ByteCount(file.size))),
            Err(error @ ClientError::NotFound { .. }) => error,
            Err(error) => return Err(error),
        };
        let copied = client.tree().copy_directory(from, to, replace).await?;
        if copied.files + copied.directories == 0 {
            return Err(missing);
        }
        let (files, bytes) = (count(copied.files, "file", "files"), ByteCount(copied.bytes));
        Ok(format!("copied {from}/ to {to}/: {files}, {bytes}"))
    }
}

/// Converts the error of a copy into a message that contains the names.
fn explain(error: ClientError, from: &FileName, to: &FileName) -> Failure {
    match error {
        ClientError::NotFound { .. } => Failure::new(Exit::NotFound, format_args!("no such file or directory: {from}")),
        ClientError::NameExists { name } => Failure::new(Exit::AlreadyExists, format_args!("{name} already exists"))
            .hint("choose another name, or replace existing files with --overwrite"),
        ClientError::Refused(Refusal::NameConflict) => {
            let message =
                format!("cannot copy {from} to {to}: the new name is a directory, below {from} itself or below a file");
            Failure::new(Exit::AlreadyExists, message).hint("choose another name")
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_of_a_copy_says_what_is_wrong_and_what_to_do() {
        let (from, to) = (FileName::new("a").unwrap(), FileName::new("b/c").unwrap());
        for (error, word) in [
            (ClientError::NameExists { name: to.clone() }, "b/c already exists"),
            (ClientError::Refused(Refusal::NameConflict), "below a file"),
        ] {
            let failure = explain(error, &from, &to);
            assert_eq!(failure.exit, Exit::AlreadyExists);
            assert!(failure.message.contains(word) && failure.hint.is_some(), "{failure}");
        }
    }
}
