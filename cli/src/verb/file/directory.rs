//! `mkdir` and `rmdir`: create and remove directories.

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

const MAKE_EXAMPLES: &str = "\
Examples:
  dfs-cli mkdir --name photos/2027

Parent directories of files are created automatically, and removed with their last file. A directory that was created with mkdir or upload -r stays when it is empty.";

const REMOVE_EXAMPLES: &str = "\
Examples:
  dfs-cli rmdir --name photos/2027

To delete a directory with everything in it, use delete -r NAME/.";

#[derive(Args, Debug)]
#[command(after_help = MAKE_EXAMPLES)]
pub struct MakeDirectoryArgs {
    /// Name of the directory; missing parent directories are created too
    #[arg(short, long, value_parser = file_name())]
    name: FileName,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug)]
#[command(after_help = REMOVE_EXAMPLES)]
pub struct RemoveDirectoryArgs {
    /// Name of the directory
    #[arg(short, long, value_parser = file_name())]
    name: FileName,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug)]
struct CommonArgs {
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl MakeDirectoryArgs {
    pub fn run(self) -> Result<(), Failure> {
        let MakeDirectoryArgs { name, common } = self;
        run_with_client(
            |world| common.cluster.client(world),
            async |world, client| {
                let made = client.tree().make_directory(name.clone(), world.wall_clock.now()).await;
                made.map_err(|error| explain(error, &name))?;
                common.report(format_args!("created {name}/"));
                Ok(())
            },
        )
    }
}

impl RemoveDirectoryArgs {
    pub fn run(self) -> Result<(), Failure> {
        let RemoveDirectoryArgs { name, common } = self;
        run_with_client(
            |world| common.cluster.client(world),
            async |_, client| {
                let removed = client.tree().remove_directory(name.clone(), false, None).await;
                removed.map_err(|error| explain(error, &name))?;
                common.report(format_args!("removed {name}/"));
                Ok(())
            },
        )
    }
}

impl CommonArgs {
    fn report(&self, done: std::fmt::Arguments<'_>) {
        if !self.quiet {
            note(done);
        }
    }
}

/// Converts the error of a request about a directory into a message that contains its name.
pub fn explain(error: ClientError, name: &FileName) -> Failure {
    match error {
        ClientError::NotFound { .. } => Failure::new(Exit::NotFound, format_args!("no such directory: {name}")),
        ClientError::NameExists { .. } => Failure::new(Exit::AlreadyExists, format_args!("{name} is a file"))
            .hint("choose another name, or delete or move the file first"),
        ClientError::Refused(Refusal::NameConflict) => {
            Failure::new(Exit::AlreadyExists, format_args!("cannot create {name}: a directory in its path is a file"))
                .hint("choose another name")
        }
        ClientError::Refused(refusal @ Refusal::DirectoryNotEmpty) => {
            Failure::new(Exit::Refused, format_args!("cannot remove {name}: {refusal}"))
                .hint(format_args!("delete it with everything in it: delete -r {name}/"))
        }
        other => other.into(),
    }
}
