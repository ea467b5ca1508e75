//! `meta backup`: writes a backup of all metadata to a local file.

use crate::command::build;
use crate::command::connect::ClusterArgs;
use crate::view::output::note;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::{Client, ClientError};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::unit::ByteCount;
use dfs_transfer::PartFile;
use dfs_transport::world::World;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::sleep;

const EXAMPLES: &str = "\
Example:
  dfs-cli meta backup /srv/backups/metadata.backup

The backup contains the names of all files and the locations of their chunks, but not their \
contents. Three storage nodes also keep backups automatically.";

/// Maximum number of attempts at a backup.
///
/// A backup restarts if the metadata node that sends it fails, or has purged its log entries.
const TRIES_MAX: u32 = 5;
/// Pause before a backup starts again. The leader may be replacing a damaged Raft snapshot.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct BackupArgs {
    /// File to write; an existing file is replaced once the backup is complete
    file: PathBuf,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl BackupArgs {
    pub fn run(self) -> Result<(), Failure> {
        self.cluster.run(async |world, client| back_up(world, client, &self.file).await)
    }
}

/// Writes a metadata backup to the file `path`, and reads it back to verify it.
///
/// The bytes go to a temporary file, which replaces `path` only when it is complete and intact.
pub async fn back_up(world: &World, client: &Client, path: &Path) -> Result<(), Failure> {
    let write_failure = |cause: io::Error| Failure::local_file("write", path, &cause);

    for _ in 0..TRIES_MAX {
        let temporary_file = PartFile::create(path, &world.entropy)?;
        let file = temporary_file.writer_from(0).map_err(write_failure)?;

        match write_backup(client, file).await {
            Ok(bytes) => {
                verify_backup(temporary_file.hidden_path())
                    .map_err(Failure::cannot("verify the new", path))?;
                temporary_file.finish().map_err(write_failure)?;
                note(format_args!("wrote {} to {}", ByteCount(bytes), path.display()));
                return Ok(());
            }
            // The leader or its Raft snapshot changed during the transfer, so start over.
            Err(BackupError::Cluster(ClientError::Refused(Refusal::BackupGone))) => {
                sleep(RETRY_PAUSE).await
            }
            Err(BackupError::Cluster(error)) => return Err(error.into()),
            Err(BackupError::File(cause)) => return Err(write_failure(cause)),
        }
    }

    let text = "the metadata leader or its Raft snapshot kept changing during the backup; try \
         again later";
    Err(Failure::unavailable(text))
}

/// Reads the backup at `path` back and checks it.
fn verify_backup(path: &Path) -> io::Result<()> {
    match dfs_nodes::check_backup(path, build::current().levels) {
        // Only warn about an unknown format: a client of the previous release can fetch a backup
        // that it cannot read.
        Err(cause) if cause.kind() == io::ErrorKind::Unsupported => {
            note(format_args!("warning: the backup was not checked: {cause}"));
            Ok(())
        }
        outcome => outcome,
    }
}

/// Why one attempt at a backup failed.
enum BackupError {
    Cluster(ClientError),
    File(io::Error),
}

/// Writes a new backup to `file`, and returns its size in bytes.
async fn write_backup(client: &Client, mut file: impl Write) -> Result<u64, BackupError> {
    let mut position = None;
    let mut bytes = 0;

    loop {
        let page = client.admin().read_backup(position).await.map_err(BackupError::Cluster)?;
        file.write_all(&page.bytes).map_err(BackupError::File)?;
        bytes += page.bytes.len() as u64;

        position = page.next;
        if position.is_none() {
            return Ok(bytes);
        }
    }
}
