//! Stops commands that would mistake an unfinished file for an object.
//!
//! A file is unfinished while a mount writes it, and stays so if the writer dies. S3 then serves
//! the file's old contents, or no object.

use crate::files::client::Client;
use crate::files::error::ErrorKind;
use crate::operator::failure::Failure;
use dfs_core::advice;
use dfs_core::types::advice::Advice;
use dfs_core::types::name::FileName;
use dfs_core::wire::metadata::{BucketName, FileInfo};

/// The advice for an unfinished file.
pub fn finish_file() -> Advice {
    advice!(
        "wait for its writer; if that has died, `sync FILE` on a mount accepts the file as it is, \
         {} takes its old contents from the trash, and {} deletes it",
        "undelete --overwrite",
        "rm"
    )
}

/// Fails if `file` is unfinished, and `name` is in a bucket of the cluster of `client`.
///
/// `consequence` says what S3 would do if the command went on.
///
/// # Errors
/// Also fails if the cluster does not respond.
pub async fn check_finished(
    client: &Client,
    file: &FileInfo,
    name: &FileName,
    consequence: &str,
) -> Result<(), Failure> {
    if !*file.is_unfinished {
        return Ok(());
    }

    let top = name.components().next().and_then(|top| str::from_utf8(top).ok());
    let Some(bucket) = top.and_then(|top| top.parse::<BucketName>().ok()) else { return Ok(()) };
    match client.buckets().find(&bucket).await {
        Ok(_) => {
            let message = format!("{} is unfinished, so {consequence}", file.name);
            Err(Failure::refused(message).hint(finish_file()))
        }
        Err(error) if error.kind() == ErrorKind::Unavailable => Err(error.into()),
        // The directory is no bucket, or the caller has no rights in it.
        Err(_) => Ok(()),
    }
}

/// Fails if a copy of `file` at `name` would be an object with half-written contents.
///
/// # Errors
/// Also fails if the cluster of `target` does not respond.
pub async fn check_copy(target: &Client, file: &FileInfo, name: &FileName) -> Result<(), Failure> {
    check_finished(target, file, name, "S3 would serve its copy as a whole object").await
}
