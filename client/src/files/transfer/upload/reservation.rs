//! Reserves the name of an upload whose pipe is slow to deliver its first chunk.
//!
//! An open upload keeps other users from creating a bucket above its name. The real upload cannot
//! open yet, because its chunk size depends on the pipe's length. So an empty one holds the name.

use super::StageRequest;
use crate::files::connection::ClientContext;
use crate::files::error::{ClientError, ErrorKind, Subject};
use dfs_core::types::id::{InodeId, UploadNonce};
use dfs_core::wire::metadata::{AbortUpload, BucketName, CreateBlob, FindEntry, UploadTarget};
use std::time::Duration;

/// How long a pipe may take for its first chunk before its name is reserved.
pub(super) const DELAY: Duration = Duration::from_millis(250);

/// Opens an empty upload if the target's top-level name could still become a user's bucket.
///
/// Returns the request that ends the reservation.
pub(super) async fn reserve(
    client: &ClientContext,
    request: &StageRequest<'_>,
) -> Result<Option<AbortUpload>, ClientError> {
    let Some(bucket) = possible_bucket(&request.target) else { return Ok(None) };

    // An existing name needs no reservation: it stays reserved even if it is removed.
    let lookup = FindEntry { target: bucket.directory().into() };
    match client.leader.ask(&lookup, Subject::File(&lookup.target)).await {
        Ok(reply) if reply.entry.is_some() => return Ok(None),
        Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
        _ => {}
    }

    let nonce = UploadNonce(client.world.entropy.wide_number());
    let create = CreateBlob {
        nonce,
        target: request.target.clone(),
        chunk_size: request.chunk_size(),
        replication: request.replication,
        size_hint: Some(0),
        source_time: None,
    };
    let upload = client.leader.ask(&create, Subject::Upload(&request.target)).await?;
    Ok(Some(AbortUpload { blob: upload.blob, nonce: Some(nonce) }))
}

/// Returns the target's top-level name, if a bucket could have it.
fn possible_bucket(target: &UploadTarget) -> Option<BucketName> {
    match target {
        UploadTarget::Create(path) | UploadTarget::Replace(path) | UploadTarget::Append(path)
            if path.start == InodeId::ROOT =>
        {
            str::from_utf8(path.name.components().next()?).ok()?.parse().ok()
        }
        _ => None,
    }
}
