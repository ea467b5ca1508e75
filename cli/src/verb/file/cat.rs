//! `cat`: prints files.

use crate::command::bandwidth::TransferArgs;
use crate::command::operands::for_each;
use crate::command::remote_path::NameArgs;
use crate::command::runtime::run_reader;
use crate::local::standard_stream::StandardOutput;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::{ByteRange, DownloadRequest, FileName, advice};
use dfs_transfer::write_all;

const EXAMPLES: &str = "\
Examples:
  dfs-cli cat notes/today
  dfs-cli cat backups/etc.tar | tar t
  dfs-cli cat logs/journal --range -4096";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct CatArgs {
    #[command(flatten)]
    names: NameArgs,
    /// Bytes of each file to print, as in HTTP: FIRST-LAST, FIRST- or -COUNT
    #[arg(long, value_name = "RANGE", allow_hyphen_values = true)]
    range: Option<ByteRange>,
    #[command(flatten)]
    cluster: TransferArgs,
}

impl CatArgs {
    /// Streams each file, or the byte range `--range` of it, to standard output.
    pub fn run(self) -> Result<(), Failure> {
        let paths = self.names.paths();
        let request =
            DownloadRequest { range: self.range, starts_early: true, ..DownloadRequest::default() };

        run_reader(
            |world| self.cluster.of(&paths)?.client(world),
            async |world, client| {
                for_each(&paths, async |path| {
                    let open = async |name: FileName| client.open(name, &request).await;
                    let hint_for_directory = advice!("{} lists its contents", "ls");
                    let reader = path.with_file(client, hint_for_directory, open).await?;

                    let no_progress = &();
                    write_all(world, reader, StandardOutput, no_progress, Failure::output).await?;
                    Ok(())
                })
                .await
            },
        )
    }
}
