//! Finds out how much of a local copy of a file is correct.
//!
//! The copy, for example from an interrupted download, is read again. Each chunk is compared with
//! the checksum that the metadata leader has for it. Where the file has a hole, the copy must have
//! zeros.

use super::locator::{BlobLocator, blob_of};
use super::revision::{FileRevision, list_page};
use super::segment::{Segment, chunk_index, segments};
use crate::files::connection::ClientContext;
use crate::files::error::ClientError;
use crate::files::source::sparse::{LocalCopy, has_zeros};
use dfs_core::limit::DISK_PIECE_BYTES;
use dfs_core::types::checksum::ChunkHasher;
use dfs_core::types::id::BlobNumber;
use dfs_core::types::range::FileSpan;
use dfs_core::wire::metadata::{FileInfo, KeptBlob};
use std::io::{self, Read};

/// Number of bytes to read at once from the local copy.
const PIECE_BYTES: usize = DISK_PIECE_BYTES;

/// A chunk whose first bytes have been read from the local copy and hashed.
///
/// A chunk of a sparse file can continue after a hole, in the next segment.
struct PartialChunk {
    blob: BlobNumber,
    index: u64,
    hasher: ChunkHasher,
}

/// Returns how many bytes at the start of `copy` are correct, in whole chunks and holes.
///
/// Implements [`Client::verified_prefix`](crate::Client::verified_prefix).
pub(crate) async fn verified_prefix(
    client: &ClientContext,
    file: &FileInfo,
    mut copy: impl LocalCopy,
) -> Result<u64, ClientError> {
    // `position` is how far the copy has been read. `verified_bytes` follows it after each matching
    // chunk or hole.
    let mut verified_bytes = 0;
    let mut position = 0;
    let mut partial_chunk = None::<PartialChunk>;
    let extents = FileRevision::new(file.clone()).all_extents(client).await?;
    let mut locator = BlobLocator::new(client, file.inode, extents.iter().map(blob_of));

    for segment in segments(&extents, FileSpan { offset: 0, length: file.size }) {
        let (blob, blob_size, chunk_size, span) = match segment {
            Segment::Uploaded { blob, blob_size, chunk_size, span } => {
                (blob, blob_size, chunk_size, span)
            }
            Segment::Hole(length) => {
                // The copy must have zeros here. It moves to a blocking thread for the check, and
                // then back.
                let outcome = client
                    .world
                    .scope
                    .blocking(move || (has_zeros(&mut copy, length), copy))
                    .await?;
                let (Ok(true), rest) = outcome else { return Ok(verified_bytes) };
                copy = rest;

                position += length;
                // A hole inside a chunk counts only once the whole chunk is verified.
                if partial_chunk.is_none() {
                    verified_bytes = position;
                }
                continue;
            }
        };

        for part in span.parts(chunk_size) {
            let chunk = partial_chunk.take().unwrap_or_else(|| PartialChunk {
                blob,
                index: part.index,
                hasher: ChunkHasher::new(),
            });
            if (chunk.blob, chunk.index, chunk.hasher.length()) != (blob, part.index, part.offset) {
                // Stop here: the file uses only a part of this chunk, but the checksum covers the
                // whole chunk.
                return Ok(verified_bytes);
            }

            let outcome = client
                .world
                .scope
                .blocking(move || (hash(&mut copy, chunk.hasher, part.length), copy))
                .await?;
            let (Some(hasher), rest) = outcome else { return Ok(verified_bytes) };
            copy = rest;
            position += u64::from(part.length);
            // Keep the unfinished hash, because the chunk may continue after a hole.
            if hasher.length() < chunk_size.chunk_length(blob_size, part.index) {
                partial_chunk = Some(PartialChunk { blob, index: part.index, hasher });
                continue;
            }

            // The chunk is complete. Look up the leader's checksum for it.
            let kept_blob = KeptBlob { number: blob, size: blob_size, chunk_size };
            let checksum = match locator.checksum(kept_blob, chunk_index(part.index)?).await {
                // The blob is gone. Fail if the revision is gone too, which listing it shows.
                // Otherwise a merge replaced the blob, and the caller downloads the rest.
                Err(ClientError::NotFound { .. }) => {
                    list_page(client, file.revision(), (0..1).into()).await?;
                    return Ok(verified_bytes);
                }
                reply => reply?,
            };
            if hasher.finish().checksum() != checksum {
                return Ok(verified_bytes);
            }
            verified_bytes = position;
        }
    }

    Ok(verified_bytes)
}

/// Adds the next `length` bytes of `copy` to `hasher`. Returns `None` if they cannot be read.
fn hash(copy: &mut impl Read, mut hasher: ChunkHasher, length: u32) -> Option<ChunkHasher> {
    let mut piece = vec![0; PIECE_BYTES.min(length as usize)];
    let end = hasher.length() + length;

    while hasher.length() < end {
        let piece_length = piece.len().min((end - hasher.length()) as usize);
        let bytes_read = match copy.read(&mut piece[..piece_length]) {
            Ok(0) => return None,
            Ok(bytes_read) => bytes_read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_) => return None,
        };
        hasher.update(&piece[..bytes_read]);
    }

    Some(hasher)
}
