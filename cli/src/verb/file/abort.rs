//! `abort`: abandons unfinished uploads, so that they no longer take space.

use crate::command::connect::ClusterArgs;
use crate::command::operands::for_each;
use crate::command::remote_path::NameArgs;
use crate::view::output::note;
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::{ClientError, Selection, Tree, advice};
use dfs_core::wire::metadata::ListUploads;

const EXAMPLES: &str = "\
Examples:
  dfs-cli list --all videos                   shows unfinished uploads
  dfs-cli abort videos/raw.mkv
  dfs-cli abort -r videos

An aborted upload cannot be resumed, and fails if it is still running. Its quota reservation is \
released immediately. An existing file with the same name is not affected.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct AbortArgs {
    #[command(flatten)]
    names: NameArgs,
    /// Also abort all uploads under a directory with this name
    #[arg(short, long)]
    recursive: bool,
    /// Print errors only
    #[arg(short, long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl AbortArgs {
    pub fn run(self) -> Result<(), Failure> {
        let paths = self.names.paths();
        self.cluster.of(&paths)?.run(async |_, client| {
            for_each(&paths, async |path| self.abort(client.tree(), path).await).await
        })
    }

    /// Aborts the uploads of `path`. Fails if there are none.
    async fn abort(&self, tree: &Tree, path: &RemotePath) -> Result<(), Failure> {
        let selections = match path.file() {
            _ if self.recursive => path.selections(),
            Some(name) => vec![Selection::File(name.clone())],
            None => {
                return Err(Failure::usage(format_args!("{path} is a directory")).hint("use -r"));
            }
        };

        let mut upload_count = 0;
        for selection in &selections {
            upload_count += abort_selected(tree, selection).await?;
        }

        if upload_count == 0 {
            return Err(Failure::not_found(format_args!(
                "there is no unfinished upload of {path}"
            ))
            .hint(advice!("see {}, and use -r for a directory", "list --all")));
        }
        if !self.quiet {
            note(format_args!("aborted {} of {path}", count(upload_count, "upload", "uploads")));
        }
        Ok(())
    }
}

/// Aborts all uploads in `selection`, and returns their number.
async fn abort_selected(tree: &Tree, selection: &Selection) -> Result<u64, ClientError> {
    let mut request = ListUploads { prefix: selection.text(), after: None, limit: u32::MAX };
    let mut upload_count = 0;

    loop {
        let mut page = tree.list_uploads_page(&request).await?;
        // The listing matches by prefix, but a single file must match exactly.
        if let Selection::File(name) = selection {
            page.uploads.retain(|upload| upload.name == *name);
        }

        for upload in &page.uploads {
            // Ignore the returned flag: it is also false if the abort succeeded but the request was
            // retried.
            tree.abort_upload(upload.blob).await?;
            upload_count += 1;
        }

        request.after = page.next_after();
        if request.after.is_none() {
            return Ok(upload_count);
        }
    }
}
