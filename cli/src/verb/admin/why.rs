//! `why`: explains the state of a file, a chunk or a storage node.

use super::nodes;
use crate::command::connect::ClusterArgs;
use crate::command::name_argument::file_name;
use crate::view::output::show;
use crate::view::table::labelled;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::{S3_SCHEME, strip_root};
use dfs_client::report::WhyReport;
use dfs_client::why::{chunk, file, node};
use dfs_client::{Client, FileName, NodeChoice};
use dfs_core::types::id::{BlobNumber, ChunkIndex};
use dfs_core::wire::metadata::ExplainChunks;

const EXAMPLES: &str = "\
Examples:
  dfs-cli why photos/cat.jpg      the file's least healthy chunk, and any older versions with \
missing copies
  dfs-cli why 17:3                a chunk as BLOB:INDEX, as in `stat -v`, errors and logs
  dfs-cli why h4:/mnt/disk1       a storage node, by disk or by name (storage-2)";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct WhyArgs {
    /// File, chunk or storage node
    #[arg(
        value_name = "FILE|CHUNK|NODE",
        required_unless_present = "name",
        conflicts_with = "name"
    )]
    subject: Option<String>,
    /// Name of a file, even if it looks like a chunk or a node
    #[arg(short, long, value_parser = file_name())]
    name: Option<FileName>,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl WhyArgs {
    pub fn run(self) -> Result<(), Failure> {
        let answer = self.cluster.run(async |_, client| self.answer(client).await)?;
        show(self.json, || &answer, || labelled(answer.lines()))
    }

    /// Explains the state of the storage node, chunk or file that the argument names, tried in that
    /// order.
    async fn answer(&self, client: &Client) -> Result<WhyReport, Failure> {
        let subject = self.subject.as_deref().unwrap_or_default();

        if !subject.starts_with(S3_SCHEME) && subject.parse::<NodeChoice>().is_ok() {
            let choice = nodes::mode::parse_storage_node(subject).map_err(Failure::usage)?;
            return node(client, client.admin().resolve(&choice).await?).await;
        }

        // A chunk is written as `BLOB:INDEX`.
        if let Some((blob, index)) = subject.split_once(':')
            && let (Ok(blob), Ok(index)) = (blob.parse(), index.parse())
        {
            let range = ExplainChunks {
                blob: BlobNumber(blob),
                first: ChunkIndex(index),
                last: ChunkIndex(index),
            };
            let Some(explanation) = client.admin().explain(vec![range]).await? else {
                return Err(Failure::not_found(format_args!("there is no chunk {subject}")));
            };
            return chunk(client, &explanation).await.map(WhyReport::Chunk);
        }

        let name = match &self.name {
            Some(name) => name.clone(),
            None => FileName::new(strip_root(subject.as_bytes())).map_err(Failure::usage)?,
        };
        file(client, name).await
    }
}
