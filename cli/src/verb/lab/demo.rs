//! `demo`: a local cluster stores a file, loses its metadata leader and a storage node, and returns
//! the file intact, also through its S3 gateway.

use crate::command::runtime::run_interruptible;
use crate::verb::file::upload::{base_name, open};
use crate::view::output::{NOTES, note, print};
use crate::view::progress::{ProgressDisplay, Verbosity};
use crate::view::table::lay_out;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::{FileName, PROGRAM, ShellCommand, World, advice};
use dfs_lab::demo;
use dfs_lab::demo::Journal;
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  dfs-cli demo
  dfs-cli demo film.mkv --keep

The demo uses a new directory in $TMPDIR (or /tmp), which needs eight times the file's size plus \
1 GiB of free space.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DemoArgs {
    /// File to upload and download [default: this program]
    file: Option<PathBuf>,
    /// Keep the cluster running after the demo
    #[arg(long)]
    keep: bool,
}

impl DemoArgs {
    pub fn run(self) -> Result<(), Failure> {
        run_interruptible(async |world| self.demo(&world).await)
    }

    /// Runs the demo on a new local cluster, and prints a table of its steps, even after a failure.
    async fn demo(&self, world: &World) -> Result<(), Failure> {
        let file = match &self.file {
            Some(file) => file.clone(),
            None => std::env::current_exe().map_err(Failure::cannot("find", Path::new(PROGRAM)))?,
        };

        // Open the file now, to report an unusable one before the cluster starts.
        open(world, &file).await?;

        // The name is also used as an S3 key, so it must be text.
        let is_text = |name: &FileName| name.to_string().as_bytes() == name.as_bytes();
        let name = match base_name(&file) {
            Ok(name) if is_text(&name) => name,
            _ => FileName::new("file").map_err(Failure::other)?,
        };

        let mut journal = Journal::start(NOTES, |verb, name| {
            Box::new(ProgressDisplay::new(verb, name, Verbosity::Normal))
        });
        let outcome = demo::run(
            world,
            crate::command::build::current(),
            &file,
            &name,
            self.keep,
            &mut journal,
        )
        .await;
        print(format_args!("\n{}", journal.table(lay_out)))?;
        let kept_directory = outcome?;

        if cfg!(debug_assertions) {
            note(format_args!(
                "this build is not optimised; for realistic speeds: cargo run --release -- demo"
            ));
        }
        if let Some(root) = kept_directory.as_deref() {
            note(format_args!("to use the cluster: {}", ShellCommand::export("DFS_CLUSTER", root)));
            note(advice!("for S3 clients: eval \"$({:#})\"", "cluster env"));
            note(advice!("to see it in a browser: {:#}", "dashboard"));
            note(format_args!(
                "to delete it: {}",
                ShellCommand::dfs("cluster down --purge").option("--cluster", root)
            ));
        } else {
            note(advice!(
                "to see a cluster in a browser: {:#} && {:#}",
                "cluster up -d",
                "dashboard"
            ));
        }
        Ok(())
    }
}
