//! `move`: renames a file or a directory.

use crate::command::connect::ClusterArgs;
use crate::command::exit::Exit;
use crate::command::failure::Failure;
use crate::command::name_argument::file_name;
use crate::command::runtime::run_with_client;
use crate::view::output::note;
use clap::Args;
use dfs_client::ClientError;
use dfs_core::name::FileName;
use dfs_core::refusal::Refusal;
use dfs_core::wire::metadata::MovedName;

const EXAMPLES: &str = "\
Examples:
  dfs-cli move --from photos/cat.jpg --to photos/2026/cat.jpg
  dfs-cli move --from photos/2026 --to archive/2026

The move is atomic, also for a directory with everything below it. It never replaces an existing file. Uploads that are in progress keep their names.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct MoveArgs {
    /// File or directory to move
    #[arg(long, value_name = "NAME", value_parser = file_name())]
    from: FileName,
    /// New name of the file or directory
    #[arg(long, value_name = "NAME", value_parser = file_name())]
    to: FileName,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl MoveArgs {
    pub fn run(self) -> Result<(), Failure> {
        let MoveArgs { from, to, quiet, cluster } = self;
        run_with_client(
            |world| cluster.client(world),
            async |_, client| {
                let moved = client.tree().move_name(from.clone(), to.clone()).await;
                let moved = moved.map_err(|error| explain(error, &from, &to))?;
                let slash = if matches!(moved, MovedName::Directory) { "/" } else { "" };
                if !quiet {
                    note(format_args!("moved {from}{slash} to {to}{slash}"));
                }
                Ok(())
            },
        )
    }
}

/// Converts the error of a move into a message that contains the old and the new name.
fn explain(error: ClientError, from: &FileName, to: &FileName) -> Failure {
    match error {
        ClientError::NotFound { .. } => Failure::new(Exit::NotFound, format_args!("no such file or directory: {from}")),
        ClientError::NameExists { .. } => Failure::new(Exit::AlreadyExists, format_args!("{to} already exists"))
            .hint("choose another name, or delete or move that file first"),
        ClientError::Refused(Refusal::NameConflict) => {
            let message = format!("cannot move {from} to {to}: the new name is below a file");
            Failure::new(Exit::AlreadyExists, message).hint("choose another name")
        }
        ClientError::Refused(refusal @ Refusal::MoveIntoItself) => {
            Failure::new(Exit::Refused, format_args!("cannot move {from} to {to}: {refusal}"))
                .hint(format_args!("choose a name outside of {from}"))
        }
        ClientError::Refused(refusal @ (Refusal::NameTooLong | Refusal::TooDeep)) => {
            Failure::new(Exit::Refused, format_args!("cannot move {from} to {to}: {refusal}"))
                .hint("choose a shorter name")
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_of_a_move_says_what_is_wrong_and_what_to_do() {
        let (from, to) = (FileName::new("a").unwrap(), FileName::new("b/c").unwrap());
        for (error, exit, word) in [
            (ClientError::NameExists { name: to.clone() }, Exit::AlreadyExists, "b/c already exists"),
            (ClientError::Refused(Refusal::NameConflict), Exit::AlreadyExists, "below a file"),
            (ClientError::Refused(Refusal::MoveIntoItself), Exit::Refused, "into itself"),
            (ClientError::Refused(Refusal::NameTooLong), Exit::Refused, "exceed 32768 bytes"),
        ] {
            let failure = explain(error, &from, &to);
            assert_eq!(failure.exit, exit);
            assert!(failure.message.contains(word), "{failure}");
            assert!(failure.hint.is_some());
        }
    }
}
