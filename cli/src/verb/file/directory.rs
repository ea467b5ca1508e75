//! `mkdir` and `rmdir`: create and remove directories.

use crate::command::connect::ClusterArgs;
use crate::command::home::suggest_home;
use crate::command::operands::for_each;
use crate::command::remote_path::{NameArgs, accept_bucket};
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::{Failure, of_directory};
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::{Client, World};
use dfs_core::model::IfNotEmpty;

const MAKE_EXAMPLES: &str = "\
Examples:
  dfs-cli mkdir photos/2027

Parent directories of files are created automatically, and removed with their last file. A \
directory that was created with mkdir or upload -r remains even when it is empty.";

const REMOVE_EXAMPLES: &str = "\
Examples:
  dfs-cli rmdir photos/2027

To delete a directory with everything in it, use delete -r.";

#[derive(Args, Debug)]
#[command(after_help = MAKE_EXAMPLES)]
pub struct MakeDirectoryArgs {
    /// Ignored, for compatibility with mkdir: missing parent directories are always created
    #[arg(short = 'p', long = "parents", hide = true)]
    _parents: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug)]
#[command(after_help = REMOVE_EXAMPLES)]
pub struct RemoveDirectoryArgs {
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args, Debug)]
struct CommonArgs {
    #[command(flatten)]
    names: NameArgs,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl MakeDirectoryArgs {
    /// Creates each directory, after checking that no name has a mistyped `CLUSTER:` prefix.
    pub fn run(self) -> Result<(), Failure> {
        for path in self.common.names.paths() {
            path.check_new()?;
        }

        self.common.change_each("created", async |world, client, path| {
            accept_bucket(path, client).await?;
            let name = path.below_root()?;
            let result = client.tree().make_directory(name.clone(), world.wall_clock.now()).await;
            result.map(drop).map_err(|error| of_directory(error, name))
        })
    }
}

impl RemoveDirectoryArgs {
    /// Removes each directory. Fails for a directory that is not empty.
    pub fn run(self) -> Result<(), Failure> {
        self.common.change_each("removed", async |_, client, path| {
            path.check_bucket(client).await?;
            let name = path.below_root()?;
            let expected_inode = None;
            let result = client
                .tree()
                .remove_directory(name.clone(), IfNotEmpty::Fail, expected_inode)
                .await;
            result.map_err(|error| of_directory(error, name))
        })
    }
}

impl CommonArgs {
    /// Applies `change` to each directory, and reports it with `verb`, such as `created`.
    fn change_each(
        &self,
        verb: &str,
        change: impl AsyncFn(&World, &Client, &RemotePath) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let paths = self.names.paths();

        self.cluster.of(&paths)?.run(async |world, client| {
            for_each(&paths, async |path| {
                let name = path.below_root()?;
                let outcome = change(world, client, path).await;
                suggest_home(client, Some(path), outcome).await?;

                if !self.quiet {
                    note(format_args!("{verb} {name}/"));
                }
                Ok(())
            })
            .await
        })
    }
}
